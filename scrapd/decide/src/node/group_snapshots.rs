//! Keeps the copy of a grain from being newer than the copies of its volumes, so that its database lists no file that
//! they lack. A volume gets a snapshot together with each of its grains, and its stream goes first.

use scrap_schema::api::SyncStatus;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::Now;

use super::context::GrainContext;
use super::holds::is_handed_over;
use super::streams::replication_is_behind;
use crate::facts::host::{ActionLock, CopyFacts, HostAction, HostFacts};
use crate::state::cluster::Cluster;

/// Returns whether the data is here, and no stopped grain waits for its streams.
fn is_owned_here(context: GrainContext<'_>) -> bool {
    context.holds_head() && !is_handed_over(context)
}

/// Returns whether, in addition, no operation decides about its snapshots.
fn is_replicating(context: GrainContext<'_>) -> bool {
    is_owned_here(context) && !context.grain.stage.reserves_snapshots()
}

/// Returns whether answers of a grain wait for the copy of a volume on a node.
fn is_sync_copy(grain: GrainContext<'_>, volume: GrainContext<'_>, node: NodeId) -> bool {
    volume.grain.sync.requires(node) && grain.cluster.writes_to(grain.grain, &volume.grain.name)
}

/// Returns whether a snapshot of a grain has a counterpart in its volumes. One from a clock that was ahead has none.
fn has_counterpart(grain: GrainContext<'_>, snapshot: &Snapshot) -> bool {
    snapshot.name.epoch == grain.grain.epoch && snapshot.created <= grain.now.wall
}

/// Returns whether a snapshot of a grain must not go to a node yet. A first copy of a volume delays nothing, because it
/// can take days. Nor does a volume delay answers that do not wait for it anyway.
pub(super) fn awaits_volume(context: GrainContext<'_>, node: NodeId, snapshot: &Snapshot) -> bool {
    let GrainContext { cluster, grain, host, .. } = context;
    let may_wait = |volume: GrainContext<'_>| match cluster.sync_status(grain) {
        None => true,
        Some(SyncStatus::Active) if !snapshot.is_round() && !grain.sync.requires(node) => {
            cluster.awaited_by(grain).any(|it| it.id == volume.grain.id)
        }
        Some(_) => is_sync_copy(context, volume, node),
    };
    let is_older = |volume: GrainContext<'_>| {
        let Some(known) = host.copies.get(&(volume.grain.id, node)).and_then(CopyFacts::last_known)
        else {
            return true;
        };
        // A node that shuts down takes no further snapshot.
        if !volume.is_alive()
            && host.newest(volume.grain.id).is_some_and(|it| known.contains(&it.guid))
        {
            return false;
        }
        let own = volume.data.into_iter().flat_map(|it| it.bookmarks.iter().chain(&it.snapshots));
        own.rev()
            .find(|it| known.contains(&it.guid))
            .is_some_and(|it| it.created < snapshot.created)
    };
    let mut volumes = cluster.volumes_of(&grain.spec).map(|it| context.of(it));
    is_owned_here(context)
        && has_counterpart(context, snapshot)
        && volumes.any(|volume| {
            is_replicating(volume)
                && volume.grain.receives(node)
                && may_wait(volume)
                && is_older(volume)
        })
}

/// Adds the snapshots of volumes to the actions that can begin now. They come after those of the grains, for a backend
/// that takes one after the other.
pub(super) fn add_snapshots(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    actions: &mut Vec<HostAction>,
) {
    for volume in cluster.grains.values().filter(|it| it.is_volume() && it.owner == Some(me)) {
        let context = GrainContext::new(me, cluster, host, now, volume);
        let Some(data) = context.data.filter(|_| is_replicating(context)) else { continue };
        let users = cluster.users_of(volume).map(|it| context.of(it));
        let users: Vec<_> = users.filter(|it| is_owned_here(*it)).collect();
        let lock = ActionLock::Snapshots(volume.id);
        let own = actions.iter().position(|it| purpose_of(it, volume.id).is_some());
        let own = own.map(|at| actions.remove(at));
        // Measurements that take longer than their interval would never leave a gap for the snapshot.
        let is_overdue = context.is_free(lock)
            && due_purpose(context, &users, &[]) == Some(Purpose::Replication);
        if is_overdue {
            actions.retain(|it| *it != HostAction::MeasureWrites { grain: volume.id });
        }
        // A snapshot that begins now could overtake an earlier one of a grain.
        if users
            .iter()
            .any(|it| it.is_alive() && host.busy.contains(&ActionLock::Snapshots(it.grain.id)))
        {
            for user in users.iter().filter(|_| is_overdue) {
                actions.retain(|it| *it != HostAction::MeasureWrites { grain: user.grain.id });
            }
            continue;
        }
        let is_free = context.is_free(lock) && actions.iter().all(|it| it.lock() != lock);
        let may_replace =
            own.as_ref().is_none_or(|it| purpose_of(it, volume.id) == Some(&Purpose::Round));
        let purpose = due_purpose(context, &users, actions).filter(|_| is_free && may_replace);
        let name = purpose.map(|purpose| data.next_name(volume.epoch, purpose));
        actions.extend(name.map(|name| HostAction::Snapshot { grain: volume.id, name }).or(own));
    }
}

fn purpose_of(action: &HostAction, of: GrainId) -> Option<&Purpose> {
    let HostAction::Snapshot { grain, name } = action else { return None };
    (*grain == of).then_some(&name.purpose)
}

/// Returns the purpose of the snapshot that a volume needs for the last or the planned snapshots of its grains.
fn due_purpose(
    volume: GrainContext<'_>,
    users: &[GrainContext<'_>],
    planned: &[HostAction],
) -> Option<Purpose> {
    let data = volume.data?;
    let is_newer = |user: &GrainContext<'_>, with_rounds: bool| {
        let counts = |purpose: &Purpose| with_rounds || *purpose != Purpose::Round;
        let own = data.snapshots.iter().rfind(|it| counts(&it.name.purpose));
        let last =
            user.data.and_then(|it| it.snapshots.iter().rfind(|it| counts(&it.name.purpose)));
        let last = last.filter(|it| has_counterpart(*user, it));
        planned.iter().filter_map(|it| purpose_of(it, user.grain.id)).any(counts)
            || last.map(|it| it.created) > own.map(|it| it.created)
    };
    let receivers: Vec<NodeId> =
        volume.grain.each_receiver().filter(|it| volume.cluster.is_online(*it)).collect();
    let can_send = !receivers.is_empty() && !replication_is_behind(volume, data, &receivers, None);
    if can_send && users.iter().any(|user| is_newer(user, false)) {
        return Some(Purpose::Replication);
    }
    let mut waiting = users
        .iter()
        .filter(|user| receivers.iter().any(|node| is_sync_copy(**user, volume, *node)));
    waiting.any(|user| is_newer(user, true)).then_some(Purpose::Round)
}
