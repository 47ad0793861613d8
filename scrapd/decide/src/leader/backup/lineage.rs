//! Chooses among the clusters that have written to one target. Never guesses between two that ran at the same time.

use scrap_schema::backup::{Origin, Relation};
use scrap_schema::id::ClusterId;
use scrap_schema::time::Timestamp;

/// A cluster that has saved its configuration on a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    /// Its id.
    pub id: ClusterId,
    /// The cluster from which it was recovered.
    pub origin: Option<Origin>,
    /// When it last wrote to the target.
    pub last: Timestamp,
}

impl Writer {
    fn is_trial(&self) -> bool {
        self.origin.is_some_and(|origin| origin.relation != Relation::Replacement)
    }

    /// Returns whether this cluster was recovered from another one, which has not written since.
    fn replaces(&self, other: &Self) -> bool {
        self.origin.is_some_and(|origin| origin.cluster == other.id && other.last <= origin.at)
    }
}

/// Returns the cluster whose data a recovery uses, or `None` if the operator has to choose. A trial counts only if no
/// other cluster has written to the target.
#[must_use]
pub fn original_writer(writers: &[Writer]) -> Option<ClusterId> {
    let only_trials = writers.iter().all(Writer::is_trial);
    let real = writers.iter().filter(|writer| only_trials || !writer.is_trial());
    let mut last = real.clone().filter(|writer| !real.clone().any(|other| other.replaces(writer)));
    last.next().filter(|_| last.next().is_none()).map(|writer| writer.id)
}
