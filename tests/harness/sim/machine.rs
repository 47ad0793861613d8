//! Models a machine: its clocks, the memory of its daemon, its disks, and the grains that run on it. Returns facts and
//! reports as a daemon would. Never decides anything.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::facts::freshness::Confirmed;
use scrap_decide::facts::observed::Observed;
use scrap_decide::leader::Subject;
use scrap_decide::leader::lease::LeaseHolder;
use scrap_decide::node::{
    ActionFailure, ActionLock, CleanSince, CopyFacts, DatasetRole, Dirty, HostAction, HostFacts,
    OrphanFacts, RunFacts, hold_tag,
};
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::sync_copy_after_stop;
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId, TemplateId};
use scrap_schema::node::{
    CopyReport, DataReport, GrainReport, MigrationFacts, NodeFacts, NodeRole, NodeUsage, PoolFacts,
    PoolState, Renewal, RunReport, SyncReport,
};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::Labels;
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::unit::{Bytes, MilliCpu};

use super::disk::{SimDataset, SimOrphan};
use super::fence_agents::FenceAgent;
use super::gates::SimGates;
use super::guard::{Pauses, SimSharedState};

/// Wall clock at the beginning of every simulation: 2026-01-01T00:00:00Z.
pub const EPOCH_MS: i64 = 1_767_225_600_000;

/// Boot clock, which can run fast or slow.
#[derive(Debug, Clone, Copy)]
pub struct SimClock {
    /// Simulated time at which it was set.
    pub set_at: u64,
    /// Time that it showed then.
    pub set_to: u64,
    /// Drift in parts per million. A positive value makes it fast.
    pub drift_ppm: i64,
}

impl SimClock {
    /// Returns the time that the clock shows.
    #[must_use]
    pub fn read(&self, now: u64) -> BootTime {
        let passed = i64::try_from(now - self.set_at).unwrap();
        let elapsed = passed + passed * self.drift_ppm / 1_000_000;
        BootTime(self.set_to + u64::try_from(elapsed).unwrap())
    }

    /// Returns the same clock with another speed from now on.
    #[must_use]
    pub fn with_drift(&self, now: u64, drift_ppm: i64) -> Self {
        Self { set_at: now, set_to: self.read(now).0, drift_ppm }
    }
}

/// A running grain.
#[derive(Debug, Clone)]
pub struct SimInstance {
    /// Epoch in which it was started.
    pub epoch: Epoch,
    /// When it is killed, by the machine's boot clock. `None` without a lease.
    pub deadline: Option<BootTime>,
    /// When it was started.
    pub started: Timestamp,
    /// Its version.
    pub version: super::updates::SimVersion,
    /// The volumes that it has mounted.
    pub volumes: Vec<GrainId>,
    /// Whether it is frozen for an update.
    pub is_paused: bool,
}

/// An action in progress.
#[derive(Debug, Clone)]
pub struct RunningAction {
    /// The action.
    pub action: HostAction,
    /// When it began, on both clocks.
    pub started: Now,
    /// Simulated time at which it ends, unless `awaits` is set.
    pub end: u64,
    /// For a report: log index of its committed entry. The action ends when the node has applied it.
    pub awaits: Option<u64>,
    /// For a measurement: number of writes since the newest snapshot when it began.
    pub new_writes: u64,
    /// For a removal of snapshots: the nodes with copies when it began, according to the records of this machine.
    pub copies: BTreeSet<NodeId>,
}

/// Knowledge of an owner about a copy.
#[derive(Debug, Clone, Default)]
pub struct KnownCopy {
    /// Facts for `plan_node`.
    pub facts: CopyFacts,
    /// Number of completed streams.
    pub rounds: u32,
    /// Bytes per second of the last stream.
    pub rate: u64,
    /// Why the last stream or query failed.
    pub error: Option<String>,
}

/// Memory of a leader.
#[derive(Debug, Clone)]
pub struct LeaderState {
    /// Reports that it has received.
    pub observed: Observed,
    /// When it last planned.
    pub planned_at: u64,
    /// Log index at which it last planned.
    pub planned_index: u64,
    /// Reasons for waiting, since when, and whether they were logged.
    pub waiting: BTreeMap<(Subject, String), (u64, bool)>,
}

/// A service that causes failing health checks.
#[derive(Debug, Clone)]
pub struct FailingService {
    /// Its name.
    pub name: String,
    /// Whether a restart of the service repairs it.
    pub restart_helps: bool,
}

