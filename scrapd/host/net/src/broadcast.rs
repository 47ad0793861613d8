//! Sends and receives IPv4 broadcasts. A datagram to 255.255.255.255 has this destination on every platform, and leaves
//! through the interface of its source address, so Linux and FreeBSD nodes receive each other's.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use tokio::net::UdpSocket;

/// Opens a socket that receives only the datagrams to this broadcast address and port. Needs root on FreeBSD.
///
/// # Errors
/// If the port is in use, or without the permission.
///
/// # Panics
/// Outside of a runtime of tokio.
pub fn bind_broadcast(address: SocketAddrV4) -> io::Result<UdpSocket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, flags, None)?;
    #[cfg(target_os = "freebsd")]
    super::freebsd::allow_any_address(&socket)?;
    bind(&socket, &address)?;
    UdpSocket::from_std(socket.into())
}

/// Sends a datagram to a broadcast address. `source` is an address of this machine.
///
/// # Errors
/// If the interface of `source` cannot send broadcasts, such as the loopback interface of FreeBSD.
pub async fn send_broadcast(source: Ipv4Addr, to: SocketAddrV4, datagram: &[u8]) -> io::Result<()> {
    let socket = UdpSocket::bind((source, 0)).await?;
    socket.set_broadcast(true)?;
    #[cfg(target_os = "freebsd")]
    let to = super::freebsd::direct_broadcast(&socket, source, to)?;
    socket.send_to(datagram, to).await.map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn broadcast_arrives_with_its_source_address() {
        let (source, all) = (Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 255, 255, 255));
        let socket = bind_broadcast(SocketAddrV4::new(all, 0)).unwrap();
        let to = SocketAddrV4::new(all, socket.local_addr().unwrap().port());
        send_broadcast(source, to, b"hello").await.unwrap();
        let mut datagram = [0; 8];
        let (length, from) = socket.recv_from(&mut datagram).await.unwrap();
        assert_eq!((&datagram[..length], from.ip()), (&b"hello"[..], source.into()));
    }
}
