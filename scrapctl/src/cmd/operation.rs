//! Implements `op ls`, `op attach` and `op cancel`, and reports the results of the operations of all commands.

use std::ops::Range;
use std::time::Duration;

use scrap_schema::api::{GrainState, GrainView, OperationView};
use scrap_schema::id::OperationId;
use scrap_schema::operation::{OperationState, Phase};
use scrap_schema::time::Timestamp;

use super::{Ctx, show};
use crate::cli::{OpCommand, OpLsArgs, OpState, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, LogEnd, Result};
use crate::render::operations;

mod follow;
mod many;

pub(crate) use follow::{
    has_passed, update_node_addresses, wait_for_deadline, wait_for_interrupt, watch,
};
pub(crate) use many::read_all;

/// How long a command waits without `--timeout` until a grain runs. Longer than a slow node needs to fetch a large
/// template. The cluster ends a start that cannot succeed much earlier.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(30 * 60);
/// Number of log lines that are shown if a grain does not run.
const LOG_LINES: usize = 10;
/// Number of log lines among which those of an earlier node are searched.
const SEARCHED_LOG_LINES: usize = 1_000;
/// Time limit for a request that only adds details to a failure.
const DETAILS_WITHIN: Duration = Duration::from_secs(5);

/// Runs an `op` command.
pub(crate) async fn run(ctx: &Ctx, command: OpCommand) -> Result<()> {
    match command {
        OpCommand::Ls(args) => ls(ctx, &args).await,
        OpCommand::Attach(args) => attach(ctx, args.id).await,
        OpCommand::Cancel(args) => {
            let call = ApiCall::delete(&["operations", &args.op.id.to_string()], None);
            let operation: OperationView = ctx.client.send_for_json(&call).await?;
            // The user asked for `cancelled`, so this state is a success.
            finish_in_state(ctx, vec![operation], args.wait, OperationState::Cancelled, None).await
        }
    }
}

/// Follows an operation until it ends and prints its result.
pub(super) async fn attach(ctx: &Ctx, id: OperationId) -> Result<()> {
    let operation = ctx.client.get(&["operations", &id.to_string()]).await?;
    finish(ctx, vec![operation], WaitArgs::default()).await
}

async fn ls(ctx: &Ctx, args: &OpLsArgs) -> Result<()> {
    let state = args.state.map(|state| match state {
        OpState::Running => OperationState::Running,
        OpState::Succeeded => OperationState::Succeeded,
        OpState::Failed => OperationState::Failed,
        OpState::Cancelled => OperationState::Cancelled,
    });
    let call = ApiCall::get(&["operations"]).query_if("state", state).query("limit", args.limit);
    show::read_list(ctx, call, operations::grid, &args.list, "there are no operations").await
}

/// Follows operations until they end and prints their results, or prints their ids with `--no-wait`.
pub(crate) async fn finish(ctx: &Ctx, begun: Vec<OperationView>, wait: WaitArgs) -> Result<()> {
    finish_in_state(ctx, begun, wait, OperationState::Succeeded, None).await
}

/// Does the same for operations that end when a grain runs. Without `--timeout`, gives up after [`START_LIMIT`].
pub(crate) async fn finish_start(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    wait: WaitArgs,
) -> Result<()> {
    finish_in_state(ctx, begun, wait, OperationState::Succeeded, Some(START_LIMIT)).await
}

async fn finish_in_state(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    wait: WaitArgs,
    wanted: OperationState,
    limit: Option<Duration>,
) -> Result<()> {
    if wait.no_wait {
        let ids: String = begun.iter().map(|operation| format!("{}\n", operation.id)).collect();
        return if ctx.is_for_people() { ctx.print.out(&ids) } else { print_views(ctx, &begun) };
    }
    let ended = watch(ctx, begun, limit).await?;
    let clock = ctx.clock();
    let theme = ctx.print.out_theme();
    if ctx.is_for_people() {
        let succeeded = ended.iter().filter(|operation| operation.state == wanted);
        let text: String = succeeded.map(|it| operations::end(it, &clock, theme)).collect();
        ctx.print.out(&text)?;
    } else {
        print_views(ctx, &ended)?;
    }
    check_ended(ctx, ended, wanted).await
}

/// Returns an error if an operation has not ended in the state `wanted`. For each grain that does not run, it contains
/// the end of its log, and how to correct it. For a grain that has moved back, it contains what the program has written
/// on the other node.
pub(crate) async fn check_ended(
    ctx: &Ctx,
    ended: Vec<OperationView>,
    wanted: OperationState,
) -> Result<()> {
    let operations: Vec<OperationView> =
        ended.into_iter().filter(|operation| operation.state != wanted).collect();
    if operations.is_empty() {
        return Ok(());
    }
    let (mut logs, mut hints) = (Vec::new(), Vec::new());
    for operation in operations.iter().filter(|operation| has_not_started(operation)) {
        if operation.summary.code.is_none() {
            logs.extend(read_log_end(ctx, operation).await);
        }
        hints.extend(find_correction(ctx, operation).await);
    }
    for operation in &operations {
        logs.extend(read_log_on_target(ctx, operation).await);
    }
    Err(CommandFailure::Operations { operations, logs, hints })
}

