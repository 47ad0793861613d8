//! Tests of the records of outages, from the observations of an owner to the sums of a month. Times are seconds since
//! the grain has first answered.

use scrap_schema::availability::{Availability, OutageCause, OutageReport};
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::operation::{Loss, Work};
use scrap_schema::spec::{Policy, Workload};
use scrap_schema::time::BootTime;

use super::*;
use crate::facts::host::{HostFacts, Lease, RunFacts, StopReason};
use crate::facts::observed::{LeaderContact, Observed};
use crate::fixture::{TestCluster, WEB, registration, snapshot};
use crate::state::cluster::OUTAGES_MAX;

const N1: NodeId = NodeId(1);
const ZERO: Timestamp = Timestamp(1_000_000_000);
const DAY: u64 = 24 * 3600;

fn at(seconds: u64) -> Timestamp {
    ZERO + Span::from_secs(seconds)
}

/// A cluster with the grain `web`, and the tracker of its owner n1.
struct World {
    state: TestCluster,
    tracker: OutageTracker,
    host: HostFacts,
}

impl World {
    fn new() -> Self {
        let (state, mut host) = (TestCluster::web(&[2]), HostFacts::default());
        let run = RunFacts { epoch: Epoch(1), alive: true, up: true, ..RunFacts::default() };
        host.runs.insert(WEB, run);
        let mut world = Self { state, tracker: OutageTracker::new(ZERO), host };
        world.state.apply_ok(Command::GrainLeaseEnabled {
            grain: WEB,
            epoch: Epoch(1),
            seen: None,
        });
        world.round(0);
        world
    }

    fn apply(&mut self, seconds: u64, command: Command) {
        self.state.now.wall = at(seconds);
        self.state.apply_ok(command);
    }

    /// Lets the owner report what is due. Returns whether it has written to the log.
    fn round(&mut self, seconds: u64) -> bool {
        self.tracker.advance(N1, &self.state.cluster, true, at(seconds));
        let outages = self.tracker.due(&self.state.cluster, at(seconds));
        if !outages.is_empty() {
            self.apply(seconds, Command::RecordOutages { node: N1, outages: outages.clone() });
            self.tracker.record_committed(&outages);
        }
        !outages.is_empty()
    }

    fn check(&mut self, seconds: u64, passes: bool) {
        self.tracker.record_check(WEB, &self.host, at(seconds), passes.then(|| at(seconds)));
    }

    fn list(&mut self, seconds: u64, exits: u32) {
        self.host.runs.get_mut(&WEB).unwrap().exits = exits;
        self.tracker.record_listing(&self.host, (at(seconds), at(seconds)), |_| false);
    }

    /// Continues with what the tracker has stored. Unless `survives`, the grain has to be started again.
    fn restart_daemon(&mut self, survives: bool) {
        self.tracker = serde_json::from_value(serde_json::json!(self.tracker)).unwrap();
        let host = if survives { self.host.clone() } else { HostFacts::default() };
        self.tracker.resume(N1, &self.state.cluster, &host, OutageCause::NodeCrash);
    }

    fn register(&mut self, seconds: u64) {
        let node = self.state.cluster.nodes[&N1].clone();
        self.apply(seconds, registration(N1, BootId(2), node.addresses, node.facts));
    }

    fn suspect(&mut self, seconds: u64, last_contact: u64) {
        let last_contact = at(last_contact);
        self.apply(seconds, Command::SuspectNode { node: N1, boot: BootId(1), last_contact });
    }

    fn report(&mut self, node: u64, (begin, end): (u64, u64)) {
        let (begin, cause) = (at(begin), OutageCause::Crash);
        let report = OutageReport { grain: WEB, epoch: Epoch(1), begin, end: Some(at(end)), cause };
        let now = end.max(self.state.now.wall.since(ZERO).ms() / 1000);
        self.apply(now, Command::RecordOutages { node: NodeId(node), outages: vec![report] });
    }

    fn started(&mut self, seconds: u64, epoch: u64) {
        let (epoch, seen) = (Epoch(epoch), None);
        self.apply(seconds + 1, Command::GrainStarted { grain: WEB, epoch, at: at(seconds), seen });
    }

    fn view(&self, month: i64, seconds: u64) -> AvailabilityView {
        let month = Month::of(ZERO).plus(month);
        availability(&self.state.cluster, self.state.grain_state(WEB), month, at(seconds))
    }

    /// Returns the outages and then the stops, such as `crash 3-5`.
    fn outages(&self) -> Vec<String> {
        let view = self.view(0, 10 * DAY);
        let seconds = |time: Timestamp| (time.since(ZERO).ms() / 1000).to_string();
        let text = |it: &OutageView| {
            format!(
                "{} {}-{}",
                it.cause,
                seconds(it.begin),
                it.end.map(seconds).unwrap_or_default()
            )
        };
        view.outages.iter().chain(&view.stops).map(text).collect()
    }
}

