//! Kills or suspends the leader during an operation.

use rustix::process::Signal;
use scrap_schema::api::{ApplyView, EventsView, GrainState, GrainView, NodeState, OperationView};
use scrap_schema::operation::OperationState;
use scrap_schema::timing::Preset;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{idle_grain, policy};
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

#[tokio::test]
async fn apply_takes_effect_once_when_leader_fails() -> anyhow::Result<()> {
    const GRAINS: usize = 24;
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let names: Vec<String> = (0..GRAINS).map(|number| format!("idle-{number:02}")).collect();
    let grains: Vec<String> = names.iter().map(|name| idle_grain(name, "test")).collect();
    let request = ApiRequest::apply(&format!("{}---\n{}", policy(1), grains.join("---\n")));
    let leader = cluster.leader().await?;
    let server = cluster.node(&leader)?.server();

    // The first attempt can remain without an answer.
    let (api, first) = (cluster.api.clone(), request.clone());
    let attempt = tokio::spawn(async move { api.send_to(&server, &first).await });
    let created_count = wait_for(SOON, "the first grain is created", async || {
        let grains: Vec<GrainView> = cluster.api.get("/v1/grains?stale=true").await?;
        Ok((!grains.is_empty()).then_some(grains.len()))
    })
    .await?;
    cluster.node_mut(&leader)?.kill9_with_grains()?;
    let answered = attempt.await?.is_ok();
    eprintln!(
        "the leader was killed after it had created {created_count} grains, request answered: {answered}"
    );

    // The same request with the same key must not have a second effect.
    let repeated: ApplyView = cluster.api.send(&request).await?.json()?;
    assert!(!repeated.items.is_empty());
    cluster.node_mut(&leader)?.start()?;
    cluster.wait_for_all_nodes().await?;
    let all = wait_for(SOON, "every grain runs", async || {
        let grains: Vec<GrainView> = cluster.api.get("/v1/grains").await?;
        let running =
            grains.iter().filter(|grain| grain.status.state == GrainState::Running).count();
        Ok((running == GRAINS).then_some(grains))
    })
    .await?;
    let mut created: Vec<String> =
        all.iter().map(|grain| grain.metadata.name.to_string()).collect();
    created.sort();
    assert_eq!(created, names);
    let operations: Vec<OperationView> = cluster.api.get("/v1/operations?limit=1000").await?;
    let creates = operations.iter().filter(|operation| operation.kind == "create").count();
    assert_eq!(creates, GRAINS, "a repeated request has created grains again");
    cluster.end().await
}

#[tokio::test]
async fn migration_ends_when_leader_fails_and_repeated_request_returns_it() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(5)).await?;
    let leader = cluster.leader().await?;
    // Only the leader fails, neither the source nor the target.
    let others: Vec<String> =
        cluster.nodes.iter().map(|node| node.name.clone()).filter(|name| *name != leader).collect();
    let [from, to, ..] = others.as_slice() else { anyhow::bail!("too few nodes") };
    let book = cluster.create_guestbook(from, 2).await?;
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(50, SOON).await?;

    let request = ApiRequest::post("/v1/grains/book/migrate", &json!({"to": to}));
    let requested: OperationView = cluster.api.send(&request).await?.json()?;
    cluster.node_mut(&leader)?.kill9_with_grains()?;
    let repeated: OperationView = cluster.api.send(&request).await?.json()?;
    assert_eq!(repeated.id, requested.id, "the repeated request has started another operation");
    let ended = cluster.api.wait_for_operation(requested.id, SOON).await?;
    eprintln!("{}: {}", ended.state, ended.summary.message);
    writer.wait_for_writes(50, SOON).await?;
    let report = writer.end().await?;
    let entries = book.entries().await?;
    assert!(report.missing(&entries).is_empty(), "{:?}", report.missing(&entries));
    let epochs = crate::migrate::epochs(&entries)?;
    let last_node = epochs.last().map(|(_, node)| node.clone());
    let expected_node = match ended.state {
        OperationState::Succeeded => to,
        OperationState::Failed | OperationState::Cancelled => from,
        OperationState::Running => anyhow::bail!("the migration has not ended"),
    };
    assert_eq!(last_node.as_ref(), Some(expected_node));
    let operations: Vec<OperationView> = cluster.api.get("/v1/operations").await?;
    let migrations = operations.iter().filter(|operation| operation.kind == "migrate").count();
    assert_eq!(migrations, 1);
    watch.end()?;
    cluster.node_mut(&leader)?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}

/// Renewals that were sent to the hanging leader must not delay the renewals to the next one.
#[tokio::test]
async fn hanging_leader_causes_no_other_suspicion() -> anyhow::Result<()> {
    let spec = LocalClusterSpec::new(5).timing(Preset::Calm.timing());
    let cluster = LocalCluster::start(spec).await?;
    let leader = cluster.leader().await?;
    cluster.node(&leader)?.signal(Signal::STOP);
    cluster.wait_for_node_state(&leader, NodeState::Suspect).await?;
    let events: EventsView = cluster.api.get("/v1/events?topic=node&limit=200").await?;
    let suspicions = events.events.iter().filter(|event| event.message.contains("is unresponsive"));
    let suspicions: Vec<&str> = suspicions.map(|event| event.message.as_str()).collect();
    assert!(suspicions.iter().all(|it| it.contains(&format!("node {leader} "))), "{suspicions:?}");
    cluster.node(&leader)?.signal(Signal::CONT);
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}
