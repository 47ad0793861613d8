//! Tests restarts, files of other nodes, damaged files, and that an idle cluster writes nothing.

use std::collections::BTreeMap;
use std::path::Path;

use scrap_schema::id::{ClusterId, NodeId};
use sqlx::{Connection, SqliteConnection};

use super::lab::{CLUSTER, Lab, change, policy_seconds, put_policy, settings, wait_for};
use crate::consensus::store::StoreError;
use crate::consensus::{Compaction, Consensus, RaftOpenError};

/// Runs SQL statements on a file that no other program has open.
pub(super) async fn sql(path: &Path, statements: &'static str) {
    let mut connection =
        SqliteConnection::connect(&format!("sqlite://{}", path.display())).await.unwrap();
    sqlx::raw_sql(statements).execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
}

/// Returns the applied position of a state that no other program has open.
pub(super) async fn applied(path: &Path) -> serde_json::Value {
    let mut connection =
        SqliteConnection::connect(&format!("sqlite://{}", path.display())).await.unwrap();
    let query = sqlx::query_scalar("SELECT body FROM meta WHERE name = 'applied'");
    let body: Vec<u8> = query.fetch_one(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

async fn open_error(dir: &Path, node: u64, cluster: ClusterId) -> StoreError {
    let mut settings = settings(dir.to_owned(), NodeId(node));
    settings.cluster = cluster;
    match Consensus::open(settings).await.err().unwrap() {
        RaftOpenError::Store(error) => error,
        other => panic!("{other:?}"),
    }
}

/// Returns a stopped node with some entries, and the index and hash that it had.
async fn stopped_with_entries(compaction: Compaction) -> (Lab, u64, String) {
    let mut lab = Lab::with(compaction).await;
    let node = NodeId(1);
    for number in 0..30 {
        change(&lab.nodes[&node].consensus, put_policy("gold", number)).await;
    }
    let consensus = lab.nodes[&node].consensus.clone();
    if compaction != Compaction::default() {
        wait_for("a purge of the log", || consensus.inner.metrics().purged).await;
        // A snapshot that is still in progress would replace the one that a test reads.
        wait_for("the last snapshot", || {
            let metrics = consensus.inner.metrics();
            let behind = metrics.last_applied?.index - metrics.snapshot?.index;
            (behind < compaction.snapshot_every).then_some(())
        })
        .await;
    }
    let (index, hash) = consensus.hash_at(None).unwrap();
    lab.stop(node).await;
    (lab, index, hash)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_keeps_its_state() {
    let (mut lab, index, hash) = stopped_with_entries(Compaction::default()).await;
    let node = lab.start(1).await;
    let consensus = &lab.nodes[&node].consensus;
    assert!(consensus.read(|cluster| cluster.index) >= index);
    assert_eq!(consensus.hash_at(None).unwrap().1, hash);
    assert_eq!(policy_seconds(consensus, "gold"), Some(39));
    let name = "gold".parse().unwrap();
    assert!(consensus.read(|cluster| cluster.node_named(&"n1".parse().unwrap()).is_some()));
    assert!(consensus.read(|cluster| cluster.policies.contains_key(&name)));
    change(consensus, put_policy("gold", 99)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_state_is_rebuilt_from_log() {
    let (mut lab, index, hash) = stopped_with_entries(Compaction::default()).await;
    let path = lab.path(NodeId(1)).join("state.db");
    std::fs::remove_file(path).unwrap();
    let node = lab.start(1).await;
    let consensus = &lab.nodes[&node].consensus;
    assert_eq!(consensus.hash_at(Some(index)), Some((index, hash)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_state_is_reported_as_damage_when_log_is_incomplete() {
    let (lab, ..) = stopped_with_entries(Compaction { snapshot_every: 10, keep: 2 }).await;
    let dir = lab.path(NodeId(1));
    std::fs::remove_file(dir.join("state.db")).unwrap();
    let error = open_error(&dir, 1, CLUSTER).await;
    assert!(error.to_string().contains("lost or replaced"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_of_another_node_or_cluster_is_rejected() {
    let (lab, ..) = stopped_with_entries(Compaction::default()).await;
    let dir = lab.path(NodeId(1));
    for (node, cluster) in [(2, CLUSTER), (1, ClusterId(1))] {
        let error = open_error(&dir, node, cluster).await;
        assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_database_is_rejected_with_instructions() {
    for (file, statements) in [
        (
            "raft.db",
            "UPDATE log SET body = CAST(replace(CAST(body AS TEXT), 'gold', 'iron') AS BLOB) WHERE position = 7",
        ),
        ("raft.db", "UPDATE log SET body = zeroblob(20) WHERE position = 7"),
        ("raft.db", "DELETE FROM log WHERE position = 7"),
        ("raft.db", "DELETE FROM log WHERE position < 7"),
        ("raft.db", "UPDATE log SET position = 1000 WHERE position = 7"),
        ("raft.db", "UPDATE log SET format = 2 WHERE position = 7"),
        (
            "raft.db",
            "UPDATE meta SET body = CAST(replace(CAST(body AS TEXT), '1', '2') AS BLOB) WHERE name = 'vote'",
        ),
        (
            "state.db",
            "UPDATE object SET body = CAST(replace(CAST(body AS TEXT), '39s', '40s') AS BLOB) WHERE kind = 'policy'",
        ),
        ("state.db", "DELETE FROM object WHERE kind = 'node'"),
        (
            "state.db",
            // The first digit is moved to the end, because the digits of the hash are not known.
            "UPDATE meta SET body = CAST(substr(CAST(body AS TEXT), 2) || substr(CAST(body AS TEXT), 1, 1) AS BLOB) WHERE name = 'hash'",
        ),
        ("state.db", "DELETE FROM meta"),
        ("state.db", "UPDATE meta SET body = CAST('2' AS BLOB) WHERE name = 'format'"),
    ] {
        let (lab, ..) = stopped_with_entries(Compaction::default()).await;
        let dir = lab.path(NodeId(1));
        sql(&dir.join(file), statements).await;
        let error = open_error(&dir, 1, CLUSTER).await;
        assert!(matches!(error, StoreError::Damaged { .. }), "{statements}: {error}");
        assert!(error.to_string().contains("scrapd join --again"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_page_is_detected() {
    let (lab, ..) = stopped_with_entries(Compaction::default()).await;
    let dir = lab.path(NodeId(1));
    for file in ["raft.db", "state.db"] {
        let path = dir.join(file);
        let good = std::fs::read(&path).unwrap();
        let mut bad = good.clone();
        let pages = bad.len() / 4096;
        for page in 1..pages {
            bad[page * 4096..page * 4096 + 64].fill(0xEE);
        }
        std::fs::write(&path, bad).unwrap();
        let error = open_error(&dir, 1, CLUSTER).await;
        assert!(!matches!(error, StoreError::Foreign { .. }), "{error}");
        std::fs::write(&path, good).unwrap();
    }
    Consensus::open(settings(dir, NodeId(1))).await.unwrap();
}

/// Returns the sizes and times of all files of a node.
fn footprint(dir: &Path) -> BTreeMap<String, (u64, std::time::SystemTime)> {
    std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| {
            let entry = entry.unwrap();
            let about = entry.metadata().unwrap();
            let name = entry.file_name().into_string().unwrap();
            (name, (about.len(), about.modified().unwrap()))
        })
        // This file contains locks of readers. It is shared memory.
        .filter(|(name, _)| !name.ends_with("-shm"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_cluster_writes_nothing() {
    let lab = Lab::three(Compaction::default()).await;
    let leader = lab.leader().await;
    let done = change(&lab.nodes[&leader].consensus, put_policy("gold", 1)).await;
    lab.agree_at(done.index).await;
    // A node applies a committed entry before its own files contain it.
    for node in lab.nodes.values() {
        let inner = &node.consensus.inner;
        wait_for("the entry on disk", || inner.log.is_durable(done.index).then_some(())).await;
        inner.state.flush().await.unwrap();
    }
    let before: Vec<_> = lab.nodes.keys().map(|node| footprint(&lab.path(*node))).collect();
    // Heartbeats continue meanwhile: confirmations are answered by the same rounds.
    let confirmed = lab.nodes[&leader].consensus.confirm_leadership().await.unwrap();
    assert_eq!(confirmed, done.index);
    let follower = lab.nodes.iter().find(|(node, _)| **node != leader).unwrap().1;
    let mut last_contact = std::collections::BTreeSet::new();
    wait_for("many heartbeats", || {
        last_contact.insert(
            follower.consensus.inner.caught_up_at.load(std::sync::atomic::Ordering::Relaxed),
        );
        (last_contact.len() > 15).then_some(())
    })
    .await;
    let after: Vec<_> = lab.nodes.keys().map(|node| footprint(&lab.path(*node))).collect();
    assert_eq!(before, after);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_removes_temporary_files_and_replaces_a_damaged_snapshot() {
    let (mut lab, index, hash) =
        stopped_with_entries(Compaction { snapshot_every: 10, keep: 2 }).await;
    let dir = lab.path(NodeId(1));
    let half = [dir.join("building-0.tmp"), dir.join("incoming-7.tmp-journal")];
    half.iter().for_each(|path| std::fs::write(path, b"half").unwrap());
    let path = crate::consensus::store::snapshot::newest_snapshot(&dir).unwrap().unwrap();
    sql(&path, "UPDATE object SET body = CAST('{}' AS BLOB) WHERE kind = 'event'").await;
    let damaged = std::fs::read(&path).unwrap();
    lab.start(1).await;
    assert!(half.iter().all(|path| !path.exists()));
    let newest = crate::consensus::store::snapshot::newest_snapshot(&dir).unwrap().unwrap();
    assert_ne!(std::fs::read(newest).unwrap(), damaged);
    assert_eq!(lab.nodes[&NodeId(1)].consensus.hash_at(Some(index)), Some((index, hash)));
}

/// An installed snapshot replaces an older one. If the process ends before the new one is renamed, the old one remains,
/// and the log begins after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_starts_with_a_snapshot_older_than_the_log() {
    let mut lab = Lab::with(Compaction { snapshot_every: 10, keep: 2 }).await;
    let (node, dir) = (NodeId(1), lab.path(NodeId(1)));
    let consensus = lab.nodes[&node].consensus.clone();
    let mut number = 0;
    let mut more = async |consensus: &Consensus| {
        number += 1;
        change(consensus, put_policy("gold", number)).await;
    };
    let newest = || crate::consensus::store::snapshot::newest_snapshot(&dir).unwrap();
    let old = loop {
        more(&consensus).await;
        // A snapshot can be replaced between the listing and the read.
        if let Some(path) = newest()
            && let Ok(bytes) = std::fs::read(&path)
        {
            break (path, bytes);
        }
    };
    let of_old = crate::consensus::store::snapshot::snapshot_path(&dir, 40, 0, 0);
    while consensus.inner.metrics().purged.is_none_or(|purged| purged.index < 40) {
        more(&consensus).await;
    }
    assert!(old.0 < of_old, "{old:?}");
    let (index, hash) = consensus.hash_at(None).unwrap();
    drop(consensus);
    lab.stop(node).await;
    std::fs::remove_file(newest().unwrap()).unwrap();
    std::fs::write(&old.0, &old.1).unwrap();
    lab.start(1).await;
    assert!(newest() > Some(of_old));
    assert_eq!(lab.nodes[&node].consensus.hash_at(Some(index)), Some((index, hash)));
}
