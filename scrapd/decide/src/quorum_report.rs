//! Describes which voters are needed for changes, and the effects of losing one more node.
//!
//! **Invariant:** the predicted effects on grains come from `fail_over`, which also makes the real decision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use scrap_schema::id::{Name, NodeId};
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::cluster::{Cluster, Grain, LEASE_VOTERS, Liveness};
use crate::fail_over;
use crate::leader_plan::{BlockedReason, PlannerInput};
use crate::observed::Observed;
use crate::place::{Loads, can_run};

/// Maximum number of names in one sentence.
const NAMES_SHOWN: usize = 3;

/// The voters of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    /// Number of voters.
    pub voters: usize,
    /// Number of voters that answer.
    pub answering: usize,
}

impl Quorum {
    /// Counts the votes. A voter answers while its lease is renewed.
    #[must_use]
    pub fn of(cluster: &Cluster, voters: &BTreeSet<NodeId>) -> Self {
        let answers = |node: &&NodeId| cluster.is_online(**node);
        Self { voters: voters.len(), answering: voters.iter().filter(answers).count() }
    }

    /// Returns how many voters have to answer.
    #[must_use]
    pub fn needed(self) -> usize {
        (self.voters / 2).saturating_add(1)
    }

    /// Returns whether the cluster can commit changes.
    #[must_use]
    pub fn holds(self) -> bool {
        self.answering >= self.needed()
    }

    /// Returns how many more voters may fail.
    #[must_use]
    pub fn tolerated_failures(self) -> usize {
        self.answering.saturating_sub(self.needed())
    }

    /// Describes the effects of losing one more voter. `leased` is the number of grains that need the lease.
    #[must_use]
    pub fn next_loss(self, leased: usize) -> String {
        if !self.holds() {
            let missing = self.needed().saturating_sub(self.answering);
            let (more, verb) = match missing {
                1 => ("one more voter".to_owned(), "returns"),
                _ => (format!("{missing} more voters"), "return"),
            };
            let consequence = stop_warning(leased, true);
            return format!("the cluster rejects changes until {more} {verb}{consequence}");
        }
        match (self.tolerated_failures(), self.voters) {
            (0, 1) => format!(
                "there is only one voter: if it fails, the cluster rejects changes until it returns{}",
                stop_warning(leased, false)
            ),
            (0, _) => format!(
                "if one more voter fails, the cluster rejects changes until it returns{}",
                stop_warning(leased, false)
            ),
            (1, _) => "one more voter may fail".to_owned(),
            (spare, _) => format!("{spare} more voters may fail"),
        }
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (answering, needed) = (self.answering, self.needed());
        let voters = count_with_noun(self.voters, "voter");
        let verb = if answering == 1 { "is online" } else { "are online" };
        let are = if needed == 1 { "is" } else { "are" };
        write!(f, "{answering} of {voters} {verb}, {needed} {are} needed")
    }
}

/// Describes what happens to grains without a majority.
fn stop_warning(leased: usize, now: bool) -> String {
    let grains = match leased {
        0 => return "; running grains continue".to_owned(),
        1 => "1 grain with a lease".to_owned(),
        _ => format!("{leased} grains with a lease"),
    };
    let (one, many) = if now { ("is", "are") } else { ("stops", "stop") };
    let verb = if leased == 1 { one } else { many };
    let still = if now { " stopped" } else { "" };
    format!("; {grains} {verb}{still}, the others continue")
}

/// The effects if a node failed now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeLossImpact {
    /// Whether the other nodes could still commit changes.
    pub control: bool,
    /// Grains of the node that would start elsewhere automatically.
    pub follow: Vec<Name>,
    /// Grains of the node that have a copy elsewhere and would wait for an operator.
    pub wait: Vec<Name>,
    /// Grains of the node that would be down until it is back.
    pub down: Vec<Name>,
    /// Grains of other nodes that would stop, because their lease could not be renewed.
    pub stop: Vec<Name>,
}

/// Returns the effects of a failure for each node that is online now.
#[must_use]
pub fn if_lost(
    cluster: &Cluster,
    observed: &Observed,
    voters: &BTreeSet<NodeId>,
    now: Now,
) -> BTreeMap<NodeId, NodeLossImpact> {
    let quorum = Quorum::of(cluster, voters);
    let mut loads = Loads::of(cluster, observed, None);
    let mut without = cluster.clone();
    // The delay of a policy does not change the result.
    without.policies.values_mut().for_each(|policy| policy.policy.failover.after = Span::ZERO);
    let mut found = BTreeMap::new();
    for node in cluster.nodes.values().filter(|node| node.liveness.is_online()) {
        let votes = usize::from(voters.contains(&node.id));
        let left = Quorum { answering: quorum.answering.saturating_sub(votes), ..quorum };
        let mut lost = NodeLossImpact { control: left.holds(), ..NodeLossImpact::default() };
        set_liveness(&mut without, node.id, Liveness::Fenced { last_contact: now.wall });
        let view = PlannerInput { cluster: &without, observed, now };
        for grain in without.grains.values().filter(|grain| grain.should_run()) {
            classify_grain(view, grain, node.id, &mut loads, &mut lost);
        }
        set_liveness(&mut without, node.id, node.liveness.clone());
        found.insert(node.id, lost);
    }
    found
}

