//! The agent's state: the facts that `plan_node` decides on, and measurements for the reports. Changes only through
//! [`Update`]s. The agent, the listeners and the streams share one handle to it. Actions and streams apply their
//! updates without the loop of the agent.
//!
//! **Invariant:** the lock of the facts is never held across an await.
//!
//! **Never:** access the host, except to read its clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use scrap_decide::facts::freshness::Confirmed;
use scrap_decide::leader::lease::LeaseHolder;
use scrap_decide::node::{ActionLock, CleanSince, DataFacts, Dirty, HostFacts};
use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_host::os::machine::Meter;
use scrap_host::os::processes::Usage;
use scrap_host::storage::datasets::{Dataset, DatasetRole};
use scrap_schema::egress::EgressDrops;
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::node::{DiskFacts, GrainReport, NodeEncryption, NodeUsage, PoolFacts};
use scrap_schema::route::RouteCheck;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::HostName;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use tracing::warn;

use self::durations::{Durations, SMALL_STREAM};
use self::failures::SpecVersion;
use self::prepared_copies::PreparedCopies;
use self::update::{NodeUsageSample, PROPERTY_GENERATION, PROPERTY_RESTORED, Update};
use super::gates::Gates;
use super::restarts::Restarts;
use runs::LogStart;

/// Time after which the data on failed storage counts as lost.
pub(crate) const STORAGE_LOST_AFTER: Span = Span::from_secs(30);

/// The state of the agent.
#[derive(Default)]
pub struct AgentState {
    /// The facts that `plan_node` decides on.
    pub facts: HostFacts,
    /// This node's side of its lease.
    pub(crate) lease_holder: LeaseHolder,
    /// The disks of the pool and of the system.
    pub(crate) disks: Vec<DiskFacts>,
    /// `None`: the node has no disk key, or has not checked its encryption yet.
    pub(crate) encryption: Option<NodeEncryption>,
    /// The alerts that this node has reported.
    pub(crate) raised_alerts: RaisedAlerts,
    /// The start of the daemon that is registered.
    pub boot: Option<BootId>,
    /// Log index of this registration.
    pub registered: Option<u64>,
    /// Whether an operator has confirmed that the only voter is off. This ends when the registration is applied.
    pub is_voter_off: bool,
    /// The reports about grains for the leader. `None` until this start of the daemon has created them.
    pub reports: Option<BTreeMap<GrainId, GrainReport>>,
    /// Resources that the node uses.
    pub usage: NodeUsage,
    /// The earlier usage of this machine and its grains.
    pub(crate) usage_history: super::usage_history::UsageHistory,
    /// Disk space for grains and copies, as in the facts of the node.
    pub disk: Bytes,
    /// Streams to copies, in progress and completed.
    pub streams: BTreeMap<(GrainId, NodeId), CopyStreams>,
    /// For each grain whose backup is being restored: how much of it has arrived.
    pub restored: BTreeMap<GrainId, Bytes>,
    /// The gates of the grains with synchronous replication. Their lock comes after that of this state.
    pub(crate) gates: Arc<Gates>,
    /// Why this node cannot hold packets.
    pub(crate) gate_problem: Option<String>,
    /// Problems with the network of this node's grains.
    pub(crate) network: Vec<String>,
    /// The packets that the `egress` of each grain has dropped.
    pub(crate) egress_drops: BTreeMap<GrainId, EgressDrops>,
    /// The names that were last written into each grain.
    pub(crate) names: BTreeMap<GrainId, Vec<String>>,
    /// While the proxy runs here: the last check of each name.
    pub(crate) routes: BTreeMap<HostName, RouteCheck>,
    /// The tunnels of its grains. `None` while a grain does not run.
    pub(crate) tunnels: BTreeMap<GrainId, Option<scrap_schema::tunnel::TunnelReport>>,
    /// For each grain, until when measurements have found no writes after a snapshot.
    pub(crate) clean_since: BTreeMap<GrainId, CleanSince>,
    /// For each grain, when its newest snapshot became known.
    newest_since: BTreeMap<GrainId, BootTime>,
    /// Until when the copies on this node are complete, as confirmed by their owners.
    pub(crate) confirmed: Confirmed,
    /// When the previous run of the daemon ended, if it ended cleanly.
    pub(crate) previous_run_end: Option<Timestamp>,
    /// Since when every answer of the storage's tools has reported a failure.
    storage_failed_since: Option<BootTime>,
    /// Whether this has lasted so long that the data counts as lost.
    is_storage_lost: bool,
    /// Number of bytes that the last measurement with new writes found.
    pub(crate) found: BTreeMap<GrainId, Bytes>,
    /// How long the parts of a migration take.
    pub(crate) durations: Durations,
    /// Which copies on this node are prepared for their promotion. `None`: the storage backend needs no preparation.
    pub(crate) prepared_copies: Option<PreparedCopies>,
    /// Addresses of new grains that no other machine used at the last check, and the time of this check.
    pub(crate) free: BTreeMap<GrainId, (Vec<IpAddr>, BootTime)>,
    /// Where the output of the last requested start of each grain begins in its log.
    pub(crate) log_starts: BTreeMap<GrainId, LogStart>,
    /// Log index of the state with which each grain was last started.
    pub(crate) start_indexes: BTreeMap<GrainId, u64>,
    /// Grains with a health check task, by epoch and number of starts.
    pub(crate) watched: BTreeMap<GrainId, (Epoch, u64)>,
    pub(crate) restarts: BTreeMap<GrainId, (u32, Option<String>)>,
    /// The services of each application that a user has stopped, as of the last health check.
    pub(crate) stopped_services: BTreeMap<GrainId, BTreeSet<String>>,
    /// Why the daemon has started, and which grains this node has started again by itself.
    pub(crate) node_restarts: Restarts,
    /// The outages of the grains of this node.
    pub(crate) outages: scrap_decide::facts::availability::OutageTracker,
    /// The last contact with a leader.
    pub(crate) contact: scrap_decide::facts::availability::ContactTracker,
    pub(crate) measured: BTreeMap<GrainId, ResourceUsage>,
    /// Number of starts of each grain, so that the task of an earlier start ends.
    pub(crate) starts: BTreeMap<GrainId, u64>,
    /// Number of starts and stops that have ended on this node. `changed` contains this number at the last one of each
    /// grain.
    pub(crate) changes: u64,
    changed: BTreeMap<GrainId, u64>,
    /// The spec with which the last action was attempted, by lock.
    pub(crate) tried: BTreeMap<ActionLock, SpecVersion>,
    /// Grains whose keepers did not receive the last extension of the deadline, and the reason.
    pub(crate) silent: BTreeMap<GrainId, String>,
    /// Grains whose state the last listing could not determine, and the reason.
    pub(crate) unclear: BTreeMap<GrainId, String>,
    pub(crate) meter: Meter,
}

