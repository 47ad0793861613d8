//! Tracks up to which time copies are complete, and preserves this information when the leader fails.
//!
//! The owner reports to the leader up to which time a copy is complete. This report is lost with the leader, and an
//! idle grain must not write to the log. So it is kept in two other places:
//!
//! - The leader forwards it to the node of the copy with the answer to a renewal ([`confirmations`]). The node reports
//!   it to the next leader.
//! - The log names each copy that is *behind* (`Grain::pinned_copy_bases`), and no other one.
//!
//! **Invariant:** a copy that the log does not name lacks at most a bounded time of writes (`lacks_at_most`), even
//! after a power failure of all nodes (`docs/decisions/0006-loss-is-a-window.md`). This applies to grains that run
//! under the lease.
//!
//! **Never:** write to the log for an idle grain.

use std::collections::BTreeMap;

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::Confirmation;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::spec::{FailoverMode, Policy};
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};

use crate::facts::observed::Observed;
use crate::state::cluster::Cluster;

/// Minimum time by which the age of a copy must exceed its interval to count as behind.
const SLACK_MIN: Span = Span::from_secs(5);

/// The confirmations of owners that the node of the copies stores. A daemon that ends cleanly leaves them to the next one.
/// After a failure the leader repeats them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Confirmed(BTreeMap<GrainId, Confirmation>);

impl Confirmed {
    /// Stores the confirmations from an answer of the leader.
    pub fn take(&mut self, confirmed: &BTreeMap<GrainId, Confirmation>) {
        self.0.extend(confirmed);
    }

    /// Returns the time up to which `head` is complete, if an owner has confirmed one.
    #[must_use]
    pub fn current_to(&self, grain: GrainId, head: &Snapshot) -> Option<Timestamp> {
        let known = self.0.get(&grain).filter(|known| known.snapshot == head.guid)?;
        Some(known.current_to)
    }

    /// Removes the grains for which `keep` returns `false`.
    pub fn retain(&mut self, keep: impl Fn(GrainId) -> bool) {
        self.0.retain(|grain, _| keep(*grain));
    }
}

/// Returns the confirmations of owners for copies on a node, if the node does not report them yet.
#[must_use]
pub fn confirmations(
    cluster: &Cluster,
    observed: &Observed,
    node: NodeId,
) -> BTreeMap<GrainId, Confirmation> {
    let copies = cluster.grains.values().filter(|grain| grain.receives(node));
    let news = copies.filter_map(|grain| {
        let copy = observed.copy(grain, node)?;
        let (snapshot, current_to) = (copy.common?, copy.current_to?);
        let data = observed.report(node, grain.id)?.data.as_ref()?;
        let head = data.head.as_ref().filter(|head| head.guid == snapshot)?;
        let known = data.current_to.map_or(head.created, |known| known.max(head.created));
        (current_to > known).then_some((grain.id, Confirmation { snapshot, current_to }))
    });
    news.collect()
}

/// Returns the age at which a copy counts as behind. A healthy copy is never much older than one interval of its
/// policy. The limit is one and a half intervals, and at least `SLACK_MIN` more than one interval.
///
/// Long lease timeouts add more to a reported loss, so a copy counts as behind earlier. Otherwise `lacks_at_most`
/// would exceed the limit of the policy `standard` with the preset `calm`.
#[must_use]
pub fn behind_after(policy: &Policy, timing: Timing) -> Span {
    let earlier_ms = timing.suspect.ms().saturating_sub(SLACK_MIN.ms());
    let every = policy.replicate.every;
    every + SLACK_MIN.max(Span::from_ms((every.ms() / 2).saturating_sub(earlier_ms)))
}

/// Returns the longest time for which the owner can have written after the state of a copy, if the log does not name
/// this copy as behind. This applies only to owners that run the grain under the lease: the leader that renews the
/// lease also commits which copies are behind, within the time of a suspicion.
pub(crate) fn lacks_at_most(cluster: &Cluster, policy: &Policy) -> Span {
    let timing = cluster.timing();
    behind_after(policy, timing) + timing.suspect + timing.lease + timing.kill
}

/// Returns the `maxDataLoss` with which every copy on schedule can take over automatically, if the policy allows less.
pub(crate) fn needed_loss_limit(cluster: &Cluster, policy: &Policy) -> Option<Span> {
    let is_automatic = policy.failover.mode == FailoverMode::Auto && policy.replicate.copies > 0;
    let needed = lacks_at_most(cluster, policy);
    (is_automatic && needed > policy.failover.max_data_loss)
        .then(|| Span::from_secs(needed.ms().div_ceil(1000)))
}

#[cfg(test)]
mod tests;
