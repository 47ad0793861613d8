//! Chooses among the datasets that an earlier cluster has left of one grain.

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::snapshot::{Purpose, Snapshot};
use serde::{Deserialize, Serialize};

/// The data of a grain on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundData {
    /// The node.
    pub node: NodeId,
    /// Whether the dataset is writable. It can then contain writes after its newest snapshot.
    pub is_owner: bool,
    /// The epoch in which it last changed its role or received a stream.
    pub epoch: Epoch,
    /// Its newest snapshot.
    pub newest: Option<Snapshot>,
}

/// Returns the newest data: that of the highest epoch, and within an epoch the writable dataset, or else the copy with
/// the newest snapshot. A copy without a state of the grain does not count.
#[must_use]
pub fn newest_data(found: &[FoundData]) -> Option<&FoundData> {
    let order = |data: &FoundData| {
        let newest = data.newest.as_ref().map(|snapshot| &snapshot.name);
        match (data.is_owner, newest) {
            (true, _) => Some((data.epoch, true, newest.map_or(0, |name| name.seq))),
            // A copy can have a higher epoch than its data.
            (false, Some(name)) if name.purpose != Purpose::Template => {
                Some((name.epoch, false, name.seq))
            }
            (false, _) => None,
        }
    };
    found.iter().filter(|data| order(data).is_some()).max_by_key(|data| order(data))
}
