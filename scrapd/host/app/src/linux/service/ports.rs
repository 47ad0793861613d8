//! Finds out whether a service accepts connections on the TCP ports on which it should.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::time::Duration;

use rustix::process::Pid;
use scrap_host_os::processes::listening_ports;
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::Service;

use crate::linux::image::Image;
use crate::linux::network::{Relay, ipv6};
use crate::linux::output::log;
use crate::linux::record::SeenPorts;

/// Outside of an update, a service is up after this time although some of its ports are closed. Many compose files
/// publish ports for functions that are switched off.
const ALL_WITHIN: Duration = Duration::from_secs(60);
/// The ports of a new version are watched closely for this time, which includes the trial of the daemon.
const TRIAL: Duration = Duration::from_secs(15);
/// A port without a listening socket can be forwarded by rules of the service. So this many are tried with a connection.
const CONNECTIONS_MAX: usize = 4;
const CONNECT_WITHIN: Duration = Duration::from_millis(50);
/// Parts of the paths of the sockets of PostgreSQL, MariaDB and MySQL.
const DATABASE_SOCKETS: [&str; 3] = ["/.s.PGSQL.", "/mysqld.sock", "/mysql.sock"];
/// The flags of a listening socket in `/proc/net/unix`. The connections of a client have the path, too.
const LISTENS: &str = " 00010000 ";
/// The first of the ports that the kernel assigns at random.
const EPHEMERAL: u16 = 32768;
const MONGODB_PORT: u16 = 27017;
const DATABASE_PORTS: [u16; 3] = [3306, 5432, MONGODB_PORT];
/// A new service with the image of a database counts as a client, such as a backup job, if it runs no server by then.
const SERVER_WITHIN: Duration = Duration::from_secs(20);
const DATABASE_SERVERS: [&str; 5] = ["postgres", "postmaster", "mariadbd", "mysqld", "mongod"];

pub(super) struct Ports {
    /// `None` for a service without a network.
    pub(super) address: Option<Ipv4Addr>,
    /// The published ports: that of the grain, and that of the service.
    pub(super) published: Vec<(u16, u16)>,
    /// The ports that the image declares.
    declared: BTreeSet<u16>,
    image: Option<String>,
    /// What was seen when the service was last up, which can have been in its previous version.
    pub(super) seen: Option<SeenPorts>,
    /// Whether the service is new in an update, and has not been up for [`TRIAL`] yet.
    pub(super) is_on_trial: bool,
    /// The age at which it came up.
    up_at: Option<Duration>,
    /// The relays by their published port. `None` if IPv6 clients need none.
    relays: Option<BTreeMap<u16, Relay>>,
}

/// The state of the ports at one time.
pub(super) struct Observation {
    pub(super) is_up: bool,
    /// The ports that should accept connections, and do not.
    pub(super) closed: BTreeSet<u16>,
}

impl Ports {
    pub(super) fn new(
        (service, image): (&Service, &Image),
        (address, has_ipv6): (Option<Ipv4Addr>, bool),
        seen: Option<SeenPorts>,
        is_on_trial: bool,
    ) -> Self {
        let tcp = service.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        let published = tcp.map(|it| (it.port, it.target)).collect();
        let (declared, image) = (image.declared_ports(), service.digest.clone());
        Self {
            address,
            published,
            declared,
            image,
            seen,
            is_on_trial,
            up_at: None,
            relays: has_ipv6.then(BTreeMap::new),
        }
    }

    /// Gives a relay to the published ports on which the service listens only with IPv4.
    fn update_relays(&mut self, pid: Pid, listening: &BTreeSet<u16>) {
        let Some((relays, address)) = self.relays.as_mut().zip(self.address) else { return };
        let direct = listening_ports(pid.as_raw_pid(), ipv6(address).into()).unwrap_or_default();
        for &(port, target) in &self.published {
            if direct.contains(&target) {
                relays.remove(&port);
            } else if listening.contains(&target) && !relays.contains_key(&port) {
                let relay = Relay::start(port, SocketAddrV4::new(address, target));
                relays.extend(relay.inspect_err(|error| log(error)).ok().map(|it| (port, it)));
            }
        }
    }

    /// Returns whether this image has been up with these data, so that it has nothing to initialise.
    pub(super) fn was_up_before(&self) -> bool {
        self.seen.as_ref().is_some_and(|seen| seen.image == self.image)
    }

    fn listening(&self, pid: Pid) -> BTreeSet<u16> {
        let ports = self.address.and_then(|it| listening_ports(pid.as_raw_pid(), it.into()).ok());
        ports.unwrap_or_default()
    }

    /// Returns whether the service listens on a published or declared port, or on any if it has none.
    pub(super) fn listens(&self, pid: Pid) -> bool {
        let (open, targets) = (self.listening(pid), self.published.iter().map(|it| &it.1));
        let mut expected = targets.chain(&self.declared).peekable();
        if expected.peek().is_none() {
            !open.is_empty()
        } else {
            expected.any(|it| open.contains(it))
        }
    }

