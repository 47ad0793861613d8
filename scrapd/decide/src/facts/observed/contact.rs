//! The last contact of a node with a leader.

use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};

/// A time at which the cluster had a leader that would have suspected every unresponsive node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderContact {
    /// When this node sent a renewal that the leader has granted.
    pub at: Timestamp,
    /// The longest time without contact between the leader and an online node, if it is known.
    pub silence: Option<Span>,
    /// The last leader that has answered a renewal, and when this was sent. It can be later than `at`.
    pub answered: Option<(NodeId, Timestamp)>,
}
