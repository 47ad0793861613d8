//! Reports that this leader has received, and how long conditions have lasted. They are only in the memory of the
//! leader.
//!
//! The leader records when its term began.
//!
//! **Invariant:** time before this leader began never counts as silence of a node. So a change of the leader does not
//! make nodes look dead. Reports that a node sent to an earlier leader are ignored
//! (`docs/decisions/0022-reports-carry-the-applied-index.md`).
//!
//! **Never:** write to the log. The next leader starts without these reports.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId};
use scrap_schema::node::{CopyReport, DataReport, GrainReport, Renewal};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::unit::{Bytes, Span};

use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain, Node, Orphan, OrphanKey, Stage};

mod contact;
mod fencing;
mod growth;
mod node_report;
mod not_ready;
pub(crate) mod sizes;
mod timers;

pub use contact::LeaderContact;
pub use fencing::FencingAttempt;
pub use growth::Growth;
pub use node_report::NodeReport;
pub use not_ready::NotReadyReport;
pub use timers::{SizePart, TimerKey};

/// The reports that this leader has received, and the durations that it has measured.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observed {
    /// When this leader began, by its boot clock.
    pub since: BootTime,
    /// When this leader began, by its wall clock.
    pub since_wall: Timestamp,
    /// The newest report of each node.
    pub nodes: BTreeMap<NodeId, NodeReport>,
    /// How the storage of each node fills.
    pub growth: BTreeMap<(NodeId, Option<Name>), Growth>,
    /// The newest common snapshot of each copy in the last report of an owner, which can be a previous owner.
    pub last_copy_base: BTreeMap<(GrainId, NodeId), Guid>,
    /// The copies of each grain at the last refresh, and the epoch at that time.
    pub copies: BTreeMap<GrainId, (Epoch, BTreeSet<NodeId>)>,
    /// Copies that were added to a grain within an epoch and have not been in step since. Their nodes may have old
    /// data.
    pub unproven: BTreeSet<(GrainId, NodeId)>,
    /// Since when each condition has lasted, by this leader's boot clock.
    pub timers: BTreeMap<TimerKey, BootTime>,
    /// Term of this leader; `None`: not set.
    pub term: Option<u64>,
    /// The node of this leader; `None`: not set.
    pub me: Option<NodeId>,
    /// Log index that was applied when this leader began; `None`: not set.
    pub began: Option<u64>,
    /// The last contact of this node with an earlier leader.
    pub earlier_contact: Option<LeaderContact>,
    /// The voters when this leader began. Empty if they were being changed.
    pub voters: BTreeSet<NodeId>,
    /// Nodes that this leader has seen without a confirmation that they are off.
    pub seen_unconfirmed: BTreeSet<NodeId>,
    /// Attempts to cut the power of unresponsive nodes.
    pub attempts: BTreeMap<NodeId, FencingAttempt>,
    /// The last report of each node whose daemon runs but is not ready.
    pub not_ready: BTreeMap<NodeId, NotReadyReport>,
    /// Registrations that this leader has decided to suspect, until this is committed. The commit can take a while, and
    /// its result can be unknown.
    pub suspecting: BTreeSet<(NodeId, BootId)>,
}

/// After a node has renewed its lease for this long under one leader, its reports are current and not delayed ones.
const REPORTS_CURRENT_AFTER: Span = Span::from_secs(10);

/// Returns the registration that a command suspects.
fn suspected_registration(command: &Command) -> Option<(NodeId, BootId)> {
    let Command::SuspectNode { node, boot, .. } = command else { return None };
    Some((*node, *boot))
}

impl Observed {
    /// Creates the state of a leader that begins now.
    #[must_use]
    pub fn from(now: Now) -> Self {
        Self { since: now.boot, since_wall: now.wall, ..Self::default() }
    }

    /// Returns the latest wall-clock time at which this leader can have begun. Its two clocks disagree if one of them
    /// was set, or if they run at different speeds.
    #[must_use]
    pub fn began_at_latest(&self, now: Now) -> Timestamp {
        let by_boot_clock = now.wall - now.boot.since(self.since);
        by_boot_clock.max(self.since_wall).min(now.wall)
    }

