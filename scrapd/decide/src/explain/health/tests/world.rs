//! Fixture for the tests of the health rules: a cluster of three nodes with one grain.

use std::collections::BTreeMap;

use expect_test::Expect;
use scrap_schema::api::{Condition, GrainState};
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, NodeId};
use scrap_schema::node::{CopyReport, DataReport, GrainReport, RunReport};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::Policy;
use scrap_schema::time::Now;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use crate::explain::health::{
    ClusterStatus, RaftStatus, ViewInput, by_subject, cluster_status, conditions, grain_state,
    notices,
};
use crate::facts::observed::Observed;
use crate::fixture::{TestCluster, WEB, snapshot};
use crate::leader::plan::{Blocked, BlockedReason, Subject};

/// Three nodes `n1` to `n3`, one second after the start. `n1` leads and runs `web`, the others have copies of it.
pub(super) struct Fixture {
    pub(super) state: TestCluster,
    pub(super) waiting: Vec<Blocked>,
    pub(super) raft: RaftStatus,
}

/// Returns both clocks `ms` after the start of the cluster.
pub(super) fn at(ms: u64) -> Now {
    let (start, passed) = (TestCluster::nodes(0).now, Span::from_ms(ms));
    Now { boot: start.boot + passed, wall: start.wall + passed }
}

/// Returns the report of an owner about a copy that has everything up to this time.
pub(super) fn copy(current_to: u64) -> CopyReport {
    CopyReport {
        common: Some(Guid(105)),
        current_to: Some(at(current_to).wall),
        pending: Bytes(0),
        sending: None,
        rate: Bytes(100 << 20),
        rounds: 1,
        problem: None,
    }
}

/// Returns the report of the owner about the healthy grain.
pub(super) fn running() -> GrainReport {
    GrainReport {
        restored: None,
        data: Some(DataReport {
            owner: true,
            epoch: Epoch(1),
            head: Some(Snapshot { created: at(0).wall, ..snapshot("1.5") }),
            used: Bytes(5 << 20),
            live: Some(Bytes(3 << 20)),
            dirty: Bytes(0),
            current_to: None,
        }),
        run: Some(RunReport {
            armed: true,
            epoch: Epoch(1),
            up: true,
            unstable: false,
            healthy: Some(true),
            health_error: None,
            restarts: 0,
            cpu: MilliCpu(20),
            memory: Bytes(30 << 20),
            last_exit: None,
            limits_error: None,
            node_restart: None,
            stopped_services: [].into(),
        }),
        copies: [(NodeId(2), copy(800)), (NodeId(3), copy(500))].into(),
        problem: None,
        killed: false,
        start_fails: false,
        egress_drops: None,
        routes: Default::default(),
        tunnel: None,
        sync: None,
        migration: Default::default(),
    }
}

impl Fixture {
    /// Creates the cluster without the grain.
    pub(super) fn new() -> Self {
        let mut state = TestCluster::nodes(3);
        state.observed = Observed::from(state.now);
        state.wait(1000);
        for node in 1..=3 {
            state.report(node, BTreeMap::new());
        }
        let voters = [NodeId(1), NodeId(2), NodeId(3)].into();
        let raft =
            RaftStatus { leads: true, leader: Some(NodeId(1)), voters, ..RaftStatus::default() };
        Self { state, waiting: Vec::new(), raft }
    }

    pub(super) fn with_web() -> Self {
        let mut world = Self::new();
        let state = &mut world.state;
        state.now = at(0);
        state.grain(WEB, "web", 1, &[2, 3]);
        state.now = at(1000);
        state.cluster.grains.get_mut(&WEB).unwrap().spec.policy = Policy::standard_name();
        state.apply_ok(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
        let data = running().data.map(|data| DataReport { owner: false, ..data });
        let copy = GrainReport { run: None, copies: BTreeMap::new(), data, ..running() };
        for node in [2, 3] {
            state.report(node, BTreeMap::from([(WEB, copy.clone())]));
        }
        world.report_owner(running());
        world
    }

    /// Records a report of the owner at the current time.
    pub(super) fn report_owner(&mut self, web: GrainReport) {
        self.state.report(1, BTreeMap::from([(WEB, web)]));
    }

    pub(super) fn suspect(&mut self, node: u64, ticks: u32) {
        let (node, boot, last_contact) = (NodeId(node), BootId(1), at(0).wall);
        self.state.apply_ok(Command::SuspectNode { node, boot, last_contact });
        for tick in 1..=ticks {
            self.state.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
        }
    }

    pub(super) fn block(&mut self, subject: Subject, reason: BlockedReason) {
        self.waiting.push(Blocked { subject, reason });
    }

    /// Calls `f` with the input of the rules.
    pub(super) fn with_view_input<R>(&self, f: impl FnOnce(&ViewInput<'_>) -> R) -> R {
        let TestCluster { cluster, observed, now, .. } = &self.state;
        let held = by_subject(&self.waiting);
        let outlooks = &Default::default();
        f(&ViewInput { cluster, observed, held: &held, outlooks, raft: &self.raft, now: *now })
    }

    /// Returns the state and the conditions of `web`.
    pub(super) fn web(&self) -> (GrainState, Vec<Condition>) {
        let web = self.state.grain_state(WEB);
        self.with_view_input(|world| {
            let state = grain_state(world, web);
            (state, conditions(world, web, state))
        })
    }

    /// Checks the state and the conditions of `web`, one per line.
    #[track_caller]
    pub(super) fn check_web(&self, expected_state: GrainState, expected: Expect) {
        let line = |condition: &Condition| {
            let status = match condition.status {
                Some(true) => "yes",
                Some(false) => "no",
                None => "?",
            };
            format!("{} {status} {}: {}\n", condition.r#type, condition.reason, condition.message)
        };
        let (state, conditions) = self.web();
        assert_eq!(state, expected_state);
        expected.assert_eq(&conditions.iter().map(line).collect::<String>());
    }

    pub(super) fn cluster(&self) -> ClusterStatus {
        self.with_view_input(cluster_status)
    }

    /// Leaves out that this cluster has no backups.
    pub(super) fn notices(&self) -> Vec<String> {
        let all = self.with_view_input(notices).into_iter();
        all.filter(|it| it.code != scrap_schema::codes::FindingCode::NoBackups)
            .map(|it| it.message)
            .collect()
    }

    pub(super) fn reasons(&self) -> Vec<String> {
        self.cluster().reasons.into_iter().map(|it| it.message).collect()
    }

    /// Checks the health of the cluster and the reasons, one per line.
    #[track_caller]
    pub(super) fn check_cluster(&self, expected: Expect) {
        let status = self.cluster();
        let known = |it: Option<usize>| it.map_or_else(|| "?".to_owned(), |it| it.to_string());
        let (running, online) = (known(status.grains_running), known(status.nodes_online));
        let mut text = format!(
            "{:?}, {running}/{} running, {online}/{} online\n",
            status.health,
            status.grains_wanted,
            self.state.cluster.nodes.len()
        );
        for reason in status.reasons {
            text.push_str(&reason.message);
            text.push('\n');
        }
        expected.assert_eq(&text);
    }
}
