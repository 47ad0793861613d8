//! The facts of a host, which the agent collects.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::node::{DatasetRole, PoolFacts, VolumePools};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::Limits;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, Span};

use super::actions::ActionLock;
use super::copies::CopyFacts;
use super::gate::GateFacts;
use super::lease::Lease;
use crate::facts::pools::volume_pool;
use crate::state::cluster::{Cluster, Grain};

/// Pruning that is still needed is repeated within this time after its pause.
const PRUNED_WITHIN: Span = Span::from_secs(60);

/// Facts about this host, which the agent collects. All of them are on stable storage or have been measured recently.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostFacts {
    /// The node's lease.
    pub lease: Lease,
    /// The last deadline that running grains have received.
    pub extended: Option<BootTime>,
    /// Datasets of grains.
    pub data: BTreeMap<GrainId, DataFacts>,
    /// Grains with an incomplete first copy, whose stream is in progress or was interrupted.
    pub incomplete: BTreeSet<GrainId>,
    /// Grains that this node owns and whose data is missing, with the time since when.
    pub missing: BTreeMap<GrainId, BootTime>,
    /// Since when this node has held its lease without interruption.
    pub leased_since: Option<BootTime>,
    /// For each node: the log index at which the present start of its daemon registered, and since when this node has
    /// known that.
    pub node_starts: BTreeMap<NodeId, (u64, BootTime)>,
    /// Orphans on this host.
    pub orphans: BTreeMap<(GrainId, Epoch), OrphanFacts>,
    /// Orphans that this daemon has removed, or has found removed.
    pub discarded: BTreeSet<(GrainId, Epoch)>,
    /// Grains that run here, or have run here since the daemon started.
    pub runs: BTreeMap<GrainId, RunFacts>,
    /// State of the copies on other nodes.
    pub copies: BTreeMap<(GrainId, NodeId), CopyFacts>,
    /// The gates of the grains with synchronous replication that this node owns.
    pub gates: BTreeMap<GrainId, GateFacts>,
    /// Snapshots that users have chosen or whose files they read, with the number of uses. They are not pruned.
    pub used_snapshots: BTreeMap<(GrainId, Guid), u32>,
    /// Templates on this host, with their snapshots.
    pub templates: BTreeMap<TemplateId, Guid>,
    /// State of the storage; `None`: not read yet.
    pub pool: Option<PoolFacts>,
    /// The other pools.
    pub pools: VolumePools,
    /// Locks of the actions in progress.
    pub busy: BTreeSet<ActionLock>,
    /// Locks whose last action failed.
    pub failed: BTreeMap<ActionLock, ActionFailure>,
}

impl HostFacts {
    /// Updates since when this node has held its lease, since when data of its grains is missing, and since when it has
    /// known the starts of all daemons. Forgets the failures of pruning that is no longer needed.
    pub fn note_times(&mut self, me: NodeId, cluster: &Cluster, now: BootTime) {
        let holds = self.lease.deadline(cluster.timing()).is_some_and(|deadline| now < deadline);
        self.leased_since = holds.then(|| self.leased_since.unwrap_or(now));
        let is_missing = |grain: &Grain| {
            grain.owner == Some(me) && grain.has_dataset && !self.data.contains_key(&grain.id)
        };
        self.missing.retain(|id, _| cluster.grains.get(id).is_some_and(is_missing));
        for grain in cluster.grains.values().filter(|grain| is_missing(grain)) {
            self.missing.entry(grain.id).or_insert(now);
        }
        self.failed.retain(|lock, failure| {
            !matches!(lock, ActionLock::Pruning(_)) || now.since(failure.retry_at) < PRUNED_WITHIN
        });
        self.node_starts.retain(|id, _| cluster.nodes.contains_key(id));
        for node in cluster.nodes.values() {
            let start = self.node_starts.entry(node.id).or_insert((node.registered, now));
            if start.0 != node.registered {
                *start = (node.registered, now);
            }
        }
    }

    /// Returns whether the lock is free, and the pause after its last failure is over.
    pub(crate) fn is_free(&self, lock: ActionLock, now: BootTime) -> bool {
        !self.busy.contains(&lock) && self.failed.get(&lock).is_none_or(|it| now >= it.retry_at)
    }

    /// Returns the writable dataset of the present epoch, if node `me` owns the grain.
    pub(crate) fn head(&self, me: NodeId, grain: &Grain) -> Option<&DataFacts> {
        let data = self.data.get(&grain.id).filter(|_| grain.owner == Some(me));
        data.filter(|data| data.role == DatasetRole::Owner && data.epoch == grain.epoch)
    }

