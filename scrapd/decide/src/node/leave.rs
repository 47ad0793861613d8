//! Plans the work of an owner before its node shuts down cleanly: take the last snapshots, and check that other nodes
//! have them.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::facts::host::{CopyFacts, DataFacts, HostAction, HostFacts};
use crate::state::cluster::{Cluster, Grain, Stage};

/// The node does not wait for a copy that could not be queried or updated for this long.
const GIVEN_UP_AFTER: Span = Span::from_secs(5);

/// Returns the actions that take a snapshot of the last state of every grain of this node. The grains must be stopped.
#[must_use]
pub fn last_states(me: NodeId, cluster: &Cluster, host: &HostFacts) -> Vec<HostAction> {
    let snapshot_action = |(grain, data): (&Grain, &DataFacts)| HostAction::Snapshot {
        grain: grain.id,
        name: data.next_name(grain.epoch, Purpose::Replication),
    };
    owned_data(me, cluster, host).map(snapshot_action).collect()
}

/// Returns the grains whose newest snapshot is on no other node, although a copy could receive it. A first copy does
/// not count, because it may take hours. Nor does a node that does not answer, because it may be shutting down, too.
#[must_use]
pub fn unsaved(me: NodeId, cluster: &Cluster, host: &HostFacts, now: Timestamp) -> Vec<GrainId> {
    let lacks = |(grain, data): &(&Grain, &DataFacts)| {
        let newest = data.snapshots.last().map(|snapshot| snapshot.guid);
        let online = grain.receivers().into_iter().filter(|node| cluster.is_online(*node));
        let is_given_up = |copy: &CopyFacts| {
            copy.snapshots.is_none()
                && copy.missed.is_some_and(|since| now.since(since) >= GIVEN_UP_AFTER)
        };
        // The streams of its volumes go first.
        let takes_volumes = |node: &NodeId| {
            !cluster
                .volumes_of(&grain.spec)
                .filter_map(|it| host.copies.get(&(it.id, *node)))
                .any(is_given_up)
        };
        let copies: Vec<CopyFacts> = online
            .filter(takes_volumes)
            .map(|node| host.copies.get(&(grain.id, node)).cloned().unwrap_or_default())
            .collect();
        let has_newest = |copy: &CopyFacts| {
            let guids = copy.snapshots.as_deref().unwrap_or_default();
            newest.is_none_or(|newest| guids.contains(&newest))
        };
        let could_take = |copy: &CopyFacts| match &copy.snapshots {
            Some(guids) => !guids.is_empty(),
            None => !is_given_up(copy),
        };
        copies.iter().any(could_take) && !copies.iter().any(has_newest)
    };
    owned_data(me, cluster, host).filter(lacks).map(|(grain, _)| grain.id).collect()
}

/// Returns the grains of this node whose last state is not known to be on another node, for whatever reason. `last` is
/// the result of [`last_states`] before the snapshots were taken.
#[must_use]
pub fn only_here(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    last: &[HostAction],
) -> Vec<GrainId> {
    let is_copied = |grain: &Grain| {
        let is_last = |newest: &&Snapshot| {
            // The owner of a released grain has taken its last snapshot for the migration.
            matches!(grain.stage, Stage::Released { .. })
                || last
                    .contains(&HostAction::Snapshot { grain: grain.id, name: newest.name.clone() })
        };
        host.newest(grain.id).filter(is_last).is_some_and(|newest| {
            let copies = grain.each_receiver().filter_map(|it| host.copies.get(&(grain.id, it)));
            copies.filter_map(CopyFacts::last_known).any(|guids| guids.contains(&newest.guid))
        })
    };
    let owned = cluster.grains.values().filter(|it| it.owner == Some(me) && it.has_dataset);
    owned.filter(|grain| !is_copied(grain)).map(|grain| grain.id).collect()
}

/// Returns the grains whose present writable dataset is here, and on which nothing else works.
fn owned_data<'a>(
    me: NodeId,
    cluster: &'a Cluster,
    host: &'a HostFacts,
) -> impl Iterator<Item = (&'a Grain, &'a DataFacts)> {
    cluster.grains.values().filter_map(move |grain| {
        let at_rest =
            matches!(grain.stage, Stage::Stable | Stage::PreCopy { .. } | Stage::Restarting { .. });
        at_rest.then_some((grain, host.head(me, grain)?))
    })
}
