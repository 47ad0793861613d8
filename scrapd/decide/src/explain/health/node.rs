//! The state of a node in one word, and its problems in sentences.

use scrap_schema::api::NodeState;
use scrap_schema::codes::FindingCode;
use scrap_schema::id::Name;
use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::unit::{Bytes, Span};

use super::input::ViewInput;
use crate::facts::observed::NodeReport;
use crate::facts::pools;
use crate::leader::drain::STABLE_AFTER;
use crate::state::cluster::{Liveness, Node};

/// Returns the state of a node. If it has not registered yet, it counts as shut down, because nothing can run there.
#[must_use]
pub fn node_state(node: &Node) -> NodeState {
    match node.liveness {
        Liveness::Online => NodeState::Online,
        Liveness::Suspect { .. } => NodeState::Suspect,
        Liveness::Fenced { .. } => NodeState::Fenced,
        Liveness::Joining | Liveness::ShutDown { .. } => NodeState::ShutDown,
    }
}

/// Describes whether a node is online, and since when it is not. If its daemon runs but is not ready, adds the reason.
pub(super) fn liveness(input: &ViewInput<'_>, node: &Node) -> String {
    let state = describe_liveness(input, node);
    match input.observed.not_ready_reason(node, input.now.boot) {
        Some(why) => format!("{state} (its daemon runs, but is not ready: {why})"),
        None => state,
    }
}

fn describe_liveness(input: &ViewInput<'_>, node: &Node) -> String {
    let name = &node.name;
    if input.cluster.is_stale_generation(node) {
        return format!(
            "node {name} was excluded when the cluster was recovered (if its grains are not needed any more: `scrapctl node rm {name}`)"
        );
    }
    match &node.liveness {
        Liveness::Online => format!("node {name} is online"),
        Liveness::Joining => format!("node {name} has not registered yet"),
        Liveness::Suspect { ticks, .. } => {
            let timing = input.cluster.timing();
            let left = u64::from(timing.ticks.saturating_sub(*ticks));
            let left = Span::from_ms(left.saturating_mul(timing.tick.ms())).rounded_up();
            format!("node {name} is unresponsive and will be fenced in {left}")
        }
        Liveness::Fenced { last_contact } => {
            let since = input.now.wall.since(*last_contact).rounded();
            format!("node {name} is offline and fenced, last report {since} ago")
        }
        Liveness::ShutDown { last_contact } => {
            let since = input.now.wall.since(*last_contact).rounded();
            format!("node {name} shut down {since} ago")
        }
    }
}

/// Describes a node that should be online but is not.
pub(super) fn not_online(input: &ViewInput<'_>, node: &Node) -> Option<String> {
    match node.liveness {
        Liveness::Online => None,
        // The node was drained on purpose, so its shutdown is no problem. It is one if the node cannot start again.
        Liveness::ShutDown { .. }
            if node.drain.is_some()
                && input.observed.not_ready_reason(node, input.now.boot).is_none() =>
        {
            None
        }
        Liveness::Joining
        | Liveness::Suspect { .. }
        | Liveness::Fenced { .. }
        | Liveness::ShutDown { .. } => Some(liveness(input, node)),
    }
}

/// Describes problems with the storage, the runtime and the network of a node.
pub(super) fn host_problems(input: &ViewInput<'_>, node: &Node) -> Vec<(FindingCode, String)> {
    let mut reasons = Vec::from_iter(node.flapping_drain().map(|_| {
        let text = format!(
            "node {} kept losing its lease, and is drained until it has been online for {STABLE_AFTER}",
            node.name
        );
        (FindingCode::NodeFlapping, text)
    }));
    let Some(report) = input.observed.nodes.get(&node.id) else { return reasons };
    for (name, pool) in report.all_pools() {
        let storage = format!("{} of node {}", pools::describe(name), node.name);
        let what = pool.what.as_ref().map_or_else(String::new, |what| format!(": {what}"));
        let state = match pool.state {
            PoolState::Online if pool.errors > 0 => Some("has errors".to_owned()),
            PoolState::Online => pool.what.is_some().then(|| "needs attention".to_owned()),
            PoolState::Degraded
            | PoolState::ReadOnly
            | PoolState::Suspended
            | PoolState::Faulted => Some(format!("is {}", pool.state)),
        };
        let text = state.map(|state| format!("{storage} {state}{what}"));
        reasons.extend(text.map(|text| (FindingCode::StorageFault, text)));
        if let Some(percent) = pool.percent().filter(|_| pool.is_full()) {
            let reserve = super::space::describe_reserve(input, node.id, name);
            let history = largest_history(input, report, (name, pool)).unwrap_or_default();
            let stored = if name.is_some() { "volumes" } else { "grains" };
            let text = format!(
                "{storage} is {percent} % full: it accepts no new {stored} and no updates of copies{reserve}{history}"
            );
            reasons.push((FindingCode::StorageFull, text));
        }
    }
    // For example an adopted dataset that cannot get its name back.
    let purged = report
        .grains
        .iter()
        .filter(|(id, it)| it.data.is_some() && input.cluster.purged.contains(*id));
    for problem in purged.filter_map(|(_, it)| it.problem.as_ref()) {
        reasons.push((
            FindingCode::StorageFault,
            format!("node {} still has a dataset that was removed: {problem}", node.name),
        ));
    }
    let runtime = |why| (FindingCode::RuntimeFault, format!("node {} {why}", node.name));
    let network = |what| (FindingCode::NetworkFault, format!("node {}: {what}", node.name));
    reasons.extend(report.runtime.iter().map(runtime).chain(report.network.iter().map(network)));
    reasons
}

/// Describes the grain whose snapshots use the most space in a pool, if that is more than a tenth of the used space.
fn largest_history(
    input: &ViewInput<'_>,
    report: &NodeReport,
    (name, pool): (Option<&Name>, &PoolFacts),
) -> Option<String> {
    let histories = report.grains.iter().filter_map(|(grain, found)| {
        let place = pools::volume_pool(&report.pools, Some(*grain), None).map(|(name, _)| name);
        let data = found.data.as_ref().filter(|_| place == name)?;
        Some((Bytes(data.used.0.saturating_sub(data.live().0)), *grain))
    });
    let (history, grain) = histories.max().filter(|(history, _)| history.0 > pool.used.0 / 10)?;
    let (name, history) = (input.cluster.grain_name(grain), history.rounded());
    Some(format!("; the snapshots of grain {name} use {history} there"))
}
