//! Tests the list of snapshots and their removal.

use std::collections::BTreeMap;

use scrap_decide::node::{DataFacts, DatasetRole};
use scrap_host::os::clock;
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::unit::Bytes;
use serde_json::json;

use super::lab::{Lab, manifest, wait_for};
use super::maintenance::register;

/// Sets the data that the first node has of a grain.
fn set_data(lab: &Lab, grain: GrainId, role: DatasetRole, snapshot: &Snapshot) {
    let data = DataFacts {
        role,
        epoch: Epoch(1),
        snapshots: vec![snapshot.clone()],
        bookmarks: Vec::new(),
        held: BTreeMap::new(),
        used: Bytes(0),
        live: Bytes(0),
        dirty: None,
        restored: None,
        described: 0,
    };
    lab.nodes[0].daemon.agent.with(|state| state.facts.data.insert(grain, data));
}

/// Takes a snapshot of the grain `web` with the name `before`, as its owner does.
async fn take_snapshot(lab: &Lab, grain: GrainId, guid: Guid) {
    let path = "/v1/grains/web/snapshots";
    let operation = lab.post(path, r#"{"name":"before"}"#).await.ok(202).json();
    let operation = operation["id"].as_str().unwrap().parse().unwrap();
    let (epoch, purpose) = (Epoch(1), Purpose::User("before".parse().unwrap()));
    let name = SnapshotName { epoch, seq: 1, purpose };
    let snapshot = Snapshot { name, guid, created: clock::wall() };
    set_data(lab, grain, DatasetRole::Owner, &snapshot);
    lab.propose(Command::SnapshotTaken { grain, epoch, operation, snapshot }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_snapshot_is_not_listed_and_frees_its_name() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    register(&lab).await;
    for (guid, text) in [(Guid(1), "before"), (Guid(2), "0000000000000002")] {
        take_snapshot(&lab, grain, guid).await;
        let listed = lab.get("/v1/grains/web/snapshots").await.ok(200).json();
        assert_eq!(listed["snapshots"][0]["name"], "before", "{listed}");
        let path = format!("/v1/grains/web/snapshots/{text}");
        let index = lab.index();
        let dry = lab.send("DELETE", &format!("{path}?dryRun=true"), &[], "").await.ok(200).json();
        let step = dry["steps"][0].as_str().unwrap();
        assert!(step.starts_with("delete snapshot before of "), "{dry}");
        // The plan for the whole grain names it in the same way.
        let path_of_all = "/v1/grains/web?purge=true&dryRun=true";
        let all = lab.send("DELETE", path_of_all, &[], "").await.ok(200).json();
        assert!(all["steps"].as_array().unwrap().contains(&dry["steps"][0]), "{all}");
        assert_eq!(lab.index(), index);
        lab.send("DELETE", &path, &[], "").await.ok(204);
        let listed = lab.get("/v1/grains/web/snapshots").await.ok(200).json();
        assert_eq!(listed["snapshots"], json!([]));
        lab.send("DELETE", &path, &[], "").await.ok(404);
    }
}

/// Creates the grain `web` on the second node, with a copy on the first one, and shuts the second node down.
async fn grain_of_a_node_that_is_shut_down(lab: &mut Lab) -> GrainId {
    lab.more(2).await;
    register(lab).await;
    lab.post("/v1/grains", &manifest("web")).await.ok(202);
    let view = lab.get("/v1/grains/web").await.json();
    let grain: GrainId = view["metadata"]["id"].as_str().unwrap().parse().unwrap();
    let (to, cause) = (NodeId(2), AssignCause::Place);
    lab.propose(Command::AssignGrain { grain, epoch: Epoch(0), to, base: None, cause }).await;
    let (epoch, standbys) = (Epoch(1), [NodeId(1)].into());
    lab.propose(Command::SetStandbys { grain, epoch, standbys }).await;
    let consensus = &lab.nodes[0].daemon.consensus;
    let facts = consensus.read(|cluster| cluster.nodes[&NodeId(1)].facts.clone());
    let (node, boot, addresses) = (to, BootId(7), lab.nodes[1].daemon.addresses.clone());
    let (seal, again, seen) = (None, false, None);
    lab.propose(Command::RegisterNode { node, boot, addresses, facts, seal, again, seen }).await;
    lab.propose(Command::LeaveNode { node, boot }).await;
    grain
}

/// Clients repeat a request for half a minute if the response has the status 503.
#[tokio::test(flavor = "multi_thread")]
async fn request_to_an_offline_node_fails_at_once() {
    let mut lab = Lab::one().await;
    grain_of_a_node_that_is_shut_down(&mut lab).await;
    for path in ["snapshots", "logs", "services", "files?snapshot=before", "download?path=/"] {
        let refused = lab.get(&format!("/v1/grains/web/{path}")).await.ok(409).json();
        assert_eq!(refused["code"], "not-running", "{path}: {refused}");
        let detail = "node n2, which has grain `web`, is offline";
        assert_eq!(refused["detail"], detail, "{path}");
    }
    drop(lab.nodes.pop());
    wait_for("the daemon to end", async || {
        let reply = lab.get("/v1/nodes/n2/logs").await;
        reply.status.as_u16() == 409 && reply.text.contains("node n2 is offline")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_of_copies_are_listed_while_the_node_of_the_grain_is_offline() {
    let mut lab = Lab::one().await;
    let grain = grain_of_a_node_that_is_shut_down(&mut lab).await;
    let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Replication };
    let snapshot = Snapshot { name, guid: Guid(5), created: clock::wall() };
    set_data(&lab, grain, DatasetRole::Standby, &snapshot);
    let listed = lab.get("/v1/grains/web/snapshots").await.ok(200).json();
    assert_eq!(listed["snapshots"][0]["nodes"], json!(["n1"]), "{listed}");
    assert_eq!(listed["unanswered"], json!(["n2"]), "{listed}");
}
