//! The majority is lost for good: the cluster is recovered from the remaining node, and the other nodes return.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use scrap_schema::api::{GrainState, NodeState, OperationView, QuorumView};
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, GuestbookEntry, idle_grain, policy};
use scrap_tests::cluster::node::NodeUnderTest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

use crate::lease::long_lease;
use crate::members::wait_for_ca_key;

/// Returns the output of `scrapd recover --show` on a node.
async fn recovery_info(cluster: &LocalCluster, name: &str) -> anyhow::Result<String> {
    let (ok, output) = cluster.node(name)?.run_to_end(&["recover", "--show"]).await?;
    anyhow::ensure!(ok, "{output}");
    Ok(output)
}

/// Fails a grain over to a node, and confirms that its owner is off.
async fn fail_over(cluster: &LocalCluster, grain: &str, to: &str) -> anyhow::Result<()> {
    let body = json!({"ownerIsOff": true, "to": to});
    let operation: OperationView =
        cluster.api.post(&format!("/v1/grains/{grain}/failover"), &body).await?;
    let ended = cluster.api.wait_for_operation(operation.id, SOON).await?;
    anyhow::ensure!(ended.state == OperationState::Succeeded, "{ended:#?}");
    Ok(())
}

/// Starts a cluster with `book` on bob and a copy on ada, and `alone` on cy without a copy.
async fn start_with_books() -> anyhow::Result<(LocalCluster, Guestbook, Guestbook)> {
    // No lease has to expire here. A short one would, when the leader stalls on a busy machine.
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).timing(long_lease())).await?;
    let book = Guestbook::new("book", cluster.port()?)?.prefer_node("bob");
    let mut single = Guestbook::new("alone", cluster.port()?)?.prefer_node("cy");
    "none".clone_into(&mut single.policy);
    let none = policy(0).replace("name: test", "name: none");
    let place = "  place: {prefer: bob}\n";
    let books =
        format!("{}---\n{none}---\n{}---\n{}", policy(2), book.manifest()?, single.manifest()?);
    assert!(books.contains(place));
    cluster.api.apply(&books).await?;
    cluster.wait_for_copies("book", 2).await?;
    cluster.wait_for_copies("alone", 0).await?;
    Ok((cluster, book, single))
}

#[tokio::test]
async fn recovery_from_one_survivor_restores_grains_without_double_runs() -> anyhow::Result<()> {
    let (mut cluster, book, single) = start_with_books().await?;
    let watch = cluster.watch();
    book.add_entry("first").await?;
    single.add_entry("only here").await?;
    let entry = ("/entries.jsonl", "first");
    cluster.api.wait_until_copied("book", entry, |on| on.contains(&"ada")).await?;

    // The other nodes continue without ada, so their log and their data are newer.
    cluster.node_mut("ada")?.kill9_with_grains()?;
    cluster.api.apply(&idle_grain("never-seen", "none")).await?;
    book.add_entry("after ada was gone").await?;
    for name in ["bob", "cy"] {
        cluster.node_mut(name)?.kill9_with_grains()?;
    }
    recover_from_ada(&mut cluster).await?;
    let waiting = cluster.api.grain("book").await?;
    assert_eq!(
        waiting.status.state,
        GrainState::Lost,
        "grain book was assigned without a confirmation of the operator: {waiting:#?}"
    );
    fail_over(&cluster, "book", "ada").await?;
    let entries = wait_for_entries(&book).await?;
    assert_eq!(entries.first().map(|entry| entry.text.as_str()), Some("first"));
    book.add_entry("in the new generation").await?;

    check_old_nodes_are_rejected(&mut cluster).await?;
    rejoin_nodes(&mut cluster).await?;
    let orphan = wait_for(SOON, "the newer data of node bob is listed as an orphan", async || {
        Ok(cluster.api.orphans().await?.into_iter().find(|orphan| orphan.node.as_str() == "bob"))
    })
    .await?;
    assert_eq!(orphan.grain_name.as_ref().map(|name| name.as_str()), Some("book"));
    fail_over(&cluster, "alone", "cy").await?;
    let entries = wait_for_entries(&single).await?;
    assert_eq!(entries.first().map(|entry| entry.text.as_str()), Some("only here"));
    cluster.wait_for_copies("book", 2).await?;
    let text: String = cluster.api.send(&ApiRequest::get("/v1/events?limit=1000")).await?.body;
    assert!(text.contains("was recovered from node ada as generation 1001"), "{text}");
    assert!(watch.end()? > 0);
    cluster.end().await
}

