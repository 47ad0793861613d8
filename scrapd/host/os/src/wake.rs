//! Wake-on-LAN: finds the address under which this machine can be woken, and wakes other machines.
//!
//! **Invariant:** a packet is broadcast on one interface: that of the node's address, or of the default route.
//!
//! **Never:** report that a machine has received the packet.

use std::io;
use std::net::{IpAddr, UdpSocket};

use scrap_schema::node::MacAddress;

use crate::machine::{interface_with, ipv4_addresses, mac_address, main_interface};
use crate::sys::machine::broadcast_address;

/// The usual port. An interface recognizes the packet by its contents alone.
const PORT: u16 = 9;

/// Returns the address under which this machine can be woken. `own` is its address for other nodes.
#[must_use]
pub fn own_address(own: IpAddr) -> Option<MacAddress> {
    mac_address(&local_interface(own)?)
}

/// Broadcasts the packet that wakes a machine. `own` is the address of this machine for other nodes.
///
/// # Errors
/// If this machine has no interface to a local network, or cannot send there.
pub fn send(own: IpAddr, target: MacAddress) -> io::Result<()> {
    let missing = || io::Error::other("it has no IPv4 address in a local network");
    let addresses = ipv4_addresses(&local_interface(own).ok_or_else(missing)?)?;
    let source = addresses.and_then(|addresses| addresses.first().copied()).ok_or_else(missing)?;
    let socket = UdpSocket::bind((source, 0))?;
    socket.set_broadcast(true)?;
    socket.send_to(&packet(target), (broadcast_address(source)?, PORT)).map(drop)
}

/// Returns the interface with this address. If it belongs to a VPN, returns that of the default route.
fn local_interface(own: IpAddr) -> Option<String> {
    let is_local = |interface: &String| own.is_loopback() || mac_address(interface).is_some();
    interface_with(own).filter(is_local).or_else(|| main_interface().ok().flatten())
}

fn packet(target: MacAddress) -> Vec<u8> {
    [[0xff; 6].as_slice(), &target.0.repeat(16)].concat()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn packet_repeats_the_address_sixteen_times() {
        let packet = packet(MacAddress([1, 2, 3, 4, 5, 6]));
        assert_eq!((packet.len(), &packet[..6]), (102, [0xff; 6].as_slice()));
        assert!(packet[6..].chunks(6).all(|address| address == [1, 2, 3, 4, 5, 6]));
    }

    #[test]
    fn node_on_loopback_cannot_be_woken() {
        assert_eq!(own_address(Ipv4Addr::LOCALHOST.into()), None);
    }
}
