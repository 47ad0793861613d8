//! Finds the outages that only the owner of a grain can observe: crashes, failed health checks, stops without a
//! majority, and times in which the node was off. The node stores the tracker, so that its next daemon continues it.
//!
//! **Invariant:** an outage ends only with a health check that began after the last sign of the outage.

use std::collections::BTreeMap;

use scrap_schema::availability::{OutageCause, OutageReport};
use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};

use super::resolution;
use crate::facts::host::{ActionLock, HostFacts, RunFacts, StopReason};
use crate::state::cluster::Cluster;
use crate::state::rules::LONG_PAUSE;

/// Maximum number of outages in one log entry.
pub(super) const REPORTS_MAX: usize = 200;
/// Maximum number of unreported outages of a grain. Further ones extend the last one.
const UNREPORTED_MAX: usize = 32;
/// Age from which on an outage is reported. By then, the replicated state shows most of those that the cluster causes.
const REPORT_AFTER: Span = Span::from_secs(1);
/// Time for which a running grain with a budget may be unobserved, as in a restart of the daemon.
const UNOBSERVED_MAX: Span = Span::from_secs(10);

/// The outages that this node has observed and not reported yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageTracker {
    /// The last time at which the daemon ran.
    alive: Timestamp,
    grains: BTreeMap<GrainId, Watch>,
    ended: Vec<OutageReport>,
    /// The value of `alive` that the previous daemon has stored, until it is compared with the replicated state.
    #[serde(skip)]
    estimate: Option<Timestamp>,
    #[serde(skip)]
    has_changed: bool,
}

/// A grain that should answer here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Watch {
    epoch: Epoch,
    /// Number of times that its program has ended by itself. `None`: unknown.
    exits: Option<u32>,
    down: Option<(Timestamp, OutageCause)>,
    /// When the last successful health check began.
    #[serde(skip)]
    passed: Timestamp,
    /// When the last listing began that has found its program running.
    #[serde(skip)]
    listed: Timestamp,
    /// When the last sign of the outage was found.
    #[serde(skip)]
    failed: Timestamp,
}

impl Watch {
    fn new(epoch: Epoch, exits: Option<u32>, at: Timestamp) -> Self {
        Self { epoch, exits, down: None, passed: at, listed: at, failed: at }
    }

    /// Returns the outage in progress.
    fn report(&self, grain: GrainId, end: Option<Timestamp>) -> Option<OutageReport> {
        let (begin, cause) = self.down?;
        Some(OutageReport { grain, epoch: self.epoch, begin, end, cause })
    }

    /// Returns whether the program has run without interruption.
    fn has_run_through(&self, run: Option<&RunFacts>) -> bool {
        run.is_some_and(|run| run.alive && run.up && self.exits.is_none_or(|it| run.exits <= it))
    }
}

impl OutageTracker {
    /// Creates the tracker of a node that has stored none. `alive` is a time at which the node is known to have run.
    #[must_use]
    pub fn new(alive: Timestamp) -> Self {
        Self { alive, ..Self::default() }
    }

    /// Continues after a start of the daemon. Grains that have not run through are down because of `cause`.
    pub fn resume(&mut self, me: NodeId, cluster: &Cluster, host: &HostFacts, cause: OutageCause) {
        let alive = self.alive;
        self.adopt(me, cluster);
        self.estimate = Some(alive);
        for (grain, watch) in &mut self.grains {
            (watch.passed, watch.listed) = (alive, alive);
            let run = host.runs.get(grain);
            if !watch.has_run_through(run) {
                watch.down.get_or_insert((alive, cause));
            }
            watch.exits = run.map(|run| run.exits);
        }
    }

    /// Records a health check that began at `began`. `answered` is when the grain has answered; `None`: it has not.
    pub fn record_check(
        &mut self,
        grain: GrainId,
        host: &HostFacts,
        began: Timestamp,
        answered: Option<Timestamp>,
    ) {
        // A grain can still answer while it is being stopped.
        let is_busy = host.busy.contains(&ActionLock::Run(grain));
        let Some(run) = host.runs.get(&grain).filter(|run| run.alive && !is_busy) else { return };
        let Some(watch) = self.grains.get_mut(&grain) else { return };
        let Some(answered) = answered else {
            self.has_changed |= watch.down.is_none();
            watch.down.get_or_insert((watch.passed, OutageCause::HealthCheck));
            return;
        };
        if began < watch.failed {
            return;
        }
        let ended = watch.report(grain, Some(answered.max(watch.failed)));
        watch.passed = began;
        if let Some(ended) = ended {
            *watch = Watch::new(run.epoch, Some(run.exits), began);
            self.add_ended(ended);
        }
    }