/// Adds one grain to the list to which it belongs.
fn classify_grain(
    view: PlannerInput<'_>,
    grain: &Grain,
    lost: NodeId,
    loads: &mut Loads,
    into: &mut NodeLossImpact,
) {
    let Some(owner) = grain.owner else { return };
    if owner != lost {
        let leased = grain.armed || view.cluster.needs_lease(grain);
        if !into.control && leased && view.is_online(owner) {
            into.stop.push(grain.name.clone());
        }
        return;
    }
    let place = match fail_over::choose(view, grain, owner, loads) {
        Ok(_) if into.control => &mut into.follow,
        Ok(_) => &mut into.down,
        Err(reason) if into.control && needs_operator(&reason) && has_copy(view, grain) => {
            &mut into.wait
        }
        Err(_) => &mut into.down,
    };
    place.push(grain.name.clone());
}

/// Returns whether a reachable node with a copy can run the grain.
fn has_copy(view: PlannerInput<'_>, grain: &Grain) -> bool {
    grain.standbys.iter().any(|node| view.is_online(*node) && can_run(view.cluster, grain, *node))
}

fn needs_operator(reason: &BlockedReason) -> bool {
    matches!(
        reason,
        BlockedReason::NeedsOperatorConfirmation { .. }
            | BlockedReason::ManualPolicy { .. }
            | BlockedReason::StoppedThere { .. }
            | BlockedReason::LossTooLarge { .. }
            | BlockedReason::TooManyNodesSilent { .. }
    )
}

fn set_liveness(cluster: &mut Cluster, node: NodeId, liveness: Liveness) {
    if let Some(node) = cluster.nodes.get_mut(&node) {
        node.liveness = liveness;
    }
}

impl fmt::Display for NodeLossImpact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.control {
            true => "the quorum is kept",
            false => "the quorum is lost until it returns",
        })?;
        let parts = [
            (&self.follow, "fails over automatically", "fail over automatically"),
            (&self.wait, "waits for an operator", "wait for an operator"),
            (&self.down, "is down until it returns", "are down until it returns"),
            (&self.stop, "stops when its lease expires", "stop when their leases expire"),
        ];
        for (names, one, many) in parts {
            match names.as_slice() {
                [] => (),
                [only] => write!(f, "; {only} {one}")?,
                all => write!(f, "; {} {many}", join_names(all))?,
            }
        }
        Ok(())
    }
}

fn join_names(names: &[Name]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_SHOWN).map(Name::as_str).collect();
    match names.len().saturating_sub(NAMES_SHOWN) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns how an operator could reduce the effects of a failure, if that is possible.
#[must_use]
pub fn advice(cluster: &Cluster, voters: &BTreeSet<NodeId>) -> Option<String> {
    let silent = voters.iter().filter(|voter| !cluster.is_online(**voter));
    let silent: Vec<String> = silent.map(|voter| cluster.node_name(*voter)).collect();
    if !Quorum::of(cluster, voters).holds() {
        let silent = silent.join(", ");
        return Some(format!(
            "bring back {silent}; if they are lost permanently, recover the cluster with `scrapd recover` on a remaining node"
        ));
    }
    if let Some(name) = silent.first() {
        let others = cluster.members().filter(|node| !node.worker && !voters.contains(&node.id));
        return Some(match others.filter(|node| node.liveness.is_online()).count() {
            0 => format!(
                "bring {name} back; if it is lost permanently, remove it with `scrapctl node rm {name}` and let another machine join"
            ),
            _ => format!(
                "bring {name} back; another node replaces it as a voter after 10 min, or at once after `scrapctl node rm {name}`"
            ),
        });
    }
    let more = match voters_missing_for_failover(cluster)? {
        1 => "a third voter enables",
        _ => "two more voters enable",
    };
    Some(format!(
        "{more} automatic failover; a small machine without grains is enough (`scrapctl node add NAME --role witness`)"
    ))
}

/// Returns how many more nodes must be able to vote before grains can fail over automatically. Returns `None` if enough
/// nodes can vote, and for a single node, which has no other node that could take over.
#[must_use]
pub fn voters_missing_for_failover(cluster: &Cluster) -> Option<usize> {
    let may_vote = cluster.members().filter(|node| !node.worker).count();
    let missing = LEASE_VOTERS.saturating_sub(may_vote);
    (missing > 0 && cluster.members().count() >= 2).then_some(missing)
}

/// Formats a number with its noun: `1 voter`, `2 voters`.
fn count_with_noun(number: usize, what: &str) -> String {
    let s = if number == 1 { "" } else { "s" };
    format!("{number} {what}{s}")
}

#[cfg(test)]
mod tests;
