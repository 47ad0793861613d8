//! Decides what the cluster does while nodes run on batteries (`docs/power.md`,
//! `docs/decisions/0042-power-failures.md`).
//!
//! A node on battery is drained if another one has mains power. Otherwise the leader suspends all grains before the
//! first battery is empty, by their `stop.order`, and resumes them in reverse order when power is back.
//!
//! **Invariant:** a suspended grain neither runs nor fails over by itself. Every suspension ends within minutes after a
//! data node has mains power.
//!
//! **Never:** change the spec of a grain, undo a drain of an operator, or switch a machine off. The software of the UPS
//! switches it off.

use scrap_schema::command::Command;
use scrap_schema::node::Battery;
use scrap_schema::operation::Work;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::facts::observed::TimerKey;
use crate::leader::operations::is_stopped;
use crate::leader::plan::{BlockedReason, ClusterPlan, PlannerInput, Subject};
use crate::state::cluster::{Cluster, Grain, Node};
use crate::state::rules::{has_mains, is_on_mains, is_outage, next_order_to_resume, stop_duration};

/// A shorter failure changes nothing. Within this time, all nodes of one UPS have reported it.
const GRACE: Span = Span::from_secs(30);
/// The same before the drain of a node whose battery is low. NUT queries a UPS every five seconds.
const GRACE_WHEN_LOW: Span = Span::from_secs(6);
/// Time for the last states to reach other nodes.
const SEND_RESERVE: Span = Span::from_secs(60);
/// Time for a machine to shut down. When the battery has less left, all grains stop at once.
const SHUTDOWN_RESERVE: Span = Span::from_secs(60);
/// Least time for which a suspended grain starts again on battery. The reported runtime grows when grains stop.
const WORTH_A_START: Span = Span::from_secs(600);
/// How long a suspended grain waits for its owner after power is back. Old servers need minutes to boot.
const OWNER_RETURNS_WITHIN: Span = Span::from_secs(300);
/// How long suspended grains wait for those that start before them.
const STARTS_WITHIN: Span = Span::from_secs(120);

pub(crate) fn decide(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for node in view.cluster.members() {
        plan.commands.extend(plan_drain(view, node));
    }
    if is_outage(view.cluster) {
        plan_outage(view, plan);
    } else if has_mains(view.cluster) {
        plan_return(view, plan);
    }
}

/// Begins the drain of a node on battery, and undoes it when it has no purpose any more.
fn plan_drain(view: PlannerInput<'_>, node: &Node) -> Option<Command> {
    let id = node.battery_drain?;
    let operation = view.cluster.operations.get(&id);
    if node.drain == Some(id) {
        let is_needless = node.battery.is_none() || is_outage(view.cluster);
        return crate::leader::drain::undo(view, node.id).filter(|_| is_needless);
    }
    // While grains are suspended, power has just returned, and this node is about to report that, too.
    let is_urgent = node.battery?.low && next_order_to_resume(view.cluster).is_none();
    let grace = if is_urgent { GRACE_WHEN_LOW } else { GRACE };
    let alone = view.elapsed(TimerKey::AloneOnBattery(node.id));
    // An operator may have cancelled the drain.
    let begins = alone >= grace && node.drain.is_none() && operation.is_none();
    let work = Work::Drain { node: node.id };
    begins.then_some(Command::StartOperation { operation: id, work, definition: None })
}

/// Returns when the grains begin to stop if power has failed for all nodes.
pub(crate) fn stop_time(cluster: &Cluster) -> Option<Timestamp> {
    let stops = stop_duration(cluster.grains.values().filter(|grain| grain.is_wanted()));
    let needed = stops + SEND_RESERVE + SHUTDOWN_RESERVE;
    let time = |battery: Battery| match (battery.low, battery.empty_at) {
        // The clock of a new leader can be behind that of the report.
        (true, _) => Timestamp(0),
        (false, Some(empty_at)) => (empty_at - needed).max(battery.since + GRACE),
        (false, None) => battery.since + GRACE,
    };
    cluster.members().filter_map(|node| node.battery).map(time).min()
}

fn plan_outage(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    let (cluster, now) = (view.cluster, view.now.wall);
    let stop = stop_time(cluster).unwrap_or(now);
    let (must_stop, has_time) = (now >= stop, now + WORTH_A_START <= stop);
    let mut batteries = cluster.members().filter_map(|node| node.battery?.empty_at);
    let is_late = must_stop && batteries.any(|empty_at| now + SHUTDOWN_RESERVE >= empty_at);
    let running = cluster.grains.values().filter(|grain| may_still_run(view, grain));
    let next_order = running.map(|grain| grain.program().stop.order).min();
    for grain in cluster.grains.values() {
        let Some(owner) = grain.owner else { continue };
        // A node without a UPS has lost its power, too. It returns with the newest data of its grains.
        let is_lost = !view.is_online(owner);
        let is_next = must_stop && next_order == Some(grain.program().stop.order);
        if grain.should_run() && (is_lost || is_next || is_late) {
            plan.commands.push(Command::SuspendGrain { grain: grain.id });
        } else if grain.suspended.is_some() && !is_lost && has_time {
            plan.commands.push(Command::ResumeGrain { grain: grain.id });
        }
    }
}

