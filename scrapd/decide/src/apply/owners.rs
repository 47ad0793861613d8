//! Decisions of the leader about grains: owners, copies and migrations. Each command contains the epoch in which it was
//! decided. If epoch, owner or stage do not match, it is refused and has no effect.

use std::collections::BTreeSet;

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::command::AssignCause;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::{OperationState, Phase, Work};
use scrap_schema::snapshot::{Guid, Snapshot};

use super::change::{EventSubject, StateChange};
use super::operation_record::{enter, finish_with};
use super::{app_data, moves, orphans, sync};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{
    Cluster, DaemonVersion, EpochRejection, FailoverRecord, Grain, Outcome, OwnerEpoch, Stage,
};
use crate::state::refusal::Refusal;
use crate::state::rules::{
    failover_of, is_owner_confirmed_stopped, is_undoing, loss_text, too_many_nodes_silent,
    uncopied_data,
};

/// Changes the owner of a grain. After a migration, its companions get theirs in the same step.
pub(super) fn assign(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    to: NodeId,
    base: Option<&Snapshot>,
    cause: &AssignCause,
) -> Result<Outcome, Refusal> {
    let mut others = Vec::new();
    for other in change.cluster.companions(change.grain_in_epoch(id, epoch)?) {
        match (&other.stage, cause) {
            _ if other.id == id => (),
            (Stage::Released { to, last, .. }, AssignCause::Migrate { .. })
                if change.cluster.is_online(*to) =>
            {
                others.push((other.id, other.epoch, *to, last.clone()));
            }
            _ => return Err(Refusal::out_of_date("its group is not ready for another owner")),
        }
    }
    let outcome = assign_one(change, id, epoch, to, base, cause)?;
    for (id, epoch, to, last) in others {
        assign_one(change, id, epoch, to, Some(&last), cause)?;
    }
    Ok(outcome)
}

fn assign_one(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    to: NodeId,
    base: Option<&Snapshot>,
    cause: &AssignCause,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    orphans::runs_grains(change.cluster, to)?;
    // The node may have gone offline since the decision. This does not matter for the first placement, which only
    // determines where the grain will start.
    if *cause != AssignCause::Place && !change.cluster.is_online(to) {
        return Err(Refusal::out_of_date("the node is not online any more"));
    }
    match cause {
        AssignCause::Place => {
            if grain.stage != Stage::Unplaced || grain.owner.is_some() || grain.has_dataset {
                return Err(Refusal::out_of_date("the grain already has an owner"));
            }
        }
        AssignCause::Migrate { operation } => released_to(grain, to, *operation, base)?,
        AssignCause::Failover { .. } => check_failover(change.cluster, grain, base)?,
        AssignCause::Promote { operation } => {
            orphans::can_be_replaced_by_orphan(change.cluster, grain, to, *operation, base)?;
        }
    }
    let from = grain.owner;
    let stage = match (&grain.stage, cause, from) {
        (
            Stage::Released { stopping, .. },
            AssignCause::Migrate { operation } | AssignCause::Promote { operation },
            Some(from),
        ) => Stage::Starting { from, operation: *operation, stopping: *stopping },
        // The grain has not answered since the last renewal of its owner.
        (_, AssignCause::Promote { operation }, Some(from)) => {
            let last_contact =
                change.cluster.nodes.get(&from).and_then(|node| node.liveness.last_contact());
            let stopping = last_contact.unwrap_or(change.at);
            Stage::Starting { from, operation: *operation, stopping }
        }
        _ => Stage::Stable,
    };
    let interrupted = grain.stage.operation().or(grain.operation);
    change_owner(change, id, to, base, stage)?;
    sync::begin_epoch(change, id, from.filter(|_| matches!(cause, AssignCause::Migrate { .. })))?;
    if let AssignCause::Migrate { operation } | AssignCause::Promote { operation } = cause
        && moves::is_move(change.cluster, *operation)
    {
        enter(change, *operation, Phase::Start)?;
    }
    let outcome = emit_assignment_event(change, id, from, to, cause)?;
    if let (AssignCause::Failover { .. }, Some(operation)) = (cause, interrupted) {
        interrupt(change, id, from, operation)?;
    }
    Ok(outcome)
}

