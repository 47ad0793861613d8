//! Measures one call of `plan_cluster` for 1 000 nodes and 10 000 grains, and one call of `plan_node` for 200 grains.
//!
//! `cargo run --release -p scrap-tests --example plan_cluster`

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant};

use scrap_decide::facts::observed::{NodeReport, Observed};
use scrap_decide::leader::lease::Lease;
use scrap_decide::leader::plan_cluster;
use scrap_decide::node::{
    CopyFacts, DataFacts, DatasetRole, Dirty, HostFacts, RunFacts, plan_node,
};
use scrap_decide::state::cluster::{
    Cluster, EpochRejection, Grain, Identity, Liveness, Node, OwnerEpoch, PolicyState, Stage,
};
use scrap_schema::id::{BootId, ClusterId, Epoch, GrainId, NodeId};
use scrap_schema::node::{
    CopyReport, DataReport, GrainReport, MigrationFacts, NodeFacts, NodeRole, NodeUsage,
    RuntimeKind,
};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::{
    GrainSpec, Labels, NodeSpec, Placement, Policy, Program, Resources, Workload,
};
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use scrap_tests::sim::network::addresses;

const NODES: u64 = 1_000;
const GRAINS: u64 = 10_000;
const NOW: Now = Now { boot: BootTime(10_000_000), wall: Timestamp(1_767_225_600_000) };

fn main() {
    let mut out = std::io::stdout().lock();
    let mut print_time = |function: &str, time: Duration, count: usize| {
        let _ = writeln!(out, "{:>9.2} ms  {function} ({count})", time.as_secs_f64() * 1000.0);
    };
    let (cluster, observed) = world();
    measure("lead: everything settled and protected", &cluster, &observed, &mut print_time);

    let mut dead = cluster.clone();
    for node in dead.nodes.values_mut().take(100) {
        node.liveness = Liveness::Fenced { last_contact: Timestamp(NOW.wall.0 - 200_000) };
    }
    measure("lead: 100 nodes fenced, their grains fail over", &dead, &observed, &mut print_time);

    let mut thin = cluster.clone();
    for grain in thin.grains.values_mut() {
        grain.standbys.pop_last();
    }
    measure("lead: every grain lacks a copy", &thin, &observed, &mut print_time);

    let mut full = thin.clone();
    full.nodes.values_mut().for_each(|node| node.facts.disk = Bytes(0));
    measure(
        "lead: every grain lacks a copy and there is no room",
        &full,
        &observed,
        &mut print_time,
    );

    let mut fresh = cluster.clone();
    for grain in fresh.grains.values_mut().take(1_000) {
        grain.owner = None;
        grain.epoch = Epoch(0);
        grain.epoch_history.clear();
        grain.standbys.clear();
        grain.has_dataset = false;
        grain.stage = Stage::Unplaced;
    }
    measure("lead: 1 000 new grains", &fresh, &observed, &mut print_time);

    let (me, cluster, host) = node();
    let (time, count) = fastest_run(|| plan_node(me, &cluster, &host, NOW).len());
    print_time("obey: 200 grains at rest", time, count);
}

fn measure(
    function: &str,
    cluster: &Cluster,
    observed: &Observed,
    print_time: &mut impl FnMut(&str, Duration, usize),
) {
    let mut observed = observed.clone();
    observed.refresh(cluster, NOW);
    let (time, count) = fastest_run(|| plan_cluster(cluster, &observed, NOW).commands.len());
    print_time(function, time, count);
}

/// Returns the shortest of five runs.
fn fastest_run(mut work: impl FnMut() -> usize) -> (Duration, usize) {
    let runs = (0..5).map(|_| {
        let begun = Instant::now();
        let count = work();
        (begun.elapsed(), count)
    });
    runs.min().unwrap_or_default()
}

