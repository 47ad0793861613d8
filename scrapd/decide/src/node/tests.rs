//! Table tests of `plan_node`: what a node does with its data and processes.

use std::collections::BTreeMap;

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, Span};

use super::{
    ActionFailure, ActionLock, CopyFacts, DataFacts, DatasetRole, Dirty, HostAction, HostFacts,
    RunFacts, hold_tag, plan_node, start_deadline,
};
use crate::fixture::{TestCluster, WEB, line, snapshot};
use crate::leader::lease::Lease;
use crate::state::cluster::Stage;

mod data;
mod health;
mod holds;
mod leave;
mod moments;
mod orphans;
mod prefetch;
mod recovered;
mod rounds;
mod starts;
mod streams;
mod systems;

fn head(snapshots: &str, epoch: u64) -> DataFacts {
    DataFacts {
        role: DatasetRole::Owner,
        epoch: Epoch(epoch),
        snapshots: line(snapshots),
        bookmarks: Vec::new(),
        held: Default::default(),
        used: Bytes(0),
        live: Bytes(0),
        dirty: None,
        restored: None,
        described: 99,
    }
}

fn standby(snapshots: &str, epoch: u64) -> DataFacts {
    DataFacts { role: DatasetRole::Standby, ..head(snapshots, epoch) }
}

/// Returns the hold of a snapshot for a node.
fn held(node: u64, state: &str) -> BTreeMap<String, Guid> {
    [(hold_tag(NodeId(node)), snapshot(state).guid)].into()
}

fn running(epoch: u64, armed: bool) -> RunFacts {
    RunFacts {
        epoch: Epoch(epoch),
        alive: true,
        up: true,
        armed,
        ready: Some(Timestamp(1)),
        ..RunFacts::default()
    }
}

/// Returns a host whose lease was granted this many milliseconds ago.
fn host(world: &TestCluster, ago: u64) -> HostFacts {
    let granted = BootTime(world.now.boot.0 - ago);
    let extended = Lease { granted: Some(granted) }.deadline(world.cluster.timing());
    let (lease, leased_since) = (Lease { granted: Some(granted) }, Some(BootTime(0)));
    let starts = world.cluster.nodes.values().map(|node| (node.id, (node.registered, BootTime(0))));
    let node_starts = starts.collect();
    HostFacts { lease, extended, leased_since, node_starts, ..HostFacts::default() }
}

fn orders(world: &TestCluster, node: u64, host: &HostFacts) -> Vec<String> {
    let actions = plan_node(NodeId(node), &world.cluster, host, world.now);
    let name = WEB.to_string();
    actions.iter().map(|action| action.to_string().replace(&name, "web")).collect()
}

#[test]
fn owner_starts_grain_when_it_has_head_and_lease() {
    let world = TestCluster::web(&[]);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    assert_eq!(orders(&world, 1, &host), ["start web, epoch 1"]);
    host.lease = Lease::default();
    host.extended = None;
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    // The grain is not armed yet, but will need the lease.
    let mut world = world;
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    assert_eq!(orders(&world, 1, &host), [""; 0]);
}

#[test]
fn slow_start_gets_the_current_deadline_only_while_it_is_allowed() {
    let world = TestCluster::web(&[]);
    for (node, epoch, ago, is_allowed) in
        [(1, 1, 1_000, true), (2, 1, 1_000, false), (1, 0, 1_000, false), (1, 1, 6_000, false)]
    {
        let mut host = host(&world, ago);
        host.data.insert(WEB, head("1.1", 1));
        host.busy.insert(ActionLock::Run(WEB));
        let deadline =
            start_deadline(NodeId(node), &world.cluster, &host, world.now, (WEB, Epoch(epoch)));
        assert_eq!(deadline, host.extended.filter(|_| is_allowed), "{node} {epoch} {ago}");
    }
}

#[test]
fn program_without_health_check_counts_as_started_after_staying_up() {
    let mut world = TestCluster::web(&[]);
    world.cluster.grains.get_mut(&WEB).unwrap().started = None;
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    let began = |world: &TestCluster, ms| Timestamp(world.now.wall.0 - ms);
    let reports = |world: &TestCluster, host: &HostFacts| {
        orders(world, 1, host).iter().any(|order| order.contains("answers"))
    };
    let mut run = RunFacts { ready: Some(began(&world, 999)), ..running(1, false) };
    for (ready, up, checked, counts) in [
        (999, true, false, false),
        (1_000, true, false, true),
        (1_000, false, false, false),
        (0, true, true, true),
    ] {
        (run.ready, run.up) = (Some(began(&world, ready)), up);
        let check = serde_json::from_value(serde_json::json!({"tcp": {"port": 80}})).unwrap();
        world.cluster.grains.get_mut(&WEB).unwrap().program_mut().health = checked.then_some(check);
        host.runs.insert(WEB, run.clone());
        assert_eq!(reports(&world, &host), counts, "{ready} {up} {checked}");
    }
}

