//! A node that runs its grains while the only voter is off.

use anyhow::{Result, ensure};
use scrap_decide::node::plan_without_voter;
use scrap_schema::command::Command;
use scrap_schema::id::GrainId;

use super::Sim;

impl Sim {
    /// Confirms to a machine that the only voter is off, if this is true.
    pub(super) fn confirm_voter_off(&mut self, at: usize) -> Result<()> {
        let (voters, machine) = (self.voters(), &self.machines[at]);
        ensure!(
            voters.len() == 1 && voters.iter().all(|it| !self.machines[*it].up),
            "a voter is on"
        );
        ensure!(machine.is_running() && machine.registered.is_none(), "the node does not wait");
        for known in machine.cluster.grains.values().filter(|it| it.owner == Some(machine.id)) {
            let present = self.committed.grains.get(&known.id);
            // The voter commits the entries in its log when it returns.
            let is_assigned = self.pending.iter().any(
                |(_, it)| matches!(it, Command::AssignGrain { grain, .. } if *grain == known.id),
            );
            if is_assigned || present.is_none_or(|it| it.epoch != known.epoch) {
                self.judge.outdated_epochs.insert((known.id, known.epoch));
            }
        }
        self.machines[at].is_voter_off = true;
        Ok(())
    }

    pub(super) fn run_agent_without_voter(&mut self, at: usize) {
        let machine = &self.machines[at];
        let host = machine.host_facts(&self.sizes);
        let actions =
            plan_without_voter(machine.id, &machine.cluster, &host, machine.now(self.now));
        self.judge_actions(at, &host, &actions);
        actions.into_iter().for_each(|action| self.begin_action(at, action));
    }

    /// Returns whether a grain runs in such an outdated epoch. Only then can it run twice, until the nodes meet.
    pub(super) fn runs_outdated_instance(&self, grain: GrainId) -> bool {
        let mut instances = self.machines.iter().filter_map(|it| it.instances.get(&grain));
        instances.any(|it| self.judge.outdated_epochs.contains(&(grain, it.epoch)))
    }
}
