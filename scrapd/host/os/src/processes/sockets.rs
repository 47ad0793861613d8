//! Selects the listening TCP sockets that receive a connection, and parses the output of FreeBSD's `sockstat`.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Command that lists the listening TCP sockets with complete addresses and without a header. Users are numbers,
/// because a long name leaves no space between the program and its pid.
pub const SOCKSTAT: [&str; 9] = ["sockstat", "-4", "-6", "-l", "-n", "-q", "-w", "-P", "tcp"];

/// A listening TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ListeningSocket {
    pub(super) address: IpAddr,
    /// Its inode on Linux. On FreeBSD, the pid of a process that has it open, or 0.
    pub(super) id: u64,
}

/// Returns the sockets that receive connections to an address, or all of them. The kernel prefers a socket with exactly
/// this address, then one for all IPv4 addresses.
pub(super) fn receivers(sockets: &[ListeningSocket], destination: Option<IpAddr>) -> BTreeSet<u64> {
    let Some(destination) = destination else { return sockets.iter().map(|it| it.id).collect() };
    let rank = |socket: &ListeningSocket| match socket.address {
        address if address == destination => Some(0),
        IpAddr::V4(address) if address.is_unspecified() && destination.is_ipv4() => Some(1),
        IpAddr::V6(address) if address.is_unspecified() => Some(2),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    };
    let Some(best) = sockets.iter().filter_map(rank).min() else { return BTreeSet::new() };
    let preferred = sockets.iter().filter(|socket| rank(socket) == Some(best));
    preferred.map(|socket| socket.id).collect()
}

/// Returns the pids whose sockets receive connections to a port, from the output of [`SOCKSTAT`].
///
/// # Errors
/// If a line has an unknown format.
pub fn parse_sockstat(
    output: &str,
    port: u16,
    destination: Option<IpAddr>,
) -> io::Result<BTreeSet<u64>> {
    let mut sockets = Vec::new();
    for line in output.lines() {
        let unknown = || io::Error::other(format!("sockstat printed an unknown line: {line:?}"));
        let (socket, its_port) = parse_sockstat_line(line).ok_or_else(unknown)?;
        sockets.extend((its_port == Some(port)).then_some(socket));
    }
    Ok(receivers(&sockets, destination))
}

/// Parses a line such as `80 nginx 812 6 tcp4 *:80 *:*` from its end, because the name of a program can contain spaces.
/// A socket that is not bound has no port.
fn parse_sockstat_line(line: &str) -> Option<(ListeningSocket, Option<u16>)> {
    let mut fields = line.split_ascii_whitespace().rev().skip(1);
    let (address, port) = fields.next()?.rsplit_once(':')?;
    let address = match (fields.next()?, address) {
        ("tcp4", "*") => Ipv4Addr::UNSPECIFIED.into(),
        ("tcp6" | "tcp46", "*") => Ipv6Addr::UNSPECIFIED.into(),
        // A link-local address is followed by its interface.
        _ => address.trim_matches(['[', ']']).split('%').next()?.parse().ok()?,
    };
    let id = fields.nth(1)?.parse().unwrap_or(0);
    Some((ListeningSocket { address, id }, port.parse().ok()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::processes::{Process, listening_sockets, open_sockets};

    #[test]
    fn sockstat_output_is_parsed() {
        let output = "www      nginx      812   6  tcp4   *:80                  *:*\n\
            root     my server  90    3  tcp6   fe80::1%lo0:25        *:*\n\
            root     sendmail   91    3  tcp4   127.0.0.1:25          *:*\n\
            root     unbound    92    3  tcp4   *:*                   *:*\n\
            ?        ?          ?     ?  tcp46  *:2049                *:*\n\
            80   httpd       93  4 tcp6  [2001:db8::1]:443 *:*\n\
            ??   ??          ?? ?? tcp4  *:443             *:*\n";
        for (port, destination, expected) in [
            (80, None, &[812][..]),
            (80, Some("::1"), &[]),
            (25, None, &[90, 91]),
            (25, Some("127.0.0.1"), &[91]),
            (2049, Some("10.0.0.1"), &[0]),
            (443, Some("2001:db8::1"), &[93]),
            (443, Some("10.0.0.1"), &[0]),
            (22, None, &[]),
        ] {
            let found = parse_sockstat(output, port, destination.map(|it| it.parse().unwrap()));
            assert_eq!(Vec::from_iter(found.unwrap()), expected, "{port} {destination:?}");
        }
        assert!(parse_sockstat("sockstat: struct xfile size mismatch", 80, None).is_err());
    }

    #[test]
    fn socket_with_the_exact_address_receives_the_connection() {
        let socket = |address: &str, id| ListeningSocket { address: address.parse().unwrap(), id };
        let all = [
            socket("127.0.0.1", 1),
            socket("0.0.0.0", 2),
            socket("::", 3),
            socket("192.168.1.5", 4),
        ];
        for (from, destination, expected) in [
            (0, "127.0.0.1", Some(1)),
            (1, "127.0.0.1", Some(2)),
            (2, "127.0.0.1", Some(3)),
            (3, "127.0.0.1", None),
            (0, "::1", Some(3)),
        ] {
            let found = receivers(&all[from..], destination.parse().ok());
            let expected: BTreeSet<u64> = expected.into_iter().collect();
            assert_eq!(found, expected, "{from} {destination}");
        }
    }

    #[test]
    fn sockets_are_assigned_to_the_processes_that_have_them_open() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let me = Process::current();
        let sockets = listening_sockets(me.pid, port, None).unwrap();
        assert_eq!(sockets.len(), 1);
        assert_eq!(open_sockets(&[me], &sockets), sockets);
        assert_eq!(open_sockets(&[], &sockets), BTreeSet::new());
        drop(listener);
        assert_eq!(listening_sockets(me.pid, port, None).unwrap(), BTreeSet::new());
    }
}
