//! Tests how the state changes with listings of the runtime, failures, and other updates.

use scrap_decide::apply::apply;
use scrap_decide::node::StopReason;
use scrap_decide::state::cluster::PolicyState;
use scrap_host::runtime::{
    Instance, InstanceState, Listing, RuntimeCause, RuntimeError, StopOutcome,
};
use scrap_host::storage::datasets::DatasetId;
use scrap_schema::command::{Command, GrainDefinition, Proposal};
use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::node::{RenewalAnswer, RenewalStatus};
use scrap_schema::operation::Summary;
use scrap_schema::snapshot::{Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::{Labels, Limits, Policy};
use scrap_schema::time::Timestamp;

use super::failures::RETRY_FIRST;
use super::*;

mod health;

const WEB: GrainId = GrainId(7);

fn listing_of(state: InstanceState) -> Listing {
    let (epoch, deadline) = (Epoch(1), None);
    let (restarts, unstable, last_exit) = (0, false, None);
    let instance = Instance {
        grain: WEB,
        epoch,
        state,
        restarts,
        oom_kills: 0,
        unstable,
        last_exit,
        deadline,
    };
    Listing { instances: vec![instance], unclear: Vec::new() }
}

fn unclear() -> Listing {
    let cause = RuntimeCause::StillAlive { left: 1 };
    let error = RuntimeError { work: "look at", grain: WEB, cause };
    Listing { instances: Vec::new(), unclear: vec![error] }
}

fn alive(state: &AgentState) -> bool {
    state.facts.runs.get(&WEB).is_some_and(|run| run.alive)
}

fn runs(state: &AgentState) -> bool {
    state.facts.runs.get(&WEB).is_some_and(|run| run.up)
}

#[test]
fn listing_during_a_start_is_ignored() {
    let mut state = AgentState::default();
    state.facts.busy.insert(ActionLock::Run(WEB));
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), state.changes));
    assert!(!runs(&state));
}

#[test]
fn listing_from_before_a_failed_start_is_ignored() {
    let mut state = AgentState::default();
    let as_of = state.changes;
    state.record_failure(ActionLock::Run(WEB), "no such program".to_owned(), BootTime(1000));
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), as_of));
    assert!(!runs(&state));
    // A later listing counts.
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), state.changes));
    assert!(runs(&state));
}

#[test]
fn grain_with_unknown_state_counts_as_alive() {
    let mut state = AgentState::default();
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), state.changes));
    state.apply_update(Update::Instances(unclear(), state.changes));
    assert!(runs(&state), "known facts are kept");

    let mut fresh = AgentState::default();
    fresh.apply_update(Update::Instances(unclear(), fresh.changes));
    assert!(alive(&fresh) && !runs(&fresh), "processes of it may be alive");
    assert!(fresh.unclear.contains_key(&WEB));
    fresh.apply_update(Update::Instances(listing_of(InstanceState::Stopped), fresh.changes));
    assert!(!alive(&fresh) && fresh.unclear.is_empty());
}

#[test]
fn lease_extension_is_retried_without_backoff() {
    let mut state = AgentState::default();
    for attempt in 1..9 {
        let now = BootTime(10_000 * attempt);
        state.record_failure(ActionLock::Lease, "cannot list".to_owned(), now);
        assert_eq!(state.facts.failed[&ActionLock::Lease].retry_at, now + RETRY_FIRST);
    }
}

#[test]
fn failed_deadline_extension_is_retried() {
    let mut state = AgentState::default();
    let silent = BTreeMap::from([(WEB, "its keeper does not answer".to_owned())]);
    state.apply_update(Update::Extended(BootTime(5000), silent.clone()));
    assert_eq!((state.facts.extended, &state.silent), (None, &silent));
    assert!(state.facts.failed.contains_key(&ActionLock::Lease), "the next attempt waits");
    state.apply_update(Update::Extended(BootTime(6000), BTreeMap::new()));
    assert_eq!(state.facts.extended, Some(BootTime(6000)));
    assert!(state.silent.is_empty());
}

