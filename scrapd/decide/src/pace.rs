//! Decides how long the loops of the leader and of the agent pause if nothing wakes them.
//!
//! Each round wakes a sleeping processor, which is most of what an idle node costs (`docs/decisions/0041`). So the loops
//! pause longer while nothing is due soon.
//!
//! **Invariant:** the agent's pause is short while its lease can end within the long one.
//!
//! **Never:** delay the reaction to a change of the replicated state, which ends every pause.

use scrap_schema::id::NodeId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use crate::cluster::{Cluster, Grain, Node};
use crate::host::{ActionLock, HostFacts, RunFacts};
use crate::leader_plan::ClusterPlan;
use crate::observed::{Observed, TimerKey};

/// Pause while something is in progress or can be due soon.
pub const SHORT_PAUSE: Span = Span::from_ms(500);
/// Pause in a quiet cluster.
pub const LONG_PAUSE: Span = Span::from_secs(1);
/// Shortest replication interval to which the long pause adds little.
const LONG_INTERVAL: Span = Span::from_secs(5);
/// Shortest times between two listings of what runs: while grains start or stop, and afterwards. Both are slightly less
/// than a multiple of the long pause.
const LISTING_INTERVALS: (Span, Span) = (Span::from_ms(900), Span::from_ms(2_900));
/// Time after which the start or stop of a program is no reason for frequent listings any more.
const STEADY_AFTER: Span = Span::from_secs(10);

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

/// Returns the shortest time between two listings of what runs on this node. Keepers restart programs and enforce
/// deadlines without the agent, so a late listing only delays the reports.
#[must_use]
pub fn listing_interval(me: NodeId, cluster: &Cluster, host: &HostFacts, now: BootTime) -> Span {
    let is_old = |time: BootTime| now.since(time) >= STEADY_AFTER;
    let is_steady = |run: &RunFacts| match run.alive {
        true => run.healthy == Some(true) && run.up_since.is_some_and(is_old),
        false => run.stopped.is_none_or(is_old),
    };
    let is_quiet = agent_pause(me, cluster, host, now) == LONG_PAUSE
        && !is_starting_or_stopping(host)
        && host.runs.values().all(is_steady);
    if is_quiet { LISTING_INTERVALS.1 } else { LISTING_INTERVALS.0 }
}

/// Returns whether a keeper can exist on this node. If not, there are no deadlines to extend.
#[must_use]
pub fn may_have_keepers(host: &HostFacts) -> bool {
    host.runs.values().any(|run| run.alive) || is_starting_or_stopping(host)
}

/// Returns whether an action on the process of a grain is in progress, or has failed.
fn is_starting_or_stopping(host: &HostFacts) -> bool {
    host.busy.iter().chain(host.failed.keys()).any(|lock| matches!(lock, ActionLock::Run(_)))
}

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
    fn agent_lists_rarely_while_all_programs_are_steady() {
        let world = TestCluster::web(&[2]);
        let now = world.now.boot + STEADY_AFTER;
        let (old, recent) = (Some(world.now.boot), Some(world.now.boot + Span::from_ms(1)));
        let steady =
            RunFacts { alive: true, healthy: Some(true), up_since: old, ..RunFacts::default() };
        let stopped = |stopped| RunFacts { stopped, ..RunFacts::default() };
        for (case, run, is_busy, is_rare, has_keepers) in [
            ("steady", steady.clone(), false, true, true),
            ("just started", RunFacts { up_since: recent, ..steady.clone() }, false, false, true),
            ("has ended", RunFacts { up_since: None, ..steady.clone() }, false, false, true),
            ("unhealthy", RunFacts { healthy: Some(false), ..steady }, false, false, true),
            ("stopped long ago", stopped(old), false, true, false),
            ("just stopped", stopped(recent), false, false, false),
            ("being started", stopped(old), true, false, true),
        ] {
            let mut host =
                HostFacts { lease: Lease { granted: Some(now) }, ..HostFacts::default() };
            host.runs.insert(WEB, run);
            host.busy.extend(is_busy.then_some(ActionLock::Run(WEB)));
            let interval = listing_interval(NodeId(1), &world.cluster, &host, now);
            assert_eq!(interval == LISTING_INTERVALS.1, is_rare, "{case}");
            assert_eq!(may_have_keepers(&host), has_keepers, "{case}");
        }
    }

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
