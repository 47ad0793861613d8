//! Describes a power failure, and what a node with a low battery waits for.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::Name;

use super::arming::sorted_names;
use super::input::{ViewInput, is_stuck};
use super::text::{about_cluster, about_node, count, names, subjects, with_end};
use crate::leader::battery::{is_saved, stop_time};
use crate::state::cluster::{Grain, Node};
use crate::state::rules::is_outage;

/// Returns the problems that a power failure causes.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let mut reasons = Vec::new();
    let grains = input.cluster.grains.values();
    let suspended: Vec<&Grain> =
        grains.filter(|grain| grain.suspended.is_some() && grain.is_wanted()).collect();
    if !suspended.is_empty() {
        let mut all: Vec<String> = suspended.iter().map(|it| it.name.to_string()).collect();
        all.sort();
        let (grains, list) = (count(all.len(), "grain"), names(&all));
        let blocked = suspended.iter().filter_map(|grain| input.blocked_run(grain));
        let why = blocked.filter_map(|blocked| blocked.hint(input.cluster)).next();
        let why = why.map_or_else(String::new, |hint| format!("; {hint}"));
        let text = format!("a power failure has suspended {grains}: {list}{why}");
        let finding = Finding::new(FindingCode::GrainsSuspended, subjects("grains", all), text);
        reasons.push(finding.since(suspended.iter().filter_map(|grain| grain.suspended).min()));
    }
    let stop = stop_time(input.cluster).filter(|_| is_outage(input.cluster));
    if let Some(stop) = stop.filter(|stop| *stop > input.now.wall) {
        let left = stop.since(input.now.wall).rounded_up();
        let text = format!("no node that runs grains has mains power: the grains stop in {left}");
        reasons.push(with_end(about_cluster(FindingCode::PowerFailure, text), Some(stop)));
    }
    for node in input.cluster.members().filter(|node| node.liveness.is_online()) {
        let Some(battery) = node.battery else { continue };
        let (name, since) = (&node.name, input.now.wall.since(battery.since).rounded());
        let low = if battery.low { ", which is low" } else { "" };
        let text = format!("node {name} has run for {since} on its battery{low}");
        reasons.push(about_node(FindingCode::NodeOnBattery, name, text).since(battery.since));
    }
    reasons
}

/// Returns the grains for which a node with a low battery should stay on. If power has failed everywhere, the grains of
/// other nodes count, too, because they need the vote and the copies of this node.
#[must_use]
pub fn shutdown_waits_for(input: &ViewInput<'_>, node: &Node) -> Vec<Name> {
    if !node.battery.is_some_and(|battery| battery.low) || !node.liveness.is_online() {
        return Vec::new();
    }
    let view = input.planner_input();
    let drain = node.drain.or(node.battery_drain).and_then(|id| input.cluster.operations.get(&id));
    let is_draining = drain.is_none_or(|drain| !drain.state.is_final());
    let is_leaving = |grain: &Grain| {
        let is_blocked = input.blocked_run(grain).is_some_and(|blocked| is_stuck(&blocked.reason));
        grain.owner == Some(node.id) && is_draining && !is_blocked
    };
    let is_outage = is_outage(input.cluster);
    sorted_names(input, |grain| if is_outage { !is_saved(view, grain) } else { is_leaving(grain) })
}