#[test]
fn removal_of_a_dataset_ends_the_backoff_of_others() {
    let (mut state, child, now) =
        (AgentState::default(), ActionLock::Dataset(GrainId(8)), BootTime(9));
    state.record_failure(child, "returns after its parent".to_owned(), now);
    state.apply_update(Update::Data(WEB, None));
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Owner, 1))));
    assert!(state.facts.failed[&child].retry_at > now, "nothing was removed");
    state.apply_update(Update::Data(WEB, None));
    assert!(state.facts.failed[&child].retry_at <= now);
}

#[test]
fn successful_query_does_not_reset_backoff() {
    let lock = ActionLock::Copy(WEB, NodeId(2));
    let mut state = AgentState::default();
    let mut pauses = Vec::new();
    for now in [0, 100_000, 200_000].map(BootTime) {
        state.record_failure(lock, "refused".to_owned(), now);
        pauses.push(state.facts.failed[&lock].retry_at.0 - now.0);
        state.record_success(lock, false);
    }
    assert!(pauses[0] < pauses[1] && pauses[1] < pauses[2], "{pauses:?}");
    state.record_success(lock, true);
    assert!(state.facts.failed.is_empty());
}

#[test]
fn complete_copy_clears_its_failures() {
    let name = SnapshotName { epoch: Epoch(1), seq: 2, purpose: Purpose::Replication };
    let newest = Snapshot { name, guid: Guid(2), created: Timestamp(0) };
    let mut state = AgentState::default();
    let data = Dataset { snapshots: vec![newest], ..dataset(DatasetRole::Owner, 1) };
    state.apply_update(Update::Data(WEB, Some(data)));
    for (answered, fails) in
        [(vec![], true), (vec![Guid(1)], true), (vec![Guid(1), Guid(2)], false)]
    {
        let lock = ActionLock::Copy(WEB, NodeId(2));
        state.record_failure(lock, "away".to_owned(), BootTime(0));
        state.record_success(lock, false);
        state.apply_update(Update::Copy(WEB, NodeId(2), answered.clone()));
        assert_eq!(state.facts.failed.contains_key(&lock), fails, "{answered:?}");
    }
}

/// Returns an empty dataset.
fn dataset(role: DatasetRole, epoch: u64) -> Dataset {
    Dataset {
        id: DatasetId::Grain(WEB),
        role,
        epoch: Epoch(epoch),
        snapshots: Vec::new(),
        bookmarks: Vec::new(),
        properties: BTreeMap::new(),
        used: Bytes(0),
        live: Bytes(0),
        quota: Bytes(0),
        base: None,
        holds: BTreeMap::new(),
    }
}

#[test]
fn new_owner_discards_old_facts_about_copies() {
    let mut state = AgentState::default();
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Owner, 1))));
    state.apply_update(Update::Copy(WEB, NodeId(2), vec![Guid(5)]));
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Owner, 1))));
    assert!(state.facts.copies.contains_key(&(WEB, NodeId(2))), "the node was the owner before");
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Standby, 2))));
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Owner, 3))));
    assert!(state.facts.copies.is_empty());
}

#[test]
fn failed_role_change_invalidates_the_write_measurement() {
    let mut state = AgentState::default();
    state.apply_update(Update::Data(WEB, Some(dataset(DatasetRole::Owner, 1))));
    let dirty = Dirty { bytes: Bytes(0), at: Timestamp(1), probed: BootTime(1) };
    state.apply_update(Update::Dirty(WEB, dirty));
    assert_eq!(state.facts.data[&WEB].dirty, Some(dirty));
    state.record_failure(
        ActionLock::Dataset(WEB),
        "the head has writes of its own".to_owned(),
        BootTime(2),
    );
    assert_eq!(state.facts.data[&WEB].dirty, None);
}

