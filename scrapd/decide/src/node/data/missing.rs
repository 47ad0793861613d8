//! Rejects an epoch whose data is not on this node.

use scrap_schema::command::Command;
use scrap_schema::unit::Span;

use crate::facts::host::{ActionLock, HostAction};
use crate::node::context::GrainContext;
use crate::state::cluster::{EpochRejection, Stage};

/// Time in which missing data may come back before the owner gives up its grain.
const COMES_BACK_WITHIN: Span = Span::from_secs(30);

/// Reports that the present epoch cannot begin here. The leader chose the base from a report, and since then this
/// snapshot was pruned, destroyed or preserved as an orphan. Only an epoch that has not begun can be rejected.
pub(super) fn reject_epoch(context: GrainContext<'_>) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if context.grain.stage != Stage::Stable || context.grain.started.is_some() {
        return None;
    }
    report_if_idle(context, Command::EpochRejected { grain, epoch, verified: false })
}

/// Returns whether the data has been missing for so long that it probably does not come back.
pub(in crate::node) fn is_data_lost(context: GrainContext<'_>) -> bool {
    let missing = context.host.missing.get(&context.grain.id);
    missing.is_some_and(|since| context.now.boot.since(*since) >= COMES_BACK_WITHIN)
}

/// Gives up a grain whose data is gone, for example because a disk was replaced. The owner reports that the grain is
/// stopped, then that the epoch cannot continue. After that the grain can start from a copy. This waits for a while,
/// because an operator may bring a renamed dataset back.
pub(super) fn give_up_lost_data(context: GrainContext<'_>) -> Option<HostAction> {
    let (grain, epoch, seen) = (context.grain.id, context.grain.epoch, context.seen());
    if !is_data_lost(context) || !context.cluster.is_needed(context.grain) {
        return None;
    }
    if context.grain.started.is_none() {
        return reject_epoch(context);
    }
    if context.grain.stage != Stage::Stable {
        return None;
    }
    report_if_idle(context, Command::GrainStopped { grain, epoch, at: context.now.wall, seen })
}

/// Confirms the rejection of an epoch after this node has applied it. From then on it begins nothing in this epoch. A
/// process that started in the meantime is stopped first.
pub(super) fn confirm_epoch_rejected(context: GrainContext<'_>) -> Option<HostAction> {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if context.grain.epoch_rejection != EpochRejection::Reported {
        return None;
    }
    report_if_idle(context, Command::EpochRejected { grain, epoch, verified: true })
}

fn report_if_idle(context: GrainContext<'_>, command: Command) -> Option<HostAction> {
    let is_free = context.is_idle() && context.is_free(ActionLock::Report(context.grain.id));
    is_free.then(|| HostAction::report(command))
}
