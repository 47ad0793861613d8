//! Moves a connection of another node from one runtime to another (`docs/decisions/0007`).
//!
//! All calls of other nodes arrive at the same listener, and only the request shows what a connection is for. Nodes use
//! separate connections for the consensus and for leases, so a connection never has to move back.

use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use scrap_host::os::sync::lock;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The new runtime of a connection, and the confirmation that it runs there.
type Destination = (Handle, oneshot::Sender<()>);

/// Lets the requests of a connection move it. It is empty after the first move.
#[derive(Clone)]
pub(crate) struct Relocation(Arc<Mutex<Option<oneshot::Sender<Destination>>>>);

/// Lets `runtime` wait for the events of a socket, in place of the runtime that has accepted it.
pub(crate) fn move_socket(socket: &mut TcpStream, runtime: &Handle) {
    let _there = runtime.enter();
    match socket.as_fd().try_clone_to_owned().and_then(|fd| TcpStream::from_std(fd.into())) {
        Ok(moved) => *socket = moved,
        Err(error) => tracing::debug!(%error, "cannot move a socket to another runtime"),
    }
}

/// Serves a connection, and continues on another runtime if one of its requests passes [`move_connection`]. `serve`
/// has to add the [`Relocation`] to the requests.
pub(crate) async fn serve_movably<F>(serve: impl FnOnce(Relocation) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, destination) = oneshot::channel();
    let mut connection = Box::pin(serve(Relocation(Arc::new(Mutex::new(Some(sender))))));
    let (runtime, moved) = tokio::select! {
        () = &mut connection => return,
        Ok(destination) = destination => destination,
    };
    runtime.spawn(async move {
        // The request is gone if its client has disconnected.
        let _ = moved.send(());
        connection.await;
    });
}

/// Middleware that moves the connection of a request to `runtime`, and handles the request there.
pub(crate) async fn move_connection(
    State(runtime): State<Handle>,
    request: Request,
    next: Next,
) -> Response {
    let relocation = request.extensions().get::<Relocation>();
    let sender = relocation.and_then(|it| lock(&it.0).take());
    let (moved, has_moved) = oneshot::channel();
    if sender.is_some_and(|sender| sender.send((runtime, moved)).is_ok()) {
        // This fails only if that runtime has ended, and the connection with it.
        let _ = has_moved.await;
    }
    next.run(request).await
}
