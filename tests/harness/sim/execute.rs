//! Simulates the host backends. Every action of `plan_node` takes some time and then has its effect, or fails with a
//! reason and is retried later. A daemon that ends loses its unfinished actions.

use std::collections::BTreeSet;

use scrap_decide::apply::proposal_policy::may_propose;
use scrap_decide::node::{ActionFailure, DatasetRole, Dirty, HostAction, hold_tag};
use scrap_decide::replication::expects_rounds;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Now;
use scrap_schema::unit::{Bytes, Span};

use super::disk::{SimDataset, SimSnapshot};
use super::machine::RunningAction;
use super::{Sim, action_text};

/// Default time that a grain takes to stop.
const STOP_MS: u64 = 300;
/// Time until all nodes can have received the report of a failure, including the election of a new leader.
const FAILURE_KNOWN_MS: u64 = 10_000;
/// Longest pause before a failed action is retried.
const RETRY_MS_MAX: u64 = 15_000;

pub(super) type Effect = Result<(), String>;

impl Sim {
    /// Begins an action.
    pub(super) fn begin_action(&mut self, at: usize, action: HostAction) {
        if let Some(text) = action_text::action(|grain| self.name(grain), &action) {
            let source = format!("{}/agent", self.machines[at].name);
            self.log_line(&source, &text);
        }
        self.trace.action(self.now, at, &action);
        let machine = &self.machines[at];
        if let HostAction::Report { command } = &action
            && !may_propose(&machine.cluster, machine.id, command)
        {
            let name = machine.name.clone();
            self.report_violation(format!(
                "node {name} proposes a command that it must not propose: {command}"
            ));
        }
        let now = self.machines[at].now(self.now);
        // A report can be delayed for a long time.
        let stalled = matches!(action, HostAction::Report { .. })
            && self.random_below(1000) < self.network_conditions.stalls;
        let stall =
            if stalled { self.random_below(self.network_conditions.stall_ms * 2) } else { 0 };
        let end = match self.duration(at, &action) {
            Ok(duration) => self.now + duration + stall,
            Err(error) => return self.record_failed_action(at, &action, error),
        };
        let (mut new_writes, mut copies) = (0, BTreeSet::new());
        match &action {
            HostAction::Prune { grain, .. } => {
                let known = self.machines[at].cluster.grains.get(grain);
                copies.extend(known.into_iter().flat_map(|grain| &grain.standbys));
            }
            HostAction::MeasureWrites { grain } => {
                new_writes = self.machines[at]
                    .datasets
                    .get(grain)
                    .map_or(0, SimDataset::writes_since_snapshot);
            }
            HostAction::Snapshot { grain, .. } => self.machines[at].gates.begin_snapshot(*grain),
            HostAction::Stop { grain, .. } | HostAction::Pause { grain, .. } => {
                if let Some(run) = self.machines[at].runs.get_mut(grain) {
                    run.stopping.get_or_insert(now.wall);
                }
            }
            _ => (),
        }
        let running = RunningAction { action, started: now, end, awaits: None, new_writes, copies };
        self.machines[at].running_actions.push(running);
    }

