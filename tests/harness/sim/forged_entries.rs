//! Calls `apply` with entries that no node has proposed: of an earlier epoch or start, about another node, with another
//! base, in another order. A log entry is based on the state that a leader or a node had some time ago, so `apply` has
//! to reject by itself what is not allowed any more. Works on a copy of the state. Never commits anything.

use scrap_decide::apply::apply;
use scrap_decide::state::check::check_invariants;
use scrap_decide::state::cluster::{Cluster, Grain, Liveness, Node, Outcome, Stage};
use scrap_decide::state::rules::orphan_of;
use scrap_schema::command::{AssignCause, Command, Proposal};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, Epoch, NodeId, OperationId};
use scrap_schema::snapshot::Snapshot;

use super::Sim;
use super::machine::wall;
use super::network::addresses;
use super::rules::epoch_of;
use crate::random::Random;

/// Forged entries are tried after one of this many entries.
const ONE_IN: u64 = 8;
/// Number of forged entries that are tried at once.
const TRIED: u64 = 12;

/// Generates forged entries about a grain.
struct Forger<'a> {
    sim: &'a Sim,
    grain: &'a Grain,
    random: Random,
}

impl Forger<'_> {
    /// Returns the present epoch in most cases, otherwise the previous or the next one.
    fn epoch(&mut self) -> Epoch {
        let Epoch(present) = self.grain.epoch;
        match self.random.below(6) {
            0 => Epoch(present.saturating_sub(1)),
            1 => Epoch(present + 1),
            _ => Epoch(present),
        }
    }

    fn node(&mut self) -> NodeId {
        let all: Vec<_> = self.sim.committed.nodes.keys().copied().collect();
        self.random.pick(&all).copied().unwrap_or(NodeId(1))
    }

    /// Returns the present start of a node in most cases, otherwise the previous one.
    fn boot(&mut self, node: NodeId) -> BootId {
        let known = self.sim.committed.nodes.get(&node).and_then(|node| node.boot);
        let BootId(present) = known.unwrap_or_default();
        BootId(if self.random.below(3) == 0 { present.saturating_sub(1) } else { present })
    }

    /// Returns the operation of the grain in most cases, otherwise any operation.
    fn operation(&mut self) -> OperationId {
        let all: Vec<_> = self.sim.committed.operations.keys().copied().collect();
        let held = self.grain.operation.or(self.grain.stage.operation());
        let held = held.filter(|_| self.random.below(4) != 0);
        held.or_else(|| self.random.pick(&all).copied()).unwrap_or(OperationId(1))
    }

    /// Returns a snapshot of the grain that exists on a machine.
    fn snapshot(&mut self) -> Option<Snapshot> {
        let datasets = self.sim.machines.iter().filter_map(|it| it.datasets.get(&self.grain.id));
        let all: Vec<_> = datasets.flat_map(|it| it.snapshots.iter().rev().take(2)).collect();
        let released = match &self.grain.stage {
            Stage::Released { last, .. } if self.random.below(2) == 0 => Some(last.clone()),
            _ => None,
        };
        released.or_else(|| self.random.pick(&all).map(|snapshot| snapshot.metadata.clone()))
    }

    /// Returns the log index that a node had applied when it read the state for its report.
    fn applied_index(&mut self) -> Option<u64> {
        let index = self.sim.committed.index;
        Some(if self.random.below(2) == 0 {
            index
        } else {
            index.saturating_sub(self.random.below(40))
        })
    }

    fn command(&mut self) -> Option<Command> {
        match self.random.below(4) {
            0 => self.assignment(),
            1 => self.decision(),
            2 => self.report(),
            _ => Some(self.node_command()),
        }
    }

    /// Returns an assignment of the grain to a random node.
    fn assignment(&mut self) -> Option<Command> {
        let operation = self.operation();
        let cause = match self.random.below(5) {
            0 => AssignCause::Place,
            1 | 2 => AssignCause::Migrate { operation },
            3 => AssignCause::Failover { loss: None },
            _ => AssignCause::Promote { operation },
        };
        let (grain, epoch) = (self.grain.id, self.epoch());
        let (mut to, mut base) = (self.node(), self.snapshot());
        // An orphan is on one node and has one last snapshot. Random values would never match both.
        let work = self.sim.committed.operations.get(&operation).map(|it| &it.work);
        let orphan = work.and_then(orphan_of).and_then(|key| self.sim.committed.orphans.get(&key));
        if let (AssignCause::Promote { .. }, Some(orphan)) = (&cause, orphan) {
            (to, base) = (orphan.key.node, Some(orphan.head.clone()));
        }
        Some(Command::AssignGrain { grain, epoch, to, base, cause })
    }

    /// Returns a decision of a leader about the grain.
    fn decision(&mut self) -> Option<Command> {
        let (grain, epoch, operation) = (self.grain.id, self.epoch(), self.operation());
        let node = self.node();
        Some(match self.random.below(8) {
            0 => Command::DisableGrainLease { grain, epoch },
            1 => {
                let standbys = [node, self.node()].into();
                Command::SetStandbys { grain, epoch, standbys }
            }
            2 => {
                let snapshot = self.snapshot().map(|it| it.guid);
                let silent = self.random.below(2) == 0;
                Command::PinCopyBase { grain, epoch, node, snapshot, silent }
            }
            3 => Command::BeginMigration { grain, epoch, operation, to: node },
            4 => Command::QuiesceGrain { grain, epoch, operation },
            5 => {
                let why = "forged".to_owned();
                Command::AbortMigration { grain, epoch, operation, why }
            }
            6 => Command::RollBackMigration { grain, epoch, operation, why: None },
            _ => Command::EndMigration { grain, epoch, operation },
        })
    }

    /// Returns a report of a node about the grain.
    fn report(&mut self) -> Option<Command> {
        let (grain, epoch, operation) = (self.grain.id, self.epoch(), self.operation());
        let (at, seen) = (wall(self.sim.now), self.applied_index());
        Some(match self.random.below(8) {
            0 => Command::DatasetCreated { grain, epoch },
            1 => Command::GrainLeaseEnabled { grain, epoch, seen },
            2 => Command::GrainStarted { grain, epoch, at, seen },
            3 => Command::GrainStopped { grain, epoch, at, seen },
            4 => {
                let quiesced = self.sim.committed.index.saturating_sub(self.random.below(20));
                let last = self.snapshot()?;
                Command::GrainReleased { grain, epoch, operation, last, stopping: at, quiesced }
            }
            5 => Command::EpochRejected { grain, epoch, verified: self.random.below(2) == 0 },
            6 => {
                let (health_error, restart) = (Some("forged".to_owned()), None);
                Command::GrainHealth { grain, epoch, health_error, restart, seen }
            }
            _ => {
                let before = self.snapshot()?;
                Command::GrainRestored { grain, epoch, operation, before, restored: None }
            }
        })
    }

    /// Returns a command about a node.
    fn node_command(&mut self) -> Command {
        let node = self.node();
        let (boot, seen, at) = (self.boot(node), self.applied_index(), wall(self.sim.now));
        match self.random.below(9) {
            0 => Command::SuspectNode { node, boot, last_contact: at },
            1 => {
                let tick = u32::try_from(self.random.below(8)).unwrap_or_default();
                Command::AdvanceFenceCountdown { node, boot, tick }
            }
            2 => Command::FenceNode { node, boot },
            3 => Command::LeaveNode { node, boot },
            4 => Command::ConfirmNodeStopped { node, boot },
            5 => {
                let by = ConfirmedBy::Person { by: "operator".to_owned() };
                Command::ConfirmNodeOff { node, boot, until: at, by }
            }
            6 => Command::RemoveNode { node, if_index: None, leave_orphans: false },
            7 => Command::PurgeGrain { grain: self.grain.id, if_index: None },
            _ => {
                let (facts, addresses) = match self.sim.committed.nodes.get(&node) {
                    Some(node) => (node.facts.clone(), node.addresses.clone()),
                    None => (Default::default(), addresses("unknown")),
                };
                Command::RegisterNode {
                    node,
                    boot,
                    addresses,
                    facts,
                    seal: None,
                    again: false,
                    seen,
                }
            }
        }
    }
}

