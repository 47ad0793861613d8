//! `/v1/grains/{name}/logs`: the output of a grain's program on all nodes, from its owner.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use futures_util::stream::unfold;
use scrap_host::runtime::{LogChunk, Runtime, RuntimeCause};
use scrap_schema::api::{HEADER_EPOCH, HEADER_MISSING, ServiceFilter};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::problem::Code;

use crate::api::request::error::{ApiError, ApiResult, from_runtime};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_program};
use crate::api::server::stream_guard::StreamGuard;
use crate::grains::grain_log::{self, LogSelection, MergedLog, PIECE};
use crate::logging::chain;

/// Shortest and longest pause while a client follows a log without new text.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(50);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns the output of a grain's program.
#[utoipa::path(get, path = "/v1/grains/{name}/logs", tag = "grains",
    params(
        ("tail" = Option<u32>, Query, description = "Maximum number of lines, counted from the end"),
        ("service" = Option<String>, Query, description = "Only the lines of this service of an application. `tail` counts only these"),
        ("follow" = Option<bool>, Query, description = "Continue with new output"),
        ("timestamps" = Option<bool>, Query, description = "Begin each line with the time at which it was written, or `-` if it is unknown"),
        ("after" = Option<u64>, Query, description = "Only output of later epochs of the grain. `x-scrap-epoch` is the epoch of a response"),
        ("lastStart" = Option<bool>, Query, description = "Only output since the last requested start of the grain, also if this start has failed"),
    ),
    responses((status = 200, description = "The text as it was written. `x-scrap-missing` names the nodes whose part of the log is missing, because they are unreachable", body = String, content_type = "text/plain")))]
pub(crate) async fn logs(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let keys = ["tail", "service", "follow", "timestamps", "after", "lastStart"];
    let query = QueryParams::of(request.uri(), &keys)?;
    let service = query.text("service").map(str::to_owned);
    let tail = query.parsed::<u32>("tail", Code::BadRequest)?;
    let after = query.number("after")?.map(Epoch);
    let (follow, timestamps) = (query.flag("follow")?, query.flag("timestamps")?);
    let is_of_last_start = query.flag("lastStart")?;
    let (grain, name, _) = route_to_program(&api, &name, request).await?;
    let from = if is_of_last_start { Some(last_start(&api, grain, &name)?) } else { None };
    let filter = service.as_ref().map(|it| ServiceFilter::new(it, timestamps));
    let selection = LogSelection { tail, service, after, from };
    let epoch = api.read(|cluster| cluster.grains.get(&grain).map(|grain| grain.epoch));
    let past = MergedLog::open(&api.daemon.local_node(), grain, selection).await;
    let past = past.map_err(|error| {
        if follow || !matches!(error.cause, RuntimeCause::NotRunning) {
            return from_runtime(&error, &name);
        }
        ApiError::new(Code::NotRunning, format!("there is no log of grain `{name}` on this node"))
            .hint(format!("`scrapctl info {name}` shows what it waits for"))
    })?;
    let missing = HeaderValue::from_str(&past.missing.join(","));
    let next = past.next;
    let reading = LogReader {
        api,
        closing,
        grain,
        past: Some(past),
        next,
        is_inside_line: false,
        follow,
        timestamps,
    };
    let pieces = unfold((reading, filter), |(mut reading, mut filter)| async move {
        let piece = reading.next_piece().await?.map(|piece| match &mut filter {
            Some(filter) => filter.select(&piece).into(),
            None => piece,
        });
        Some((piece, (reading, filter)))
    });
    let mut response = Response::new(Body::from_stream(pieces));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(HEADER_EPOCH, HeaderValue::from(epoch.unwrap_or_default().0));
    if let Some(missing) = missing.ok().filter(|missing| !missing.is_empty()) {
        headers.insert(HEADER_MISSING, missing);
    }
    Ok(response)
}

