//! The protocol between nodes for the consensus: paths, headers and the head of a snapshot. Both sides use these
//! definitions.

use scrap_schema::id::NodeId;
use serde::{Deserialize, Serialize};

use super::types::{Committed, SnapshotMeta, Vote};

/// The cluster of the sender.
pub(crate) const CLUSTER: &str = "x-scrap-cluster";
/// The generation of the cluster that the sender belongs to. Answers contain it, too.
pub(crate) const GENERATION: &str = "x-scrap-generation";
/// The version of the sender. Answers contain it, too.
pub(crate) const VERSION: &str = "x-scrap-version";
/// The node that sends the call.
pub(crate) const FROM: &str = "x-scrap-from";
/// The node that the call is for. Its address can belong to another node meanwhile.
pub(crate) const TO: &str = "x-scrap-to";
/// Maximum size of a JSON body.
pub(crate) const BODY_LIMIT: usize = 64 << 20;
/// Maximum size of a proposal. It must fit into one message together with other entries.
pub(crate) const PROPOSAL_LIMIT: usize = 16 << 20;
/// Maximum size of the head of a snapshot.
pub(crate) const HEAD_LIMIT: u32 = 16 << 20;

pub(crate) const HELLO: &str = "/raft/hello";
pub(crate) const ADDRESS: &str = "/raft/address";
pub(crate) const APPEND: &str = "/raft/append";
pub(crate) const VOTE: &str = "/raft/vote";
pub(crate) const PRE_VOTE: &str = "/raft/pre-vote";
pub(crate) const SNAPSHOT: &str = "/raft/snapshot";
pub(crate) const STATE: &str = "/raft/state";
pub(crate) const TRANSFER: &str = "/raft/transfer";
pub(crate) const VOTES: &str = "/raft/votes";
pub(crate) const PROPOSE: &str = "/raft/propose";

/// The head of a snapshot. It is sent as JSON before the data. Its length comes first, as four bytes in big-endian
/// order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    /// The vote of the leader that sends the snapshot.
    pub(crate) vote: Vote,
    /// The last log entry and the membership in the snapshot.
    pub(crate) meta: SnapshotMeta,
    /// Number of bytes that follow.
    pub(crate) bytes: u64,
}

/// The answer to a node that has stated its address.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct KnownAddresses {
    /// The address of the answering node.
    pub(crate) own: Option<String>,
    /// The addresses at which it calls the other nodes.
    #[serde(default)]
    pub(crate) others: Vec<String>,
}

/// The result of one attempt to propose a change. It is also the answer to a forwarded proposal.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub(crate) enum ProposalAttempt {
    /// The proposal was applied.
    Committed {
        /// The result.
        committed: Committed,
    },
    /// Nothing was proposed. The sender has to ask the leader, or to wait for one.
    NotNow {
        /// The leader according to the answering node.
        leader: Option<NodeId>,
    },
    /// The result is unknown. The proposal may have been committed, or may still be.
    Unknown,
    /// The consensus of this node has stopped. Nothing was proposed. Other nodes receive `NotNow` instead.
    #[serde(skip)]
    Closed,
}
