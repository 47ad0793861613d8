//! Simulates a cluster on a virtual clock. `plan_cluster`, `apply`, `plan_node` and `check_invariants` are the
//! production code, everything else is simulated. Never uses tokio, threads or real time: the same seed gives the same
//! run. After every step [`judge`] checks the invariants.

pub mod action_text;
mod backups;
pub mod battery_commands;
mod counterfactuals;
pub mod disk;
pub mod entries;
mod entry_rules;
pub mod execute;
pub mod fault_commands;
pub mod faults;
pub mod fence_agents;
pub mod forged_entries;
mod gates;
pub mod guard;
pub mod initial_cluster;
pub mod invariants;
pub mod judge;
pub mod leader;
pub mod log;
pub mod machine;
pub mod name_commands;
pub mod network;
pub mod node_action_rules;
pub mod orphans;
pub mod random;
pub mod recover;
mod rows;
pub mod rules;
pub mod runtime;
pub mod scenario;
pub mod script;
mod script_words;
pub mod streams;
pub mod trace;
mod updates;
mod volumes;
mod without_voter;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::mutant::{self, Mutant};
use scrap_decide::node::{HostAction, plan_node};
use scrap_decide::state::check::check_invariants;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::event::Event;
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::time::BootTime;

use fence_agents::FencingRun;
use judge::Judge;
use machine::SimMachine;
use network::{InTransit, NetworkConditions};
use trace::SimTrace;

use crate::random::Random;

/// Length of a step in milliseconds.
pub const STEP_MS: u64 = 50;
/// Interval between two writes of a client.
const WRITE_EVERY_MS: u64 = 100;
/// Interval after which a node plans again even if nothing has changed.
const AGENT_INTERVAL_MS: u64 = 500;

/// The simulated cluster.
#[derive(Debug)]
pub struct Sim {
    /// Simulated time in milliseconds.
    pub now: u64,
    /// All machines. The first one forms the cluster. Methods get the index of a machine in this list as `at`.
    pub machines: Vec<SimMachine>,
    /// Replicated state after all committed entries.
    pub committed: Cluster,
    /// Violated invariants, and the ledger of all client writes.
    pub judge: Judge,
    /// Counters and hash of the run.
    pub trace: SimTrace,
    /// Log of the run, as an operator would see it.
    pub lines: Vec<String>,
    /// Whether lines are added to the log.
    pub verbose: bool,
    /// Whether `plan_node` is also called with changed facts, and `apply` with forged entries, see `counterfactuals`
    /// and [`forged_entries`].
    pub probes: bool,
    /// Whether clients write.
    pub clients: bool,
    /// Initial size of the data of each grain, and size of one write, in bytes.
    pub sizes: BTreeMap<GrainId, (u64, u64)>,
    /// Grains that receive no writes after the log has begun.
    pub quiet: BTreeSet<GrainId>,
    /// Time that a grain takes to stop in milliseconds, if it is not the default.
    pub slow_stops: BTreeMap<GrainId, u64>,
    /// Whether every stream is logged, not only the first one to a copy and the first one after a failure.
    pub log_all_streams: bool,
    /// Bytes per second between two machines.
    pub rate: u64,
    /// Shortest duration of a stream in milliseconds, whatever its size.
    pub stream_ms: u64,
    /// Delays, losses and duplicates of messages.
    pub network_conditions: NetworkConditions,
    /// Time from the deadline of an instance until it is killed, in milliseconds.
    pub kill_slack: u64,
    /// Names of all grains, including removed ones.
    pub names: BTreeMap<GrainId, String>,
    /// Whether every hold of a snapshot fails.
    pub holds_fail: bool,
    /// Since when diverged data is on a healthy machine without being listed as an orphan.
    unlisted_since: BTreeMap<(usize, GrainId, Epoch), u64>,
    /// For each registration: when the present leader last received a renewal, and when this renewal was sent.
    last_contacts: BTreeMap<(NodeId, BootId), (u64, BootTime)>,
    /// Whether the entry that is being committed was decided some time ago.
    is_delayed_entry: bool,
    /// When the present leader was elected.
    elected_at: u64,
    /// Number of elections.
    term: u64,
    /// When a disk was last replaced.
    disk_failed_at: Option<u64>,
    /// Whether the wall clock of a machine was changed.
    pub wall_clock_changed: bool,
    /// Nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// State of a machine that has applied no entry.
    initial_state: Cluster,
    /// Interval at which another voter becomes the leader, in milliseconds.
    pub leader_change_ms: Option<u64>,
    /// When the log began.
    log_start: u64,
    /// Committed entries, each with the time of its commit.
    entries: Vec<(u64, Proposal)>,
    /// Log index of the last state that was checked.
    checked_index: u64,
    /// Pairs of sender and receiver whose messages are lost.
    blocked_messages: BTreeSet<(usize, usize)>,
    /// Pairs of machines whose data streams fail.
    blocked_streams: BTreeSet<(usize, usize)>,
    /// Messages that have not arrived yet.
    in_transit: Vec<InTransit>,
    /// The content of the backup target.
    backups: backups::StoredBackups,
    /// Fence agents that are running.
    fencing_runs: Vec<FencingRun>,
    /// Entries that leaders have appended but not committed, with the time at which the leader of that time commits
    /// them.
    pending: Vec<(u64, Command)>,
    /// The machine that was elected last. It may have failed since, see [`Sim::leader`].
    leader: Option<usize>,
    leaderless_since: Option<u64>,
    random: Random,
    seed: u64,
    /// Guid of the newest snapshot.
    last_guid: u64,
    /// Newest id of a grain, operation or template.
    last_id: u128,
    versions: updates::Versions,
}