/// Handles an operation that a failover has interrupted. The former owner will not complete it.
fn interrupt(
    change: &mut StateChange<'_>,
    id: GrainId,
    from: Option<NodeId>,
    operation: OperationId,
) -> Result<(), Refusal> {
    let Some(running) = change.cluster.running_operation(operation) else { return Ok(()) };
    let ends = match running.work {
        // A snapshot of the copy would not contain the requested state.
        Work::Migrate { .. }
        | Work::Restore { .. }
        | Work::Clone { .. }
        | Work::Fork { .. }
        | Work::Promote { .. }
        | Work::Snapshot { .. } => true,
        // A trial continues if the copy has data of the new version.
        Work::Update { .. } => {
            let app = &change.grain(id)?.app;
            app.pending.is_some() || is_undoing(running) || !app.present.on_trial
        }
        // The drain continues with its other grains.
        Work::Drain { .. } => {
            change.grain_mut(id)?.operation = None;
            false
        }
        // These operations end when the grain answers, on whatever node.
        Work::Create { .. }
        | Work::Start { .. }
        | Work::Stop { .. }
        | Work::Restart { .. }
        | Work::Discard { .. } => false,
        // What the operator has confirmed concerns the former owner only.
        Work::Failover { .. } => {
            enter(change, operation, Phase::Start)?;
            false
        }
    };
    if ends {
        let from = from.map_or_else(String::new, |from| change.cluster.node_name(from));
        let name = change.grain(id)?.name.clone();
        let message = format!("node {from} did not finish it; grain {name} continues from a copy");
        finish_with(change, operation, OperationState::Failed, message)?;
    }
    Ok(())
}

/// Changes the owner.
fn change_owner(
    change: &mut StateChange<'_>,
    id: GrainId,
    to: NodeId,
    base: Option<&Snapshot>,
    stage: Stage,
) -> Result<(), Refusal> {
    // This is calculated from the state, so it is the same on every node. The node that starts the grain in this epoch
    // knows whether the grain needs the lease.
    let armed = change.grain(id).map(|grain| change.cluster.needs_lease_on(grain, Some(to)))?;
    let members: BTreeSet<NodeId> = change.cluster.nodes.keys().copied().collect();
    let mut orphans = change.cluster.orphans.values().filter(|orphan| orphan.key.grain == id);
    let orphan = base.and_then(|base| orphans.find(|orphan| orphan.head.guid == base.guid));
    // A promoted orphan is not listed any more. Copies can end at the same snapshot.
    let history = &change.grain(id)?.epoch_history;
    let earlier = base.and_then(|base| history.iter().rev().find(|it| it.starts_from(base.guid)));
    let shared_until = match orphan {
        Some(orphan) => orphan.shared_until,
        None => earlier.and_then(|earlier| earlier.shared_until),
    };
    let holder = orphan.map(|it| it.key.node).or(earlier.map(|it| it.node)).unwrap_or(to);
    let grain = change.grain_mut(id)?;
    let (from, mark) = (grain.owner, base.map(|it| grain.mark_on(holder, &it.name, shared_until)));
    if !mutant::is(Mutant::EpochStays) {
        grain.epoch = grain.epoch.next();
    }
    let gets_lease = armed && !grain.armed;
    grain.armed = armed;
    // The old owner keeps its data. When it is back, this becomes a copy that needs only an increment.
    grain.standbys.extend(grain.owner.filter(|owner| members.contains(owner)));
    grain.standbys.remove(&to);
    if gets_lease {
        // Without a lease, the former owner can have written for any time without a connection to the leader.
        grain.mark_as_behind(&grain.standbys.clone());
    }
    grain.owner = Some(to);
    grain.stage = stage;
    // A node has data of an epoch that its owner rejected later. So that epoch had begun, and its start counts.
    let continued = grain
        .epoch_history
        .iter_mut()
        .find(|it| base.is_some_and(|base| base.name.epoch == it.epoch) && it.base.is_none());
    if let Some((continued, rejected)) =
        continued.and_then(|it| it.rejected.take().map(|rejected| (it, rejected)))
    {
        continued.base = rejected.base;
    }
    let mut owner_epoch = OwnerEpoch::new(grain.epoch, to, base.cloned());
    owner_epoch.shared_until = shared_until;
    grain.begin_epoch(owner_epoch);
    app_data::follow_owner(change, id, from, mark)
}

