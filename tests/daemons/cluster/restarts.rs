//! Tests what the cluster reports after a node, its daemon or its lease was interrupted.

use anyhow::Context as _;
use rustix::process::Signal;
use scrap_schema::api::{EventsView, GrainState, GrainStatus, GrainView, NodeState, OperationView};
use scrap_tests::cluster::grain::{idle_grain, policy};
use scrap_tests::cluster::node::NodeUnderTest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, wait_for};

/// Starts a cluster whose grain `idle` runs on node ada and has no copies, so that it stays there.
async fn with_grain(nodes: usize) -> anyhow::Result<LocalCluster> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(nodes)).await?;
    let grain = format!("{}  place: {{prefer: ada}}\n", idle_grain("idle", "test"));
    cluster.api.apply(&format!("{}---\n{grain}", policy(0))).await?;
    cluster.wait_for_grain("idle", "runs", |it| it.status.state == GrainState::Running).await?;
    Ok(cluster)
}

/// Lets the next daemon of a node find that the previous one ran in another boot of the machine.
pub(crate) fn change_boot(node: &NodeUnderTest) -> anyhow::Result<()> {
    let path = node.data().join("restarts.json");
    let mut stored: serde_json::Value = serde_json::from_slice(&std::fs::read(&path)?)?;
    stored["boot"] = "earlier".into();
    Ok(std::fs::write(path, stored.to_string())?)
}

/// Waits for an event about node ada with this end. Returns the messages of all events about it after a log index.
async fn wait_for_event(
    cluster: &LocalCluster,
    after: u64,
    end: &str,
) -> anyhow::Result<Vec<String>> {
    wait_for(SOON, end, async || {
        let view: EventsView = cluster.api.get("/v1/events?topic=node&limit=200").await?;
        let new = view.events.into_iter().filter(|it| it.index > after);
        let messages: Vec<_> =
            new.map(|it| it.message).filter(|it| it.starts_with("node ada")).collect();
        Ok(messages.iter().any(|message| message.ends_with(end)).then_some(messages))
    })
    .await
}

async fn wait_for_restarts(cluster: &LocalCluster, count: u32) -> anyhow::Result<GrainStatus> {
    let has_count = |grain: &GrainView| {
        grain.status.state == GrainState::Running
            && grain.status.usage.is_some_and(|used| used.restarts == count)
    };
    Ok(cluster.wait_for_grain("idle", &format!("has {count} restarts"), has_count).await?.status)
}

#[tokio::test]
async fn node_reports_why_its_daemon_has_started() -> anyhow::Result<()> {
    let mut cluster = with_grain(1).await?;
    for (has_booted, is_clean, restarts, cause) in [
        (false, true, 0, "its daemon restarted"),
        (true, false, 1, "its machine lost power or crashed"),
        (false, false, 1, "its daemon restarted after it had failed or was killed"),
        (true, true, 2, "its machine rebooted"),
    ] {
        let (index, began) = (cluster.api.cluster().await?.index, now());
        let ada = cluster.node_mut("ada")?;
        if is_clean {
            ada.stop().await?;
        }
        if has_booted {
            ada.kill9_with_grains()?;
            change_boot(ada)?;
        }
        ada.kill9()?;
        ada.start()?;
        let events = wait_for_event(&cluster, index, cause).await?;
        let causes: Vec<_> = events.iter().filter(|it| it.starts_with("node ada: its")).collect();
        assert_eq!(causes, [&format!("node ada: {cause}")]);
        let status = wait_for_restarts(&cluster, restarts).await?;
        if has_booted {
            let restart = status.last_node_restart.context("no restart is reported")?;
            assert!(restart.why == cause && restart.at > began, "{restart:?}");
        }
        let stored = cluster.node("ada")?.data().join("restarts.json");
        wait_for(SOON, "the node has stored this run", async || {
            let text = std::fs::read_to_string(&stored)?;
            let has_count = restarts == 0 || text.contains(&format!("\"count\":{restarts}"));
            Ok((has_count && text.contains("\"has_ended\":false")).then_some(()))
        })
        .await?;
    }
    let ada = cluster.node_mut("ada")?;
    std::fs::write(ada.dir.join("run/shutdown"), "")?;
    ada.stop().await?;
    ada.start()?;
    let restart = wait_for_restarts(&cluster, 3).await?.last_node_restart;
    assert!(restart.is_some_and(|it| it.why == "it was stopped together with the daemon"));
    let restart: OperationView =
        cluster.api.post("/v1/grains/idle/restart", &serde_json::json!({})).await?;
    cluster.api.wait_for_operation(restart.id, SOON).await?;
    assert_eq!(wait_for_restarts(&cluster, 0).await?.last_node_restart, None);
    cluster.end().await
}

#[tokio::test]
async fn lost_lease_is_not_reported_as_a_restart_of_the_daemon() -> anyhow::Result<()> {
    let cluster = with_grain(3).await?;
    let (index, ada) = (cluster.api.cluster().await?.index, cluster.node("ada")?);
    ada.signal(Signal::STOP);
    wait_for(SOON, "the keeper has ended the grain", async || {
        Ok(ada.grain_processes().is_empty().then_some(()))
    })
    .await?;
    ada.signal(Signal::CONT);
    cluster.wait_for_node_state("ada", NodeState::Online).await?;
    wait_for_event(&cluster, index, "it had lost its lease while its daemon kept running").await?;
    let events = wait_for_event(&cluster, index, "were stopped and are started again").await?;
    assert!(!events.iter().any(|it| it.contains("restarted")), "{events:?}");
    // With these short timeouts, a busy machine can lose the lease once more.
    let is_restarted = |grain: &GrainView| grain.status.usage.is_some_and(|it| it.restarts > 0);
    let grain = cluster.wait_for_grain("idle", "was restarted", is_restarted).await?;
    let restart = grain.status.last_node_restart;
    assert_eq!(restart.context("no restart is reported")?.why, "its node had lost its lease");
    cluster.end().await
}

#[tokio::test]
async fn daemon_logs_start_crash_and_stop_of_a_grain() -> anyhow::Result<()> {
    let cluster = with_grain(1).await?;
    let ada = cluster.node("ada")?;
    let wait_for_line = async |words: &[&str]| {
        let is_it = |line: &str| line.contains("idle") && words.iter().all(|it| line.contains(it));
        wait_for(SOON, &words.join(" "), async || {
            Ok(ada.read_log().lines().any(is_it).then_some(()))
        })
        .await
    };
    wait_for_line(&["INFO", "grain started"]).await?;
    let keepers = ada.keepers();
    let programs = ada.grain_processes().into_iter().filter(|it| !keepers.contains(it));
    programs.for_each(|program| program.signal(Signal::KILL));
    wait_for_line(&["WARN", "has ended and is restarted", "signal 9"]).await?;
    let stop: OperationView =
        cluster.api.post("/v1/grains/idle/stop", &serde_json::json!({})).await?;
    cluster.api.wait_for_operation(stop.id, SOON).await?;
    wait_for_line(&["INFO", "grain stopped", "it should not run"]).await?;
    cluster.end().await
}