/// No leader committed the entry, or its answer was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoLeader;

impl Sim {
    /// Creates a simulation of machines that form no cluster yet.
    #[must_use]
    pub fn new(machines: Vec<SimMachine>, seed: u64) -> Self {
        Self {
            now: 0,
            machines,
            committed: Cluster::default(),
            judge: Judge::default(),
            trace: SimTrace::default(),
            lines: Vec::new(),
            verbose: true,
            probes: false,
            clients: true,
            sizes: BTreeMap::new(),
            slow_stops: BTreeMap::new(),
            versions: updates::Versions::default(),
            quiet: BTreeSet::new(),
            log_all_streams: false,
            rate: 100 << 20,
            stream_ms: 50,
            network_conditions: NetworkConditions::fair(),
            kill_slack: 0,
            names: BTreeMap::new(),
            log_start: 0,
            entries: Vec::new(),
            checked_index: 0,
            wall_clock_changed: false,
            voters: [NodeId(1)].into(),
            initial_state: Cluster::default(),
            leader_change_ms: None,
            blocked_messages: BTreeSet::new(),
            blocked_streams: BTreeSet::new(),
            in_transit: Vec::new(),
            backups: BTreeMap::new(),
            fencing_runs: Vec::new(),
            pending: Vec::new(),
            holds_fail: false,
            unlisted_since: BTreeMap::new(),
            last_contacts: BTreeMap::new(),
            elected_at: 0,
            term: 0,
            disk_failed_at: None,
            is_delayed_entry: false,
            leader: None,
            leaderless_since: None,
            random: Random::new(seed),
            seed,
            last_guid: 0,
            last_id: 0,
        }
    }

    /// Starts the log. Its times count from this moment.
    pub fn begin_log(&mut self) {
        self.log_start = self.now;
        self.verbose = true;
    }

    /// Returns an id that was not used yet.
    pub fn next_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns a pseudo-random number below the limit.
    pub fn random_below(&mut self, limit: u64) -> u64 {
        self.random.below(limit)
    }

    /// Runs the simulation until a time in milliseconds since the log began. Ends earlier if an invariant is violated.
    pub fn run_until(&mut self, ms: u64) {
        while self.now < self.log_start + ms && self.judge.violations.is_empty() {
            self.step();
        }
    }

    /// Runs one step of [`STEP_MS`].
    pub fn step(&mut self) {
        self.now += STEP_MS;
        self.elect();
        self.commit_pending();
        self.deliver_messages();
        self.finish_fence_agents();
        for at in 0..self.machines.len() {
            self.run_guards(at);
            self.catch_up(at);
            self.renew(at);
            self.check_health(at);
            self.finish_due_actions(at);
            self.work_on_targets(at);
        }
        if self.clients && self.now.is_multiple_of(WRITE_EVERY_MS) {
            self.write();
        }
        for at in 0..self.machines.len() {
            self.run_agent(at);
        }
        for at in 0..self.machines.len() {
            self.run_leader(at);
        }
        self.judge_step();
    }

    /// Returns the name of a grain, also after its removal.
    #[must_use]
    pub fn name(&self, grain: GrainId) -> String {
        self.names.get(&grain).cloned().unwrap_or_else(|| grain.to_string())
    }

    /// Logs events of the product under the name of the part that caused them.
    fn log_events(&mut self, source: &str, events: &[Event]) {
        for event in events {
            self.log_line(source, &event.message);
        }
    }

    /// Plans the actions of a node and begins them, if its facts have changed or the interval is over.
    fn run_agent(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        // A node acts only after this start of its daemon is registered and it has applied the registration.
        let is_registered = machine.registered.is_some_and(|index| index <= machine.cluster.index);
        machine.is_voter_off &= !is_registered;
        if machine.is_voter_off && machine.is_running() {
            return self.run_agent_without_voter(at);
        }
        if !machine.is_running() || !is_registered && !mutant::is(Mutant::ActsUnregistered) {
            return;
        }
        if !machine.changed && self.now < machine.planned_at + AGENT_INTERVAL_MS {
            return;
        }
        machine.changed = false;
        machine.planned_at = self.now;
        let mut host = machine.host_facts(&self.sizes);
        host.note_times(machine.id, &machine.cluster, machine.clock.read(self.now));
        (machine.missing, machine.leased_since) = (host.missing.clone(), host.leased_since);
        machine.node_starts.clone_from(&host.node_starts);
        self.update_gates(at, &mut host);
        let machine = &self.machines[at];
        let actions = plan_node(machine.id, &machine.cluster, &host, machine.now(self.now));
        self.judge_actions(at, &host, &actions);
        if self.probes {
            self.check_counterfactuals(at, host);
        }
        for action in actions {
            self.begin_action(at, action);
        }
    }

    /// Returns the actions that a machine would begin now.
    #[must_use]
    pub fn planned_actions(&self, at: usize) -> Vec<HostAction> {
        let machine = &self.machines[at];
        let host = machine.host_facts(&self.sizes);
        plan_node(machine.id, &machine.cluster, &host, machine.now(self.now))
    }

    /// Checks that the committed state has no contradictions.
    fn judge_state(&mut self) {
        for contradiction in check_invariants(&self.committed) {
            self.judge.violations.push(format!("inconsistent state: {contradiction}"));
        }
    }
}
