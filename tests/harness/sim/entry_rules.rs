//! Compares each committed log entry with what has really happened on the machines.

use scrap_decide::apply::Applied;
use scrap_decide::node::DatasetRole;
use scrap_decide::state::cluster::{Cluster, Outcome};
use scrap_schema::command::{AssignCause, Command, Proposal, SyncStep};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::Loss;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::unit::Span;

use super::disk::Content;
use super::volumes::assignments;
use super::{Sim, WRITE_EVERY_MS};

impl Sim {
    /// Checks that a committed entry is true: nothing runs on a node that it declares stopped, a migration loses
    /// nothing, and a failover loses no more than it reports.
    pub(super) fn judge_entry(
        &mut self,
        before: Option<&Cluster>,
        proposal: &Proposal,
        applied: &Applied,
    ) {
        if let Some(before) = before {
            self.judge.check_touched_rows(before, &self.committed, applied, &proposal.command);
        }
        if applied.outcome.is_err() || applied.outcome == Ok(Outcome::Unchanged) {
            return;
        }
        self.judge_rules(before, proposal);
        if let Some(before) = before {
            for command in assignments(before, &self.committed, &proposal.command) {
                self.judge_assignment(before, &command);
            }
        }
        self.judge.log_summary.record(&proposal.command);
        match &proposal.command {
            Command::FenceNode { node, .. }
            | Command::LeaveNode { node, .. }
            | Command::ConfirmNodeStopped { node, .. } => self.judge_fence(*node),
            Command::AdvanceSync { grain, step: SyncStep::Confirm { node }, .. } => {
                self.judge_sync_copy(*grain, *node);
            }
            Command::ConfirmNodeOff { node, .. } => self.judge_off(*node),
            // A drain moves unrelated grains in one operation. Their releases stay valid.
            Command::AbortMigration { grain, .. } => {
                let lead = before.and_then(|it| it.grains.get(grain)?.moves_with);
                let all = before.into_iter().flat_map(|it| it.grains.values());
                all.filter(|it| it.id == *grain || lead.is_some() && it.moves_with == lead)
                    .for_each(|it| self.judge.log_summary.take_back(it));
            }
            Command::GrainLeaseEnabled { grain, .. } => {
                self.judge_lease_enabled(*grain);
            }
            Command::GrainStopped { grain, .. } | Command::GrainReleased { grain, .. } => {
                let name = self.name(*grain);
                if self.machines.iter().any(|machine| machine.writes_to(*grain)) {
                    self.report_violation(format!(
                        "grain {name} was reported as stopped while it runs"
                    ));
                }
            }
            _ => (),
        }
    }

    fn judge_assignment(&mut self, before: &Cluster, command: &Command) {
        let Command::AssignGrain { grain, to, base, cause, .. } = command else { return };
        let (log_summary, base) = (&mut self.judge.log_summary, base.as_ref());
        let error = log_summary.assignment_error(before, &self.committed, *grain, *to, base, cause);
        let epoch = self.committed.grains.get(grain).map(|grain| grain.epoch);
        let error =
            epoch.and_then(|epoch| log_summary.record_assignment(*grain, epoch, *to)).or(error);
        if let Some(error) = error {
            let name = self.name(*grain);
            self.report_violation(format!("grain {name} is assigned to node {to}, but {error}"));
        }
        if matches!(cause, AssignCause::Promote { .. }) {
            self.versions.record_promotion(&self.committed.grains[grain]);
        }
        if let Some(base) = base {
            self.judge_assign(before, *grain, *to, base, cause);
        }
    }

    /// Checks that a grain whose lease is enabled runs nowhere without a deadline.
    fn judge_lease_enabled(&mut self, grain: GrainId) {
        let unarmed = self.machines.iter().find(|machine| {
            machine.up && machine.instances.get(&grain).is_some_and(|it| it.deadline.is_none())
        });
        if let Some(machine) = unarmed {
            let violation = format!(
                "the lease of grain {} is enabled, but it runs on node {} without a deadline",
                self.name(grain),
                machine.name
            );
            self.report_violation(violation);
        }
    }

    /// Checks that a node that counts as stopped runs no grain with a lease.
    fn judge_fence(&mut self, node: NodeId) {
        let Some(at) = self.machine_of(node).filter(|at| self.machines[*at].up) else { return };
        let machine = &self.machines[at];
        let armed = machine.instances.keys().find(|grain| {
            self.committed
                .grains
                .get(*grain)
                .is_some_and(|grain| grain.armed && grain.owner == Some(node))
        });
        if let Some(grain) = armed {
            let violation = format!(
                "node {} is fenced while grain {} runs there",
                machine.name,
                self.name(*grain)
            );
            self.report_violation(violation);
        }
    }

