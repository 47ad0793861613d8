//! Writes proposals to the log in groups, because a sync and a message to a follower cost more than an entry.

use std::time::Duration;

use futures_util::future::join_all;
use openraft::errors::{ClientWriteError, RaftError};
use scrap_schema::id::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::machine::Raft;
use super::types::LoggedProposal;
use super::wire::ProposalAttempt;

/// Maximum number of proposals in a group.
const GROUP: usize = 256;
/// Longest wait of a group for the commit of the previous one.
const WAIT: Duration = Duration::from_millis(5);

/// A proposal, and the caller that waits for its result.
pub(super) type WriteRequest = (LoggedProposal, oneshot::Sender<ProposalAttempt>);

/// Writes a proposal at once if none is in progress. The others form the next group. Returns when no caller is left.
pub(super) async fn write_groups(raft: Raft, mut requests: mpsc::Receiver<WriteRequest>) {
    let mut group = Vec::new();
    while requests.recv_many(&mut group, GROUP).await > 0 {
        // `openraft` joins the writes that it finds in its queue.
        let writes = join_all(group.drain(..).map(|request| write(raft.clone(), request)));
        // After the limit, the task continues on its own.
        let _ = tokio::time::timeout(WAIT, tokio::spawn(writes)).await;
    }
}

async fn write(raft: Raft, (proposal, mut caller): WriteRequest) {
    let written = tokio::select! {
        biased;
        () = caller.closed() => return,
        written = raft.client_write(proposal) => written,
    };
    let attempt = match written {
        Ok(response) => response
            .data
            .map_or(ProposalAttempt::Unknown, |committed| ProposalAttempt::Committed { committed }),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            ProposalAttempt::NotNow { leader: forward.leader_id.map(NodeId) }
        }
        // Another leader discarded the entry, or the consensus stopped during the write.
        Err(RaftError::APIError(_) | RaftError::Fatal(_)) => ProposalAttempt::Unknown,
    };
    // A caller that has given up needs no answer.
    let _ = caller.send(attempt);
}
