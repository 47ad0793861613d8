//! Checks the order of log entries and the handling of copies: when a grain may be assigned to a node, which streams a
//! copy may accept, and which snapshots owner and copy have to keep. Does not use the code that implements these rules.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::node::DatasetRole;
use scrap_decide::state::cluster::{Cluster, EpochRejection, Grain, Liveness, Node, Stage};
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Snapshot};

use super::Sim;
use super::volumes::work_on;

/// Summary of the committed entries.
#[derive(Debug, Default)]
pub struct LogSummary {
    /// Owner of every epoch of a grain.
    owners: BTreeMap<(GrainId, Epoch), NodeId>,
    /// Starts of nodes that count as stopped.
    stopped_boots: BTreeSet<(NodeId, BootId)>,
    /// Epochs that their owner has released.
    released: BTreeSet<(GrainId, Epoch)>,
}

impl LogSummary {
    /// Records an entry that has changed the state.
    pub(super) fn record(&mut self, command: &Command) {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands release no grain")]
        match command {
            Command::FenceNode { node, boot }
            | Command::ConfirmNodeStopped { node, boot }
            | Command::LeaveNode { node, boot }
            | Command::ConfirmNodeOff { node, boot, .. } => {
                self.stopped_boots.insert((*node, *boot));
            }
            Command::GrainReleased { grain, epoch, .. }
            // The epoch has never begun on that node.
            | Command::EpochRejected { grain, epoch, verified: true } => {
                self.released.insert((*grain, *epoch));
            }
            _ => (),
        }
    }

    /// Records that a grain runs again on its owner, because its migration was aborted.
    pub(super) fn take_back(&mut self, grain: &Grain) {
        self.released.remove(&(grain.id, grain.epoch));
    }

    /// Handles a recovery of the cluster from an older state. Later entries do not count any more.
    pub(super) fn reset_after_recovery(&mut self, cluster: &Cluster) {
        let known = |grain: &GrainId, epoch: Epoch| {
            cluster.grains.get(grain).is_some_and(|grain| epoch <= grain.epoch)
        };
        self.owners.retain(|(grain, epoch), _| known(grain, *epoch));
        self.released.clear();
    }

    /// Records the assignment of a grain. Returns an error text if the epoch belongs to another node.
    pub(super) fn record_assignment(
        &mut self,
        id: GrainId,
        epoch: Epoch,
        to: NodeId,
    ) -> Option<String> {
        let other = self.owners.insert((id, epoch), to).filter(|other| *other != to)?;
        Some(format!("epoch {epoch} already belongs to node {other}"))
    }

    /// Returns whether the log proves that nothing of this start of a node runs any more.
    pub(super) fn is_confirmed_stopped(&self, node: NodeId, boot: Option<BootId>) -> bool {
        boot.is_some_and(|boot| self.stopped_boots.contains(&(node, boot)))
    }

    /// Returns why the grain must not be assigned to this node.
    pub(super) fn assignment_error(
        &self,
        before: &Cluster,
        after: &Cluster,
        id: GrainId,
        to: NodeId,
        base: Option<&Snapshot>,
        cause: &AssignCause,
    ) -> Option<String> {
        let (old, new) = (before.grains.get(&id)?, after.grains.get(&id)?);
        if new.epoch <= old.epoch && old.owner.is_some() {
            return Some(format!("its epoch {} does not increase", old.epoch));
        }
        if before.nodes.get(&to).is_none_or(|node| node.role != NodeRole::Data) {
            return Some(format!("node {to} cannot run grains"));
        }
        let owner = old.owner.filter(|owner| *owner != to)?;
        let known = before.nodes.get(&owner);
        let is_stopped = self.is_confirmed_stopped(owner, known.and_then(|node| node.boot));
        let released = self.released.contains(&(id, old.epoch));
        if !is_stopped && !released && !owner_declared_off(before, old) {
            return Some(format!("its owner, node {owner}, is not confirmed to have stopped it"));
        }
        let released_to = match &old.stage {
            Stage::Released { to, last, .. } => Some((*to, last.guid)),
            Stage::Unplaced
            | Stage::Stable
            | Stage::PreCopy { .. }
            | Stage::Quiescing { .. }
            | Stage::Starting { .. }
            | Stage::Restarting { .. }
            | Stage::Restoring { .. }
            | Stage::Updating { .. }
            | Stage::Cloning { .. } => None,
        };
        // A clean shutdown also stops the grains that run without a lease. The end of a countdown proves nothing about
        // them.
        let is_shut_down = |node: &Node| matches!(node.liveness, Liveness::ShutDown { .. });
        let off = known.is_some_and(|node| node.off.is_some() || is_shut_down(node));
        // The leases of its grains protect a volume.
        let is_armed = old.armed || old.spec.is_volume();
        match cause {
            AssignCause::Migrate { .. } => {
                let assigned = base.map(|base| (to, base.guid));
                (released_to != assigned || assigned.is_none()).then(|| {
                    "its owner has released it to another node or with another snapshot".to_owned()
                })
            }
            AssignCause::Failover { .. } => {
                let never_started = old.epoch_rejection != EpochRejection::No;
                if !is_armed && !off && !never_started && !owner_declared_off(before, old) {
                    return Some(
                        "its lease is disabled and its owner is not confirmed off".to_owned(),
                    );
                }
                (most_nodes_unresponsive(before) && !has_failover_request(before, old))
                    .then(|| "more than half of the data nodes are unresponsive".to_owned())
            }
            AssignCause::Promote { .. } => (!is_armed && !released && !off)
                .then(|| "its lease is disabled and its owner has not released it".to_owned()),
            AssignCause::Place => None,
        }
    }
}

