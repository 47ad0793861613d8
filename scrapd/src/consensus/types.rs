//! The types for `openraft`: log entries, their results, and snapshots.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use scrap_decide::state::cluster::Outcome;
use scrap_decide::state::refusal::Refusal;
use scrap_schema::command::Proposal;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The content of a log entry: a proposal in its permanent stored format. It is shared, because a proposal is large,
/// and `openraft` copies entries often and reserves room for thousands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoggedProposal(pub(crate) Arc<Proposal>);

impl Serialize for LoggedProposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Proposal::serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for LoggedProposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Proposal::deserialize(deserializer).map(Arc::new).map(Self)
    }
}

impl fmt::Display for LoggedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.command.fmt(f)
    }
}

/// An applied proposal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// Log index of its entry. A read that must include the change waits until `Consensus::applied_index` has reached
    /// this index.
    pub index: u64,
    /// The result, or why the entry has no effect.
    pub outcome: Result<Outcome, Refusal>,
    /// Whether this is the result of an earlier entry with the same idempotency key.
    pub repeated: bool,
}

/// The result of an entry. `None` for the entries of the algorithm itself.
pub(crate) type ApplyResponse = Option<Committed>;

openraft::declare_raft_types!(
    /// The types of this daemon's consensus.
    pub(crate) Types:
        D = LoggedProposal,
        R = ApplyResponse,
        NodeId = u64,
        Node = openraft::BasicNode,
);

pub(crate) type LogEntry = openraft::alias::EntryOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Membership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
/// A snapshot is a file.
pub(crate) type RaftSnapshot = openraft::alias::SnapshotOf<Types, PathBuf>;
pub(crate) type Metrics = openraft::RaftMetrics<Types>;