#[test]
fn node_stops_grains_only_when_its_lease_expires() {
    let world = TestCluster::web(&[]);
    for (ago, expected) in [(5_999, 0), (6_000, 1), (60_000, 1)] {
        let mut host = host(&world, ago);
        host.data.insert(WEB, head("1.1", 1));
        host.runs.insert(WEB, running(1, true));
        let stop = vec!["stop web: the lease is about to expire"; expected];
        assert_eq!(orders(&world, 1, &host), stop, "granted {ago} ms ago");
    }
}

#[test]
fn stop_takes_at_most_the_timeout_and_the_rest_of_the_lease() {
    let mut world = TestCluster::web(&[]);
    let grace = |action: &HostAction| {
        let HostAction::Stop { grace, .. } = action else { return None };
        Some(grace.ms())
    };
    for (runs, ago, timeout, expected) in [
        (false, 1_000, 90_000, 90_000),
        (false, 60_000, 90_000, 90_000),
        (true, 6_000, 90_000, 3_000),
        (true, 6_000, 500, 500),
        (true, 8_999, 90_000, 1),
        (true, 60_000, 90_000, 0),
    ] {
        let spec = &mut world.cluster.grains.get_mut(&WEB).unwrap().spec;
        (spec.program_mut().unwrap().running, spec.program_mut().unwrap().stop.timeout) =
            (runs, Span::from_ms(timeout));
        let mut host = host(&world, ago);
        host.data.insert(WEB, head("1.1", 1));
        host.runs.insert(WEB, running(1, true));
        let actions = plan_node(NodeId(1), &world.cluster, &host, world.now);
        assert_eq!(actions.iter().find_map(grace), Some(expected), "{runs} {ago} {timeout}");
    }
}

#[test]
fn restarted_daemon_keeps_armed_grains_until_their_deadline() {
    let world = TestCluster::web(&[]);
    let mut host = HostFacts::default();
    host.data.insert(WEB, head("1.1", 1));
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    host.runs.insert(WEB, running(1, false));
    assert_eq!(orders(&world, 1, &host), ["stop web: the lease is about to expire"]);
}

#[test]
fn deadline_is_set_before_the_grain_is_reported_as_armed() {
    let mut world = TestCluster::web(&[]);
    world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    host.runs.insert(WEB, running(1, false));
    assert_eq!(orders(&world, 1, &host), ["enable the lease of web"]);
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), ["report: grain web runs under the lease"]);
    // A start that is in progress may have no deadline.
    host.runs.clear();
    host.busy.insert(ActionLock::Run(WEB));
    assert_eq!(orders(&world, 1, &host), [""; 0]);
}

#[test]
fn grain_of_another_owner_or_epoch_is_stopped() {
    let world = TestCluster::web(&[2]);
    let mut other = host(&world, 1_000);
    other.runs.insert(WEB, running(1, true));
    other.data.insert(WEB, standby("1.1", 1));
    assert_eq!(orders(&world, 2, &other), ["stop web: it has another owner"]);
    let mut old = host(&world, 1_000);
    old.runs.insert(WEB, running(0, true));
    old.data.insert(WEB, head("1.1", 1));
    assert!(orders(&world, 1, &old).contains(&"stop web: it belongs to an older epoch".to_owned()));
}

/// The grain is being stopped on n1 to migrate to n2.
fn quiescing() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    let operation = OperationId(1);
    let work = Work::Migrate { grain: WEB, to: Some(NodeId(2)) };
    world.apply_ok(Command::StartOperation { operation, work, definition: None });
    let (grain, epoch, to) = (WEB, Epoch(1), NodeId(2));
    world.apply_ok(Command::BeginMigration { grain, epoch, operation, to });
    world.apply_ok(Command::QuiesceGrain { grain, epoch, operation });
    world
}

#[test]
fn promotion_is_expected_on_the_target_from_the_stop_on() {
    let (to, operation) = (NodeId(2), OperationId(1));
    let mut grain = quiescing().grain_state(WEB).clone();
    assert!(grain.expects_promotion_on(to) && !grain.expects_promotion_on(NodeId(1)));
    for stage in [Stage::PreCopy { to, operation }, Stage::Stable] {
        grain.stage = stage;
        assert!(!grain.expects_promotion_on(to), "{:?}", grain.stage);
    }
}

