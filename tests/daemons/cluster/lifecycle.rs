//! Tests of planned changes: grains are created, and nodes are drained, shut down and started again.

use anyhow::Context;
use scrap_schema::api::{ClusterView, GrainState, GrainView, NodeState, OperationView};
use scrap_schema::operation::OperationState;
use scrap_schema::timing::{KILL_MIN, Timing};
use scrap_schema::unit::Span;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use serde_json::json;

#[tokio::test]
async fn apply_creates_responding_grain_with_copies() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let grain = cluster.api.grain("book").await?;
    assert_eq!(grain.status.node.map(|node| node.to_string()).as_deref(), Some("bob"));
    let entry = book.add_entry("hello").await?;
    assert_eq!((entry.node.as_str(), entry.number), ("bob", 1));

    // Applying the same manifest again changes nothing.
    let again = cluster.api.apply(&book.manifest()?).await?;
    assert!(!again.changed, "{again:#?}");
    cluster.end().await
}

#[tokio::test]
async fn drained_node_is_empty_until_it_is_undrained() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;

    let drain: OperationView = cluster.api.post("/v1/nodes/ada/drain", &json!({})).await?;
    let drain = cluster.api.wait_for_operation(drain.id, SOON).await?;
    assert_eq!(drain.state, OperationState::Succeeded, "{drain:#?}");
    let node = cluster.api.node("ada").await?;
    assert!(node.status.draining && node.status.grains.is_empty(), "{node:#?}");
    writer.wait_for_writes(20, SOON).await?;
    let report = writer.end().await?;
    let entries = book.entries().await?;
    assert!(report.missing(&entries).is_empty(), "{:?}", report.missing(&entries));
    assert_ne!(entries.last().map(|entry| entry.node.as_str()), Some("ada"));

    // A drained node accepts no grain, even if an operator requests it.
    let body = json!({"to": "ada"});
    let path = "/v1/grains/book/migrate";
    let refused =
        cluster.api.send(&scrap_tests::cluster::api::ApiRequest::post(path, &body)).await?;
    let state = match refused.json::<OperationView>() {
        Ok(operation) => cluster.api.wait_for_operation(operation.id, SOON).await?.state,
        Err(_) => OperationState::Failed,
    };
    assert_eq!(state, OperationState::Failed);

    let node: scrap_schema::api::NodeView =
        cluster.api.post("/v1/nodes/ada/undrain", &json!({})).await?;
    assert!(!node.status.draining);
    let migration: OperationView = cluster.api.post(path, &body).await?;
    let migration = cluster.api.wait_for_operation(migration.id, SOON).await?;
    assert_eq!(migration.state, OperationState::Succeeded, "{migration:#?}");
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn clean_shutdown_fails_over_without_countdown() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let signed = book.add_entry("before").await?;
    let epoch = cluster.api.grain("book").await?.status.epoch;
    // The acknowledged entry has to be on a copy before the node shuts down.
    let every = std::time::Duration::from_secs(3);
    cluster
        .wait_for_grain("book", "has recent copies", |grain| {
            grain.status.lag_ms.is_some_and(|lag| u128::from(lag) < every.as_millis())
        })
        .await?;

    cluster.node_mut("bob")?.stop().await?;
    assert!(cluster.node("bob")?.grain_processes().is_empty());
    let node = cluster.api.node("bob").await?;
    assert_eq!(
        node.status.state,
        NodeState::ShutDown,
        "node bob has not reported its clean shutdown"
    );
    let grain = cluster
        .wait_for_grain("book", "runs on another node", |grain| {
            grain.status.epoch > epoch && grain.status.state == GrainState::Running
        })
        .await?;
    assert_ne!(grain.status.node.map(|node| node.to_string()).as_deref(), Some("bob"));
    let entry =
        wait_for(SOON, "grain book responds", async || Ok(Some(book.add_entry("after").await?)));
    assert_ne!(entry.await?.node, signed.node);
    watch.end()?;
    cluster.end().await
}

/// The policy may allow a grain more time to stop than the lease lasts. The node renews its lease until nothing runs
/// any more.
#[tokio::test]
async fn clean_shutdown_waits_for_slow_grains() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    let [_, done] = start_slow_grain(&cluster, 5).await?;
    cluster.node_mut("bob")?.stop().await?;
    assert!(done.exists(), "grain slow was killed before it had stopped cleanly");
    assert_eq!(cluster.api.node("bob").await?.status.state, NodeState::ShutDown);
    let moved = |grain: &GrainView| {
        grain.status.last_failover.is_some() && grain.status.state == GrainState::Running
    };
    let grain = cluster.wait_for_grain("slow", "runs on another node", moved).await?;
    let failover = grain.status.last_failover.context("grain slow reports no failover")?;
    assert_eq!(
        failover.loss, None,
        "node bob has not sent the final state of grain slow before its shutdown"
    );
    cluster.end().await
}