/// The alerts that this start of the daemon has reported.
#[derive(Debug, Default)]
pub(crate) struct RaisedAlerts {
    /// The last alert about each subject, and its time.
    pub(crate) messages: BTreeMap<String, (String, BootTime)>,
    /// The last reported state of each pool. When the daemon starts, they are assumed to be healthy.
    pub(crate) pools: BTreeMap<Option<Name>, PoolFacts>,
}

/// Resources that a running grain used at the last measurement.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ResourceUsage {
    last: Option<(u64, BootTime)>,
    pub(crate) cpu: MilliCpu,
    pub(crate) memory: Bytes,
}

/// The streams to one copy.
#[derive(Debug, Clone, Default)]
pub struct CopyStreams {
    /// Why the next stream has not started yet.
    pub waits: Option<String>,
    /// The stream in progress.
    pub sending: Option<Arc<SendProgress>>,
    /// Bytes per second of the last stream that was long enough to measure it.
    pub rate: Bytes,
    /// Number of completed streams.
    pub rounds: u32,
    /// Estimated bytes between the last snapshot of the copy and the newest one.
    pub behind: Bytes,
    /// The token of an interrupted stream that could not be resumed.
    pub bad_rest: Option<String>,
}

/// Progress of a stream.
#[derive(Debug, Default)]
pub struct SendProgress {
    /// Bytes sent so far.
    pub bytes: AtomicU64,
    /// Bytes that have left. On a slow link, this changes much more often than `bytes`.
    pub on_wire: AtomicU64,
    /// Estimated total bytes.
    pub total: AtomicU64,
}

impl SendProgress {
    pub(crate) fn read(&self) -> (Bytes, Bytes) {
        (Bytes(self.bytes.load(Ordering::Relaxed)), Bytes(self.total.load(Ordering::Relaxed)))
    }
}