impl Sim {
    /// Calls `apply` with forged entries, and reports those that it should have rejected.
    pub(super) fn check_forged_entries(&mut self) {
        let mut random = Random::new(self.seed ^ self.committed.index);
        if random.below(ONE_IN) != 0 {
            return;
        }
        let grains: Vec<_> = self.committed.grains.keys().copied().collect();
        let Some(grain) = random.pick(&grains).and_then(|id| self.committed.grains.get(id)) else {
            return;
        };
        // Nearly all grains run under the lease nearly all the time, so the rules for the others would hardly be
        // checked.
        let mut before = self.committed.clone();
        if random.below(4) == 0
            && let Some(grain) = before.grains.get_mut(&grain.id)
        {
            grain.armed = false;
        }
        let mut forger = Forger { sim: self, grain, random };
        let mut violation = None;
        let mut copy: Option<Cluster> = None;
        for _ in 0..TRIED {
            let Some(command) = forger.command() else { continue };
            let mut after = copy.take().unwrap_or_else(|| before.clone());
            let proposal = Proposal::own(wall(self.now), command);
            let applied = apply(&mut after, self.committed.index + 1, &proposal);
            if applied.outcome.is_err() || applied.outcome == Ok(Outcome::Unchanged) {
                after.index = self.committed.index;
                copy = Some(after);
                continue;
            }
            let error = self.acceptance_error(&before, &after, &proposal.command);
            violation = violation.or(error.map(|reason| {
                format!(
                    "`apply` accepts the forged entry `{}`: {reason}: {:?}",
                    proposal.command, proposal.command
                )
            }));
        }
        if let Some(violation) = violation {
            self.report_violation(violation);
        }
    }

