//! Reports new and removed orphans of this node to the cluster. Removes an orphan only if an operator has requested
//! that.

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;

use crate::facts::host::{DataFacts, HostAction, HostFacts};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Orphan, OrphanKey};

pub(super) fn decide(me: NodeId, cluster: &Cluster, host: &HostFacts) -> Vec<HostAction> {
    let known = cluster.orphans.values().filter(|orphan| orphan.key.node == me);
    let actions = known.filter_map(|orphan| handle_known_orphan(orphan, cluster.index, host));
    actions.chain(new_orphans(me, cluster, host).map(HostAction::report)).collect()
}

/// Handles an orphan that is in the replicated state and should be removed, or is not here any more.
fn handle_known_orphan(orphan: &Orphan, index: u64, host: &HostFacts) -> Option<HostAction> {
    let OrphanKey { grain, epoch, node } = orphan.key;
    let orphaned = (grain, epoch);
    let gone = |head_again| {
        let (orphan_epoch, seen) = (epoch, Some(index));
        HostAction::report(Command::OrphanRemoved { grain, orphan_epoch, node, head_again, seen })
    };
    let guid = orphan.head.guid;
    let is_in_data = |data: &DataFacts| data.snapshots.iter().any(|snapshot| snapshot.guid == guid);
    // After a promotion, this data can have become another orphan.
    let mut others = host.orphans.iter().filter(|((of, _), _)| *of == grain);
    let in_use = host.data.get(&grain).is_some_and(is_in_data)
        || others.any(|(_, other)| other.line.contains(&guid));
    match (orphan.discard.is_some(), host.orphans.contains_key(&orphaned)) {
        (_, false) if in_use => Some(gone(true)),
        // Only an orphan that this daemon has removed is certainly gone. After a crash the removal is repeated.
        (true, false) if host.discarded.contains(&orphaned) => Some(gone(false)),
        // The orphan is removed, and its epoch already identifies other data.
        (true, true) if host.orphans.get(&orphaned).is_some_and(|it| it.head.guid != guid) => None,
        (is_discard_requested, _)
            if is_discard_requested || mutant::is(Mutant::DiscardsUnrequested) =>
        {
            Some(HostAction::Discard { grain, epoch })
        }
        (_, _) => None,
    }
}

/// Returns the reports of orphans that are not in the replicated state yet.
fn new_orphans(me: NodeId, cluster: &Cluster, host: &HostFacts) -> impl Iterator<Item = Command> {
    host.orphans.iter().filter_map(move |((grain, epoch), orphan)| {
        let key = OrphanKey { grain: *grain, epoch: *epoch, node: me };
        let known = cluster.orphans.get(&key).map(|known| known.head.guid);
        // The report contains how much data only the orphan has, so it waits for this measurement.
        let newer = orphan.newer.filter(|_| known != Some(orphan.head.guid))?;
        Some(Command::OrphanCreated {
            grain: *grain,
            orphan_epoch: *epoch,
            node: me,
            base: orphan.base,
            head: orphan.head.clone(),
            newer,
            used: orphan.used,
            shared_until: orphan.shared_until,
            seen: Some(cluster.index),
        })
    })
}
