//! Tests that any node can serve a request: followers forward it once, and report this in a header.

use std::collections::BTreeSet;

use scrap_host::runtime::log::LogWriter;
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{Epoch, GrainId, NodeId};
use serde_json::json;

use super::access::token;
use super::lab::{JSON, Lab, Node, manifest};

/// Returns the leader and a follower.
fn roles(lab: &Lab) -> (&Node, &Node) {
    let leads = |node: &&Node| node.daemon.consensus.leadership().borrow().is_leader;
    let leader = lab.nodes.iter().find(leads).expect("a leader");
    let follower = lab.nodes.iter().find(|node| !leads(node)).expect("a follower");
    (leader, follower)
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_forwards_reads_to_the_leader() {
    let lab = Lab::three().await;
    let (leader, follower) = roles(&lab);
    let name = leader.daemon.name.to_string();

    let created = follower.send("POST", "/v1/grains", &[JSON], &manifest("web")).await.ok(202);
    assert_eq!(created.header("x-scrap-served-by"), name);
    assert!(created.header("location").starts_with("/v1/operations/"));
    // Reads are linearizable: after a response, every node returns the change.
    for node in &lab.nodes {
        let read = node.send("GET", "/v1/grains/web", &[], "").await.ok(200);
        assert_eq!(read.json()["metadata"]["name"], "web");
        assert!(read.header("etag").starts_with('"'));
    }
    let refused = follower.send("PUT", "/v1/grains/web", &[JSON], &manifest("web")).await.ok(428);
    assert_eq!(refused.json()["code"], "precondition-required");
    assert_eq!(refused.header("content-type"), "application/problem+json");
    assert_eq!(refused.json()["request_id"], refused.header("x-request-id"));
    let wrong = follower.send("POST", "/v1/grains", &[JSON], "{").await.ok(400);
    assert_eq!(wrong.json()["code"], "bad-json");
    let large = format!("{}{}", " ".repeat(1 << 20), manifest("mail"));
    follower.send("POST", "/v1/grains", &[JSON], &large).await.ok(413);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_serves_stale_reads_locally() {
    let lab = Lab::three().await;
    let (leader, follower) = roles(&lab);
    let stale = follower.send("GET", "/v1/nodes?stale=true", &[], "").await.ok(200);
    assert_eq!(stale.header("x-scrap-served-by"), "");
    assert!(stale.header("x-scrap-age-ms").parse::<u64>().is_ok());
    assert_eq!(stale.json().as_array().unwrap().len(), 3);
    follower.send("GET", "/readyz", &[], "").await.ok(200);
    let not = follower.send("GET", "/readyz?leader", &[], "").await.ok(503);
    assert_eq!(not.text, "not ready: this node is not the leader\n");
    leader.send("GET", "/readyz?leader", &[], "").await.ok(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_forwarded_at_most_once() {
    let lab = Lab::three().await;
    let (_, follower) = roles(&lab);
    let reply = follower.send("GET", "/v1/grains", &[("x-scrap-hop", "1")], "").await.ok(503);
    assert_eq!(reply.json()["code"], "no-leader");
    assert_eq!(reply.header("retry-after"), "1");
    assert!(reply.json()["hint"].as_str().unwrap().contains("?stale=true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_fail_and_stale_reads_work_without_majority() {
    let lab = Lab::three().await;
    let (leader, _) = roles(&lab);
    for node in lab.nodes.iter().filter(|node| node.daemon.me != leader.daemon.me) {
        node.daemon.shutdown.cancel();
        node.daemon.consensus.close().await;
    }
    let reply = leader.send("GET", "/v1/grains", &[], "").await.ok(503).json();
    assert_eq!(reply["code"], "no-quorum");
    assert!(reply["detail"].as_str().unwrap().contains("no majority of the voters"), "{reply}");
    // The leader may accept a request before it detects the loss. The result of this request is unknown, and the
    // response reports this. Later requests are rejected.
    let refused = async {
        loop {
            let change = leader.send("POST", "/v1/grains", &[JSON], &manifest("web")).await.ok(503);
            if change.json()["code"] != "unknown-outcome" {
                return change;
            }
        }
    };
    let change = tokio::time::timeout(super::lab::LIMIT, refused).await.unwrap();
    assert!(change.header("retry-after") == "1", "{}", change.text);
    assert_eq!(change.json()["code"], "no-quorum");
    leader.send("GET", "/v1/grains?stale=true", &[], "").await.ok(200);
    wait_for_silence(leader).await;
    let status = leader.send("GET", "/v1/cluster?stale=true", &[], "").await.ok(200).json();
    assert_eq!((&status["leader"], &status["nodesOnline"]), (&json!(null), &json!(null)));
}

/// Waits until a node has noticed that its leader is gone.
async fn wait_for_silence(node: &Node) {
    let consensus = &node.daemon.consensus;
    let Some(leader) = consensus.live_leader() else { return };
    tokio::time::timeout(super::lab::LIMIT, consensus.wait_until_lost(leader)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_reports_missing_majority() {
    let lab = Lab::three().await;
    let (_, follower) = roles(&lab);
    for node in lab.nodes.iter().filter(|node| node.daemon.me != follower.daemon.me) {
        node.daemon.shutdown.cancel();
        node.daemon.consensus.close().await;
    }
    let plain = |reply: &serde_json::Value| {
        let output = format!("{} {}", reply["detail"], reply["hint"]);
        let inside = ["error sending", "tcp", "os error", "http:"];
        assert!(!inside.iter().any(|word| output.contains(word)), "{output}");
    };
    // At first, the follower still assumes that the leader works.
    let reply = follower.send("GET", "/v1/grains", &[], "").await.ok(503).json();
    assert_eq!(reply["code"], "no-leader");
    plain(&reply);
    wait_for_silence(follower).await;
    for (method, path) in [("GET", "/v1/grains"), ("POST", "/v1/grains")] {
        let reply = follower.send(method, path, &[JSON], &manifest("web")).await.ok(503).json();
        assert_eq!(reply["code"], "no-leader");
        assert!(reply["detail"].as_str().unwrap().contains("no majority of the voters"), "{reply}");
        plain(&reply);
    }
    let status = follower.send("GET", "/v1/cluster?stale=true", &[], "").await.ok(200).json();
    assert_eq!((&status["leader"], &status["nodesOnline"]), (&json!(null), &json!(null)));
    assert_eq!(status["health"], "critical");
}

/// Assigns a new grain to a node, waits until all nodes have applied this, and starts the grain.
async fn start_grain_on(lab: &Lab, grain: GrainId, node: &Node) {
    let (to, cause) = (node.daemon.me, AssignCause::Place);
    lab.propose(Command::AssignGrain { grain, epoch: Epoch(0), to, base: None, cause }).await;
    let index = lab.index();
    for node in &lab.nodes {
        node.daemon.consensus.applied_index().wait_for(|applied| *applied >= index).await.unwrap();
    }
    super::streams::run(node, grain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_and_exec_are_forwarded_to_the_owner() {
    let lab = Lab::three().await;
    let (_, follower) = roles(&lab);
    let other = lab.nodes.iter().find(|node| node.daemon.me != follower.daemon.me).unwrap();
    let created = follower.send("POST", "/v1/grains", &[JSON], &manifest("web")).await.ok(202);
    assert_eq!(created.json()["target"], "grains/web");
    let view = other.send("GET", "/v1/grains/web", &[], "").await.json();
    let grain: GrainId = view["metadata"]["id"].as_str().unwrap().parse().unwrap();
    let none = other.send("GET", "/v1/grains/web/logs", &[], "").await.ok(409);
    assert_eq!(none.json()["code"], "not-running");

    start_grain_on(&lab, grain, follower).await;
    follower.runtime().write_log(grain, "hello\n");
    let log = other.send("GET", "/v1/grains/web/logs", &[], "").await.ok(200);
    assert_eq!(
        (log.text.as_str(), log.header("x-scrap-served-by")),
        ("hello\n", follower.daemon.name.as_str())
    );
    let hop = other.send("GET", "/v1/grains/web/logs", &[("x-scrap-hop", "1")], "").await.ok(503);
    assert_eq!(hop.json()["code"], "unavailable");

    let run = other
        .send("POST", "/v1/grains/web/exec", &[], "{\"command\":[\"cat\"]}\nthrough")
        .await
        .ok(200);
    assert!(run.text.contains("through") && run.text.contains("\"status\":0"), "{:?}", run.text);
    assert_ne!(other.daemon.me, NodeId(0));
    assert_eq!(json!(follower.daemon.name), json!(run.header("x-scrap-served-by")));
}

/// Nodes that do not vote must not read tokens. They still serve the logs of their grains, whichever node gets the
/// request.
#[tokio::test(flavor = "multi_thread")]
async fn token_works_for_grain_on_nonvoting_node() {
    let mut lab = Lab::three().await;
    let voters: BTreeSet<NodeId> = lab.nodes.iter().map(|node| node.daemon.me).collect();
    for number in [4, 5] {
        lab.more(number).await;
    }
    let all = lab.nodes.iter().map(|node| &node.daemon);
    let all = all.map(|node| (node.me, node.addresses.peer.clone())).collect();
    lab.nodes[0].daemon.consensus.set_members(voters, all).await.unwrap();
    let bearer = token(&lab, "ana", "operator", json!({})).await;
    lab.post("/v1/grains", &manifest("web")).await.ok(202);
    let view = lab.get("/v1/grains/web").await.json();
    let grain: GrainId = view["metadata"]["id"].as_str().unwrap().parse().unwrap();
    start_grain_on(&lab, grain, &lab.nodes[3]).await;
    lab.nodes[3].runtime().write_log(grain, "hello\n");
    for node in &lab.nodes {
        let shown = [("authorization", format!("Bearer {bearer}"))];
        let shown = shown.each_ref().map(|(name, value)| (*name, value.as_str()));
        let log = node.send("GET", "/v1/grains/web/logs", &shown, "").await.ok(200);
        let (name, by) = (&node.daemon.name, log.header("x-scrap-served-by"));
        assert_eq!(
            (log.text.as_str(), by),
            ("hello\n", if name.as_str() == "n4" { "" } else { "n4" }),
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_of_a_daemon_is_read_from_every_node() {
    let lab = Lab::three().await;
    let last = &lab.nodes[2].daemon;
    std::fs::create_dir_all(&last.log_dir).unwrap();
    LogWriter::open(&last.log_dir).unwrap().write(b"one\ntwo\n").unwrap();
    for node in &lab.nodes {
        for (path, text) in [("logs", "one\ntwo\n"), ("logs?tail=1", "two\n")] {
            let path = format!("/v1/nodes/{}/{path}", last.name);
            assert_eq!(node.send("GET", &path, &[], "").await.ok(200).text, text);
        }
    }
}
