//! Commits the entries of the log and applies them on every machine that they reach.

use scrap_decide::apply::Applied;
use scrap_decide::state::cluster::Outcome;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::operation::Work;

use super::machine::wall;
use super::{NoLeader, Sim};

impl Sim {
    /// Commits a command that a machine proposes. `None` stands for an operator, who always reaches the leader.
    ///
    /// # Errors
    /// The machine reaches no leader that can commit, or the answer is lost.
    pub fn propose(&mut self, from: Option<usize>, command: Command) -> Result<Applied, NoLeader> {
        let leader = self.leader().ok_or(NoLeader)?;
        if from.is_some_and(|from| !self.receives_from(leader, from)) {
            return Err(NoLeader);
        }
        let at = from.map_or(wall(self.now), |from| self.machines[from].now(self.now).wall);
        let proposal = Proposal::own(at, command);
        let index = u64::try_from(self.entries.len()).unwrap() + 1;
        if let Command::CreateGrain { grain, definition, .. }
        | Command::StartOperation {
            work: Work::Clone { grain, .. },
            definition: Some(definition),
            ..
        } = &proposal.command
        {
            self.names.insert(*grain, definition.name.to_string());
        }
        // Only these checks compare the state with the previous one.
        let before = (self.judge.compare_rows
            || matches!(proposal.command, Command::AssignGrain { .. }))
        .then(|| self.committed.clone());
        let applied = scrap_decide::apply::apply(&mut self.committed, index, &proposal);
        self.trace.entry(self.now, &proposal.command, &applied);
        self.judge_entry(before.as_ref(), &proposal, &applied);
        if self.probes {
            self.check_forged_entries();
        }
        self.entries.push((self.now, proposal));
        self.catch_up(leader);
        // The answer is lost, so the machine cannot determine whether the entry was committed.
        if from.is_some_and(|from| !self.receives_from(from, leader)) {
            return Err(NoLeader);
        }
        Ok(applied)
    }

    /// Commits a command of an operator. Refusals are logged.
    pub fn request(&mut self, command: Command) -> Option<Outcome> {
        match self.propose(None, command) {
            Err(NoLeader) => {
                self.log_line("script", "no leader: nothing was committed");
                None
            }
            Ok(applied) => {
                self.log_events("script", &applied.events);
                match applied.outcome {
                    Ok(outcome) => Some(outcome),
                    Err(refusal) => {
                        self.log_line("script", &format!("refused: {refusal}"));
                        None
                    }
                }
            }
        }
    }

    /// Applies the committed entries that have reached a machine.
    pub(super) fn catch_up(&mut self, at: usize) {
        let Some(leader) = self.leader.filter(|at| self.machines[*at].leader_state.is_some())
        else {
            return;
        };
        if !self.machines[at].is_running() || !self.receives_from(at, leader) {
            return;
        }
        let machine = &mut self.machines[at];
        machine.known_leader = Some(leader);
        machine.known_term = self.term;
        if at != leader {
            machine.leader_state = None;
        }
        let delay = if at == leader { 0 } else { machine.apply_delay };
        loop {
            let index = machine.cluster.index;
            let Some((committed, proposal)) = self.entries.get(usize::try_from(index).unwrap())
            else {
                break;
            };
            if committed + delay > self.now {
                break;
            }
            let before = (at != leader && self.judge.compare_rows).then(|| machine.cluster.clone());
            let applied = scrap_decide::apply::apply(&mut machine.cluster, index + 1, proposal);
            if let Some(before) = before {
                self.judge.check_touched_rows(
                    &before,
                    &machine.cluster,
                    &applied,
                    &proposal.command,
                );
            }
            machine.changed = true;
            machine.logged_index = machine.logged_index.max(machine.cluster.index);
            machine.lease_holder.applied(machine.cluster.index);
            machine.remove_stale_copy_facts();
        }
    }

    /// Commits the appended entries that are due.
    pub(super) fn commit_pending(&mut self) {
        let now = self.now;
        if self.pending.iter().all(|(due, _)| *due > now) || self.leader().is_none() {
            return;
        }
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.pending).into_iter().partition(|(due, _)| *due <= now);
        self.pending = later;
        self.is_delayed_entry = true;
        for (_, command) in due {
            if let Ok(applied) = self.propose(None, command) {
                self.log_events("log", &applied.events);
            }
        }
        self.is_delayed_entry = false;
    }
}
