//! Tests of changes of members: a witness as the third voter, replaced voters, leadership that is handed over, and
//! nodes that join again.

use anyhow::Context as _;
use reqwest::Method;
use scrap_schema::api::{GrainState, NodeState, QuorumView};
use scrap_schema::node::NodeRole;
use scrap_schema::timing::Preset;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

use crate::lease::long_lease;

async fn quorum(cluster: &LocalCluster) -> anyhow::Result<QuorumView> {
    cluster.api.get("/v1/cluster/quorum").await
}

/// Starts a cluster of two data nodes and a machine that only votes.
async fn with_witness() -> anyhow::Result<LocalCluster> {
    LocalCluster::start(LocalClusterSpec { witness: Some("cy"), ..LocalClusterSpec::new(3) }).await
}

#[tokio::test]
async fn two_nodes_with_witness_fail_over_in_both_directions() -> anyhow::Result<()> {
    let mut cluster = with_witness().await?;
    let view = quorum(&cluster).await?;
    let witness = view.members.iter().find(|member| member.role == NodeRole::Witness);
    assert_eq!(witness.map(|member| member.name.as_str()), Some("cy"), "{view:#?}");
    assert_eq!((view.voters, view.answering, view.needed), (3, Some(3), 2), "{view:#?}");
    // A witness opens no storage.
    assert!(
        !cluster.node("cy")?.data().join("pool").exists(),
        "witness cy has opened a storage backend"
    );

    let book = cluster.create_guestbook("ada", 1).await?;
    cluster
        .wait_for_grain("book", "runs", |grain| grain.status.state == GrainState::Running)
        .await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    for (victim, successor) in [("ada", "bob"), ("bob", "ada")] {
        // The effect that is predicted for the loss of the node has to be the real one.
        wait_for(SOON, "the cluster predicts the effect of the loss", async || {
            let view = quorum(&cluster).await?;
            let member = view.members.iter().find(|member| member.name.as_str() == victim);
            let prediction = member.and_then(|member| member.if_lost.clone()).unwrap_or_default();
            let reported = prediction == "the quorum is kept; book fails over automatically";
            if reported {
                Ok(Some(()))
            } else {
                anyhow::bail!("the cluster predicts: {prediction}")
            }
        })
        .await?;
        cluster.node_mut(victim)?.kill9_with_grains()?;
        cluster
            .wait_for_grain("book", &format!("runs on {successor}"), |grain| {
                grain.status.state == GrainState::Running
                    && grain.status.node.as_ref().is_some_and(|node| node.as_str() == successor)
            })
            .await?;
        writer.wait_for_writes(20, SOON).await?;
        cluster.node_mut(victim)?.start()?;
        cluster.wait_for_all_nodes().await?;
        cluster.wait_for_copies("book", 1).await?;
    }
    let grains = cluster.node("cy")?.grain_processes();
    assert!(grains.is_empty(), "witness cy runs grains: {grains:?}");
    writer.end().await?;
    assert!(watch.end()? > 0);
    cluster.end().await
}

#[tokio::test]
async fn witness_loss_stops_nothing_and_quorum_loss_stops_only_leased_grains() -> anyhow::Result<()>
{
    let mut cluster = with_witness().await?;
    let book = cluster.create_guestbook("ada", 1).await?;
    let manual = "apiVersion: scrap/v1\nkind: Policy\nmetadata:\n  name: by-hand\nspec:\n  \
                  replicate: {every: 1s, copies: 0, alertAfter: 1h}\n  failover: {mode: manual}\n";
    let idle = idle_grain("tool", "by-hand").replace("spec:\n", "spec:\n  place: {prefer: ada}\n");
    cluster.api.apply(&format!("{manual}---\n{idle}")).await?;
    cluster
        .wait_for_grain("tool", "runs", |grain| grain.status.state == GrainState::Running)
        .await?;
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;
    cluster.node_mut("cy")?.kill9()?;
    cluster.wait_for_node_state("cy", NodeState::Fenced).await?;
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    assert!(
        report.outages.is_empty(),
        "grain book was down after the loss of the witness: {:?}",
        report.outages
    );
    let view = quorum(&cluster).await?;
    assert_eq!((view.answering, view.needed), (Some(2), 2), "{view:#?}");
    let next = "if one more voter fails, the cluster rejects changes until it returns; 1 grain with a lease stops, the others continue";
    assert_eq!(view.next_loss, next);

    cluster.node_mut("bob")?.kill9_with_grains()?;
    let tool = |cluster: &LocalCluster| -> anyhow::Result<Vec<_>> {
        let all = cluster.node("ada")?.grain_processes().into_iter();
        Ok(all.filter(|it| it.program().as_deref() == Some("sleep")).collect())
    };
    let before = tool(&cluster)?;
    assert!(!before.is_empty());
    wait_for(SOON, "the grains with a lease have stopped", async || {
        let all = cluster.node("ada")?.grain_processes();
        Ok((all.len() == before.len()).then_some(()))
    })
    .await?;
    assert_eq!(
        tool(&cluster)?,
        before,
        "node ada has restarted or stopped a grain without a lease"
    );

    // Two of three voters run again, so the book starts.
    cluster.node_mut("cy")?.start()?;
    cluster
        .wait_for_grain("book", "runs again", |grain| grain.status.state == GrainState::Running)
        .await?;
    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}

