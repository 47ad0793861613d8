//! The metrics of the streams between this node and the others.

use std::time::Duration;

use super::exposition::MetricType::{Counter, Gauge};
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
    let mut add = |name, of, help, value: fn(&Peer) -> String| {
        let samples = peers.iter().map(|(node, it)| sample([("peer", node.as_str())], value(it)));
        metrics.add(name, of, help, samples);
    };
    let help = "Data of streams to a node, after compression";
    add("scrap_stream_sent_bytes_total", Counter, help, |peer| peer.sent.to_string());
    let help = "Data that compression has saved";
    add("scrap_stream_saved_bytes_total", Counter, help, |peer| peer.saved.to_string());
    let help = "Time for which streams have waited for a configured limit";
    add("scrap_stream_limited_seconds_total", Counter, help, |peer| in_seconds(peer.limited));
    let help = "Time until a node acknowledged the last batch of a stream";
    add("scrap_stream_delay_seconds", Gauge, help, |peer| in_seconds(peer.delay()));
}

fn in_seconds(time: Duration) -> String {
    seconds(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}
