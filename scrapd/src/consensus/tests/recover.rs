//! Tests that one node can continue alone in a new generation, and that the other nodes of the old generation are
//! excluded, regardless of which side calls first.

use std::time::Duration;

use scrap_schema::command::Command;
use scrap_schema::id::NodeId;

use super::lab::{
    LIMIT, Lab, Node, change, ids, policy_seconds, proposal, put_policy, settings, trust, wait_for,
};
use crate::consensus::{Compaction, Consensus, RaftSettings, become_only_voter, read_state};

const SURVIVOR: NodeId = NodeId(2);

/// Returns the settings for a newer generation, which the node proves with its certificate.
fn of(settings: RaftSettings, generation: u64) -> RaftSettings {
    let trust = trust(settings.node, generation);
    RaftSettings { trust, ..settings }.of_generation(generation)
}

/// Returns three stopped nodes with ten changes.
async fn stopped_cluster(compaction: Compaction) -> (Lab, u64) {
    let mut lab = Lab::three(compaction).await;
    let leader = lab.leader().await;
    for number in 0..10 {
        change(&lab.nodes[&leader].consensus, put_policy("gold", number)).await;
    }
    let (index, _) = lab.nodes[&leader].consensus.hash_at(None).unwrap();
    lab.agree_at(index).await;
    for node in [1, 2, 3] {
        lab.stop(NodeId(node)).await;
    }
    (lab, index)
}

/// Recovers the cluster from one node.
async fn alone_as(lab: &Lab, node: NodeId, generation: u64) -> Consensus {
    let settings = settings(lab.path(node), node);
    become_only_voter(&settings, &lab.peer_addresses()[&node]).await.unwrap();
    let consensus = Consensus::open(of(settings, generation)).await.unwrap();
    wait_for("the survivor to lead", || consensus.leadership().borrow().is_leader.then_some(()))
        .await;
    let command = Command::RecoverCluster { generation, node };
    assert!(change(&consensus, command).await.outcome.is_ok());
    consensus
}

/// Returns stopped nodes, of which the second has recovered the cluster as generation 1.
async fn recovered(compaction: Compaction) -> Lab {
    let (lab, index) = stopped_cluster(compaction).await;
    let settings = settings(lab.path(SURVIVOR), SURVIVOR);
    let before = read_state(&settings, true).await.unwrap();
    assert_eq!(before.voters, ids([1, 2, 3]));
    assert!(before.last.1 >= index && before.answering.is_empty(), "{before}");
    let address = lab.peer_addresses()[&SURVIVOR].clone();
    become_only_voter(&settings, &address).await.unwrap();
    let once = read_state(&settings, true).await.unwrap();
    assert_eq!((once.voters, once.last.1), (ids([2]), before.last.1 + 1));
    become_only_voter(&settings, &address).await.unwrap();
    assert_eq!(
        read_state(&settings, true).await.unwrap().last,
        once.last,
        "the second call must not change the log"
    );

    let consensus = alone_as(&lab, SURVIVOR, 1).await;
    assert_eq!(policy_seconds(&consensus, "gold"), Some(10 + 9));
    assert_eq!(consensus.members().voters, ids([2]));
    consensus.close().await;
    lab
}

async fn start_survivor(lab: &mut Lab) {
    start_in(lab, SURVIVOR, 1).await;
}

async fn start_in(lab: &mut Lab, node: NodeId, generation: u64) {
    let address = lab.peer_addresses()[&node].parse().unwrap();
    let settings = of(settings(lab.path(node), node), generation);
    let started = Node::start(settings, Some(address)).await;
    // Even the only voter has to be elected again after a restart.
    wait_for("the survivor to lead", || started.consensus.live_leader()).await;
    lab.nodes.insert(node, started);
}

async fn is_left_behind(lab: &Lab, node: u64) {
    let consensus = &lab.nodes[&NodeId(node)].consensus;
    let newer = tokio::time::timeout(LIMIT, consensus.wait_for_newer_generation()).await;
    assert_eq!(newer.ok(), Some(1), "node {node}");
    assert!(consensus.confirm_leadership().await.is_err(), "node {node} confirms its leadership");
    let proposed = consensus.propose(proposal(put_policy("silver", 1))).await;
    assert!(proposed.is_err(), "node {node} accepts a change");
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_cluster_keeps_entries_and_rejects_the_old_majority() {
    let mut lab = recovered(Compaction::default()).await;
    start_survivor(&mut lab).await;
    for node in [1, 3] {
        lab.start(node).await;
    }
    for node in [1, 3] {
        is_left_behind(&lab, node).await;
    }
    let survivor = &lab.nodes[&SURVIVOR].consensus;
    change(survivor, put_policy("gold", 77)).await;
    let newer =
        tokio::time::timeout(Duration::from_millis(50), survivor.wait_for_newer_generation()).await;
    assert!(newer.is_err(), "the survivor reports that it was left behind");
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_majority_stops_when_it_reaches_the_new_generation() {
    let mut lab = recovered(Compaction { snapshot_every: 8, keep: 2 }).await;
    for node in [1, 3] {
        lab.start(node).await;
    }
    let leader = lab.leader().await;
    change(&lab.nodes[&leader].consensus, put_policy("gold", 13)).await;
    start_survivor(&mut lab).await;
    // The leader calls the survivor, which it considers a voter.
    is_left_behind(&lab, leader.0).await;
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lower_generation_stops_when_two_recovered_clusters_meet() {
    let (mut lab, _) = stopped_cluster(Compaction::default()).await;
    for (node, generation) in [(2, 1_002), (3, 1_003)] {
        alone_as(&lab, NodeId(node), generation).await.close().await;
    }
    start_in(&mut lab, NodeId(2), 1_002).await;
    start_in(&mut lab, NodeId(3), 1_003).await;
    let (lower, higher) = (&lab.nodes[&NodeId(2)].consensus, &lab.nodes[&NodeId(3)].consensus);
    let newer = tokio::time::timeout(LIMIT, lower.wait_for_newer_generation()).await;
    assert_eq!(newer.ok(), Some(1_003));
    assert!(
        lower.confirm_leadership().await.is_err(),
        "the lower generation still confirms leadership"
    );
    assert!(higher.confirm_leadership().await.is_ok());
    lab.close().await;
}