impl AgentState {
    /// Records that this node has applied the log up to `index`. Renewals that the leader granted with at most this
    /// index count from now on.
    pub(crate) fn applied(&mut self, index: u64) {
        self.lease_holder.applied(index);
        self.facts.lease = self.lease_holder.lease();
    }

    /// Returns whether the replicated state contains the registration of this start.
    pub(crate) fn is_current(&self, cluster: &Cluster) -> bool {
        self.registered.is_some_and(|index| index <= cluster.index)
    }

    /// Applies an update.
    pub fn apply_update(&mut self, update: Update) {
        match update {
            Update::Data(grain, data) => self.update_data(grain, data),
            Update::Listed(grain, data, began) => self.record_listed(grain, data, began),
            Update::Orphan(grain, epoch, Some(orphan)) => {
                self.facts.discarded.remove(&(grain, epoch));
                self.facts.orphans.insert((grain, epoch), orphan);
            }
            Update::Orphan(grain, epoch, None) => {
                self.facts.orphans.remove(&(grain, epoch));
                self.facts.discarded.insert((grain, epoch));
            }
            // The orphan can have been discarded while it was measured.
            Update::Measured(grain, epoch, orphan) => {
                if !self.facts.discarded.contains(&(grain, epoch)) {
                    self.facts.orphans.insert((grain, epoch), orphan);
                }
            }
            Update::Incomplete(grains) => self.facts.incomplete = grains,
            Update::Forgotten(grain) => self.forget_run(grain),
            Update::Dirty(grain, dirty) => self.record_dirty(grain, dirty),
            Update::Ticket(grain, guid, ticket) => self.record_ticket(grain, guid, ticket),
            Update::Instances(listing, as_of) => self.record_listing(&listing, as_of),
            Update::Started(grain, epoch, armed) => self.record_start(grain, epoch, armed),
            Update::Armed(grain) => self.change_run(grain, |run| run.armed = true),
            Update::Disarmed(grain) => self.change_run(grain, |run| run.armed = false),
            Update::Limits(grain, limits) => self.record_limits(grain, limits),
            Update::Stopping(grain, at) => self.change_run(grain, |run| run.stopping = Some(at)),
            Update::Stopped(grain, why, outcome) => self.record_stop(grain, why, outcome),
            Update::Paused(grain, pause) => self.record_pause(grain, pause),
            Update::Resumed(grain) => self.record_resume(grain),
            Update::Health(grain, checked) => self.record_health(grain, checked),
            Update::ServiceRestarted(grain, service, _) => {
                self.record_service_restart(grain, service);
            }
            Update::Template(template, Some(guid)) => {
                self.facts.templates.insert(template, guid);
            }
            Update::Template(template, None) => {
                self.facts.templates.remove(&template);
            }
            Update::Network(problems, drops) => {
                (self.network, self.egress_drops) = (problems, drops)
            }
            Update::Pool(pool) => self.facts.pool = Some(pool),
            Update::VolumePool(name, pool) => drop(self.facts.pools.insert(name, pool)),
            Update::Lost(volumes, since) => self.lose(volumes, since),
            Update::StorageFailed(false) => {
                (self.storage_failed_since, self.is_storage_lost) = (None, false);
            }
            Update::StorageFailed(true) => self.storage_failed(clock::boot_time()),
            Update::Copy(grain, node, snapshots) => self.record_copy(grain, node, snapshots),
            Update::Sent(grain, node, guid, bytes, ms) => {
                self.record_sent(grain, node, guid, bytes, ms)
            }
            Update::Extended(deadline, silent) => self.record_extension(deadline, silent),
            Update::Answered(answer, now) => {
                self.confirmed.take(&answer.confirmed);
                self.lease_holder.answered(&answer, now);
            }
            Update::Usage(grain, usage, at) => {
                self.measured.entry(grain).or_default().take(usage, at);
            }
            Update::Node(reading) => self.update_node_usage(reading),
        }
    }

    fn record_copy(&mut self, grain: GrainId, node: NodeId, snapshots: Vec<Guid>) {
        let newest = self.facts.newest(grain).map(|newest| newest.guid);
        if newest.is_some() && snapshots.last().copied() == newest {
            // The copy is complete, so earlier failures no longer matter.
            self.facts.failed.remove(&ActionLock::Copy(grain, node));
        }
        let copy = self.facts.copies.entry((grain, node)).or_default();
        copy.record_answer(snapshots, clock::boot_time());
    }