    /// Returns the state of the pool that has the data of a grain, or would get it.
    pub(crate) fn pool_of(&self, grain: &Grain) -> Option<&PoolFacts> {
        let preferred = grain.spec.pool().filter(|_| {
            !self.data.contains_key(&grain.id) && self.orphans.keys().all(|it| it.0 != grain.id)
        });
        let other = volume_pool(&self.pools, Some(grain.id), preferred);
        other.map(|(_, pool)| &pool.storage).or(self.pool.as_ref())
    }

    /// Returns whether the data of a grain is in another pool than the main one.
    #[must_use]
    pub fn is_in_volume_pool(&self, grain: GrainId) -> bool {
        volume_pool(&self.pools, Some(grain), None).is_some()
    }

    /// Returns the newest snapshot of a grain's dataset.
    #[must_use]
    pub fn newest(&self, grain: GrainId) -> Option<&Snapshot> {
        self.data.get(&grain).and_then(|data| data.snapshots.last())
    }
}

/// A dataset.
#[derive(Debug, Clone, PartialEq)]
pub struct DataFacts {
    /// The role.
    pub role: DatasetRole,
    /// The epoch in which it got this role.
    pub epoch: Epoch,
    /// The snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Bookmarks of destroyed snapshots, at which an increment can still start, oldest first.
    pub bookmarks: Vec<Snapshot>,
    /// Tags of holds, with the snapshots that they hold.
    pub held: BTreeMap<String, Guid>,
    /// Space that the dataset uses, with all snapshots.
    pub used: Bytes,
    /// Space that its present files use.
    pub live: Bytes,
    /// The result of the last check for writes after the newest snapshot. `None`: there was no check since this
    /// snapshot or since the start of the daemon.
    pub dirty: Option<Dirty>,
    /// The operation whose restore was last completed here.
    pub restored: Option<OperationId>,
    /// Generation of the spec that is written next to the data.
    pub described: u64,
}

impl DataFacts {
    /// Returns the last snapshot that was taken for an operation.
    #[must_use]
    pub fn last_for(&self, operation: OperationId) -> Option<&Snapshot> {
        let purpose = Purpose::Final(operation);
        self.snapshots.iter().rev().find(|snapshot| snapshot.name.purpose == purpose)
    }

    /// Returns the name of the next snapshot.
    pub(crate) fn next_name(&self, epoch: Epoch, purpose: Purpose) -> SnapshotName {
        // Destroyed snapshots count as well, because other nodes may have them.
        let all = self.snapshots.iter().chain(&self.bookmarks);
        let last = all.map(|snapshot| snapshot.name.seq).max().unwrap_or(0);
        SnapshotName { epoch, seq: last.saturating_add(1), purpose }
    }
}

/// The result of a check for writes after the newest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dirty {
    /// Upper limit of the written bytes; zero: nothing was written.
    pub bytes: Bytes,
    /// When the check began, by the wall clock.
    pub at: Timestamp,
    /// When the check began, by the boot clock. Deadlines use this time.
    pub probed: BootTime,
}

/// For each snapshot, when the last check without later writes began. Checks that find writes do not change this.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CleanSince(BTreeMap<Guid, Timestamp>);

impl CleanSince {
    /// Records the result of a check. `snapshots` are those that the dataset had at that time.
    pub fn record(&mut self, snapshots: &[Snapshot], dirty: Dirty) {
        self.0.retain(|guid, _| snapshots.iter().any(|snapshot| snapshot.guid == *guid));
        if let (Some(newest), 0) = (snapshots.last(), dirty.bytes.0) {
            let until = self.0.entry(newest.guid).or_insert(dirty.at);
            *until = dirty.at.max(*until);
        }
    }

    /// Returns the time before which everything that was written is in the snapshot.
    #[must_use]
    pub fn current_to(&self, snapshot: &Snapshot) -> Timestamp {
        let seen = self.0.get(&snapshot.guid).copied();
        seen.map_or(snapshot.created, |seen| seen.max(snapshot.created))
    }
}

/// An orphan on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrphanFacts {
    /// Its last snapshot.
    pub head: Snapshot,
    /// The newest snapshot that it has in common with the grain.
    pub base: Option<Guid>,
    /// All its snapshots, oldest first.
    pub line: Vec<Guid>,
    /// See [`Self::shared_until`].
    pub shared_until: Option<u64>,
    /// Approximate size of the data that only the orphan has; `None`: not measured yet.
    pub newer: Option<Bytes>,
    /// Space that it uses.
    pub used: Bytes,
}

