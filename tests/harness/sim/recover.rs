//! Simulates `scrapd recover`: the cluster continues from one machine, and the others are stale if they return.

use anyhow::{Result, ensure};
use scrap_decide::mutant::{self, Mutant};
use scrap_decide::state::cluster::generation_after;
use scrap_schema::command::Command;

use super::Sim;

impl Sim {
    /// Recovers the cluster from one machine. Returns an error if others are up, because the recovery would be a
    /// mistake.
    pub(super) fn recover(&mut self, at: usize) -> Result<()> {
        let others = self.machines.iter().enumerate().filter(|(other, it)| *other != at && it.up);
        ensure!(others.count() == 0, "other machines are on");
        ensure!(self.machines[at].id.0 != 0, "the machine is not a member");
        ensure!(self.committed.members().count() > 1, "the machine is the only member");
        self.kill(at);
        // Entries that only the other machines had are lost, as the operator was warned.
        let logged = self.machines[at].logged_index;
        self.committed = self.replayed(logged);
        self.entries.truncate(usize::try_from(logged)?);
        self.checked_index = 0;
        let node = self.machines[at].id;
        let generation = generation_after(self.committed.generation(), node);
        self.voters = [node].into();
        self.pending.clear();
        self.in_transit.clear();
        self.start(at);
        self.make_leader(at);
        self.judge.reset_after_recovery(&self.committed);
        self.request(Command::RecoverCluster { generation, node });
        // All other nodes receive the new generation before they take part in anything. They are not members until an
        // operator lets them join again.
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            if self.machines[other].id.0 != 0 && !mutant::is(Mutant::IgnoresGeneration) {
                self.leave_cluster(other);
            }
        }
        Ok(())
    }
}
