//! Accepts connections and serves a router on them until shutdown. Each request contains the identity of its connection
//! ([`Caller`]). This module does not define endpoints.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::connection_limit::{ClientKey, ConnectionLimiter, ConnectionSlot};
use super::limits::client_prefix;
use super::linger;
use super::stream_guard::StreamGuard;
use crate::config::ApiLimits;
use crate::peer::relocation::{Relocation, move_socket, serve_movably};
use crate::trust::{Caller, ClusterTlsAcceptor};

/// Time limit for the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Time for running requests to end when the server stops.
const GRACE: Duration = Duration::from_secs(4);
/// Idle time after which the kernel probes a connection. After twice this time without a response, the connection is
/// closed.
const SILENCE: Duration = Duration::from_secs(60);
/// Pause after a failed `accept`. Without free file descriptors, the next call would fail immediately, too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A listening socket. Its kind determines how clients are identified.
pub enum ApiListener {
    /// TLS. Nodes authenticate with their certificates. Requests without TLS receive an error that names the reason.
    Tls(TcpListener, ClusterTlsAcceptor, ApiLimits),
    /// A Unix socket. The kernel identifies the local user.
    Local(UnixListener, ApiLimits),
}

/// The IP address of the client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

/// A new connection.
enum AcceptedStream {
    Tls(TcpStream, ClusterTlsAcceptor, IpAddr),
    Local(UnixStream),
}

impl ApiListener {
    async fn accept(&self) -> io::Result<AcceptedStream> {
        Ok(match self {
            Self::Tls(listener, acceptor, _) => {
                let (stream, from) = listener.accept().await?;
                AcceptedStream::Tls(stream, acceptor.clone(), from.ip().to_canonical())
            }
            Self::Local(listener, _) => AcceptedStream::Local(listener.accept().await?.0),
        })
    }
}

/// Serves requests until `shutdown` is cancelled. Then it ends long responses, waits for the others and returns.
pub async fn serve(api_listener: ApiListener, router: Router, shutdown: CancellationToken) {
    serve_with(api_listener, router, shutdown, None).await;
}

