//! Part of `agent`: creates the reports about grains that this node sends to the leader.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::node::{
    ActionFailure, ActionLock, DataFacts, DatasetRole, HostFacts, copy_of, has_failed_after_move,
    hold_tag,
};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::rules::sync_copy_after_stop;
use scrap_host::os::clock;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::{
    CopyReport, DataReport, GrainReport, MigrationFacts, RunReport, SyncReport,
};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use crate::local::LocalNode;
use crate::local::agent_state::AgentState;

/// Problem of a grain whose owner has lost the dataset. The owner never creates a new dataset for a grain that had one.
const GONE: &str =
    "its dataset is missing: put it back under its name, and the grain starts automatically";

/// Updates the reports of all grains, and then wakes the renewals if the leader may wait for a change.
pub(super) fn refresh(local: &LocalNode) {
    // The lock of the replicated state always comes before the one of the agent.
    let has_awaited = local.consensus.read(|cluster| {
        local.agent.with(|state| state.reports = Some(all_reports(local.me, cluster, state)));
        cluster.grains.values().any(|grain| is_awaited(local.me, cluster, grain))
    });
    if has_awaited {
        local.agent.reports_updated.notify_one();
    }
}

/// Returns whether the leader may wait for the report of a grain: in an operation, or in a failover to its synchronous
/// copy on this node.
fn is_awaited(me: NodeId, cluster: &Cluster, grain: &Grain) -> bool {
    grain.operation.is_some() || sync_copy_after_stop(cluster, grain, me).is_some()
}

/// Returns the reports of all grains that have data here or soon get a copy, run here, or are owned by this node.
fn all_reports(
    me: NodeId,
    cluster: &Cluster,
    state: &AgentState,
) -> BTreeMap<GrainId, GrainReport> {
    let data = state.facts.data.keys();
    let alive = state.facts.runs.iter().filter(|(_, run)| run.alive).map(|(grain, _)| grain);
    // Also the grains whose data is missing or not created yet.
    let owned = cluster.grains.values().filter(|grain| grain.owner == Some(me));
    let owned = owned.map(|grain| &grain.id);
    let expected = state.prepared_copies.iter().flat_map(|copies| &copies.expected);
    let grains: BTreeSet<GrainId> =
        data.chain(alive).chain(owned).chain(expected).copied().collect();
    grains.into_iter().map(|grain| (grain, grain_report(me, cluster, state, grain))).collect()
}

fn grain_report(me: NodeId, cluster: &Cluster, state: &AgentState, id: GrainId) -> GrainReport {
    let data = state.facts.data.get(&id);
    let owned_grain = cluster.grains.get(&id).filter(|grain| grain.owner == Some(me));
    // Only the owner reports about copies.
    let copies = match (owned_grain, data) {
        (Some(grain), Some(data)) => copy_reports(cluster, grain, data, state),
        (Some(_), None) | (None, _) => BTreeMap::new(),
    };
    let is_dataset_missing = data.is_none() && owned_grain.is_some_and(|grain| grain.has_dataset);
    GrainReport {
        data: data.map(|data| data_report(state, id, data)),
        run: run_report(state, id, owned_grain),
        copies,
        problem: grain_problem(state, id, is_dataset_missing),
        killed: state.facts.runs.get(&id).is_some_and(|run| !run.alive && run.killed),
        migration: migration_facts(me, cluster, state, id),
        restored: state.restored.get(&id).copied(),
        start_fails: owned_grain.is_some() && start_fails(&state.facts, id),
        egress_drops: state.egress_drops.get(&id).cloned(),
        routes: owned_grain
            .and_then(|grain| grain.program().proxy.as_ref())
            .map_or_else(BTreeMap::new, |_| state.routes.clone()),
        tunnel: state.tunnels.get(&id).cloned().flatten(),
        sync: state.gates.report(id).or_else(|| sync_copy_report(me, cluster, id)),
    }
}

fn sync_copy_report(me: NodeId, cluster: &Cluster, grain: GrainId) -> Option<SyncReport> {
    let after_stop = Some(sync_copy_after_stop(cluster, cluster.grains.get(&grain)?, me)?);
    Some(SyncReport { after_stop, ..SyncReport::default() })
}

/// Returns whether the start of a grain has failed several times, or for a reason that does not pass by itself.
fn start_fails(facts: &HostFacts, grain: GrainId) -> bool {
    let failure = facts.failed.get(&ActionLock::Run(grain));
    failure.is_some_and(|failure| failure.attempts >= ActionFailure::GIVE_UP_AFTER)
        && !facts.runs.get(&grain).is_some_and(|run| run.alive)
}

