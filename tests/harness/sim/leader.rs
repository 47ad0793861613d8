//! Calls `plan_cluster` on the leader and proposes the commands of the plan.

use std::collections::BTreeSet;

use scrap_decide::leader::plan_cluster;
use scrap_decide::state::refusal::Refusal;
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, NodeId};

use super::{NoLeader, Sim};

/// Interval after which a leader plans again even if nothing has changed.
const LEADER_INTERVAL_MS: u64 = 1_000;
/// Longest time until an appended entry is committed when disks are slow.
const PENDING_MS: u64 = 6_000;

impl Sim {
    /// Plans as the leader and proposes the commands, if the state has changed or the interval is over.
    pub(super) fn run_leader(&mut self, at: usize) {
        let now = self.now;
        let machine = &mut self.machines[at];
        if !machine.is_running() {
            return;
        }
        let Some(leader_state) = machine.leader_state.as_mut() else { return };
        if leader_state.planned_index == machine.cluster.index
            && now < leader_state.planned_at + LEADER_INTERVAL_MS
        {
            return;
        }
        // A leader plans again after its own entries are committed.
        if !self.pending.is_empty() {
            return;
        }
        leader_state.planned_at = now;
        leader_state.planned_index = machine.cluster.index;
        let clocks = machine.now(now);
        let machine = &mut self.machines[at];
        let leader_state = machine.leader_state.as_mut().expect("the machine leads");
        leader_state.observed.refresh(&machine.cluster, clocks);
        let plan = plan_cluster(&machine.cluster, &leader_state.observed, clocks);
        let suspected = leader_state.observed.suspecting.clone();
        leader_state.observed.record_decided(&plan.commands);
        let newly: Vec<_> =
            leader_state.observed.suspecting.difference(&suspected).copied().collect();
        // Suspicions of a machine that no longer leads have no effect.
        if self.leader() == Some(at) {
            newly.into_iter().for_each(|(node, _)| self.judge_silence(node));
        }
        self.log_blocked_reasons(at, &plan.waiting);
        self.judge_waiting(at, &plan.waiting);
        self.judge_cuts(at, &plan.cuts);
        self.start_fence_agents(at, plan.cuts);
        let source = format!("{}/lead", self.machines[at].name);
        for command in plan.commands {
            // A former leader does not forward its commands, because the next leader can have newer reports.
            if self.leader() != Some(at) {
                return self.not_proposed(at, suspected);
            }
            let text = format!("{command}");
            // On slow disks the commit can take a while, and another machine can lead by then.
            let stalls = self.network_conditions.stalls > 0
                && self.random_below(1000) < self.network_conditions.stalls;
            if stalls || !self.pending.is_empty() {
                let later = self.now + self.random_below(PENDING_MS);
                // Entries are committed in the order in which they were appended.
                let before = self.pending.last().map_or(0, |(due, _)| *due);
                self.pending.push((later.max(before), command));
                continue;
            }
            match self.propose(Some(at), command) {
                // The leader has lost its majority, which it detects in a later round.
                Err(NoLeader) => return self.not_proposed(at, suspected),
                Ok(applied) => {
                    self.log_events(&source, &applied.events);
                    self.judge.check_refusal(&text, &applied.outcome);
                }
            }
        }
    }

    /// Restores the suspected nodes of a leader whose commands were not proposed. Suspicions that it has appended stay.
    fn not_proposed(&mut self, at: usize, suspected: BTreeSet<(NodeId, BootId)>) {
        if let Some(leader_state) = self.machines[at].leader_state.as_mut() {
            leader_state.observed.suspecting = suspected;
            let appended: Vec<_> =
                self.pending.iter().map(|(_, command)| command.clone()).collect();
            leader_state.observed.record_decided(&appended);
        }
    }

    /// Returns the commands that the leader would propose now.
    #[must_use]
    pub fn plan(&self) -> Vec<Command> {
        let Some(at) = self.leader else { return Vec::new() };
        let machine = &self.machines[at];
        let Some(leader_state) = machine.leader_state.as_ref() else { return Vec::new() };
        let mut observed = leader_state.observed.clone();
        let now = machine.now(self.now);
        observed.refresh(&machine.cluster, now);
        plan_cluster(&machine.cluster, &observed, now).commands
    }

    /// Returns whether the leader can get this refusal for its own command because the state has changed since. Any
    /// other refusal shows that `plan_cluster` and `apply` disagree.
    #[must_use]
    pub fn is_harmless(refusal: &Refusal) -> bool {
        match refusal {
            Refusal::OutOfDate { .. } | Refusal::Stale { .. } => true,
            Refusal::NotFound { .. }
            | Refusal::NameTaken { .. }
            | Refusal::Changed { .. }
            | Refusal::KeyReused
            | Refusal::Busy { .. }
            | Refusal::WrongState { .. }
            | Refusal::InUse { .. }
            | Refusal::StillOwns { .. }
            | Refusal::NotCancellable { .. }
            | Refusal::OwnerAlive { .. }
            | Refusal::OwnerGone { .. }
            | Refusal::NodeAlive { .. }
            | Refusal::LastNode { .. }
            | Refusal::NodeNeeded { .. }
            | Refusal::NodeUnfit { .. }
            | Refusal::LossTooLarge { .. }
            | Refusal::AddressTaken { .. }
            | Refusal::AddressUnfit { .. }
            | Refusal::NetworksOverlap { .. }
            | Refusal::Exhausted { .. }
            | Refusal::NotInvited { .. }
            | Refusal::Impossible { .. }
            | Refusal::Invalid { .. } => false,
        }
    }
}
