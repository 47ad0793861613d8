//! The handle of the consensus, with the functions that read the state of this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::event::Event;
use scrap_schema::id::NodeId;
use tokio::sync::{broadcast, mpsc, watch};

use super::log::RaftLog;
use super::machine::{Published, Raft};
use super::network::RaftPeers;
use super::settings::RaftSettings;
use super::statistics::Statistics;
use super::store::StateDb;
use super::types::Metrics;
use super::{confirm, group_commit, members};
use crate::trust::{Caller, Trust};

/// The consensus on this node. Cloning is cheap, and all clones share the same state.
#[derive(Clone)]
pub struct Consensus {
    pub(super) inner: Arc<ConsensusInner>,
}

/// The state that all clones of the handle and the tasks of the consensus share.
pub(super) struct ConsensusInner {
    pub(super) settings: RaftSettings,
    pub(super) raft: Raft,
    pub(super) log: RaftLog,
    pub(super) state: StateDb,
    pub(super) published: Arc<Published>,
    pub(super) peers: RaftPeers,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) changes: watch::Sender<()>,
    pub(super) writes: mpsc::Sender<group_commit::WriteRequest>,
    pub(super) confirmations: mpsc::Sender<confirm::ConfirmationRequest>,
    pub(super) membership_requests: mpsc::Sender<members::MembershipRequest>,
    /// Boot time of the last message of a leader after which all entries that it had committed were applied here; 0:
    /// never.
    pub(super) caught_up_at: AtomicU64,
    /// Boot time of the last message of a leader; 0: never.
    pub(super) last_leader_message: AtomicU64,
    /// Whether this node may become a candidate.
    pub(super) may_be_candidate: AtomicBool,
    /// Whether a cluster was formed here before this start.
    pub(super) formed: bool,
    pub(super) closing: AtomicBool,
    /// Locked while this node requests the state of the leader.
    pub(super) state_request: tokio::sync::Mutex<()>,
}

/// The present leader, as far as this node knows. [`Consensus::confirm_leadership`] confirms it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader.
    pub leader: Option<NodeId>,
    /// The term of the leader. Must not be used as a fencing token.
    pub term: u64,
    /// Whether this node leads.
    pub is_leader: bool,
}

impl Consensus {
    /// Returns the counters for the metrics.
    pub(crate) fn statistics(&self) -> Statistics {
        self.inner.published.with_statistics(|counted| counted.clone())
    }

    /// Reads the state on this node without any communication. Keep `f` short, because changes wait meanwhile.
    pub fn read<R>(&self, f: impl FnOnce(&Cluster) -> R) -> R {
        self.inner.published.read(f)
    }

    /// Returns the log index that is applied on this node. It changes with every batch of entries.
    #[must_use]
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.inner.published.applied.subscribe()
    }

    /// Returns a signal for the loops that follow the state. It comes after each change, or every few milliseconds
    /// while there are many.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }

    /// Returns the events as they are applied on this node, with one message for each entry that caused events. A slow
    /// receiver misses the oldest ones (`Lagged`) and finds them in the state. If a snapshot is installed, there are no
    /// messages for the entries in it.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>> {
        self.inner.published.events.subscribe()
    }

    /// Returns the present leader, as far as this node knows.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Returns the hash of the replicated state after a log index, in hexadecimal digits. Without an index, returns the
    /// newest one. The hash is equal on every node. Returns `None` if the index is not among the last ones.
    #[must_use]
    pub fn hash_at(&self, index: Option<u64>) -> Option<(u64, String)> {
        let found = self.inner.published.hash_at(index);
        found.map(|(index, hash)| (index, hash.to_string()))
    }

    /// Waits until this node has applied a log entry, for `limit` at most. Returns whether it has.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> bool {
        let mut changes = self.applied_index();
        let reached = changes.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(limit, reached).await, Ok(Ok(_)))
    }

    /// Waits until `find` returns a value for the state on this node. Never returns if the daemon ends before.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&Cluster) -> Option<T>) -> T {
        let mut changes = self.applied_index();
        loop {
            if let Some(found) = self.read(&find) {
                return found;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Describes the other side of a connection in a message.
    pub(crate) fn describe_caller(&self, caller: Caller) -> String {
        match caller.node() {
            Some(node) => self.read(|cluster| format!("node {}", cluster.node_name(node))),
            None => "a client without a certificate".to_owned(),
        }
    }

    /// Returns the id of this node.
    pub(crate) fn node(&self) -> scrap_schema::id::NodeId {
        self.inner.settings.node
    }

    /// Returns the certificates for communication with other nodes.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.inner.settings.trust
    }
}

impl ConsensusInner {
    /// Returns a copy, because the algorithm waits while the original is borrowed.
    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }
}
