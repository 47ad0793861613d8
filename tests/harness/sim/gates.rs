//! Models the gates at which the answers to writes wait, and records which writes were acknowledged. Checks that none of
//! them is lost while the log promises this.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use scrap_decide::node::{
    GateFacts, HostFacts, gate_links, gated_grains, join_gates, release_limit, shorten_backoff,
};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::rules::sync_copy_after_stop;
use scrap_schema::command::AssignCause;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::BootTime;

use super::Sim;
use super::disk::Content;
use super::machine::SimMachine;

/// The numbers of the writes that one answer acknowledges: in the grain, and in its volumes.
pub(super) type Writes = Vec<(GrainId, u32)>;

/// The gates of a machine.
#[derive(Debug, Default)]
pub(super) struct SimGates {
    /// The grains whose packets the kernel holds. A restart of the daemon does not change this.
    enforced: BTreeSet<GrainId>,
    /// Number of snapshots that the daemon has begun.
    begun: u64,
    gates: BTreeMap<GrainId, SimGate>,
}

#[derive(Debug, Default)]
struct SimGate {
    facts: GateFacts,
    limit: u64,
    /// The answers that wait: their ticket, their writes, and their time.
    held: VecDeque<(u64, Writes, BootTime)>,
    links: BTreeSet<GrainId>,
    /// The ticket of the snapshot that is being taken.
    pending: Option<u64>,
}

impl SimGates {
    pub(super) fn facts(&self) -> BTreeMap<GrainId, GateFacts> {
        self.gates.iter().map(|(grain, gate)| (*grain, gate.facts.clone())).collect()
    }

    /// Drops the answers that wait, as the kernel does when the daemon ends.
    pub(super) fn end_daemon(&mut self) {
        self.gates.clear();
    }

    /// Takes the answer to a write. Returns whether it leaves at once.
    pub(super) fn admit(&mut self, grain: GrainId, writes: Writes, now: BootTime) -> bool {
        if !self.enforced.contains(&grain) {
            return true;
        }
        let Some(gate) = self.gates.get_mut(&grain) else { return false };
        let ticket = self.begun + 1;
        gate.facts.awaited = ticket;
        if ticket > gate.limit {
            gate.held.push_back((ticket, writes, now));
            return false;
        }
        gate.facts.released = Some(ticket);
        true
    }

    pub(super) fn begin_snapshot(&mut self, grain: GrainId) {
        if let Some(gate) = self.gates.get_mut(&grain) {
            self.begun += 1;
            gate.pending = Some(self.begun);
        }
    }

    pub(super) fn end_snapshot(
        &mut self,
        grain: GrainId,
        guid: Guid,
        exists: impl Fn(Guid) -> bool,
    ) {
        if let Some(gate) = self.gates.get_mut(&grain) {
            gate.facts.tickets.retain(|guid, _| exists(*guid));
            gate.facts.tickets.extend(gate.pending.take().map(|ticket| (guid, ticket)));
        }
    }
}

impl Sim {
    /// Releases the answers that may leave a machine, and updates the facts about its gates.
    pub(super) fn update_gates(&mut self, at: usize, host: &mut HostFacts) {
        let now = self.machines[at].now(self.now);
        let machine = &mut self.machines[at];
        let gates = &mut machine.gates;
        gates.enforced = gated_grains(machine.id, &machine.cluster).map(|grain| grain.id).collect();
        gates.gates.retain(|grain, _| gates.enforced.contains(grain));
        let mut released = Vec::new();
        for grain in &gates.enforced {
            let gate = gates.gates.entry(*grain).or_default();
            let links = gate_links(&machine.cluster, &machine.cluster.grains[grain]);
            if gate.links != links {
                (gate.links, gate.facts.released) = (links, None);
            }
            let highest = gate.facts.released.get_or_insert(gates.begun + 1);
            gate.limit = release_limit(&machine.cluster, host, *grain, now);
            if !machine.instances.contains_key(grain) {
                gate.held.clear();
            }
            while let Some((ticket, writes, _)) = gate.held.pop_front_if(|it| it.0 <= gate.limit) {
                *highest = ticket.max(*highest);
                released.extend(writes);
            }
            gate.facts.first_held = gate.held.front().map_or(0, |it| it.0);
            gate.facts.stalled_since = gate.held.front().map(|(.., since)| *since);
        }
        host.gates = gates.facts();
        join_gates(&machine.cluster, host, now);
        shorten_backoff(&host.gates, &mut machine.failed, now);
        released.into_iter().for_each(|(grain, write)| self.acknowledge(at, grain, write));
    }