    /// Records commands that this leader has decided, before they are committed. If the leader has decided to suspect a
    /// registration, it does so until that is committed.
    pub fn record_decided(&mut self, commands: &[Command]) {
        self.suspecting.extend(commands.iter().filter_map(suspected_registration));
    }

    /// Records that a command was certainly not proposed, so that it has no effect.
    pub fn record_not_proposed(&mut self, command: &Command) {
        if let Some(registration) = suspected_registration(command) {
            self.suspecting.remove(&registration);
        }
    }

    /// Returns whether this leader has decided to suspect a registration.
    #[must_use]
    pub fn suspects(&self, node: NodeId, boot: BootId) -> bool {
        self.suspecting.contains(&(node, boot))
    }

    /// Returns the latest time that a node's wall clock can show now, if it is still as far ahead of this leader's
    /// clock as in the last report.
    #[must_use]
    pub fn latest_wall_clock(&self, node: NodeId, now: Now) -> Timestamp {
        let ahead = self.nodes.get(&node).map_or(Span::ZERO, |it| it.wall.since(it.received));
        now.wall + ahead
    }

    /// Returns whether all nodes were probably off before this leader began: every daemon that has reported was
    /// registered after that, and the node `missing` has not reported. If only the previous leader had failed, there
    /// would be daemons that were registered earlier. An online node that has not reported yet could be one of them, so
    /// all online nodes must have reported.
    #[must_use]
    pub fn is_cold_start(&self, cluster: &Cluster, missing: NodeId) -> bool {
        let Some(began) = self.began else { return false };
        let spoke = |node: &&Node| self.nodes.contains_key(&node.id);
        let others = cluster.nodes.values().filter(|node| node.id != missing);
        let mut online = others.filter(|node| node.liveness.is_online());
        let mut report = cluster.nodes.values().filter(spoke).peekable();
        report.peek().is_some()
            && report.all(|node| node.id != missing && node.registered > began)
            && online.all(|node| spoke(&node))
    }

    /// Returns the latest time at which a node can have renewed its lease before all nodes were off. `None`: they were
    /// not off, or this time is unknown.
    ///
    /// Each renewal needed a majority of the voters. If a majority of them has ended cleanly since, at least one of
    /// these was still running at the last renewal.
    #[must_use]
    pub fn renewed_before_cold_start(&self, cluster: &Cluster, node: NodeId) -> Option<Timestamp> {
        if !self.is_cold_start(cluster, node) {
            return None;
        }
        let end = |voter| self.nodes.get(voter).and_then(|report| report.previous_run_end);
        let ends: Vec<Timestamp> = self.voters.iter().filter_map(end).collect();
        if ends.len().saturating_mul(2) <= self.voters.len() {
            return None;
        }
        ends.into_iter().max()
    }

    /// Records a renewal. `present` is the registration of the node in the replicated state. Returns whether the
    /// reports of this node are complete.
    pub fn record_renewal(&mut self, renewal: &Renewal, present: Option<BootId>, now: Now) -> bool {
        // A delayed renewal of an earlier registration must not replace newer reports.
        if present != Some(renewal.boot) && !mutant::is(Mutant::AcceptsOldStarts) {
            return false;
        }
        let stored =
            self.nodes.entry(renewal.node).or_insert_with(|| NodeReport::new(renewal, now));
        if stored.boot != renewal.boot {
            *stored = NodeReport::new(renewal, now);
        }
        // A newer renewal has overtaken this one, so its content is outdated.
        if renewal.sent < stored.sent {
            return stored.full;
        }
        let earlier = std::mem::replace(stored, NodeReport::new(renewal, now));
        stored.disks = renewal.disks.clone().unwrap_or(earlier.disks);
        (stored.limits, stored.previous_run_end) = (earlier.limits, earlier.previous_run_end);
        (stored.full, stored.grains) = (earlier.full, earlier.grains);
        for (name, pool) in stored.all_pools() {
            self.growth.entry((renewal.node, name.cloned())).or_default().record(pool, now.boot);
        }
        // A renewal to an earlier leader was delayed, and the copies on the node can have received data since.
        let is_delayed = renewal.term.zip(self.term).is_some_and(|(sent_to, own)| sent_to != own);
        if is_delayed && !mutant::is(Mutant::AcceptsOldTerms) {
            stored.full = false;
            return false;
        }
        if renewal.full {
            stored.grains.clear();
            stored.full = true;
        }
        for (grain, report) in &renewal.grains {
            let copies = report.iter().flat_map(|report| &report.copies);
            let bases = copies.filter_map(|(node, copy)| Some(((*grain, *node), copy.common?)));
            self.last_copy_base.extend(bases);
            match report {
                Some(report) => stored.grains.insert(*grain, report.clone()),
                None => stored.grains.remove(grain),
            };
        }
        stored.full
    }

