//! The errors of calls to other nodes.

use thiserror::Error;

/// An error of a call to another node.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The node is not a member, or its address is invalid.
    #[error("{0} is not a member")]
    Unknown(String),
    /// The node cannot be reached, or the connection broke.
    #[error("cannot reach node {node} for {what}")]
    Unreachable {
        /// The node.
        node: String,
        /// The purpose of the call.
        what: &'static str,
        /// The cause.
        #[source]
        source: reqwest::Error,
    },
    /// This node was removed from the cluster.
    #[error("node {0} reports that this node was removed from the cluster")]
    Removed(String),
    /// The node refused the call.
    #[error("node {node} rejected {what}: {why}")]
    Refused {
        /// The node.
        node: String,
        /// The purpose of the call.
        what: &'static str,
        /// The reason that the node stated.
        why: String,
    },
}

/// The result of a call to another node.
pub type PeerResult<T> = Result<T, PeerError>;
