//! The disarmed parts of the cluster, and the grains that have not completed the change yet.

use scrap_schema::api::DisarmedView;
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::Name;

use super::input::ViewInput;
use super::text::{names, subjects, with_end};
use crate::state::cluster::{Disarmed, Grain};

/// Returns everything that is disarmed: the cluster first, then nodes by number.
#[must_use]
pub fn disarmed(input: &ViewInput<'_>) -> Vec<DisarmedView> {
    let view = |node: Option<&Name>, disarmed: &Disarmed| {
        let Disarmed { since, until, by } = disarmed.clone();
        DisarmedView { node: node.cloned(), since, until, by }
    };
    let nodes = input.cluster.nodes.values();
    let nodes = nodes.filter_map(|node| Some(view(Some(&node.name), node.disarmed.as_ref()?)));
    input.cluster.disarmed(None).map(|it| view(None, it)).into_iter().chain(nodes).collect()
}

/// Returns the names of some grains in order.
#[must_use]
pub fn sorted_names(input: &ViewInput<'_>, wanted: impl Fn(&Grain) -> bool) -> Vec<Name> {
    let grains = input.cluster.grains.values().filter(|grain| wanted(grain));
    let mut names: Vec<Name> = grains.map(|grain| grain.name.clone()).collect();
    names.sort();
    names
}

/// Returns the grains on online nodes that need no lease any more, but that their owner may still stop when the lease
/// expires.
#[must_use]
pub fn disarming(input: &ViewInput<'_>) -> Vec<Name> {
    let still = |grain: &Grain| {
        let Some(owner) = grain.owner.filter(|owner| input.is_online(*owner)) else { return false };
        let run = input.owner_report(grain).and_then(|report| report.run.as_ref());
        // Only the leader has the reports of the nodes.
        let is_unknown = input.raft.leads && !input.observed.has_full_report(owner);
        !input.cluster.needs_lease(grain)
            && (grain.armed || is_unknown || run.is_some_and(|run| run.armed))
    };
    sorted_names(input, still)
}

/// Returns the grains on online nodes that need a lease but do not count as armed yet.
#[must_use]
pub fn arming(input: &ViewInput<'_>) -> Vec<Name> {
    let not_yet = |grain: &Grain| {
        grain.owner.is_some_and(|owner| input.is_online(owner))
            && !grain.armed
            && input.cluster.needs_lease(grain)
    };
    sorted_names(input, not_yet)
}

/// Returns a finding for everything that is disarmed.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let waits = disarming(input);
    let describe = |entry: &DisarmedView| {
        let subject =
            entry.node.as_ref().map_or("the cluster".to_owned(), |node| format!("node {node}"));
        let end = entry
            .until
            .map_or("until it is armed again".to_owned(), |until| format!("until {until}"));
        let wait = match waits.is_empty() {
            true => String::new(),
            false => format!("; wait: the lease can still stop {}", names(&waits)),
        };
        let text = format!(
            "{subject} was disarmed by {} {end}: its grains do not fail over automatically{wait}",
            entry.by
        );
        let finding = Finding::new(FindingCode::Disarmed, subjects("nodes", &entry.node), text);
        with_end(finding.since(entry.since), entry.until)
    };
    disarmed(input).iter().map(describe).collect()
}