/// Like [`serve`]. After their handshake, connections of members move to the runtime `for_members`, on which other
/// clients cause no work.
pub(crate) async fn serve_with(
    api_listener: ApiListener,
    router: Router,
    shutdown: CancellationToken,
    for_members: Option<Handle>,
) {
    // `shutdown` ends long responses immediately.
    let router = router.layer(Extension(StreamGuard::with(shutdown.clone())));
    let (ApiListener::Tls(_, _, limits) | ApiListener::Local(_, limits)) = &api_listener;
    let limits = *limits;
    let (permits, limiter) = (
        Arc::new(Semaphore::new(limits.connections)),
        ConnectionLimiter::with_capacity(limits.connections),
    );
    let graceful = GracefulShutdown::new();
    loop {
        let accepted = tokio::select! {
            accepted = api_listener.accept() => accepted,
            () = shutdown.cancelled() => break,
        };
        let arrival = match accepted {
            Ok(arrival) => arrival,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let client_key = arrival.client_key();
        let counted = if client_key.is_some() {
            if permits.available_permits() == 0 {
                limiter.evict_oldest();
            }
            let permit = tokio::select! {
                permit = Arc::clone(&permits).acquire_owned() => permit,
                () = shutdown.cancelled() => break,
            };
            let Ok(permit) = permit else { break };
            Some(permit)
        } else {
            None
        };
        let served = Connection {
            connection_limits: limits,
            counted,
            slot: limiter.add(client_key, limits.connections_of_one),
            from: arrival.from().map(ClientAddress),
            router: router.clone(),
            watcher: graceful.watcher(),
            shutdown: shutdown.clone(),
        };
        tokio::spawn(handle_connection(arrival, served, for_members.clone()));
    }
    drop(api_listener);
    if tokio::time::timeout(GRACE, graceful.shutdown()).await.is_err() {
        tracing::warn!(grace_s = GRACE.as_secs(), "some requests did not end in time");
    }
}

impl AcceptedStream {
    /// Returns the address of a remote client.
    fn from(&self) -> Option<IpAddr> {
        match self {
            Self::Tls(_, _, from) => Some(*from),
            Self::Local(_) => None,
        }
    }

    fn client_key(&self) -> Option<ClientKey> {
        match self {
            Self::Tls(_, _, from) => Some(ClientKey::Address(client_prefix(*from))),
            // Root must be able to connect, whatever other users do.
            Self::Local(stream) => {
                let user = stream.peer_cred().ok().map(|peer| peer.uid()).filter(|user| *user != 0);
                user.map(ClientKey::User)
            }
        }
    }
}

/// The resources of a connection.
struct Connection {
    connection_limits: ApiLimits,
    /// The place among all connections. Root needs none, and nodes need none after the handshake.
    counted: Option<OwnedSemaphorePermit>,
    slot: ConnectionSlot,
    from: Option<ClientAddress>,
    router: Router,
    /// Lets the shutdown wait for this connection.
    watcher: Watcher,
    shutdown: CancellationToken,
}

async fn handle_connection(
    arrival: AcceptedStream,
    mut served: Connection,
    for_members: Option<Handle>,
) {
    match arrival {
        AcceptedStream::Local(stream) => {
            let user = stream.peer_cred().map(|peer| (peer.uid(), peer.gid()));
            let caller = match user {
                Ok((user, group)) => Caller::User { user, group },
                Err(error) => {
                    tracing::warn!(%error, "cannot determine the user of a local connection");
                    Caller::Anonymous
                }
            };
            if served.counted.is_none() {
                served.slot.exempt_from_eviction();
            }
            served.connection(stream, caller).await;
        }
        AcceptedStream::Tls(stream, acceptor, from) => {
            set_tcp_options(&stream);
            let refused = acceptor.clone();
            let accepted = tokio::select! {
                accepted = tokio::time::timeout(HANDSHAKE, accept_tls(stream, acceptor)) => accepted,
                () = served.slot.evicted() => return,
                () = served.shutdown.cancelled() => return,
            };
            match accepted {
                Ok(Ok(Handshake::Tls(mut stream, caller, is_ours))) => {
                    if is_ours {
                        served.counted = None;
                        served.slot.exempt_from_eviction();
                    }
                    match for_members.filter(|_| is_ours) {
                        Some(runtime) => {
                            move_socket(stream.get_mut().0, &runtime);
                            runtime.spawn(served.connection(*stream, caller));
                        }
                        None => served.connection(*stream, caller).await,
                    }
                }
                Ok(Ok(Handshake::Plaintext(stream))) => {
                    served.connection(stream, Caller::Plaintext).await
                }
                Ok(Err(error)) => {
                    tracing::debug!(%error, "TLS handshake failed");
                    refused.report_refusal(from, &error);
                }
                Err(_) => tracing::debug!("TLS handshake timed out"),
            }
        }
    }
}

/// A connection after its first bytes.
enum Handshake {
    /// TLS. The last field is `true` for members of the cluster.
    Tls(Box<TlsStream<TcpStream>>, Caller, bool),
    Plaintext(TcpStream),
}

/// Performs the TLS handshake. If the client does not start one, the connection is handled as HTTP without TLS.
async fn accept_tls(stream: TcpStream, acceptor: ClusterTlsAcceptor) -> io::Result<Handshake> {
    /// The first byte of a TLS handshake (RFC 8446, section 5.1).
    const HANDSHAKE: u8 = 22;
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE] {
        return Ok(Handshake::Plaintext(stream));
    }
    let (stream, caller) = acceptor.accept(stream).await?;
    Ok(Handshake::Tls(Box::new(stream), caller, acceptor.is_member(caller)))
}

