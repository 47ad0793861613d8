//! Converts data of a grain that another node owns, or whose epoch is over, to a copy or an orphan.

use scrap_schema::id::NodeId;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::unit::Span;

use crate::facts::host::{DataFacts, DatasetRole, HostAction};
use crate::mutant::{self, Mutant};
use crate::node::context::GrainContext;
use crate::replication::{OrphanAction, orphan_snapshot_name};
use crate::state::cluster::{EpochRejection, Stage};
use crate::state::rules::adopting_node;

/// Time within which the leader commits that an owner is offline, or that it has lost its data.
const LOSS_KNOWN_AFTER: Span = Span::from_secs(45);
/// Time after its stop for which the old owner of a migrating grain waits for the start on the new one.
const START_AWAITED_FOR: Span = Span::from_secs(1);

/// Handles data of a grain that another node owns: a copy, or the writable dataset of a former owner.
pub(super) fn foreign(context: GrainContext<'_>, data: &DataFacts) -> Option<HostAction> {
    let grain = context.grain.id;
    if !context.is_at_rest() || data.epoch > context.grain.epoch {
        return None;
    }
    match data.role {
        DatasetRole::Owner if may_be_newest_data(context, data) && is_on_line(context, data) => {
            Some(convert_head_to_copy(context, data))
        }
        // The data is of the present epoch, and the owner is online. It stays unchanged until the grain is in a later
        // epoch.
        DatasetRole::Owner if data.epoch == context.grain.epoch => None,
        DatasetRole::Owner if awaits_start(context) && is_on_line(context, data) => None,
        DatasetRole::Owner => Some(demote_old_head(context, data)),
        DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => {
            // If the history does not show whether a copy has diverged, its owner compares the snapshots.
            let is_compared = |head: &Snapshot| {
                context.grain.predates_history(head)
                    && context.grain.receives(context.me)
                    && head.name.purpose != Purpose::Orphan
            };
            let diverged = data
                .snapshots
                .last()
                .is_some_and(|head| !context.grain.lineage_contains(head) && !is_compared(head));
            if diverged {
                return Some(orphan_after(context, data, fork_of(context, data)));
            }
            is_surplus(context).then_some(HostAction::Destroy { grain })
        }
    }
}

/// Returns whether the grain has just migrated away from this node, and has not answered on the new one yet. If both
/// nodes share processors or disks, as virtual machines do, the demotion would delay the start.
fn awaits_start(context: GrainContext<'_>) -> bool {
    let stopped = context.stopped();
    matches!(context.grain.stage, Stage::Starting { from, .. } if from == context.me)
        && !context.grain.sync.requires(context.me)
        && stopped.is_some_and(|stopped| context.now.boot.since(stopped) < START_AWAITED_FOR)
}

/// Returns whether a writable dataset may be the newest data that is left. Either its owner is stale, or the owner is
/// offline and this is its own data: the machine has joined again as this node.
fn may_be_newest_data(context: GrainContext<'_>, data: &DataFacts) -> bool {
    let owner = context.cluster.owner_of(context.grain);
    owner.is_some_and(|owner| {
        let gone = !owner.liveness.is_online();
        context.cluster.is_stale_generation(owner) || gone && data.epoch == context.grain.epoch
    })
}

fn is_on_line(context: GrainContext<'_>, data: &DataFacts) -> bool {
    data.snapshots.last().is_none_or(|head| context.grain.lineage_contains(head))
}

/// Converts a writable dataset to a copy with everything that is in it, after a snapshot of the last writes. No epoch
/// has continued from other data, so the copy can be promoted.
pub(super) fn convert_head_to_copy(context: GrainContext<'_>, data: &DataFacts) -> HostAction {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    match (data.snapshots.is_empty(), context.writes_until_stop()) {
        (false, None) => HostAction::MeasureWrites { grain },
        (false, Some(dirty)) if dirty.bytes.0 == 0 => HostAction::Demote { grain, epoch },
        (true, _) | (false, Some(_)) => {
            let name = data.next_name(data.epoch, Purpose::Replication);
            HostAction::Snapshot { grain, name }
        }
    }
}

/// Returns whether this node may remove its copy, because other nodes keep copies instead and one of these is in step.
/// The copy stays while the owner is offline or has lost the data, because it may be the newest data that is left.
/// After a power failure the log still lists an owner as online although its machine is off. An owner that has just
/// started may have a new disk. The log contains that within [`LOSS_KNOWN_AFTER`].
fn is_surplus(context: GrainContext<'_>) -> bool {
    let owner = context.cluster.owner_of(context.grain);
    let start = owner.and_then(|owner| context.host.node_starts.get(&owner.id));
    let knows_losses = [context.host.leased_since, start.map(|(_, since)| *since)]
        .into_iter()
        .all(|since| since.is_some_and(|it| context.now.boot.since(it) >= LOSS_KNOWN_AFTER));
    let is_in_step = |node: &NodeId| !context.grain.pinned_copy_bases.contains_key(node);
    let has_copy_in_step = context.grain.standbys.iter().any(is_in_step);
    owner.is_some_and(|owner| owner.liveness.is_online())
        && knows_losses
        && context.grain.epoch_rejection == EpochRejection::No
        && context.grain.stage == Stage::Stable
        && context.grain.trashed_until.is_none()
        && has_copy_in_step
        // An adopted dataset has snapshots and children that no copy has.
        && adopting_node(context.cluster, context.grain) != Some(context.me)
        && (!context.grain.receives(context.me) || mutant::is(Mutant::DestroysWanted))
}

/// Handles a writable dataset whose epoch is over. It becomes a copy if nothing was written after the snapshot from
/// which the next owner continued, and an orphan otherwise.
pub(super) fn demote_old_head(context: GrainContext<'_>, data: &DataFacts) -> HostAction {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    let base = fork_of(context, data);
    let at_base = base.is_some() && data.snapshots.last().map(|head| head.guid) == base;
    match (at_base, context.writes_until_stop()) {
        (true, Some(_) | None) if mutant::is(Mutant::OverwritesHead) => {
            HostAction::Demote { grain, epoch }
        }
        (true, None) => HostAction::MeasureWrites { grain },
        (true, Some(dirty)) if dirty.bytes.0 == 0 => HostAction::Demote { grain, epoch },
        (true, Some(_)) | (false, _) => orphan_after(context, data, base),
    }
}

/// Returns the newest snapshot here that belongs to the present state of the grain.
fn fork_of(context: GrainContext<'_>, data: &DataFacts) -> Option<Guid> {
    let on_line = |snapshot: &&Snapshot| context.grain.lineage_contains(snapshot);
    data.snapshots.iter().rev().find(on_line).map(|snapshot| snapshot.guid)
}

pub(super) fn orphan_after(
    context: GrainContext<'_>,
    data: &DataFacts,
    base: Option<Guid>,
) -> HostAction {
    let grain = context.grain.id;
    match OrphanAction::plan(context.me, context.host, context.grain, data, base) {
        Some(OrphanAction { epoch: Some(epoch), .. }) => HostAction::Demote { grain, epoch },
        Some(OrphanAction { epoch: None, base, name }) => HostAction::Orphan { grain, base, name },
        // There is no free epoch for the orphan, so the host rejects the action and reports that. An operator has to
        // discard another orphan.
        None => HostAction::Orphan {
            grain,
            base,
            name: orphan_snapshot_name(context.host, grain, data),
        },
    }
}