fn migration_facts(
    me: NodeId,
    cluster: &Cluster,
    state: &AgentState,
    grain: GrainId,
) -> MigrationFacts {
    let copies = state.prepared_copies.as_ref();
    let unprepared = copies.is_some_and(|copies| copies.is_pending(&state.facts, grain));
    let start_failed = has_failed_after_move(me, cluster, &state.facts, clock::now(), grain);
    MigrationFacts { unprepared, start_failed, ..state.durations.of(grain) }
}

fn data_report(state: &AgentState, grain: GrainId, data: &DataFacts) -> DataReport {
    let owner = data.role == DatasetRole::Owner;
    let newest_of_copy = data.snapshots.last().filter(|_| !owner);
    DataReport {
        owner,
        epoch: data.epoch,
        head: data.snapshots.last().cloned(),
        used: data.used,
        live: Some(data.live),
        dirty: data.dirty.map_or(Bytes(0), |dirty| dirty.bytes),
        current_to: newest_of_copy.and_then(|head| state.confirmed.current_to(grain, head)),
    }
}

/// Returns `None` if no process of the grain is alive on this node.
fn run_report(state: &AgentState, id: GrainId, owned: Option<&Grain>) -> Option<RunReport> {
    let run = state.facts.runs.get(&id).filter(|run| run.alive)?;
    let (restarts, last_exit) = state.restarts.get(&id).cloned().unwrap_or_default();
    let measured = state.measured.get(&id).copied().unwrap_or_default();
    let limits_failure = state.facts.failed.get(&ActionLock::Limits(id));
    Some(RunReport {
        epoch: run.epoch,
        up: run.up,
        unstable: run.unstable,
        armed: run.armed,
        healthy: run.healthy,
        health_error: run.health_error.clone(),
        restarts,
        cpu: measured.cpu,
        memory: measured.memory,
        last_exit,
        limits_error: limits_failure.map(|failure| failure.why.clone()),
        node_restart: owned.and_then(|grain| state.node_restarts.last_of(grain)).cloned(),
        stopped_services: state.stopped_services.get(&id).cloned().unwrap_or_default(),
    })
}

/// Returns the problem of a grain: the runtime cannot determine its state or extend its deadline, its dataset is
/// missing, or an action failed. Problems of copies are in the reports of the copies.
fn grain_problem(state: &AgentState, id: GrainId, is_dataset_missing: bool) -> Option<String> {
    let locks = [
        ActionLock::Run(id),
        ActionLock::Dataset(id),
        ActionLock::Snapshots(id),
        ActionLock::Pruning(id),
        ActionLock::Metadata(id),
    ];
    let failure = || locks.iter().find_map(|lock| state.facts.failed.get(lock));
    let runtime_error = state.unclear.get(&id).or_else(|| state.silent.get(&id));
    let missing = || is_dataset_missing.then(|| GONE.to_owned());
    runtime_error.cloned().or_else(missing).or_else(|| failure().map(|failure| failure.why.clone()))
}

fn copy_reports(
    cluster: &Cluster,
    grain: &Grain,
    data: &DataFacts,
    state: &AgentState,
) -> BTreeMap<NodeId, CopyReport> {
    let receivers = grain.receivers().into_iter();
    let snapshots = |node| copy_of(cluster, &state.facts, grain.id, node);
    receivers
        .map(|node| (node, copy_report(grain.id, node, snapshots(node), data, state)))
        .collect()
}

/// Returns the report about the copy on `node`. `copy_snapshots` is `None` if there is no copy, or if nothing is known
/// about it.
fn copy_report(
    grain: GrainId,
    node: NodeId,
    copy_snapshots: Option<&[Guid]>,
    data: &DataFacts,
    state: &AgentState,
) -> CopyReport {
    let copy_has = |guid: &Guid| copy_snapshots.is_some_and(|guids| guids.contains(guid));
    // The owner holds the newest common snapshot. After a restart of the daemon, this hold shows which snapshot is on
    // the copy, until the node of the copy has reported its snapshots.
    let has_reported =
        state.facts.copies.get(&(grain, node)).is_some_and(|copy| copy.last_known().is_some());
    let held = data.held.get(&hold_tag(node)).filter(|_| !has_reported);
    let is_common = |guid: &Guid| copy_has(guid) || held == Some(guid);
    let common = data.snapshots.iter().rev().find(|snapshot| is_common(&snapshot.guid));
    let stream = state.streams.get(&(grain, node)).cloned().unwrap_or_default();
    let newest = data.snapshots.last();
    let up_to_date = common.is_some() && common == newest;
    let dirty = data.dirty.map_or(Bytes(0), |dirty| dirty.bytes);
    // Without a common snapshot, all data is sent.
    let full_stream = if common.is_some() { 0 } else { data.used.0 };
    let behind = if up_to_date { 0 } else { stream.behind.0.max(full_stream) };
    let failed = state.facts.failed.get(&ActionLock::Copy(grain, node));
    CopyReport {
        common: common.map(|common| common.guid),
        current_to: common.map(|common| current_to(grain, common, state)),
        pending: Bytes(behind.saturating_add(dirty.0)),
        sending: stream.sending.as_ref().map(|sending| sending.read()),
        rate: stream.rate,
        rounds: stream.rounds,
        problem: stream.waits.or_else(|| {
            let failed = failed.filter(|failure| failure.attempts > 1 && !up_to_date);
            failed.map(|failure| failure.why.clone())
        }),
    }
}

