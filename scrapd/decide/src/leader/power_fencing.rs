//! Decides whether to cut the power of an unresponsive node (`docs/decisions/0028-leader-runs-power-fencing.md`). The
//! power cut proves that the node is off.
//!
//! The leader keeps the result of an attempt in memory for as long as the node is unresponsive.
//!
//! **Invariant:** a power cut is requested only if a grain could then start elsewhere.
//!
//! **Never:** cut the power of the leader itself, or of any node while more than half of the data nodes are
//! unresponsive. The countdown never waits for a power cut.

use scrap_schema::command::Command;
use scrap_schema::fence::FenceSpec;
use scrap_schema::id::BootId;
use scrap_schema::spec::FailoverMode;

use crate::facts::observed::FencingAttempt;
use crate::leader::failover;
pub use crate::leader::plan::FencingRequest;
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Grain, Liveness, Node};
use crate::state::rules::too_many_nodes_silent;

/// Withdraws the confirmations from before the term of the only voter. While it was off, an operator can have let these
/// nodes start their grains (`docs/decisions/0004-no-actions-before-registration.md`).
pub(crate) fn withdraw_confirmations(view: PlannerInput<'_>) -> Vec<Command> {
    if view.observed.voters.len() != 1 {
        return Vec::new();
    }
    let is_inherited =
        |node: &&Node| node.off.is_some() && !view.observed.seen_unconfirmed.contains(&node.id);
    let nodes = view.cluster.nodes.values().filter(is_inherited);
    nodes.map(|node| Command::WithdrawNodeOff { node: node.id }).collect()
}

pub(crate) fn decide(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    // It is more likely that this side of the network is cut off, or that the power has failed.
    if too_many_nodes_silent(view.cluster).is_some() && !mutant::is(Mutant::CutsBraked) {
        return;
    }
    for node in view.cluster.nodes.values() {
        if let (Some(how), Some(boot)) = (&node.spec.fence, node.boot)
            && would_allow_failover(view, node)
        {
            decide_one(view, node, boot, how, plan);
        }
    }
}

fn decide_one(
    view: PlannerInput<'_>,
    node: &Node,
    boot: BootId,
    how: &FenceSpec,
    plan: &mut ClusterPlan,
) {
    let attempt = view.observed.attempts.get(&node.id).filter(|attempt| attempt.boot == boot);
    let program = how.program.to_string();
    let subject = Subject::Node(node.id);
    match attempt {
        Some(FencingAttempt { failure: None, .. }) => {
            plan.wait(subject, BlockedReason::CutsPower { program })
        }
        Some(FencingAttempt { failure: Some((why, retry_at)), .. })
            if view.now.boot < *retry_at =>
        {
            plan.wait(subject, BlockedReason::CannotCutPower { program, why: why.clone() });
        }
        Some(_) | None => {
            // The settings and hooks on the voters contain this name.
            let (name, how) = (node.joined_name().clone(), how.clone());
            plan.cuts.push(FencingRequest { node: node.id, boot, name, how });
        }
    }
}

/// Returns whether the proof that this node is off would allow a grain to start elsewhere that has to wait without it.
fn would_allow_failover(view: PlannerInput<'_>, node: &Node) -> bool {
    // The leader does not cut its own power, and a node that is confirmed off needs no further proof.
    if view.observed.me == Some(node.id) || node.off.is_some() {
        return false;
    }
    // Operators work on the machine or on the network to it.
    if view.cluster.disarmed(Some(node.id)).is_some() && !mutant::is(Mutant::CutsDisarmed) {
        return false;
    }
    let mut grains = view.cluster.grains.values().filter(|grain| grain.owner == Some(node.id));
    match node.liveness {
        Liveness::Suspect { .. } => {
            mutant::is(Mutant::CutsForNothing)
                || grains.any(|grain| could_fail_over(view, grain, node))
        }
        // The end of the countdown proves nothing for grains without a lease.
        Liveness::Fenced { .. } => {
            grains.any(|grain| !grain.armed && could_fail_over(view, grain, node))
        }
        Liveness::Joining | Liveness::Online | Liveness::ShutDown { .. } => false,
    }
}

fn could_fail_over(view: PlannerInput<'_>, grain: &Grain, node: &Node) -> bool {
    grain.should_run()
        && view.cluster.policy_of(grain).failover.mode == FailoverMode::Auto
        && failover::remaining_failover_delay(view, grain, node).is_none()
        // A machine that boots after all nodes were off must keep its power.
        && failover::remaining_cold_start_grace(view, node).is_none()
        && !view.observed.is_cold_start(view.cluster, node.id)
        && failover::has_copy(view, grain, node)
}

#[cfg(test)]
mod tests;
