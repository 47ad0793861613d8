//! The metrics of the streams between this node and the others.

use std::time::Duration;

use super::exposition::{Exposition, sample, seconds};
use crate::api::request::daemon::Daemon;
use crate::peer::traffic::Peer;

/// Adds the metrics for each member with which this node has communicated.
pub(super) fn add(metrics: &mut Exposition, daemon: &Daemon) {
    let peers = daemon.peers.traffic().peers();
    let peers: Vec<_> = daemon.consensus.read(|cluster| {
        let named = |(node, peer)| Some((cluster.nodes.get(&node)?.name.clone(), peer));
        peers.into_iter().filter_map(named).collect()
    });
    let samples = |value: fn(&Peer) -> String| {
        peers.iter().map(move |(node, it)| sample([("peer", node.as_str())], value(it)))
    };
    let help = "Data of streams to a node, after compression";
    metrics.counter("scrap_stream_sent_bytes_total", help, samples(|peer| peer.sent.to_string()));
    let help = "Data that compression has saved";
    metrics.counter("scrap_stream_saved_bytes_total", help, samples(|peer| peer.saved.to_string()));
    let help = "Time for which streams have waited for a configured limit";
    let limited = samples(|peer| in_seconds(peer.limited));
    metrics.counter("scrap_stream_limited_seconds_total", help, limited);
    let help = "Time until a node acknowledged the last batch of a stream";
    metrics.gauge("scrap_stream_delay_seconds", help, samples(|peer| in_seconds(peer.delay())));
}

fn in_seconds(time: Duration) -> String {
    seconds(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}