    /// Records a listing of the running programs, which is already in `host`. `has_expired` returns whether a grain was
    /// killed at the end of its lease.
    pub fn record_listing(
        &mut self,
        host: &HostFacts,
        (began, now): (Timestamp, Timestamp),
        has_expired: impl Fn(GrainId) -> bool,
    ) {
        for (grain, watch) in &mut self.grains {
            let run = host.runs.get(grain);
            if host.busy.contains(&ActionLock::Run(*grain)) {
                continue;
            }
            if watch.has_run_through(run) {
                (watch.listed, watch.exits) = (began, run.map(|run| run.exits));
                continue;
            }
            let cause =
                if has_expired(*grain) { OutageCause::NoMajority } else { OutageCause::Crash };
            let has_exited = run.is_some_and(|run| run.exits > watch.exits.unwrap_or(0));
            let before = (watch.down, watch.exits);
            watch.down = Some(match watch.down {
                None => (watch.listed, cause),
                // A health check has noticed the end first.
                Some((begin, OutageCause::HealthCheck)) if has_exited => (begin, cause),
                Some(down) => down,
            });
            (watch.exits, watch.failed) = (run.map(|run| run.exits), now);
            self.has_changed |= before != (watch.down, watch.exits);
        }
    }

    /// Records that the agent begins to stop a grain. `why` is `None` if the node shuts down.
    pub fn record_stop(&mut self, grain: GrainId, why: Option<StopReason>, now: Timestamp) {
        let cause = match why {
            None => OutageCause::NodeShutdown,
            Some(StopReason::LeaseEnds) => OutageCause::NoMajority,
            Some(StopReason::Unhealthy) => OutageCause::HealthCheck,
            Some(StopReason::Moves) => OutageCause::Move,
            Some(StopReason::NoHead) => OutageCause::DataMissing,
            Some(
                StopReason::Restarts
                | StopReason::Unwanted
                | StopReason::OldEpoch
                | StopReason::NoVolume,
            ) => OutageCause::Restart,
            Some(StopReason::NotOwner | StopReason::Removed) => OutageCause::Unknown,
        };
        if let Some(watch) = self.grains.get_mut(&grain) {
            watch.down.get_or_insert((now, cause));
            (watch.failed, self.has_changed) = (now, true);
        }
    }

    /// Records that an answer has waited for the synchronous copy until now. Health checks do not notice this.
    pub fn record_wait(&mut self, cluster: &Cluster, id: GrainId, waited: Span, now: Timestamp) {
        let Some((grain, watch)) = cluster.grains.get(&id).zip(self.grains.get(&id)) else {
            return;
        };
        let timeout = cluster.policy_of(grain).replicate.sync_timeout();
        if waited >= resolution(cluster, grain).map_or(timeout, |it| it.min(timeout)) {
            let (epoch, begin, cause) = (watch.epoch, now - waited, OutageCause::NoCopy);
            self.add_ended(OutageReport { grain: id, epoch, begin, end: Some(now), cause });
        }
    }

    /// Follows the replicated state, about once a second. `is_current`: this daemon is registered in this state.
    pub fn advance(&mut self, me: NodeId, cluster: &Cluster, is_current: bool, now: Timestamp) {
        let begin = std::mem::replace(&mut self.alive, now);
        let mut ended = Vec::new();
        for (id, watch) in &self.grains {
            let limit = cluster.grains.get(id).and_then(|grain| resolution(cluster, grain));
            // No packet of a synchronous grain leaves without the daemon.
            let is_sync = cluster.grains.get(id).is_some_and(|it| cluster.is_gated(it));
            let slack = if is_sync { LONG_PAUSE } else { UNOBSERVED_MAX };
            if limit.is_some_and(|limit| now.since(begin) > limit + slack) {
                let (end, cause) = (Some(now), OutageCause::Unknown);
                let unobserved = OutageReport { grain: *id, epoch: watch.epoch, begin, end, cause };
                ended.extend(watch.down.is_none().then_some(unobserved));
            }
        }
        ended.into_iter().for_each(|outage| self.add_ended(outage));
        if !is_current {
            return;
        }
        self.refine_estimate(cluster);
        let runs_here = |id: &GrainId, watch: &Watch| {
            let grain = cluster.grains.get(id).filter(|grain| grain.started.is_some());
            grain.is_some_and(|grain| grain.owner == Some(me) && grain.epoch == watch.epoch)
        };
        let left: Vec<_> = self.grains.extract_if(.., |id, watch| !runs_here(id, watch)).collect();
        self.has_changed |= !left.is_empty();
        // The replicated state shows when these grains answer again.
        for outage in left.iter().filter_map(|(id, watch)| watch.report(*id, Some(now))) {
            self.add_ended(outage);
        }
        self.adopt(me, cluster);
        let unreported = self.ended.len();
        self.ended.retain(|outage| is_missing(cluster, outage));
        self.has_changed |= unreported != self.ended.len();
    }

