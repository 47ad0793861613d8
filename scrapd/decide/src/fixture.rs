//! Small clusters for table tests, created only by `apply`. Every entry is checked: `apply` reports all changed rows, a
//! refusal changes nothing, and the state has no contradictions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scrap_schema::command::{AssignCause, Command, GrainDefinition, NewNode, Proposal};
use scrap_schema::id::{BootId, ClusterId, Epoch, GrainId, Name, NodeId, OperationId, TemplateId};
use scrap_schema::node::{
    Addresses, CopyReport, DataReport, GrainReport, NodeFacts, NodeRole, NodeUsage, PoolFacts,
    Renewal, RuntimeKind,
};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::app::App;
use scrap_schema::spec::{GrainSpec, Labels, Placement, Program, Resources, VolumeMount, Workload};
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu};
use serde_json::{Value, json};

use crate::apply::{Applied, apply};
use crate::facts::observed::Observed;
use crate::leader::PlannerInput;
use crate::state::check::check_invariants;
use crate::state::cluster::{Cluster, Grain, Key, Outcome};
use crate::state::refusal::Refusal;

/// The grain that most tests use.
pub(crate) const WEB: GrainId = GrainId(1);
pub(crate) const PHOTOS: GrainId = GrainId(2);

/// A cluster with the reports and the clocks of its leader.
#[derive(Debug, Clone)]
pub(crate) struct TestCluster {
    pub(crate) cluster: Cluster,
    pub(crate) observed: Observed,
    pub(crate) now: Now,
    /// The state of the storage that nodes report from now on.
    pub(crate) pools: BTreeMap<u64, PoolFacts>,
}

impl TestCluster {
    /// Adds the volume [`PHOTOS`], which [`WEB`] mounts, with the same owner, copies and policy.
    pub(crate) fn mount_photos(&mut self) {
        let web = self.cluster.grains.get_mut(&WEB).unwrap();
        let mut photos = web.clone();
        (photos.id, photos.name) = (PHOTOS, "photos".parse().unwrap());
        photos.spec.workload = Workload::Volume { pool: None, adopt: None };
        web.program_mut()
            .volumes
            .push(VolumeMount { name: Some(photos.name.clone()), ..VolumeMount::default() });
        self.cluster.names.insert(photos.name.clone(), PHOTOS);
        self.cluster.grains.insert(PHOTOS, photos);
    }