#[tokio::test]
async fn clean_shutdown_waits_for_a_stop_in_progress() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    // Longer than the daemon waits for its other work.
    let [stopping, done] = start_slow_grain(&cluster, 8).await?;
    let _: OperationView = cluster.api.post("/v1/grains/slow/stop", &json!({})).await?;
    wait_for(SOON, "grain slow is being stopped", async || Ok(stopping.exists().then_some(())))
        .await?;
    cluster.node_mut("bob")?.stop().await?;
    assert!(done.exists(), "grain slow was killed before it had stopped cleanly");
    assert_eq!(cluster.api.node("bob").await?.status.state, NodeState::ShutDown);
    cluster.end().await
}

/// Starts a grain on bob that needs some seconds to stop. Returns two files: the first one exists when the stop has
/// begun, the second one when the grain has ended by itself.
async fn start_slow_grain(
    cluster: &LocalCluster,
    seconds: u32,
) -> anyhow::Result<[std::path::PathBuf; 2]> {
    let files = ["stopping", "done"].map(|name| cluster.root().join(name));
    let script = format!(
        "trap 'echo > {}; sleep {seconds}; echo > {}; exit 0' TERM; while :; do sleep 0.1; done",
        files[0].display(),
        files[1].display()
    );
    let grain = json!({
        "apiVersion": "scrap/v1",
        "kind": "Grain",
        "metadata": {"name": "slow"},
        "spec": {
            "command": ["sh", "-c", script],
            "stop": {"timeout": "30s"},
            "place": {"prefer": "bob"},
            "protect": "test",
            "resources": {"cpu": 0.1, "memory": "16MiB", "disk": "16MiB"},
        },
    });
    cluster.api.apply(&format!("{}---\n{grain}\n", policy(1))).await?;
    let is_on_bob = |grain: &GrainView| {
        let node = grain.status.node.as_ref().is_some_and(|node| node.as_str() == "bob");
        node && grain.status.state == GrainState::Running
    };
    cluster.wait_for_grain("slow", "runs on bob", is_on_bob).await?;
    cluster.wait_for_copies("slow", 1).await?;
    Ok(files)
}

/// If the daemon cannot reach the keeper of a grain, the grain runs until its deadline. No other node may start it
/// earlier.
#[tokio::test]
async fn node_reports_no_clean_shutdown_when_keepers_are_unreachable() -> anyhow::Result<()> {
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(3) };
    let mut cluster = LocalCluster::start(spec).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    book.add_entry("before").await?;
    let watch = cluster.watch();
    let bob = cluster.node_mut("bob")?;
    std::fs::rename(bob.dir.join("run"), bob.dir.join("gone"))?;
    bob.stop().await?;
    assert_ne!(cluster.api.node("bob").await?.status.state, NodeState::ShutDown);
    wait_for_failover(&cluster, "bob").await?;
    watch.end()?;
    cluster.end().await
}

/// A slow keeper can start its grain after the daemon has ended. A clean shutdown only counts while the node is not
/// suspected, so the suspicion takes longer here than the daemon waits for the start.
#[tokio::test]
async fn node_reports_no_clean_shutdown_while_a_grain_starts() -> anyhow::Result<()> {
    let ms = Span::from_ms;
    let (suspect, stop, lease) = (ms(15_000), ms(18_000), ms(20_000));
    let (kill, tick) = (KILL_MIN, ms(3000));
    let timing = Timing { suspect, stop, lease, kill, tick, ..Timing::default() };
    let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(3).timing(timing) };
    let mut cluster = LocalCluster::start(spec).await?;
    let started_file = slow_keeper(&mut cluster, "bob").await?;
    let book = Guestbook::new("book", cluster.port()?)?.prefer_node("bob");
    cluster.api.apply(&format!("{}---\n{}", policy(2), book.manifest()?)).await?;
    wait_for(SOON, "node bob starts grain book", async || Ok(started_file.exists().then_some(())))
        .await?;
    cluster.node_mut("bob")?.stop().await?;
    assert_ne!(cluster.api.node("bob").await?.status.state, NodeState::ShutDown);
    cluster.end().await
}