    /// Begins to watch the grains that have answered here according to the replicated state. The outage that the state
    /// shows as reported continues, so that a health check ends it.
    fn adopt(&mut self, me: NodeId, cluster: &Cluster) {
        for grain in cluster.grains.values().filter(|grain| grain.owner == Some(me)) {
            let Some(started) = grain.started.filter(|_| !self.grains.contains_key(&grain.id))
            else {
                continue;
            };
            let reported = cluster.outages.get(&grain.id).and_then(|history| history.reported);
            let down = reported.map(|it| (it.begin, it.cause));
            self.grains.insert(grain.id, Watch { down, ..Watch::new(grain.epoch, None, started) });
            self.has_changed = true;
        }
    }

    /// Shortens the outages that begin at the time that the previous daemon has stored. On an idle node this time can be
    /// weeks old, but a leader has recorded when the node became unresponsive.
    fn refine_estimate(&mut self, cluster: &Cluster) {
        let Some(estimate) = self.estimate.take() else { return };
        let refine = |grain: &GrainId, begin: &mut Timestamp| {
            let all = cluster.outages.get(grain).map(|it| it.until(self.alive)).unwrap_or_default();
            let silent = all.iter().rfind(|it| {
                matches!(it.cause, OutageCause::NodeUnresponsive | OutageCause::Failover)
            });
            if let Some(silent) = silent.filter(|it| *begin == estimate && it.begin > estimate) {
                *begin = silent.begin;
            }
        };
        for (grain, watch) in &mut self.grains {
            watch.down.iter_mut().for_each(|(begin, _)| refine(grain, begin));
        }
        self.ended.iter_mut().for_each(|outage| refine(&outage.grain, &mut outage.begin));
    }

    /// Returns the outages that this node should report now.
    #[must_use]
    pub fn due(&self, cluster: &Cluster, now: Timestamp) -> Vec<OutageReport> {
        let in_progress =
            self.grains.iter().filter_map(|(grain, watch)| watch.report(*grain, None));
        let is_due = |outage: &OutageReport| {
            // The daemon ends soon.
            let is_urgent = outage.cause == OutageCause::NodeShutdown;
            let open = cluster.outages.get(&outage.grain).and_then(|history| history.open);
            (is_urgent || now.since(outage.begin) >= REPORT_AFTER)
                && open.is_none_or(|it| {
                    it.begin > outage.begin && (outage.end.is_some() || !it.is_stop())
                })
                && is_missing(cluster, outage)
        };
        let all = self.ended.iter().copied().chain(in_progress);
        all.filter(|it| self.estimate.is_none() && is_due(it)).take(REPORTS_MAX).collect()
    }

    /// Forgets finished outages whose report is committed.
    pub fn record_committed(&mut self, reports: &[OutageReport]) {
        self.ended.retain(|outage| !reports.contains(outage));
        self.has_changed = true;
    }

    /// Returns whether more than the time has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    fn add_ended(&mut self, outage: OutageReport) {
        self.has_changed = true;
        let is_same_run = |it: &OutageReport| (it.grain, it.epoch) == (outage.grain, outage.epoch);
        match self.ended.iter_mut().filter(|it| is_same_run(it)).nth(UNREPORTED_MAX - 1) {
            Some(last) => last.end = outage.end,
            None => self.ended.push(outage),
        }
    }
}

/// Returns whether the replicated state records the outages of a grain, and lacks this one.
fn is_missing(cluster: &Cluster, outage: &OutageReport) -> bool {
    let history = cluster.outages.get(&outage.grain).zip(cluster.grains.get(&outage.grain));
    history.is_some_and(|(history, grain)| history.lacks(outage, grain.epoch))
}