    /// Returns whether its image declares ports, and it listens on none of them.
    pub(super) fn awaits_declared(&self, pid: Pid) -> bool {
        !self.declared.is_empty() && !self.listens(pid)
    }

    /// Returns whether nothing names the ports of the service, as is usual with `network_mode: host`.
    fn has_unknown_ports(&self) -> bool {
        self.declared.is_empty() && self.published.is_empty()
    }

    /// Returns whether an entrypoint runs a database server that only local clients can reach. The usual images
    /// initialise their data with such a server, and health checks pass against it.
    pub(super) fn has_temporary_database(&self, pid: Pid) -> bool {
        let read =
            |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let has_socket = || {
            let sockets = read("net/unix");
            let local = listening_ports(pid.as_raw_pid(), Ipv4Addr::LOCALHOST.into());
            let mut listening = sockets.lines().filter(|line| line.contains(LISTENS));
            listening.any(|line| DATABASE_SOCKETS.iter().any(|it| line.contains(it)))
                || local.is_ok_and(|ports| ports.contains(&MONGODB_PORT))
        };
        !DATABASE_SERVERS.contains(&read("comm").trim())
            && self.address.is_some()
            && !self.listens(pid)
            && has_socket()
    }

    /// Returns the published ports that accept no connections.
    fn closed(&self, listening: &BTreeSet<u16>) -> BTreeSet<u16> {
        let Some(address) = self.address else { return BTreeSet::new() };
        let silent = self.published.iter().map(|it| it.1).filter(|it| !listening.contains(it));
        let connects =
            |port| TcpStream::connect_timeout(&(address, port).into(), CONNECT_WITHIN).is_ok();
        let closed = silent
            .enumerate()
            .filter(|(number, port)| *number >= CONNECTIONS_MAX || !connects(*port));
        closed.map(|(_, port)| port).collect()
    }

    /// Observes a service that has run for `age`. A service with a health check needs no open port to be up.
    pub(super) fn observe(&mut self, pid: Pid, age: Duration, has_check: bool) -> Observation {
        let listening = self.listening(pid);
        self.update_relays(pid, &listening);
        let closed = self.closed(&listening);
        let seen = self.seen.clone().unwrap_or_default();
        let mut awaited = &closed - &seen.closed;
        // This detects a new version of a backend, such as PHP-FPM, that never gets as far as the old one.
        if self.is_on_trial && seen.image != self.image {
            awaited.extend(&(&seen.declared & &self.declared) - &listening);
            if self.has_unknown_ports()
                && !has_check
                && listening.range(..EPHEMERAL).next().is_none()
            {
                awaited.extend(&seen.declared);
            }
        }
        // An entrypoint can reject its variables or its data after some seconds.
        let is_first_start = self.seen.is_none() && self.up_at.is_none();
        if is_first_start
            && !has_check
            && self.address.is_some()
            && listening.is_empty()
            && (age < SERVER_WITHIN || age < ALL_WITHIN && self.has_temporary_database(pid))
        {
            awaited.extend(DATABASE_PORTS.iter().filter(|it| self.declared.contains(it)));
        }
        let has_open_port = self.published.iter().any(|it| !closed.contains(&it.1));
        let is_late = !self.is_on_trial && age >= ALL_WITHIN;
        let is_up =
            (awaited.is_empty() || is_late) && (closed.is_empty() || has_open_port || has_check);
        self.up_at = self.up_at.or(Some(age)).filter(|it| is_up && *it <= age);
        self.is_on_trial &= self.up_at.is_none_or(|it| age < it + TRIAL);
        Observation { is_up, closed: if is_up || awaited.is_empty() { closed } else { awaited } }
    }

    /// Remembers the ports of a service that is up.
    pub(super) fn remember(&mut self, pid: Pid, closed: &BTreeSet<u16>) {
        let mut declared = self.listening(pid);
        declared
            .retain(|it| self.declared.contains(it) || self.has_unknown_ports() && *it < EPHEMERAL);
        self.seen = Some(SeenPorts { image: self.image.clone(), declared, closed: closed.clone() });
    }
}

/// Returns whether the first process of a service, or the program of its init, is the server of a database.
pub(super) fn is_database(pid: Pid) -> bool {
    let read = |path: String| fs::read_to_string(format!("/proc/{path}")).unwrap_or_default();
    let is_server = |pid: &str| DATABASE_SERVERS.contains(&read(format!("{pid}/comm")).trim());
    let children = read(format!("{pid}/task/{pid}/children"));
    let is_init = read(format!("{pid}/cmdline")).contains("\0service\0init\0");
    is_server(&pid.to_string()) || is_init && is_server(children.trim())
}

/// Returns a statement about closed ports.
pub(super) fn describe(closed: &BTreeSet<u16>) -> Option<String> {
    let first = closed.first()?;
    Some(match closed.len() - 1 {
        0 => format!("its port {first} accepts no connections"),
        more => format!("its port {first} and {more} more accept no connections"),
    })
}