    /// Returns the input of the planners and of their previews.
    pub(crate) fn planner_input(&self) -> PlannerInput<'_> {
        PlannerInput { cluster: &self.cluster, observed: &self.observed, now: self.now }
    }

    /// Creates a cluster of online data nodes with the names n1, n2, …
    pub(crate) fn nodes(count: u64) -> Self {
        let mut world = Self {
            cluster: Cluster::default(),
            observed: Observed::default(),
            now: Now { boot: BootTime(1_000_000), wall: Timestamp(1_000_000_000) },
            pools: BTreeMap::new(),
        };
        for number in 1..=count {
            world.join(number, NodeRole::Data);
        }
        world
    }

    /// Adds a node and registers its daemon.
    pub(crate) fn join(&mut self, number: u64, role: NodeRole) {
        let node = new_node(number, role);
        let facts = node.facts.clone();
        let addresses = node.addresses.clone();
        let command = match number {
            1 => Command::FormCluster {
                first_id: None,
                cluster: ClusterId(1),
                name: "home".parse().unwrap(),
                timing: Timing::default(),
                node,
            },
            _ => Command::AddNode { node, token: None },
        };
        self.apply_ok(command);
        self.apply_ok(registration(NodeId(number), BootId(1), addresses, facts));
    }

    /// Adds a grain that answers on a node, with copies on other nodes.
    pub(crate) fn grain(&mut self, id: GrainId, name: &str, owner: u64, copies: &[u64]) {
        let operation = OperationId(id.0 + 1000);
        self.apply_ok(Command::CreateGrain { grain: id, operation, definition: text(name) });
        let (to, epoch) = (NodeId(owner), Epoch(0));
        self.apply_ok(Command::AssignGrain {
            grain: id,
            epoch,
            to,
            base: None,
            cause: AssignCause::Place,
        });
        let epoch = Epoch(1);
        self.apply_ok(Command::DatasetCreated { grain: id, epoch });
        self.apply_ok(Command::GrainStarted { grain: id, epoch, at: self.now.wall, seen: None });
        let standbys = copies.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        if !standbys.is_empty() {
            self.apply_ok(Command::SetStandbys { grain: id, epoch, standbys: standbys.clone() });
        }
        // The leader has received reports that the copies are in step.
        for node in standbys {
            let (snapshot, silent) = (None, false);
            self.apply_ok(Command::PinCopyBase { grain: id, epoch, node, snapshot, silent });
        }
        let summary = Default::default();
        let (failed, cancelled) = (false, false);
        self.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
    }

    /// Creates three nodes and the grain [`WEB`] on n1, with copies on the given nodes.
    pub(crate) fn web(copies: &[u64]) -> Self {
        let mut world = Self::nodes(3);
        world.grain(WEB, "web", 1, copies);
        world
    }

    pub(crate) fn grain_state(&self, id: GrainId) -> &Grain {
        self.cluster.grains.get(&id).unwrap()
    }

    /// Applies a command and checks its effects.
    pub(crate) fn try_apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        self.propose(Proposal::own(self.now.wall, command)).outcome
    }

    /// Applies a proposal, checks its effects, and returns everything that `apply` reports.
    pub(crate) fn propose(&mut self, proposal: Proposal) -> Applied {
        let before = self.cluster.clone();
        let index = before.index + 1;
        let applied = apply(&mut self.cluster, index, &proposal);
        let (was, is) = (rows(&before), rows(&self.cluster));
        let changed = was.keys().chain(is.keys()).filter(|key| was.get(key) != is.get(key));
        for key in changed {
            assert!(
                applied.changed_rows.contains(key),
                "{key:?} has changed but is not in `changed_rows`"
            );
        }
        if applied.outcome.is_err() && proposal.key.is_none() && proposal.by.is_none() {
            assert!(
                applied.changed_rows.is_empty(),
                "a refused command has changed {:?}",
                applied.changed_rows
            );
            assert!(
                applied.events.is_empty(),
                "a refused command has emitted {:?}",
                applied.events
            );
        }
        assert_eq!(check_invariants(&self.cluster), Vec::new(), "after {:?}", proposal.command);
        let mut derived = self.cluster.clone();
        derived.derive();
        assert_eq!(derived.names, self.cluster.names, "after {:?}", proposal.command);
        applied
    }

    /// Applies a command that must succeed.
    pub(crate) fn apply_ok(&mut self, command: Command) -> Outcome {
        let words = format!("{command:?}");
        match self.try_apply(command) {
            Ok(outcome) => outcome,
            Err(refusal) => panic!("{words}: {refusal}"),
        }
    }

    /// Applies a command that must be refused, and returns the refusal.
    pub(crate) fn apply_refused(&mut self, command: Command) -> Refusal {
        let words = format!("{command:?}");
        match self.try_apply(command) {
            Ok(outcome) => panic!("{words}: {outcome:?}"),
            Err(refusal) => refusal,
        }
    }

    /// Starts an operation.
    pub(crate) fn begin(&mut self, work: Work) -> OperationId {
        let operation = OperationId(5000 + u128::from(self.cluster.index));
        self.apply_ok(Command::StartOperation { operation, work, definition: None });
        operation
    }

    /// Makes a node unresponsive and ends its countdown.
    pub(crate) fn fence(&mut self, number: u64) {
        let (node, boot) = (NodeId(number), BootId(1));
        self.apply_ok(Command::SuspectNode { node, boot, last_contact: self.now.wall });
        for tick in 1..=Timing::default().ticks {
            self.apply_ok(Command::AdvanceFenceCountdown { node, boot, tick });
        }
        self.apply_ok(Command::FenceNode { node, boot });
    }

    /// Records a renewal of a node with its reports.
    pub(crate) fn report(&mut self, number: u64, reports: BTreeMap<GrainId, GrainReport>) {
        let present = self.cluster.nodes.get(&NodeId(number)).and_then(|node| node.boot);
        let renewal = Renewal {
            node: NodeId(number),
            boot: present.unwrap_or(BootId(1)),
            term: None,
            sent: self.now.boot,
            wall: self.now.wall,
            usage: NodeUsage::default(),
            pool: self.pools.get(&number).cloned(),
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
            grains: reports.into_iter().map(|(grain, report)| (grain, Some(report))).collect(),
        };
        self.observed.record_renewal(&renewal, present, self.now);
    }

    /// Advances both clocks.
    pub(crate) fn wait(&mut self, ms: u64) {
        self.now.boot = BootTime(self.now.boot.0 + ms);
        self.now.wall = Timestamp(self.now.wall.0 + i64::try_from(ms).unwrap());
    }
}