#[test]
fn migrating_grain_runs_until_the_target_has_the_existing_snapshots() {
    let stream = ActionLock::Copy(WEB, NodeId(2));
    let failure = ActionFailure { attempts: 1, retry_at: BootTime(0), why: "full".to_owned() };
    for (copy, busy, has_failed, lease_age, stops) in [
        ("1.5 1.6", None, false, 1_000, true),
        ("1.5", None, false, 1_000, false),
        ("1.5", Some(stream), false, 1_000, false),
        ("1.5 1.6", Some(ActionLock::Snapshots(WEB)), false, 1_000, false),
        ("1.5", Some(stream), true, 1_000, true),
        ("1.5", Some(stream), false, 7_000, true),
    ] {
        let mut world = quiescing();
        world.cluster.grains.values_mut().for_each(|grain| grain.armed = true);
        let mut host = host(&world, lease_age);
        let snapshots = Some(line(copy).iter().map(|snapshot| snapshot.guid).collect());
        host.copies.insert((WEB, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        host.data.insert(WEB, head("1.5 1.6", 1));
        host.runs.insert(WEB, running(1, true));
        host.busy.extend(busy);
        host.failed.extend(has_failed.then(|| (stream, failure.clone())));
        let orders = orders(&world, 1, &host);
        let is_stopped = orders.iter().any(|order| order.starts_with("stop web"));
        assert_eq!(is_stopped, stops, "{copy} {busy:?} {has_failed} {lease_age}: {orders:?}");
    }
}

#[test]
fn last_snapshot_is_taken_after_the_stop_and_checked() {
    let world = quiescing();
    let mut host = host(&world, 1_000);
    let guids = line("1.5").iter().map(|snapshot| snapshot.guid).collect();
    host.copies
        .insert((WEB, NodeId(2)), CopyFacts { snapshots: Some(guids), ..CopyFacts::default() });
    host.data.insert(WEB, head("1.5", 1));
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), ["stop web: it moves to another node"]);
    let stopped = RunFacts { alive: false, stopped: Some(BootTime(500)), ..running(1, true) };
    host.runs.insert(WEB, stopped);
    let snapshot_action = orders(&world, 1, &host);
    assert!(
        snapshot_action[0].starts_with("snapshot web") && snapshot_action[0].contains(".final."),
        "{snapshot_action:?}"
    );
    host.data.insert(WEB, head("1.5 1.6#", 1));
    let early = Dirty { bytes: Bytes(0), at: Timestamp(0), probed: BootTime(499) };
    let late = Dirty { probed: BootTime(500), ..early };
    let look = "measure the writes of web";
    for (dirty, expected) in
        [(None, look), (Some(early), look), (Some(late), "report: grain web is released, epoch 1")]
    {
        host.data.insert(WEB, DataFacts { dirty, ..head("1.5 1.6#", 1) });
        let orders = orders(&world, 1, &host);
        assert!(orders.contains(&expected.to_owned()), "{dirty:?}: {orders:?}");
    }
}

#[test]
fn release_waits_for_a_start_in_progress() {
    let world = quiescing();
    let mut host = host(&world, 1_000);
    let stopped = RunFacts { alive: false, stopped: Some(BootTime(500)), ..running(1, true) };
    host.runs.insert(WEB, stopped);
    let dirty = Some(Dirty { bytes: Bytes(0), at: Timestamp(0), probed: BootTime(500) });
    host.data.insert(WEB, DataFacts { dirty, ..head("1.5 1.6#", 1) });
    let released = "report: grain web is released, epoch 1".to_owned();
    assert!(orders(&world, 1, &host).contains(&released));
    host.busy.insert(ActionLock::Run(WEB));
    assert!(!orders(&world, 1, &host).contains(&released));
}

#[test]
fn removed_node_stops_all_grains_and_keeps_its_data() {
    let mut world = TestCluster::web(&[2]);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, standby("1.1", 1));
    host.runs.insert(WEB, running(1, true));
    world.cluster.nodes.remove(&NodeId(3));
    assert_eq!(orders(&world, 3, &host), ["stop web: it has another owner"]);
    host.runs.clear();
    world.cluster.purged.insert(WEB);
    assert_eq!(orders(&world, 3, &host), [""; 0]);
}

#[test]
fn planner_skips_running_and_recently_failed_actions() {
    let world = TestCluster::web(&[]);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    host.busy.insert(ActionLock::Run(WEB));
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    host.busy.clear();
    let retry_at = BootTime(world.now.boot.0 + 1);
    let failure = ActionFailure { attempts: 1, retry_at, why: "of a test".to_owned() };
    host.failed.insert(ActionLock::Run(WEB), failure.clone());
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    host.failed.insert(ActionLock::Run(WEB), ActionFailure { retry_at: world.now.boot, ..failure });
    assert_eq!(orders(&world, 1, &host), ["start web, epoch 1"]);
}

