//! The DNS server of a service. It answers for the other services and for the names that the node lists, and forwards
//! all other queries. Its threads are in the network namespace of the service, so a VPN or an internal network also
//! applies to forwarded queries.
//!
//! **Invariant:** a service cannot occupy more than [`QUERIES_MAX`] threads of the supervisor.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustix::net::{RecvFlags, Shutdown, recvfrom};

use super::names::{Record, parse_hosts};
use crate::{INSIDE, NAMES};

mod message;

use message::Query;

/// Docker's address, which the configurations of proxies contain.
pub(super) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// A port above those that the kernel assigns to clients.
pub(super) const PORT: u16 = 61_953;
const QUERIES_MAX: usize = 128;
/// Time limit for one upstream server. Resolvers repeat a query after 5 s.
const UPSTREAM_WITHIN: Duration = Duration::from_secs(4);
/// A TCP client that sends nothing is disconnected after this time.
const IDLE_MAX: Duration = Duration::from_secs(10);
const DATAGRAM_MAX: usize = 8192;
const STACK: usize = 256 << 10;

/// What the server of one service resolves.
#[derive(Clone)]
pub(super) struct Zone {
    pub(super) records: Vec<Record>,
    pub(super) upstream: Vec<IpAddr>,
}

/// A running server. It stops when this value is dropped.
pub(super) struct Server(Arc<Shared>);

struct Shared {
    records: RwLock<Vec<Record>>,
    upstream: Vec<IpAddr>,
    udp: UdpSocket,
    tcp: TcpListener,
    is_stopped: AtomicBool,
}

impl Server {
    /// Starts a server in the network namespace of this thread, whose loopback interface must be up.
    pub(super) fn start(zone: Zone) -> io::Result<Self> {
        let (udp, tcp) = (UdpSocket::bind((ADDRESS, PORT))?, TcpListener::bind((ADDRESS, PORT))?);
        let (records, upstream, is_stopped) = (zone.records.into(), zone.upstream, false.into());
        let server = Self(Arc::new(Shared { records, upstream, udp, tcp, is_stopped }));
        server.0.spawn(Shared::serve_datagrams)?;
        server.0.spawn(Shared::serve_connections)?;
        Ok(server)
    }

    pub(super) fn set_records(&self, records: Vec<Record>) {
        *self.0.records.write().unwrap_or_else(PoisonError::into_inner) = records;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
        // This wakes the threads, although it reports an error for a socket without a connection.
        let _ = rustix::net::shutdown(&self.0.udp, Shutdown::Both);
        let _ = rustix::net::shutdown(&self.0.tcp, Shutdown::Both);
    }
}

impl Shared {
    fn spawn(self: &Arc<Self>, work: impl FnOnce(&Arc<Self>) + Send + 'static) -> io::Result<()> {
        if Arc::strong_count(self) > QUERIES_MAX {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let shared = self.clone();
        std::thread::Builder::new().stack_size(STACK).spawn(move || work(&shared)).map(drop)
    }

    fn serve_datagrams(self: &Arc<Self>) {
        let mut buffer = vec![0; DATAGRAM_MAX];
        while !self.is_stopped.load(Ordering::SeqCst) {
            // Unlike the standard library, rustix accepts that the wake-up at the stop has no sender.
            let received = recvfrom(&self.udp, &mut buffer[..], RecvFlags::empty());
            let Ok((length, _, Some(client))) = received else { continue };
            let query = buffer.get(..length).and_then(Query::parse);
            let Some((query, client)) = query.zip(SocketAddr::try_from(client).ok()) else {
                continue;
            };
            match self.answer(&query) {
                Some(response) => drop(self.udp.send_to(&response, client)),
                // Without a thread, the client repeats its query.
                None => drop(self.spawn(move |shared| {
                    let _ = shared.udp.send_to(&shared.forward(&query, ask_by_udp), client);
                })),
            }
        }
    }

    fn serve_connections(self: &Arc<Self>) {
        while !self.is_stopped.load(Ordering::SeqCst) {
            match self.tcp.accept() {
                Ok((client, _)) => drop(self.spawn(move |shared| drop(shared.serve(&client)))),
                // The supervisor can be out of file descriptors.
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        }
    }

    fn serve(&self, client: &TcpStream) -> io::Result<()> {
        client.set_read_timeout(Some(IDLE_MAX))?;
        client.set_write_timeout(Some(IDLE_MAX))?;
        while let Some(query) = Query::parse(&read_message(client)?) {
            let response = self.answer(&query).unwrap_or_else(|| self.forward(&query, ask_by_tcp));
            write_message(client, &response)?;
        }
        Ok(())
    }

    fn answer(&self, query: &Query) -> Option<Vec<u8>> {
        query.answer(&self.records.read().unwrap_or_else(PoisonError::into_inner)).or_else(|| {
            let names = fs::read_to_string(Path::new(INSIDE).join(NAMES)).ok()?;
            query.answer(&parse_hosts(&names).collect::<Vec<_>>())
        })
    }

    /// Asks the upstream servers in their order, until one of them neither fails nor refuses.
    fn forward(&self, query: &Query, ask: fn(SocketAddr, &[u8]) -> io::Result<Vec<u8>>) -> Vec<u8> {
        let servers = self.upstream.iter();
        let mut responses = servers.filter_map(|it| ask((*it, 53).into(), query.bytes()).ok());
        responses.find(|it| query.is_answered_by(it)).unwrap_or_else(|| query.failure())
    }
}

fn ask_by_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(UPSTREAM_WITHIN))?;
    socket.send(query)?;
    let mut response = vec![0; DATAGRAM_MAX];
    let length = socket.recv(&mut response)?;
    response.truncate(length);
    Ok(response)
}

fn ask_by_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let connection = TcpStream::connect_timeout(&server, UPSTREAM_WITHIN)?;
    connection.set_read_timeout(Some(UPSTREAM_WITHIN))?;
    write_message(&connection, query)?;
    read_message(&connection)
}

fn read_message(mut connection: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    connection.read_exact(&mut length)?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    connection.read_exact(&mut message)?;
    Ok(message)
}

fn write_message(mut connection: &TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    connection.write_all(&[&length.to_be_bytes(), message].concat())
}