/// Checks that the owner has released the grain to this node, with this last snapshot.
fn released_to(
    grain: &Grain,
    to: NodeId,
    operation: OperationId,
    base: Option<&Snapshot>,
) -> Result<(), Refusal> {
    if let Stage::Released { to: promised, operation: of, last, .. } = &grain.stage
        && (mutant::is(Mutant::MovesToAnyNode)
            || *promised == to
                && *of == operation
                && base.is_some_and(|base| base.guid == last.guid))
    {
        return Ok(());
    }
    Err(Refusal::out_of_date("the grain is not released to this node"))
}

/// Checks that a grain may fail over: it is verified that it does not run on its owner, or the owner has rejected the
/// epoch.
fn check_failover(
    cluster: &Cluster,
    grain: &Grain,
    base: Option<&Snapshot>,
) -> Result<(), Refusal> {
    let Some(owner) = cluster.owner_of(grain) else {
        return Err(Refusal::out_of_date("the grain has no owner"));
    };
    let is_rejected = grain.epoch_rejection == EpochRejection::Confirmed;
    let alive = !owner.liveness.is_surely_stopped() && !mutant::is(Mutant::GivesAlive);
    if alive && !is_rejected {
        return Err(Refusal::out_of_date("the owner may still run the grain"));
    }
    // An epoch that never began needs no confirmation.
    if !cluster.is_armed(grain)
        && !is_rejected
        && !is_owner_confirmed_stopped(cluster, grain)
        && !mutant::is(Mutant::TakesUnarmed)
    {
        return Err(Refusal::out_of_date(
            "the grain runs without a lease, and its owner is not confirmed off",
        ));
    }
    if base.is_none() {
        return Err(Refusal::out_of_date("no snapshot to continue from"));
    }
    if too_many_nodes_silent(cluster).is_some() && failover_of(cluster, grain).is_none() {
        return Err(Refusal::out_of_date("more than half of the data nodes are unresponsive"));
    }
    Ok(())
}