/// Waits until a guestbook responds, and returns its entries.
async fn wait_for_entries(book: &Guestbook) -> anyhow::Result<Vec<GuestbookEntry>> {
    wait_for(SOON, "grain book responds", async || Ok(Some(book.entries().await?))).await
}

/// Checks every reason to refuse the recovery, then recovers the cluster from ada.
async fn recover_from_ada(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    let (ada_info, bob_info) =
        (recovery_info(cluster, "ada").await?, recovery_info(cluster, "bob").await?);
    let other = cluster.root().join("bob.txt");
    std::fs::write(&other, &bob_info)?;
    let other = other.to_string_lossy().into_owned();
    let ada = cluster.node("ada")?;
    let (ok, output) =
        ada.run_to_end(&["recover", "--survivor", &other, "--confirm", "test"]).await?;
    assert!(!ok && output.contains("node bob has a newer log"), "{output}\n{ada_info}\n{bob_info}");
    // The CA key decrypts the secrets of grains, and bob has a copy of it.
    let (key, moved_key) = (ada.data().join("ca.key"), cluster.root().join("ca.key"));
    std::fs::rename(&key, &moved_key)?;
    let (ok, output) = ada.run_to_end(&["recover", "--confirm", "test"]).await?;
    assert!(
        !ok && output.contains("copy `ca.key`") && output.contains("--new-authority"),
        "{output}"
    );
    std::fs::rename(&moved_key, &key)?;
    let (ok, output) = ada.run_to_end(&["recover"]).await?;
    assert!(!ok && output.contains("--confirm test"), "{output}");
    let (ok, output) = ada.run_to_end(&["recover", "--confirm", "other"]).await?;
    assert!(!ok && output.contains("not the name of this cluster"), "{output}");
    let (ok, output) = ada.run_to_end(&["recover", "--dry-run"]).await?;
    assert!(ok && output.contains("scrapctl failover book --owner-is-off"), "{output}");
    assert_eq!(
        recovery_info(cluster, "ada").await?,
        ada_info,
        "the dry run has changed the data of node ada"
    );

    let (ok, output) = ada.run_to_end(&["recover", "--confirm", "test"]).await?;
    assert!(ok, "{output}");
    assert!(
        ada.data().join("before-recovery-1001/raft.db").exists(),
        "the recovery has not kept the former data of node ada"
    );
    let server = ada.server();
    cluster.node_mut("ada")?.start()?;
    cluster.api.wait_until_ready(&server).await?;
    let view: QuorumView = cluster.api.get("/v1/cluster/quorum").await?;
    assert_eq!((view.generation, view.voters, view.answering), (1001, 1, Some(1)), "{view:#?}");
    Ok(())
}

/// The old majority returns and has to be rejected.
async fn check_old_nodes_are_rejected(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    for name in ["bob", "cy"] {
        cluster.node_mut(name)?.start()?;
    }
    for name in ["bob", "cy"] {
        let ended = cluster.node_mut(name)?.wait_for_exit(SOON).await?;
        assert!(!ended.success(), "node {name} of the old generation has not failed: {ended}");
        let output = cluster.node(name)?.read_log();
        assert!(
            output.contains("scrapd join --again"),
            "the log of node {name} contains no solution:\n{output}"
        );
        assert!(cluster.node(name)?.grain_processes().is_empty());
        let (started, output) = cluster.node(name)?.run_to_end(&["run"]).await?;
        assert!(!started && output.contains("was left behind"), "{output}");
    }
    Ok(())
}