/// Returns the terms in which nodes have logged that they lead.
fn terms(cluster: &LocalCluster) -> anyhow::Result<Vec<(String, u64)>> {
    let mut terms = Vec::new();
    for node in &cluster.nodes {
        for line in node.read_log().lines().filter(|line| line.contains(": leading ")) {
            let term = line.split("term=").nth(1).and_then(|rest| rest.split_whitespace().next());
            terms.push((node.name.clone(), term.unwrap_or_default().parse()?));
        }
    }
    terms.sort_by_key(|(_, term)| *term);
    Ok(terms)
}

#[tokio::test]
async fn leader_that_shuts_down_transfers_the_leadership() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let first = cluster.leader().await?;
    let before = terms(&cluster)?;
    let began = std::time::Instant::now();
    cluster.node_mut(&first)?.stop().await?;
    let mut gap = None;
    let next = wait_for(SOON, "another node leads", async || {
        let leader = cluster.api.cluster().await?.leader.map(|leader| leader.to_string());
        gap.get_or_insert_with(|| began.elapsed());
        Ok(leader.filter(|leader| *leader != first))
    })
    .await?;
    eprintln!("from the signal until the cluster responded without {first}: {gap:?}");
    let output = cluster.node(&first)?.read_log();
    let line = output.lines().find(|line| line.contains("leadership transferred"));
    let line =
        line.unwrap_or_else(|| panic!("{first} has not logged a leadership transfer:\n{output}"));
    assert!(
        line.contains(&format!("named={next} ")),
        "{next} leads, but the former leader named another node: {line}"
    );
    let after = terms(&cluster)?;
    let (last, newest) = (before.last().map_or(0, |it| it.1), after.last().map_or(0, |it| it.1));
    assert_eq!(
        newest,
        last + 1,
        "the leadership transfer needed more than one election: {before:?}, {after:?}"
    );
    cluster.node_mut(&first)?.start()?;
    cluster.wait_for_all_nodes().await?;

    // A leader that is drained hands over the leadership, too, but continues to vote.
    let drained: scrap_schema::api::OperationView =
        cluster.api.post(&format!("/v1/nodes/{next}/drain"), &serde_json::json!({})).await?;
    cluster.api.wait_for_operation(drained.id, SOON).await?;
    wait_for(SOON, "another node leads instead of the drained one", async || {
        let leader = cluster.api.cluster().await?.leader.map(|leader| leader.to_string());
        Ok(leader.filter(|leader| *leader != next))
    })
    .await?;
    let view = quorum(&cluster).await?;
    assert_eq!((view.voters, view.answering), (3, Some(3)), "{view:#?}");
    cluster.end().await
}