/// Returns all rows in the form in which the store writes them.
pub(crate) fn rows(cluster: &Cluster) -> BTreeMap<Key, Value> {
    let row = |key: &Key| match key {
        Key::Identity => json!(cluster.identity),
        Key::Node(id) => json!(cluster.nodes.get(id)),
        Key::Policy(name) => json!(cluster.policies.get(name)),
        Key::Object(key) => json!(cluster.objects.get(key)),
        Key::Network(name) => json!(cluster.networks.get(name)),
        Key::Template(id) => json!(cluster.templates.get(id)),
        Key::RemovedTemplate(id) => json!(cluster.removed_templates.contains(id)),
        Key::Grain(id) => json!(cluster.grains.get(id)),
        Key::Purged(id) => json!(cluster.purged.contains(id)),
        Key::Operation(id) => json!(cluster.operations.get(id)),
        Key::Orphan(key) => json!(cluster.orphans.get(key)),
        Key::Outages(id) => json!(cluster.outages.get(id).map(Arc::as_ref)),
        Key::Token(name) => json!(cluster.tokens.get(name)),
        Key::Secret(name) => json!(cluster.secrets.get(name)),
        Key::Target(name) => json!(cluster.targets.get(name)),
        Key::Series(key) => json!(cluster.series.get(key).map(Arc::as_ref)),
        Key::Idempotency(key) => json!(cluster.idempotency_cache.get(key)),
        Key::Audit(kind, index, place) => json!(cluster.audited(*kind, (*index, *place))),
        Key::Event(index, place) => json!(cluster.events.get(&(*index, *place)).map(Arc::as_ref)),
    };
    cluster.keys().into_iter().map(|key| (key.clone(), row(&key))).collect()
}

pub(crate) fn new_node(number: u64, role: NodeRole) -> NewNode {
    NewNode {
        name: format!("n{number}").parse().unwrap(),
        role,
        labels: Labels::new(),
        addresses: Addresses { api: format!("n{number}:7272"), peer: format!("n{number}:7273") },
        facts: NodeFacts {
            cpu: MilliCpu(4000),
            memory: Bytes(4 << 30),
            disk: Bytes(100 << 30),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            runtimes: BTreeSet::from([RuntimeKind::Process]),
            network: None,
            second_networks: BTreeSet::new(),
            mac: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        },
    }
}

/// Returns a system container that is cloned from this template.
pub(crate) fn system_of(template: &str) -> Workload {
    let (template, command) = (template.parse().unwrap(), vec!["serve".to_owned()]);
    Workload::System { template, command, program: Program::default() }
}

