//! Nodes that a recovery of the cluster has left behind: this one, and others that this node notifies.

use std::sync::Weak;

use axum::http::{HeaderMap, HeaderValue};
use futures_util::future::join_all;
use scrap_host::os::clock;

use super::handle::{Consensus, ConsensusInner};
use super::wire;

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
    ///
    /// # Errors
    /// Returns an error if a value is not valid in a header.
    pub(crate) fn signature(&self) -> Result<HeaderMap, axum::http::header::InvalidHeaderValue> {
        let generation = &self.inner.peers.generation;
        let mut headers = HeaderMap::new();
        headers.insert(wire::CLUSTER, HeaderValue::from_str(&generation.cluster.to_string())?);
        headers.insert(wire::GENERATION, HeaderValue::from(generation.current));
        Ok(headers)
    }
}