/// A simulated machine.
#[derive(Debug)]
pub struct SimMachine {
    /// Id of the node, or zero if the machine is not a member.
    pub id: NodeId,
    /// Name of the machine.
    pub name: Name,
    /// Role of the node.
    pub role: NodeRole,
    /// Labels.
    pub labels: Labels,
    /// Size and properties of the machine.
    pub facts: NodeFacts,
    /// Whether it has power.
    pub up: bool,
    /// Whether its daemon runs.
    pub daemon: bool,
    /// Number of starts and registrations of its daemon so far.
    pub boots: u64,
    /// Present start or registration of its daemon.
    pub boot: BootId,
    /// Its boot clock.
    pub clock: SimClock,
    /// Replicated state, as far as the machine has applied the log.
    pub cluster: Cluster,
    /// Index of the last log entry on its disk.
    pub logged_index: u64,
    /// Time until it has applied a committed entry, in milliseconds.
    pub apply_delay: u64,
    /// Machine that it considers the leader.
    pub known_leader: Option<usize>,
    /// The term of that leader.
    pub known_term: u64,
    /// Its lease.
    pub lease_holder: LeaseHolder,
    /// Deadline that it last gave to its running grains.
    pub extended: Option<BootTime>,
    /// Simulated time of its next renewal.
    pub next_renewal: u64,
    /// Whether the next renewal contains all reports.
    pub full: bool,
    /// Whether it has to register.
    pub register: bool,
    /// Its datasets.
    pub datasets: BTreeMap<GrainId, SimDataset>,
    /// Since when data of its own grains is missing.
    pub missing: BTreeMap<GrainId, BootTime>,
    /// Since when it has held its lease without interruption.
    pub leased_since: Option<BootTime>,
    /// For each node: when the present start of its daemon registered, and since when this machine has known that.
    pub node_starts: BTreeMap<NodeId, (u64, BootTime)>,
    /// Its orphans.
    pub orphans: BTreeMap<(GrainId, Epoch), SimOrphan>,
    /// Orphans that this start of the daemon has removed.
    pub discarded: BTreeSet<(GrainId, Epoch)>,
    /// Instances that run.
    pub instances: BTreeMap<GrainId, SimInstance>,
    /// Facts of the daemon about its instances.
    pub runs: BTreeMap<GrainId, RunFacts>,
    /// Writes since the newest snapshot, as the daemon has last measured them.
    pub dirty: BTreeMap<GrainId, Dirty>,
    /// When measurements last found no writes since a snapshot.
    pub clean_since: BTreeMap<GrainId, CleanSince>,
    /// Time up to which its copies are complete, as confirmed by their owners.
    pub confirmed: Confirmed,
    /// When the previous run of its daemon ended, if it ended cleanly.
    pub previous_run_end: Option<Timestamp>,
    /// Facts of the daemon about copies on other nodes.
    pub copies: BTreeMap<(GrainId, NodeId), KnownCopy>,
    /// The gates of its grains.
    pub(super) gates: SimGates,
    /// Actions in progress.
    pub running_actions: Vec<RunningAction>,
    /// Locks whose last action failed.
    pub failed: BTreeMap<ActionLock, ActionFailure>,
    /// Memory as a leader, as long as it considers itself the leader.
    pub leader_state: Option<LeaderState>,
    /// Fence agent that can cut its power.
    pub fence_agent: Option<FenceAgent>,
    /// Whether anything has changed since it last planned.
    pub changed: bool,
    /// When it last planned.
    pub planned_at: u64,
    /// Grains that never become ready on this machine.
    pub never_ready: BTreeSet<GrainId>,
    /// Grains whose health checks fail on this machine, and since when.
    pub failing_health: BTreeMap<GrainId, u64>,
    /// The services that failing health checks name.
    pub failing_services: BTreeMap<GrainId, FailingService>,
    /// Disk space that other programs use.
    pub foreign_disk: u64,
    /// Its templates.
    pub templates: BTreeMap<TemplateId, Guid>,
    /// State of its storage pool.
    pub pool: PoolState,
    /// Parts that hang.
    pub pauses: Pauses,
    /// Whether a watchdog device resets it when its guard hangs.
    pub watchdog: bool,
    /// State that keepers, guard and daemon share.
    pub guard_state: SimSharedState,
    /// End of the lease that the daemon last wrote for the guard.
    pub reported_lease: Option<BootTime>,
    /// Earliest time of its next registration.
    pub next_registration: u64,
    /// Log index of the present registration, if the daemon has received it.
    pub registered: Option<u64>,
    /// Whether an operator has confirmed to this start of the daemon that the only voter is off.
    pub is_voter_off: bool,
    /// Id with which the present daemon has started.
    pub daemon_start: BootId,
    /// Offset of its wall clock in milliseconds.
    pub wall_offset_ms: i64,
}

