//! System calls in the network namespace of a grain. Only Linux has them.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use tokio::sync::oneshot;

/// Addresses that are reserved for documentation, and the port of the discard protocol.
const NOWHERE: (Ipv4Addr, Ipv6Addr, u16) =
    (Ipv4Addr::new(192, 0, 2, 1), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9);

/// Does work in a network namespace.
pub(super) async fn enter(
    network: File,
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let (sender, result) = oneshot::channel();
    // The thread stays in the namespace, so it must not be one of a pool.
    let thread = std::thread::Builder::new().name("tunnel".to_owned());
    thread.spawn(move || drop(sender.send(move_into(&network).and_then(|()| work()))))?;
    result.await.map_err(io::Error::other)?
}

/// Sends an empty datagram through an interface.
pub(super) fn send_to_nowhere(interface: &str, from: IpAddr) -> io::Result<()> {
    let (v4, v6, port) = NOWHERE;
    let socket = UdpSocket::bind((from, 0))?;
    bind_to(&socket, interface)?;
    socket.send_to(&[], (if from.is_ipv4() { IpAddr::V4(v4) } else { v6.into() }, port)).map(drop)
}

cfg_select! {
    target_os = "linux" => {
        fn move_into(network: &File) -> io::Result<()> {
            use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
            Ok(move_into_link_name_space(std::os::fd::AsFd::as_fd(network), Some(LinkNameSpaceType::Network))?)
        }

        fn bind_to(socket: &UdpSocket, interface: &str) -> io::Result<()> {
            Ok(nix::sys::socket::setsockopt(socket, nix::sys::socket::sockopt::BindToDevice, &interface.into())?)
        }
    }
    _ => {
        fn move_into(_: &File) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn bind_to(_: &UdpSocket, _: &str) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}
