//! Announces that the storage of a node will be full, and which grains depend on it.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::{POOL_FULL_PERCENT, POOL_SYNC_PERCENT, PoolFacts};
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::{about_node, names};
use crate::facts::pools;
use crate::state::cluster::Node;

/// How long before a pool is full the notice appears. Users may have to buy a disk.
const ANNOUNCED_AHEAD: Span = Span::from_secs(7 * 24 * 3600);
/// Usage in per cent above which a pool with a synchronous copy is reported even if it does not grow.
const TIGHT_PERCENT: u64 = 85;

pub(super) fn notices<'a>(input: &'a ViewInput<'_>) -> Vec<Finding> {
    let notice = |node: &Node, (pool, facts): (Option<&Name>, &PoolFacts)| {
        let (name, percent) = (&node.name, facts.percent().filter(|_| !facts.is_full())?);
        let (storage, reserve) = (pools::describe(pool), describe_reserve(input, node.id, pool));
        let left = input.observed.growth.get(&(node.id, pool.cloned())).and_then(|it| it.full_in());
        let when = match left.filter(|left| *left <= ANNOUNCED_AHEAD) {
            Some(left) => format!(", in about {} at its present growth", left.rounded()),
            None if percent > TIGHT_PERCENT && !reserve.is_empty() => String::new(),
            None => return None,
        };
        let text = format!(
            "{storage} of node {name} is {percent} % full: its copies stop above {POOL_FULL_PERCENT} %{when}{reserve}"
        );
        Some(about_node(FindingCode::StorageFilling, name, text))
    };
    let of_node = |node: &'a Node| {
        let pools = input.observed.nodes.get(&node.id).into_iter().flat_map(|it| it.all_pools());
        pools.filter_map(move |pool| notice(node, pool))
    };
    input.cluster.nodes.values().flat_map(of_node).collect()
}

/// Names the synchronous grains with a copy in a pool, as the continuation of a sentence about its copies.
pub(super) fn describe_reserve(input: &ViewInput<'_>, node: NodeId, pool: Option<&Name>) -> String {
    let cluster = input.cluster;
    let copied = cluster.grains.values().filter(|it| it.is_wanted() && it.standbys.contains(&node));
    let grains: Vec<String> = copied
        .filter(|it| {
            cluster.sync_status(it).is_some() && input.observed.volume_pool(node, it) == pool
        })
        .map(|it| it.name.to_string())
        .collect();
    if grains.is_empty() {
        return String::new();
    }
    let grains = names(&grains);
    format!("; the synchronous replication of {grains} continues up to {POOL_SYNC_PERCENT} %")
}