/// Returns whether an operator has requested the failover.
fn has_failover_request(cluster: &Cluster, grain: &Grain) -> bool {
    work_on(cluster, grain).any(|work| matches!(work, Work::Failover { .. }))
}

/// Returns whether an operator has declared the owner off when requesting the failover.
fn owner_declared_off(cluster: &Cluster, grain: &Grain) -> bool {
    work_on(cluster, grain).any(|work| matches!(work, Work::Failover { owner_is_off: true, .. }))
}

/// Returns whether more than half of the data nodes are unresponsive.
pub(super) fn most_nodes_unresponsive(cluster: &Cluster) -> bool {
    let generation = cluster.identity.as_ref().map_or(0, |identity| identity.generation);
    // Nodes of another generation do not take part.
    let data = cluster.nodes.values().filter(|node| node.role == NodeRole::Data);
    let data = data.filter(|node| node.generation == generation);
    let registered: Vec<_> = data.filter(|node| node.boot.is_some()).collect();
    // A node that an operator has confirmed as off does not count as unresponsive.
    let is_confirmed_off = |node: &&&Node| node.off.as_ref().is_some_and(|off| off.by.is_person());
    let unresponsive = registered
        .iter()
        .filter(|node| !is_confirmed_off(node))
        .filter(|node| matches!(node.liveness, Liveness::Suspect { .. } | Liveness::Fenced { .. }));
    unresponsive.count() * 2 > registered.len()
}

impl Sim {
    /// Checks an instance that is started.
    pub(super) fn judge_start(&mut self, at: usize, id: GrainId, epoch: Epoch) {
        let machine = &self.machines[at];
        let registered = machine.cluster.nodes.get(&machine.id).and_then(|node| node.boot);
        let registered = registered.is_some_and(|boot| boot > machine.daemon_start);
        let (name, grain_name) = (machine.name.clone(), self.name(id));
        if !registered && !machine.is_voter_off {
            self.report_violation(format!(
                "node {name} starts grain {grain_name} before its daemon is registered"
            ));
        }
        let machine = &self.machines[at];
        let Some(grain) = machine.cluster.grains.get(&id) else { return };
        let now = machine.clock.read(self.now);
        let deadline = machine.instances.get(&id).and_then(|instance| instance.deadline);
        if grain.armed && grain.epoch == epoch && deadline.is_none_or(|deadline| deadline <= now) {
            self.report_violation(format!(
                "node {name} starts grain {grain_name} without a deadline in the future"
            ));
        }
        let machine = &self.machines[at];
        let granted = machine.lease_holder.lease().granted;
        let lease_expired =
            granted.is_none_or(|granted| granted + machine.cluster.timing().lease <= now);
        let armed = machine.cluster.grains.get(&id).is_some_and(|it| it.armed && it.epoch == epoch);
        if armed && lease_expired {
            self.report_violation(format!(
                "node {name} starts grain {grain_name} without a valid lease"
            ));
        }
    }

    /// Checks a stream before it changes a copy.
    pub(super) fn judge_receive(
        &mut self,
        at: usize,
        peer: usize,
        id: GrainId,
        from: Option<Guid>,
    ) {
        let (sender, receiver) = (&self.machines[at], &self.machines[peer]);
        let mut error = None;
        match receiver.cluster.grains.get(&id) {
            Some(grain) if grain.owner != Some(sender.id) => error = Some("is not its owner"),
            Some(grain) if sender.datasets.get(&id).map(|it| it.epoch) != Some(grain.epoch) => {
                error = Some("has a dataset of another epoch");
            }
            Some(_) => (),
            None => error = Some("sends a grain that is unknown to the receiver"),
        }
        if receiver.instances.contains_key(&id) {
            error = Some("overwrites the dataset of a running grain");
        }
        if let Some(copy) = receiver.datasets.get(&id) {
            let newest = copy.snapshots.last().map(|newest| newest.metadata.guid);
            if copy.role != DatasetRole::Standby
                || copy.writes_since_snapshot() > 0
                || newest != from
            {
                error = Some("overwrites data that does not end at the base of the stream");
            }
        }
        if let Some(error) = error {
            let (sender, name) = (sender.name.clone(), self.name(id));
            let receiver = receiver.name.clone();
            self.report_violation(format!(
                "invalid stream of grain {name} from node {sender} to node {receiver}: the sender {error}"
            ));
        }
    }

