//! Describes what the loss of one zone would take with it: all data of a grain, or the majority of the voters.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::NodeId;

use super::copies::{storing_nodes, wanted};
use super::input::ViewInput;
use super::text::{count, names, subjects};
use crate::placement::zones::Spread;
use crate::placement::{PlacementPurpose, PlacementRequest, place};
use crate::state::cluster::{Grain, Node};

/// Returns a finding for each zone that has all data of grains, although another zone has a node for data.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let mut by_zone: BTreeMap<&str, Vec<&Grain>> = BTreeMap::new();
    for grain in input.cluster.grains.values() {
        if let Some(zone) = only_zone(input, grain) {
            by_zone.entry(zone).or_default().push(grain);
        }
    }
    let finding = |(zone, mut grains): (&str, Vec<&Grain>)| {
        grains.sort_by_key(|grain| &grain.name);
        let all: Vec<String> = grains.iter().map(|grain| grain.name.to_string()).collect();
        let first = grains.first()?;
        let cause = cause(input, first);
        let text = match all.as_slice() {
            [only] => format!("grain {only} has all its data in zone {zone}: {cause}"),
            _ => format!(
                "grains {} have all their data in zone {zone}; for {}: {cause}",
                names(&all),
                first.name
            ),
        };
        Some(Finding::new(FindingCode::DataInOneZone, subjects("grains", all), text))
    };
    by_zone.into_iter().filter_map(finding).collect()
}

/// Returns the copies of a grain, except those whose node has reported that it has no data yet.
fn copies_with_data(input: &ViewInput<'_>, grain: &Grain) -> BTreeSet<NodeId> {
    let is_empty = |node: NodeId| {
        let data = input.observed.report(node, grain.id).and_then(|report| report.data.as_ref());
        input.observed.has_full_report(node) && data.is_none_or(|data| data.head.is_none())
    };
    grain.standbys.iter().copied().filter(|node| !is_empty(*node)).collect()
}

/// Returns the zone of the owner if all copies are there, too, and another zone has a node for data. Other findings
/// describe a grain without copies.
fn only_zone<'a>(input: &ViewInput<'a>, grain: &'a Grain) -> Option<&'a str> {
    let spread = Spread::of(input.cluster, grain);
    let zone = spread.zone(grain.owner?)?;
    let copies = copies_with_data(input, grain);
    let is_confined = grain.trashed_until.is_none()
        && wanted(input, grain) > 0
        && !copies.is_empty()
        && copies.iter().all(|node| spread.zone(*node) == Some(zone))
        && storing_nodes(input.cluster).any(|node| spread.is_new(&copies, node.id));
    is_confined.then_some(zone)
}

/// Describes why a grain has no data in another zone, and what the operator can do.
fn cause(input: &ViewInput<'_>, grain: &Grain) -> String {
    let (cluster, copies) = (input.cluster, copies_with_data(input, grain));
    let spread = Spread::of(cluster, grain);
    if let Some(node) = grain.standbys.iter().find(|node| spread.is_new(&copies, **node)) {
        return format!("the copy on {} is not complete yet", cluster.node_name(*node));
    }
    let others = storing_nodes(cluster).map(|node| node.id);
    let useful: BTreeSet<NodeId> =
        others.filter(|node| spread.is_widened_by(&copies, *node)).collect();
    if useful.is_empty() {
        let policy = &grain.spec.policy;
        return format!(
            "its copies there are needed for a failover or for backups; raise `replicate.copies` with `scrapctl edit policy {policy}`"
        );
    }
    let request = PlacementRequest::of(grain, PlacementPurpose::Copy);
    let mut ranking = place(cluster, input.observed, request);
    ranking.unfit.retain(|node, _| useful.contains(node));
    match ranking.unfit.len() < useful.len() {
        true => "a copy in another zone has not begun yet".to_owned(),
        false => format!("no other zone can take a copy: {}", ranking.refusals(cluster)),
    }
}

/// Describes a zone that has the majority of three or more voters, unless no node is in another zone.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let (cluster, voters) = (input.cluster, &input.raft.voters);
    let voting = cluster.members().filter(|node| voters.contains(&node.id));
    let finding = |(zone, nodes): (&str, Vec<&Node>)| {
        let is_elsewhere = |node: &Node| node.zone().is_some_and(|other| other != zone);
        let has_majority = voters.len() >= 3 && nodes.len() > voters.len() / 2;
        (has_majority && cluster.present_nodes().any(is_elsewhere)).then(|| {
            let remedy = match missing_voters(input) {
                0 => "a vote moves when a further node outside it is online".to_owned(),
                missing => format!(
                    "add {} in {}; a small machine is enough (`scrapctl node add NAME --role witness`)",
                    count(missing, "node"),
                    if missing > 1 { "different new zones" } else { "a new zone" }
                ),
            };
            let text = format!(
                "zone {zone} has {} of {} voters: without it, nothing can be changed and no grain fails over; {remedy}",
                nodes.len(),
                voters.len()
            );
            let about = subjects("nodes", nodes.iter().map(|node| &node.name));
            Finding::new(FindingCode::VotersInOneZone, about, text)
        })
    };
    by_zone(voting).into_iter().filter_map(finding).collect()
}

fn by_zone<'a>(nodes: impl Iterator<Item = &'a Node>) -> BTreeMap<&'a str, Vec<&'a Node>> {
    let mut zones: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    for (zone, node) in nodes.filter_map(|node| Some((node.zone()?, node))) {
        zones.entry(zone).or_default().push(node);
    }
    zones
}

/// Returns how many nodes have to join in new zones until no zone needs to have the majority. A fifth node raises the
/// number of voters from three to five.
fn missing_voters(input: &ViewInput<'_>) -> usize {
    let eligible = || input.cluster.members().filter(|node| !node.worker);
    let (zones, present) = (by_zone(eligible()), eligible().count());
    let is_enough = |added: &usize| {
        let nodes = present.saturating_add(*added);
        let voters = if nodes < 5 { 3 } else { 5 };
        let excess: usize = zones.values().map(|it| it.len().saturating_sub(voters / 2)).sum();
        nodes.saturating_sub(excess) >= voters
    };
    (0..).find(is_enough).unwrap_or_default()
}