    /// Records the ticket of a snapshot, and forgets those of pruned ones.
    fn record_ticket(&mut self, grain: GrainId, guid: Guid, ticket: u64) {
        let (Some(gate), Some(data)) =
            (self.facts.gates.get_mut(&grain), self.facts.data.get(&grain))
        else {
            return;
        };
        gate.tickets.retain(|guid, _| data.snapshots.iter().rev().any(|it| it.guid == *guid));
        gate.tickets.insert(guid, ticket);
    }

    fn record_dirty(&mut self, grain: GrainId, dirty: Dirty) {
        if dirty.bytes.0 > 0 {
            self.found.insert(grain, dirty.bytes);
        }
        if let Some(data) = self.facts.data.get_mut(&grain) {
            self.clean_since.entry(grain).or_default().record(&data.snapshots, dirty);
            data.dirty = Some(dirty);
        }
    }

    /// Records an extension of the deadlines. If a keeper was not reached, all deadlines are extended again, which has
    /// no effect on the others.
    fn record_extension(&mut self, deadline: BootTime, silent: BTreeMap<GrainId, String>) {
        for (grain, why) in silent.iter().filter(|(grain, _)| !self.silent.contains_key(grain)) {
            warn!(%grain, why, "cannot extend the deadline of the grain");
        }
        match silent.first_key_value() {
            Some((_, why)) => {
                self.record_failure(ActionLock::Lease, why.clone(), clock::boot_time())
            }
            None => self.facts.extended = Some(deadline),
        }
        self.silent = silent;
    }

    /// Records that the storage has failed. After [`STORAGE_LOST_AFTER`] its data counts as lost: the grains stop, and
    /// copies on other nodes take over. If the storage works again, the next scan finds the data.
    fn storage_failed(&mut self, now: BootTime) {
        let since = *self.storage_failed_since.get_or_insert(now);
        if now.since(since) < STORAGE_LOST_AFTER || self.is_storage_lost {
            return;
        }
        self.is_storage_lost = true;
        warn!("the storage has failed: its data counts as lost until it works again");
        self.lose(self.facts.data.keys().copied().collect(), since);
    }

    fn lose(&mut self, grains: BTreeSet<GrainId>, since: BootTime) {
        for grain in grains {
            if self.facts.data.remove(&grain).is_some() {
                self.facts.missing.entry(grain).or_insert(since);
            }
        }
    }

    /// Forgets removed grains, and copies for which another node is responsible.
    pub(crate) fn forget_gone(&mut self, me: NodeId, cluster: &Cluster) {
        self.facts.copies.retain(|key, copy| copy.refresh(me, cluster, *key));
        self.free.retain(|grain, _| cluster.grains.contains_key(grain));
        self.found.retain(|grain, _| cluster.grains.contains_key(grain));
        self.clean_since.retain(|grain, _| cluster.grains.contains_key(grain));
        self.newest_since.retain(|grain, _| cluster.grains.contains_key(grain));
        self.durations.retain(|grain| cluster.grains.contains_key(&grain));
        self.log_starts.retain(|grain, _| cluster.grains.contains_key(grain));
        self.start_indexes.retain(|grain, _| cluster.grains.contains_key(grain));
        self.confirmed.retain(|grain| cluster.grains.contains_key(&grain));
    }

    /// Ignores a listing that a new snapshot has overtaken. Otherwise the next measurement, which finds no writes after
    /// that snapshot, would confirm the one before it.
    fn record_listed(&mut self, grain: GrainId, data: Option<Dataset>, began: BootTime) {
        let is_new = |_: &&Snapshot| self.newest_since.get(&grain).is_some_and(|it| *it > began);
        let new = self.facts.newest(grain).filter(is_new);
        if new.zip(data.as_ref()).is_none_or(|(new, data)| data.snapshots.contains(new)) {
            self.update_data(grain, data);
        }
    }