/// Restarts a node with a keeper that waits for a long time before it starts anything. Returns a file that exists as
/// soon as such a keeper runs.
async fn slow_keeper(cluster: &mut LocalCluster, name: &str) -> anyhow::Result<std::path::PathBuf> {
    use std::os::unix::fs::PermissionsExt as _;
    let bob = cluster.node_mut(name)?;
    bob.stop().await?;
    let (started_file, script) = (bob.dir.join("begun"), bob.dir.join("slow-keeper"));
    std::fs::write(&script, format!("#!/bin/sh\n: > {}\nexec sleep 12\n", started_file.display()))?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    let config = bob.dir.join("scrapd.toml");
    let keeper = program("scrap-keeper")?.display().to_string();
    let text = std::fs::read_to_string(&config)?;
    std::fs::write(&config, text.replace(&keeper, &script.display().to_string()))?;
    bob.start()?;
    cluster.wait_for_node_state(name, NodeState::Online).await?;
    Ok(started_file)
}

/// Waits until grain book runs on another node than the former one.
async fn wait_for_failover(cluster: &LocalCluster, former: &str) -> anyhow::Result<()> {
    let on_another_node = |grain: &GrainView| {
        let node = grain.status.node.as_ref();
        grain.status.state == GrainState::Running && node.is_some_and(|it| it.as_str() != former)
    };
    cluster.wait_for_grain("book", "runs on another node", on_another_node).await.map(|_| ())
}

#[tokio::test]
async fn node_does_not_start_after_losing_its_log() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let bob = cluster.node_mut("bob")?;
    bob.stop().await?;
    for file in ["raft.db", "raft.db-wal", "raft.db-shm"] {
        let path = bob.data().join(file);
        if path.exists() {
            std::fs::remove_file(path)?;
        }
    }
    bob.start()?;
    let ended = bob.wait_for_exit(SOON).await?;
    assert!(!ended.success());
    assert!(bob.log_tail().contains("raft.db` is missing"), "{}", bob.log_tail());
    cluster.end().await
}

/// The storage is missing when the daemon starts. The node reports this and votes, but neither leads nor runs grains.
/// It continues when the storage is back.
#[tokio::test]
async fn node_without_storage_votes_and_reports_the_reason() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let first = cluster.leader().await?;
    cluster.create_guestbook(&first, 1).await?;
    let node = cluster.node_mut(&first)?;
    node.kill9_with_grains()?;
    let (pool, moved_pool) = (node.data().join("pool"), node.data().join("away"));
    std::fs::rename(&pool, &moved_pool)?;
    std::fs::write(&pool, "no folder")?;
    node.start()?;
    let (server, pid) = (node.server(), node.process());
    let refusal = wait_for(SOON, "the node reports why it is not ready", async || {
        let response = cluster.api.send_to(&server, &ApiRequest::get("/v1/cluster")).await;
        Ok(response.ok().filter(|response| response.status == 503))
    })
    .await?;
    let contains = |text: &str| refusal.body.contains(text);
    assert!(
        contains("is not ready yet") && contains("pool") && contains("hint"),
        "{}",
        refusal.body
    );
    wait_for_failover(&cluster, &first).await?;
    wait_for(SOON, "the other nodes report why this node is not ready", async || {
        let view: ClusterView = cluster.api.get("/v1/cluster").await?;
        let named = format!("node {first} ");
        let is_named = |reason: &String| {
            reason.contains(&named) && reason.contains("is not ready: ") && reason.contains("pool")
        };
        Ok(view.reasons.iter().any(is_named).then_some(()))
    })
    .await?;

    // Without the vote of this node the change could not be committed.
    let owner = cluster.api.grain("book").await?.status.node.context("grain book has no owner")?;
    let mut others = ["ada", "bob", "cy"].into_iter();
    let other = others.find(|name| *name != first && *name != owner.as_str());
    let other = other.context("no third node")?;
    cluster.node_mut(other)?.kill9()?;
    let server = cluster.node(owner.as_str())?.server();
    wait_for(SOON, "the cluster acknowledges a change", async || {
        let response = cluster.api.send_to(&server, &ApiRequest::apply(&policy(2))).await;
        Ok(response.ok().filter(|response| response.status == 200))
    })
    .await?;
    cluster.node_mut(other)?.start()?;

    let node = cluster.node_mut(&first)?;
    std::fs::remove_file(&pool)?;
    std::fs::rename(&moved_pool, &pool)?;
    assert_eq!(node.process(), pid, "the daemon has exited because of its missing storage");
    cluster.wait_for_all_nodes().await?;
    cluster.wait_for_copies("book", 2).await?;
    cluster.end().await
}