#[test]
fn snapshot_is_abandoned_after_repeated_failures() {
    let mut world = TestCluster::web(&[]);
    world.begin(Work::Snapshot { grain: WEB, name: "before".parse().unwrap() });
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    host.runs.insert(WEB, running(1, true));
    let retry_at = BootTime(world.now.boot.0 + 1);
    let reported =
        |host: &HostFacts| orders(&world, 1, host).iter().any(|it| it.contains("is stuck"));
    for (attempts, expected) in [(1, false), (5, false), (6, true)] {
        let failure = ActionFailure { attempts, retry_at, why: "of a test".to_owned() };
        host.failed.insert(ActionLock::Snapshots(WEB), failure);
        assert_eq!(reported(&host), expected, "{attempts}");
    }
}

#[test]
fn removed_grains_lose_their_data_and_unknown_ones_only_stop() {
    let mut world = TestCluster::nodes(1);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), ["stop web: it was removed"]);
    host.runs.clear();
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    world.cluster.purged.insert(WEB);
    assert_eq!(orders(&world, 1, &host), ["remove dataset of web"]);
    host.data.clear();
    assert_eq!(orders(&world, 1, &host), [""; 0]);
    // Its logs are left, or the beginning of a first copy.
    host.runs.insert(WEB, RunFacts { alive: false, ..running(1, true) });
    assert_eq!(orders(&world, 1, &host), ["remove dataset of web"]);
    host.runs.clear();
    host.incomplete.insert(WEB);
    assert_eq!(orders(&world, 1, &host), ["remove dataset of web"]);
}

#[test]
fn trashed_grain_does_not_run() {
    let mut world = TestCluster::web(&[2]);
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, head("1.1", 1));
    assert!(orders(&world, 1, &host).iter().any(|order| order.starts_with("start web")));
    world.cluster.grains.get_mut(&WEB).unwrap().trashed_until = Some(Timestamp(1));
    assert!(!orders(&world, 1, &host).iter().any(|order| order.starts_with("start web")));
    host.runs.insert(WEB, running(1, true));
    let orders = orders(&world, 1, &host);
    assert!(orders.iter().any(|order| order.starts_with("stop web")), "{orders:?}");
}

#[test]
fn grain_without_dataset_is_stopped_with_reason() {
    let world = TestCluster::web(&[]);
    let mut host = host(&world, 1_000);
    host.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &host), ["stop web: its dataset is missing"]);
    host.data.insert(WEB, head("1.1", 0));
    assert_eq!(orders(&world, 1, &host)[0], "stop web: it belongs to an older epoch");
}

#[test]
fn limits_that_cannot_be_set_hold_up_no_snapshot() {
    let mut world = TestCluster::web(&[]);
    world.begin(Work::Snapshot { grain: WEB, name: "before".parse().unwrap() });
    let mut host = host(&world, 1_000);
    host.data.insert(WEB, DataFacts { described: 0, ..head("1.1", 1) });
    host.runs.insert(WEB, running(1, true));
    let both = orders(&world, 1, &host);
    let describes =
        |orders: &[String]| orders.iter().any(|order| order == "write the metadata of web");
    let snapshots =
        |orders: &[String]| orders.iter().any(|order| order.starts_with("snapshot web"));
    assert!(describes(&both) && snapshots(&both), "{both:?}");
    let retry_at = BootTime(world.now.boot.0 + 1);
    let failure = ActionFailure { attempts: 1, retry_at, why: "of a test".to_owned() };
    host.failed.insert(ActionLock::Metadata(WEB), failure);
    let one = orders(&world, 1, &host);
    assert!(!describes(&one) && snapshots(&one), "{one:?}");
}

#[test]
fn clean_check_counts_after_later_writes() {
    let snapshots = line("1.1 1.2");
    let mut looks = super::CleanSince::default();
    let saw = |looks: &mut super::CleanSince, snapshots: &[Snapshot], bytes, second: i64| {
        let at = Timestamp(1_000_000_000 + 1000 * second);
        looks.record(snapshots, Dirty { bytes: Bytes(bytes), at, probed: BootTime(0) });
    };
    let seconds = |looks: &super::CleanSince, text: &str| {
        (looks.current_to(&snapshot(text)).0 - 1_000_000_000) / 1000
    };
    // (bytes found, second of the check, second up to which a copy of 1.2 is complete)
    for (bytes, second, current) in [(7, 3, 2), (0, 5, 5), (9, 8, 5), (0, 7, 7), (0, 6, 7)] {
        saw(&mut looks, &snapshots, bytes, second);
        assert_eq!(seconds(&looks, "1.2"), current, "found {bytes} at {second}");
        assert_eq!(seconds(&looks, "1.1"), 1);
    }
    // A newer snapshot shows nothing about an older copy, and does not change what is known of it.
    saw(&mut looks, &line("1.1 1.2 1.9"), 0, 30);
    assert_eq!((seconds(&looks, "1.2"), seconds(&looks, "1.9")), (7, 30));
}