/// Joins the others as new nodes, with their data.
async fn rejoin_nodes(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    for name in ["bob", "cy"] {
        let invitation = cluster.api.invitation(name, "data").await?;
        let again = ["join", "--again", &invitation, "--timeout", "60s"];
        cluster.node(name)?.prepare(&again).await?;
        cluster.node_mut(name)?.start()?;
        cluster.wait_for_node_state(name, NodeState::Online).await?;
    }
    cluster.wait_for_nodes(3).await
}

#[tokio::test]
async fn recovery_is_rejected_when_unneeded_or_unsafe() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let (ok, output) = cluster.node("bob")?.run_to_end(&["recover", "--show"]).await?;
    assert!(
        !ok && output.contains("in use by process"),
        "the recovery was not rejected while the daemon runs: {output}"
    );
    wait_for_ca_key(&cluster, "bob").await?;
    cluster.node_mut("bob")?.stop().await?;
    let (ok, output) = cluster.node("bob")?.run_to_end(&["recover", "--confirm", "test"]).await?;
    assert!(!ok && output.contains("still answer: ada"), "{output}");
    cluster.node_mut("ada")?.stop().await?;
    let (ok, output) = cluster.node("ada")?.run_to_end(&["recover", "--confirm", "test"]).await?;
    assert!(!ok && output.contains("is the only voter"), "{output}");

    // The node without a vote can continue alone.
    let (ok, output) = cluster.node("bob")?.run_to_end(&["recover", "--confirm", "test"]).await?;
    assert!(ok, "{output}");
    cluster.node_mut("bob")?.start()?;
    let server = cluster.node("bob")?.server();
    cluster.api.wait_until_ready(&server).await?;
    cluster.node_mut("ada")?.start()?;
    let ended = cluster.node_mut("ada")?.wait_for_exit(SOON).await?;
    assert!(!ended.success(), "the former voter has not failed after the recovery: {ended}");
    cluster.end().await
}

