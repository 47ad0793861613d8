//! Decides which copy of a grain or a volume is the synchronous one (`docs/decisions/0047`).

use std::cmp::Reverse;

use scrap_schema::command::{Command, SyncStep};
use scrap_schema::id::NodeId;
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Span;

use super::context::GrainContext;
use super::gates::{SWITCH_AFTER, stalled_for, ticket_of};
use crate::facts::host::{ActionLock, DataFacts, GateFacts};
use crate::mutant::{self, Mutant};
use crate::placement::can_run;

/// A copy counts as unreachable after this many consecutive failures.
const FAILURES_MAX: u32 = 3;

/// Returns the change of the synchronous copy that is due.
pub(super) fn report(context: GrainContext<'_>) -> Option<Command> {
    let GrainContext { cluster, grain, .. } = context;
    let step = match cluster.policy_of(grain).replicate.is_sync() {
        false => (!grain.sync.is_empty()).then_some(SyncStep::End)?,
        true if !context.holds_head() => return None,
        // An operation that stops the grain also stops its rounds.
        true if grain.stage.reserves_snapshots() => Owner::of(context)?.drop_lost_copy()?,
        true => Owner::of(context)?.step()?,
    };
    Some(Command::AdvanceSync {
        grain: grain.id,
        epoch: grain.epoch,
        after: grain.sync.changed,
        step,
    })
}

/// The owner of a grain with a synchronous policy.
#[derive(Clone, Copy)]
struct Owner<'a> {
    context: GrainContext<'a>,
    gate: &'a GateFacts,
    data: &'a DataFacts,
}

impl<'a> Owner<'a> {
    fn of(context: GrainContext<'a>) -> Option<Self> {
        Some(Self {
            context,
            gate: context.host.gates.get(&context.grain.id)?,
            data: context.data?,
        })
    }

    fn step(self) -> Option<SyncStep> {
        let GrainContext { cluster, grain, now, .. } = self.context;
        let (sync, policy) = (&grain.sync, cluster.policy_of(grain));
        let waits = !policy.replicate.continues_without_copy();
        let interrupt = |why: String, keeps_copy: bool| {
            let changes = sync.interruption.is_none()
                || sync.next.is_some()
                || sync.copy.is_some() && !keeps_copy;
            changes.then_some(SyncStep::Interrupt { why, keeps_copy })
        };
        if let Some(problem) = &self.gate.problem {
            return interrupt(problem.clone(), waits);
        }
        let stalled = stalled_for(self.gate, now);
        let is_overdue = stalled >= policy.replicate.sync_timeout();
        if let Some(next) = sync.next {
            if self.has_caught_up(next) {
                return Some(SyncStep::Confirm { node: next });
            }
            let is_unneeded = sync.copy.is_some_and(|copy| self.ticket(copy) >= self.gate.awaited);
            if self.obstacle(next).is_some() || stalled >= SWITCH_AFTER && is_unneeded {
                return Some(SyncStep::Choose { node: None });
            }
        } else if let Some(node) = self.better_copy(stalled) {
            return Some(SyncStep::Choose { node: Some(node) });
        }
        // Such a copy has to be created again, and its first snapshots are old ones.
        let is_lost = |copy: NodeId| !grain.standbys.contains(&copy) || self.has_lost_data(copy);
        if sync.next.is_none() && sync.copy.is_some_and(is_lost) {
            return interrupt(self.reasons(), false);
        }
        if is_overdue && !(waits && sync.interruption.is_some()) {
            return interrupt(self.reasons(), waits);
        }
        let is_back = |copy: &NodeId| {
            self.obstacle(*copy).is_none()
                && self.snapshots(*copy).is_some()
                && stalled < SWITCH_AFTER.min(policy.replicate.sync_timeout())
        };
        let node = sync.copy.filter(|copy| sync.interruption.is_some() && is_back(copy))?;
        Some(SyncStep::Confirm { node })
    }

    /// Returns the step that removes the synchronous role from a copy that has lost its data. While the copy has this
    /// role, it gets no stream, not even the final one of a move.
    fn drop_lost_copy(self) -> Option<SyncStep> {
        let sync = &self.context.grain.sync;
        let lost = sync.required().find(|node| self.has_lost_data(*node))?;
        Some(match sync.copy == Some(lost) {
            true => SyncStep::Interrupt { why: self.reasons(), keeps_copy: false },
            false => SyncStep::Choose { node: None },
        })
    }

    fn ticket(self, node: NodeId) -> u64 {
        ticket_of(self.context.host, self.gate, self.context.grain.id, node)
    }