impl SimMachine {
    /// Returns whether its daemon runs and does not hang.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.up && self.daemon && self.pauses.daemon.is_none()
    }

    /// Returns the time of both clocks.
    #[must_use]
    pub fn now(&self, now: u64) -> Now {
        let ahead = Timestamp(wall(now).0 + self.wall_offset_ms);
        Now { boot: self.clock.read(now), wall: ahead }
    }

    /// Records the result of a measurement.
    pub fn record_measurement(&mut self, grain: GrainId, dirty: Dirty) {
        let stored = self.datasets.get(&grain).map(|dataset| &dataset.snapshots);
        let snapshots = stored.into_iter().flatten().map(|snapshot| snapshot.metadata.clone());
        let snapshots: Vec<_> = snapshots.collect();
        self.clean_since.entry(grain).or_default().record(&snapshots, dirty);
        self.dirty.insert(grain, dirty);
    }

    /// Clears the memory of the daemon.
    pub fn clear_daemon_state(&mut self) {
        self.lease_holder = LeaseHolder::default();
        self.extended = None;
        self.runs.clear();
        self.dirty.clear();
        self.clean_since.clear();
        self.missing.clear();
        self.leased_since = None;
        self.node_starts.clear();
        self.confirmed = Confirmed::default();
        self.previous_run_end = None;
        self.discarded.clear();
        self.copies.clear();
        self.gates.end_daemon();
        self.running_actions.clear();
        self.failed.clear();
        self.leader_state = None;
        self.full = true;
        self.register = false;
        self.registered = None;
        self.is_voter_off = false;
        self.reported_lease = None;
    }

    /// Returns the facts for `plan_node`.
    #[must_use]
    pub fn host_facts(&self, sizes: &BTreeMap<GrainId, (u64, u64)>) -> HostFacts {
        self.facts_of(None, sizes)
    }

    /// Returns the facts of this host. With `only`, they lack the datasets and copies of other grains.
    pub(super) fn facts_of(
        &self,
        only: Option<GrainId>,
        sizes: &BTreeMap<GrainId, (u64, u64)>,
    ) -> HostFacts {
        let size = |grain: &GrainId| sizes.get(grain).copied().unwrap_or((0, 1));
        let counts = |grain: GrainId| only.is_none_or(|only| only == grain);
        let data = self.datasets.iter().filter(|it| counts(*it.0)).map(|(grain, dataset)| {
            let (base, write) = size(grain);
            (*grain, dataset.facts(self.dirty.get(grain).copied(), base, write))
        });
        let orphans = self.orphans.iter().map(|(key, orphan)| {
            let (_, write) = size(&key.0);
            let facts = OrphanFacts {
                head: orphan.head.metadata.clone(),
                base: orphan.base,
                line: orphan.line.iter().map(|snapshot| snapshot.metadata.guid).collect(),
                shared_until: OrphanFacts::shared_until(
                    orphan.line.iter().map(|snapshot| &snapshot.metadata),
                ),
                newer: Some(Bytes(orphan.newer * write)),
                used: Bytes(orphan.content.len() * write),
            };
            (*key, facts)
        });
        let copies = self.copies.iter().filter(|((grain, _), _)| counts(*grain));
        let copies = copies.map(|(key, known)| (*key, known.facts.clone()));
        HostFacts {
            missing: self.missing.clone(),
            incomplete: BTreeSet::new(),
            leased_since: self.leased_since,
            node_starts: self.node_starts.clone(),
            lease: self.lease_holder.lease(),
            extended: self.extended,
            data: to_map(data),
            orphans: to_map(orphans),
            discarded: self.discarded.clone(),
            runs: self.runs.clone(),
            copies: to_map(copies),
            gates: self.gates.facts(),
            used_snapshots: BTreeMap::new(),
            templates: self.templates.clone(),
            pool: Some(self.pool_facts(sizes)),
            pools: [].into(),
            busy: self.running_actions.iter().map(|running| running.action.lock()).collect(),
            failed: self.failed.clone(),
        }
    }

    /// Returns a renewal of the lease with all reports.
    #[must_use]
    pub fn renewal(&self, now: u64, sizes: &BTreeMap<GrainId, (u64, u64)>) -> Renewal {
        let grains: BTreeSet<GrainId> =
            self.datasets.keys().chain(self.runs.keys()).copied().collect();
        let reports = grains.into_iter().map(|grain| {
            let size = sizes.get(&grain).copied().unwrap_or((0, 1));
            (grain, Some(self.report(grain, size)))
        });
        let used = self.used(sizes);
        Renewal {
            node: self.id,
            boot: self.boot,
            term: Some(self.known_term),
            sent: self.clock.read(now),
            wall: self.now(now).wall,
            usage: NodeUsage { cpu: MilliCpu(0), memory: Bytes(0), disk: used },
            pool: Some(self.pool_facts(sizes)),
            disks: None,
            encryption: None,
            pools: [].into(),
            network: Vec::new(),
            runtime: None,
            limits: None,
            apps: None,
            sync: None,
            previous_run_end: self.previous_run_end,
            orphans: Some(self.orphans.keys().copied().collect()),
            full: true,
            grains: to_map(reports),
        }
    }

    fn used(&self, sizes: &BTreeMap<GrainId, (u64, u64)>) -> Bytes {
        let used = self.datasets.iter().map(|(grain, dataset)| {
            let (base, write) = sizes.get(grain).copied().unwrap_or((0, 1));
            base + dataset.head.len() * write
        });
        Bytes(self.foreign_disk + used.sum::<u64>())
    }

    fn pool_facts(&self, sizes: &BTreeMap<GrainId, (u64, u64)>) -> PoolFacts {
        let used = self.used(sizes);
        let free = Bytes(self.facts.disk.0.saturating_sub(used.0));
        PoolFacts { state: self.pool, used, free, ..PoolFacts::default() }
    }

    fn report(&self, grain: GrainId, (base, write): (u64, u64)) -> GrainReport {
        let dirty = self.dirty.get(&grain);
        let data = self.datasets.get(&grain).map(|dataset| DataReport {
            owner: dataset.role == DatasetRole::Owner,
            epoch: dataset.epoch,
            head: dataset.snapshots.last().map(|snapshot| snapshot.metadata.clone()),
            used: Bytes(base + dataset.head.len() * write),
            live: None,
            dirty: dirty.map_or(Bytes(0), |dirty| dirty.bytes),
            current_to: dataset
                .snapshots
                .last()
                .filter(|_| dataset.role == DatasetRole::Standby)
                .and_then(|head| self.confirmed.current_to(grain, &head.metadata)),
        });
        let run = self.runs.get(&grain).filter(|run| run.alive).map(|run| RunReport {
            epoch: run.epoch,
            up: run.up,
            unstable: run.unstable,
            armed: run.armed,
            healthy: run.healthy,
            health_error: run.health_error.clone(),
            restarts: 0,
            cpu: MilliCpu(0),
            memory: Bytes(0),
            last_exit: None,
            limits_error: None,
            node_restart: None,
            stopped_services: [].into(),
        });
        let never_clean = CleanSince::default();
        let clean_since = self.clean_since.get(&grain).unwrap_or(&never_clean);
        let copies = self.copies.iter().filter(|((of, _), _)| *of == grain);
        let copies = copies.filter_map(|((_, node), known)| {
            let dataset = self.datasets.get(&grain)?;
            Some((*node, copy_report(dataset, (*node, known), (dirty, clean_since), write, base)))
        });
        let known = self.cluster.grains.get(&grain);
        let after_stop = known.and_then(|it| sync_copy_after_stop(&self.cluster, it, self.id));
        let sync = after_stop.map(|_| SyncReport { after_stop, ..SyncReport::default() });
        let (copies, migration) = (to_map(copies), MigrationFacts::default());
        GrainReport {
            restored: None,
            data,
            run,
            copies,
            problem: None,
            killed: false,
            start_fails: false,
            egress_drops: None,
            routes: Default::default(),
            tunnel: None,
            sync,
            migration,
        }
    }
}

