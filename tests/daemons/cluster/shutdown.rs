//! Tests what happens to grains when their daemon is restarted, and when their machine shuts down.

use rustix::process::Signal;
use scrap_schema::api::{GrainState, GrainView, NodeState};
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use scrap_tests::cluster::grain::{idle_grain, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

const ALL_ELSEWHERE: &str = "the last states of all grains are on other nodes";

#[tokio::test]
async fn shutdown_logs_last_states_that_stay_on_the_node() -> anyhow::Result<()> {
    for (nodes, expected) in
        [(1, "without copies are only on this node"), (2, "has not reached another node")]
    {
        let spec = LocalClusterSpec { on_shutdown: "stop", ..LocalClusterSpec::new(nodes) };
        let mut cluster = LocalCluster::start(spec).await?;
        let grain = format!("{}  place: {{prefer: ada}}\n", idle_grain("idle", "test"));
        cluster.api.apply(&format!("{}---\n{grain}", policy(1))).await?;
        cluster.wait_for_grain("idle", "runs", |it| it.status.state == GrainState::Running).await?;
        if nodes == 2 {
            cluster.wait_for_copies("idle", 1).await?;
            cluster.node_mut("bob")?.kill9_with_grains()?;
        }
        cluster.node_mut("ada")?.stop().await?;
        let log = cluster.node("ada")?.read_log();
        assert!(log.contains(expected) && !log.contains(ALL_ELSEWHERE), "{nodes} nodes: {log}");
        cluster.end().await?;
    }
    Ok(())
}

/// With `on_shutdown = "keep"`, as after `systemctl reboot`. The file is for init systems that SCRAP cannot query.
#[tokio::test]
async fn shutdown_of_a_machine_hands_its_grains_over_without_loss() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(20, SOON).await?;

    let bob = cluster.node_mut("bob")?;
    std::fs::write(bob.dir.join("run/shutdown"), "")?;
    bob.stop().await?;
    assert!(bob.grain_processes().is_empty());
    let guard = bob.dir.join("run/guard");
    assert!(guard.symlink_metadata().is_err(), "scrap-guard runs without a daemon and grains");
    assert_eq!(cluster.api.node("bob").await?.status.state, NodeState::ShutDown);
    assert!(cluster.node("bob")?.read_log().contains(ALL_ELSEWHERE));
    let moved = |grain: &GrainView| {
        let node = grain.status.node.as_ref();
        grain.status.state == GrainState::Running && node.is_some_and(|it| it.as_str() != "bob")
    };
    cluster.wait_for_grain("book", "runs on another node", moved).await?;
    writer.wait_for_writes(20, SOON).await?;
    let (report, entries) = (writer.end().await?, book.entries().await?);
    assert!(report.missing(&entries).is_empty(), "{:?}", report.missing(&entries));

    // The file applies only once, so the next stop of the daemon is a restart again.
    let bob = cluster.node_mut("bob")?;
    bob.start()?;
    let shutdown_file = bob.dir.join("run/shutdown");
    wait_for(SOON, "the daemon has removed the file `shutdown`", async || {
        Ok((!shutdown_file.exists()).then_some(()))
    })
    .await?;
    watch.end()?;
    cluster.end().await
}

/// The sender of a stream is suspended, so the stream never ends. In the meantime, the countdown for this node writes
/// to the log.
#[tokio::test]
async fn restart_of_a_daemon_waits_for_no_stream_and_keeps_its_grains() -> anyhow::Result<()> {
    let ms = Span::from_ms;
    let (suspect, stop, lease, tick) = (ms(2000), ms(3000), ms(4000), ms(1400));
    let timing = Timing { suspect, stop, lease, tick, ..LocalClusterSpec::new(4).timing };
    let spec = LocalClusterSpec { worker: Some("dan"), ..LocalClusterSpec::new(4).timing(timing) };
    let mut cluster = LocalCluster::start(spec).await?;
    let book = cluster.create_guestbook("bob", 1).await?;
    let before =
        wait_for(SOON, "grain book responds", async || Ok(book.add_entry("before").await.ok()));
    let before = before.await?;
    let bulk = json!({
        "apiVersion": "scrap/v1",
        "kind": "Grain",
        "metadata": {"name": "bulk"},
        "spec": {
            "command": ["sh", "-c", "while :; do head -c 64M /dev/urandom > bulk; sleep 1; done"],
            "place": {"prefer": "dan"},
            "protect": "test",
            "resources": {"cpu": 0.1, "memory": "16MiB", "disk": "1GiB"},
        },
    });
    cluster.api.apply(&format!("{}---\n{bulk}\n", policy(3))).await?;

    let incoming = cluster.node("bob")?.data().join("pool/tmp");
    let receives = || {
        let mut names = std::fs::read_dir(&incoming).into_iter().flatten().flatten();
        names.any(|entry| entry.file_name().to_string_lossy().starts_with("receive"))
    };
    let dan = cluster.node("dan")?;
    wait_for(SOON, "a stream to node bob is suspended", async || {
        if receives() {
            dan.signal(Signal::STOP);
            if receives() {
                return Ok(Some(()));
            }
            dan.signal(Signal::CONT);
        }
        Ok(None)
    })
    .await?;
    let running = cluster.node("bob")?.grain_processes();
    let bob = cluster.node_mut("bob")?;
    bob.stop().await?;
    bob.start()?;
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    let after =
        wait_for(SOON, "grain book responds", async || Ok(book.add_entry("after").await.ok()));
    assert_eq!(after.await?.epoch, before.epoch);
    assert_eq!(
        cluster.node("bob")?.grain_processes(),
        running,
        "the restart of the daemon has stopped grains"
    );
    cluster.node("dan")?.signal(Signal::CONT);
    cluster.end().await
}