    /// Returns the snapshots of a copy, if they are certain.
    fn snapshots(self, node: NodeId) -> Option<&'a [Guid]> {
        self.context.host.copies.get(&(self.context.grain.id, node))?.snapshots.as_deref()
    }

    /// Returns whether a copy has the writes of all answers that have left.
    fn has_caught_up(self, node: NodeId) -> bool {
        let has_ticket = self.gate.released.is_some_and(|released| self.ticket(node) >= released);
        self.snapshots(node).is_some() && has_ticket || mutant::is(Mutant::ConfirmsEarly)
    }

    fn has_lost_data(self, node: NodeId) -> bool {
        self.snapshots(node).is_some_and(|known| !super::rounds::continues(self.data, known))
    }

    /// Returns why a copy cannot take a round.
    fn obstacle(self, node: NodeId) -> Option<String> {
        let GrainContext { cluster, grain, host, .. } = self.context;
        let failure = host.failed.get(&ActionLock::Copy(grain.id, node));
        if !cluster.is_online(node) {
            Some("is not online".to_owned())
        } else if let Some(failure) = failure.filter(|it| it.attempts >= FAILURES_MAX) {
            Some(format!("takes no data: {}", failure.why))
        } else if !grain.standbys.contains(&node) || self.has_lost_data(node) {
            Some("has no complete copy".to_owned())
        } else {
            None
        }
    }

    /// Describes why no copy can be reached.
    fn reasons(self) -> String {
        let GrainContext { me, cluster, grain, host, .. } = self.context;
        if let Some(failure) = host.failed.get(&ActionLock::Snapshots(grain.id)) {
            return format!("its own node {} has an error: {}", cluster.node_name(me), failure.why);
        }
        let reason = |node: &NodeId| {
            let failure = host.failed.get(&ActionLock::Copy(grain.id, *node));
            let cause = failure.map(|it| format!(": {}", it.why)).unwrap_or_default();
            let obstacle = self.obstacle(*node).unwrap_or(format!("has not caught up{cause}"));
            format!("node {} {obstacle}", cluster.node_name(*node))
        };
        match grain.standbys.is_empty() {
            true => "no other node keeps a copy".to_owned(),
            false => grain.standbys.iter().map(reason).collect::<Vec<_>>().join("; "),
        }
    }

    /// Returns a copy that should replace the synchronous one, and lacks little.
    fn better_copy(self, stalled: Span) -> Option<NodeId> {
        let GrainContext { grain, host, .. } = self.context;
        // Without snapshots, no other copy would get the writes either.
        if host.failed.contains_key(&ActionLock::Snapshots(grain.id)) {
            return None;
        }
        let regular = self.data.snapshots.iter().rfind(|snapshot| !snapshot.is_round())?;
        let is_ready = |node: &NodeId| {
            let lock = ActionLock::Copy(grain.id, *node);
            self.snapshots(*node).is_some_and(|known| known.contains(&regular.guid))
                && self.obstacle(*node).is_none()
                && !host.busy.contains(&lock)
                && !host.failed.contains_key(&lock)
        };
        let others = grain.standbys.iter().copied().filter(|node| grain.sync.copy != Some(*node));
        let best = others.filter(is_ready).max_by_key(|node| (self.rank(*node), Reverse(*node)))?;
        let stays = grain.sync.copy.is_some_and(|copy| {
            self.obstacle(copy).is_none()
                && !grain.sync.is_leaving
                && stalled < SWITCH_AFTER
                && self.rank(copy) >= self.rank(best)
        });
        (!stays).then_some(best)
    }

    /// Returns the node that the first synchronous member of the group has chosen, unless answers stall there. A group
    /// fails over to one node, so the other members follow.
    fn choice_of_group(self) -> Option<NodeId> {
        let GrainContext { cluster, grain, now, .. } = self.context;
        let first = cluster.group_of(grain).into_iter().find(|it| it.sync.copy.is_some())?;
        let gate = Self::of(self.context.of(first))?.gate;
        let works = first.sync.interruption.is_none() && stalled_for(gate, now) < SWITCH_AFTER;
        first.sync.required().last().filter(|_| works && first.id != grain.id)
    }

    /// Returns whether the whole group could continue on a node.
    fn suits_group(self, node: NodeId) -> bool {
        let GrainContext { cluster, grain, .. } = self.context;
        cluster.group_of(grain).into_iter().all(|member| {
            let owner = Self::of(self.context.of(member));
            can_run(cluster, member, node)
                && member.standbys.contains(&node)
                && owner.is_none_or(|it| it.obstacle(node).is_none())
        })
    }

    /// Ranks a copy: its node suits the group, can run the grain, stays in the cluster, and is in another zone.
    fn rank(self, node: NodeId) -> [bool; 5] {
        let GrainContext { me, cluster, grain, .. } = self.context;
        let policy = cluster.policy_of(grain);
        let zone = |node| cluster.nodes.get(&node)?.labels.get(policy.replicate.spread.as_ref()?);
        let stays = cluster.nodes.get(&node).is_some_and(|node| node.drain.is_none());
        let is_chosen = self.choice_of_group() == Some(node);
        [
            is_chosen,
            self.suits_group(node),
            can_run(cluster, grain, node),
            stays,
            zone(node) != zone(me),
        ]
    }
}