/// Moment at which a recovery is killed: its description, and the condition for the data folder.
type KillPoint = (&'static str, fn(&Path) -> bool);

/// Returns whether the recovery has written the new generation to the identity of the node.
fn has_generation(data: &Path) -> bool {
    let text = fs::read(data.join("node.json")).unwrap_or_default();
    let identity: Option<serde_json::Value> = serde_json::from_slice(&text).ok();
    identity.is_some_and(|identity| identity["generation"] == 1002)
}

/// All changes that a recovery makes, in order.
const KILL_POINTS: [KillPoint; 6] = [
    ("database opened", |data| data.join("raft.db-wal").exists()),
    ("backup begun", |data| data.join("before-recovery-1002.unfinished").exists()),
    ("backup complete", |data| data.join("before-recovery-1002").exists()),
    ("recovery begun", |data| data.join("recover.unfinished").exists()),
    ("generation written", has_generation),
    ("recovery complete", |data| has_generation(data) && !data.join("recover.unfinished").exists()),
];

/// Replaces the data folder by a copy of another folder.
fn restore_files(backup: &Path, data: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(data)?;
    fs::create_dir(data)?;
    for entry in fs::read_dir(backup)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), data.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// Arguments for a node that has just joined and does not have the CA key yet.
const RECOVER: [&str; 4] = ["recover", "--confirm", "test", "--new-authority"];

/// Starts a recovery and kills it when the condition holds. Returns whether it was still running.
pub(crate) async fn kill_recovery(
    node: &NodeUnderTest,
    arguments: &[&str],
    is_reached: impl Fn(&Path) -> bool + Send + 'static,
) -> anyhow::Result<bool> {
    let (mut recovery, data) = (node.spawn(arguments)?, node.data());
    let task = tokio::task::spawn_blocking(move || -> anyhow::Result<bool> {
        while !is_reached(&data) {
            if let Some(ended) = recovery.try_wait()? {
                anyhow::ensure!(ended.success(), "{ended}");
                return Ok(false);
            }
            std::thread::yield_now();
        }
        recovery.kill()?;
        Ok(!recovery.wait()?.success())
    });
    task.await?
}

#[tokio::test]
async fn recovery_can_be_repeated_after_kill_at_any_step() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    cluster.api.apply(&policy(0)).await?;
    cluster.node_mut("bob")?.stop().await?;
    cluster.node_mut("ada")?.stop().await?;
    let (data, backup) = (cluster.node("bob")?.data(), cluster.root().join("as-it-was"));
    fs::create_dir(&backup)?;
    restore_files(&data, &backup)?;
    let before = recovery_info(&cluster, "bob").await?;

    let mut killed_count = 0;
    for (kill_point, is_reached) in KILL_POINTS {
        restore_files(&backup, &data)?;
        killed_count += u32::from(kill_recovery(cluster.node("bob")?, &RECOVER, is_reached).await?);
        check_repeated_recovery(&cluster, kill_point, &before).await?;
    }
    assert!(
        killed_count >= 4,
        "only {killed_count} of {} recoveries were killed before they had ended",
        KILL_POINTS.len()
    );
    // Also kills it between these moments.
    for after in (0..12).map(|at| Duration::from_millis(at * 25)) {
        restore_files(&backup, &data)?;
        let began = Instant::now();
        kill_recovery(cluster.node("bob")?, &RECOVER, move |_| began.elapsed() >= after).await?;
        check_repeated_recovery(&cluster, &format!("after {after:?}"), &before).await?;
    }
    cluster.node_mut("bob")?.start()?;
    let server = cluster.node("bob")?.server();
    cluster.api.wait_until_ready(&server).await?;
    let policies: String = cluster.api.send(&ApiRequest::get("/v1/policies")).await?.body;
    assert!(policies.contains("\"test\""), "policy test is missing after the recovery: {policies}");
    cluster.end().await
}

/// Checks that the daemon reports the interrupted recovery, and that running the command again completes it.
async fn check_repeated_recovery(
    cluster: &LocalCluster,
    kill_point: &str,
    before: &str,
) -> anyhow::Result<()> {
    let (bob, data) = (cluster.node("bob")?, cluster.node("bob")?.data());
    if data.join("recover.unfinished").exists() {
        let (started, output) = bob.run_to_end(&["run"]).await?;
        assert!(!started && output.contains("scrapd recover"), "{kill_point}: {output}");
    }
    let is_over = has_generation(&data) && !data.join("recover.unfinished").exists();
    let (ok, output) = bob.run_to_end(&RECOVER).await?;
    match is_over {
        false => assert!(ok && output.contains("as generation 1002"), "{kill_point}: {output}"),
        true => assert!(!ok && output.contains("is the only voter"), "{kill_point}: {output}"),
    }
    let after = recovery_info(cluster, "bob").await?;
    let line = |text: &str, key: &str| {
        text.lines().find(|line| line.starts_with(key)).unwrap_or_default().to_owned()
    };
    assert_eq!(line(&after, "cluster:"), line(before, "cluster:"), "{kill_point}");
    assert_eq!(line(&after, "generation:"), "generation: 1002", "{kill_point}");
    assert_eq!(line(&after, "voters:"), "voters:     bob", "{kill_point}");
    let backup = data.join("before-recovery-1002");
    let original = fs::read(cluster.root().join("as-it-was/node.json"))?;
    let is_as_it_was = fs::read(backup.join("node.json"))? == original;
    assert!(
        is_as_it_was && backup.join("raft.db").exists(),
        "{kill_point}: the recovery has not kept the former data"
    );
    Ok(())
}