#[test]
fn grant_counts_once_its_index_is_applied() {
    let mut state = AgentState::default();
    let granted = |state: &AgentState| state.facts.lease.granted;
    let answer = |sent, index, verdict| {
        let sent = BootTime(sent);
        Update::Answered(
            RenewalAnswer {
                sent,
                verdict,
                index,
                wants_full: false,
                confirmed: BTreeMap::new(),
                silence: None,
            },
            BootTime(900),
        )
    };
    state.apply_update(answer(100, 10, RenewalStatus::Granted));
    state.applied(9);
    assert_eq!(granted(&state), None, "the applied state is older than the grant");
    state.applied(10);
    assert_eq!(granted(&state), Some(BootTime(100)));
    state.apply_update(answer(200, 10, RenewalStatus::Suspected));
    state.apply_update(answer(300, 10, RenewalStatus::Unregistered));
    state.apply_update(answer(50, 10, RenewalStatus::Granted));
    state.applied(11);
    assert_eq!(granted(&state), Some(BootTime(100)), "refused and late answers do not count");
}

#[test]
fn outdated_listing_is_ignored() {
    let mut state = AgentState::default();
    let as_of = state.changes;
    state.apply_update(Update::Started(WEB, Epoch(3), true));
    state.apply_update(Update::Instances(Listing::default(), as_of));
    assert!(runs(&state) && state.facts.runs[&WEB].armed, "the grain started after the listing");
    let as_of = state.changes;
    state.apply_update(Update::Stopped(WEB, StopReason::Unwanted, StopOutcome::Ended));
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), as_of));
    assert!(!alive(&state), "the grain was stopped after the listing");
    assert!(
        state.facts.runs[&WEB].stopped.is_some(),
        "the outdated listing does not clear the time of the stop"
    );
    state.apply_update(Update::Instances(listing_of(InstanceState::Running), state.changes));
    assert!(alive(&state));
    state.apply_update(Update::Instances(Listing::default(), state.changes));
    assert!(
        !alive(&state) && state.facts.runs[&WEB].stopped.is_some(),
        "the grain is not in the listing any more"
    );
}

#[test]
fn listing_updates_all_facts_of_a_running_grain() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(3), false));
    let mut listing = listing_of(InstanceState::BackingOff);
    listing.instances[0].epoch = Epoch(4);
    listing.instances[0].deadline = Some(BootTime(70));
    state.apply_update(Update::Instances(listing, state.changes));
    let run = &state.facts.runs[&WEB];
    assert_eq!((run.alive, run.up, run.armed, run.epoch), (true, false, true, Epoch(4)));
    state.apply_update(Update::Disarmed(WEB));
    assert!(!state.facts.runs[&WEB].armed);
    state.apply_update(Update::Armed(WEB));
    assert!(state.facts.runs[&WEB].armed);
}

#[test]
fn limits_of_an_instance_that_this_daemon_has_not_started_are_unknown() {
    let mut state = AgentState::default();
    let limits =
        Some(Limits { cpu: MilliCpu(100), memory: Bytes(1 << 20), pids: 9, ..Limits::default() });
    let lock = ActionLock::Limits(WEB);
    state.apply_update(Update::Started(WEB, Epoch(3), false));
    assert_eq!(state.facts.runs[&WEB].limits, None);
    state.record_failure(lock, "it uses more memory".to_owned(), BootTime(0));
    state.apply_update(Update::Limits(WEB, limits));
    assert_eq!((state.facts.runs[&WEB].limits, state.facts.failed.get(&lock)), (limits, None));
    for (found, expected) in [
        (InstanceState::BackingOff, limits),
        (InstanceState::Stopped, limits),
        (InstanceState::Running, None),
    ] {
        state.apply_update(Update::Instances(listing_of(found), state.changes));
        assert_eq!(state.facts.runs[&WEB].limits, expected, "{found:?}");
    }
}

