//! Announces that the storage of a node will be full, and which grains depend on it.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::NodeId;
use scrap_schema::node::{POOL_FULL_PERCENT, POOL_SYNC_PERCENT};
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::{about_node, names};
use crate::state::cluster::{Cluster, Node};

/// How long before a pool is full the notice appears. Users may have to buy a disk.
const ANNOUNCED_AHEAD: Span = Span::from_secs(7 * 24 * 3600);
/// Usage in per cent above which a pool with a synchronous copy is reported even if it does not grow.
const TIGHT_PERCENT: u64 = 85;

pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let notice = |node: &Node| {
        let pool = input.observed.nodes.get(&node.id)?.pool.as_ref().filter(|it| !it.is_full())?;
        let (name, percent) = (&node.name, pool.percent()?);
        let reserve = describe_reserve(input.cluster, node.id);
        let left = input.observed.growth.get(&node.id).and_then(|growth| growth.full_in());
        let when = match left.filter(|left| *left <= ANNOUNCED_AHEAD) {
            Some(left) => format!(", in about {} at its present growth", left.rounded()),
            None if percent > TIGHT_PERCENT && !reserve.is_empty() => String::new(),
            None => return None,
        };
        let text = format!(
            "the storage of node {name} is {percent} % full: its copies stop above {POOL_FULL_PERCENT} %{when}{reserve}"
        );
        Some(about_node(FindingCode::StorageFilling, name, text))
    };
    input.cluster.nodes.values().filter_map(notice).collect()
}

/// Names the synchronous grains with a copy on a node, as the continuation of a sentence about its copies.
pub(super) fn describe_reserve(cluster: &Cluster, node: NodeId) -> String {
    let copied = cluster.grains.values().filter(|it| it.is_wanted() && it.standbys.contains(&node));
    let grains: Vec<String> = copied
        .filter(|it| cluster.sync_status(it).is_some())
        .map(|it| it.name.to_string())
        .collect();
    if grains.is_empty() {
        return String::new();
    }
    let grains = names(&grains);
    format!("; the synchronous replication of {grains} continues up to {POOL_SYNC_PERCENT} %")
}