impl OrphanFacts {
    /// Returns the number of the newest snapshot of an orphan that other data can contain, too. The number of the last
    /// snapshot does not show this if the snapshot was taken to preserve the orphan, because it can skip numbers.
    /// Returns `None` if the last snapshot was taken for another purpose.
    pub fn shared_until<'a>(line: impl DoubleEndedIterator<Item = &'a Snapshot>) -> Option<u64> {
        let mut newest_first = line.rev().map(|snapshot| &snapshot.name);
        let head = newest_first.next().filter(|head| head.purpose == Purpose::Orphan)?;
        let mut shared = newest_first.filter(|name| name.purpose != Purpose::Orphan);
        Some(shared.find(|name| name.epoch == head.epoch).map_or(0, |name| name.seq))
    }
}

/// Why not all services of an application run, although its container does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// The services that an update touches are stopped, and the others are frozen. Nothing writes.
    Complete,
    /// An earlier daemon has begun a pause and has not ended it.
    Interrupted,
}

/// A grain that runs here or has run here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunFacts {
    /// The epoch in which it was started.
    pub epoch: Epoch,
    /// Whether a process of the grain may be alive.
    pub alive: bool,
    /// Whether its program runs now. It does not run during the pause before a restart.
    pub up: bool,
    /// Since when its program runs. `None` if it does not run.
    pub up_since: Option<BootTime>,
    /// How long its program had run when this was last verified.
    pub uptime: Span,
    /// Number of times that its program has ended by itself in this run.
    pub exits: u32,
    /// Number of its processes that the kernel has killed for lack of memory in this run.
    pub oom_kills: u64,
    /// How its program ended the last time, such as `exit status 1`.
    pub last_exit: Option<String>,
    /// Whether the program has ended several times in a row soon after its start, and has not run for long since.
    pub unstable: bool,
    /// Whether the instance has a deadline, so that it is killed when the lease ends.
    pub armed: bool,
    /// The limits that this daemon has set for it. `None`: it has set none.
    pub limits: Option<Limits>,
    /// When it first answered after the last start of its program; without a health check, when the program started.
    pub ready: Option<Timestamp>,
    /// When this run began, or when the daemon first found it.
    pub since: BootTime,
    /// Log index of the state with which this run was started; 0: the previous daemon has started it. `None`: unknown.
    pub start_index: Option<u64>,
    /// Result of its last health check.
    pub healthy: Option<bool>,
    /// Number of consecutive failed checks that count.
    pub failing: u32,
    /// Generation of the spec that the last check used; `None`: unknown.
    pub checked_generation: Option<u64>,
    /// Error of the last check; `None` after a successful one.
    pub health_error: Option<String>,
    /// The service that the last failed check names.
    pub failed_service: Option<String>,
    /// Whether that check has failed because the init of the grain does not know the service.
    pub is_service_unknown: bool,
    /// Services that were restarted because of failed checks, with the end of the restart. A successful check, or a
    /// stop for another reason, clears them.
    pub restarted_services: BTreeMap<String, BootTime>,
    /// Number of consecutive stops because the grain was unhealthy. A successful check or a stop for another reason
    /// resets it.
    pub unhealthy_restarts: u32,
    /// When the order to stop it was given.
    pub stopping: Option<Timestamp>,
    /// Its pause for an update.
    pub pause: Option<Pause>,
    /// When it was verified to be stopped or paused.
    pub stopped: Option<BootTime>,
    /// Whether it was killed then, because it had not ended in time.
    pub killed: bool,
}

impl RunFacts {
    /// How long a program without a health check must run to count as started. A program that cannot use its port or
    /// read its data has ended by then.
    pub const STAYS_UP: Span = Span::from_secs(1);

    /// Returns whether the health checks should pass by now. The grace period begins with the start of the grain, and
    /// again when one of its services has been restarted. The first successful check ends it.
    #[must_use]
    pub fn should_answer(&self, grace: Span, now: BootTime) -> bool {
        let restarted = self.restarted_services.values().max().filter(|end| **end >= self.since);
        match restarted {
            Some(end) => now.since(*end) >= grace,
            None => self.ready.is_some() || now.since(self.since) >= grace,
        }
    }
}

/// An action that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionFailure {
    /// Number of consecutive failures. A failure that repeats until the spec changes counts as [`Self::GIVE_UP_AFTER`].
    pub attempts: u32,
    /// Time of the next attempt.
    pub retry_at: BootTime,
    /// The reason.
    pub why: String,
}

impl ActionFailure {
    /// Number of attempts for work that a user requested, such as a snapshot, a restore or a start.
    pub const GIVE_UP_AFTER: u32 = 6;

    /// Ends the pauses of the actions that need the network, because the node has registered again. If it flaps, each
    /// pause could end during an interruption.
    pub fn retry_after_registration(failed: &mut BTreeMap<ActionLock, Self>) {
        for (lock, failure) in failed {
            if matches!(lock, ActionLock::Copy(..) | ActionLock::Report(_)) {
                failure.retry_at = BootTime::default();
            }
        }
    }
}
