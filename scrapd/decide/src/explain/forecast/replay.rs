//! Runs the loop of the leader on a copy of the state, with a virtual clock. The lost nodes send nothing more. The others
//! renew their leases with their present reports, and start each grain as fast as the last time.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::command::{AssignCause, Command, Proposal};
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::node::SyncReport;
use scrap_schema::operation::Loss;
use scrap_schema::time::{BootTime, Now};
use scrap_schema::unit::Span;

use super::ForecastInput;
use crate::apply::apply;
use crate::facts::observed::Observed;
use crate::leader::failover::remaining_failover_delay;
use crate::leader::pace::until_fencing_step;
use crate::leader::plan::{BlockedReason, FencingRequest, PlannerInput, Subject};
use crate::leader::plan_cluster;
use crate::state::cluster::{Cluster, Liveness};
use crate::state::rules::sync_copy_after_stop;

/// Expected time until the voters have replaced a lost leader (`docs/decisions/0010`).
const ELECTION: Span = Span::from_secs(2);
/// Expected time from an assignment until the new owner has promoted its copy and begins the start.
const PROMOTION: Span = Span::from_secs(1);
/// Time between two rounds if a decision can follow at once.
const NEXT_ROUND: Span = Span::from_ms(50);
/// Time between two rounds while a grain waits for other grains or for reports.
const POLL: Span = Span::from_secs(1);
/// While more grains than this wait for their turn, the next round follows the last of the present starts instead of the
/// first one. This saves most rounds, and overestimates the time a little.
const MANY: usize = 32;
/// Limit for the number of rounds. Each affected grain adds [`ROUNDS_PER_GRAIN`].
const ROUNDS: usize = 200;
const ROUNDS_PER_GRAIN: usize = 2;

/// The result of a failure for the affected grains.
pub(super) struct Replayed {
    /// The state when the leader has nothing more to decide for them.
    pub(super) cluster: Cluster,
    /// The grains that have a new owner.
    pub(super) assigned: BTreeMap<GrainId, Assignment>,
    /// The other grains, with the reason of the last round.
    pub(super) blocked: BTreeMap<GrainId, BlockedReason>,
}

/// The new owner of a grain.
pub(super) struct Assignment {
    pub(super) id: NodeId,
    pub(super) node: Name,
    pub(super) loss: Span,
    pub(super) answers_after: Span,
    /// Whether `answers_after` contains a measured start.
    pub(super) is_measured: bool,
    /// Whether only a fence agent proves that the grain has stopped.
    pub(super) needs_power_cut: bool,
}

struct Replay<'a> {
    /// The moment of the failure.
    input: ForecastInput<'a>,
    lost: &'a BTreeSet<NodeId>,
    cluster: Cluster,
    observed: Observed,
    now: Now,
    /// The affected grains without a new owner.
    pending: BTreeSet<GrainId>,
    assigned: BTreeMap<GrainId, Assignment>,
    /// When each grain answers that was assigned and does not answer yet.
    starting: BTreeMap<GrainId, BootTime>,
}

/// Plans and applies until each of these grains has a new owner, or waits for something that time does not change.
pub(super) fn replay(
    input: ForecastInput<'_>,
    lost: &BTreeSet<NodeId>,
    grains: BTreeSet<GrainId>,
) -> Replayed {
    let rounds = grains.len().saturating_mul(ROUNDS_PER_GRAIN).saturating_add(ROUNDS);
    let mut replay = Replay {
        input,
        lost,
        cluster: input.cluster.clone(),
        observed: input.observed.clone(),
        now: input.now,
        pending: grains,
        assigned: BTreeMap::new(),
        starting: BTreeMap::new(),
    };
    if input.observed.me.is_some_and(|leader| lost.contains(&leader)) {
        replay.elect_leader();
    }
    let mut blocked = BTreeMap::new();
    for _ in 0..rounds {
        blocked = replay.run_round();
        let changes =
            replay.pending.iter().filter_map(|it| replay.next_change(*it, blocked.get(it)));
        let Some(next) = changes.min() else { break };
        // The leader also decides for other grains meanwhile. For example, it replaces their copies.
        let longest = replay.now.boot.since(input.now.boot).max(input.cluster.timing().suspect);
        replay.advance(next.min(longest).max(NEXT_ROUND));
    }
    Replayed { cluster: replay.cluster, assigned: replay.assigned, blocked }
}