    /// Removes outdated records and starts the timers of new conditions. The leader calls this once per round, before
    /// it decides.
    pub fn refresh(&mut self, cluster: &Cluster, now: Now) {
        // A node that has registered again may have pruned what it reported before.
        self.nodes.retain(|node, report| {
            cluster.nodes.get(node).is_some_and(|node| node.boot == Some(report.boot))
        });
        let silent = |node: &NodeId, attempt: &mut FencingAttempt| {
            let node = cluster.nodes.get(node);
            node.is_some_and(|it| it.boot == Some(attempt.boot) && !it.liveness.is_online())
        };
        self.attempts.retain(silent);
        let unconfirmed = cluster.nodes.values().filter(|node| node.off.is_none());
        self.seen_unconfirmed.extend(unconfirmed.map(|node| node.id));
        self.growth.retain(|(node, _), _| cluster.nodes.contains_key(node));
        self.not_ready.retain(|node, _| cluster.nodes.contains_key(node));
        self.suspecting.retain(|(node, boot)| {
            let node = cluster.nodes.get(node);
            node.is_some_and(|it| it.boot == Some(*boot) && it.liveness.is_online())
        });
        self.last_copy_base.retain(|(grain, node), _| {
            cluster.grains.get(grain).is_some_and(|grain| grain.receives(*node))
        });
        self.update_unproven_copies(cluster, now.boot);
        let mut timers = BTreeMap::new();
        let mut keep = |key: TimerKey| {
            timers.insert(key, self.timers.get(&key).copied().unwrap_or(now.boot));
        };
        for node in cluster.nodes.values() {
            if let Some(ticks) = node.liveness.countdown() {
                keep(TimerKey::Tick(node.id, ticks));
            }
            if let Some(boot) = node.boot.filter(|_| node.liveness.is_online()) {
                keep(TimerKey::Online(node.id, boot));
            }
            if node.liveness.went_offline() {
                keep(TimerKey::Silent(node.id));
            }
            if node.cold_start_since.is_some() {
                keep(TimerKey::Awaited(node.id));
            }
        }
        for operation in cluster.running_operations() {
            if let Some(record) = operation.phases.last() {
                keep(TimerKey::Phase(operation.id, record.phase));
            }
        }
        for grain in cluster.grains.values() {
            if matches!(grain.stage, Stage::PreCopy { .. }) {
                keep(TimerKey::PreCopy(grain.id));
            }
            if let Stage::PreCopy { to, .. } | Stage::Released { to, .. } = grain.stage
                && self.transfer_problem(grain, to).is_some()
            {
                keep(TimerKey::CopyFails(grain.id));
            }
            if matches!(grain.stage, Stage::Starting { .. }) {
                keep(TimerKey::Starting(grain.id));
            }
            let owner = cluster.owner_of(grain);
            if owner.is_some_and(|owner| !owner.liveness.is_online()) {
                keep(TimerKey::Ownerless(grain.id));
            }
        }
        let sizes = self.adjustments(cluster).into_iter().map(|it| it.timer());
        let timing = cluster.timing_change().map(|it| TimerKey::TimingChange(it.began));
        timers::power_timers(cluster).into_iter().chain(sizes).chain(timing).for_each(keep);
        self.timers = timers;
    }