fn emit_assignment_event(
    change: &mut StateChange<'_>,
    id: GrainId,
    from: Option<NodeId>,
    to: NodeId,
    cause: &AssignCause,
) -> Result<Outcome, Refusal> {
    let (name, epoch) = change.grain(id).map(|grain| (grain.name.clone(), grain.epoch))?;
    let target = change.cluster.node_name(to);
    let source = from.map_or_else(String::new, |from| change.cluster.node_name(from));
    let values = Values { from: source.parse().ok(), epoch: Some(epoch), ..Values::default() };
    let mut about = EventSubject { node: Some(to), ..EventSubject::grain(id) }.with(values);
    match cause {
        AssignCause::Place => {
            let message = format!("grain {name} is placed on node {target}, epoch {epoch}");
            change.emit_info(EventCode::GrainPlaced, about, message);
        }
        AssignCause::Migrate { .. } => {
            let grain = change.grain(id)?;
            let left = from.and_then(|from| uncopied_data(change.cluster, grain, from));
            let left = left.filter(|_| change.cluster.all_run(DaemonVersion::V0_1_8));
            let lost = left.map_or_else(|| loss_text(None), |left| format!("not copied: {left}"));
            let message = format!("grain {name}: {source} -> {target}, epoch {epoch}, {lost}");
            change.emit_info(EventCode::GrainMoved, about, message);
        }
        AssignCause::Promote { .. } => {
            let written = change.grain(id)?.epoch_history.last().and_then(|it| it.base.as_ref());
            let written = written.map_or(epoch, |base| base.name.epoch);
            let message = format!(
                "grain {name}: the orphan of epoch {written} on {target} becomes its data, epoch {epoch}; its previous data on {source} becomes an orphan"
            );
            change.emit_warning(EventCode::OrphanPromoted, about, message);
        }
        AssignCause::Failover { loss } => {
            let at = change.at;
            let from = from.unwrap_or(to);
            change.grain_mut(id)?.last_failover =
                Some(FailoverRecord { at, from, to, epoch, loss: loss.clone() });
            about.values.loss.clone_from(loss);
            let left = change.grain(id).map(|grain| uncopied_data(change.cluster, grain, from))?;
            let left = left.filter(|_| from != to).map(|left| format!("; not copied: {left}"));
            let lost = match (loss, &left) {
                (None, Some(_)) if change.cluster.all_run(DaemonVersion::V0_1_8) => {
                    "its copy is up to date".to_owned()
                }
                (None | Some(_), _) => loss_text(loss.as_ref()),
            };
            let left = left.unwrap_or_default();
            let message =
                format!("grain {name}: {source} -> {target}, epoch {epoch}, {lost}{left}");
            change.emit_critical(EventCode::GrainFailedOver, about, message);
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn pin_copy_base(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    node: NodeId,
    snapshot: Option<Guid>,
    silent: bool,
) -> Result<Outcome, Refusal> {
    let base = if silent { Some(snapshot) } else { snapshot.map(Some) };
    let grain = change.grain_in_epoch(id, epoch)?;
    if grain.pinned_copy_bases.get(&node) == base.as_ref() {
        return Ok(Outcome::Unchanged);
    }
    if base.is_some() && !grain.receives(node) {
        return Err(Refusal::out_of_date("the node keeps no copy of the grain"));
    }
    let pinned = &mut change.grain_mut(id)?.pinned_copy_bases;
    match base {
        Some(base) => pinned.insert(node, base),
        None => pinned.remove(&node),
    };
    Ok(Outcome::Done)
}

/// Records that the grain does not fail over automatically any more. Only after that may its owner remove the deadline.
pub(super) fn disable_grain_lease(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    if !grain.armed {
        return Ok(Outcome::Unchanged);
    }
    if change.cluster.needs_lease(grain) {
        return Err(Refusal::out_of_date("the grain needs its lease"));
    }
    change.grain_mut(id)?.armed = false;
    Ok(Outcome::Done)
}

pub(super) fn set_standbys(
    change: &mut StateChange<'_>,
    id: GrainId,
    epoch: Epoch,
    standbys: &BTreeSet<NodeId>,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    if grain.standbys == *standbys {
        return Ok(Outcome::Unchanged);
    }
    if let Some(node) = standbys.iter().find(|node| !change.cluster.nodes.contains_key(node)) {
        return Err(Refusal::no_node(node));
    }
    let of_owner = grain.owner.is_some_and(|owner| standbys.contains(&owner));
    if of_owner && !mutant::is(Mutant::OwnerKeepsCopy) {
        return Err(Refusal::out_of_date("the owner cannot also keep a copy"));
    }
    let name = grain.name.clone();
    let nodes: Vec<_> = standbys.iter().map(|node| change.cluster.node_name(*node)).collect();
    let grain = change.grain_mut(id)?;
    // An added node may have old data of the grain. The leader removes the mark when the copy is in step.
    let added = standbys.difference(&grain.standbys).copied().collect();
    grain.mark_as_behind(&added);
    grain.standbys.clone_from(standbys);
    let message = match nodes.is_empty() {
        true => format!("grain {name} has no copies"),
        false => format!("grain {name} keeps copies on {}", nodes.join(", ")),
    };
    change.emit_info(EventCode::CopiesChanged, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}