#[test]
fn failed_check_counts_from_the_last_successful_one_and_is_reported_once() {
    let mut world = World::new();
    world.check(10, true);
    assert!(!world.round(11));
    world.check(20, false);
    assert_eq!([world.round(21), world.round(22)], [true, false]);
    assert_eq!(world.outages(), ["health-check 10-"]);
    world.check(30, true);
    assert_eq!([world.round(31), world.round(32)], [true, false]);
    assert_eq!(world.outages(), ["health-check 10-30"]);
}

#[test]
fn crash_between_two_successful_checks_counts_from_the_last_listing() {
    let mut world = World::new();
    world.list(10, 0);
    world.check(12, true);
    world.list(13, 1);
    world.check(12, true);
    world.round(14);
    assert_eq!(world.outages(), ["crash 10-"], "a check from before the listing ends nothing");
    world.check(15, true);
    world.round(16);
    assert_eq!(world.outages(), ["crash 10-15"]);
}

#[test]
fn outage_without_a_majority_survives_a_restart_of_the_daemon() {
    let mut world = World::new();
    world.tracker.record_stop(WEB, Some(StopReason::LeaseEnds), at(10));
    world.restart_daemon(false);
    world.check(90, true);
    world.round(91);
    assert_eq!(world.outages(), ["no-majority 10-90"]);
}

#[test]
fn power_failure_counts_from_the_stored_time_unless_a_leader_has_seen_it() {
    for (last_contact, expected) in [(None, "node-crash 10-90"), (Some(50), "node-crash 50-90")] {
        let mut world = World::new();
        world.round(10);
        last_contact.into_iter().for_each(|last_contact| world.suspect(53, last_contact));
        world.restart_daemon(false);
        world.register(80);
        world.round(81);
        world.check(90, true);
        world.round(91);
        assert_eq!(world.outages(), [expected]);
    }
}

#[test]
fn long_absence_of_the_daemon_counts_against_a_budget() {
    for (back, expected) in [(12, vec![]), (13, vec!["unknown 0-13"])] {
        let mut world = World::new();
        let (downtime, resolution) = (Span::from_secs(DAY), Span::from_secs(2));
        let availability = Some(Availability { downtime, resolution });
        let (name, policy) =
            ("prompt".parse().unwrap(), Policy { availability, ..Policy::standard() });
        world.apply(0, Command::PutPolicy { name, if_index: None, policy });
        world.restart_daemon(true);
        world.round(back);
        assert_eq!(world.outages(), expected);
    }
}

#[test]
fn failover_has_its_loss_and_the_former_owner_adds_only_earlier_time() {
    let mut world = World::new();
    world.check(5, true);
    world.check(8, false);
    world.state.now.wall = at(10);
    world.state.fence(1);
    let (from, until, last_contact, last_known_bytes) = (at(4), at(10), None, None);
    let loss = Some(Loss {
        from,
        until,
        window_ms: 6000,
        last_contact,
        last_known_bytes,
        keeps_acknowledged: false,
    });
    let (to, base, cause) = (NodeId(2), Some(snapshot("1.1")), AssignCause::Failover { loss });
    world.apply(30, Command::AssignGrain { grain: WEB, epoch: Epoch(1), to, base, cause });
    world.started(33, 2);
    assert_eq!(world.outages(), ["failover 10-33"]);
    world.restart_daemon(false);
    world.round(500);
    assert_eq!(world.outages(), ["failover 5-33"]);
    let total = world.view(0, 600).total.unwrap();
    assert_eq!((total.used_ms, total.data_loss_ms), (28_000, 6000));
}

#[test]
fn stop_on_request_is_no_downtime_but_the_next_start_is() {
    let mut world = World::new();
    world.state.now.wall = at(20);
    let operation = world.state.begin(Work::Stop { grain: WEB });
    world.apply(21, Command::GrainStopped { grain: WEB, epoch: Epoch(1), at: at(21), seen: None });
    let (failed, cancelled, summary) = (false, false, Default::default());
    world.apply(100, Command::FinishOperation { operation, failed, cancelled, summary });
    world.state.begin(Work::Start { grain: WEB });
    world.started(103, 1);
    world.report(1, (10, 50));
    assert_eq!(world.outages(), ["crash 10-20", "start 100-103", "stop 20-100"]);
    let total = world.view(0, 600).total.unwrap();
    assert_eq!((total.used_ms, total.stopped_ms), (13_000, 80_000));
}

