//! Records in the log which copies are behind, so that no node prunes the snapshots at which they continue.

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;

use crate::facts::freshness;
use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::state::cluster::Grain;

/// Proposes to record which copies are behind, with their newest common snapshots: copies on offline nodes, copies that
/// their owner cannot reach, and copies that are older than [`freshness::behind_after`] permits. Otherwise other nodes
/// would prune these snapshots, and one of them may be the next owner. For a copy that is not recorded, the next leader
/// knows how much it can lack at most.
pub(crate) fn pin_copy_bases(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) {
    let mut nodes = grain.receivers();
    nodes.extend(grain.pinned_copy_bases.keys());
    for node in nodes {
        let known = grain.pinned_copy_bases.get(&node).copied();
        let common = view.observed.copy(grain, node).and_then(|copy| copy.common);
        let last_known = || view.observed.last_copy_base.get(&(grain.id, node)).copied();
        let wanted = match copy_state(view, grain, node) {
            _ if !grain.receives(node) => None,
            CopyState::InStep => None,
            CopyState::Unreachable => Some(common.or(known.flatten()).or_else(last_known)),
            // The recorded snapshot stays. Each stream changes the common snapshot, and this is not worth a log entry.
            CopyState::Behind => Some(known.flatten().or(common).or_else(last_known)),
            CopyState::Unclear => known,
        };
        if wanted != known {
            let (grain, epoch) = (grain.id, grain.epoch);
            let (snapshot, silent) = (wanted.flatten(), wanted == Some(None));
            let command = Command::PinCopyBase { grain, epoch, node, snapshot, silent };
            plan.commands.push(command);
        }
    }
}

/// The state of a copy, as far as the leader knows it.
enum CopyState {
    /// The copy is nearly complete.
    InStep,
    /// The copy receives streams and lacks too much.
    Behind,
    /// The copy receives no streams.
    Unreachable,
    /// The copy is neither in step nor behind, or its owner has not reported it.
    Unclear,
}

fn copy_state(view: PlannerInput<'_>, grain: &Grain, node: NodeId) -> CopyState {
    let copy = view.observed.copy(grain, node);
    if !view.is_online(node) || copy.is_some_and(|copy| copy.problem.is_some()) {
        return CopyState::Unreachable;
    }
    // A node without data has nothing that could be promoted. When it receives data again, this begins with old
    // snapshots.
    let has_data = view.observed.report(node, grain.id).is_some_and(|it| it.data.is_some());
    let has_reported = view.observed.has_full_report(node);
    if has_reported && !has_data {
        return CopyState::Behind;
    }
    // Only an online owner that has the data of the present epoch can report what a copy lacks.
    if copy.is_none() || !has_data || !owner_has_data(view, grain) {
        // An online owner reports a new copy within a second. Without such an owner an unproven copy counts as behind.
        let is_unproven = view.observed.unproven.contains(&(grain.id, node));
        let is_alone = !grain.owner.is_some_and(|owner| view.is_online(owner));
        return if has_data && is_unproven && is_alone {
            CopyState::Behind
        } else {
            CopyState::Unclear
        };
    }
    let policy = view.cluster.policy_of(grain);
    // The time of the owner's last report counts, not the present time: copies do not get older because their owner is
    // unresponsive.
    match view.observed.lag_at_last_report(grain, node) {
        _ if view.observed.is_in_step(view.cluster, grain, node, view.now.boot) => {
            CopyState::InStep
        }
        Some(lag) if lag <= freshness::behind_after(&policy, view.cluster.timing()) => {
            CopyState::Unclear
        }
        Some(_) | None => CopyState::Behind,
    }
}

/// Returns whether the owner is online and has reported, since it registered, that it has the data of the present
/// epoch.
pub(super) fn owner_has_data(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let owner = grain.owner.filter(|owner| view.is_online(*owner));
    let data = owner.and_then(|owner| view.observed.data(owner, grain.id));
    data.is_some_and(|data| data.owner && data.epoch == grain.epoch)
}
