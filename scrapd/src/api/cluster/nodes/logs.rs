//! `/v1/nodes/{name}/logs`: the log of the daemon on a node, also without a leader.

use std::io;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header;
use axum::response::IntoResponse;
use futures_util::stream::unfold;
use scrap_host::runtime::{LogChunk, log};
use scrap_schema::problem::Code;

use super::find_node_id;
use crate::api::request::error::ApiError;
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_node};
use crate::api::server::stream_guard::StreamGuard;
use crate::api::workloads::grains::logs::{PAUSE_MAX, PAUSE_MIN};
use crate::grains::grain_log::PIECE;

/// Returns the log of the daemon on a node.
#[utoipa::path(get, path = "/v1/nodes/{name}/logs", tag = "nodes",
    params(
        ("tail" = Option<u32>, Query, description = "Maximum number of lines, counted from the end"),
        ("follow" = Option<bool>, Query, description = "Continue with new lines"),
    ),
    responses((status = 200, description = "The newest lines, a few MiB", body = String, content_type = "text/plain")))]
pub(crate) async fn node_logs(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["tail", "follow"])?;
    let tail = query.parsed::<u32>("tail", Code::BadRequest)?;
    let follow = query.flag("follow")?;
    route_to_node(&api, find_node_id(&api, &name)?, request).await?;
    let first = read(&api, 0, tail).await.map_err(|error| {
        ApiError::unavailable(format!("cannot read the log of node {name}: {error}"))
    })?;
    let reading = DaemonLogReader { api, closing, follow, next: 0, first: Some(first) };
    let pieces = unfold(reading, |mut reading| async move {
        let piece = reading.next_piece().await?;
        Some((piece, reading))
    });
    let kind = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    Ok((kind, Body::from_stream(pieces)).into_response())
}

/// Reads a part of this daemon's log on a thread that may block.
async fn read(api: &Api, from: u64, tail: Option<u32>) -> io::Result<LogChunk> {
    let folder = api.daemon.log_dir.clone();
    let read = tokio::task::spawn_blocking(move || log::read(&folder, from, tail, PIECE)).await;
    read.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// An open log of this daemon.
struct DaemonLogReader {
    api: Api,
    closing: StreamGuard,
    follow: bool,
    next: u64,
    first: Option<LogChunk>,
}

impl DaemonLogReader {
    /// Returns the next part, or `None` at the end. If the client follows the log, it also ends when the server stops.
    async fn next_piece(&mut self) -> Option<io::Result<Bytes>> {
        let mut pause = PAUSE_MIN;
        while !self.closing.has_ended() {
            let chunk = match self.first.take() {
                Some(first) => first,
                None => match read(&self.api, self.next, None).await {
                    Ok(chunk) => chunk,
                    Err(error) => return Some(Err(error)),
                },
            };
            self.next = chunk.next;
            if !chunk.text.is_empty() {
                return Some(Ok(Bytes::from(chunk.text)));
            }
            if !self.follow {
                return None;
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(PAUSE_MAX),
                () = self.closing.cancelled() => (),
            }
        }
        // A client that requests all of the log must not mistake a part for the whole.
        (!self.follow).then(|| Err(io::Error::other(self.closing.end_reason())))
    }
}
