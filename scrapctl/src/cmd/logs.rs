//! Implements `logs` and `node logs`.

use std::time::Duration;

use scrap_schema::api::{ApiInfo, GrainState, GrainView, HEADER_EPOCH, HEADER_MISSING};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;

use super::Ctx;
use super::names::{GRAIN, NODE};
use crate::cli::{LogsArgs, NodeLogsArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::log_times::LogTimes;

/// Pause before a log that ended is requested again.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Time limit for finding the next owner of the grain.
const RETRY_FOR: Duration = Duration::from_secs(120);

/// The part of a log that is requested.
#[derive(Debug, Clone, Copy)]
struct LogPart {
    tail: Option<u32>,
    /// Only output after this epoch.
    after: Option<u64>,
    follow: bool,
    timestamps: bool,
}

/// How a stream has ended.
struct StreamEnd {
    /// The epoch in which the grain ran when the stream began.
    epoch: Option<u64>,
    /// Why the connection broke before the stream ended.
    broken: Option<String>,
}

/// Prints the output of a grain's program.
pub(crate) async fn grain(ctx: &Ctx, args: &LogsArgs) -> Result<()> {
    let name = &args.grain.grain;
    if let Some(service) = &args.service {
        require_service(ctx, name, service).await?;
    }
    let is_terminal = ctx.settings.environment.stdout_tty;
    let mut part = LogPart {
        tail: args.tail,
        after: None,
        follow: args.follow,
        timestamps: args.timestamps || is_terminal && !args.no_timestamps,
    };
    loop {
        let end = print_part(ctx, name, part, args.service.as_deref()).await?;
        if !args.follow {
            return require_complete(end.and_then(|end| end.broken));
        }
        tokio::time::sleep(AGAIN_AFTER).await;
        let view: GrainView = ctx.get_object(GRAIN, name).await?;
        if has_ended(view.status.state) {
            return Ok(());
        }
        // While the grain has no owner, no node has its log.
        let Some(end) = end else { continue };
        part.after = end.epoch.filter(|epoch| view.status.epoch.0 > *epoch);
        part.tail = if part.after.is_some() { None } else { Some(0) };
        // If the stream ended because the grain has moved, the next one continues exactly there.
        if part.after.is_none() || end.broken.is_some() {
            let outcome = end.broken.unwrap_or_else(|| "the stream ended".to_owned());
            ctx.client.report_retry(&format!(
                "{outcome}; following the log again, some lines may be missing"
            ));
        }
    }
}

/// Fails unless the grain is an application with this service.
async fn require_service(ctx: &Ctx, name: &Name, service: &str) -> Result<()> {
    let view: GrainView = ctx.get_object(GRAIN, name).await?;
    let (message, hint) = match view.spec.app() {
        Some(app) if app.services.contains_key(service) => return Ok(()),
        Some(_) => (
            format!("grain {name} has no service `{}`", crate::render::text::clean(service)),
            format!("list them: scrapctl services {name}"),
        ),
        None => (format!("grain {name} is no application"), "leave out --service".to_owned()),
    };
    Err(CommandFailure::usage_with_hint(message, hint))
}

/// Prints a part of the log. Returns `None` if the client follows the log and no node has one at present.
async fn print_part(
    ctx: &Ctx,
    name: &Name,
    part: LogPart,
    service: Option<&str>,
) -> Result<Option<StreamEnd>> {
    let mut call = ApiCall::get(&["grains", name.as_str(), "logs"])
        .header("accept", "text/plain")
        .query_if("tail", part.tail)
        .query_if("service", service)
        .query_if("after", part.after);
    if part.follow {
        call = call.query("follow", true).with_total_limit(RETRY_FOR);
    }
    let opened = ctx.client.open(&call.flag("timestamps", part.timestamps)).await;
    let response = match ctx.with_name_hint(opened, &[(GRAIN, name)]).await {
        Ok(response) => response,
        Err(failure) if part.follow && failure.has_code(Code::NotRunning) => {
            return Ok(None);
        }
        Err(failure) => return Err(failure),
    };
    let header = |name: &str| response.headers().get(name)?.to_str().ok().map(str::to_owned);
    let epoch = header(HEADER_EPOCH).and_then(|epoch| epoch.parse().ok());
    if let Some(nodes) = header(HEADER_MISSING) {
        let nodes = crate::render::text::clean(&nodes.replace(',', ", "));
        ctx.print.note(&format!("earlier output from {nodes} is missing: no answer"));
    }
    // People read local times, programs get those of the API.
    let is_local = part.timestamps && ctx.settings.environment.stdout_tty;
    let times = is_local.then(|| LogTimes::new(ctx.clock()));
    Ok(Some(StreamEnd { epoch, broken: copy(ctx, response, times).await? }))
}

/// Prints the log of the daemon on a node.
pub(crate) async fn node(ctx: &Ctx, args: &NodeLogsArgs) -> Result<()> {
    let name = match &args.node {
        Some(name) => name.clone(),
        None => ctx.client.get::<ApiInfo>(&[]).await?.node,
    };
    let call = ApiCall::get(&["nodes", name.as_str(), "logs"])
        .header("accept", "text/plain")
        .query_if("tail", args.tail);
    let opened = ctx.client.open(&call.flag("follow", args.follow)).await;
    let response = ctx.with_name_hint(opened, &[(NODE, &name)]).await?;
    let times = ctx.settings.environment.stdout_tty.then(|| LogTimes::new(ctx.clock()));
    require_complete(copy(ctx, response, times).await?)
}

/// Fails if the connection has broken for this reason.
fn require_complete(broken: Option<String>) -> Result<()> {
    broken.map_or(Ok(()), |why| Err(CommandFailure::local(format!("the log is incomplete: {why}"))))
}

/// Returns whether the program of the grain writes no more output.
fn has_ended(state: GrainState) -> bool {
    match state {
        GrainState::Stopped | GrainState::Trashed => true,
        GrainState::Pending
        | GrainState::Starting
        | GrainState::Running
        | GrainState::Unhealthy
        | GrainState::Stopping
        | GrainState::Moving
        | GrainState::Lost => false,
    }
}

/// Copies a stream to stdout. Returns the reason if the connection broke before the stream ended.
async fn copy(
    ctx: &Ctx,
    mut response: reqwest::Response,
    mut times: Option<LogTimes>,
) -> Result<Option<String>> {
    loop {
        match response.chunk().await {
            Ok(Some(bytes)) => match &mut times {
                Some(times) => ctx.print.out_bytes(&times.convert(&bytes))?,
                None => ctx.print.out_bytes(&bytes)?,
            },
            Ok(None) => return Ok(None),
            Err(error) => return Ok(Some(crate::client::retry::describe(&error))),
        }
    }
}
