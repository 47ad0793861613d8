//! Checks the invariants after every step. Keeps a ledger of the writes of all clients, so that every real loss is
//! known.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::apply::Applied;
use scrap_decide::node::{DatasetRole, HostAction};
use scrap_decide::state::cluster::{Cluster, Key, Outcome};
use scrap_decide::state::refusal::Refusal;
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::time::{Now, Timestamp};
use scrap_schema::unit::Span;

use super::Sim;
use super::disk::{Content, SimDataset};
use super::invariants::LogSummary;
use super::rows::differs;

/// Ledger of all writes, and the violations that were found.
#[derive(Debug, Default)]
pub struct Judge {
    /// Epochs that a node was permitted to start without the voter, although it had lost or released them.
    pub outdated_epochs: BTreeSet<(GrainId, Epoch)>,
    /// All violations. The first one ends a run.
    pub violations: Vec<String>,
    /// Writes that may be missing: discarded by an operator, not synced before a power cut, or only on a disk that was
    /// replaced.
    pub discarded: BTreeMap<GrainId, Content>,
    /// Nodes that were removed.
    pub removed: BTreeSet<NodeId>,
    /// Newest registration of each node.
    pub boots: BTreeMap<NodeId, BootId>,
    /// For each registration: wall clock of the node in its newest granted renewal.
    pub granted: BTreeMap<(NodeId, BootId), Timestamp>,
    /// When each node sent the newest renewal that a leader has received.
    pub last_renewal: BTreeMap<NodeId, u64>,
    /// Highest epoch of each grain.
    epochs: BTreeMap<GrainId, Epoch>,
    /// When each write of a grain was made.
    pub ledger: BTreeMap<GrainId, Vec<Timestamp>>,
    /// The writes of each grain whose answer has left its node.
    pub(super) acknowledged: BTreeMap<GrainId, Content>,
    /// The writes of each grain that were on disks that have failed.
    pub(super) on_failed_disks: BTreeMap<GrainId, Content>,
    /// Content from which each grain continued in its present epoch.
    pub(super) base: BTreeMap<GrainId, Content>,
    /// Summary of the log.
    pub(super) log_summary: LogSummary,
    /// Whether the rows of the state are compared at every entry.
    pub compare_rows: bool,
}

impl Judge {
    /// Handles a recovery of the cluster from this older state.
    pub(super) fn reset_after_recovery(&mut self, cluster: &Cluster) {
        self.log_summary.reset_after_recovery(cluster);
        // Removals after this state do not count any more.
        self.removed.clear();
        self.boots.clear();
        self.granted.clear();
    }

    /// Returns the grain of an action that can remove data.
    #[must_use]
    pub fn removes_data_of(&self, action: &HostAction) -> Option<GrainId> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other actions remove no data")]
        match action {
            HostAction::Promote { grain, .. }
            | HostAction::Demote { grain, .. }
            | HostAction::Orphan { grain, .. }
            | HostAction::RestoreOrphan { grain, .. }
            | HostAction::Discard { grain, .. }
            | HostAction::Restore { grain, .. }
            | HostAction::Prune { grain, .. }
            | HostAction::Destroy { grain }
            | HostAction::Send { grain, .. } => Some(*grain),
            _ => None,
        }
    }

    /// Reports a refusal of the leader's own command, unless the state has changed since the decision.
    pub fn check_refusal(&mut self, command: &str, outcome: &Result<Outcome, Refusal>) {
        if let Err(refusal) = outcome
            && !Sim::is_harmless(refusal)
        {
            self.violations.push(format!(
                "the leader proposed `{command}`, but `apply` rejected it: {refusal}"
            ));
        }
    }

    /// Reports rows that changed although `apply` does not return them. The store would lose these changes.
    pub fn check_touched_rows(
        &mut self,
        before: &Cluster,
        after: &Cluster,
        applied: &Applied,
        command: &Command,
    ) {
        if !self.compare_rows {
            return;
        }
        let keys: BTreeSet<Key> = before.keys().into_iter().chain(after.keys()).collect();
        for key in keys {
            if !applied.changed_rows.contains(&key) && differs(before, after, &key) {
                self.violations
                    .push(format!("{command}: `apply` changed {key:?}, but does not return it"));
            }
        }
        if applied.outcome.is_err() && !applied.changed_rows.is_empty() {
            self.violations.push(format!(
                "{command}: `apply` rejected the command, but returns changed rows: {:?}",
                applied.changed_rows
            ));
        }
    }
}

