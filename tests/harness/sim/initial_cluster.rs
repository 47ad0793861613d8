//! Builds the cluster with which a scenario begins: machines, policies, and grains on their home nodes with their
//! copies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use scrap_decide::facts::freshness::Confirmed;
use scrap_decide::leader::lease::LeaseHolder;
use scrap_decide::state::cluster::{Cluster, Outcome};
use scrap_schema::command::{Command, GrainDefinition, NewNode};
use scrap_schema::id::{BootId, ClusterId, GrainId, Name, NodeId, OperationId, TemplateId};
use scrap_schema::node::{NodeFacts, NodeRole, PoolState, RuntimeKind};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{
    Adoption, Check, GrainNetwork, GrainSpec, Health, Labels, NetworkSpec, NodeSpec, Placement,
    Policy, Program, Resources, TcpCheck, Template, VolumeSpec, Workload,
};
use scrap_schema::time::BootTime;
use scrap_schema::timing::Timing;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use serde::Deserialize;

use super::fence_agents::FenceAgent;
use super::guard::{Pauses, SimSharedState};
use super::machine::{SimClock, SimMachine};
use super::network::addresses;
use super::updates::SimVersion;
use super::{STEP_MS, Sim, volumes};

/// Content of `world.toml`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct InitialCluster {
    /// Names of the machines. The first one forms the cluster.
    pub nodes: Vec<Name>,
    /// Machines that become members only with the command `join` of the script.
    pub later: Vec<Name>,
    /// Whether the log begins with the first entry, and not when all activity has ended.
    pub from_the_beginning: bool,
    /// Settings of single machines.
    pub node: BTreeMap<Name, NodeSetting>,
    /// Lease timeouts.
    pub timing: Timing,
    /// Policies in addition to the standard ones.
    pub policy: BTreeMap<Name, Policy>,
    /// Networks.
    pub network: BTreeMap<Name, NetworkSpec>,
    /// Templates, each with the machine that imports it.
    pub template: BTreeMap<Name, Name>,
    /// Grains.
    pub grain: BTreeMap<Name, GrainSetting>,
    /// Bytes per second between two machines.
    pub rate: Option<Bytes>,
    /// Shortest duration of a stream, whatever its size.
    pub stream: Option<Span>,
    /// Seed of the random numbers.
    pub seed: Option<u64>,
    /// Time until every node has applied an entry.
    pub apply: Option<Span>,
}

/// Settings of a machine.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSetting {
    /// Role of the node.
    pub role: NodeRole,
    /// Labels.
    pub labels: Labels,
    /// Main memory.
    pub memory: Option<Bytes>,
    /// Disk space for datasets.
    pub disk: Option<Bytes>,
    /// Runtimes in addition to `process`.
    pub runtimes: BTreeSet<RuntimeKind>,
    /// Networks that grains can have there as their second one.
    pub second_networks: BTreeSet<Name>,
    /// Behaviour of the fence agent that can cut its power.
    pub plug: Option<FenceAgent>,
    /// Whether it has no watchdog device that resets it when its guard hangs.
    pub no_watchdog: bool,
}

/// Settings of a grain.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GrainSetting {
    /// Node on which it runs at the beginning.
    pub home: Option<Name>,
    /// Nodes of its copies at the beginning. By default, its policy decides.
    pub replicas: Option<Vec<Name>>,
    /// Name of its policy.
    pub policy: Name,
    /// Labels.
    pub labels: Labels,
    /// Labels of grains that must not run on the same node.
    pub apart_from: Vec<Labels>,
    /// Main memory.
    pub memory: Option<Bytes>,
    /// Initial size of its data.
    pub size: Bytes,
    /// Size of one write. A grain receives ten writes per second.
    pub write: Bytes,
    /// Whether it is stopped.
    pub stopped: bool,
    /// Whether it receives no writes after the log has begun.
    pub quiet: bool,
    /// Template from which it is created.
    pub template: Template,
    /// Its network.
    pub network: Option<GrainNetwork>,
    /// Its second network.
    pub second_network: Option<GrainNetwork>,
    /// Time after a start in which failed health checks do not count.
    pub grace: Span,
    /// Whether it is a volume.
    pub volume: bool,
    /// Whether the volume adopts a dataset of its home that has a child.
    pub child: bool,
    /// The volumes that it writes to.
    pub mounts: Vec<Name>,
    /// Whether it needs the USB device, which is plugged into its home node at the beginning.
    pub stick: bool,
}