    /// Returns the duration of an action in milliseconds, or why it cannot begin.
    fn duration(&self, at: usize, action: &HostAction) -> Result<u64, String> {
        Ok(match action {
            HostAction::Create { .. }
            | HostAction::Demote { .. }
            | HostAction::MeasureWrites { .. }
            | HostAction::Prune { .. }
            | HostAction::Hold { .. }
            | HostAction::Release { .. }
            | HostAction::WriteMetadata { .. }
            | HostAction::ExtendDeadlines { .. }
            | HostAction::Arm { .. }
            | HostAction::Disarm { .. }
            | HostAction::SetLimits { .. }
            | HostAction::Snapshot { .. }
            | HostAction::Report { .. } => 50,
            HostAction::Promote { .. }
            | HostAction::Orphan { .. }
            | HostAction::RestoreOrphan { .. }
            | HostAction::Discard { .. }
            | HostAction::CloneFrom { .. }
            | HostAction::CloneTemplate { .. }
            | HostAction::DropTemplate { .. }
            | HostAction::Destroy { .. } => 100,
            HostAction::Restore { .. }
            | HostAction::Start { .. }
            | HostAction::Resume { .. }
            | HostAction::RestartService { .. } => 200,
            HostAction::LoadBackup { .. }
            | HostAction::PrepareUpdate { .. }
            | HostAction::CheckVolumes { .. } => 2000,
            // Prevents a tight loop of queries.
            HostAction::QueryCopy { .. } => 500,
            HostAction::Fetch { template, from } => {
                let peer = self.machine_of(*from).ok_or("no such node")?;
                if !self.can_stream(at, peer) {
                    return Err("the stream cannot be opened".to_owned());
                }
                let size = self.committed.templates.get(template).map_or(0, |it| it.size.0);
                (size * 1000 / self.rate).max(self.stream_ms)
            }
            HostAction::Stop { grain, grace, .. } | HostAction::Pause { grain, grace } => {
                self.slow_stops.get(grain).copied().unwrap_or(STOP_MS).min(grace.ms()).max(50)
            }
            HostAction::Send { grain, node, from, to } => {
                let peer = self.machine_of(*node).ok_or("no such node")?;
                if !self.can_stream(at, peer) {
                    return Err("the stream cannot be opened".to_owned());
                }
                // A receiver that is behind decides when it has caught up; see `receive_stream`.
                let epoch =
                    self.machines[at].datasets.get(grain).map(|it| it.epoch).unwrap_or_default();
                let is_round =
                    expects_rounds(*node, self.machines[peer].cluster.grains.get(grain), epoch);
                let wait = if is_round { 0 } else { self.catch_up_wait_ms(at, peer) };
                if wait == 0 {
                    self.admit(at, *grain, peer, *from)?;
                }
                let bytes = self.stream_bytes(at, *grain, *from, *to);
                wait + (bytes * 1000 / self.rate).max(self.stream_ms)
            }
        })
    }