    /// Returns why `apply` should have rejected the entry.
    fn acceptance_error(
        &self,
        before: &Cluster,
        after: &Cluster,
        command: &Command,
    ) -> Option<String> {
        if let Some(contradiction) =
            check_invariants(after).into_iter().find(|it| !check_invariants(before).contains(it))
        {
            return Some(format!("the state becomes inconsistent: {contradiction}"));
        }
        let target =
            epoch_of(command).and_then(|(id, epoch)| Some((before.grains.get(&id)?, epoch)));
        if let Some((grain, epoch)) = target.filter(|(grain, epoch)| grain.epoch != *epoch) {
            return Some(format!(
                "its epoch is {epoch}, but grain {} is in epoch {}",
                grain.name, grain.epoch
            ));
        }
        if let Some((grain, seen)) = outdated_report(before, command) {
            return Some(format!(
                "grain {} has changed since log index {seen}, which the reporting node had applied",
                grain.name
            ));
        }
        let nodes = before.nodes.iter();
        let mut nodes = nodes.filter_map(|(id, old)| Some((old, after.nodes.get(id)?)));
        let log_summary = &self.judge.log_summary;
        let assigned = super::volumes::assignments(before, after, command);
        nodes.find_map(|(old, new)| liveness_error(before, old, new, command)).or_else(|| {
            before.grains.values().find_map(|old| {
                let Some(new) = after.grains.get(&old.id) else {
                    let was_in_use = old.trashed_until.is_none();
                    return was_in_use.then(|| {
                        format!("grain {} is removed, but was not in the trash", old.name)
                    });
                };
                let moved = new.owner != old.owner || new.epoch != old.epoch;
let is_own = |it: &&Command| matches!(it, Command::AssignGrain { grain, .. } if *grain == old.id);
                match assigned.iter().find(is_own) {
                    Some(Command::AssignGrain { to, base, cause, .. }) => {
                        log_summary.assignment_error(
                            before,
                            after,
                            old.id,
                            *to,
                            base.as_ref(),
                            cause,
                        )
                    }
                    _ => moved.then(|| format!("grain {} gets another owner or epoch", old.name)),
                }
            })
        })
    }
}

/// Returns the grain of a report and the log index that its node had applied, if the grain has changed since.
fn outdated_report<'a>(before: &'a Cluster, command: &Command) -> Option<(&'a Grain, u64)> {
    let (grain, seen) = match command {
        Command::GrainLeaseEnabled { grain, seen, .. }
        | Command::GrainStarted { grain, seen, .. }
        | Command::GrainStopped { grain, seen, .. }
        | Command::GrainHealth { grain, seen, .. } => (before.grains.get(grain)?, (*seen)?),
        _ => return None,
    };
    (seen < grain.changed_at).then_some((grain, seen))
}

/// Returns why a node must not count as stopped, or as started, after this entry.
fn liveness_error(before: &Cluster, old: &Node, new: &Node, command: &Command) -> Option<String> {
    let ticks = |liveness: &Liveness| match liveness {
        Liveness::Suspect { ticks, .. } => Some(*ticks),
        Liveness::Joining
        | Liveness::Online
        | Liveness::Fenced { .. }
        | Liveness::ShutDown { .. } => None,
    };
    let (counted, all) = (ticks(&old.liveness), before.timing().ticks);
    let skipped = counted.zip(ticks(&new.liveness)).is_some_and(|(old, new)| new > old + 1);
    if skipped {
        return Some(format!("the countdown of node {} skips a step", old.name));
    }
    let boot = match command {
        Command::FenceNode { boot, .. }
        | Command::LeaveNode { boot, .. }
        | Command::ConfirmNodeStopped { boot, .. }
        | Command::SuspectNode { boot, .. }
        | Command::AdvanceFenceCountdown { boot, .. }
        | Command::ConfirmNodeOff { boot, .. } => Some(*boot),
        _ => None,
    };
    let changed = old.liveness != new.liveness || old.off != new.off;
    if changed && boot.is_some_and(|boot| old.boot != Some(boot)) {
        return Some(format!("it refers to another start of node {}", old.name));
    }
    let stops = new.liveness.is_surely_stopped() && !old.liveness.is_surely_stopped();
    let early = match command {
        Command::FenceNode { .. } => counted.is_none_or(|counted| counted < all),
        Command::ConfirmNodeStopped { .. } => counted.is_none(),
        Command::LeaveNode { .. } => !old.liveness.is_online(),
        Command::ConfirmNodeOff { .. } => false,
        _ => true,
    };
    if stops && early {
        return Some(format!("node {} counts as stopped too early", old.name));
    }
    let seen = match command {
        Command::RegisterNode { seen, .. } => *seen,
        _ => None,
    };
    (old.boot != new.boot && seen.is_some_and(|seen| seen < old.since))
        .then(|| format!("node {} has registered since then", old.name))
}
