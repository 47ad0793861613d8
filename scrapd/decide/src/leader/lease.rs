//! The lease: which nodes may run grains, when a node stops its grains, and when an unresponsive node counts as fenced.
//!
//! Renewals are not in the log, but the fencing countdown is. All durations are measured with boot clocks. This is safe
//! for two reasons:
//!
//! - The leader answers a renewal only after a majority has confirmed its leadership. It asks for this confirmation
//!   after it has received the renewal. The lease counts from the time at which the node *sent* the renewal.
//! - The countdown is longer than lease and kill time together ([`scrap_schema::timing::Timing::check`]).
//!
//! **Invariant:** whether a node is dead is calculated from boot clocks only. Wall clocks are used for the delay of a
//! policy and for the reported data loss.
//!
//! **Never:** grant a renewal without a majority, or to a node that the leader has decided to suspect.

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::node::RenewalStatus;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

pub use crate::facts::host::{Lease, LeaseHolder};
use crate::facts::observed::{Observed, TimerKey};
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Liveness, Node};
use crate::state::rules::too_many_nodes_silent;

/// How far the wall clock of a node may be ahead of the leader's, if the leader has no renewal to compare them.
const CLOCKS_DIFFER_BY: Span = Span::from_secs(3);

/// Returns the leader's answer to a renewal; `None`: the leader must not answer.
///
/// `confirmed` is the log index up to which everything was committed when a majority confirmed the leadership, asked
/// after the renewal was received. `None`: no majority confirmed it.
///
/// A node that the leader has decided to suspect gets no grant, even before the suspicion is committed. The reported
/// loss counts from the last renewal that the leader had received when it decided.
#[must_use]
pub fn renewal_verdict(
    cluster: &Cluster,
    observed: &Observed,
    node: NodeId,
    boot: BootId,
    confirmed: Option<u64>,
) -> Option<RenewalStatus> {
    let confirmed = confirmed.is_some_and(|index| index <= cluster.index);
    if !confirmed && !mutant::is(Mutant::AnswersUnconfirmed) {
        return None;
    }
    let verdict = verdict(cluster, node, boot);
    let suspects = observed.suspects(node, boot) && !mutant::is(Mutant::GrantsLate);
    (verdict != RenewalStatus::Granted || !suspects).then_some(verdict)
}

fn verdict(cluster: &Cluster, node: NodeId, boot: BootId) -> RenewalStatus {
    let present = cluster.nodes.get(&node).filter(|node| !cluster.is_stale_generation(node));
    let Some(node) = present else { return RenewalStatus::Removed };
    if node.boot != Some(boot) && !mutant::is(Mutant::AnswersAnyStart) {
        return RenewalStatus::Unregistered;
    }
    match node.liveness {
        Liveness::Online => RenewalStatus::Granted,
        Liveness::Suspect { .. } if mutant::is(Mutant::AnswersSuspect) => RenewalStatus::Granted,
        Liveness::Suspect { .. } | Liveness::Fenced { .. } => RenewalStatus::Suspected,
        Liveness::Joining | Liveness::ShutDown { .. } => RenewalStatus::Unregistered,
    }
}

/// Returns the command that follows when a guard reports that nothing runs under a registration any more. `seal` is the
/// hash of the token that it sent as proof. `None`: the proof does not match the present registration, or no countdown
/// of the node runs.
#[must_use]
pub fn attested(cluster: &Cluster, node: NodeId, boot: BootId, seal: &str) -> Option<Command> {
    let known = cluster.nodes.get(&node)?;
    let any = mutant::is(Mutant::AttestsAnyStart);
    let proven = any || known.boot == Some(boot) && known.seal.as_deref() == Some(seal);
    (proven && known.liveness.countdown().is_some())
        .then_some(Command::ConfirmNodeStopped { node, boot })
}

/// Plans the next step for every unresponsive node: suspicion, countdown, fence.
pub(crate) fn plan_fencing(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for node in view.cluster.nodes.values() {
        if let Some(boot) = node.boot {
            plan_node_fencing(view, node, boot, plan);
        }
    }
    if let Some(silent) = too_many_nodes_silent(view.cluster) {
        plan.wait(Subject::Cluster, BlockedReason::TooManyNodesSilent { silent });
    }
}

/// Completes a change of the lease timeouts when nothing can run under an old lease any more.
pub(crate) fn finish_timing_change(view: PlannerInput<'_>) -> Option<Command> {
    let began = view.cluster.timing_change()?.began;
    let waited = view.elapsed(TimerKey::TimingChange(began));
    (waited >= view.cluster.timing().fenced_after() && view.cluster.offline_member().is_none())
        .then_some(Command::FinishTimingChange { began })
}

fn plan_node_fencing(view: PlannerInput<'_>, node: &Node, boot: BootId, plan: &mut ClusterPlan) {
    let PlannerInput { cluster, observed, now } = view;
    let timing = cluster.timing();
    match node.liveness {
        Liveness::Online => {
            let silence = observed.silence(node.id, node.boot, now.boot);
            if silence >= timing.suspect || observed.suspects(node.id, boot) {
                let report = observed.nodes.get(&node.id).filter(|report| report.boot == boot);
                // The received renewal can have been delayed, and the previous leader can have granted later ones until
                // this leader began.
                let began = observed.began_at_latest(now);
                let granted_before = mutant::is(Mutant::ForgetsGrants);
                let newest = |wall: Timestamp| if granted_before { wall } else { wall.max(began) };
                // Without a renewal of this registration, the last grant was before it or before this leader began.
                let unreported = || {
                    let registered = view.elapsed(TimerKey::Online(node.id, boot));
                    now.wall.min(began.max(now.wall - registered) + CLOCKS_DIFFER_BY)
                };
                let last_contact = report.map_or_else(unreported, |report| newest(report.wall));
                plan.commands.push(Command::SuspectNode { node: node.id, boot, last_contact });
            }
        }
        Liveness::Suspect { .. } if mutant::is(Mutant::NoFence) => {
            plan.commands.push(Command::FenceNode { node: node.id, boot });
        }
        Liveness::Suspect { ticks, last_contact } => {
            let ticked = view.elapsed(TimerKey::Tick(node.id, ticks)) >= timing.tick
                || mutant::is(Mutant::CountsAtOnce);
            if ticks >= timing.ticks {
                plan.commands.push(Command::FenceNode { node: node.id, boot });
            } else if ticked {
                let tick = ticks.saturating_add(1);
                plan.commands.push(Command::AdvanceFenceCountdown { node: node.id, boot, tick });
            }
            let renewed_until = observed.renewed_before_cold_start(cluster, node.id);
            let is_earlier = renewed_until.is_some_and(|until| until < last_contact);
            let is_new =
                node.cold_start_since.is_none() && observed.is_cold_start(cluster, node.id);
            if is_new || is_earlier {
                let node = node.id;
                plan.commands.push(Command::GrantColdStartGrace { node, boot, renewed_until });
            }
            let left = timing.ticks.saturating_sub(ticks);
            plan.wait(Subject::Node(node.id), BlockedReason::Countdown { left, tick: timing.tick });
        }
        Liveness::Joining | Liveness::Fenced { .. } | Liveness::ShutDown { .. } => (),
    }
}

#[cfg(test)]
mod tests;
