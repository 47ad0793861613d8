//! Tests clusters of several nodes over real HTTP.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use scrap_schema::command::Command;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::node::NodeFacts;

use super::lab::{
    LIMIT, Lab, change, form, ids, new_node, policy_seconds, proposal, proposal_with_key,
    put_policy, wait_for,
};
use crate::consensus::{Compaction, Members, MembersError, NotLeader, ProposeError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_is_a_cluster_and_becomes_three() {
    let mut lab = Lab::one().await;
    let first = &lab.nodes[&NodeId(1)].consensus;
    change(first, put_policy("gold", 1)).await;
    assert_eq!(first.members().voters, ids([1]));
    lab.start(2).await;
    lab.start(3).await;
    let first = &lab.nodes[&NodeId(1)].consensus;
    first.set_members(ids([1]), lab.peer_addresses()).await.unwrap();
    let with_learners = Members { voters: ids([1]), learners: ids([2, 3]), joint: false };
    assert_eq!(first.members(), with_learners);
    first.set_members(ids([1, 2]), lab.peer_addresses()).await.unwrap();
    assert_eq!(first.members().voters, ids([1, 2]));
    first.set_members(ids([1, 2, 3]), lab.peer_addresses()).await.unwrap();
    assert_eq!(first.members(), Members { voters: ids([1, 2, 3]), ..Members::default() });
    let last = change(first, put_policy("gold", 2)).await;
    lab.agree_at(last.index).await;
    for node in lab.nodes.values() {
        assert_eq!(policy_seconds(&node.consensus, "gold"), Some(12));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_members_removes_other_members() {
    let lab = Lab::three(Compaction::default()).await;
    let leader = &lab.nodes[&NodeId(1)].consensus;
    leader.set_members(ids([1]), [(NodeId(3), String::new())].into()).await.unwrap();
    let expected = Members { voters: ids([1]), learners: ids([3]), joint: false };
    assert_eq!(leader.members(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_sets_of_members_are_refused() {
    let lab = Lab::one().await;
    let first = &lab.nodes[&NodeId(1)].consensus;
    let none = first.set_members(ids([]), [].into()).await;
    assert!(matches!(none, Err(MembersError::Invalid(_))), "{none:?}");
    let unknown = first.set_members(ids([1, 9]), [].into()).await;
    assert!(matches!(unknown, Err(MembersError::Invalid(_))), "{unknown:?}");
    assert_eq!(first.members().voters, ids([1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_forwards_requests_to_the_leader() {
    let lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    let follower = *lab.nodes.keys().find(|node| **node != leader).unwrap();
    let done = change(&lab.nodes[&follower].consensus, put_policy("gold", 3)).await;
    lab.agree_at(done.index).await;
    let refused = lab.nodes[&follower].consensus.confirm_leadership().await;
    assert_eq!(refused, Err(NotLeader { leader: Some(leader) }));
    let confirmed = lab.nodes[&leader].consensus.confirm_leadership().await.unwrap();
    assert!(confirmed >= done.index);
    // A proposal that a node has decided as the leader is not forwarded.
    let decided = lab.nodes[&follower].consensus.decide(proposal(put_policy("gold", 4))).await;
    assert!(matches!(decided, Err(ProposeError::NoLeader { .. })), "{decided:?}");
    let decided =
        lab.nodes[&leader].consensus.decide(proposal(put_policy("gold", 5))).await.unwrap();
    assert_eq!(decided.index, done.index + 1, "the rejected proposal must not be in the log");
    let not_leader =
        lab.nodes[&follower].consensus.set_members(ids([1]), lab.peer_addresses()).await;
    assert_eq!(not_leader, Err(NotLeader { leader: Some(leader) }.into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_takes_over_and_old_leader_follows() {
    let mut lab = Lab::three(Compaction::default()).await;
    let old = lab.leader().await;
    change(&lab.nodes[&old].consensus, put_policy("gold", 1)).await;
    lab.stop(old).await;
    let any = *lab.nodes.keys().next().unwrap();
    let new = lab.leader().await;
    assert_ne!(new, old);
    let done = change(&lab.nodes[&any].consensus, put_policy("gold", 2)).await;
    lab.agree_at(done.index).await;
    lab.start(old.0).await;
    let done = change(&lab.nodes[&old].consensus, put_policy("gold", 3)).await;
    lab.agree_at(done.index).await;
    assert_eq!(policy_seconds(&lab.nodes[&old].consensus, "gold"), Some(13));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_on_request() {
    let lab = Lab::three(Compaction::default()).await;
    let old = lab.leader().await;
    let to = *lab.nodes.keys().rfind(|node| **node != old).unwrap();
    let term = lab.nodes[&old].consensus.leadership().borrow().term;
    lab.nodes[&old].consensus.transfer_leadership(Some(to)).await;
    let mut leadership = lab.nodes[&to].consensus.leadership();
    let taken = leadership.wait_for(|present| present.is_leader && present.term > term);
    tokio::time::timeout(super::lab::LIMIT, taken).await.unwrap().unwrap();
    change(&lab.nodes[&old].consensus, put_policy("gold", 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_request_is_applied_once() {
    let lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    let follower = *lab.nodes.keys().find(|node| **node != leader).unwrap();
    let request = proposal_with_key(put_policy("gold", 1), "request-1");
    let first = lab.nodes[&leader].consensus.propose(request.clone()).await.unwrap();
    change(&lab.nodes[&leader].consensus, put_policy("gold", 2)).await;
    let second = lab.nodes[&follower].consensus.propose(request).await.unwrap();
    assert!(!first.repeated && second.repeated);
    assert_eq!(first.outcome, second.outcome);
    assert_eq!(policy_seconds(&lab.nodes[&leader].consensus, "gold"), Some(12));
    lab.agree_at(second.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_majority_refuses_proposals() {
    let mut lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    let others: Vec<_> = lab.nodes.keys().copied().filter(|node| *node != leader).collect();
    let silent = lab.nodes[&others[1]].address;
    for other in &others {
        lab.stop(*other).await;
    }
    // One voter refuses connections. The other never answers, like a machine without power.
    let _silent = tokio::net::TcpListener::bind(silent).await.unwrap();
    let alone = &lab.nodes[&leader].consensus;
    // Until then, the leader accepts a proposal, and its result is unknown.
    let limit = alone.inner.settings.timers.election_max.as_millis();
    wait_for("the leader to notice that it has no majority", || {
        alone.staleness().filter(|age| u128::from(age.ms()) > limit)
    })
    .await;
    let refused = alone.propose(proposal(put_policy("gold", 1))).await;
    assert!(matches!(refused, Err(ProposeError::NoLeader { .. })), "{refused:?}");
    assert_eq!(alone.confirm_leadership().await.map_err(|it| it.leader), Err(None));
    // Reads of the old state continue.
    assert_eq!(policy_seconds(alone, "gold"), None);
    lab.start(others[0].0).await;
    let done = change(&lab.nodes[&others[0]].consensus, put_policy("gold", 2)).await;
    lab.agree_at(done.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_catches_up_by_snapshot() {
    let mut lab = Lab::three(Compaction { snapshot_every: 40, keep: 5 }).await;
    let leader = lab.leader().await;
    let behind = *lab.nodes.keys().find(|node| **node != leader).unwrap();
    let old = change(&lab.nodes[&leader].consensus, put_policy("old", 1)).await.index;
    lab.stop(behind).await;
    let mut last = 0;
    for number in 0..150 {
        let name = format!("p{}", number % 7);
        last = change(&lab.nodes[&leader].consensus, put_policy(&name, number)).await.index;
    }
    wait_for("a purge of the entries that the node lacks", || {
        lab.nodes[&leader].consensus.inner.metrics().purged.filter(|purged| purged.index > old + 1)
    })
    .await;
    lab.start(behind.0).await;
    let done = change(&lab.nodes[&leader].consensus, put_policy("p0", 999)).await;
    assert!(done.index > last);
    lab.agree_at(done.index).await;
    // The node reports the new index before it renames the temporary file of the snapshot.
    let path = lab.path(behind);
    wait_for("a snapshot and no temporary file", || {
        let snapshot = crate::consensus::store::snapshot::newest_snapshot(&path).unwrap();
        let mut names = std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name());
        snapshot.filter(|_| !names.any(|name| name.to_string_lossy().contains("tmp")))
    })
    .await;
    // These files contain the manifests of all grains.
    for entry in std::fs::read_dir(&path).unwrap() {
        // A newer snapshot can replace a file after the listing.
        let Ok(about) = entry.as_ref().unwrap().metadata() else { continue };
        assert_eq!(about.permissions().mode() & 0o077, 0, "{entry:?}");
    }
    // The node keeps the state after a restart.
    lab.stop(behind).await;
    lab.start(behind.0).await;
    lab.agree_at(done.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_other_cluster_or_node_are_rejected() {
    let lab = Lab::one().await;
    let address = lab.nodes[&NodeId(1)].acceptor();
    let client = lab.nodes[&NodeId(1)].consensus.trust().client().unwrap().build().unwrap();
    for (cluster, to, status) in [
        (super::lab::CLUSTER.to_string(), "1", 422),
        (super::lab::CLUSTER.to_string(), "2", 421),
        (scrap_schema::id::ClusterId(1).to_string(), "1", 421),
        (String::new(), "1", 421),
    ] {
        let answer = client
            .post(format!("{address}/raft/vote"))
            .header(crate::consensus::wire::CLUSTER, &cluster)
            .header(crate::consensus::wire::TO, to)
            .json(&serde_json::json!({}))
            .send()
            .await
            .unwrap();
        assert_eq!(answer.status().as_u16(), status, "cluster `{cluster}`, node {to}");
    }
}

/// Checks that an unchanged node can still receive the state of the first one.
async fn takes_part(lab: &Lab, node: NodeId) {
    let first = &lab.nodes[&NodeId(1)].consensus;
    first.set_members(ids([1]), lab.peer_addresses()).await.unwrap();
    let done = change(first, put_policy("gold", 1)).await;
    lab.agree_at(done.index).await;
    assert_eq!(policy_seconds(&lab.nodes[&node].consensus, "gold"), Some(11));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_snapshot_is_rejected() {
    let mut lab = Lab::one().await;
    // A node whose log contains no voters yet. Other nodes accept no snapshot from an unknown node.
    lab.start(2).await;
    let node = &lab.nodes[&NodeId(2)];
    let body = |head: &[u8], bytes: &[u8]| {
        [&u32::try_from(head.len()).unwrap().to_be_bytes(), head, bytes].concat()
    };
    let head = serde_json::json!({
        "vote": {"leader_id": {"term": 99, "node_id": 9}, "committed": true},
        "meta": {
            "last_log_id": {"leader_id": {"term": 99, "node_id": 9}, "index": 1_000},
            "last_membership": {"log_id": null, "membership": {"configs": [], "nodes": {}}},
        },
        "bytes": 10,
    });
    let head = serde_json::to_vec(&head).unwrap();
    let client = super::lab::trust(NodeId(9), 0).client().unwrap().build().unwrap();
    for bytes in [b"0123456789".as_slice(), b"too short", b"too long by far", b""] {
        let answer = client
            .post(format!("{}/raft/snapshot", node.acceptor()))
            .header(crate::consensus::wire::CLUSTER, super::lab::CLUSTER.to_string())
            .header(crate::consensus::wire::TO, "2")
            .body(body(&head, bytes))
            .send()
            .await
            .unwrap();
        assert_eq!(answer.status().as_u16(), 400, "{bytes:?}: {}", answer.text().await.unwrap());
    }
    takes_part(&lab, NodeId(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_with_altered_row_is_rejected() {
    let mut lab = Lab::one().await;
    lab.start(2).await;
    let mut other = Lab::one().await;
    change(&other.nodes[&NodeId(1)].consensus, put_policy("gold", 1)).await;
    other.stop(NodeId(1)).await;
    let file = other.path(NodeId(1)).join("state.db");
    super::restart::sql(
        &file,
        "PRAGMA journal_mode = DELETE; DELETE FROM object WHERE kind = 'event'",
    )
    .await;
    let applied = super::restart::applied(&file).await;
    let bytes = std::fs::read(&file).unwrap();
    let head = serde_json::json!({
        "vote": {"leader_id": {"term": 99, "node_id": 9}, "committed": true},
        "meta": {
            "last_log_id": applied,
            "last_membership": {"log_id": null, "membership": {"configs": [], "nodes": {}}},
        },
        "bytes": bytes.len(),
    });
    let head = serde_json::to_vec(&head).unwrap();
    let body =
        [&u32::try_from(head.len()).unwrap().to_be_bytes(), head.as_slice(), &bytes].concat();
    let node = &lab.nodes[&NodeId(2)];
    let client = super::lab::trust(NodeId(9), 0).client().unwrap().build().unwrap();
    let answer = client
        .post(format!("{}/raft/snapshot", node.acceptor()))
        .header(crate::consensus::wire::CLUSTER, super::lab::CLUSTER.to_string())
        .header(crate::consensus::wire::TO, "2")
        .body(body)
        .send()
        .await
        .unwrap();
    assert_eq!(answer.status().as_u16(), 400);
    let text = answer.text().await.unwrap();
    assert!(text.contains("the hash of its rows"), "{text}");
    takes_part(&lab, NodeId(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_registers_after_an_address_change() {
    let mut lab = Lab::three(Compaction::default()).await;
    let old = lab.leader().await;
    let moved = *lab.nodes.keys().find(|node| **node != old).unwrap();
    lab.stop(moved).await;
    // The node has no record of the present leader, either.
    let third = *lab.nodes.keys().find(|node| **node != old).unwrap();
    lab.nodes[&old].consensus.transfer_leadership(Some(third)).await;
    lab.forget(moved);
    lab.start(moved.0).await;
    let register = Command::RegisterNode {
        node: moved,
        boot: BootId(1),
        addresses: new_node(moved.0, lab.nodes[&moved].address).addresses,
        facts: NodeFacts { version: env!("CARGO_PKG_VERSION").to_owned(), ..NodeFacts::default() },
        seal: None,
        again: false,
        seen: None,
    };
    let done = change(&lab.nodes[&moved].consensus, register).await;
    lab.agree_at(done.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_avoids_leadership_leads_when_no_other_can() {
    let mut lab = Lab::three(Compaction::default()).await;
    let first = lab.leader().await;
    let mut others = lab.nodes.keys().copied().filter(|node| *node != first);
    let (longest, shorter) = (others.next().unwrap(), others.next().unwrap());
    lab.stop(shorter).await;
    let done = change(&lab.nodes[&first].consensus, put_policy("gold", 1)).await;
    lab.agree_at(done.index).await;
    lab.nodes[&longest].consensus.may_lead(false);
    lab.stop(first).await;
    lab.start(shorter.0).await;
    // Neither can be elected: one lacks the last entry, and the other one avoids leadership.
    let reluctant = lab.nodes[&longest].consensus.clone();
    let mut leadership = reluctant.leadership();
    let elected = tokio::time::timeout(LIMIT, leadership.wait_for(|present| present.is_leader));
    tokio::select! {
        elected = elected => drop(elected.unwrap()),
        never = reluctant.avoid_leadership() => match never {},
    }
    change(&lab.nodes[&shorter].consensus, put_policy("gold", 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_and_changes_are_sent_once_and_in_order() {
    let lab = Lab::one().await;
    let consensus = &lab.nodes[&NodeId(1)].consensus;
    let (mut events, mut changes) = (consensus.events(), consensus.applied_index());
    let mut indexes = Vec::new();
    for number in 0..3 {
        indexes.push(change(consensus, put_policy("gold", number)).await.index);
    }
    for index in &indexes {
        let reported =
            tokio::time::timeout(super::lab::LIMIT, events.recv()).await.unwrap().unwrap();
        assert!(reported.iter().all(|event| event.index == *index), "{reported:?}");
    }
    let reached = changes.wait_for(|applied| *applied >= indexes[2]);
    tokio::time::timeout(super::lab::LIMIT, reached).await.unwrap().unwrap();
    consensus.read(|cluster| assert_eq!(cluster.index, indexes[2]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_initialized_only_once() {
    let lab = Lab::one().await;
    let node = &lab.nodes[&NodeId(1)];
    let again = node.consensus.form(node.address.to_string()).await;
    assert!(matches!(again, Err(crate::consensus::FormError::AlreadyFormed)), "{again:?}");
    let refused = node.consensus.propose(form(node.address)).await.unwrap();
    assert!(refused.outcome.is_err(), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_report_the_age_of_their_state() {
    let mut lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    let follower = *lab.nodes.keys().find(|node| **node != leader).unwrap();
    for node in lab.nodes.values() {
        wait_for("a recent state", || node.consensus.staleness().filter(|age| age.ms() < 400))
            .await;
    }
    let others: Vec<_> = lab.nodes.keys().copied().filter(|node| *node != follower).collect();
    for other in others {
        lab.stop(other).await;
    }
    let alone = &lab.nodes[&follower].consensus;
    wait_for("an old state", || alone.staleness().filter(|age| age.ms() > 500)).await;
    let refused = tokio::time::timeout(Duration::from_secs(20), alone.confirm_leadership()).await;
    assert!(refused.unwrap().is_err());
}

/// The election timers of `openraft` are off. So an election begins only because a voter has detected that the leader's
/// machine refuses connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_stands_for_election_when_the_machine_of_the_leader_refuses_connections() {
    let mut lab = Lab::three(Compaction::default()).await;
    let first = lab.leader().await;
    let others: Vec<NodeId> = lab.nodes.keys().copied().filter(|node| *node != first).collect();
    for node in &others {
        lab.nodes[node].consensus.inner.raft.runtime_config().elect(false);
    }
    lab.stop(first).await;
    let mut leadership = lab.nodes[&others[0]].consensus.leadership();
    let next = leadership.wait_for(|present| present.leader.is_some_and(|leader| leader != first));
    tokio::time::timeout(LIMIT, next).await.unwrap().unwrap();
}
