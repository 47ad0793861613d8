//! Decides how long the loop of the leader pauses if nothing wakes it.
//!
//! **Invariant:** no pause delays the first attempt at a fencing step.

use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use crate::facts::observed::{Observed, TimerKey};
use crate::leader::plan::ClusterPlan;
use crate::state::cluster::{Cluster, Node};
use crate::state::rules::pause;

/// Returns the pause after a round of the leader that has resulted in `plan`.
#[must_use]
pub fn leader_pause(plan: &ClusterPlan) -> Span {
    pause(plan.commands.is_empty() && plan.waiting.is_empty())
}

/// Returns the time until the leader has to suspect a node or to advance a countdown. Its pause ends then, because the
/// delays of all steps would add up in a failover.
#[must_use]
pub fn until_next_fencing_step(
    cluster: &Cluster,
    observed: &Observed,
    now: BootTime,
) -> Option<Span> {
    let steps =
        cluster.nodes.values().filter_map(|it| until_fencing_step(cluster, observed, it, now));
    // An overdue step could not be committed, and is repeated after the usual pause.
    steps.filter(|left| *left > Span::ZERO).min()
}

/// Returns the time until an online node is suspected, or until the next step of its countdown.
pub(crate) fn until_fencing_step(
    cluster: &Cluster,
    observed: &Observed,
    node: &Node,
    now: BootTime,
) -> Option<Span> {
    let timing = cluster.timing();
    let (all, passed) = match node.liveness.countdown() {
        Some(ticks) if ticks >= timing.ticks => return Some(Span::ZERO),
        Some(ticks) => (timing.tick, observed.elapsed(TimerKey::Tick(node.id, ticks), now)),
        None if node.liveness.is_online() => {
            (timing.suspect, observed.silence(node.id, node.boot, now))
        }
        None => return None,
    };
    Some(Span::from_ms(all.ms().saturating_sub(passed.ms())))
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::NodeId;

    use super::*;
    use crate::fixture::TestCluster;
    use crate::leader::plan_cluster;

    #[test]
    fn leader_that_wakes_for_each_step_fences_on_time() {
        let mut world = TestCluster::nodes(3);
        world.observed.refresh(&world.cluster, world.now);
        world.report(3, Default::default());
        let began = world.now.boot;
        while !world.cluster.nodes[&NodeId(3)].liveness.is_surely_stopped() {
            world.report(1, Default::default());
            world.report(2, Default::default());
            world.observed.refresh(&world.cluster, world.now);
            let commands = plan_cluster(&world.cluster, &world.observed, world.now).commands;
            if commands.is_empty() {
                let step = until_next_fencing_step(&world.cluster, &world.observed, world.now.boot);
                world.now.boot = world.now.boot + step.unwrap().min(Span::from_ms(700));
            }
            for command in commands {
                world.apply_ok(command);
            }
        }
        assert_eq!(world.now.boot.since(began), world.cluster.timing().fenced_after());
    }
}