/// Otherwise a limit that was lowered and raised again would not be set.
#[test]
fn limits_are_unknown_after_a_failure_to_change_them() {
    let mut state = AgentState::default();
    let limits =
        Some(Limits { cpu: MilliCpu(100), memory: Bytes(1 << 30), pids: 9, ..Limits::default() });
    state.apply_update(Update::Started(WEB, Epoch(3), false));
    state.apply_update(Update::Limits(WEB, limits));
    state.record_failure(ActionLock::Limits(WEB), "it uses more memory".to_owned(), BootTime(0));
    assert_eq!(state.facts.runs[&WEB].limits, None);
}

#[test]
fn reported_memory_is_at_most_the_new_limit() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(3), false));
    let usage = Usage { memory: Bytes(900 << 20), ..Usage::default() };
    state.apply_update(Update::Usage(WEB, usage, BootTime(0)));
    let limits =
        Limits { cpu: MilliCpu(100), memory: Bytes(256 << 20), pids: 9, ..Limits::default() };
    state.apply_update(Update::Limits(WEB, Some(limits)));
    assert_eq!(state.measured[&WEB].memory, limits.memory);
}

#[test]
fn pauses_after_failures_double_up_to_half_a_minute() {
    let mut state = AgentState::default();
    let lock = ActionLock::Copy(WEB, NodeId(2));
    let pauses: Vec<u64> = (0..9)
        .map(|_| {
            state.record_failure(lock, "refused".to_owned(), BootTime(0));
            state.facts.failed[&lock].retry_at.0
        })
        .collect();
    assert_eq!(pauses, [250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]);
    state.record_success(lock, true);
    assert!(state.facts.failed.is_empty());
}

fn commit(cluster: &mut Cluster, command: Command) {
    let index = cluster.index + 1;
    apply(cluster, index, &Proposal::own(Timestamp(1), command)).outcome.unwrap();
}

/// Without this, the error would be shown again when the grain comes out of the trash.
#[test]
fn failed_start_is_cleared_when_grain_is_trashed() {
    let mut cluster = Cluster::default();
    for (name, policy) in Policy::built_in() {
        cluster.policies.insert(name, PolicyState { policy, modified: 0 });
    }
    let (name, labels, annotations) = ("web".parse().unwrap(), Labels::new(), Labels::new());
    let spec = serde_json::from_str("{}").unwrap();
    let definition = GrainDefinition { name, labels, annotations, spec };
    let (grain, operation) = (WEB, OperationId(1));
    commit(&mut cluster, Command::CreateGrain { grain, operation, definition });
    let (failed, cancelled, summary) = (true, false, Summary::default());
    commit(&mut cluster, Command::FinishOperation { operation, failed, cancelled, summary });
    let (mut state, lock) = (AgentState::default(), ActionLock::Run(WEB));
    state.record_attempt(lock, &cluster);
    state.record_failure(lock, "no such program".to_owned(), BootTime(0));
    state.forget_old_failures(&cluster);
    assert!(state.facts.failed.contains_key(&lock));
    let (if_index, keep_until) = (None, Timestamp(9));
    commit(&mut cluster, Command::TrashGrain { grain, if_index, keep_until });
    state.forget_old_failures(&cluster);
    assert!(state.facts.failed.is_empty());
}

#[test]
fn kill_is_known_until_the_next_start() {
    let mut state = AgentState::default();
    state.apply_update(Update::Started(WEB, Epoch(3), true));
    for (outcome, killed) in [(StopOutcome::Ended, false), (StopOutcome::Killed, true)] {
        state.apply_update(Update::Stopped(WEB, StopReason::Unwanted, outcome));
        state.apply_update(Update::Instances(listing_of(InstanceState::Stopped), state.changes));
        assert_eq!(state.facts.runs[&WEB].killed, killed, "{outcome:?}");
    }
    state.apply_update(Update::Started(WEB, Epoch(3), true));
    assert!(!state.facts.runs[&WEB].killed);
}

