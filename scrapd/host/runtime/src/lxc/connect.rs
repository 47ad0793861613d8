//! Connects to programs in a container from inside its network. So programs that accept only connections from
//! `localhost` can be reached, too.

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use scrap_host_net::tunnel::TunnelSite;
use scrap_host_os::processes::Process;
use scrap_schema::id::GrainId;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::Containers;
use crate::CauseResult;
use crate::keepers::io_cause;

/// Time limit for a connection to one address.
const CONNECT: Duration = Duration::from_secs(5);

impl Containers {
    pub(crate) async fn tunnel_site(&self, grain: GrainId) -> Option<TunnelSite> {
        let (_, init) = self.running_init(grain).await.ok()?;
        Some(TunnelSite { grain, init, cgroup: self.keepers.scope(grain)?.group })
    }

    /// Connects to a TCP port in the container, at the first of these addresses that accepts the connection.
    pub(super) async fn connect_inside(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> CauseResult<TcpStream> {
        let (_, init) = self.running_init(grain).await?;
        let (result, connected) = oneshot::channel();
        // The thread stays in the network of the container, so it must not be one of a pool.
        let thread = std::thread::Builder::new().name("connect".to_owned());
        let started = thread.spawn(move || drop(result.send(connect(init, port, &addresses))));
        let stream = match started {
            Ok(_) => connected.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into())),
            Err(error) => Err(error),
        };
        let stream = stream.and_then(|stream| {
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)
        });
        stream.map_err(|error| io_cause(format!("cannot connect to port {port}"), error))
    }
}

/// Connects from the network of a process.
fn connect(process: Process, port: u16, addresses: &[IpAddr]) -> io::Result<std::net::TcpStream> {
    let network = File::open(format!("/proc/{}/ns/net", process.pid))?;
    // The pid could have been reused before the file was opened, but not after that.
    if !process.is_alive() {
        return Err(io::ErrorKind::NotConnected.into());
    }
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in addresses {
        result = std::net::TcpStream::connect_timeout(&SocketAddr::new(*address, port), CONNECT);
        if result.is_ok() {
            break;
        }
    }
    result
}