#[tokio::test]
async fn sole_voter_transfers_its_vote_before_removal() -> anyhow::Result<()> {
    // With these timeouts its vote has moved before its next renewal is due. No node contacts it any more, and it still
    // considers itself the leader.
    let timing = Preset::Calm.timing();
    let mut cluster =
        LocalCluster::start(LocalClusterSpec { timing, ..LocalClusterSpec::new(2) }).await?;
    let drained: scrap_schema::api::OperationView =
        cluster.api.post("/v1/nodes/ada/drain", &serde_json::json!({})).await?;
    cluster.api.wait_for_operation(drained.id, SOON).await?;
    let removed =
        cluster.api.send(&ApiRequest::new(Method::DELETE, "/v1/nodes/ada?force=true")).await?;
    assert!(removed.status < 300, "{removed:?}");
    cluster.node_mut("ada")?.wait_for_exit(SOON).await?;
    assert!(
        cluster.node("bob")?.data().join("ca.key").exists(),
        "node bob votes without the CA key"
    );
    wait_for(SOON, "node bob leads", async || {
        let leader = cluster.api.cluster().await?.leader;
        Ok(leader.filter(|leader| leader.as_str() == "bob").map(|_| ()))
    })
    .await?;
    cluster.api.apply(&idle_grain("later", "standard")).await?;
    cluster.end().await
}

/// Each of the two nodes votes until the others can decide without it, and deletes its CA key. Another node learns of
/// its removal only when it is started again.
#[tokio::test]
async fn cluster_keeps_quorum_when_two_voters_are_removed_at_once() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(4)).await?;
    let removed_voters = cluster.nodes_by_raft_role("voter").await?;
    let learner = cluster.nodes_by_raft_role("learner").await?.concat();
    for name in &removed_voters {
        wait_for_ca_key(&cluster, name).await?;
    }
    for name in &removed_voters {
        let path = format!("/v1/nodes/{name}?force=true");
        let removed = cluster.api.send(&ApiRequest::new(Method::DELETE, path)).await?;
        assert!(removed.status < 300, "{removed:?}");
    }
    for name in &removed_voters {
        cluster.node_mut(name)?.wait_for_exit(SOON).await?;
        assert!(
            !cluster.node(name)?.data().join("ca.key").exists(),
            "removed node {name} has kept the CA key"
        );
    }
    cluster.api.apply(&idle_grain("later", "standard")).await?;

    // In a cluster of two nodes both have the CA key.
    wait_for_ca_key(&cluster, &learner).await?;
    cluster.node_mut(&learner)?.kill9_with_grains()?;
    cluster.wait_for_node_state(&learner, NodeState::Fenced).await?;
    let path = format!("/v1/nodes/{learner}?force=true");
    let removed = cluster.api.send(&ApiRequest::new(Method::DELETE, path)).await?;
    assert!(removed.status < 300, "{removed:?}");
    cluster.node_mut(&learner)?.start()?;
    cluster.node_mut(&learner)?.wait_for_exit(SOON).await?;
    assert!(
        !cluster.node(&learner)?.data().join("ca.key").exists(),
        "removed node {learner} has kept the CA key"
    );
    cluster.end().await
}

/// In a cluster of two nodes each can replace the other one, unless one is a worker. Then the other one cannot be
/// removed.
#[tokio::test]
async fn worker_has_neither_vote_nor_ca_key() -> anyhow::Result<()> {
    let cluster =
        LocalCluster::start(LocalClusterSpec { worker: Some("bob"), ..LocalClusterSpec::new(2) })
            .await?;
    let view = quorum(&cluster).await?;
    let bob = view.members.iter().find(|member| member.name.as_str() == "bob");
    assert_eq!(bob.map(|bob| bob.raft.as_str()), Some("worker"), "{view:#?}");
    let drained: scrap_schema::api::OperationView =
        cluster.api.post("/v1/nodes/ada/drain", &serde_json::json!({})).await?;
    cluster.api.wait_for_operation(drained.id, SOON).await?;
    let removed =
        cluster.api.send(&ApiRequest::new(Method::DELETE, "/v1/nodes/ada?force=true")).await?;
    assert!(removed.status == 409 && removed.body.contains("last-node"), "{removed:?}");
    assert!(!cluster.node("bob")?.data().join("ca.key").exists(), "worker bob has the CA key");
    cluster.end().await
}

/// Waits until a node has the CA key, with which it can sign certificates.
pub(crate) async fn wait_for_ca_key(cluster: &LocalCluster, name: &str) -> anyhow::Result<()> {
    let key = cluster.node(name)?.data().join("ca.key");
    let exists = async || Ok(key.exists().then_some(()));
    wait_for(SOON, &format!("node {name} has the CA key"), exists).await
}

