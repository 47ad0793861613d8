//! Subscribes to the netlink notifications that can concern the network of grains, so that the daemon does not have to
//! poll the kernel. Reports only that something has changed, not what.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::net::UnixDatagram;

use crate::routing::PROTOCOL_NUMBER;

/// Multicast groups for links, traffic control, IPv4 addresses, and the routes and settings of IPv4 and IPv6. The
/// numbers of the kernel begin with 1.
const ROUTE_GROUPS: [u32; 7] = [1, 4, 5, 7, 11, 24, 25];
/// Multicast group for nftables.
const FILTER_GROUPS: [u32; 1] = [7];
/// Multicast group for XFRM policies.
const POLICY_GROUPS: [u32; 1] = [4];

/// Length of the header of a message.
const HEADER: usize = 16;

/// Subscription to changes. It does not report changes that were made before it was created.
#[derive(Debug)]
pub(crate) struct NetlinkMonitor {
    routes: OwnedFd,
    filters: OwnedFd,
    policies: OwnedFd,
    /// Name of the nftables tables, as messages contain it.
    table: Vec<u8>,
}

impl NetlinkMonitor {
    /// Subscribes in the network namespace of the current thread.
    pub(super) fn new(table: &str) -> io::Result<Self> {
        let listen = |protocol, groups: &[u32]| {
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            let socket =
                rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
            let groups = groups.iter().fold(0, |mask, group| mask | 1 << (group - 1));
            rustix::net::bind(&socket, &SocketAddrNetlink::new(0, groups))?;
            io::Result::Ok(socket)
        };
        Ok(Self {
            // `None` selects the protocol for routes, which has the number 0.
            routes: listen(None, &ROUTE_GROUPS)?,
            filters: listen(Some(netlink::NETFILTER), &FILTER_GROUPS)?,
            policies: listen(Some(netlink::XFRM), &POLICY_GROUPS)?,
            table: [table.as_bytes(), &[0]].concat(),
        })
    }

    /// Returns whether something has changed since the last call. An error counts as a change.
    pub(super) fn has_changed(&self) -> bool {
        let names_table =
            |messages: &[u8]| messages.windows(self.table.len()).any(|bytes| bytes == self.table);
        // `XFRM_MSG_DELPOLICY` and `XFRM_MSG_FLUSHPOLICY`.
        let removes_policy = |message: &[u8]| matches!(message_type(message), Some(0x14 | 0x1d));
        // Do not stop at the first change, so that all sockets are emptied.
        drain(&self.routes, concerns_routing)
            | drain(&self.filters, names_table)
            | drain(&self.policies, removes_policy)
    }

    /// Registers the sockets with the runtime of tokio.
    pub(super) fn into_watcher(self) -> io::Result<NetlinkWatcher> {
        let register = |socket: &OwnedFd| UnixDatagram::from_std(socket.try_clone()?.into());
        let sockets =
            [register(&self.routes)?, register(&self.filters)?, register(&self.policies)?];
        Ok(NetlinkWatcher { monitor: self, sockets })
    }
}

/// A subscription for which a task can wait.
#[derive(Debug)]
pub(crate) struct NetlinkWatcher {
    monitor: NetlinkMonitor,
    /// The sockets of the monitor. tokio has no type for netlink, and only waits for them.
    sockets: [UnixDatagram; 3],
}

impl NetlinkWatcher {
    /// Waits until something has changed since the last call.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        let check = || match self.monitor.has_changed() {
            true => Ok(()),
            false => Err(io::ErrorKind::WouldBlock.into()),
        };
        let [routes, filters, policies] = &self.sockets;
        if check().is_ok() {
            return Ok(());
        }
        tokio::select! {
            result = routes.async_io(Interest::READABLE, check) => result,
            result = filters.async_io(Interest::READABLE, check) => result,
            result = policies.async_io(Interest::READABLE, check) => result,
        }
    }
}

fn message_type(message: &[u8]) -> Option<u16> {
    Some(u16::from_ne_bytes(*message.get(4..)?.first_chunk()?))
}

/// Returns whether a message about links and routes can mean that SCRAP has to restore something. Routing daemons,
/// router advertisements and wireless drivers cause many others.
fn concerns_routing(message: &[u8]) -> bool {
    match message_type(message) {
        // `RTM_NEWLINK`, if flags have changed.
        Some(16) => message.get(HEADER + 12..HEADER + 16) != Some(&[0; 4]),
        // `RTM_DELROUTE`.
        Some(25) => message.get(HEADER + 5) == Some(&PROTOCOL_NUMBER),
        // `RTM_DELLINK`, `RTM_DELADDR`, `RTM_DELQDISC`, `RTM_NEWNETCONF`.
        Some(17 | 21 | 37 | 80) => true,
        Some(_) | None => false,
    }
}

/// Reads all waiting datagrams. Returns whether one of them is relevant.
fn drain(socket: &OwnedFd, is_relevant: impl Fn(&[u8]) -> bool) -> bool {
    let mut happened = false;
    // nftables puts several messages into one datagram of at most this size.
    let mut buffer = [0_u8; 8192];
    // The limit only prevents an endless loop. If the buffer overflows, the kernel drops messages and returns an error
    // once.
    for _ in 0..100_000 {
        match rustix::net::recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Ok((length, _)) => happened |= buffer.get(..length).is_none_or(&is_relevant),
            Err(Errno::AGAIN) => return happened,
            Err(_) => happened = true,
        }
    }
    true
}
