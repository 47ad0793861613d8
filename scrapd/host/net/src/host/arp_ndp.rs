//! Announces the addresses of grains on the LAN, and checks whether an address is in use.
//!
//! ARP needs packet sockets, and IPv6 neighbour discovery needs raw ICMPv6 sockets. Both require root.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily as NixFamily, SockFlag, SockProtocol, SockType, bind};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

use crate::error::NetError;
use crate::frames::{
    ALL_NODES, ANSWER_TIMEOUTS, Arp, is_advertisement_of, neighbour_advertisement,
    neighbour_solicitation, solicited_node_address,
};
use crate::interfaces::Interfaces;

/// Access to the LAN through the uplink of this node.
#[derive(Debug)]
pub(super) struct NeighbourProbe {
    uplink: String,
    mac: [u8; 6],
    index: u32,
    address: nix::sys::socket::LinkAddr,
    v4: Option<Ipv4Addr>,
    link_local: Option<Ipv6Addr>,
}

impl NeighbourProbe {
    /// Uses an uplink, which must exist and have a MAC address.
    pub(super) fn new(uplink: &str, interfaces: &Interfaces) -> Result<Self, NetError> {
        let missing = || NetError::NoUplink { uplink: uplink.to_owned() };
        let link = interfaces.all.get(uplink).ok_or_else(missing)?;
        let address = link.address.ok_or_else(missing)?;
        let mac = link.mac.ok_or_else(missing)?;
        Ok(Self {
            uplink: uplink.to_owned(),
            mac,
            index: u32::try_from(link.index).unwrap_or(0),
            address,
            v4: link.addresses.keys().find_map(|address| match address {
                IpAddr::V4(v4) => Some(*v4),
                IpAddr::V6(_) => None,
            }),
            link_local: interfaces.link_local(uplink),
        })
    }

    fn failed(&self, work: &'static str) -> impl FnOnce(io::Error) -> NetError + use<> {
        let uplink = self.uplink.clone();
        move |source| NetError::Wire { work, uplink, source }
    }

    /// Announces on the LAN that the address of a grain is on this node.
    pub(super) fn announce(&self, address: IpAddr) -> Result<(), NetError> {
        match address {
            IpAddr::V4(address) => {
                self.announce4(address).map_err(self.failed("announce an address by ARP"))
            }
            IpAddr::V6(address) => {
                let failed = self.failed("announce an address by neighbour discovery");
                self.announce6(address).map_err(failed)
            }
        }
    }

    fn announce4(&self, address: Ipv4Addr) -> io::Result<()> {
        let socket = self.link_socket()?;
        for frame in Arp::announcements(address, self.mac) {
            rustix::net::send(&socket, &frame, SendFlags::empty())?;
        }
        Ok(())
    }

    fn announce6(&self, address: Ipv6Addr) -> io::Result<()> {
        let socket = self.icmp_socket()?;
        let message = neighbour_advertisement(address, self.mac);
        self.send6(&socket, &message, ALL_NODES)
    }

    /// Returns whether another machine on the LAN uses the address. Blocks for up to the sum of [`ANSWER_TIMEOUTS`].
    pub(super) fn in_use(&self, address: IpAddr) -> Result<bool, NetError> {
        let failed = self.failed("check whether an address is in use");
        match address {
            IpAddr::V4(address) => self.in_use4(address).map_err(failed),
            IpAddr::V6(address) => self.in_use6(address).map_err(failed),
        }
    }

    fn in_use4(&self, address: Ipv4Addr) -> io::Result<bool> {
        let socket = self.link_socket()?;
        let questions = Arp::probes(address, self.mac, self.v4);
        let claims = |frame: &[u8]| {
            Arp::parse(frame).is_some_and(|arp| arp.is_claimed_by_other(address, self.mac))
        };
        for timeout in ANSWER_TIMEOUTS {
            for question in &questions {
                rustix::net::send(&socket, question, SendFlags::empty())?;
            }
            if wait_for_packet(&socket, timeout, claims)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn in_use6(&self, address: Ipv6Addr) -> io::Result<bool> {
        let socket = self.icmp_socket()?;
        let question = neighbour_solicitation(address, self.mac);
        let claims = |message: &[u8]| is_advertisement_of(message, address);
        for timeout in ANSWER_TIMEOUTS {
            self.send6(&socket, &question, solicited_node_address(address))?;
            if wait_for_packet(&socket, timeout, claims)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Opens a packet socket on the uplink. It receives all frames, not only ARP.
    fn link_socket(&self) -> io::Result<OwnedFd> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let all = SockProtocol::EthAll;
        let socket = nix::sys::socket::socket(NixFamily::Packet, SockType::Raw, flags, all)?;
        bind(socket.as_raw_fd(), &self.address)?;
        Ok(socket)
    }

    fn icmp_socket(&self) -> io::Result<OwnedFd> {
        let link_local = self.link_local.ok_or_else(|| {
            io::Error::other(
                "the interface has no link-local IPv6 address yet, or IPv6 is disabled",
            )
        })?;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let icmp = Some(rustix::net::ipproto::ICMPV6);
        let socket = rustix::net::socket_with(AddressFamily::INET6, SocketType::RAW, flags, icmp)?;
        rustix::net::bind(&socket, &SocketAddrV6::new(link_local, 0, 0, self.index))?;
        // Neighbours accept only packets with this hop limit, which cannot have passed a router.
        rustix::net::sockopt::set_ipv6_multicast_hops(&socket, 255)?;
        rustix::net::sockopt::set_ipv6_unicast_hops(&socket, Some(255))?;
        // Otherwise a probe can receive an announcement of this node, and report the address as used.
        rustix::net::sockopt::set_ipv6_multicast_loop(&socket, false)?;
        Ok(socket)
    }

    fn send6(&self, socket: &OwnedFd, message: &[u8], to: Ipv6Addr) -> io::Result<()> {
        let to = SocketAddrV6::new(to, 0, 0, self.index);
        rustix::net::sendto(socket, message, SendFlags::empty(), &to)?;
        Ok(())
    }
}

/// Returns whether a matching packet arrives within this time.
fn wait_for_packet(
    socket: &OwnedFd,
    timeout: Duration,
    matches: impl Fn(&[u8]) -> bool,
) -> io::Result<bool> {
    let until = Instant::now() + timeout;
    let mut buffer = [0_u8; 2048];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let left = Timespec::try_from(left).map_err(io::Error::other)?;
        let mut sockets = [PollFd::new(socket, PollFlags::IN)];
        match poll(&mut sockets, Some(&left)) {
            Ok(0) => return Ok(false),
            Ok(_) => (),
            Err(Errno::INTR) => continue,
            Err(errno) => return Err(errno.into()),
        }
        match rustix::net::recv(socket, &mut buffer[..], RecvFlags::empty()) {
            Ok((length, _)) if matches(buffer.get(..length).unwrap_or_default()) => {
                return Ok(true);
            }
            Ok(_) | Err(Errno::INTR | Errno::AGAIN) => (),
            Err(errno) => return Err(errno.into()),
        }
    }
}