impl Replay<'_> {
    /// Replaces the leader. The new one has no reports of the lost nodes, and no timers.
    fn elect_leader(&mut self) {
        self.advance(ELECTION);
        let mut nodes = std::mem::take(&mut self.observed.nodes);
        nodes.retain(|node, _| !self.lost.contains(node));
        self.observed = Observed { nodes, ..Observed::from(self.now) };
    }

    /// Advances the clocks, and records the renewals of the remaining nodes. Their grains keep their copies current.
    fn advance(&mut self, by: Span) {
        self.now = Now { boot: self.now.boot + by, wall: self.now.wall + by };
        for (node, report) in &mut self.observed.nodes {
            if self.lost.contains(node) || !self.cluster.is_online(*node) {
                continue;
            }
            report.last = self.now.boot;
            (report.wall, report.received) = (report.wall + by, report.received + by);
            for copy in report.grains.values_mut().flat_map(|grain| grain.copies.values_mut()) {
                copy.current_to = copy.current_to.map(|current_to| current_to + by);
            }
        }
    }

    /// Runs one round of the leader. Returns why the pending grains wait.
    fn run_round(&mut self) -> BTreeMap<GrainId, BlockedReason> {
        self.report_starts();
        self.report_sync_copies();
        self.observed.refresh(&self.cluster, self.now);
        let plan = plan_cluster(&self.cluster, &self.observed, self.now);
        for command in plan.commands {
            if self.commit(command.clone())
                && let Command::AssignGrain { grain, to, cause, .. } = command
            {
                self.begin_start(grain, to, &cause);
            }
        }
        plan.cuts.into_iter().for_each(|cut| self.cut_power(cut));
        // The timers of new conditions begin with the commit.
        self.observed.refresh(&self.cluster, self.now);
        let blocked = plan.waiting.into_iter().filter_map(|blocked| match blocked.subject {
            Subject::Grain(grain) => {
                self.pending.contains(&grain).then_some((grain, blocked.reason))
            }
            Subject::Cluster | Subject::Node(_) | Subject::Operation(_) => None,
        });
        blocked.collect()
    }

    /// Applies a command. Returns whether it was accepted.
    fn commit(&mut self, command: Command) -> bool {
        let index = self.cluster.index.saturating_add(1);
        apply(&mut self.cluster, index, &Proposal::own(self.now.wall, command)).outcome.is_ok()
    }

    /// Lets a fence agent succeed, but only after the countdown: its device can fail together with the node, and the
    /// forecast for grains with a lease must not depend on it.
    fn cut_power(&mut self, cut: FencingRequest) {
        let FencingRequest { node, boot, name, how } = cut;
        if self.cluster.nodes.get(&node).is_some_and(|it| it.liveness.is_surely_stopped()) {
            let until = self.observed.latest_wall_clock(node, self.now);
            let by = ConfirmedBy::Agent { program: how.program, from: name };
            self.commit(Command::ConfirmNodeOff { node, boot, until, by });
        }
    }

    fn begin_start(&mut self, id: GrainId, to: NodeId, cause: &AssignCause) {
        let (Some(before), Some(node)) =
            (self.input.cluster.grains.get(&id), self.cluster.nodes.get(&to))
        else {
            return;
        };
        let measured = |node| self.input.observed.report(node, id)?.migration.start;
        let start = before.owner.and_then(measured).max(measured(to));
        let answers = self.now.boot + PROMOTION + start.unwrap_or(Span::ZERO);
        self.starting.extend((!before.is_volume()).then_some((id, answers)));
        if !self.pending.remove(&id) {
            return;
        }
        let loss = match cause {
            AssignCause::Failover { loss } => loss.as_ref(),
            AssignCause::Place | AssignCause::Migrate { .. } | AssignCause::Promote { .. } => None,
        };
        let is_off =
            |cluster: &Cluster| cluster.owner_of(before).is_some_and(|it| it.off.is_some());
        let assignment = Assignment {
            id: to,
            node: node.name.clone(),
            loss: Span::from_ms(loss.map_or(0, Loss::acknowledged_ms)),
            answers_after: answers.since(self.input.now.boot),
            is_measured: start.is_some(),
            needs_power_cut: !before.armed && is_off(&self.cluster) && !is_off(self.input.cluster),
        };
        self.assigned.insert(id, assignment);
    }

    /// Reports the grains whose start is over. Only a few grains start on a node at the same time.
    fn report_starts(&mut self) {
        let due: Vec<_> = self.starting.extract_if(.., |_, at| *at <= self.now.boot).collect();
        for (grain, _) in due {
            if let Some(epoch) = self.cluster.grains.get(&grain).map(|grain| grain.epoch) {
                self.commit(Command::GrainStarted { grain, epoch, at: self.now.wall, seen: None });
            }
        }
    }

    /// Lets each synchronous copy report that it has seen the stop of its grain.
    fn report_sync_copies(&mut self) {
        for grain in self.pending.iter().filter_map(|id| self.cluster.grains.get(id)) {
            if let Some(node) = grain.sync.copy.filter(|node| !self.lost.contains(node))
                && let Some(reports) = self.observed.nodes.get_mut(&node)
                && let Some(report) = reports.grains.get_mut(&grain.id)
            {
                let after_stop = sync_copy_after_stop(&self.cluster, grain, node);
                report.sync = Some(SyncReport { after_stop, ..SyncReport::default() });
            }
        }
    }

    /// Returns the time after which the decision for a grain can change. `None`: time does not change it.
    fn next_change(&self, id: GrainId, reason: Option<&BlockedReason>) -> Option<Span> {
        let (cluster, observed, now) = (&self.cluster, &self.observed, self.now);
        let grain = cluster.grains.get(&id)?;
        let owner = cluster.owner_of(grain)?;
        match owner.liveness {
            Liveness::Online | Liveness::Suspect { .. } => {
                until_fencing_step(cluster, observed, owner, now.boot)
            }
            Liveness::Joining => None,
            Liveness::Fenced { .. } | Liveness::ShutDown { .. } => match reason
                .map(BlockedReason::cause)
            {
                // The commands of this round have changed the grain or its owner.
                None | Some(BlockedReason::OwnerSilent { .. }) => Some(NEXT_ROUND),
                Some(BlockedReason::NeedsOperatorConfirmation { .. }) if owner.off.is_some() => {
                    Some(NEXT_ROUND)
                }
                Some(BlockedReason::NeedsOperatorConfirmation { .. })
                    if owner.spec.fence.is_some() =>
                {
                    remaining_failover_delay(PlannerInput { cluster, observed, now }, grain, owner)
                }
                Some(
                    BlockedReason::FailoverDelay { left, .. }
                    | BlockedReason::OwnerAwaited { left, .. },
                ) => Some(*left),
                Some(BlockedReason::PromotionLimit { .. }) => {
                    let ends = self.starting.values();
                    let next = if self.pending.len() > MANY { ends.max() } else { ends.min() };
                    next.map(|at| at.since(now.boot)).max(Some(POLL))
                }
                Some(BlockedReason::CopyReportsPending | BlockedReason::CopyUnsettled { .. }) => {
                    Some(POLL)
                }
                Some(_) => None,
            },
        }
    }
}
