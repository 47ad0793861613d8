//! Nodes that a recovery of the cluster has left behind: this one, and others that this node notifies.

use std::sync::Weak;

use axum::http::HeaderMap;
use futures_util::future::join_all;
use scrap_host::os::clock;

use super::handle::{Consensus, ConsensusInner};

/// Calls the nodes that were left behind, repeatedly while this node runs. One of them may have been recovered
/// separately, and neither cluster would call the other one otherwise.
pub(super) async fn notify_stale_nodes(inner: Weak<ConsensusInner>) {
    while let Some(pause) = inner.upgrade().map(|inner| inner.settings.timers.silence()) {
        clock::sleep_aligned(pause).await;
        let Some(peers) = inner.upgrade().map(|inner| inner.peers.clone()) else { return };
        join_all(peers.stale_nodes().into_iter().map(|node| peers.hello(node))).await;
    }
}

impl Consensus {
    /// Returns the generation of the cluster that this node belongs to.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.inner.peers.generation.current
    }

    /// Returns the newer generation when this node is informed that the cluster was recovered without it. The daemon
    /// and all its grains must end then.
    pub async fn wait_for_newer_generation(&self) -> u64 {
        self.inner.peers.generation.wait_for_newer().await
    }

    /// Returns the headers that identify this node's cluster and generation in calls to other nodes.
    pub(crate) fn signature(&self) -> HeaderMap {
        self.inner.peers.generation.headers()
    }
}
