//! Keeps the states of all nodes equal when their data were written by a release whose rules `apply` no longer has.
//!
//! A node compacts its log after each upgrade, so it passes on no entry that an earlier release has applied. A cluster
//! that is older than the last release is stopped and upgraded as a whole. Its logs can end with entries
//! that only some nodes have applied. Then only the leader applies them, and the other nodes adopt its state.

use std::io;
use std::sync::atomic::Ordering;

use openraft::RaftSnapshotBuilder as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use scrap_schema::id::NodeId;

use super::handle::Consensus;
use super::log::{LogFacts, RaftLog};
use super::machine::StateMachine;
use super::types::{LogId, Vote};
use super::versions::VERSION;
use crate::logging::BoxError;

/// Replaces the applied entries by a snapshot, unless this node has registered with its present version.
pub(super) async fn compact(
    me: NodeId,
    (log, facts): (&mut RaftLog, &LogFacts),
    machine: &mut StateMachine,
) -> io::Result<()> {
    let published = machine.published();
    if published.has_old_data.load(Ordering::SeqCst) {
        // Otherwise `openraft` would apply the rest of the log at its start.
        log.save_committed(None).await?;
    }
    let is_upgraded = published.read(|cluster| {
        cluster.members().any(|node| node.id == me && node.facts.version != VERSION)
    });
    let (applied, _) = machine.applied_state().await?;
    if let Some(applied) = applied.filter(|it| is_upgraded && facts.purged < Some(*it)) {
        machine.get_snapshot_builder().await.build_snapshot().await?;
        log.purge(applied).await?;
    }
    Ok(())
}

/// Returns whether this leader has written an entry.
fn is_written_by(entry: Option<LogId>, leader: &Vote) -> bool {
    entry.is_some_and(|it| it.leader_id == leader.leader_id)
}

impl Consensus {
    /// Returns whether this node must apply no entry until it has the state of this leader.
    pub(super) fn awaits_state_of(&self, leader: &Vote) -> bool {
        self.inner.published.has_old_data.load(Ordering::SeqCst)
            && !is_written_by(self.inner.metrics().last_applied, leader)
    }

    /// Asks the leader for its state, unless a request is in progress. Each message of the leader repeats this.
    pub(super) async fn request_state(self, leader: NodeId) {
        let Ok(_request) = self.inner.state_request.try_lock() else { return };
        if let Err(error) = self.inner.peers.request_state(leader).await {
            tracing::warn!(%error, "cannot get the state of the leader");
        }
    }

    /// Sends a snapshot that includes an entry of this leader, and so is newer than the state of any other node. If
    /// there is none yet, begins one for the next request.
    pub(super) async fn send_state(&self, node: NodeId) -> Result<(), BoxError> {
        let (raft, metrics) = (&self.inner.raft, self.inner.metrics());
        if !metrics.state.is_leader() || !is_written_by(metrics.last_applied, &metrics.vote) {
            return Ok(());
        }
        match raft.get_snapshot().await? {
            Some(snapshot) if is_written_by(snapshot.meta.last_log_id, &metrics.vote) => {
                self.inner.peers.send_snapshot(node, None, metrics.vote, snapshot).await?;
            }
            Some(_) | None => raft.trigger().snapshot().await?,
        }
        Ok(())
    }
}