/// Sends small responses without delay, and enables keepalive. Without keepalive, a stream without data would stay open
/// after its client has disappeared, for example when a laptop is closed.
fn set_tcp_options(stream: &TcpStream) {
    let set = stream.set_nodelay(true).and_then(|()| {
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, SILENCE)?;
        sockopt::set_tcp_keepintvl(stream, SILENCE / 4)?;
        Ok(sockopt::set_tcp_keepcnt(stream, 4)?)
    });
    if let Err(error) = set {
        tracing::debug!(%error, "cannot set the TCP options of a connection");
    }
}

impl Connection {
    async fn connection(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        caller: Caller,
    ) {
        serve_movably(|relocation| self.serve_requests(stream, caller, relocation)).await;
    }

    async fn serve_requests(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        caller: Caller,
        relocation: Relocation,
    ) {
        // `Router::layer` would copy every route for each connection, so a flood of them would stall this thread.
        let (router, slot) = (TowerToHyperService::new(self.router), self.slot.clone());
        let service = service_fn(move |mut request: Request<Incoming>| {
            let extensions = request.extensions_mut();
            extensions.insert(caller);
            extensions.insert(slot.clone());
            extensions.insert(relocation.clone());
            if let Some(from) = self.from {
                extensions.insert(from);
            }
            router.call(request)
        });
        let (stream, discard_input) = linger::lend(stream);
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from_millis(self.connection_limits.head_within.ms()))
            .max_header_size(usize::try_from(self.connection_limits.head.0).unwrap_or(usize::MAX))
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        let served = async {
            let mut connection = Box::pin(connection);
            let result = match self.shutdown.run_until_cancelled(&mut connection).await {
                Some(result) => result,
                None => {
                    connection.as_mut().graceful_shutdown();
                    (&mut connection).await
                }
            };
            drop((connection, self.watcher));
            // After an upgrade, this waits for the end of the WebSocket, which so keeps its place among the connections.
            match result {
                Ok(()) => discard_input.await,
                Err(error) => tracing::debug!(%error, "connection failed"),
            }
        };
        tokio::select! {
            () = served => (),
            () = self.slot.evicted() => tracing::debug!("connection evicted: the limit for connections is reached"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::peer::relocation::move_connection;

    /// Sends a request, and returns the name of the thread that has handled it.
    async fn thread_of(client: &mut UnixStream, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b">") {
            response.push(client.read_u8().await.unwrap());
        }
        String::from_utf8(response).unwrap().rsplit("\r\n").next().unwrap().to_owned()
    }

    #[test]
    fn request_moves_only_its_own_connection_to_another_runtime() {
        let [first, second] = ["first", "second"].map(|name| {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(1).thread_name(name).enable_all().build().unwrap()
        });
        let name =
            axum::routing::get(async || format!("<{}>", std::thread::current().name().unwrap()));
        let moving = axum::middleware::from_fn_with_state(second.handle().clone(), move_connection);
        let router = Router::new().route("/move", name.clone()).layer(moving).route("/stay", name);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        first.block_on(async {
            let listener = UnixListener::bind(&path).unwrap();
            let listener = ApiListener::Local(listener, ApiLimits::default());
            tokio::spawn(serve(listener, router, CancellationToken::new()));
            let mut moved = UnixStream::connect(&path).await.unwrap();
            let mut other = UnixStream::connect(&path).await.unwrap();
            assert_eq!(thread_of(&mut moved, "/stay").await, "<first>");
            for path in ["/move", "/move", "/stay"] {
                assert_eq!(thread_of(&mut moved, path).await, "<second>", "{path}");
            }
            assert_eq!(thread_of(&mut other, "/stay").await, "<first>");
        });
    }

    #[tokio::test]
    async fn client_can_send_after_the_end_of_the_response() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("socket");
        let listener = ApiListener::Local(UnixListener::bind(&path).unwrap(), ApiLimits::default());
        let router = Router::new().fallback(async || "done");
        tokio::spawn(serve(listener, router, CancellationToken::new()));

        let mut client = UnixStream::connect(&path).await.unwrap();
        let head = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100000000\r\n\r\n";
        client.write_all(head.as_bytes()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("done"), "{response}");
        // More than the buffer of the socket takes.
        client.write_all(&vec![0; 1 << 20]).await.unwrap();
    }
}
