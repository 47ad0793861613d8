//! Finds listening TCP sockets in `/proc`, and the processes that have them open. Opens no connection, so programs do
//! not notice it.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use super::read;
use crate::processes::Process;
use crate::processes::sockets::{ListeningSocket, receivers};

/// State of a listening socket in `/proc/<pid>/net/tcp`.
const LISTEN: &str = "0A";

/// Returns the inodes of the sockets that listen on a TCP port in the network namespace of a process. With a
/// destination, returns only those that receive connections to this address.
///
/// # Errors
/// If the sockets cannot be read.
pub fn listening_sockets(
    pid: i32,
    port: u16,
    destination: Option<IpAddr>,
) -> io::Result<BTreeSet<u64>> {
    Ok(receivers(&parse_table(&read_tables(pid)?, port), destination))
}

/// Returns the TCP ports on which connections to an address reach a socket in the network namespace of a process.
///
/// # Errors
/// If the sockets cannot be read.
pub fn listening_ports(pid: i32, destination: IpAddr) -> io::Result<BTreeSet<u16>> {
    let tables = read_tables(pid)?;
    let sockets = tables.lines().filter_map(parse_line);
    let reached =
        sockets.filter(|(socket, _)| !receivers(&[*socket], Some(destination)).is_empty());
    Ok(reached.map(|(_, port)| port).collect())
}

/// Returns the tables of the TCP sockets for IPv4 and, if the kernel has it, for IPv6. For each table, the kernel
/// searches the connections of the whole machine, which takes milliseconds. So an empty one is not read.
fn read_tables(pid: i32) -> io::Result<String> {
    let mut tables = String::new();
    for version in ["", "6"] {
        let counters = read(pid, &format!("net/sockstat{version}"))?.unwrap_or_default();
        let unused = [&format!("TCP{version}:"), "inuse", "0"];
        if !counters.lines().any(|line| line.split(' ').take(3).eq(unused)) {
            tables.extend(read(pid, &format!("net/tcp{version}"))?);
        }
    }
    Ok(tables)
}

/// Returns those of the sockets that the processes have open. If the files of a process cannot be read, and no other
/// process has one of the sockets, returns all of them, because that process may have them.
pub fn open_sockets(processes: &[Process], sockets: &BTreeSet<u64>) -> BTreeSet<u64> {
    let mut open = BTreeSet::new();
    let mut is_complete = true;
    for process in processes {
        match std::fs::read_dir(format!("/proc/{}/fd", process.pid)) {
            Ok(files) => {
                let links = files.flatten().filter_map(|file| std::fs::read_link(file.path()).ok());
                let inodes = links.filter_map(|link| socket_inode(link.to_str()?));
                open.extend(inodes.filter(|inode| sockets.contains(inode)));
            }
            // A program that has changed its user or has capabilities is readable for root only.
            Err(error) => is_complete &= error.kind() != io::ErrorKind::PermissionDenied,
        }
    }
    if open.is_empty() && !is_complete { sockets.clone() } else { open }
}

/// Parses the target of a link in `/proc/<pid>/fd`, such as `socket:[8412]`.
fn socket_inode(link: &str) -> Option<u64> {
    link.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

/// Returns the sockets in a table that listen on a port.
fn parse_table(table: &str, port: u16) -> Vec<ListeningSocket> {
    table.lines().filter_map(parse_line).filter(|it| it.1 == port).map(|it| it.0).collect()
}

/// Parses a line such as `0: 0100007F:0019 00000000:0000 0A 0:0 0:0 0 1000 0 8412 …`. The fields are number, local
/// address, remote address, state, queues, timer, retransmissions, user, timeout and inode.
fn parse_line(line: &str) -> Option<(ListeningSocket, u16)> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let (address, local_port) = fields.next()?.rsplit_once(':')?;
    if fields.nth(1)? != LISTEN {
        return None;
    }
    let id = fields.nth(5)?.parse().ok()?;
    let port = u16::from_str_radix(local_port, 16).ok()?;
    Some((ListeningSocket { address: parse_address(address)?, id }, port))
}

/// Parses an address. Each group of eight digits is a number in the byte order of this machine.
fn parse_address(text: &str) -> Option<IpAddr> {
    let group = |at: usize| {
        let digits = text.get(at * 8..at * 8 + 8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes())
    };
    if text.len() == 8 {
        return Some(IpAddr::from(group(0)?));
    }
    let mut address = [0; 16];
    for (at, bytes) in address.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        *bytes = group(at)?;
    }
    Some(IpAddr::from(address).to_canonical())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn only_listening_sockets_of_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
            0: 0100007F:0019 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 71 1 0\n   \
            1: 0100007F:0050 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 72 1 0\n   \
            2: 00000000000000000000000000000000:03E1 00000000000000000000000000000000:0000 0A \
            00000000:00000000 00:00000000 00000000  1000        0 73 1 0\n   \
            3: 0000000000000000FFFF00000100007F:03E2 00000000000000000000000000000000:0000 0A \
            00000000:00000000 00:00000000 00000000  1000        0 74 1 0\n";
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        for (port, expected) in [
            (25, Some((loopback, 71))),
            (80, None),
            (993, Some((IpAddr::V6(Ipv6Addr::UNSPECIFIED), 73))),
            (994, Some((loopback, 74))),
            (40_000, None),
        ] {
            let found = parse_table(table, port).pop().map(|it| (it.address, it.id));
            assert_eq!(found, expected, "{port}");
        }
        assert_eq!(parse_table("", 25), []);
    }
}