fn world() -> (Cluster, Observed) {
    let identity = Some(Identity {
        recovery_key: None,
        first_id: None,
        origin: None,
        id: ClusterId(1),
        name: name("big"),
        timing: Timing::default(),
        timing_change: None,
        next_node: NODES + 1,
        formed: NOW.wall,
        disarmed: None,
        generation: 0,
        leases: 0,
    });
    let mut cluster = Cluster { identity, ..Cluster::default() };
    let mut policy = Policy::standard();
    policy.failover.max_data_loss = Span::from_secs(3600);
    cluster.policies.insert(Policy::standard_name(), PolicyState { policy, modified: 1 });
    for id in 1..=NODES {
        cluster.nodes.insert(NodeId(id), member(id));
    }
    for id in 0..GRAINS {
        let grain = grain(id, id % NODES + 1, &[(id + 101) % NODES + 1, (id + 307) % NODES + 1]);
        cluster.grains.insert(grain.id, grain);
    }
    cluster.derive();
    let mut observed = Observed::default();
    for id in 1..=NODES {
        observed.nodes.insert(NodeId(id), node_report());
    }
    for grain in cluster.grains.values() {
        for node in grain.standbys.iter().copied().chain(grain.owner) {
            let owner = grain.owner == Some(node);
            let standbys = grain.standbys.iter().filter(|_| owner);
            let copies = standbys.map(|standby| (*standby, copy())).collect();
            if let Some(node_report) = observed.nodes.get_mut(&node) {
                node_report.grains.insert(grain.id, report(owner, copies));
            }
        }
    }
    (cluster, observed)
}

fn name(text: &str) -> scrap_schema::id::Name {
    text.parse().unwrap_or_else(|_| unreachable!("a valid name"))
}

fn member(id: u64) -> Node {
    Node {
        id: NodeId(id),
        name: name(&format!("n{id}")),
        joined_as: None,
        role: NodeRole::Data,
        labels: Labels::from([("zone".to_owned(), format!("z{}", id % 10))]),
        spec: NodeSpec::default(),
        worker: false,
        addresses: addresses(&format!("n{id}")),
        facts: NodeFacts {
            cpu: MilliCpu(16_000),
            memory: Bytes(64 << 30),
            disk: Bytes(4 << 40),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            runtimes: BTreeSet::from([RuntimeKind::Process]),
            network: None,
            second_networks: BTreeSet::new(),
            mac: None,
            version: "0.1.0".to_owned(),
        },
        boot: Some(BootId(1)),
        seal: None,
        liveness: Liveness::Online,
        off: None,
        disarmed: None,
        generation: 0,
        registered: 1,
        since: 1,
        cold_start_since: None,
        drain: None,
        battery: None,
        battery_drain: None,
        lost_leases: None,
        offer: Default::default(),
        offer_changed: None,
        modified: 1,
        created: NOW.wall,
    }
}

fn grain(id: u64, owner: u64, standbys: &[u64]) -> Grain {
    Grain {
        former_volumes: Default::default(),
        children: Vec::new(),
        moves_with: None,
        app: Default::default(),
        backups: Default::default(),
        id: GrainId(u128::from(id) + 1),
        name: name(&format!("g{id}")),
        former_names: BTreeSet::new(),
        labels: Labels::from([("app".to_owned(), format!("a{id}"))]),
        annotations: Labels::new(),
        spec: spec(id),
        generation: 1,
        created: NOW.wall,
        modified: 1,
        epoch: Epoch(1),
        owner: Some(NodeId(owner)),
        stage: Stage::Stable,
        standbys: standbys.iter().copied().map(NodeId).collect(),
        pinned_copy_bases: Default::default(),
        sync: <_>::default(),
        child_datasets: Default::default(),
        has_dataset: true,
        armed: true,
        epoch_rejection: EpochRejection::No,
        started: Some(NOW.wall),
        operation: None,
        rolled_back_by: None,
        needs_restart: false,
        epoch_history: vec![OwnerEpoch::new(Epoch(1), NodeId(owner), None)],
        snapshots: Vec::new(),
        removed_snapshots: Vec::new(),
        last_failover: None,
        trashed_until: None,
        template: None,
        address: None,
        address6: None,
        second_addresses: Default::default(),
        mac: None,
        ids: None,
        health_error: None,
        health_restart: None,
        maintenance: None,
        suspended: None,
        size: Default::default(),
        changed_at: 0,
    }
}