#[test]
fn log_of_a_start_begins_with_the_first_attempt_that_was_requested() {
    let mut state = AgentState::default();
    for (epoch, operation, end_of_log, expected) in [
        (1, Some(1), 0, 0),
        // Another attempt, and an automatic restart after the operation.
        (1, Some(1), 10, 0),
        (1, None, 20, 0),
        (1, Some(2), 30, 30),
        // A failover.
        (2, None, 40, 40),
    ] {
        state.record_log_start(WEB, Epoch(epoch), operation.map(OperationId), end_of_log);
        let begins = state.log_starts.get(&WEB).map(|start| start.offset);
        assert_eq!(begins, Some(expected), "{operation:?} in epoch {epoch}");
    }
    state.apply_update(Update::Forgotten(WEB));
    assert!(state.log_starts.is_empty());
}

/// Returns an owner's dataset with these snapshots.
fn with_snapshots(seqs: &[u64]) -> Dataset {
    let snapshot = |seq: &u64| Snapshot {
        name: SnapshotName { epoch: Epoch(1), seq: *seq, purpose: Purpose::Replication },
        guid: Guid(*seq),
        created: Timestamp(0),
    };
    Dataset { snapshots: seqs.iter().map(snapshot).collect(), ..dataset(DatasetRole::Owner, 1) }
}

#[test]
fn late_listing_does_not_make_an_older_snapshot_current() {
    let (mut state, old) = (AgentState::default(), with_snapshots(&[1]));
    state.apply_update(Update::Data(WEB, Some(with_snapshots(&[1, 2]))));
    state.apply_update(Update::Listed(WEB, Some(old.clone()), BootTime(0)));
    let clean = Dirty { bytes: Bytes(0), at: Timestamp(9), probed: BootTime(9) };
    state.apply_update(Update::Dirty(WEB, clean));
    assert_eq!(state.clean_since[&WEB].current_to(&old.snapshots[0]), Timestamp(0));

    // An operator has destroyed the snapshot.
    state.apply_update(Update::Listed(WEB, Some(old), clock::boot_time()));
    assert_eq!(state.facts.newest(WEB).map(|it| it.guid), Some(Guid(1)));
}

#[test]
fn write_measurement_is_valid_until_the_next_snapshot() {
    let mut state = AgentState::default();
    let with = |seqs: &[u64]| Update::Data(WEB, Some(with_snapshots(seqs)));
    let dirty = Dirty { bytes: Bytes(7), at: Timestamp(1), probed: BootTime(1) };
    state.apply_update(with(&[1]));
    state.apply_update(Update::Dirty(WEB, dirty));
    state.apply_update(with(&[1]));
    assert_eq!(state.facts.data[&WEB].dirty, Some(dirty));
    state.apply_update(with(&[1, 2]));
    assert_eq!(state.facts.data[&WEB].dirty, None);
}

#[test]
fn data_on_failed_storage_counts_as_lost_after_a_while() {
    let mut state = AgentState::default();
    state.update_data(WEB, Some(dataset(DatasetRole::Owner, 1)));
    let first = BootTime(1_000);
    state.storage_failed(first);
    state.storage_failed(first + Span::from_secs(29));
    assert!(state.facts.data.contains_key(&WEB), "a short failure must not stop the grain");
    // The storage works again in between.
    state.apply_update(Update::StorageFailed(false));
    state.storage_failed(first + Span::from_secs(31));
    assert!(state.facts.data.contains_key(&WEB));
    state.storage_failed(first + Span::from_secs(61));
    assert!(state.facts.data.is_empty());
    assert_eq!(state.facts.missing.get(&WEB), Some(&(first + Span::from_secs(31))));
    let found = || Some(dataset(DatasetRole::Owner, 1));
    state.update_data(WEB, found());
    assert!(state.facts.data.is_empty(), "a suspended pool still lists its datasets");
    state.apply_update(Update::StorageFailed(false));
    state.update_data(WEB, found());
    assert!(state.facts.data.contains_key(&WEB));
}
