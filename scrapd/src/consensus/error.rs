//! The errors of the consensus that callers have to distinguish.
//!
//! They contain no HTTP status. The `api` module converts them.

use std::path::PathBuf;
use std::time::Duration;

use scrap_schema::id::NodeId;
use thiserror::Error;

use super::store::StoreError;
use crate::trust::TrustError;

/// The consensus could not be opened.
#[derive(Debug, Error)]
pub enum RaftOpenError {
    /// A database is damaged, unusable, or belongs to another node.
    #[error("cannot open the consensus data of this node")]
    Store(#[from] StoreError),
    /// The timers contradict each other.
    #[error("invalid consensus timers: {0}")]
    Timers(String),
    /// The folder cannot be created.
    #[error("cannot create folder `{path}`")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The clients for other nodes cannot be created.
    #[error("cannot create the clients for other nodes")]
    Trust(#[from] TrustError),
    /// The log cannot be replaced by a snapshot.
    #[error("cannot compact the log after the upgrade")]
    Compaction(#[source] std::io::Error),
    /// Another node runs, and the cluster has a version that is too old.
    #[error("cannot join the other nodes: {0}")]
    TooOld(String),
    /// `openraft` rejects the stored log.
    #[error("cannot start the consensus with the stored log: {0}")]
    Start(String),
}

/// A cluster could not be formed on this node.
#[derive(Debug, Error)]
pub enum FormError {
    /// This node already has a log, because it has formed or joined a cluster.
    #[error("this node is a member of a cluster already")]
    AlreadyFormed,
    /// The mark that prevents a second cluster could not be written.
    #[error("cannot write `formed` to the log database")]
    Mark(#[source] std::io::Error),
    /// The consensus has stopped.
    #[error("the consensus has stopped: {0}")]
    Closed(String),
}

/// A proposal has no result.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ProposeError {
    /// No majority confirms a leader. Nothing was proposed, so the caller can retry safely.
    #[error("no leader after {} ms", waited.as_millis())]
    NoLeader {
        /// For how long this node has tried.
        waited: Duration,
    },
    /// The change was proposed, but there was no answer. It may still be committed. Retry with the same idempotency
    /// key.
    #[error("no answer after {} ms: the change may have been committed, or may still be committed", waited.as_millis())]
    Unknown {
        /// For how long this node has waited.
        waited: Duration,
    },
    /// The change is too large for the log. Nothing was proposed.
    #[error("the change has {bytes} bytes, the limit is {limit}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The consensus of this node has stopped.
    #[error("the consensus of this node has stopped")]
    Closed,
}

/// This node does not lead, or cannot confirm that it does.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
#[error("this node is not the leader")]
pub struct NotLeader {
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
}

/// The members were not changed, or not completely.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum MembersError {
    /// Only the leader can change the members.
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// The requested set of members is invalid.
    #[error("invalid set of members: {0}")]
    Invalid(String),
    /// A new member did not catch up in time. It may already be a learner, and a retry continues from there.
    #[error("node {node} has not caught up after {} s", waited.as_secs())]
    Behind {
        /// The node.
        node: NodeId,
        /// For how long the leader has waited.
        waited: Duration,
    },
    /// The change has begun, but there was no answer. Read the members and retry.
    #[error("the change of members has no answer after {} s", waited.as_secs())]
    Unknown {
        /// For how long the leader has waited.
        waited: Duration,
    },
    /// `openraft` refused the change.
    #[error("the change of members was rejected: {0}")]
    Refused(String),
    /// The consensus of this node has stopped.
    #[error("the consensus of this node has stopped")]
    Closed,
}
