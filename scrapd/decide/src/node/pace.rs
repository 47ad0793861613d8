//! Decides how long the loop of the agent pauses if nothing wakes it.
//!
//! **Invariant:** the agent's pause is short while its lease can end within the long one.
//!
//! **Never:** delay the reaction to a change of the replicated state, which ends every pause.

use scrap_schema::id::NodeId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use crate::facts::host::{ActionLock, HostFacts, RunFacts};
use crate::state::cluster::{Cluster, Grain};
use crate::state::rules::{LONG_PAUSE, pause};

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

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;
    use scrap_schema::operation::Work;
    use scrap_schema::spec::Policy;

    use super::*;
    use crate::facts::host::Lease;
    use crate::fixture::{TestCluster, WEB};
    use crate::state::rules::SHORT_PAUSE;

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
}
