//! Missing copies that need no attention: the cluster has too few nodes for them, or the policy requires none. Also
//! grains that no other node can run.

use std::collections::BTreeMap;

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::node::NodeRole;

use super::input::ViewInput;
use super::text::{names, subjects};
use crate::leader::plan::{Blocked, BlockedReason, Subject};
use crate::placement::{needed_node, runs_elsewhere};
use crate::state::cluster::{Cluster, Grain, Node};

/// Returns the number of copies that the policy of a grain requires.
pub(super) fn wanted(input: &ViewInput<'_>, grain: &Grain) -> usize {
    usize::try_from(input.cluster.policy_of(grain).replicate.copies).unwrap_or(usize::MAX)
}

/// Returns the number of nodes that can keep copies of a grain. Nodes that are offline, drained or full count, because
/// they can take copies again.
pub(super) fn possible(input: &ViewInput<'_>, grain: &Grain) -> usize {
    storing_nodes(input.cluster).filter(|node| Some(node.id) != grain.owner).count()
}

/// Returns the nodes that store data.
pub(super) fn storing_nodes(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.present_nodes().filter(|node| node.role != NodeRole::Witness)
}

/// Returns whether the leader waits for copies for which the cluster has no nodes.
#[must_use]
pub fn lacks_only_nodes(input: &ViewInput<'_>, blocked: &Blocked) -> bool {
    let (Subject::Grain(grain), BlockedReason::TooFewCopies { have, .. }) =
        (blocked.subject, &blocked.reason)
    else {
        return false;
    };
    input.cluster.grains.get(&grain).is_some_and(|grain| *have >= possible(input, grain))
}

/// Returns a finding for each reason why grains have fewer copies than usual although nothing has failed.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let (mut unwanted, mut without, mut fewer) = (Vec::new(), Vec::new(), Vec::new());
    let mut stranded: BTreeMap<String, Vec<&Grain>> = BTreeMap::new();
    for grain in input.cluster.live_grains().filter(|grain| grain.has_dataset) {
        if !grain.standbys.is_empty() && !runs_elsewhere(input.cluster, grain) {
            let needed = needed_node(input.cluster, grain);
            stranded.entry(needed).or_default().push(grain);
        }
        let list = match (wanted(input, grain), possible(input, grain)) {
            (0, _) => &mut unwanted,
            (_, 0) => &mut without,
            (required, nodes) if nodes < required => &mut fewer,
            _ => continue,
        };
        list.push(grain);
    }
    let notices = [
        (
            FindingCode::NoCopiesWanted,
            unwanted,
            "no copies, as the policy requires: if the node is lost, the data is lost",
        ),
        (
            FindingCode::TooFewNodes,
            without,
            "no copies, because no other node stores data: if the node is lost, the data is lost (`scrapctl node add NAME`)",
        ),
        (
            FindingCode::TooFewNodes,
            fewer,
            "fewer copies than the policy requires, because too few nodes store data",
        ),
    ];
    let stranded = stranded.into_iter().filter_map(|(needed, grains)| {
        let what =
            format!("no failover, because the other nodes can only store copies: add {needed}");
        notice(FindingCode::NoOtherNodeCanRun, "grain", &grains, &what)
    });
    let notices = notices.into_iter().flat_map(|(code, all, what)| {
        let (volumes, grains): (Vec<&Grain>, _) = all.into_iter().partition(|it| it.is_volume());
        [notice(code.clone(), "grain", &grains, what), notice(code, "volume", &volumes, what)]
    });
    notices.flatten().chain(stranded).collect()
}

fn notice(code: FindingCode, noun: &str, grains: &[&Grain], what: &str) -> Option<Finding> {
    let mut grains = Vec::from_iter(grains.iter().map(|grain| &grain.name));
    grains.sort();
    let plural = match grains.len() {
        0 => return None,
        1 => "",
        _ => "s",
    };
    let text = format!("{noun}{plural} {}: {what}", names(&grains));
    Some(Finding::new(code, subjects("grains", grains), text))
}
