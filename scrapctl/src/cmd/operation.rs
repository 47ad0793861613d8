//! Implements `op ls`, `op attach` and `op cancel`, and follows the operations of all commands until they end.

use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use scrap_schema::api::{GrainState, GrainView, NodeView, OperationView};
use scrap_schema::id::OperationId;
use scrap_schema::operation::{OperationState, Phase};
use scrap_schema::problem::Code;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use tokio::time::Instant;

use super::{Ctx, show};
use crate::cli::{OpCommand, OpLsArgs, OpState, Output, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, LogEnd};
use crate::progress::ProgressView;
use crate::render::operations;

mod many;

pub(crate) use many::read_all;

/// How long a node delays its response while an operation is running. Short, so that progress is visible.
const POLL: Duration = Duration::from_secs(1);
/// Minimum time between two requests, even if the node responds immediately.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long an operation must wait for the same reason before the reason is printed.
const WAITING_AFTER: Duration = Duration::from_secs(2);
/// How long all nodes may be unreachable before the command fails. Longer than an election and a failover together.
const RETRY_FOR: Duration = Duration::from_secs(120);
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
pub(crate) async fn run(ctx: &Ctx, command: OpCommand) -> Result<(), CommandFailure> {
    match command {
        OpCommand::Ls(args) => ls(ctx, &args).await,
        OpCommand::Attach(args) => {
            let call = ApiCall::get(&["operations", &args.id.to_string()]);
            let operation: OperationView = ctx.client.send_for_json(&call).await?;
            finish(ctx, vec![operation], WaitArgs::default()).await
        }
        OpCommand::Cancel(args) => {
            let call = ApiCall::delete(&["operations", &args.op.id.to_string()], None);
            let operation: OperationView = ctx.client.send_for_json(&call).await?;
            // The user asked for `cancelled`, so this state is a success.
            finish_in_state(ctx, vec![operation], args.wait, OperationState::Cancelled, None).await
        }
    }
}

async fn ls(ctx: &Ctx, args: &OpLsArgs) -> Result<(), CommandFailure> {
    let state = args.state.map(|state| match state {
        OpState::Running => OperationState::Running,
        OpState::Succeeded => OperationState::Succeeded,
        OpState::Failed => OperationState::Failed,
        OpState::Cancelled => OperationState::Cancelled,
    });
    let call = ApiCall::get(&["operations"]).query_if("state", state).query("limit", args.limit);
    let operations: Vec<OperationView> = ctx.read(call).await?;
    let clock = ctx.clock();
    let grid = |theme| operations::grid(&operations, &clock, theme);
    show::list(ctx, &operations, grid, &args.list, "there are no operations")
}

/// Follows operations until they end and prints their results, or prints their ids with `--no-wait`.
pub(crate) async fn finish(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    wait: WaitArgs,
) -> Result<(), CommandFailure> {
    finish_in_state(ctx, begun, wait, OperationState::Succeeded, None).await
}

/// Does the same for operations that end when a grain runs. Without `--timeout`, gives up after [`START_LIMIT`].
pub(crate) async fn finish_start(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    wait: WaitArgs,
) -> Result<(), CommandFailure> {
    finish_in_state(ctx, begun, wait, OperationState::Succeeded, Some(START_LIMIT)).await
}