impl Default for GrainSetting {
    fn default() -> Self {
        Self {
            home: None,
            replicas: None,
            policy: "prompt".parse().unwrap(),
            labels: Labels::new(),
            apart_from: Vec::new(),
            memory: None,
            size: Bytes(10 << 20),
            write: Bytes(4 << 10),
            stopped: false,
            quiet: false,
            template: Template::Process,
            network: None,
            second_network: None,
            grace: Span::ZERO,
            volume: false,
            child: false,
            mounts: Vec::new(),
            stick: false,
        }
    }
}

impl GrainSetting {
    fn workload(&self, program: Program) -> Workload {
        let command = vec!["serve".to_owned()];
        match self.template.clone() {
            Template::Process => Workload::Process { command, program },
            Template::Named(template) => Workload::System { template, command, program },
            Template::Oci => Workload::Application {
                app: SimVersion { number: 1, is_broken: false }.app(),
                program,
            },
            Template::Volume => Workload::Volume { pool: None, adopt: None },
        }
    }

    /// Returns the definition of the grain, as in a manifest.
    #[must_use]
    pub fn text(&self, name: &Name) -> GrainDefinition {
        let resources =
            Resources { memory: self.memory.unwrap_or(Bytes(64 << 20)), ..Resources::default() };
        let program = Program {
            volumes: self.mounts.iter().map(|name| volumes::mount(name, &self.template)).collect(),
            devices: Vec::from_iter(self.stick.then(volumes::stick)),
            network: self.network.clone(),
            second_network: self.second_network.clone(),
            // The simulated machines run this check and report its result at once.
            health: Some(Health {
                every: Span::from_secs(1),
                grace: self.grace,
                ..Health::of(Check {
                    tcp: Some(TcpCheck { port: 80, restart: None }),
                    ..Check::default()
                })
            }),
            running: !self.stopped,
            ..Program::default()
        };
        let spec = GrainSpec {
            workload: self.workload(program),
            resources,
            policy: self.policy.clone(),
            placement: Placement {
                prefer: self.home.clone(),
                apart_from: self.apart_from.clone(),
                ..Placement::default()
            },
        };
        GrainDefinition {
            name: name.clone(),
            labels: self.labels.clone(),
            annotations: Labels::new(),
            spec: if self.volume {
                let adopt = self
                    .home
                    .clone()
                    .filter(|_| self.child)
                    .map(|node| Adoption { node, dataset: format!("tank/{name}") });
                VolumeSpec { size: None, adopt, ..VolumeSpec::from(&spec) }.into()
            } else {
                spec
            },
        }
    }
}

/// Returns a machine that runs but is not a member.
#[must_use]
pub fn machine(name: &Name, setting: &NodeSetting, apply: Span) -> SimMachine {
    SimMachine {
        id: NodeId(0),
        name: name.clone(),
        role: setting.role,
        labels: setting.labels.clone(),
        facts: facts(setting),
        up: true,
        daemon: true,
        boots: 1,
        boot: BootId(1),
        clock: SimClock { set_at: 0, set_to: 60_000, drift_ppm: 0 },
        cluster: Cluster::default(),
        logged_index: 0,
        apply_delay: apply.ms(),
        known_leader: None,
        known_term: 0,
        lease_holder: LeaseHolder::default(),
        extended: None::<BootTime>,
        next_renewal: 0,
        full: true,
        register: false,
        datasets: BTreeMap::new(),
        orphans: BTreeMap::new(),
        instances: BTreeMap::new(),
        runs: BTreeMap::new(),
        dirty: BTreeMap::new(),
        clean_since: BTreeMap::new(),
        missing: BTreeMap::new(),
        leased_since: None,
        node_starts: BTreeMap::new(),
        confirmed: Confirmed::default(),
        previous_run_end: None,
        discarded: BTreeSet::new(),
        copies: BTreeMap::new(),
        gates: <_>::default(),
        running_actions: Vec::new(),
        failed: BTreeMap::new(),
        leader_state: None,
        fence_agent: setting.plug,
        changed: true,
        planned_at: 0,
        never_ready: BTreeSet::new(),
        failing_health: BTreeMap::new(),
        failing_services: BTreeMap::new(),
        foreign_disk: 0,
        templates: BTreeMap::new(),
        pool: PoolState::Online,
        pauses: Pauses::default(),
        watchdog: !setting.no_watchdog,
        guard_state: SimSharedState::default(),
        reported_lease: None,
        next_registration: 0,
        registered: None,
        is_voter_off: false,
        daemon_start: BootId(1),
        wall_offset_ms: 0,
    }
}