impl Sim {
    /// Records a violation with the present time.
    pub(super) fn report_violation(&mut self, violation: String) {
        self.judge.violations.push(format!("at {} s: {violation}", self.now / 1000));
    }

    /// Writes once to every running grain.
    pub(super) fn write(&mut self) {
        let now = self.now;
        let (mut violations, mut answered) = (Vec::new(), Vec::new());
        for (index, machine) in self.machines.iter_mut().enumerate().filter(|(_, it)| it.up) {
            let Now { wall: at, boot } = machine.now(now);
            // A volume gets one write, like a grain, however many grains mount it.
            let mut written = BTreeSet::new();
            for (grain, instance) in &machine.instances {
                let is_quiet = self.log_start > 0 && self.quiet.contains(grain);
                if machine.never_ready.contains(grain) || is_quiet || instance.is_paused {
                    continue;
                }
                let Some(dataset) = machine.datasets.get_mut(grain) else {
                    violations.push(format!(
                        "grain {grain} runs on node {} without a dataset",
                        machine.name
                    ));
                    continue;
                };
                if dataset.role != DatasetRole::Owner || dataset.epoch != instance.epoch {
                    let (role, name) = (dataset.role, &machine.name);
                    violations.push(format!(
                        "grain {grain} in epoch {} on node {name} writes to a dataset with role {role:?} and epoch {}",
                        instance.epoch, dataset.epoch
                    ));
                    continue;
                }
                let ledger = self.judge.ledger.entry(*grain).or_default();
                let write = u32::try_from(ledger.len()).unwrap();
                dataset.head.write(write);
                self.versions.record_write(*grain, write, instance.version);
                ledger.push(at);
                for volume in instance.volumes.iter().filter(|it| written.insert(**it)) {
                    let ledger = self.judge.ledger.entry(*volume).or_default();
                    if let Some(dataset) = machine.datasets.get_mut(volume) {
                        dataset.head.write(u32::try_from(ledger.len()).unwrap());
                        ledger.push(at);
                    }
                }
                let last = |id: &GrainId| {
                    Some((
                        *id,
                        u32::try_from(self.judge.ledger.get(id)?.len()).ok()?.checked_sub(1)?,
                    ))
                };
                let writes: Vec<_> =
                    instance.volumes.iter().chain([grain]).filter_map(last).collect();
                match machine.gates.admit(*grain, writes.clone(), boot) {
                    true => {
                        answered.extend(writes.into_iter().map(|(id, write)| (index, id, write)))
                    }
                    false => machine.changed = true,
                }
            }
        }
        answered.into_iter().for_each(|(at, grain, write)| self.acknowledge(at, grain, write));
        violations.into_iter().for_each(|violation| self.report_violation(violation));
    }

