//! The generation of the cluster. Nodes communicate only within one cluster and one generation, and both sides check
//! this on every call (`docs/decisions/0023`).
//!
//! A node that receives a newer generation was left behind by a recovery. From then on it confirms no leadership and
//! does not vote, and its daemon ends.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue};
use scrap_schema::id::ClusterId;
use tokio::sync::watch;

use super::{versions, wire};

/// Instructions for the operator of a node that was left behind.
const JOIN_AGAIN: &str =
    "stop its daemon, then run `scrapd join --again INVITATION`. The data of its grains are kept";

/// The generation of this node, and the newest one that it has received.
#[derive(Clone)]
pub(crate) struct Generation {
    cluster: ClusterId,
    pub(super) current: u64,
    newest: Arc<watch::Sender<u64>>,
}

impl Generation {
    pub(super) fn new(cluster: ClusterId, current: u64) -> Self {
        Self { cluster, current, newest: Arc::new(watch::Sender::new(current)) }
    }

    /// Returns the newer generation, if this node was left behind.
    pub(super) fn newer(&self) -> Option<u64> {
        let newest = *self.newest.borrow();
        (newest > self.current).then_some(newest)
    }

    /// Records the generation that another node reports. It counts only as far as the certificate of that node proves
    /// it, because a newer generation ends this node for good.
    pub(super) fn record_generation(&self, received: u64, proven: u64) {
        let received = received.min(proven.max(self.current));
        let is_newer = self.newest.send_if_modified(|newest| {
            let newer = received > *newest;
            *newest = (*newest).max(received);
            newer
        });
        if is_newer {
            tracing::error!(
                generation = self.current,
                newer = received,
                "the cluster was recovered without this node: {JOIN_AGAIN}"
            );
        }
    }

    /// Returns the newer generation as soon as this node has received one, because it was left behind.
    pub(super) async fn wait_for_newer(&self) -> u64 {
        let mut newest = self.newest.subscribe();
        let newer = newest.wait_for(|newest| *newest > self.current).await.ok().map(|newer| *newer);
        match newer {
            Some(newer) => newer,
            None => std::future::pending().await,
        }
    }

    /// Records the generation in the headers of an answer. Calls `proven` only for a newer generation, because it
    /// parses a certificate.
    pub(super) fn record_headers(&self, headers: &HeaderMap, proven: impl FnOnce() -> u64) {
        let received = number(headers);
        if received > self.current && text(headers, wire::CLUSTER) == self.cluster.to_string() {
            self.record_generation(received, proven());
        }
    }

    /// Returns the headers with the cluster, the generation and the version of this node, for its calls and its answers.
    pub(super) fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        // An id is always valid in a header.
        if let Ok(cluster) = HeaderValue::from_str(&self.cluster.to_string()) {
            headers.insert(wire::CLUSTER, cluster);
        }
        headers.insert(wire::GENERATION, HeaderValue::from(self.current));
        headers.insert(wire::VERSION, HeaderValue::from_static(versions::VERSION));
        headers
    }

    /// Returns why a call with these headers must be rejected, or `None`. `proven` is the generation that the
    /// certificate of the calling node proves.
    pub(super) fn refusal(&self, headers: &HeaderMap, proven: u64) -> Option<String> {
        let (own_cluster, cluster) = (self.cluster.to_string(), text(headers, wire::CLUSTER));
        if cluster != own_cluster {
            return Some(format!("this node belongs to cluster {own_cluster}, not to `{cluster}`"));
        }
        let (current, received) = (self.current, number(headers));
        self.record_generation(received, proven);
        if received < current {
            return Some(format!(
                "the cluster was recovered as generation {current}, but the sender belongs to generation {received}: {JOIN_AGAIN}"
            ));
        }
        self.newer().map(|newer| {
            format!("this node belongs to generation {current}, but the cluster was recovered as generation {newer}: {JOIN_AGAIN}")
        })
    }
}

/// Returns the generation in the headers.
fn number(headers: &HeaderMap) -> u64 {
    text(headers, wire::GENERATION).parse().unwrap_or_default()
}

pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