    /// Checks the snapshots that an owner prunes. It must keep the last one in common with a copy that it reaches, the
    /// one from which its next stream to a copy begins, and the one at which an offline copy ends according to the log.
    /// `copies` are the nodes that had copies when the removal began.
    pub(super) fn judge_prune(
        &mut self,
        at: usize,
        id: GrainId,
        copies: &BTreeSet<NodeId>,
        before: &[Guid],
        pruned: &[Guid],
    ) {
        let machine = &self.machines[at];
        let Some(grain) = machine.cluster.grains.get(&id) else { return };
        if grain.owner != Some(machine.id) {
            return;
        }
        let mut violations = Vec::new();
        for node in grain.standbys.intersection(copies) {
            let Some(peer) = self.machine_of(*node) else { continue };
            let (owner_name, copy_name) = (&machine.name, &self.machines[peer].name);
            let copy = self.machines[peer].datasets.get(&id);
            let newest_on_copy =
                copy.and_then(|copy| copy.snapshots.last()).map(|it| it.metadata.guid);
            // A stream can have changed the copy after this entry.
            let pinned = grain
                .pinned_copy_bases
                .get(node)
                .copied()
                .flatten()
                .filter(|it| Some(*it) == newest_on_copy);
            if pinned.is_some_and(|guid| pruned.contains(&guid)) {
                violations.push(format!(
                    "node {owner_name} prunes the newest snapshot of the offline copy of grain {} on node {copy_name}",
                    grain.name
                ));
            }
            let known = machine.copies.get(&(id, *node)).and_then(|it| it.facts.snapshots.as_ref());
            let base = known
                .and_then(|known| before.iter().rev().find(|guid| known.contains(guid)))
                .filter(|base| pruned.contains(base));
            if base.is_some() {
                violations.push(format!(
                    "node {owner_name} prunes the base of its next stream of grain {} to node {copy_name}",
                    grain.name
                ));
            }
            let online =
                machine.cluster.nodes.get(node).is_some_and(|node| node.liveness.is_online());
            let Some(copy) = copy.filter(|_| online && self.can_communicate(at, peer)) else {
                continue;
            };
            let mut common =
                before.iter().filter(|guid| copy.snapshot(**guid).is_some()).peekable();
            if common.peek().is_some() && common.all(|guid| pruned.contains(guid)) {
                violations.push(format!(
                    "node {owner_name} prunes the last snapshot of grain {} that node {copy_name} has, too",
                    grain.name
                ));
            }
        }
        violations.into_iter().for_each(|violation| self.report_violation(violation));
    }

    /// Checks, after all activity has ended, that owner and copies have a common snapshot. Both must hold it if they
    /// reach each other.
    pub(super) fn judge_bases(&mut self) {
        let mut violations = Vec::new();
        for grain in self.committed.grains.values().filter(|it| matches!(it.stage, Stage::Stable)) {
            let Some(owner) = grain.owner.and_then(|owner| self.machine_of(owner)) else {
                continue;
            };
            let Some(head) = self.machines[owner].datasets.get(&grain.id) else { continue };
            for node in &grain.standbys {
                let Some(peer) = self.machine_of(*node) else { continue };
                let copy = self.machines[peer].datasets.get(&grain.id);
                let Some(copy) = copy.filter(|copy| !copy.snapshots.is_empty()) else { continue };
                let is_partitioned = !self.can_communicate(owner, peer);
                let holds = |guid: &Guid| {
                    if is_partitioned {
                        return true;
                    }
                    head.held.values().any(|it| it == guid)
                        && copy.held.values().any(|it| it == guid)
                };
                let mut copy_guids = copy.snapshots.iter().map(|snapshot| snapshot.metadata.guid);
                if !copy_guids.any(|guid| head.snapshot(guid).is_some() && holds(&guid)) {
                    let (one, two) = (&self.machines[owner].name, &self.machines[peer].name);
                    violations.push(format!(
                        "nodes {one} and {two} hold no common snapshot of grain {}",
                        grain.name
                    ));
                }
            }
        }
        violations.into_iter().for_each(|violation| self.report_violation(violation));
    }
}