    fn update_unproven_copies(&mut self, cluster: &Cluster, now: BootTime) {
        let mut copies = BTreeMap::new();
        for grain in cluster.grains.values() {
            let receivers = grain.receivers();
            let before = self.copies.get(&grain.id).filter(|(epoch, _)| *epoch == grain.epoch);
            let added = before.into_iter().flat_map(|(_, before)| receivers.difference(before));
            self.unproven.extend(added.map(|node| (grain.id, *node)));
            copies.insert(grain.id, (grain.epoch, receivers));
        }
        self.copies = copies;
        let mut unproven = std::mem::take(&mut self.unproven);
        unproven.retain(|(id, node)| {
            let grain = cluster.grains.get(id).filter(|it| it.receives(*node));
            grain.is_some_and(|grain| !self.is_in_step(cluster, grain, *node, now))
        });
        self.unproven = unproven;
    }

    /// Returns whether the owner of a grain reports that a copy is nearly complete. The owner must have renewed its
    /// lease for a while: a single renewal can have been delayed and describe an earlier state of the copy.
    pub(crate) fn is_in_step(
        &self,
        cluster: &Cluster,
        grain: &Grain,
        node: NodeId,
        now: BootTime,
    ) -> bool {
        let owner = cluster.owner_of(grain);
        let is_there = owner.is_some_and(|owner| {
            let online = owner.boot.map(|boot| TimerKey::Online(owner.id, boot));
            online.is_some_and(|mark| self.elapsed(mark, now) >= REPORTS_CURRENT_AFTER)
                && self.silence(owner.id, owner.boot, now) < cluster.timing().suspect
        });
        let every = cluster.policy_of(grain).replicate.every;
        is_there && self.lag_at_last_report(grain, node).is_some_and(|lag| lag <= every)
    }

    /// Returns for how long a condition has lasted, as far as this leader knows.
    #[must_use]
    pub fn elapsed(&self, key: TimerKey, now: BootTime) -> Span {
        self.timers.get(&key).map_or(Span::ZERO, |since| now.since(*since))
    }

    /// Returns for how long a node has been suspected, fenced or shut down. The wall clock continues through a change
    /// of leader. This leader's boot clock counts if it gives a longer time, because the wall clocks of nodes differ.
    #[must_use]
    pub fn offline_for(&self, node: &Node, now: Now) -> Span {
        let by_mark = self.elapsed(TimerKey::Silent(node.id), now.boot);
        // The time in which all nodes were off does not count.
        let since = node.liveness.last_contact().max(node.cold_start_since);
        since.map_or(Span::ZERO, |since| now.wall.since(since).max(by_mark))
    }

    /// Returns for how long a node has not renewed its lease. Time before this leader began and before the node
    /// registered does not count.
    #[must_use]
    pub fn silence(&self, node: NodeId, boot: Option<BootId>, now: BootTime) -> Span {
        let report = self.nodes.get(&node).filter(|report| Some(report.boot) == boot);
        let last = report.map_or(self.since, |report| report.last.max(self.since));
        let online = boot.and_then(|boot| self.timers.get(&TimerKey::Online(node, boot)).copied());
        now.since(online.map_or(last, |online| online.max(last)))
    }

    /// Returns the report of a node about a grain.
    #[must_use]
    pub fn report(&self, node: NodeId, grain: GrainId) -> Option<&GrainReport> {
        self.nodes.get(&node).and_then(|renewal| renewal.grains.get(&grain))
    }

    /// Returns what a node has reported about its data of a grain.
    pub(crate) fn data(&self, node: NodeId, grain: GrainId) -> Option<&DataReport> {
        self.report(node, grain)?.data.as_ref()
    }

