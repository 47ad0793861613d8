//! Fixture for the tests of views: a cluster of three nodes with one grain.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::apply::apply;
use scrap_decide::explain::health::{RaftStatus, by_subject};
use scrap_decide::facts::observed::Observed;
use scrap_decide::leader::Blocked;
use scrap_decide::state::cluster::{Cluster, Grain, Outcome};
use scrap_schema::command::{AssignCause, Command, GrainDefinition, NewNode, Proposal};
use scrap_schema::id::{BootId, ClusterId, Epoch, GrainId, NodeId, OperationId};
use scrap_schema::node::{
    Addresses, CopyReport, DataReport, GrainReport, NodeFacts, NodeRole, NodeUsage, Renewal,
    RunReport, RuntimeKind,
};
use scrap_schema::operation::Summary;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::{GrainSpec, Labels};
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu};

use super::super::*;

pub(super) const WEB: GrainId = GrainId(7);
pub(super) const CREATE: OperationId = OperationId(70);
pub(super) const MOVE: OperationId = OperationId(71);
pub(super) const START: i64 = 1_700_000_000_000;

/// Three nodes `n1` to `n3`, one second after the start. `n1` leads and runs `web`, the others have copies of it.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) observed: Observed,
    pub(super) waiting: Vec<Blocked>,
    pub(super) raft: RaftStatus,
    pub(super) now: Now,
}

pub(super) fn at(ms: u64) -> Now {
    Now { boot: BootTime(ms), wall: Timestamp(START + i64::try_from(ms).unwrap()) }
}

pub(super) fn snapshot(seq: u64) -> Snapshot {
    let name = SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication };
    Snapshot { name, guid: Guid(seq), created: Timestamp(START) }
}

pub(super) fn new_node(name: &str) -> NewNode {
    let facts = NodeFacts {
        cpu: MilliCpu(4000),
        memory: Bytes(8 << 30),
        disk: Bytes(100 << 30),
        arch: "x86_64".into(),
        os: "linux".into(),
        runtimes: [RuntimeKind::Process].into(),
        network: None,
        second_networks: BTreeSet::new(),
        mac: None,
        version: env!("CARGO_PKG_VERSION").into(),
    };
    let addresses = Addresses { api: format!("{name}:1"), peer: format!("{name}:2") };
    let (role, labels) = (NodeRole::Data, Labels::new());
    NewNode { name: name.parse().unwrap(), role, labels, addresses, facts }
}

pub(super) fn copy(current_to: u64) -> CopyReport {
    CopyReport {
        common: Some(Guid(5)),
        current_to: Some(at(current_to).wall),
        pending: Bytes(0),
        sending: None,
        rate: Bytes(100 << 20),
        rounds: 1,
        problem: None,
    }
}