    /// Returns the index of the machine that is this node.
    #[must_use]
    pub fn machine_of(&self, node: NodeId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.id == node)
    }

    /// Ends the actions that are due. Fails streams whose connection is interrupted.
    pub(super) fn finish_due_actions(&mut self, at: usize) {
        if !self.machines[at].is_running() || self.machines[at].running_actions.is_empty() {
            return;
        }
        for running in std::mem::take(&mut self.machines[at].running_actions) {
            if let HostAction::Send { node, .. } = &running.action {
                let peer = self.machine_of(*node);
                if !peer.is_some_and(|peer| self.can_stream(at, peer)) {
                    self.record_failed_action(
                        at,
                        &running.action,
                        "the stream was interrupted".to_owned(),
                    );
                    continue;
                }
            }
            let applied = self.machines[at].cluster.index;
            let is_over = running.awaits.map_or(running.end <= self.now, |index| index <= applied);
            if !is_over {
                self.machines[at].running_actions.push(running);
                continue;
            }
            self.machines[at].changed = true;
            if running.awaits.is_some() {
                self.machines[at].failed.remove(&running.action.lock());
                continue;
            }
            let lock = running.action.failure_lock();
            let data_removed_from = self.judge.removes_data_of(&running.action);
            let action = running.action.clone();
            self.judge_volume_action(at, &action);
            match self.apply_action(at, running) {
                Ok(()) => drop(self.machines[at].failed.remove(&lock)),
                Err(error) => self.record_failed_action(at, &action, error),
            }
            if let HostAction::Restore { grain, .. }
            | HostAction::LoadBackup { grain, .. }
            | HostAction::Start { grain, .. } = action
                && let Some(head) = self.machines[at].datasets.get(&grain).map(|it| it.head.clone())
            {
                self.continue_with(grain, &head);
            }
            if data_removed_from.is_some() {
                self.judge_data(data_removed_from);
            }
        }
    }

    /// Records and logs the error of an action, and sets the time of its next attempt.
    fn record_failed_action(&mut self, at: usize, action: &HostAction, error: String) {
        self.trace.note(self.now, format_args!("{at} failed: {action}: {error}"));
        let Now { boot: now, wall } = self.machines[at].now(self.now);
        if let HostAction::Send { grain, node, .. } | HostAction::QueryCopy { grain, node } = action
        {
            let name = self.name(*grain);
            let target = self.committed.node_name(*node);
            let known = self.machines[at].copies.entry((*grain, *node)).or_default();
            known.facts.record_failure(wall);
            if known.error.as_ref() != Some(&error) {
                known.error = Some(error.clone());
                let source = format!("{}/host", self.machines[at].name);
                self.log_line(&source, &format!("copy of {name} on {target}: {error}"));
            }
        }
        let machine = &mut self.machines[at];
        machine.changed = true;
        let lock = action.failure_lock();
        let attempts = machine.failed.get(&lock).map_or(1, |failure| failure.attempts + 1);
        let pause = (500 << attempts.min(6)).min(RETRY_MS_MAX);
        let retry_at = now + Span::from_ms(pause);
        machine.failed.insert(lock, ActionFailure { attempts, retry_at, why: error });
    }

    fn demote(&mut self, at: usize, grain: GrainId, epoch: Epoch) -> Effect {
        let dataset = self.dataset(at, grain)?;
        if dataset.writes_since_snapshot() > 0 {
            return Err("the dataset has writes since its last snapshot".to_owned());
        }
        (dataset.role, dataset.epoch) = (DatasetRole::Standby, epoch);
        self.machines[at].dirty.remove(&grain);
        Ok(())
    }

    /// Applies the effect of an action.
    fn apply_action(&mut self, at: usize, running: RunningAction) -> Effect {
        let RunningAction { action, started, new_writes, copies, .. } = running;
        match action {
            HostAction::Create { grain, epoch } => self.create_dataset(at, grain, epoch),
            HostAction::Promote { grain, epoch } => self.promote(at, grain, epoch),
            HostAction::Demote { grain, epoch } => self.demote(at, grain, epoch),
            HostAction::Orphan { .. }
            | HostAction::RestoreOrphan { .. }
            | HostAction::Discard { .. }
            | HostAction::CloneFrom { .. } => self.apply_orphan_action(at, action),
            HostAction::CloneTemplate { .. }
            | HostAction::Fetch { .. }
            | HostAction::DropTemplate { .. } => self.apply_template_action(at, &action),
            HostAction::Restore { grain, operation, snapshot } => {
                self.restore(at, grain, operation, snapshot)
            }
            HostAction::LoadBackup { grain, epoch, before } => {
                self.load_backup(at, grain, epoch, before.is_none())
            }
            HostAction::Snapshot { grain, name } => {
                self.take_snapshot(at, grain, name, started.wall)
            }
            HostAction::MeasureWrites { grain } => {
                let (_, write) = self.sizes.get(&grain).copied().unwrap_or((0, 1));
                let bytes = Bytes(new_writes * write);
                let dirty = Dirty { bytes, at: started.wall, probed: started.boot };
                self.machines[at].record_measurement(grain, dirty);
                Ok(())
            }
            HostAction::Prune { grain, snapshots } => self.prune(at, grain, &snapshots, &copies),
            HostAction::Hold { grain, node, snapshot } => {
                self.hold_snapshot(at, grain, node, snapshot)
            }
            HostAction::Release { grain, tag } => {
                self.dataset(at, grain)?.held.remove(&tag);
                Ok(())
            }
            HostAction::Destroy { grain } => {
                self.destroy_dataset(at, grain);
                self.machines[at].runs.remove(&grain);
                Ok(())
            }
            HostAction::WriteMetadata { grain, generation } => {
                self.dataset(at, grain)?.spec_generation = generation;
                Ok(())
            }
            HostAction::QueryCopy { grain, node } => self.query_copy(at, grain, node),
            HostAction::Send { grain, node, from, to } => {
                self.receive_stream(at, grain, node, from, to)
            }
            HostAction::Start { .. }
            | HostAction::Stop { .. }
            | HostAction::Pause { .. }
            | HostAction::Resume { .. }
            | HostAction::RestartService { .. }
            | HostAction::Arm { .. }
            | HostAction::Disarm { .. }
            | HostAction::SetLimits { .. }
            | HostAction::ExtendDeadlines { .. } => self.apply_run_action(at, &action),
            HostAction::PrepareUpdate { .. } | HostAction::CheckVolumes { .. } => {
                self.prepare_update(at, action)
            }
            HostAction::Report { command } => self.report(at, *command),
        }
    }

    fn restore(
        &mut self,
        at: usize,
        grain: GrainId,
        operation: OperationId,
        snapshot: Guid,
    ) -> Effect {
        let dataset = self.dataset(at, grain)?;
        let restored = dataset.snapshot(snapshot).ok_or("the snapshot does not exist")?;
        dataset.head = restored.content.clone();
        dataset.head_restored = true;
        dataset.restored = Some(operation);
        self.machines[at].dirty.remove(&grain);
        Ok(())
    }

    fn create_dataset(&mut self, at: usize, grain: GrainId, epoch: Epoch) -> Effect {
        let datasets = &mut self.machines[at].datasets;
        if datasets.contains_key(&grain) {
            return Err("the dataset already exists".to_owned());
        }
        datasets.insert(grain, SimDataset::new(DatasetRole::Owner, epoch));
        Ok(())
    }

    fn destroy_dataset(&mut self, at: usize, grain: GrainId) {
        let removed = self.machines[at].datasets.remove(&grain);
        self.machines[at].dirty.remove(&grain);
        // If a disk has just failed, no node has detected yet that this surplus copy is the last one.
        if let Some(removed) = removed
            && self.disk_failed_at.is_some_and(|at| self.now < at + FAILURE_KNOWN_MS)
        {
            self.record_possible_loss(grain, removed.all_writes());
        }
    }

    pub(super) fn dataset(&mut self, at: usize, grain: GrainId) -> Result<&mut SimDataset, String> {
        let missing = || "the dataset does not exist".to_owned();
        self.machines[at].datasets.get_mut(&grain).ok_or_else(missing)
    }

    pub(super) fn hold_snapshot(
        &mut self,
        at: usize,
        grain: GrainId,
        node: NodeId,
        snapshot: Guid,
    ) -> Effect {
        if self.holds_fail {
            return Err("cannot hold the snapshot".to_owned());
        }
        let dataset = self.dataset(at, grain)?;
        dataset.snapshot(snapshot).ok_or("the snapshot does not exist")?;
        dataset.held.insert(hold_tag(node), snapshot);
        Ok(())
    }

    fn promote(&mut self, at: usize, grain: GrainId, epoch: Epoch) -> Effect {
        let dataset = self.dataset(at, grain)?;
        dataset.role = DatasetRole::Owner;
        dataset.epoch = epoch;
        self.machines[at].dirty.remove(&grain);
        Ok(())
    }

    fn apply_template_action(&mut self, at: usize, action: &HostAction) -> Effect {
        match action {
            HostAction::CloneTemplate { grain, epoch, template, snapshot } => {
                if self.machines[at].templates.get(template) != Some(snapshot) {
                    return Err("the template does not exist on this node".to_owned());
                }
                let created = super::machine::wall(self.now);
                let dataset = SimDataset::of_template(*epoch, *snapshot, created);
                self.machines[at].datasets.insert(*grain, dataset);
                Ok(())
            }
            HostAction::Fetch { template, from } => self.fetch_template(at, *template, *from),
            HostAction::DropTemplate { template } => {
                self.machines[at].templates.remove(template);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn fetch_template(&mut self, at: usize, template: TemplateId, from: NodeId) -> Effect {
        let peer = self.machine_of(from).ok_or("no such node")?;
        let guid = *self.machines[peer]
            .templates
            .get(&template)
            .ok_or("the template does not exist on the sender")?;
        self.machines[at].templates.insert(template, guid);
        Ok(())
    }

    pub(super) fn take_snapshot(
        &mut self,
        at: usize,
        grain: GrainId,
        name: SnapshotName,
        created: scrap_schema::time::Timestamp,
    ) -> Effect {
        self.last_guid += 1;
        let guid = Guid(self.last_guid);
        let dataset = self.dataset(at, grain)?;
        if dataset.role != DatasetRole::Owner {
            return Err("cannot take a snapshot of a copy".to_owned());
        }
        if !dataset.snapshots.iter().any(|snapshot| snapshot.metadata.name == name) {
            let content = dataset.head.clone();
            let metadata = Snapshot { name, guid, created };
            dataset.snapshots.push(SimSnapshot { metadata, content });
            dataset.head_restored = false;
            let machine = &mut self.machines[at];
            let exists = |guid| machine.datasets[&grain].snapshot(guid).is_some();
            machine.gates.end_snapshot(grain, guid, exists);
        }
        self.machines[at].dirty.remove(&grain);
        Ok(())
    }

    fn prune(
        &mut self,
        at: usize,
        grain: GrainId,
        guids: &[Guid],
        copies: &BTreeSet<NodeId>,
    ) -> Effect {
        let dataset = self.dataset(at, grain)?;
        let newest = dataset.snapshots.last().map(|snapshot| snapshot.metadata.guid);
        let held: Vec<Guid> = dataset.held.values().copied().collect();
        if guids.iter().any(|guid| held.contains(guid) || newest == Some(*guid)) {
            return Err("a snapshot is held".to_owned());
        }
        let before: Vec<Guid> = dataset.snapshots.iter().map(|it| it.metadata.guid).collect();
        dataset.snapshots.retain(|snapshot| !guids.contains(&snapshot.metadata.guid));
        self.judge_prune(at, grain, copies, &before, guids);
        Ok(())
    }
}