    /// Records that a client has the answer to a write. Checks that another machine has the write, if this is promised.
    pub(super) fn acknowledge(&mut self, at: usize, grain: GrainId, write: u32) {
        self.judge.acknowledged.entry(grain).or_default().write(write);
        let is_promised =
            self.committed.grains.get(&grain).is_some_and(|it| it.sync.copy.is_some());
        if !is_promised {
            return;
        }
        let mut written = Content::default();
        written.write(write);
        let others = self.machines.iter().enumerate().filter(|(other, _)| *other != at);
        let copies = others.filter_map(|(_, other)| Some(&other.datasets.get(&grain)?.head));
        // The disk of a copy can fail between its confirmation and the answer.
        let mut copies = copies.chain(self.judge.on_failed_disks.get(&grain));
        if !copies.any(|copy| written.without(copy).is_empty()) {
            let name = self.name(grain);
            self.report_violation(format!(
                "grain {name} acknowledges a write that no other node has"
            ));
        }
    }

    /// Checks that a copy has every acknowledged write when it gets the role of the synchronous one.
    pub(super) fn judge_sync_copy(&mut self, grain: GrainId, node: NodeId) {
        let copy = self.machine_of(node).and_then(|at| self.machines[at].datasets.get(&grain));
        let lacks =
            copy.zip(self.judge.acknowledged.get(&grain)).map(|(it, all)| all.without(&it.head));
        if lacks.is_some_and(|lacks| !lacks.is_empty()) && self.disk_failed_at.is_none() {
            let name = self.name(grain);
            self.report_violation(format!(
                "the new synchronous copy of grain {name} lacks acknowledged writes"
            ));
        }
    }

    /// Returns whether a node has applied the stop of a grain. Until then, its reports can lack later rounds.
    fn has_seen_stop(&self, cluster: &Cluster, grain: &Grain, node: NodeId) -> bool {
        let machine = self.machine_of(node).map(|at| &self.machines[at]);
        // After a power cut, a daemon applies again what it had seen, before it acts.
        let acts = |it: &&SimMachine| it.registered.is_some_and(|index| index <= it.cluster.index);
        let Some(applied) = machine.filter(acts).map(|it| &it.cluster) else {
            return true;
        };
        let seen =
            applied.grains.get(&grain.id).and_then(|it| sync_copy_after_stop(applied, it, node));
        seen.is_some() && seen == sync_copy_after_stop(cluster, grain, node)
    }

    /// Forgets the acknowledged writes that the data of a grain lacks for a known reason, such as a restore.
    pub(super) fn continue_with(&mut self, grain: GrainId, content: &Content) {
        let acknowledged = self.judge.acknowledged.entry(grain).or_default();
        *acknowledged = acknowledged.without(&acknowledged.without(content));
    }

    /// Checks that a new epoch starts with every acknowledged write, unless a loss was announced or accepted.
    pub(super) fn judge_acknowledged(
        &mut self,
        before: &Cluster,
        grain: GrainId,
        content: &Content,
        cause: &AssignCause,
    ) {
        let lost = self.judge.acknowledged.get(&grain).map_or(0, |it| it.without(content).len());
        self.continue_with(grain, content);
        let after = self.committed.grains.get(&grain);
        if after.is_some_and(|it| it.owner.is_some_and(|owner| it.sync.requires(owner))) {
            let name = self.name(grain);
            self.report_violation(format!("the owner of grain {name} is its own synchronous copy"));
        }
        let (AssignCause::Failover { loss }, Some(old)) = (cause, before.grains.get(&grain)) else {
            return;
        };
        let is_reported = loss.as_ref().is_some_and(|loss| loss.keeps_acknowledged);
        self.trace.tally.lossless_failovers += u64::from(is_reported);
        let copy = old.sync.copy.filter(|_| is_reported);
        if copy.is_some_and(|copy| !self.has_seen_stop(before, old, copy)) {
            let name = self.name(grain);
            self.report_violation(format!(
                "grain {name} fails over before its synchronous copy knows that it has stopped"
            ));
        }
        // An operator accepts a loss for the whole group.
        let accepts_loss = |member: &&Grain| {
            let operation = member.operation.and_then(|id| before.operations.get(&id));
            operation
                .is_some_and(|it| matches!(it.work, Work::Failover { accept_loss: Some(_), .. }))
        };
        let is_accepted = old.operation.is_some() || before.group_of(old).iter().any(accepts_loss);
        let is_promised = old.sync.copy.is_some() && !is_accepted;
        if lost > 0 && (is_reported || is_promised) {
            let name = self.name(grain);
            self.report_violation(format!(
                "the failover of grain {name} loses {lost} acknowledged writes"
            ));
        }
    }
}