/// Returns the time until which the copy contains all writes: the creation of the newest common snapshot, or the last
/// measurement that found no writes after it.
fn current_to(grain: GrainId, common: &Snapshot, state: &AgentState) -> Timestamp {
    state.clean_since.get(&grain).map_or(common.created, |clean| clean.current_to(common))
}

#[cfg(test)]
mod tests {
    use scrap_decide::node::CopyFacts;
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Purpose, Snapshot, SnapshotName};
    use scrap_schema::time::BootTime;

    use super::*;

    #[test]
    fn hold_counts_only_until_the_copy_is_queried() {
        let (grain, node) = (GrainId(1), NodeId(2));
        let snapshot = |seq| Snapshot {
            name: SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication },
            guid: Guid(seq),
            created: Timestamp(0),
        };
        let data = DataFacts {
            role: DatasetRole::Owner,
            epoch: Epoch(1),
            snapshots: vec![snapshot(1), snapshot(2)],
            bookmarks: Vec::new(),
            held: [(hold_tag(node), Guid(2))].into(),
            used: Bytes(9),
            live: Bytes(9),
            dirty: None,
            restored: None,
            described: 0,
        };
        let mut state = AgentState::default();
        state.record_failure(ActionLock::Copy(grain, node), "it is full".to_owned(), BootTime(0));
        state.record_failure(ActionLock::Copy(grain, node), "it is full".to_owned(), BootTime(0));
        let mut reported = |answer: Option<&[u64]>, copy_snapshots: Option<&[Guid]>| {
            let mut copy_facts = CopyFacts::default();
            if let Some(answer) = answer {
                copy_facts.record_answer(answer.iter().copied().map(Guid).collect(), BootTime(0));
            }
            state.facts.copies.insert((grain, node), copy_facts);
            let report = copy_report(grain, node, copy_snapshots, &data, &state);
            (report.common, report.pending, report.problem.is_some())
        };
        assert_eq!(reported(None, None), (Some(Guid(2)), Bytes(0), false));
        assert_eq!(reported(Some(&[1]), Some(&[Guid(1)])), (Some(Guid(1)), Bytes(0), true));
        // The copy is gone, so the held snapshot does not count.
        assert_eq!(reported(Some(&[]), None), (None, Bytes(9), true));
    }

    /// The cluster calculates the possible data loss from this time. If the copy lacks the owner's newest snapshot, the
    /// time of that snapshot must not count.
    #[test]
    fn copy_is_current_to_the_newest_common_snapshot() {
        let (grain, node) = (GrainId(1), NodeId(2));
        let snapshot = |seq, created| Snapshot {
            name: SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication },
            guid: Guid(seq),
            created: Timestamp(created),
        };
        let data = DataFacts {
            role: DatasetRole::Owner,
            epoch: Epoch(1),
            snapshots: vec![snapshot(1, 1_000), snapshot(2, 2_000)],
            bookmarks: Vec::new(),
            held: BTreeMap::new(),
            used: Bytes(9),
            live: Bytes(9),
            dirty: None,
            restored: None,
            described: 0,
        };
        let state = AgentState::default();
        let current_to = |copy_snapshots: &[Guid]| {
            let report = copy_report(grain, node, Some(copy_snapshots), &data, &state);
            report.current_to.map(|it| it.0)
        };
        assert_eq!(current_to(&[Guid(1)]), Some(1_000));
        assert_eq!(current_to(&[Guid(1), Guid(2)]), Some(2_000));
        assert_eq!(current_to(&[]), None);
    }
}
