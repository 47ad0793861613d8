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
same_fields!(VoteResponse, VoteResponse { vote, vote_granted, last_log_id });
same_fields!(SnapshotResponse, SnapshotResponse { vote });

impl From<theirs::VoteRequest<Types>> for VoteRequest {
    fn from(request: theirs::VoteRequest<Types>) -> Self {
        let theirs::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// Converts the request for a voter with this vote. The message does not say which leader has named the candidate,
    /// so it counts as the voter's own. That is safe, because no read relies on the lease of a leader.
    pub(super) fn received_with(self, own: Vote) -> theirs::VoteRequest<Types> {
        let Self { vote, last_log_id, leadership_transfer } = self;
        let leadership_transfer_from = leadership_transfer.then_some(own);
        theirs::VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

impl AppendRequest {
    /// Returns the previous log id and the last one. They are equal for a heartbeat.
    pub(super) fn range(&self) -> (Option<LogId>, Option<LogId>) {
        (self.prev_log_id, self.entries.last().map(|it| it.log_id).or(self.prev_log_id))
    }
}

impl AppendResponse {
    /// Returns the answer to a request that ends with the entry `last`.
    pub(super) fn new(result: theirs::AppendResult<Types>, last: Option<LogId>) -> Self {
        match result {
            Ok(accepted) if accepted >= last => Self::Success,
            Ok(accepted) => Self::PartialSuccess(accepted),
            Err(theirs::AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(theirs::AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Returns the result of a request with this range. `None`: a conflict, although there is no previous entry.
    pub(super) fn into_result(
        self,
        (previous, last): (Option<LogId>, Option<LogId>),
    ) -> Option<theirs::AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(accepted) => Ok(accepted),
            Self::Conflict => Err(theirs::AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(theirs::AppendError::HigherVote(vote)),
        })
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