/// Creates a map by inserting one entry after another. `collect` would sort them first, and move these large entries
/// several times.
fn to_map<K: Ord, V>(entries: impl Iterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}

/// Returns the state of a copy according to the records of its owner, without a query.
fn copy_report(
    dataset: &SimDataset,
    (node, known): (NodeId, &KnownCopy),
    (dirty, clean_since): (Option<&Dirty>, &CleanSince),
    write: u64,
    base: u64,
) -> CopyReport {
    let is_on_copy = |guid: &Guid| match known.facts.last_known() {
        Some(copy_guids) => copy_guids.contains(guid),
        // For a copy that was never queried, the held snapshot is the last known one.
        None => dataset.held.get(&hold_tag(node)) == Some(guid),
    };
    let common =
        dataset.snapshots.iter().rev().find(|snapshot| is_on_copy(&snapshot.metadata.guid));
    let newest = dataset.snapshots.last();
    let unfrozen = dirty.map_or(0, |dirty| dirty.bytes.0);
    let missing_bytes = match (newest, common) {
        (Some(newest), Some(common)) => newest.content.without(&common.content).len() * write,
        (Some(newest), None) => base + newest.content.len() * write,
        (None, _) => base,
    };
    CopyReport {
        common: common.map(|snapshot| snapshot.metadata.guid),
        current_to: common.map(|snapshot| clean_since.current_to(&snapshot.metadata)),
        pending: Bytes(missing_bytes + unfrozen),
        sending: None,
        rate: Bytes(known.rate),
        rounds: known.rounds,
        problem: known.error.clone(),
    }
}

/// Returns the wall clock without the offset of any machine.
#[must_use]
pub fn wall(now: u64) -> Timestamp {
    Timestamp(EPOCH_MS + i64::try_from(now).unwrap())
}