    fn update_data(&mut self, grain: GrainId, data: Option<Dataset>) {
        // The tools can still list the datasets of a suspended pool.
        let Some(dataset) = data.filter(|_| !self.is_storage_lost) else {
            if self.facts.data.remove(&grain).is_some() {
                self.retry_after_removal();
            }
            return;
        };
        let newest = |snapshots: &[Snapshot]| snapshots.last().map(|newest| newest.guid);
        let before = self.facts.data.get(&grain);
        // Information about copies from an earlier time as owner is outdated.
        if before.is_some_and(|before| before.role != DatasetRole::Owner)
            && dataset.role == DatasetRole::Owner
        {
            self.facts.copies.retain(|(of, _), _| *of != grain);
        }
        // A measurement of writes is valid only until the next snapshot.
        let same = before.filter(|before| newest(&before.snapshots) == newest(&dataset.snapshots));
        if same.is_none() {
            self.newest_since.insert(grain, clock::boot_time());
        }
        let facts = to_facts(dataset, same.and_then(|before| before.dirty));
        self.facts.data.insert(grain, facts);
    }

    fn record_sent(&mut self, grain: GrainId, node: NodeId, guid: Guid, bytes: u64, ms: u64) {
        let copy = self.facts.copies.entry((grain, node)).or_default();
        copy.record_stream(guid, self.facts.data.get(&grain), clock::boot_time());
        let stream = self.streams.entry((grain, node)).or_default();
        stream.sending = None;
        stream.rounds = stream.rounds.saturating_add(1);
        stream.behind = Bytes(0);
        // The rate of a short stream depends on the round trip time, not on the bandwidth.
        if bytes >= SMALL_STREAM {
            stream.rate = Bytes(bytes.saturating_mul(1000) / ms.max(1));
        } else {
            self.durations.of_mut(grain).increment = Some(Span::from_ms(ms));
        }
    }

    /// Returns the space that the datasets in the main pool use.
    pub(crate) fn dataset_bytes(&self) -> u64 {
        let data = self.facts.data.iter().map(|(grain, data)| (*grain, data.used));
        let orphans = self.facts.orphans.iter().map(|((grain, _), orphan)| (*grain, orphan.used));
        let all = data.chain(orphans).filter(|(grain, _)| !self.facts.is_in_volume_pool(*grain));
        all.map(|(_, used)| used.0).sum()
    }

    /// Returns the used disk space. This is more than the space of the datasets if other programs use the disk, too.
    fn disk_used(&self, free: Bytes) -> u64 {
        self.dataset_bytes().max(self.disk.0.saturating_sub(free.0))
    }

    fn update_node_usage(&mut self, reading: NodeUsageSample) {
        // Rounded, so that reports do not change because of small variations.
        self.usage = NodeUsage {
            cpu: MilliCpu(reading.cpu.0 / 50 * 50),
            memory: Bytes(reading.memory.0 >> 24 << 24),
            disk: Bytes(self.disk_used(reading.disk_free) >> 24 << 24),
        };
    }
}

/// Returns the processor use between two measurements, in thousandths of a core.
fn cpu_rate(before_ms: u64, after_ms: u64, passed: Span) -> u64 {
    after_ms.saturating_sub(before_ms).saturating_mul(1000) / passed.ms().max(1)
}

impl ResourceUsage {
    /// Returns the processor time since the start of the grain in milliseconds.
    pub(crate) fn cpu_total_ms(&self) -> u64 {
        self.last.map_or(0, |(total, _)| total)
    }

    fn take(&mut self, usage: Usage, at: BootTime) {
        if let Some((before, since)) = self.last {
            // Rounded, so that reports do not change because of small variations.
            self.cpu = MilliCpu(cpu_rate(before, usage.cpu_ms, at.since(since)).div_ceil(10) * 10);
        }
        self.memory = Bytes(usage.memory.0.div_ceil(1 << 20) << 20);
        self.last = Some((usage.cpu_ms, at));
    }
}

fn to_facts(dataset: Dataset, dirty: Option<Dirty>) -> DataFacts {
    let property = |key: &str| dataset.properties.get(key);
    let restored: Option<OperationId> =
        property(PROPERTY_RESTORED).and_then(|text| text.parse().ok());
    let described = property(PROPERTY_GENERATION).and_then(|text| text.parse().ok()).unwrap_or(0);
    DataFacts {
        role: dataset.role,
        epoch: dataset.epoch,
        snapshots: dataset.snapshots,
        bookmarks: dataset.bookmarks,
        held: dataset.holds,
        used: dataset.used,
        live: dataset.live,
        dirty,
        restored,
        described,
    }
}

pub(crate) mod durations;
pub(crate) mod expected_copy;
mod failures;
pub mod handle;
pub(crate) mod prepared_copies;
mod runs;
#[cfg(test)]
mod tests;
pub mod update;
