//! Describes which voters are needed for changes, and the effects of losing one more voter.
//!
//! **Invariant:** a voter counts as answering only while its lease is renewed.
//!
//! **Never:** predict what happens to single grains. `forecast` does that.

use std::collections::BTreeSet;

use scrap_schema::id::NodeId;

use crate::state::cluster::{Cluster, LEASE_VOTERS};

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

#[cfg(test)]
mod tests;
