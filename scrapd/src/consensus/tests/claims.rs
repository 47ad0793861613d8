//! Tests that only voters can become leader.

use openraft::BasicNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use scrap_schema::id::NodeId;

use super::lab::{LIMIT, Lab, change, ids, put_policy};
use crate::consensus::Compaction;
use crate::consensus::types::Vote;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_voter_cannot_claim_leadership() {
    let mut lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    lab.start(4).await;
    lab.nodes[&leader].consensus.set_members(ids([1, 2, 3]), lab.peer_addresses()).await.unwrap();
    // A node that has not received the list of voters accepts every sender.
    let known = change(&lab.nodes[&lab.leader().await].consensus, put_policy("gold", 2)).await;
    lab.agree_at(known.index).await;
    // The voters can elect another leader at any time, but they never reach this term.
    let claimed_term = 1_000_000;
    let mut claimant = lab.nodes[&NodeId(4)].consensus.inner.peers.clone();
    // The receiver asks the other voters first, which can take long on a busy machine.
    claimant.timers.rpc = LIMIT;
    let option = || RPCOption::new(LIMIT);
    for node in 1..=3 {
        let address = lab.nodes[&NodeId(node)].address.to_string();
        let mut way = claimant.new_client(node, &BasicNode::new(address)).await;
        // As if the node had been elected. `openraft` itself does not verify this.
        let entries = AppendEntriesRequest {
            vote: Vote::new_committed(claimed_term, 4),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let appended = way.append_entries(entries, option()).await.unwrap_err().to_string();
        let vote = VoteRequest::new(Vote::new(claimed_term, 4), None);
        let elected = way.vote(vote, option()).await.unwrap_err().to_string();
        for refused in [appended, elected] {
            assert!(refused.contains("the sender is not a voter"), "{refused}");
        }
    }
    let done = change(&lab.nodes[&lab.leader().await].consensus, put_policy("gold", 1)).await;
    lab.agree_at(done.index).await;
    for node in lab.nodes.values() {
        let term = node.consensus.leadership().borrow().term;
        assert!(term < claimed_term, "{term}");
    }
}

/// A node returns after the voters have changed to nodes that are not in its log, and one of those leads.
async fn comes_back(old_voters_are_gone: bool) {
    let mut lab = Lab::three(Compaction::default()).await;
    let old = lab.leader().await;
    let others: Vec<NodeId> = lab.nodes.keys().copied().filter(|node| *node != old).collect();
    let (away, third) = (others[0], others[1]);
    lab.stop(away).await;
    lab.start(4).await;
    lab.start(5).await;
    let voters = if old_voters_are_gone { ids([4, 5]) } else { ids([4, 5, old.0]) };
    let before = &lab.nodes[&old].consensus;
    before.set_members(voters, lab.peer_addresses()).await.unwrap();
    if !old_voters_are_gone {
        let mut leadership = before.leadership();
        before.transfer_leadership(Some(NodeId(4))).await;
        let given =
            leadership.wait_for(|present| present.leader.is_some_and(|leader| leader != old));
        tokio::time::timeout(LIMIT, given).await.unwrap().unwrap();
    }
    lab.stop(third).await;
    if old_voters_are_gone {
        lab.stop(old).await;
    }
    lab.start(away.0).await;
    let leader = lab.leader().await;
    assert!([4, 5].contains(&leader.0), "{leader}");
    let done = change(&lab.nodes[&leader].consensus, put_policy("gold", 7)).await;
    lab.agree_at(done.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_node_queries_known_voters_about_a_new_leader() {
    comes_back(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_node_accepts_a_leader_when_no_known_voter_answers() {
    comes_back(true).await;
}

/// Two nodes with outdated members must not reject the new leader because of each other's answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_returning_nodes_accept_a_new_leader() {
    let mut lab = Lab::three(Compaction::default()).await;
    let old = lab.leader().await;
    lab.start(4).await;
    lab.start(5).await;
    let before = &lab.nodes[&old].consensus;
    before.set_members(ids([1, 2, 3, 4, 5]), lab.peer_addresses()).await.unwrap();
    let done = change(before, put_policy("gold", 1)).await;
    lab.agree_at(done.index).await;
    for node in [4, 5] {
        lab.stop(NodeId(node)).await;
    }
    lab.start(6).await;
    lab.start(7).await;
    lab.nodes[&old].consensus.set_members(ids([6, 7]), lab.peer_addresses()).await.unwrap();
    for node in 1..=3 {
        lab.stop(NodeId(node)).await;
    }
    lab.start(4).await;
    lab.start(5).await;
    let leader = lab.leader().await;
    let done = change(&lab.nodes[&leader].consensus, put_policy("gold", 2)).await;
    lab.agree_at(done.index).await;
}
