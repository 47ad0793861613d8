//! Implements `forward`: accepts TCP connections on this machine, and carries each one to a program inside a grain.

use std::future::pending;
use std::net::Ipv4Addr;

use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use scrap_schema::api::{GrainState, GrainView};
use scrap_schema::id::Name;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::exec::{connection_lost, exec_call};
use super::names::GRAIN;
use super::{Ctx, operation};
use crate::cli::{ForwardArgs, ForwardedPort};
use crate::client::call::ApiCall;
use crate::client::upload;
use crate::failure::{CommandFailure, Result};
use crate::render::grains;

/// Maximum number of bytes that are read at once.
const PIECE: usize = 32 << 10;
/// Maximum number of pieces that wait for the node.
const QUEUE: usize = 8;

/// Carries connections until the user presses Ctrl-C.
pub(crate) async fn forward(ctx: &Ctx, args: &ForwardArgs) -> Result<()> {
    let interrupted = operation::wait_for_interrupt();
    let grain = &args.grain.grain;
    // Report an unknown or stopped grain now, not at the first connection.
    let found: GrainView = ctx.get_object(GRAIN, grain).await?;
    if found.spec.is_volume() {
        return Err(super::grain::no_program(grain));
    }
    if let Some(text) = describe_unavailable(&found) {
        ctx.print.note(&text);
    }
    operation::update_node_addresses(ctx).await;
    let mut listeners = Vec::new();
    for ports in &args.ports {
        listeners.push((listen(ctx, grain, *ports).await?, ports.remote));
    }
    let serving =
        listeners.iter().map(|(listener, port)| serve(listener, |it| carry(ctx, grain, *port, it)));
    let failed = |error| CommandFailure::local(format!("cannot accept connections: {error}"));
    tokio::select! {
        ended = try_join_all(serving) => ended.map(drop).map_err(failed),
        () = interrupted => Ok(()),
        () = operation::wait_for_deadline(ctx.client.deadline()) => {
            Err(CommandFailure::expired(Vec::new()))
        }
    }
}

/// Returns the state of a grain that does not run now, and what to do. It can start while `forward` waits. A grain that
/// moves accepts connections until it stops.
fn describe_unavailable(grain: &GrainView) -> Option<String> {
    let name = &grain.metadata.name;
    let hint = match grain.status.state {
        GrainState::Running | GrainState::Unhealthy | GrainState::Moving => return None,
        GrainState::Stopped => format!("start it with `scrapctl start {name}`"),
        GrainState::Trashed => format!("restore it with `scrapctl undelete {name}`"),
        GrainState::Pending | GrainState::Starting | GrainState::Stopping | GrainState::Lost => {
            format!("`scrapctl info {name}` shows its state")
        }
    };
    let (word, _) = grains::state(grain.status.state);
    Some(format!("{name} is {word}, but connections need a running grain: {hint}"))
}

/// Opens a port for programs of this machine, and prints its address.
async fn listen(ctx: &Ctx, grain: &Name, ports: ForwardedPort) -> Result<TcpListener> {
    let ForwardedPort { local, remote } = ports;
    let failure = |error: std::io::Error| CommandFailure::Local {
        message: format!("cannot accept connections on port {local} of this machine: {error}"),
        hint: Some(format!("use another port here: scrapctl forward {grain} 0:{remote}")),
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(failure)?;
    let address = listener.local_addr().map_err(failure)?;
    let arrow = ctx.print.out_theme().arrow();
    ctx.print.out(&format!("{address} {arrow} {grain}:{remote}"))?;
    Ok(listener)
}

/// Accepts connections and serves all of them at the same time. Returns only if the listener fails.
pub(super) async fn serve<F: Future<Output = ()>>(
    listener: &TcpListener,
    serve_one: impl Fn(TcpStream) -> F,
) -> std::io::Result<()> {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((connection, _)) => open.push(serve_one(connection)),
                // The client has closed the connection already.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => (),
                Err(error) => return Err(error),
            },
            Some(()) = open.next() => (),
        }
    }
}

/// Carries one connection. Its failure does not end the others.
async fn carry(ctx: &Ctx, grain: &Name, port: u16, mut connection: TcpStream) {
    // Small pieces, such as keystrokes, must not wait for each other. Without this the connection is only slower.
    drop(connection.set_nodelay(true));
    let (from_client, to_client) = connection.split();
    let (input, queue) = mpsc::channel(QUEUE);
    let call = exec_call(grain, "forward").query("port", port);
    let call = call.streamed(upload::queue(Vec::new(), queue));
    let result = tokio::select! {
        () = read_input(from_client, input) => Ok(()),
        result = write_output(ctx, &call, to_client) => result,
    };
    if let Err(failure) = ctx.with_name_hint(result, &[(GRAIN, grain)]).await {
        ctx.print_failure(&failure);
    }
}

/// Sends what the client writes. Returns only if the client aborts the connection. At the end of the input, the program
/// can still answer.
async fn read_input(mut client: ReadHalf<'_>, input: mpsc::Sender<std::io::Result<Vec<u8>>>) {
    let mut piece = vec![0; PIECE];
    loop {
        match client.read(&mut piece).await {
            Ok(0) => break,
            Ok(length) => {
                let bytes = piece.get(..length).unwrap_or_default().to_vec();
                if input.send(Ok(bytes)).await.is_err() {
                    break;
                }
            }
            Err(_) => return,
        }
    }
    // This ends the request body.
    drop(input);
    pending().await
}

/// Opens the connection to the program, and writes its answer to the client.
async fn write_output(ctx: &Ctx, call: &ApiCall, mut client: WriteHalf<'_>) -> Result<()> {
    let mut response = ctx.client.open(call).await?;
    loop {
        let piece = response.chunk().await.map_err(connection_lost)?;
        // Without a piece, the program has closed the connection.
        let Some(bytes) = piece else { return Ok(()) };
        if client.write_all(&bytes).await.is_err() {
            return Ok(());
        }
    }
}