/// Returns whether an operation has failed because a grain does not run. If no node can take the grain, the operation
/// has a code.
fn has_not_started(operation: &OperationView) -> bool {
    let starts = ["start", "restart", "restore"].contains(&operation.kind.as_str());
    operation.state == OperationState::Failed && (starts || has_new_grain(operation))
}

/// Returns whether an operation creates a grain.
fn has_new_grain(operation: &OperationView) -> bool {
    ["create", "clone", "fork"].contains(&operation.kind.as_str())
}

/// Returns how to correct or remove a new grain. Returns `None` if it does not exist any more, or runs by now.
async fn find_correction(ctx: &Ctx, operation: &OperationView) -> Option<String> {
    let (_, grain) = operation.target.split_once('/').filter(|_| has_new_grain(operation))?;
    let call = ApiCall::get(&["grains", grain]).with_total_limit(DETAILS_WITHIN);
    let grain: GrainView = ctx.client.send_for_json(&call).await.ok()?;
    if grain.status.state == GrainState::Running {
        return None;
    }
    let name = &grain.metadata.name;
    // The command often contains the port of the original.
    let has_both = !grain.spec.program().env.is_empty() && !grain.spec.command().is_empty();
    let note = match operation.kind == "clone" && has_both {
        true => format!("`--env` does not change the command of {name}; "),
        false => String::new(),
    };
    let file = if grain.spec.app().is_some() { "in its file and apply it again, or " } else { "" };
    Some(format!(
        "{note}correct {name} {file}with `scrapctl edit grain {name}`, or remove it with `scrapctl rm {name}`"
    ))
}

/// Returns the last lines that the program of a grain has written since its last start. Returns `None` if the grain or
/// its log does not exist, or if the user may not read it.
async fn read_log_end(ctx: &Ctx, operation: &OperationView) -> Option<LogEnd> {
    let (_, grain) = operation.target.split_once('/')?;
    let text = read_log(ctx, grain, "lastStart").await?;
    let lines = relevant_lines(text.lines().map(str::to_owned).collect(), operation);
    Some(LogEnd { grain: grain.to_owned(), of: "", lines })
}

/// Returns the last lines that the program of a grain has written on the target of a migration, if the grain did not
/// start there and has moved back, or with a version that was undone. Returns `None` if there are none, or if they cannot be read.
async fn read_log_on_target(ctx: &Ctx, operation: &OperationView) -> Option<LogEnd> {
    let there = time_on_target(operation)?;
    let (_, grain) = operation.target.split_once('/')?;
    let text = read_log(ctx, grain, "timestamps").await?;
    let written_there = text.lines().filter_map(|line| {
        let (time, line) = line.split_once(' ')?;
        let at = time.parse::<Timestamp>().ok()?;
        there.contains(&at).then(|| line.to_owned())
    });
    let lines = relevant_lines(written_there.collect(), operation);
    let of =
        if operation.kind == "update" { " with the new version" } else { " on the other node" };
    (!lines.is_empty()).then(|| LogEnd { grain: grain.to_owned(), of, lines })
}

/// Returns the last lines of a log for the error of an operation.
fn relevant_lines(mut lines: Vec<String>, operation: &OperationView) -> Vec<String> {
    // The other services of an application can write much more than those that have failed.
    let has_failed = |line: &String| {
        let service = line.split_once(" | ").map(|(service, _)| format!(" {service} is "));
        service.is_some_and(|service| operation.summary.message.contains(&service))
    };
    if lines.iter().any(has_failed) {
        lines.retain(has_failed);
    }
    lines.drain(..lines.len().saturating_sub(LOG_LINES));
    lines
}

/// Requests the last lines of the log of a grain, with one more option switched on.
async fn read_log(ctx: &Ctx, grain: &str, option: &'static str) -> Option<String> {
    let call = ApiCall::get(&["grains", grain, "logs"]).header("accept", "text/plain");
    let call = call.query("tail", SEARCHED_LOG_LINES).query(option, true);
    let reply = ctx.client.send(&call.with_total_limit(DETAILS_WITHIN)).await.ok()?;
    Some(String::from_utf8_lossy(&reply.body).into_owned())
}

/// Returns when a grain was on the target of its migration, if it did not start there and has moved back.
fn time_on_target(operation: &OperationView) -> Option<Range<Timestamp>> {
    let phases = &operation.phases;
    let undo = phases.iter().position(|it| it.phase == Phase::Undo)?;
    let start = phases.get(undo.checked_sub(1)?).filter(|it| it.phase == Phase::Start)?;
    let end = phases.get(undo + 1).map(|it| it.began).or(operation.finished)?;
    Some(start.began..end)
}

/// Prints one operation alone and several as a list, because the user asked for one or several.
fn print_views(ctx: &Ctx, views: &[OperationView]) -> Result<()> {
    let clock = ctx.clock();
    let grid = |theme| operations::grid(views, &clock, theme);
    match views {
        [only] => show::one(ctx, only, |theme| operations::end(only, &clock, theme), grid),
        _ => show::list(ctx, views, grid, &crate::cli::ListArgs::default(), ""),
    }
}