#[test]
fn restart_needs_no_report() {
    let mut world = World::new();
    world.state.now.wall = at(20);
    world.state.begin(Work::Restart { grain: WEB });
    world.tracker.record_stop(WEB, Some(StopReason::Restarts), at(21));
    assert!(!world.round(23));
    world.apply(24, Command::GrainStopped { grain: WEB, epoch: Epoch(1), at: at(24), seen: None });
    assert!(!world.round(25));
    world.started(27, 1);
    assert!(!world.round(29));
    assert_eq!(world.outages(), ["restart 20-27"]);
}

#[test]
fn answer_that_waits_longer_than_the_timeout_is_an_outage() {
    let mut world = World::new();
    for (waited, until) in [(4, 10), (6, 30)] {
        let waited = Span::from_secs(waited);
        world.tracker.record_wait(&world.state.cluster, WEB, waited, at(until));
        world.round(until);
    }
    assert_eq!(world.outages(), ["no-copy 24-30"]);
}

#[test]
fn new_leader_counts_a_silent_node_from_its_last_contact_with_the_earlier_leader() {
    for (silence, leader, has_reported, expected) in [
        (Some(Span::from_secs(1)), 3, false, "node-unresponsive 9-"),
        (None, 3, false, "node-unresponsive 7-"),
        (None, 1, false, "node-unresponsive 897-"),
        (None, 3, true, "node-unresponsive 900-"),
    ] {
        let mut world = World::new();
        world.state.now.wall = at(900);
        let mut contact = ContactTracker::default();
        contact.last = Some(LeaderContact { at: at(10), silence, answered: None });
        contact.record_answer(NodeId(leader), at(897), None);
        let earlier_contact = contact.last;
        world.state.observed = Observed { earlier_contact, ..Observed::from(world.state.now) };
        if has_reported {
            world.state.report(1, Default::default());
        }
        world.suspect(903, 900);
        for command in backdate_outages(&world.state.cluster, &world.state.observed) {
            world.apply(903, command);
        }
        assert_eq!(world.outages(), [expected]);
        assert_eq!(backdate_outages(&world.state.cluster, &world.state.observed), []);
    }
}

#[test]
fn contact_counts_when_the_leader_has_had_time_to_suspect_nodes() {
    let mut contact = ContactTracker::default();
    let mut advance = |seconds: u64, term| {
        let now = scrap_schema::time::Now { boot: BootTime(seconds * 1000), wall: at(seconds) };
        let lease = Lease { granted: Some(now.boot) };
        contact.advance(Some((N1, term)), lease, Default::default(), now);
        contact.last.map(|last| last.at)
    };
    let found = [advance(0, 1), advance(3, 1), advance(4, 1), advance(50, 2), advance(53, 2)];
    assert_eq!(found, [None, None, Some(at(4)), Some(at(4)), Some(at(4))]);
}

#[test]
fn outage_counts_in_each_month_and_old_outages_remain_in_the_sums() {
    let mut world = World::new();
    let boundary = Month::of(ZERO).end().since(ZERO).ms() / 1000;
    world.report(1, (boundary - 30, boundary + 10));
    let used = |world: &World, month| {
        let total = world.view(month, 40 * DAY).total.unwrap();
        (total.outages, total.used_ms / 1000)
    };
    assert_eq!([used(&world, 0), used(&world, 1)], [(1, 30), (1, 10)]);
    for number in 1..=300 {
        world.report(1, (boundary + number * 100, boundary + number * 100 + 2));
    }
    world.report(1, (boundary - 30, boundary + 10));
    assert_eq!([used(&world, 0), used(&world, 1)], [(1, 30), (301, 610)]);
    assert_eq!(world.state.cluster.outages[&WEB].finished.len(), OUTAGES_MAX);
    world.report(1, (365 * DAY + boundary, 365 * DAY + boundary + 1));
    assert_eq!(world.view(0, 400 * DAY).total, None);
    assert_eq!(used(&world, 1), (301, 610));
}

#[test]
fn report_of_a_node_that_never_ran_the_grain_is_ignored() {
    let mut world = World::new();
    world.report(2, (10, 20));
    assert_eq!(world.outages(), [""; 0]);
}

#[test]
fn records_begin_at_a_registration_when_the_state_has_none() {
    let mut state = TestCluster::nodes(3);
    let old = state.cluster.nodes[&NodeId(3)].clone();
    state.grain(WEB, "web", 1, &[2]);
    state.cluster.outages.clear();
    state.now.wall = at(70);
    state.apply_ok(registration(old.id, BootId(2), old.addresses, old.facts));
    assert_eq!(state.cluster.outages[&WEB].since, at(70));
}

#[test]
fn volume_has_no_downtime() {
    let mut state = World::new().state;
    assert!(downtime(&state.cluster, state.grain_state(WEB), at(9)).is_some());
    state.cluster.grains.get_mut(&WEB).unwrap().spec.workload =
        Workload::Volume { pool: None, adopt: None };
    assert_eq!(downtime(&state.cluster, state.grain_state(WEB), at(9)), None);
}