#[tokio::test]
async fn removed_voter_is_replaced_and_wiped_node_joins_again() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(4)).await?;
    let raft_role = |view: &QuorumView, name: &str| {
        let member = view.members.iter().find(|member| member.name.as_str() == name);
        member.map(|member| member.raft.clone()).unwrap_or_default()
    };
    let learner = cluster.nodes_by_raft_role("learner").await?.concat();
    let voters = cluster.nodes_by_raft_role("voter").await?;
    let victim = voters.first().context("no node votes except the leader")?.as_str();
    let old = cluster.api.node(victim).await?.metadata.id;
    cluster.node_mut(victim)?.kill9_with_grains()?;
    cluster.wait_for_node_state(victim, NodeState::Fenced).await?;
    // The node has its identity, but its log is lost.
    let data = cluster.node(victim)?.data();
    let empty = |name: &str| std::fs::write(data.join(name), "");
    empty("raft.db")?;
    for file in ["raft.db-wal", "raft.db-shm"] {
        let _ = std::fs::remove_file(data.join(file));
    }
    let (started, output) = cluster.node(victim)?.run_to_end(&["run"]).await?;
    assert!(
        !started && output.contains("without its log") && output.contains("scrapctl node rm"),
        "{output}"
    );
    // No machine can join under the name of a member.
    let invitation = cluster.api.invitation(victim, "data").await?;
    let arguments = ["join", "--again", &invitation, "--timeout", "30s"];
    let (joined, output) = cluster.node(victim)?.run_to_end(&arguments).await?;
    assert!(!joined && output.contains("scrapctl node rm"), "{output}");
    assert!(data.join("node.json").exists(), "the rejected join has moved the data of the node");

    let removed = cluster
        .api
        .send(&ApiRequest::new(Method::DELETE, format!("/v1/nodes/{victim}?force=true")))
        .await?;
    assert!(removed.status < 300, "{removed:?}");
    let view = wait_for(SOON, "the learner has become a voter", async || {
        let view = quorum(&cluster).await?;
        Ok((raft_role(&view, &learner) != "learner" && view.voters == 3 && !view.changing)
            .then_some(view))
    })
    .await?;
    assert!(raft_role(&view, victim).is_empty(), "{view:#?}");

    cluster.node(victim)?.prepare(&arguments).await?;
    cluster.node_mut(victim)?.start()?;
    cluster.wait_for_all_nodes().await?;
    let new = cluster.api.node(victim).await?.metadata.id;
    assert!(new.is_some() && new != old, "the node has no new id: before {old:?}, after {new:?}");
    cluster.end().await
}

#[tokio::test]
async fn cluster_recovers_when_nodes_restart_in_any_order() -> anyhow::Result<()> {
    // The lease timeouts are long enough for all nodes to return before one of them is fenced.
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).timing(long_lease())).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let mut signed = 0;
    for order in [["ada", "bob", "cy"], ["cy", "bob", "ada"], ["bob", "cy", "ada"]] {
        wait_for(SOON, "grain book accepts an entry", async || {
            Ok(Some(book.add_entry("x").await?))
        })
        .await?;
        signed += 1;
        for name in ["ada", "bob", "cy"] {
            cluster.node_mut(name)?.kill9_with_grains()?;
        }
        for name in order {
            let start_count = |text: String| text.matches(": running ").count();
            let before = start_count(cluster.node(name)?.read_log());
            cluster.node_mut(name)?.start()?;
            // The next node is started when this one runs.
            wait_for(SOON, "the daemon is running", async || {
                Ok((start_count(cluster.node(name)?.read_log()) > before).then_some(()))
            })
            .await?;
        }
        cluster.wait_for_all_nodes().await?;
        cluster.wait_for_copies("book", 2).await?;
    }
    let entries =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.entries().await?))).await?;
    assert_eq!(
        entries.len(),
        signed,
        "grain book has lost entries after the restart of its owner: {entries:#?}"
    );
    assert!(watch.end()? > 0);
    cluster.end().await
}