/// Returns where the output of the last requested start of a grain begins in its log. A restart of the daemon forgets
/// it.
fn last_start(api: &Api, grain: GrainId, name: &str) -> ApiResult<u64> {
    let start = api.daemon.agent.with(|state| state.log_starts.get(&grain).copied());
    start.map(|start| start.offset).ok_or_else(|| {
        let node = api.node_name();
        let detail =
            format!("node {node} has not started grain `{name}` since its daemon was started");
        ApiError::new(Code::NotRunning, detail)
            .hint(format!("`scrapctl logs {name}` shows all output of the grain"))
    })
}

/// An open log.
struct LogReader {
    api: Api,
    closing: StreamGuard,
    grain: GrainId,
    /// The output until the request, on all nodes. `None` after its end.
    past: Option<MergedLog>,
    /// Offset on this node at which the output continues.
    next: u64,
    is_inside_line: bool,
    follow: bool,
    timestamps: bool,
}

impl LogReader {
    /// Returns the next part, or `None` at the end. If the client follows the log, it also ends when the server stops.
    async fn next_piece(&mut self) -> Option<io::Result<Bytes>> {
        if let Some(past) = &mut self.past {
            let piece = tokio::select! {
                biased;
                () = self.closing.cancelled() => {
                    // A client that follows the log can reconnect, but a client that requests all of it must not
                    // mistake a part for the whole.
                    let broken = || Err(io::Error::other(self.closing.end_reason()));
                    return (!self.follow).then(broken);
                }
                piece = past.next_piece(self.timestamps) => piece,
            };
            match piece {
                Ok(Some(piece)) => return Some(Ok(Bytes::from(piece))),
                Ok(None) => self.is_inside_line = past.is_inside_line,
                Err(error) => return Some(Err(error)),
            }
            self.past = None;
        }
        if self.follow { self.next_new_piece().await } else { None }
    }

    /// Waits for new output on this node.
    async fn next_new_piece(&mut self) -> Option<io::Result<Bytes>> {
        let mut pause = PAUSE_MIN;
        // Check this in every round: a log with constant output never reaches the pause below.
        while !self.closing.has_ended() {
            // Check this before reading, because the last output of a grain can be written right before it moves.
            let is_owned_here = self.is_owned_here();
            let chunk = match self.read_chunk().await {
                Ok(chunk) => chunk,
                Err(error) => return Some(Err(error)),
            };
            self.next = chunk.next;
            if !chunk.text.is_empty() {
                return Some(Ok(Bytes::from(self.render(chunk))));
            }
            if !is_owned_here {
                return None;
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(PAUSE_MAX),
                () = self.closing.cancelled() => return None,
            }
        }
        None
    }

    /// Returns the text of a chunk, with times if the client requested them.
    fn render(&mut self, chunk: LogChunk) -> Vec<u8> {
        if !self.timestamps {
            return chunk.text;
        }
        grain_log::with_prefixes(&chunk, &mut self.is_inside_line, |mark| {
            format!("{} ", grain_log::time_text(mark))
        })
    }

    async fn read_chunk(&mut self) -> io::Result<LogChunk> {
        let runtime = &self.api.daemon.host.runtime;
        match runtime.logs(self.grain, self.next, None, PIECE).await {
            Ok(chunk) => Ok(chunk),
            // The grain has not started here yet, or the log was removed in the meantime. A new log begins at 0.
            Err(error) if matches!(error.cause, RuntimeCause::NotRunning) => {
                Ok(LogChunk::default())
            }
            Err(error) => {
                let error = self.api.read(|cluster| cluster.with_names(&chain(&error)));
                tracing::warn!(error, "cannot read a log");
                Err(io::Error::other(error))
            }
        }
    }

    /// Returns whether this node still owns the grain. If not, the client repeats its request and reaches the new
    /// owner.
    fn is_owned_here(&self) -> bool {
        self.api.read(|cluster| {
            let grain = cluster.grains.get(&self.grain);
            grain.is_some_and(|grain| grain.owner == Some(self.api.daemon.me))
        })
    }
}