/// Returns whether a grain runs, or is about to, on a node that is online.
fn may_still_run(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let is_stopping = grain.suspended.is_some() && !is_stopped(view, grain);
    grain.owner.is_some_and(|owner| view.is_online(owner)) && (grain.should_run() || is_stopping)
}

/// Resumes the suspended grains with the highest `stop.order`, when those before them have started.
fn plan_return(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    let Some(order) = next_order_to_resume(view.cluster) else { return };
    let mut starting = view.cluster.grains.values().filter(|grain| {
        grain.program().stop.order > order && grain.should_run() && grain.started.is_none()
    });
    let first =
        starting.next().filter(|_| view.elapsed(TimerKey::NextToResume(order)) < STARTS_WITHIN);
    let left = OWNER_RETURNS_WITHIN.ms().saturating_sub(view.elapsed(TimerKey::PowerBack).ms());
    for grain in view.cluster.grains.values().filter(|grain| grain.suspended.is_some()) {
        let owner = view.cluster.owner_of(grain);
        let absent = owner.filter(|owner| !is_on_mains(owner) && left > 0);
        let is_next = grain.program().stop.order == order && first.is_none();
        if !grain.is_wanted() || is_next && absent.is_none() {
            plan.commands.push(Command::ResumeGrain { grain: grain.id });
            continue;
        }
        let reason = match absent {
            Some(owner) => BlockedReason::OwnerWithoutPower {
                owner: owner.name.to_string(),
                left: Span::from_ms(left),
            },
            None => BlockedReason::StartOrder,
        };
        plan.wait(Subject::Grain(grain.id), reason);
    }
}

/// Returns whether a grain is suspended, has stopped, and its last state is on another node if that is possible. The
/// cluster does not wait for a first copy, which may take hours.
pub(crate) fn is_saved(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let (Some(stopped), Some(owner)) = (grain.suspended, grain.owner) else {
        return !may_still_run(view, grain);
    };
    let online = grain.each_receiver().filter(|node| view.is_online(*node));
    let copies = online.filter_map(|node| view.observed.copy(grain, node));
    let copies: Vec<_> = copies.filter(|it| it.common.is_some() && it.problem.is_none()).collect();
    let is_sent = copies.is_empty() || copies.iter().any(|copy| copy.current_to >= Some(stopped));
    !view.is_online(owner) || is_stopped(view, grain) && is_sent
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::{NodeId, OperationId};
    use scrap_schema::node::PowerSupply;

    use super::*;
    use crate::fixture::{TestCluster, WEB};

    fn report(world: &mut TestCluster, node: u64, supply: PowerSupply, runtime: Option<u64>) {
        let (node, drain) = (NodeId(node), OperationId(900));
        let runtime = runtime.map(Span::from_secs);
        world.apply_ok(Command::ReportPower { node, supply, runtime, drain });
    }

    #[test]
    fn grains_stop_in_time_for_the_first_battery() {
        for (runtimes, timeout, expected) in [
            ([Some(1200), Some(1200)], 90, 990),
            ([Some(1200), Some(600)], 10, 470),
            ([Some(1200), Some(100)], 10, 30),
            ([Some(1200), None], 10, 30),
        ] {
            let mut world = TestCluster::web(&[2]);
            world.cluster.grains.get_mut(&WEB).unwrap().program_mut().stop.timeout =
                Span::from_secs(timeout);
            for (node, runtime) in (1..).zip(runtimes) {
                report(&mut world, node, PowerSupply::Battery, runtime);
            }
            let since = world.cluster.nodes[&NodeId(2)].battery.unwrap().since;
            let after = stop_time(&world.cluster).unwrap().since(since);
            assert!(after.ms().abs_diff(expected * 1000) <= 1000, "{runtimes:?}: {after}");
        }
    }

    #[test]
    fn empty_battery_of_an_earlier_failure_stops_no_grain() {
        let mut world = TestCluster::web(&[2]);
        report(&mut world, 3, PowerSupply::LowBattery, None);
        let boot = world.cluster.nodes[&NodeId(3)].boot.unwrap();
        world.apply_ok(Command::LeaveNode { node: NodeId(3), boot });
        report(&mut world, 1, PowerSupply::Battery, Some(1200));
        let since = world.cluster.nodes[&NodeId(1)].battery.unwrap().since;
        assert_eq!(stop_time(&world.cluster), Some(since + Span::from_secs(1070)));
    }
}