    /// Checks that a grain runs only once, in an epoch of its node, and that each epoch has only one writable dataset.
    pub(super) fn judge_step(&mut self) {
        let mut violations = Vec::new();
        for (at, machine) in self.machines.iter().enumerate() {
            let (name, earlier) = (&machine.name, &self.machines[..at]);
            for (grain, instance) in machine.instances.iter().filter(|_| machine.up) {
                let other = earlier.iter().rfind(|it| it.up && it.instances.contains_key(grain));
                if let Some(other) = other.filter(|_| !self.runs_outdated_instance(*grain)) {
                    violations.push(format!(
                        "grain {} runs on nodes {} and {name} at the same time",
                        self.name(*grain),
                        other.name
                    ));
                }
                let committed = self.committed.grains.get(grain);
                let owned = committed.is_none_or(|grain| {
                    grain.epoch_history.iter().any(|owner_epoch| {
                        owner_epoch.epoch == instance.epoch && owner_epoch.node == machine.id
                    })
                });
                let committed = committed.filter(|it| it.epoch == instance.epoch);
                let owned_here = committed.filter(|it| it.owner == Some(machine.id));
                if owned_here.is_some_and(|it| it.armed) && instance.deadline.is_none() {
                    violations.push(format!(
                        "the lease of grain {} is enabled, but it runs on node {name} without a deadline",
                        self.name(*grain)
                    ));
                }
                if !owned {
                    violations.push(format!(
                        "grain {} runs on node {name} in epoch {}, which this node does not own",
                        self.name(*grain),
                        instance.epoch
                    ));
                }
            }
            let heads = machine.datasets.iter().filter(|(_, it)| it.role == DatasetRole::Owner);
            for (grain, dataset) in heads {
                let is_same =
                    |it: &SimDataset| (it.role, it.epoch) == (dataset.role, dataset.epoch);
                let other = earlier.iter().rfind(|it| it.datasets.get(grain).is_some_and(is_same));
                if let Some(other) = other {
                    violations.push(format!(
                        "nodes {} and {name} both have a writable dataset of grain {}, epoch {}",
                        other.name,
                        self.name(*grain),
                        dataset.epoch
                    ));
                }
            }
        }
        violations.into_iter().for_each(|violation| self.report_violation(violation));
        self.judge_volumes();
        self.judge_listing();
        if self.committed.index != self.checked_index {
            self.checked_index = self.committed.index;
            self.judge_state();
            self.judge_epochs();
        }
    }

    /// Checks that epochs never decrease.
    fn judge_epochs(&mut self) {
        let mut decreased = Vec::new();
        for grain in self.committed.grains.values() {
            let highest = self.judge.epochs.entry(grain.id).or_default();
            if grain.epoch < *highest {
                decreased.push(grain.id);
            }
            *highest = grain.epoch.max(*highest);
        }
        for grain in decreased {
            let name = self.name(grain);
            self.report_violation(format!("the epoch of grain {name} has decreased"));
        }
    }

    /// Checks that every acknowledged write still exists, unless the grain was purged or the write may be missing.
    pub fn judge_data(&mut self, only: Option<GrainId>) {
        let mut violations = Vec::new();
        for (grain, ledger) in &self.judge.ledger {
            if self.committed.purged.contains(grain) || only.is_some_and(|only| only != *grain) {
                continue;
            }
            let mut missing = Content::all(u32::try_from(ledger.len()).unwrap());
            if let Some(discarded) = self.judge.discarded.get(grain) {
                missing = missing.without(discarded);
            }
            // The heads come first, because they contain nearly all writes.
            let datasets =
                || self.machines.iter().filter_map(|machine| machine.datasets.get(grain));
            let orphans = self.machines.iter().flat_map(|machine| &machine.orphans);
            let orphans =
                orphans.filter(|((of, _), _)| of == grain).map(|(_, orphan)| &orphan.content);
            let snapshots = datasets().flat_map(|data| data.snapshots.iter().map(|it| &it.content));
            for content in datasets().map(|data| &data.head).chain(orphans).chain(snapshots) {
                if missing.is_empty() {
                    break;
                }
                missing = missing.without(content);
            }
            if !missing.is_empty() {
                let name = self.name(*grain);
                violations
                    .push(format!("acknowledged writes of grain {name} are lost: {missing:?}"));
            }
        }
        violations.into_iter().for_each(|violation| self.report_violation(violation));
    }

    /// Returns the time since the last log entry.
    #[must_use]
    pub fn quiet_for(&self) -> Span {
        Span::from_ms(self.now - self.entries.last().map_or(0, |(at, _)| *at))
    }
}
