//! Decides with which versions this node can be in a cluster.
//!
//! **Invariant:** while the state names a member that is older than [`DaemonVersion::OLDEST_PEER`], this node
//! communicates only with nodes of its own release or a later one.

use axum::http::HeaderMap;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::version::DaemonVersion;

use super::wire;

/// The version of this program.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Describes a member whose last known version cannot be in a cluster with this one.
pub(super) fn old_member(cluster: &Cluster) -> Option<String> {
    let oldest = DaemonVersion::OLDEST_PEER;
    let node = cluster.outdated_member(oldest)?;
    Some(format!(
        "node {} has registered with scrapd {}, but scrapd {VERSION} needs at least {oldest} in its cluster",
        node.name, node.facts.version
    ))
}

/// Returns why this node must not communicate with the sender of these headers. Versions up to 0.1.7 send no
/// version header, and apply the log by the rules of the oldest member.
pub(super) fn refusal(cluster: &Cluster, headers: &HeaderMap) -> Option<String> {
    if headers.contains_key(wire::VERSION) {
        return None;
    }
    let (cause, oldest) = (old_member(cluster)?, DaemonVersion::OLDEST_PEER);
    Some(format!(
        "{cause}\n  hint: upgrade all nodes to {oldest} first, or stop scrapd on all nodes and upgrade them together"
    ))
}
