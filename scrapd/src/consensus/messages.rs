//! The messages of Raft as nodes send them, and their conversions from and to those of `openraft`.
//!
//! **Invariant:** the bytes of a message do not depend on the version of `openraft`, because a cluster is upgraded node
//! by node. `tests/golden/raft.txt` pins them, with the votes, entries and memberships that the store also contains.

use openraft::raft as theirs;
use serde::{Deserialize, Serialize};

use super::types::{LogEntry, LogId, Types, Vote};

/// Entries of the leader for the log of another node. Without entries, it is a heartbeat.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendRequest {
    pub(super) vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<LogEntry>,
    pub(super) leader_commit: Option<LogId>,
}

/// The answer to an [`AppendRequest`].
#[derive(Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    /// Only the entries up to this one were accepted.
    PartialSuccess(Option<LogId>),
    /// The log does not contain the previous entry.
    Conflict,
    HigherVote(Vote),
}

/// The request of a candidate for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(super) struct VoteRequest {
    pub(super) vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has named this candidate, so that voters need not wait until it is overdue.
    #[serde(default)]
    leadership_transfer: bool,
}

/// The answer to a [`VoteRequest`].
#[derive(Serialize, Deserialize)]
pub(super) struct VoteResponse {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

/// The leader names the next candidate.
#[derive(Serialize, Deserialize)]
pub(super) struct TransferRequest {
    pub(super) from_leader: Vote,
    to_node_id: u64,
    last_log_id: Option<LogId>,
}

/// The answer to a [`TransferRequest`].
#[derive(Serialize, Deserialize)]
pub(super) enum TransferResponse {
    Ok(()),
    Err(TransferError),
}

/// Why a node does not become a candidate.
#[derive(Serialize, Deserialize)]
pub(super) enum TransferError {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

/// The answer to a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotResponse {
    vote: Vote,
}

/// Converts in both directions between two structs with the same fields. A new field of `openraft` does not compile.
macro_rules! same_fields {
    ($ours:ident, $theirs:ident { $($field:ident),* }) => {
        impl From<theirs::$theirs<Types>> for $ours {
            fn from(theirs::$theirs { $($field),* }: theirs::$theirs<Types>) -> Self {
                Self { $($field),* }
            }
        }

        impl From<$ours> for theirs::$theirs<Types> {
            fn from($ours { $($field),* }: $ours) -> Self {
                Self { $($field),* }
            }
        }
    };
}

same_fields!(AppendRequest, AppendEntriesRequest { vote, prev_log_id, entries, leader_commit });
same_fields!(VoteRequest, VoteRequest { vote, last_log_id, leadership_transfer });
same_fields!(VoteResponse, VoteResponse { vote, vote_granted, last_log_id });
same_fields!(SnapshotResponse, SnapshotResponse { vote });

impl From<theirs::AppendEntriesResponse<Types>> for AppendResponse {
    fn from(response: theirs::AppendEntriesResponse<Types>) -> Self {
        match response {
            theirs::AppendEntriesResponse::Success => Self::Success,
            theirs::AppendEntriesResponse::PartialSuccess(last) => Self::PartialSuccess(last),
            theirs::AppendEntriesResponse::Conflict => Self::Conflict,
            theirs::AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

impl From<AppendResponse> for theirs::AppendEntriesResponse<Types> {
    fn from(response: AppendResponse) -> Self {
        match response {
            AppendResponse::Success => Self::Success,
            AppendResponse::PartialSuccess(last) => Self::PartialSuccess(last),
            AppendResponse::Conflict => Self::Conflict,
            AppendResponse::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

impl From<theirs::TransferLeaderRequest<Types>> for TransferRequest {
    fn from(request: theirs::TransferLeaderRequest<Types>) -> Self {
        Self {
            from_leader: *request.from_leader(),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferRequest> for theirs::TransferLeaderRequest<Types> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from_leader, request.to_node_id, request.last_log_id)
    }
}

impl From<theirs::TransferLeaderResponse<Types>> for TransferResponse {
    fn from(response: theirs::TransferLeaderResponse<Types>) -> Self {
        match response {
            Ok(()) => Self::Ok(()),
            Err(theirs::TransferLeaderError::VoteChanged { expected, actual }) => {
                Self::Err(TransferError::VoteChanged { expected, actual })
            }
            Err(theirs::TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Self::Err(TransferError::LogNotFlushed { expected, actual })
            }
        }
    }
}

impl From<TransferResponse> for theirs::TransferLeaderResponse<Types> {
    fn from(response: TransferResponse) -> Self {
        match response {
            TransferResponse::Ok(()) => Ok(()),
            TransferResponse::Err(TransferError::VoteChanged { expected, actual }) => {
                Err(theirs::TransferLeaderError::VoteChanged { expected, actual })
            }
            TransferResponse::Err(TransferError::LogNotFlushed { expected, actual }) => {
                Err(theirs::TransferLeaderError::LogNotFlushed { expected, actual })
            }
        }
    }
}
