//! Zones: the failure domains over which the copies of a grain are spread, and the limits for the streams between them.
//!
//! **Invariant:** the zone of a node without the label is unknown. It neither shares a zone with another node, nor does
//! it add one.
//!
//! **Never:** prefer a zone to the only copy that can run a grain, or to a copy that a backup target needs.

use std::collections::BTreeSet;

use scrap_schema::id::NodeId;

use crate::placement::can_run;
use crate::state::cluster::{Cluster, Grain};
use crate::state::rules::backup_nodes;

mod rates;

pub use rates::{RateScope, stream_rates};

/// The zones of one grain. They are the values of the label that `replicate.spread` of its policy names.
#[derive(Clone, Copy)]
pub(crate) struct Spread<'a> {
    cluster: &'a Cluster,
    grain: &'a Grain,
    label: Option<&'a str>,
    copies: usize,
}

impl<'a> Spread<'a> {
    pub(crate) fn of(cluster: &'a Cluster, grain: &'a Grain) -> Self {
        let stored = cluster.policies.get(&grain.spec.policy);
        let label = stored.and_then(|stored| stored.policy.replicate.spread.as_deref());
        let copies = usize::try_from(cluster.policy_of(grain).replicate.copies);
        Self { cluster, grain, label, copies: copies.unwrap_or(usize::MAX) }
    }

    /// Returns the zone of a node.
    pub(crate) fn zone(self, node: NodeId) -> Option<&'a str> {
        let label = self.label?;
        self.cluster.nodes.get(&node)?.labels.get(label).map(String::as_str)
    }

    /// Returns the zones of the owner and of these copies, each as often as it occurs.
    fn zones(self, copies: &BTreeSet<NodeId>) -> impl Iterator<Item = &'a str> {
        copies.iter().copied().chain(self.grain.owner).filter_map(move |node| self.zone(node))
    }

    /// Returns whether a node is in a zone that has neither the owner nor one of these copies.
    pub(crate) fn is_new(self, copies: &BTreeSet<NodeId>, node: NodeId) -> bool {
        self.zone(node).is_some_and(|zone| self.zones(copies).all(|taken| taken != zone))
    }

    /// Returns whether a copy shares its zone with the owner or with another one of these copies.
    pub(crate) fn is_shared(self, copies: &BTreeSet<NodeId>, copy: NodeId) -> bool {
        let count = |zone| self.zones(copies).filter(|taken| *taken == zone).count();
        self.zone(copy).is_some_and(|zone| count(zone) > 1)
    }

    /// Returns the highest number of zones that keep data when these copies are reduced to those that the grain needs.
    /// The copies for backup targets remain, and so does one copy that can run the grain.
    pub(crate) fn reach(self, copies: &BTreeSet<NodeId>) -> usize {
        let all = self.zones(copies).collect::<BTreeSet<_>>().len();
        let with = |kept: &BTreeSet<NodeId>| {
            let free = self.copies.saturating_sub(kept.len());
            self.zones(kept).collect::<BTreeSet<_>>().len().saturating_add(free).min(all)
        };
        let runs = |node: &NodeId| can_run(self.cluster, self.grain, *node);
        let required: BTreeSet<NodeId> =
            backup_nodes(self.cluster, self.grain).filter(|node| copies.contains(node)).collect();
        let needs_successor = self.copies > 0 && !required.iter().any(runs);
        let successors = copies.iter().filter(|node| needs_successor && runs(node));
        let best = successors.map(|node| with(&(&required | &BTreeSet::from([*node])))).max();
        best.unwrap_or_else(|| with(&required))
    }

    /// Returns whether the grain has data in more zones if a copy on this node replaces one of these copies.
    pub(crate) fn is_widened_by(self, copies: &BTreeSet<NodeId>, node: NodeId) -> bool {
        self.is_new(copies, node)
            && self.reach(&(copies | &BTreeSet::from([node]))) > self.reach(copies)
    }
}

#[cfg(test)]
mod tests;