    /// Checks a node that was confirmed as off. It must not even be up, because grains without a lease could run.
    fn judge_off(&mut self, node: NodeId) {
        let Some(at) = self.machine_of(node).filter(|at| self.machines[*at].up) else { return };
        let violation = format!("node {} was confirmed off, but it is on", self.machines[at].name);
        self.report_violation(violation);
    }

    /// Checks that a migration loses no writes, and a failover no more than it reports.
    fn judge_assign(
        &mut self,
        before: &Cluster,
        grain: GrainId,
        to: NodeId,
        base: &Snapshot,
        cause: &AssignCause,
    ) {
        let name = self.name(grain);
        let Some(old) = before.grains.get(&grain) else { return };
        // The only voter had decided this before it went off, and the owner has run the grain since.
        let is_outdated =
            self.is_delayed_entry && self.judge.outdated_epochs.contains(&(grain, old.epoch));
        if let Some(other) = self.machines.iter().find(|it| it.writes_to(grain) && !is_outdated) {
            let violation = format!(
                "grain {name} is assigned to another node while it runs on node {}",
                other.name
            );
            return self.report_violation(violation);
        }
        let target = self.machine_of(to).map(|at| &self.machines[at]);
        let orphan = target.and_then(|machine| {
            let mut orphans = machine.orphans.iter().filter(|((of, _), _)| *of == grain);
            orphans
                .find(|(_, orphan)| orphan.head.metadata.guid == base.guid)
                .map(|(_, orphan)| &orphan.head)
        });
        let snapshot =
            target.and_then(|it| it.datasets.get(&grain)?.snapshot(base.guid)).or(orphan);
        let Some(content) = snapshot.map(|it| it.content.clone()) else {
            // The disk can have been replaced a moment ago. The node is then off, or its daemon has started again.
            let registered = before.nodes.get(&to).and_then(|node| node.boot);
            let is_same_start = target.is_some_and(|it| it.up && Some(it.boot) == registered);
            if matches!(cause, AssignCause::Migrate { .. }) && is_same_start {
                let violation = format!(
                    "grain {name} migrates to a node that does not have its final snapshot"
                );
                return self.report_violation(violation);
            }
            // The leader has used an outdated report. The node will reject the epoch and start nothing.
            return;
        };
        let head = old.owner.and_then(|owner| self.machine_of(owner));
        let head = head.and_then(|at| self.machines[at].datasets.get(&grain));
        let head = head.filter(|data| data.role == DatasetRole::Owner && data.epoch == old.epoch);
        let owner_content = head.map_or_else(
            || self.judge.base.get(&grain).cloned().unwrap_or_default(),
            |data| data.head.clone(),
        );
        let lost = owner_content.without(&content);
        self.judge_acknowledged(before, grain, &content, cause);
        self.judge.base.insert(grain, content);
        match cause {
            // The previous data becomes an orphan. `judge_data` checks every write at that time.
            AssignCause::Place | AssignCause::Promote { .. } => (),
            _ if is_outdated => (),
            AssignCause::Migrate { .. } => {
                if !lost.is_empty() {
                    self.report_violation(format!(
                        "the migration of grain {name} loses {} writes",
                        lost.len()
                    ));
                }
            }
            AssignCause::Failover { loss } => {
                self.judge_loss(grain, &name, &lost, loss.as_ref());
            }
        }
    }

    /// Compares the lost writes of a failover with the reported loss.
    fn judge_loss(&mut self, grain: GrainId, name: &str, lost: &Content, loss: Option<&Loss>) {
        let Some((first, last)) = lost.bounds() else {
            return self.log_line("client", &format!("{name}: no write is lost"));
        };
        let ledger = self.judge.ledger.get(&grain).cloned().unwrap_or_default();
        let time =
            |number: u32| ledger.get(usize::try_from(number).unwrap()).copied().unwrap_or_default();
        let (first, last) = (time(first), time(last));
        let count = lost.len();
        let window = last.since(first).rounded();
        self.log_line("client", &format!("{name}: {count} writes within {window} are lost"));
        let lost_ms = (lost.len() - 1) * WRITE_EVERY_MS;
        match loss {
            Some(loss) if loss.from <= first && last <= loss.until && loss.window_ms >= lost_ms => {
            }
            // A wall clock was changed, so the times cannot be compared.
            Some(_) if self.wall_clock_changed => (),
            Some(loss) => {
                let early = loss.from.since(first);
                let late = last.since(loss.until);
                self.report_violation(format!(
                    "grain {name} lost more than the failover reported: {} before the window, {} after it, {} instead of {}",
                    early.rounded(),
                    late.rounded(),
                    Span::from_ms(lost_ms).rounded(),
                    Span::from_ms(loss.window_ms).rounded()
                ));
            }
            None => self.report_violation(format!(
                "grain {name} lost {count} writes, but the failover reported no loss"
            )),
        }
    }
}
