//! Follows operations until they end, and shows their progress. Never cancels one.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use scrap_schema::api::{NodeView, OperationView};
use scrap_schema::id::OperationId;
use scrap_schema::problem::Code;
use scrap_schema::unit::Span;
use tokio::time::Instant;

use super::DETAILS_WITHIN;
use super::many::{self, read_all};
use crate::client::call::ApiCall;
use crate::cmd::Ctx;
use crate::failure::{CommandFailure, Result};
use crate::progress::ProgressView;
use crate::render::operations;

/// How long a node delays its response while an operation is running. Short, so that progress is visible.
const POLL: Duration = Duration::from_secs(1);
/// Minimum time between two requests, even if the node responds immediately.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long an operation must wait for the same reason before the reason is printed.
const WAITING_AFTER: Duration = Duration::from_secs(2);
/// How long all nodes may be unreachable before the command fails. Longer than an election and a failover together.
pub(super) const RETRY_FOR: Duration = Duration::from_secs(120);

/// Follows operations until they end and shows their progress. Continues on another node if one fails. Ctrl-C and
/// `--timeout` do not stop the operations. `limit` applies if `--timeout` is not given.
pub(crate) async fn watch(
    ctx: &Ctx,
    begun: Vec<OperationView>,
    limit: Option<Duration>,
) -> Result<Vec<OperationView>> {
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
    let timeout = || CommandFailure::expired(left());
    let result = tokio::select! {
        // If the last request is aborted at the deadline, report a timeout, not an unreachable cluster.
        ended = all => match ended {
            Err(CommandFailure::Unreachable { .. }) if has_passed(deadline) => Err(timeout()),
            ended => ended,
        },
        () = interrupted => Err(CommandFailure::Interrupted { operations: left() }),
        () = wait_for_deadline(deadline) => Err(timeout()),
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
) -> Result<OperationView> {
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
) -> Result<Vec<OperationView>> {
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
pub(super) fn describe_lost_contact(failure: CommandFailure, id: OperationId) -> CommandFailure {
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
            CommandFailure::local_with_hint(
                format!(
                    "the request was accepted, but the result of operation {id} is unknown: the cluster does not keep it any more"
                ),
                "`scrapctl ls` shows the states of the grains, and `scrapctl op ls --state running` what is still in progress",
            )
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
