//! `/v1/grains/{name}/forward`: carries one TCP connection to a program inside a grain, which its owner node opens.

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use axum::http::header;
use axum::response::IntoResponse;
use futures_util::StreamExt;
use scrap_host::runtime::{Listener, Runtime, RuntimeCause, RuntimeError};
use scrap_schema::id::GrainId;
use scrap_schema::problem::Code;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::sync::wait_for_copy;
use crate::api::access::authorization;
use crate::api::request::error::{ApiError, ApiResult, from_runtime};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_program};
use crate::api::server::stream_guard::StreamGuard;
use crate::logging::chain;
use crate::trust::ip_addresses;

/// Maximum number of bytes that are read at once.
const PIECE: usize = 32 << 10;
/// Maximum number of pieces that wait for the client.
const QUEUE: usize = 8;
/// Interval in which a connection checks whether the grain has stopped.
const RUN_CHECK: Duration = Duration::from_millis(200);

/// Carries one TCP connection to a program inside a grain.
///
/// The request body contains the bytes for the program, and the response those from it.
#[utoipa::path(post, path = "/v1/grains/{name}/forward", tag = "grains",
    params(("port" = u16, Query, description = "TCP port inside the grain")),
    request_body(content = String, description = "Its end closes only this direction", content_type = "application/octet-stream"),
    responses((status = 200, description = "The bytes from the program", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn forward(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let port = port(&request)?;
    let (grain, name, request) = route_to_program(&api, &name, request).await?;
    // One program of a user can open many connections, so they do not count as changes.
    let who = authorization::client_name(&request);
    api.audit(&who, &format!("connect to port {port} of grain {name}"));
    let program = connect(&api, grain, &name, port).await?;
    let input = request.into_body().into_data_stream();
    let (output, queue) = mpsc::channel(QUEUE);
    tokio::spawn(relay((api, grain), program, input, output, closing));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(ReceiverStream::new(queue))).into_response())
}

fn port(request: &Request) -> ApiResult<u16> {
    let query = QueryParams::of(request.uri(), &["port"])?;
    let port =
        query.text("port").and_then(|port| port.parse::<u16>().ok()).filter(|port| *port != 0);
    port.ok_or_else(|| {
        ApiError::invalid("/query/port", "`port` must be a TCP port")
            .hint("write a number from 1 to 65535, such as `port=80`")
    })
}

async fn connect(api: &Api, grain: GrainId, name: &str, port: u16) -> ApiResult<TcpStream> {
    let addresses = find_addresses(api, grain, name, port).await?;
    if addresses.is_empty() {
        let detail = format!("no program of grain `{name}` listens on TCP port {port}");
        return Err(ApiError::new(Code::WrongState, detail)
            .hint(format!("`scrapctl logs {name}` shows what its program has printed")));
    }
    let failure = |error: RuntimeError| match matches!(error.cause, RuntimeCause::Io { .. }) {
        true => ApiError::unavailable(format!("grain `{name}`: {}", chain(&error.cause))),
        false => from_runtime(&error, name),
    };
    let runtime = &api.daemon.host.runtime;
    let program = runtime.connect(grain, port, addresses).await.map_err(failure)?;
    // Small pieces, such as keystrokes, must not wait for each other. Without this the connection is only slower.
    let _ = program.set_nodelay(true);
    Ok(program)
}

/// Returns the addresses at which a program of the grain accepts connections to a port. If the grain shares the network
/// of its node, other programs can use the same port at other addresses.
async fn find_addresses(
    api: &Api,
    grain: GrainId,
    name: &str,
    port: u16,
) -> ApiResult<Vec<IpAddr>> {
    let mut found = Vec::new();
    for address in possible_addresses(api, grain) {
        let listener = api.daemon.host.runtime.listener(grain, port, Some(address)).await;
        if listener.map_err(|error| from_runtime(&error, name))? == Listener::Grain {
            found.push(address);
        }
    }
    // A program that listens on all addresses matches each of them, but the others can belong to another machine, such
    // as a router that forwards connections to this node.
    if found.iter().any(IpAddr::is_loopback) {
        found.retain(IpAddr::is_loopback);
    }
    Ok(found)
}

/// Returns the addresses at which programs of a grain can accept connections.
fn possible_addresses(api: &Api, grain: GrainId) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    api.read(|cluster| match cluster.grains.get(&grain) {
        Some(grain) if grain.spec.is_isolated() => addresses.extend(grain.addresses()),
        // The program uses the network of the node.
        Some(_) | None => addresses.extend(ip_addresses(&api.daemon.addresses)),
    });
    addresses
}

/// Carries the bytes in both directions until the program or the client closes the connection, or until the client
/// loses access or the grain has stopped.
async fn relay(
    (api, grain): (Api, GrainId),
    program: TcpStream,
    input: BodyDataStream,
    output: mpsc::Sender<io::Result<Bytes>>,
    closing: StreamGuard,
) {
    let (from_program, to_program) = program.into_split();
    let why = tokio::select! {
        () = read_output((&api, grain), from_program, &output) => return,
        () = write_input(to_program, input) => return,
        () = output.closed() => return,
        () = closing.cancelled() => closing.end_reason(),
        () = wait_for_stop(&api, grain) => "the grain has stopped".to_owned(),
    };
    // After an error the connection breaks, so that no client mistakes a part for the whole.
    let _ = output.send(Err(io::Error::other(why))).await;
}

async fn read_output(
    (api, grain): (&Api, GrainId),
    mut program: OwnedReadHalf,
    output: &mpsc::Sender<io::Result<Bytes>>,
) {
    let mut piece = vec![0; PIECE];
    loop {
        let read = program.read(&mut piece).await;
        let copied = wait_for_copy(api, grain, false).await;
        let read = match copied.map_err(|error| io::Error::other(error.problem.detail)).and(read) {
            Ok(0) => return,
            Ok(read) => Ok(Bytes::copy_from_slice(piece.get(..read).unwrap_or_default())),
            Err(error) => Err(error),
        };
        let has_failed = read.is_err();
        if output.send(read).await.is_err() || has_failed {
            return;
        }
    }
}

/// Writes the input to the program. Returns only if the client disconnects. At the end of the input, the program can
/// still answer.
async fn write_input(mut program: OwnedWriteHalf, mut input: BodyDataStream) {
    while let Some(piece) = input.next().await {
        let Ok(piece) = piece else { return };
        if program.write_all(&piece).await.is_err() {
            break;
        }
    }
    // This closes only one direction of the connection.
    drop(program);
    pending().await
}

/// Waits until the run of a grain has ended. An open connection would keep the network of a stopped container.
async fn wait_for_stop(api: &Api, grain: GrainId) {
    let mut known = None;
    loop {
        let run = api.daemon.agent.with(|state| {
            let run = state.facts.runs.get(&grain).filter(|run| run.alive);
            run.map(|run| run.since)
        });
        if known.is_some() && run != known {
            return;
        }
        known = run;
        tokio::time::sleep(RUN_CHECK).await;
    }
}