fn facts(setting: &NodeSetting) -> NodeFacts {
    let system = setting.runtimes.iter().find_map(|kind| kind.runs_systems_of());
    NodeFacts {
        cpu: MilliCpu(4000),
        memory: setting.memory.unwrap_or(Bytes(4 << 30)),
        disk: setting.disk.unwrap_or(Bytes(100 << 30)),
        arch: "x86_64".to_owned(),
        os: system.unwrap_or("linux").to_owned(),
        runtimes: setting.runtimes.iter().copied().chain([RuntimeKind::Process]).collect(),
        network: system.map(|_| "lan0".to_owned()),
        second_networks: setting.second_networks.clone(),
        mac: None,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

impl InitialCluster {
    /// Builds the cluster and waits until all activity has ended. Then the log begins.
    ///
    /// # Errors
    /// The cluster does not reach the described state.
    pub fn build(&self, seed: u64) -> Result<Sim> {
        let apply = self.apply.unwrap_or(Span::from_ms(50));
        let names = self.nodes.iter().chain(&self.later);
        let machines = names.enumerate().map(|(at, name)| {
            let mut machine =
                machine(name, &self.node.get(name).cloned().unwrap_or_default(), apply);
            // Machines were switched on at different times.
            machine.clock.set_to += 1_000_000 * u64::try_from(at).unwrap();
            machine
        });
        let mut sim = Sim::new(machines.collect(), self.seed.unwrap_or(seed));
        sim.verbose = self.from_the_beginning;
        sim.rate = self.rate.map_or(sim.rate, |rate| rate.0);
        sim.stream_ms = self.stream.map_or(sim.stream_ms, Span::ms);
        sim.machines[0].id = NodeId(1);
        sim.make_leader(0);
        let node = sim.new_node(0);
        let cluster = ClusterId(1);
        sim.request(Command::FormCluster {
            first_id: None,
            cluster,
            name: "home".parse()?,
            timing: self.timing,
            node,
        })
        .context("the cluster could not be formed")?;
        for at in 1..self.nodes.len() {
            sim.join(at)?;
        }
        for (name, policy) in &self.policy {
            sim.request(Command::PutPolicy {
                name: name.clone(),
                if_index: None,
                policy: policy.clone(),
            });
        }
        for name in self.node.iter().filter(|(_, it)| it.plug.is_some()).map(|(name, _)| name) {
            let node = sim.node(name)?;
            let labels = sim.committed.nodes[&node].labels.clone();
            let spec = NodeSpec { fence: FenceAgent::spec(), ..NodeSpec::default() };
            sim.request(Command::UpdateNode { node, if_index: None, labels, spec });
        }
        if self.from_the_beginning {
            return Ok(sim);
        }
        for (name, network) in &self.network {
            let (name, network) = (name.clone(), network.clone());
            sim.request(Command::PutNetwork { name, if_index: None, network });
        }
        for (name, machine) in &self.template {
            sim.import(name, machine)?;
        }
        sim.run_until(3_000);
        if let Some(setting) = self.grain.values().find(|it| it.stick) {
            sim.plug(setting.home.as_ref());
        }
        let (volumes, grains): (Vec<_>, Vec<_>) = self.grain.iter().partition(|(_, it)| it.volume);
        for (name, setting) in volumes.into_iter().chain(grains) {
            sim.create(name, setting);
            if setting.child {
                sim.adopt_child(name)?;
            }
        }
        self.come_to_rest(&mut sim)?;
        sim.begin_log();
        Ok(sim)
    }

    /// Runs the simulation until all grains are on their home nodes and nothing changes any more.
    fn come_to_rest(&self, sim: &mut Sim) -> Result<()> {
        for _ in 0..120 * 1000 / STEP_MS {
            sim.step();
            if let Some(found) = sim.judge.violations.first() {
                bail!("while the initial cluster was built: {found}");
            }
            for (name, setting) in &self.grain {
                self.force_copies(sim, name, setting)?;
            }
            if sim.quiet_for() >= Span::from_secs(20) {
                break;
            }
        }
        for (name, setting) in &self.grain {
            let grain = sim
                .committed
                .grain_named(name)
                .context("a grain of `world.toml` does not exist")?;
            let home = grain.owner.map(|owner| sim.committed.node_name(owner));
            let is_there =
                setting.home.as_ref().is_none_or(|home_| Some(home_.to_string()) == home);
            if !is_there || grain.operation.is_some() {
                bail!("grain {name} does not run on its home node: {grain:?}");
            }
            let definition = GrainSetting { home: None, ..setting.clone() }.text(name);
            let (id, labels, annotations) = (grain.id, definition.labels, definition.annotations);
            sim.request(Command::UpdateGrain {
                grain: id,
                if_index: None,
                labels,
                annotations,
                spec: definition.spec,
            });
        }
        for _ in 0..20 {
            sim.step();
        }
        Ok(())
    }

    /// Sets the copies of a grain as `replicas` requires.
    fn force_copies(&self, sim: &mut Sim, name: &Name, setting: &GrainSetting) -> Result<()> {
        let Some(replicas) = &setting.replicas else { return Ok(()) };
        let mut standbys = BTreeSet::new();
        for replica in replicas {
            standbys.insert(sim.node(replica)?);
        }
        let Some(grain) = sim.committed.grain_named(name) else { return Ok(()) };
        if grain.owner.is_some() && grain.standbys != standbys {
            let (grain, epoch) = (grain.id, grain.epoch);
            sim.request(Command::SetStandbys { grain, epoch, standbys });
        }
        Ok(())
    }
}

impl Sim {
    fn new_node(&self, at: usize) -> NewNode {
        let machine = &self.machines[at];
        NewNode {
            name: machine.name.clone(),
            role: machine.role,
            labels: machine.labels.clone(),
            addresses: addresses(machine.name.as_str()),
            facts: machine.facts.clone(),
        }
    }

    /// Adds a machine to the cluster.
    ///
    /// # Errors
    /// The cluster rejects the machine.
    pub fn join(&mut self, at: usize) -> Result<()> {
        self.join_as(at, self.machines[at].name.clone())
    }

    /// Adds a machine under another name. The old node of the machine stays a member but never returns.
    pub(super) fn join_as(&mut self, at: usize, name: Name) -> Result<()> {
        let node = NewNode { name, ..self.new_node(at) };
        match self.request(Command::AddNode { node, token: None }) {
            Some(Outcome::Node { node }) => {
                self.machines[at].id = node;
                Ok(())
            }
            other => bail!("node {} did not join: {other:?}", self.machines[at].name),
        }
    }

    /// Imports a template of 100 MiB on a machine, for the operating system of that machine.
    ///
    /// # Errors
    /// The machine does not exist.
    pub fn import(&mut self, name: &Name, machine: &Name) -> Result<()> {
        let node = self.node(machine)?;
        let at = self.machine_of(node).context("no such machine")?;
        let (template, guid) =
            (TemplateId(self.next_id()), Guid(1_000_000 + u64::from(self.committed.index as u32)));
        self.machines[at].templates.insert(template, guid);
        self.request(Command::AddTemplate {
            template,
            name: name.clone(),
            guid,
            size: Bytes(100 << 20),
            arch: "x86_64".to_owned(),
            os: self.machines[at].facts.os.clone(),
            description: None,
            node,
        });
        Ok(())
    }

    /// Creates a grain.
    pub fn create(&mut self, name: &Name, setting: &GrainSetting) {
        let (grain, operation) = (GrainId(self.next_id()), OperationId(self.next_id()));
        self.sizes.insert(grain, (setting.size.0, setting.write.0));
        if setting.quiet {
            self.quiet.insert(grain);
        }
        self.request(Command::CreateGrain { grain, operation, definition: setting.text(name) });
    }

    /// Returns a node by its name.
    ///
    /// # Errors
    /// The node does not exist.
    pub fn node(&self, name: &Name) -> Result<NodeId> {
        Ok(self.committed.node_named(name).with_context(|| format!("no node {name}"))?.id)
    }
}