pub(crate) fn process(command: &str) -> Workload {
    Workload::Process { command: vec![command.to_owned()], program: Program::default() }
}

pub(crate) fn application(app: App) -> Workload {
    Workload::Application { app, program: Program::default() }
}

/// Replaces the workload, and keeps the settings of the program.
pub(crate) fn set_workload(spec: &mut GrainSpec, workload: Workload) {
    let program = spec.program().clone();
    spec.workload = workload;
    *spec.program_mut().unwrap() = program;
}

impl Grain {
    pub(crate) fn program_mut(&mut self) -> &mut Program {
        self.spec.program_mut().unwrap()
    }
}

pub(crate) fn text(name: &str) -> GrainDefinition {
    let spec = GrainSpec {
        workload: process("serve"),
        resources: Resources::default(),
        policy: "prompt".parse().unwrap(),
        placement: Placement::default(),
    };
    let name: Name = name.parse().unwrap();
    GrainDefinition { name, labels: Labels::new(), annotations: Labels::new(), spec }
}

/// Returns the registration of a daemon without a guard.
pub(crate) fn registration(
    node: NodeId,
    boot: BootId,
    addresses: Addresses,
    facts: NodeFacts,
) -> Command {
    let (seal, again, seen) = (None, false, None);
    Command::RegisterNode { node, boot, addresses, facts, seal, again, seen }
}

/// Parses a snapshot. `e.s` is a replication snapshot with epoch e and sequence number s, `e.s!` one of a user, and
/// `e.s#` the last state for operation 1. The guid is 100 · e + s. The snapshot was taken at second 1,000,000 + s.
pub(crate) fn snapshot(text: &str) -> Snapshot {
    let bare = text.trim_end_matches(['!', '#']);
    let (epoch, seq) = bare.split_once('.').unwrap();
    let (epoch, seq): (u64, u64) = (epoch.parse().unwrap(), seq.parse().unwrap());
    let purpose = match text.chars().last() {
        Some('!') => Purpose::User("kept".parse().unwrap()),
        Some('#') => Purpose::Final(OperationId(1)),
        Some(_) | None => Purpose::Replication,
    };
    Snapshot {
        name: SnapshotName { epoch: Epoch(epoch), seq, purpose },
        guid: Guid(100 * epoch + seq),
        created: Timestamp(1_000_000_000 + 1000 * i64::try_from(seq).unwrap()),
    }
}

/// Parses several snapshots, oldest first.
pub(crate) fn line(text: &str) -> Vec<Snapshot> {
    text.split_whitespace().map(snapshot).collect()
}

/// Returns the report of a copy that ends at a snapshot.
pub(crate) fn copy(head: &str) -> GrainReport {
    data(head, false, Epoch(1))
}

/// Returns the report of a dataset.
pub(crate) fn data(head: &str, owner: bool, epoch: Epoch) -> GrainReport {
    let head = Some(snapshot(head));
    let (used, dirty) = (Bytes(0), Bytes(0));
    let data = DataReport { owner, epoch, head, used, live: None, dirty, current_to: None };
    GrainReport {
        restored: None,
        data: Some(data),
        run: None,
        copies: BTreeMap::new(),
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

/// Returns the report of an owner about a copy.
pub(crate) fn copy_seen(common: &str, current_to: Timestamp, pending: u64) -> CopyReport {
    CopyReport {
        common: Some(snapshot(common).guid),
        current_to: Some(current_to),
        pending: Bytes(pending),
        sending: None,
        rate: Bytes(0),
        rounds: 1,
        problem: None,
    }
}

/// Returns the command that adds a template, which node 1 has.
pub(crate) fn add_template(template: TemplateId, name: &str) -> Command {
    Command::AddTemplate {
        template,
        name: name.parse().unwrap(),
        guid: Guid(70),
        size: Bytes(1),
        arch: "x86_64".to_owned(),
        os: "linux".to_owned(),
        description: None,
        node: NodeId(1),
    }
}
