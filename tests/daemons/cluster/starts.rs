//! Tests of grains that cannot run: the operation that starts them fails with the reason.

use anyhow::Context;
use reqwest::Method;
use scrap_schema::api::{EventsView, GrainState, GrainView, OperationView};
use scrap_schema::codes::EventCode;
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Code;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

/// Applies the manifest of a grain, and waits for the end of the operation that starts it.
async fn apply(cluster: &LocalCluster, manifest: &str) -> anyhow::Result<OperationView> {
    let applied = cluster.api.apply(manifest).await?;
    let operation = applied.items.first().and_then(|item| item.operation);
    let operation = operation.context("no operation starts the grain")?;
    cluster.api.wait_for_operation(operation, SOON).await
}

#[tokio::test]
async fn operation_fails_when_the_grain_cannot_run() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    // This program belongs to no grain. It accepts connections, as a health check requires.
    let other = tokio::net::TcpListener::bind(("127.0.0.1", cluster.port()?)).await?;
    let port = other.local_addr()?.port();
    let health = format!("health: {{tcp: {{port: {port}}}, every: 200ms, grace: 1s}}\n  protect:");
    let sleep = "[sleep, infinity]";
    for (name, part, replacement, reason) in [
        ("missing", sleep, "[/no/such/program]", "/no/such/program"),
        ("ending", sleep, "[sh, -c, 'echo broken; exit 3']", "(exit status 3)"),
        ("huge", "4MiB", "900GiB", "no node can take it"),
        ("silent", "protect:", health.as_str(), "another program on the node uses this port"),
    ] {
        let manifest = idle_grain(name, "standard").replace(part, replacement);
        let operation = apply(&cluster, &manifest).await?;
        assert_eq!(operation.state, OperationState::Failed, "{name}: {operation:#?}");
        let summary = &operation.summary;
        assert!(summary.message.contains(reason) && summary.hint.is_some(), "{name}: {summary:#?}");
        assert_eq!(summary.code, (name == "huge").then_some(Code::NoPlacement), "{name}");
        assert_ne!(cluster.api.grain(name).await?.status.state, GrainState::Running, "{name}");
    }
    cluster.end().await
}

#[tokio::test]
async fn grain_is_unhealthy_if_its_program_cannot_be_executed() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    for (name, program) in [("missing", "/no/such/program"), ("text", "/etc/passwd")] {
        apply(&cluster, &idle_grain(name, "standard").replace("sleep, infinity", program)).await?;
        let is_unhealthy = |grain: &GrainView| grain.status.state == GrainState::Unhealthy;
        let grain = cluster.wait_for_grain(name, "is unhealthy", is_unhealthy).await?;
        let conditions = grain.status.conditions;
        let failed =
            conditions.iter().find(|condition| condition.reason.to_string() == "StartFailed");
        assert!(failed.is_some_and(|it| it.message.contains(program)), "{conditions:#?}");
    }
    cluster.end().await
}

#[tokio::test]
async fn grain_starts_after_its_missing_program_was_copied_into_it() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let manifest = idle_grain("web", "standard").replace("[sleep, infinity]", "[./serve]");
    assert_eq!(apply(&cluster, &manifest).await?.state, OperationState::Failed);
    let upload = ApiRequest::new(Method::POST, "/v1/grains/web/upload?path=/serve");
    let copied = cluster.api.send(&upload.file("#!/bin/sh\nexec sleep 1000\n", 0o755)).await?;
    assert_eq!(copied.status, 204, "{copied:?}");
    cluster.wait_for_grain("web", "runs", |web| web.status.state == GrainState::Running).await?;
    cluster.end().await
}

/// The change restarts the grain, so its client has to learn whether it runs again.
#[tokio::test]
async fn operation_fails_when_the_grain_does_not_run_after_a_change() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let good = idle_grain("web", "standard");
    let bad = good.replace("[sleep, infinity]", "[sh, -c, exit 3]");
    for (manifest, expected) in [
        (&good, OperationState::Succeeded),
        (&bad, OperationState::Failed),
        (&bad, OperationState::Failed),
        (&good, OperationState::Succeeded),
    ] {
        let operation = apply(&cluster, manifest).await?;
        assert_eq!(operation.state, expected, "{operation:#?}");
    }
    let again = cluster.api.apply(&good).await?;
    assert_eq!(again.items.first().and_then(|item| item.operation), None, "{again:#?}");
    cluster.end().await
}

/// The exits from before the request must not end the operation, and the pause after them must not delay it.
#[tokio::test]
async fn repaired_program_runs_after_a_requested_start() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let needed = cluster.root().join("needed");
    let script = format!("while test -e {}; do sleep 0.1; done; exit 3", needed.display());
    let manifest = idle_grain("web", "standard")
        .replace("[sleep, infinity]", &format!("[sh, -c, '{script}']"));
    let start = async || {
        let begun: OperationView = cluster.api.post("/v1/grains/web/start", &json!({})).await?;
        cluster.api.wait_for_operation(begun.id, SOON).await
    };
    let created = apply(&cluster, &manifest).await?;
    assert_eq!(created.state, OperationState::Failed, "{created:#?}");
    std::fs::write(&needed, "")?;
    let started = start().await?;
    assert_eq!(started.state, OperationState::Succeeded, "{started:#?}");
    for by_manifest in [false, true] {
        std::fs::remove_file(&needed)?;
        let is_known = |message: &str| message.contains("ends again and again");
        cluster
            .wait_for_grain("web", "ends again and again", |web| {
                web.status.conditions.iter().any(|condition| is_known(&condition.message))
            })
            .await?;
        std::fs::write(&needed, "")?;
        let repaired =
            if by_manifest { apply(&cluster, &manifest).await? } else { start().await? };
        assert_eq!(repaired.state, OperationState::Succeeded, "{repaired:#?}");
    }
    cluster.end().await
}

#[tokio::test]
async fn single_crash_is_an_event() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let crash = cluster.root().join("crash");
    let script = format!("until rm {}; do sleep 0.1; done 2>/dev/null; exit 3", crash.display());
    let manifest = idle_grain("web", "standard")
        .replace("[sleep, infinity]", &format!("[sh, -c, '{script}']"));
    assert_eq!(apply(&cluster, &manifest).await?.state, OperationState::Succeeded);
    std::fs::write(&crash, "")?;
    let (event, all) = wait_for(SOON, "the event of the crash", async || {
        let view: EventsView = cluster.api.get("/v1/events").await?;
        let found = view.events.iter().find(|it| it.code == Some(EventCode::GrainCrashed));
        Ok(found.cloned().map(|event| (event, view.events)))
    })
    .await?;
    assert_eq!(event.subject.as_deref(), Some("grains/web"));
    assert_eq!(event.values.exit.as_deref(), Some("exit status 3"));
    assert_eq!(event.hint.as_deref(), Some("scrapctl logs web"));
    assert!(all.iter().all(|event| event.code.is_some()), "{all:#?}");
    cluster.end().await
}