fn spec(id: u64) -> GrainSpec {
    // One grain in a hundred must not run on the node of another grain.
    let apart = Labels::from([("app".to_owned(), format!("a{}", id + 1))]);
    let apart_from = if id.is_multiple_of(100) { vec![apart] } else { Vec::new() };
    GrainSpec {
        workload: Workload::Process {
            command: vec!["serve".to_owned()],
            program: Program::default(),
        },
        resources: Resources::default(),
        policy: Policy::standard_name(),
        placement: Placement { apart_from, ..Placement::default() },
    }
}

fn snapshot(seq: u64) -> Snapshot {
    let name = SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication };
    let created = Timestamp(NOW.wall.0 - 5_000);
    Snapshot { name, guid: Guid(seq), created }
}

fn node_report() -> NodeReport {
    NodeReport {
        boot: BootId(1),
        last: NOW.boot,
        sent: NOW.boot,
        wall: NOW.wall,
        received: NOW.wall,
        usage: NodeUsage::default(),
        pool: None,
        disks: Vec::new(),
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
        grains: BTreeMap::new(),
    }
}

fn report(owner: bool, copies: BTreeMap<NodeId, CopyReport>) -> GrainReport {
    let (head, epoch) = (Some(snapshot(9)), Epoch(1));
    let (used, dirty) = (Bytes(1 << 20), Bytes(0));
    let data = DataReport { owner, epoch, head, used, live: None, dirty, current_to: None };
    let (data, migration) = (Some(data), MigrationFacts::default());
    GrainReport {
        data,
        run: None,
        restored: None,
        copies,
        problem: None,
        killed: false,
        start_fails: false,
        egress_drops: None,
        routes: Default::default(),
        tunnel: None,
        sync: None,
        migration,
    }
}

fn copy() -> CopyReport {
    CopyReport {
        common: Some(Guid(9)),
        current_to: Some(NOW.wall),
        pending: Bytes(0),
        sending: None,
        rate: Bytes(100 << 20),
        rounds: 9,
        problem: None,
    }
}

/// Returns a node with 200 of all grains. It owns 100 of them and has copies of the others.
fn node() -> (NodeId, Cluster, HostFacts) {
    let (mut cluster, _) = world();
    for (at, grain) in cluster.grains.values_mut().take(200).enumerate() {
        let (owner, other) = if at % 2 == 0 { (1, 2) } else { (2, 1) };
        *grain = Grain {
            owner: Some(NodeId(owner)),
            standbys: BTreeSet::from([NodeId(other)]),
            epoch_history: vec![OwnerEpoch::new(Epoch(1), NodeId(owner), None)],
            ..grain.clone()
        };
    }
    for grain in cluster.grains.values_mut().skip(200) {
        grain.standbys.remove(&NodeId(1));
        if grain.owner == Some(NodeId(1)) {
            grain.owner = Some(NodeId(3));
        }
    }
    let lease = Lease { granted: Some(NOW.boot) };
    let mut host = HostFacts { lease, extended: Some(BootTime(u64::MAX)), ..HostFacts::default() };
    let snapshots: Vec<Snapshot> = (1..10).map(snapshot).collect();
    let dirty = Some(Dirty { bytes: Bytes(0), at: NOW.wall, probed: NOW.boot });
    for grain in cluster.grains.values().take(200) {
        let owner = grain.owner == Some(NodeId(1));
        let data = DataFacts {
            role: if owner { DatasetRole::Owner } else { DatasetRole::Standby },
            epoch: Epoch(1),
            snapshots: snapshots.clone(),
            bookmarks: Vec::new(),
            held: BTreeMap::new(),
            used: Bytes(1 << 20),
            live: Bytes(1 << 20),
            dirty,
            restored: None,
            described: 1,
        };
        host.data.insert(grain.id, data);
        if owner {
            let run = RunFacts {
                epoch: Epoch(1),
                alive: true,
                up: true,
                armed: true,
                ready: Some(NOW.wall),
                ..RunFacts::default()
            };
            host.runs.insert(grain.id, run);
            let known = snapshots.iter().map(|snapshot| snapshot.guid).collect();
            host.copies.insert(
                (grain.id, NodeId(2)),
                CopyFacts { snapshots: Some(known), ..CopyFacts::default() },
            );
        }
    }
    (NodeId(1), cluster, host)
}
