//! The input of all decisions about one grain on one node.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, OperationId};
use scrap_schema::operation::Operation;
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::{BootTime, Now};
use scrap_schema::unit::Span;

use crate::facts::host::{ActionLock, DataFacts, Dirty, HostAction, HostFacts, Pause, RunFacts};
use crate::state::cluster::{Cluster, Grain};

/// Longest time for which the start of a grain takes precedence over other work.
const WARM_UP_MAX: Span = Span::from_secs(3);

/// A grain, its data on this node, and everything else that the decisions about it need.
#[derive(Clone, Copy)]
pub(crate) struct GrainContext<'a> {
    pub(crate) me: NodeId,
    pub(crate) cluster: &'a Cluster,
    pub(crate) grain: &'a Grain,
    pub(crate) host: &'a HostFacts,
    pub(crate) data: Option<&'a DataFacts>,
    pub(crate) run: Option<&'a RunFacts>,
    pub(crate) now: Now,
}

impl<'a> GrainContext<'a> {
    pub(crate) fn new(
        me: NodeId,
        cluster: &'a Cluster,
        host: &'a HostFacts,
        now: Now,
        grain: &'a Grain,
    ) -> Self {
        let (data, run) = (host.data.get(&grain.id), host.runs.get(&grain.id));
        Self { me, cluster, grain, host, data, run, now }
    }

    /// Returns the operation that works on the grain, if it has not ended.
    pub(crate) fn operation(self) -> Option<&'a Operation> {
        self.cluster.operation_of(self.grain).filter(|operation| !operation.state.is_final())
    }

    /// Returns the log index on which a report is based.
    pub(crate) fn seen(self) -> Option<u64> {
        Some(self.cluster.index)
    }

    /// Returns the report that this node cannot do its part of an operation.
    pub(crate) fn stuck(self, operation: OperationId, why: String) -> Command {
        Command::OperationStuck { grain: self.grain.id, operation, node: self.me, why }
    }

    /// Returns whether a process of this grain may be alive here, or one of a grain that mounts this volume.
    pub(crate) fn is_alive(self) -> bool {
        self.writers().any(|grain| self.host.runs.get(&grain).is_some_and(|run| run.alive))
    }

    /// Returns whether no such process is alive. A start that is in progress may create one after the last scan.
    pub(crate) fn is_at_rest(self) -> bool {
        !self.is_alive() && !self.writers().any(|it| self.host.busy.contains(&ActionLock::Run(it)))
    }

    /// Returns when the last of these processes was verified to be stopped.
    pub(crate) fn stopped(self) -> Option<BootTime> {
        self.writers().filter_map(|grain| self.host.runs.get(&grain)?.stopped).max()
    }

    /// Returns the last check for writes. One that began before the stop does not show what was written until the stop.
    pub(crate) fn writes_until_stop(self) -> Option<Dirty> {
        self.data?.dirty.filter(|it| self.stopped().is_none_or(|stopped| it.probed >= stopped))
    }

    /// Returns whether a first attempt to start the grain is in progress, or among the `planned` actions. Work that can
    /// wait would delay it on a small machine.
    pub(crate) fn is_being_started(self, planned: &[HostAction]) -> bool {
        let lock = ActionLock::Run(self.grain.id);
        let is_planned = || planned.iter().rev().any(|action| action.lock() == lock);
        !self.is_alive()
            && !self.host.failed.contains_key(&lock)
            && (self.host.busy.contains(&lock) || is_planned())
    }

    /// Returns whether the grain was started here a moment ago.
    pub(crate) fn is_just_started(self) -> bool {
        self.run.is_some_and(|run| run.alive && self.now.boot.since(run.since) < WARM_UP_MAX)
    }

    /// Returns whether the grain was started here a moment ago, and has not answered yet.
    pub(crate) fn is_warming_up(self) -> bool {
        self.is_just_started() && self.run.is_some_and(|run| run.ready.is_none())
    }

    /// Returns the pause of a grain that is alive.
    pub(crate) fn pause(self) -> Option<Pause> {
        self.run.filter(|run| run.alive)?.pause
    }

    /// Returns whether its program runs here now.
    pub(crate) fn is_up(self) -> bool {
        self.run.is_some_and(|run| run.up)
    }

    pub(crate) fn owns(self) -> bool {
        self.grain.owner == Some(self.me)
    }

    /// Returns whether the grain is new, and its data here is not the complete backup from which it is created.
    pub(crate) fn lacks_backup(self) -> bool {
        let source = self.grain.backups.source.as_ref().filter(|_| !self.grain.has_dataset);
        source.is_some_and(|source| {
            // Only complete data get snapshots. They are never replaced, even if a recovery has lost the report.
            let is_partial = |data: &DataFacts| {
                data.restored != Some(source.operation) && data.snapshots.is_empty()
            };
            self.data.is_none_or(is_partial)
        })
    }

    /// Returns whether the writable dataset of the present epoch is here.
    pub(crate) fn holds_head(self) -> bool {
        self.host.head(self.me, self.grain).is_some() && !self.lacks_backup()
    }

    /// Returns whether the lock is free, and the pause after its last failure is over.
    pub(crate) fn is_free(self, lock: ActionLock) -> bool {
        self.host.is_free(lock, self.now.boot)
    }

    /// Returns whether nothing of the grain runs here and no action changes it.
    pub(crate) fn is_idle(self) -> bool {
        let locks = [ActionLock::Dataset(self.grain.id), ActionLock::Run(self.grain.id)];
        self.is_at_rest() && locks.into_iter().all(|lock| self.is_free(lock))
    }
}

/// Returns the last snapshot before a hand-over. It is the newest one, was taken for this purpose after the grain had
/// stopped, and nothing was written since.
pub(super) fn last_state<'a>(context: GrainContext<'a>, purpose: &Purpose) -> Option<&'a Snapshot> {
    let newest = context.data?.snapshots.last()?;
    if newest.name.purpose != *purpose || newest.name.epoch != context.grain.epoch {
        return None;
    }
    (context.writes_until_stop()?.bytes.0 == 0).then_some(newest)
}