pub(super) fn running() -> GrainReport {
    GrainReport {
        restored: None,
        data: Some(DataReport {
            owner: true,
            epoch: Epoch(1),
            head: Some(snapshot(5)),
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
    pub(super) fn new() -> Self {
        let raft = RaftStatus {
            leads: true,
            leader: Some(NodeId(1)),
            voters: [NodeId(1), NodeId(2), NodeId(3)].into(),
            ..RaftStatus::default()
        };
        let (cluster, observed) = (Cluster::default(), Observed::from(at(0)));
        let mut input = Self { cluster, observed, waiting: Vec::new(), raft, now: at(1000) };
        let (name, timing) = ("attic".parse().unwrap(), Timing::default());
        input.run(Command::FormCluster {
            first_id: None,
            cluster: ClusterId(1),
            name,
            timing,
            node: new_node("n1"),
        });
        for name in ["n2", "n3"] {
            input.run(Command::AddNode { node: new_node(name), token: None });
        }
        for node in 1..=3 {
            input.register(NodeId(node));
            input.report_node(node, BTreeMap::new());
        }
        input
    }

    pub(super) fn with_web() -> Self {
        let mut input = Self::new();
        let spec = serde_json::from_value::<GrainSpec>(serde_json::json!({
            "command": ["web"], "health": {"tcp": {"port": 80}}, "protect": "standard",
        }));
        let definition = GrainDefinition {
            name: "web".parse().unwrap(),
            labels: Labels::new(),
            annotations: Labels::new(),
            spec: spec.unwrap(),
        };
        input.run(Command::CreateGrain { grain: WEB, operation: CREATE, definition });
        let (to, cause) = (NodeId(1), AssignCause::Place);
        input.run(Command::AssignGrain { grain: WEB, epoch: Epoch(0), to, base: None, cause });
        let standbys: BTreeSet<_> = [NodeId(2), NodeId(3)].into();
        input.run(Command::SetStandbys { grain: WEB, epoch: Epoch(1), standbys });
        input.run(Command::DatasetCreated { grain: WEB, epoch: Epoch(1) });
        input.run(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
        // Both copies are in step.
        input.cluster.grains.get_mut(&WEB).unwrap().pinned_copy_bases.clear();
        input.run(Command::GrainStarted {
            grain: WEB,
            epoch: Epoch(1),
            at: Timestamp(START),
            seen: None,
        });
        let summary =
            Summary { message: "grain web is running on node n1".into(), ..Summary::default() };
        let (failed, cancelled) = (false, false);
        input.run(Command::FinishOperation { operation: CREATE, failed, cancelled, summary });
        input.report_owner(running());
        let data = running().data.map(|data| DataReport { owner: false, ..data });
        let copy = GrainReport { run: None, copies: BTreeMap::new(), data, ..running() };
        for node in [2, 3] {
            input.report_node(node, BTreeMap::from([(WEB, Some(copy.clone()))]));
        }
        input
    }

    #[track_caller]
    pub(super) fn run(&mut self, command: Command) -> Outcome {
        let index = self.cluster.index + 1;
        let proposal = Proposal::own(Timestamp(START), command);
        apply(&mut self.cluster, index, &proposal).outcome.unwrap()
    }

    pub(super) fn register(&mut self, node: NodeId) {
        let member = &self.cluster.nodes[&node];
        let (addresses, facts) = (member.addresses.clone(), member.facts.clone());
        self.run(Command::RegisterNode {
            node,
            boot: BootId(node.0),
            addresses,
            facts,
            seal: None,
            again: false,
            seen: None,
        });
    }

    /// Records a report of the owner at the current time.
    pub(super) fn report_owner(&mut self, web: GrainReport) {
        self.report_node(1, BTreeMap::from([(WEB, Some(web))]));
    }

    /// Records a report of a node at the current time.
    pub(super) fn report_node(
        &mut self,
        node: u64,
        grains: BTreeMap<GrainId, Option<GrainReport>>,
    ) {
        let renewal = Renewal {
            node: NodeId(node),
            boot: BootId(node),
            term: None,
            sent: self.now.boot,
            wall: self.now.wall,
            usage: NodeUsage { cpu: MilliCpu(100), memory: Bytes(1 << 30), disk: Bytes(1 << 30) },
            pool: None,
            disks: None,
            encryption: None,
            pools: [].into(),
            network: Vec::new(),
            runtime: None,
            limits: None,
            apps: None,
            sync: None,
            previous_run_end: None,
            orphans: None,
            full: true,
            grains,
        };
        self.observed.record_renewal(&renewal, Some(renewal.boot), self.now);
    }

    /// Calls `f` with the input of views, as handlers do.
    pub(super) fn with_view_input<R>(&self, f: impl FnOnce(&ViewInput<'_>) -> R) -> R {
        let Self { cluster, observed, waiting, raft, now } = self;
        let outlooks = &Default::default();
        f(&ViewInput { cluster, observed, held: &by_subject(waiting), outlooks, raft, now: *now })
    }

    pub(super) fn web(&self) -> &Grain {
        &self.cluster.grains[&WEB]
    }
}
