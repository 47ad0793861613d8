//! Confirms with a majority that this node still leads.

use std::time::Duration;

use openraft::ReadPolicy;
use scrap_schema::id::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::error::NotLeader;
use super::machine::Raft;

/// Maximum number of callers that share one round.
const ROUND: usize = 1_024;

/// A request for a confirmation of leadership. The answer is a committed index.
pub(super) type ConfirmationRequest = oneshot::Sender<Result<u64, NotLeader>>;

/// Confirms leadership in rounds. All callers that asked before a round began share its result. Returns when no caller
/// is left.
pub(super) async fn confirm_rounds(
    raft: Raft,
    limit: Duration,
    mut requests: mpsc::Receiver<ConfirmationRequest>,
) {
    let mut callers = Vec::with_capacity(16);
    while requests.recv_many(&mut callers, ROUND).await > 0 {
        // Callers that were woken together with the first one would otherwise need a second round.
        tokio::task::yield_now().await;
        let room = ROUND.saturating_sub(callers.len());
        callers.extend(std::iter::from_fn(|| requests.try_recv().ok()).take(room));
        let round = tokio::time::timeout(limit, confirm(&raft)).await;
        let result = round.unwrap_or(Err(NotLeader { leader: None }));
        for caller in callers.drain(..) {
            // A caller that has given up needs no answer.
            let _ = caller.send(result);
        }
    }
}

async fn confirm(raft: &Raft) -> Result<u64, NotLeader> {
    match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
        Ok(read) => Ok(read.index()),
        Err(error) => {
            let leader = error.forward_to_leader().and_then(|forward| forward.leader_id);
            Err(NotLeader { leader: leader.map(NodeId) })
        }
    }
}
