//! Reports what an operation needs if it has been in one phase for 15 minutes and no data is being transferred for it:
//! what is missing, where, and a command for the operator. The owner of a grain reports a start that cannot succeed
//! (`plan_node`, `OperationStuck`).
//!
//! **Invariant:** a stalled operation does not fail, and continues as soon as it can. Its need is recorded once, with a
//! command that shows more, until the reason changes (`docs/decisions/0027-stalled-operations.md`).
//!
//! **Never:** end a migration or a drain. Their modules do that.

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::operation::{Operation, OperationBlocker, Work};
use scrap_schema::unit::Span;

use crate::facts::observed::TimerKey;
use crate::leader::plan::{BlockedReason, ClusterPlan, FailoverOptions, PlannerInput, Subject};
use crate::state::cluster::{Cluster, Stage};
use crate::state::rules::cancellable;

/// An operation is stalled if it is in one phase for longer than this and no data is being transferred for it.
const STALLED_AFTER: Span = Span::from_secs(15 * 60);
/// Proposes to record what stalled operations need, if that is not recorded yet or has changed. This runs last, because
/// it uses the reasons that the other functions have reported.
pub(crate) fn state(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for operation in view.cluster.running_operations().filter(|it| is_long(view, it)) {
        // An operation that ends or advances in this round needs nothing.
        let moves_on = plan.commands.iter().any(|it| advances_operation(it, operation.id));
        if moves_on || is_transferring(view, operation) {
            continue;
        }
        let need = need(view, operation, reason(plan, operation));
        let known = operation.needs.as_ref().is_some_and(|known| known.kind == need.kind);
        let Some(last) = operation.phases.last().filter(|_| !known) else { continue };
        let (operation, phase) = (operation.id, last.phase);
        plan.commands.push(Command::OperationStalled { operation, phase, need });
    }
}

/// Returns whether a command advances an operation.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands advance no operation")]
fn advances_operation(command: &Command, of: scrap_schema::id::OperationId) -> bool {
    match command {
        Command::FinishOperation { operation, .. }
        | Command::AssignGrain { cause: AssignCause::Promote { operation }, .. }
        | Command::EnterPhase { operation, .. }
        | Command::BeginMigration { operation, .. }
        | Command::QuiesceGrain { operation, .. }
        | Command::AbortMigration { operation, .. }
        | Command::RollBackMigration { operation, .. }
        | Command::EndMigration { operation, .. } => *operation == of,
        _ => false,
    }
}

/// Returns whether the present phase has lasted too long. The wall clock continues through a change of leader. This
/// leader's boot clock counts if it gives a longer time.
fn is_long(view: PlannerInput<'_>, operation: &Operation) -> bool {
    let Some(last) = operation.phases.last() else { return false };
    let mark = TimerKey::Phase(operation.id, last.phase);
    let by_mark = view.elapsed(mark);
    view.now.wall.since(last.began).max(by_mark) >= STALLED_AFTER
}

/// Returns whether data of the grain is being transferred now. This may take any length of time. The sender gives up a
/// stream that makes no progress.
fn is_transferring(view: PlannerInput<'_>, operation: &Operation) -> bool {
    let mut grains = view.cluster.grains.values().filter(|it| it.operation == Some(operation.id));
    grains.any(|grain| {
        let report = view.owner_report(grain);
        if report.is_some_and(|report| report.restored.is_some()) {
            return true;
        }
        let (Stage::PreCopy { to, .. } | Stage::Released { to, .. }) = grain.stage else {
            return false;
        };
        view.observed.copy(grain, to).is_some_and(|copy| copy.sending.is_some())
    })
}

/// Returns why the operation waits: its own reason, or that of its grain. That grains of a drain are still moving
/// counts only if there is no other reason.
fn reason<'a>(plan: &'a ClusterPlan, operation: &Operation) -> Option<&'a BlockedReason> {
    let of = |subject: Subject| {
        let all = plan.waiting.iter().filter(move |waiting| waiting.subject == subject);
        all.map(|waiting| &waiting.reason)
    };
    let mut own: Vec<&BlockedReason> = of(Subject::Operation(operation.id)).collect();
    own.sort_by_key(|reason| matches!(reason, BlockedReason::Moving { .. }));
    let grain = operation.work.grain().into_iter().flat_map(|grain| of(Subject::Grain(grain)));
    own.into_iter().chain(grain).next()
}