async fn finish_in_state(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    wait: WaitArgs,
    wanted: OperationState,
    limit: Option<Duration>,
) -> Result<(), CommandFailure> {
    if wait.no_wait {
        return print_begun(ctx, &begun);
    }
    let ended = watch(ctx, begun, limit).await?;
    let clock = ctx.clock();
    let theme = ctx.print.out_theme();
    match ctx.settings.output {
        Output::Table | Output::Wide => {
            let succeeded = ended.iter().filter(|operation| operation.state == wanted);
            let text: String = succeeded.map(|it| operations::end(it, &clock, theme)).collect();
            ctx.print.out(&text)?;
        }
        Output::Json | Output::Yaml | Output::Name | Output::Csv => print_views(ctx, &ended)?,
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
) -> Result<(), CommandFailure> {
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
    let has_both = !grain.spec.env.is_empty() && !grain.spec.command.is_empty();
    let note = match operation.kind == "clone" && has_both {
        true => format!("`--env` does not change the command of {name}; "),
        false => String::new(),
    };
    Some(format!(
        "{note}correct {name} with `scrapctl edit grain {name}`, or remove it with `scrapctl rm {name}`"
    ))
}

/// Returns the last lines that the program of a grain has written since its last start. Returns `None` if the grain or
/// its log does not exist, or if the user may not read it.
async fn read_log_end(ctx: &Ctx, operation: &OperationView) -> Option<LogEnd> {
    let (_, grain) = operation.target.split_once('/')?;
    let call = ApiCall::get(&["grains", grain, "logs"])
        .header("accept", "text/plain")
        .query("tail", LOG_LINES)
        .query("lastStart", true)
        .with_total_limit(DETAILS_WITHIN);
    let reply = ctx.client.send(&call).await.ok()?;
    let text = String::from_utf8_lossy(&reply.body);
    let lines = text.lines().map(str::to_owned).collect();
    Some(LogEnd { grain: grain.to_owned(), is_of_target: false, lines })
}

/// Returns the last lines that the program of a grain has written on the target of a migration, if the grain did not
/// start there and has moved back. Returns `None` if there are none, or if they cannot be read.
async fn read_log_on_target(ctx: &Ctx, operation: &OperationView) -> Option<LogEnd> {
    let there = time_on_target(operation)?;
    let (_, grain) = operation.target.split_once('/')?;
    let call = ApiCall::get(&["grains", grain, "logs"])
        .header("accept", "text/plain")
        .query("tail", SEARCHED_LOG_LINES)
        .query("timestamps", true)
        .with_total_limit(DETAILS_WITHIN);
    let reply = ctx.client.send(&call).await.ok()?;
    let text = String::from_utf8_lossy(&reply.body);
    let written_there = text.lines().filter_map(|line| {
        let (time, line) = line.split_once(' ')?;
        let at = time.parse::<Timestamp>().ok()?;
        there.contains(&at).then(|| line.to_owned())
    });
    let mut lines: Vec<String> = written_there.collect();
    lines.drain(..lines.len().saturating_sub(LOG_LINES));
    (!lines.is_empty()).then(|| LogEnd { grain: grain.to_owned(), is_of_target: true, lines })
}

/// Returns when a grain was on the target of its migration, if it did not start there and has moved back.
fn time_on_target(operation: &OperationView) -> Option<Range<Timestamp>> {
    let phases = &operation.phases;
    let undo = phases.iter().position(|it| it.phase == Phase::Undo)?;
    let start = phases.get(undo.checked_sub(1)?).filter(|it| it.phase == Phase::Start)?;
    let end = phases.get(undo + 1).map(|it| it.began).or(operation.finished)?;
    Some(start.began..end)
}

fn print_begun(ctx: &Ctx, begun: &[OperationView]) -> Result<(), CommandFailure> {
    match ctx.settings.output {
        Output::Table | Output::Wide => {
            let ids: String = begun.iter().map(|operation| format!("{}\n", operation.id)).collect();
            ctx.print.out(&ids)
        }
        Output::Json | Output::Yaml | Output::Name | Output::Csv => print_views(ctx, begun),
    }
}

/// Prints one operation alone and several as a list, because the user asked for one or several.
fn print_views(ctx: &Ctx, views: &[OperationView]) -> Result<(), CommandFailure> {
    let clock = ctx.clock();
    match views {
        [only] => show::one(
            ctx,
            only,
            |theme| operations::end(only, &clock, theme),
            |theme| operations::grid(views, &clock, theme),
        ),
        _ => {
            let grid = |theme| operations::grid(views, &clock, theme);
            show::list(ctx, views, grid, &crate::cli::ListArgs::default(), "")
        }
    }
}

/// Follows operations until they end and shows their progress. Continues on another node if one fails. Ctrl-C and
/// `--timeout` do not stop the operations. `limit` applies if `--timeout` is not given.
pub(crate) async fn watch(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    limit: Option<Duration>,
) -> Result<Vec<OperationView>, CommandFailure> {
    let deadline = ctx.client.deadline().or_else(|| limit.map(|limit| Instant::now() + limit));
    let interrupted = wait_for_interrupt();
    let progress = ProgressView::new(ctx.settings.progress, &ctx.print, begun.len());
    let open: Mutex<Vec<OperationId>> = Mutex::new(begun.iter().map(|it| it.id).collect());
    let followed = begun.into_iter().enumerate().map(|(place, current)| Followed {
        place,
        current,
        shown: None,
        waits: WaitReasonFilter::default(),
    });
    let show = |followed: &mut Followed| {
        followed.show(ctx, &progress);
        if followed.current.state.is_final() {
            let mut open = open.lock().unwrap_or_else(PoisonError::into_inner);
            open.retain(|id| *id != followed.current.id);
        }
    };
    let all = async {
        match followed.len() > many::FEW {
            true => watch_many(ctx, followed.collect(), &show).await,
            false => try_join_all(followed.map(|it| watch_one(ctx, it, &show))).await,
        }
    };
    let all = async {
        // Request the addresses of the nodes now: the given node may fail later.
        let (ended, ()) = tokio::join!(all, update_node_addresses(ctx));
        ended
    };
    let left = || open.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let result = tokio::select! {
        // If the last request is aborted at the deadline, report a timeout, not an unreachable cluster.
        ended = all => match ended {
            Err(CommandFailure::Unreachable { .. }) if has_passed(deadline) => {
                Err(CommandFailure::Timeout {
                    what: "the time limit of --timeout has expired".to_owned(),
                    operations: left(),
                })
            }
            ended => ended,
        },
        () = interrupted => Err(CommandFailure::Interrupted { operations: left() }),
        () = wait_for_deadline(deadline) => Err(CommandFailure::Timeout {
            what: "the time limit of --timeout has expired".to_owned(),
            operations: left(),
        }),
    };
    progress.end();
    match (result, limit) {
        (Err(CommandFailure::Timeout { operations, .. }), Some(limit))
            if ctx.client.deadline().is_none() =>
        {
            Err(describe_slow_start(ctx, limit, operations).await)
        }
        (result, _) => result,
    }
}

/// Returns the failure for grains that do not run within the limit, with the reasons for which the cluster waits.
async fn describe_slow_start(ctx: &Ctx, limit: Duration, open: Vec<OperationId>) -> CommandFailure {
    let limit = Span::from_ms(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
    let mut what = format!("not finished after {limit}; to wait longer, use --timeout");
    for id in &open {
        let call = ApiCall::get(&["operations", &id.to_string()]).with_total_limit(DETAILS_WITHIN);
        if let Ok(operation) = ctx.client.send_for_json::<OperationView>(&call).await
            && let Some(waiting) = &operation.waiting
        {
            let target = operations::short_target(&operation);
            what.push_str(&format!("\n{target}: waiting: {}", waiting.reason));
        }
    }
    CommandFailure::Timeout { what, operations: open }
}

/// Completes when the user presses Ctrl-C. Listens from the call on, not from the first poll.
pub(crate) fn wait_for_interrupt() -> impl Future<Output = ()> {
    use tokio::signal::unix::{SignalKind, signal};
    let signal = signal(SignalKind::interrupt());
    async move {
        match signal {
            Ok(mut signal) => _ = signal.recv().await,
            // Without a handler, Ctrl-C ends the process in the default way.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Completes at the deadline, or never if there is none.
pub(crate) async fn wait_for_deadline(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Returns whether the deadline has passed or is less than 50 ms away.
pub(crate) fn has_passed(at: Option<Instant>) -> bool {
    at.is_some_and(|at| Instant::now() + Duration::from_millis(50) >= at)
}

/// Requests the addresses of the nodes. Ignores errors, because the addresses are only a fallback.
pub(crate) async fn update_node_addresses(ctx: &Ctx) {
    let call =
        ApiCall::get(&["nodes"]).query("stale", true).with_total_limit(Duration::from_secs(5));
    if let Ok(nodes) = ctx.client.send_for_json::<Vec<NodeView>>(&call).await {
        ctx.client.store_node_addresses(&nodes);
    }
}

/// An operation that a command waits for.
struct Followed {
    /// Its position among the operations of the command.
    place: usize,
    current: OperationView,
    /// The state that was shown last.
    shown: Option<OperationView>,
    waits: WaitReasonFilter,
}

impl Followed {
    fn show(&mut self, ctx: &Ctx, progress: &ProgressView) {
        let shown = self.waits.should_print(&self.current, Instant::now());
        progress.update(self.place, self.shown.as_ref(), &shown, &ctx.clock());
        self.shown = Some(shown);
    }
}

async fn watch_one(
    ctx: &Ctx,
    mut followed: Followed,
    show: &impl Fn(&mut Followed),
) -> Result<OperationView, CommandFailure> {
    let id = followed.current.id;
    let call = ApiCall::get(&["operations", &id.to_string()])
        .query("wait", format!("{}s", POLL.as_secs()))
        .with_node_wait(POLL)
        .with_total_limit(RETRY_FOR);
    loop {
        show(&mut followed);
        if followed.current.state.is_final() {
            return Ok(followed.current);
        }
        let requested_at = Instant::now();
        let next = ctx.client.send_for_json(&call).await;
        followed.current = next.map_err(|failure| describe_lost_contact(failure, id))?;
        tokio::time::sleep_until(requested_at + POLL_PAUSE).await;
    }
}

async fn watch_many(
    ctx: &Ctx,
    mut all: Vec<Followed>,
    show: &impl Fn(&mut Followed),
) -> Result<Vec<OperationView>, CommandFailure> {
    all.iter_mut().for_each(show);
    let begun = all.len();
    loop {
        let open: Vec<_> = all.iter_mut().filter(|it| !it.current.state.is_final()).collect();
        if open.is_empty() {
            return Ok(all.into_iter().map(|it| it.current).collect());
        }
        tokio::time::sleep(POLL).await;
        let ids: Vec<OperationId> = open.iter().map(|it| it.current.id).collect();
        for (followed, next) in open.into_iter().zip(read_all(ctx, &ids, begun).await?) {
            followed.current = next;
            show(followed);
        }
    }
}

/// Remembers since when an operation has been waiting for the same reason.
#[derive(Debug, Default)]
struct WaitReasonFilter {
    since: Option<(String, Instant)>,
}

impl WaitReasonFilter {
    /// Returns the operation without its reason to wait if the reason is new and has no hint. Most reasons end after a
    /// moment, such as the start of a program.
    fn should_print(&mut self, operation: &OperationView, now: Instant) -> OperationView {
        let mut shown = operation.clone();
        let Some(waiting) = &operation.waiting else {
            self.since = None;
            return shown;
        };
        let since = match &self.since {
            Some((reason, since)) if *reason == waiting.reason => *since,
            Some(_) | None => {
                self.since = Some((waiting.reason.clone(), now));
                now
            }
        };
        if waiting.hint.is_none() && now.duration_since(since) < WAITING_AFTER {
            shown.waiting = None;
        }
        shown
    }
}

/// Describes a failed request for an operation that the cluster has accepted: how the user can follow it later, or find
/// out its result.
fn describe_lost_contact(failure: CommandFailure, id: OperationId) -> CommandFailure {
    match failure {
        CommandFailure::Unreachable { mut tried, .. } => {
            tried.push(crate::failure::NodeAttempt {
                server: format!("operation {id}"),
                outcome: format!("accepted; follow it with: scrapctl op attach {id}"),
                connected: false,
                problem: None,
            });
            CommandFailure::Unreachable { tried, sent: false }
        }
        CommandFailure::Problem { problem, .. } if problem.code == Code::NotFound => {
            CommandFailure::Local {
                message: format!(
                    "the request was accepted, but the result of operation {id} is unknown: the cluster does not keep it any more"
                ),
                hint: Some(
                    "`scrapctl ls` shows the states of the grains, and `scrapctl op ls --state running` what is still in progress".to_owned(),
                ),
            }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::api::WaitingView;

    use super::*;
    use crate::values;

    #[test]
    fn wait_reason_is_shown_when_it_lasts_or_has_a_hint() {
        let begin = Instant::now();
        let mut waits = WaitReasonFilter::default();
        let mut message = |reason: &str, hint: Option<&str>, seconds: u64| {
            let waiting = WaitingView {
                subject: "grain web".to_owned(),
                reason: reason.to_owned(),
                hint: hint.map(str::to_owned),
            };
            let operation = OperationView { waiting: Some(waiting), ..values::operation() };
            let now = begin + Duration::from_secs(seconds);
            waits.should_print(&operation, now).waiting.is_some()
        };
        assert!(!message("ada starts it", None, 0));
        assert!(!message("ada starts it", None, 1));
        assert!(message("ada starts it", None, 2));
        assert!(!message("something else", None, 3));
        assert!(message("no room", Some("drain it"), 3));
        assert!(!message("ada starts it", None, 4));
    }
}