    /// Returns whether a node has sent a complete report.
    #[must_use]
    pub fn has_full_report(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|report| report.full)
    }

    /// Returns whether the owner of a grain has reported that it has no data of the grain any more: its disk was
    /// replaced, or an operator removed the data.
    #[must_use]
    pub fn has_lost_data(&self, grain: &Grain) -> bool {
        let renewal = grain.owner.and_then(|owner| self.nodes.get(&owner));
        let report = renewal.and_then(|renewal| renewal.grains.get(&grain.id));
        grain.has_dataset
            && renewal.is_some_and(|renewal| renewal.full)
            && report.is_none_or(|report| report.data.is_none())
    }

    /// Returns whether the node of an orphan reports that it does not have the data, for example because its disk was
    /// replaced.
    #[must_use]
    pub fn has_lost_orphan(&self, orphan: &Orphan) -> bool {
        let OrphanKey { grain, epoch, node } = orphan.key;
        // An earlier report does not contain the orphan yet.
        let report = self.nodes.get(&node).filter(|report| report.wall > orphan.kept);
        let orphans = report.and_then(|report| report.orphans.as_ref());
        orphans.is_some_and(|orphans| !orphans.contains(&(grain, epoch)))
    }

    /// Returns the owner's report about its copy on a node.
    #[must_use]
    pub fn copy(&self, grain: &Grain, node: NodeId) -> Option<&CopyReport> {
        let owner = grain.owner?;
        self.report(owner, grain.id)?.copies.get(&node)
    }

    /// Returns why a copy receives no data. `None`: a stream is being sent, or the last one succeeded.
    pub(crate) fn transfer_problem(&self, grain: &Grain, node: NodeId) -> Option<String> {
        let copy = self.copy(grain, node).filter(|copy| copy.sending.is_none())?;
        copy.problem.clone()
    }

    /// Returns for how long the owner can have written what would be lost if it failed now and the copy on `node` were
    /// promoted. `None`: there is no copy, or its node has not reported it since its last start, whatever the owner has
    /// reported about it.
    #[must_use]
    pub fn lag(&self, grain: &Grain, node: NodeId, now: Now) -> Option<Span> {
        let data = self.report(node, grain.id)?.data.as_ref().filter(|data| !data.owner)?;
        let head = data.head.as_ref()?;
        let of_owner = grain.owner.and_then(|owner| self.report(owner, grain.id));
        if of_owner.is_some_and(|report| report.data.is_some()) {
            return self.lag_by_owner(grain, node, now);
        }
        // The owner has not reported, or it has lost the data. Only the report of the copy's own node is left.
        let current_to = data.current_to.map_or(head.created, |known| known.max(head.created));
        grain.lineage_contains(head).then(|| now.wall.since(current_to))
    }

    /// Returns the same from the reports of the owner alone: the age at its last report, plus the time since.
    #[must_use]
    pub fn lag_by_owner(&self, grain: &Grain, node: NodeId, now: Now) -> Option<Span> {
        let report = self.nodes.get(&grain.owner?)?;
        Some(self.lag_at_last_report(grain, node)? + now.boot.since(report.last))
    }

    /// Returns the same at the time of the owner's last report.
    pub(crate) fn lag_at_last_report(&self, grain: &Grain, node: NodeId) -> Option<Span> {
        let report = self.nodes.get(&grain.owner?)?;
        Some(report.wall.since(self.copy(grain, node)?.current_to?))
    }

    /// Returns how many bytes a copy lacks, as measured by its owner. Writes within the lag can come in addition.
    /// `None`: the last measurement is not recent enough to conclude that nothing was written.
    #[must_use]
    pub fn pending(&self, grain: &Grain, node: NodeId, now: Now) -> Option<Bytes> {
        const MEASURED_LATELY: Span = Span::from_secs(1);
        let copy = self.copy(grain, node)?;
        let lately = self.lag_by_owner(grain, node, now).is_some_and(|lag| lag <= MEASURED_LATELY);
        let known = copy.pending.0 > 0 || lately || grain.started.is_none();
        known.then_some(copy.pending)
    }
}

#[cfg(test)]
mod tests;
