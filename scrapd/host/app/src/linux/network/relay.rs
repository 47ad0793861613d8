//! Relays the IPv6 clients of a published TCP port to a service that listens only on IPv4, as Docker's proxy does. The
//! service then sees the address of its gateway instead of the client's.
//!
//! **Invariant:** a relay has at most [`CONNECTIONS_MAX`] connections, and accepts none from services.

use std::io;
use std::net::{Ipv6Addr, Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

use rustix::net::sockopt::set_socket_keepalive;

use super::layout::is_inside;
use super::{rules, run};
use crate::linux::output::log;
use crate::linux::{Context as _, Result};

const CONNECTIONS_MAX: usize = 512;
const STACK: usize = 128 << 10;

/// A running relay. It accepts no further connections when this value is dropped.
pub(in crate::linux) struct Relay {
    port: u16,
    listener: Arc<TcpListener>,
}

impl Relay {
    pub(in crate::linux) fn start(port: u16, service: SocketAddrV4) -> Result<Self> {
        let work = format!("relay the IPv6 clients of port {port}");
        let listener = Arc::new(TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).cannot(&work)?);
        let (own, shared) = (listener.local_addr().cannot(&work)?.port(), listener.clone());
        let relay = Self { port, listener };
        Builder::new().stack_size(STACK).spawn(move || accept(&shared, service)).cannot(&work)?;
        run("nft", &["-f", "-"], &rules::of_relay(port, Some(own)))?;
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        run("nft", &["-f", "-"], &rules::of_relay(self.port, None)).unwrap_or_else(log);
        // This ends `accept` with `InvalidInput`.
        let _ = rustix::net::shutdown(&*self.listener, rustix::net::Shutdown::Both);
    }
}

fn accept(listener: &TcpListener, service: SocketAddrV4) {
    let connections = Arc::new(());
    loop {
        match listener.accept() {
            Ok((client, SocketAddr::V6(from)))
                if !is_inside(*from.ip())
                    && from.ip().to_ipv4_mapped().is_none()
                    && Arc::strong_count(&connections) <= CONNECTIONS_MAX =>
            {
                let counted = connections.clone();
                let relay = move || drop((connect(&client, service), counted));
                drop(Builder::new().stack_size(STACK).spawn(relay));
            }
            Ok(_) => (),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
            // The supervisor can be out of file descriptors.
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    }
}

fn connect(client: &TcpStream, service: SocketAddrV4) -> io::Result<()> {
    let service = TcpStream::connect(service)?;
    for socket in [client, &service] {
        socket.set_nodelay(true)?;
        set_socket_keepalive(socket, true)?;
    }
    std::thread::scope(|scope| {
        Builder::new().stack_size(STACK).spawn_scoped(scope, || copy(&service, client))?;
        copy(client, &service);
        Ok(())
    })
}

/// Copies one direction of a connection. An error also ends the other one.
fn copy(mut from: &TcpStream, mut to: &TcpStream) {
    let how = if io::copy(&mut from, &mut to).is_ok() { Shutdown::Write } else { Shutdown::Both };
    let _ = to.shutdown(how);
}
