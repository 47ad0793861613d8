//! Decides how long the control loops pause if nothing wakes them.
//!
//! Each round wakes a sleeping processor, which is most of what an idle node costs (`docs/decisions/0041`). So the loops
//! pause longer while nothing is due soon.

use scrap_schema::id::NodeId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use crate::cluster::{Cluster, Grain};
use crate::host::HostFacts;
use crate::leader_plan::ClusterPlan;
use crate::observed::Observed;

/// Pause while something is in progress or can be due soon.
pub const SHORT_PAUSE: Span = Span::from_ms(500);
/// Pause in a quiet cluster.
pub const LONG_PAUSE: Span = Span::from_secs(1);
/// Shortest replication interval to which the long pause adds little.
const LONG_INTERVAL: Span = Span::from_secs(5);

/// Returns the pause after a round of the agent.
#[must_use]
pub fn agent_pause(me: NodeId, cluster: &Cluster, host: &HostFacts, now: BootTime) -> Span {
    let is_quiet = |grain: &Grain| {
        let is_copied_often = || cluster.policy_of(grain).replicate.every < LONG_INTERVAL;
        grain.operation.is_none()
            && grain.suspended.is_none()
            && !(grain.owner == Some(me) && is_copied_often())
    };
    pause(
        host.lease.is_held(cluster.timing(), now + LONG_PAUSE)
            && host.failed.is_empty()
            && cluster.grains.values().all(is_quiet),
    )
}

/// Returns the pause after a round of the leader that has resulted in `plan`.
#[must_use]
pub fn leader_pause(
    cluster: &Cluster,
    observed: &Observed,
    plan: &ClusterPlan,
    now: BootTime,
) -> Span {
    let stays_online = |node: NodeId| {
        let report = observed.nodes.get(&node);
        report.is_some_and(|report| now + LONG_PAUSE < report.last + cluster.timing().suspect)
    };
    let mut online = cluster.present_nodes().filter(|node| node.liveness.is_online());
    pause(
        plan.commands.is_empty()
            && plan.waiting.is_empty()
            && online.all(|node| stays_online(node.id)),
    )
}

fn pause(is_quiet: bool) -> Span {
    if is_quiet { LONG_PAUSE } else { SHORT_PAUSE }
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;
    use scrap_schema::operation::Work;
    use scrap_schema::spec::Policy;

    use super::*;
    use crate::fixture::{TestCluster, WEB};
    use crate::host::Lease;
    use crate::plan_cluster::plan_cluster;

    fn agent(world: &TestCluster, node: u64, granted_ms_ago: u64) -> Span {
        let lease = Lease { granted: Some(BootTime(world.now.boot.0 - granted_ms_ago)) };
        let host = HostFacts { lease, ..HostFacts::default() };
        agent_pause(NodeId(node), &world.cluster, &host, world.now.boot)
    }

    #[test]
    fn agent_pauses_briefly_before_its_lease_ends() {
        let world = TestCluster::web(&[2]);
        assert_eq!(agent(&world, 1, 4_999), LONG_PAUSE);
        assert_eq!(agent(&world, 1, 5_000), SHORT_PAUSE);
    }

    #[test]
    fn agent_pauses_briefly_during_an_operation() {
        let mut world = TestCluster::web(&[2]);
        world.begin(Work::Restart { grain: WEB });
        assert_eq!(agent(&world, 2, 0), SHORT_PAUSE);
    }

    #[test]
    fn only_the_owner_pauses_briefly_for_a_short_replication_interval() {
        let mut world = TestCluster::web(&[2]);
        let mut policy = Policy::standard();
        policy.replicate.every = Span::from_secs(1);
        let name = world.grain_state(WEB).spec.policy.clone();
        world.apply_ok(Command::PutPolicy { name, if_index: None, policy });
        assert_eq!([agent(&world, 1, 0), agent(&world, 2, 0)], [SHORT_PAUSE, LONG_PAUSE]);
    }

    #[test]
    fn leader_pauses_briefly_before_it_can_suspect_a_node() {
        let mut world = TestCluster::nodes(3);
        for node in 1..=3 {
            world.report(node, Default::default());
        }
        world.observed.refresh(&world.cluster, world.now);
        let plan = plan_cluster(&world.cluster, &world.observed, world.now);
        let pause_after = |ms| {
            leader_pause(&world.cluster, &world.observed, &plan, world.now.boot + Span::from_ms(ms))
        };
        assert_eq!([pause_after(1_999), pause_after(2_000)], [LONG_PAUSE, SHORT_PAUSE]);
    }
}