fn need(
    view: PlannerInput<'_>,
    operation: &Operation,
    reason: Option<&BlockedReason>,
) -> OperationBlocker {
    let cancels = cancellable(view.cluster, operation).is_ok() && !operation.cancel_requested;
    let (kind, what, look) = match reason {
        Some(reason) => {
            // The reasons of a drain concern the grain that it moves now.
            let moved = view.cluster.grain_of_operation(operation.id);
            let is_of_grain = !matches!(reason, BlockedReason::Moving { .. });
            let target = moved.filter(|_| is_of_grain).map_or(&operation.target, |it| &it.name);
            let look = suggested_command(view.cluster, target.as_str(), &operation.work, reason);
            (reason.kind(), reason.to_string(), look)
        }
        None => ("unsaid", "the leader has not reported a reason".into(), "scrapctl status".into()),
    };
    let cancel = cancels.then(|| format!("scrapctl op cancel {}", operation.id));
    OperationBlocker { kind: kind.to_owned(), what, look, cancel }
}

/// Returns a command that shows or resolves the reason.
fn suggested_command(
    cluster: &Cluster,
    target: &str,
    work: &Work,
    reason: &BlockedReason,
) -> String {
    let node = |node: &str| format!("scrapctl node info {node}");
    let of_a_node = matches!(work, Work::Drain { .. });
    match reason {
        BlockedReason::NeedsOperatorConfirmation { .. } => {
            let message = FailoverOptions { owner_is_off: true, ..FailoverOptions::with(work) };
            format!("{} --dry-run", message.command(cluster, target))
        }
        BlockedReason::ManualPolicy { .. }
        | BlockedReason::StoppedThere { .. }
        | BlockedReason::Disarmed { .. }
        | BlockedReason::TooManyNodesSilent { .. }
        | BlockedReason::LossTooLarge { .. } => {
            format!("{} --dry-run", FailoverOptions::with(work).command(cluster, target))
        }
        BlockedReason::LoadingBackup { .. } => "scrapctl target ls".to_owned(),
        BlockedReason::PowerFailure | BlockedReason::StartOrder => "scrapctl status".to_owned(),
        BlockedReason::OwnerSilent { owner }
        | BlockedReason::OwnerWithoutPower { owner, .. }
        | BlockedReason::OwnerAwaited { owner, .. }
        | BlockedReason::NoCopy { owner }
        | BlockedReason::Stopping { owner }
        | BlockedReason::Working { owner }
        | BlockedReason::EpochRejected { owner } => node(owner),
        BlockedReason::OrphanNodeOffline { node: at }
        | BlockedReason::Unpacking { node: at }
        | BlockedReason::Removing { node: at, .. } => node(at),
        BlockedReason::PreCopy { to, .. }
        | BlockedReason::PreparingCopy { to }
        | BlockedReason::SendingFinalIncrement { to, .. } => node(to),
        BlockedReason::CopyStopped { node: at, .. }
        | BlockedReason::CopyUnsettled { node: at }
        | BlockedReason::PromotionLimit { node: at } => node(at),
        BlockedReason::Starting { .. } | BlockedReason::Unhealthy { .. } => {
            format!("scrapctl logs {target}")
        }
        BlockedReason::MigrationRolledBack { grain } => format!("scrapctl logs {grain}"),
        BlockedReason::Stranded { grain, .. } => format!("scrapctl failover {grain} --dry-run"),
        BlockedReason::Lacks { .. } => "scrapctl node devices".to_owned(),
        BlockedReason::Member { reason, .. } => suggested_command(cluster, target, work, reason),
        BlockedReason::GrainBusy { .. } => "scrapctl op ls --state running".to_owned(),
        BlockedReason::DataGone { grain, .. } | BlockedReason::LeavesData { grain, .. } => {
            format!("scrapctl info {grain}")
        }
        BlockedReason::NoPlaceFor { grain, .. } => format!("scrapctl place {grain} --explain"),
        BlockedReason::Fetching { template, .. }
        | BlockedReason::NoTemplate { template, .. }
        | BlockedReason::CopyFetches { template, .. } => {
            format!("scrapctl template info {template}")
        }
        BlockedReason::NoPlace { .. } | BlockedReason::TooFewCopies { .. } => {
            format!("scrapctl place {target} --explain")
        }
        BlockedReason::Countdown { .. }
        | BlockedReason::CutsPower { .. }
        | BlockedReason::CannotCutPower { .. }
        | BlockedReason::FailoverDelay { .. }
        | BlockedReason::CopyReportsPending
        | BlockedReason::Moving { .. } => match of_a_node {
            true => node(target),
            false => format!("scrapctl info {target}"),
        },
    }
}

#[cfg(test)]
mod tests;
