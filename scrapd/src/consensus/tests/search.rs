//! Tests that nodes find each other after the addresses of all of them have changed at once.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use scrap_schema::id::NodeId;
use tokio_util::sync::CancellationToken;

use super::lab::{Lab, change, put_policy, wait_for};
use crate::consensus::Compaction;

const NODES: [u64; 3] = [1, 2, 3];

/// Lets the nodes search for each other. Node 1 has the addresses in `configured`.
fn start_search(lab: &Lab, configured: &BTreeSet<SocketAddr>) -> CancellationToken {
    let stop = CancellationToken::new();
    for (id, node) in &lab.nodes {
        let configured = if *id == NodeId(1) { configured.clone() } else { BTreeSet::new() };
        let consensus = node.consensus.clone();
        tokio::spawn(consensus.search_for_nodes(node.address, configured, stop.clone()));
    }
    stop
}

/// Checks that the nodes elect a leader that can change the state on all of them.
async fn assert_all_follow_a_leader(lab: &Lab) {
    let leader = lab.leader().await;
    let committed = change(&lab.nodes[&leader].consensus, put_policy("gold", 1)).await;
    lab.agree_at(committed.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_new_addresses_find_each_other_by_broadcast() {
    let mut lab = Lab::three(Compaction::default()).await;
    for node in NODES.map(NodeId) {
        lab.stop(node).await;
        let last = u8::try_from(node.0).unwrap();
        lab.change_ip(node, [127, 0, 5, last]);
    }
    for number in NODES {
        lab.start(number).await;
    }
    let stop = start_search(&lab, &BTreeSet::new());
    assert_all_follow_a_leader(&lab).await;
    stop.cancel();
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_with_the_new_addresses_is_enough() {
    let mut lab = Lab::three(Compaction::default()).await;
    for node in NODES.map(NodeId) {
        lab.stop(node).await;
        // Announcements do not reach nodes whose port has changed.
        lab.forget(node);
    }
    for number in NODES {
        lab.start(number).await;
    }
    let first = &lab.nodes[&NodeId(1)];
    let without_addresses = start_search(&lab, &BTreeSet::new());
    wait_for("the other nodes are reported", || {
        (first.consensus.unreachable_nodes().len() == 2).then_some(())
    })
    .await;
    without_addresses.cancel();
    let stop = start_search(&lab, &lab.nodes.values().map(|node| node.address).collect());
    assert_all_follow_a_leader(&lab).await;
    stop.cancel();
    lab.close().await;
}
