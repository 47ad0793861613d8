//! Tests of logs: the output of a grain stays available after it has moved, and that of a daemon after a crash.

use scrap_schema::api::OperationView;
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

/// Waits until the log contains exactly these starts of the guestbook. It writes its number of entries at each one.
async fn wait_for_starts(cluster: &LocalCluster, expected: &[&str]) -> anyhow::Result<()> {
    wait_for(SOON, &format!("the log contains the starts {expected:?}"), async || {
        let log = cluster.api.send(&ApiRequest::get("/v1/grains/book/logs")).await?;
        anyhow::ensure!(log.status == 200, "{log:?}");
        let starts = log.body.lines().filter(|line| line.starts_with("guestbook on "));
        let starts = starts.filter_map(|line| Some(line.rsplit_once(", ")?.1));
        Ok(starts.eq(expected.iter().copied()).then_some(()))
    })
    .await
}

#[tokio::test]
async fn log_contains_output_of_earlier_owners() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    for to in ["bob", "ada"] {
        book.add_entry("hello").await?;
        let operation: OperationView =
            cluster.api.post("/v1/grains/book/migrate", &json!({"to": to})).await?;
        let moved = cluster.api.wait_for_operation(operation.id, SOON).await?;
        assert_eq!(moved.state, OperationState::Succeeded, "{moved:#?}");
    }
    wait_for_starts(&cluster, &["0 entries", "1 entries", "2 entries"]).await?;
    cluster.node_mut("bob")?.kill9()?;
    wait_for_starts(&cluster, &["0 entries", "2 entries"]).await?;
    cluster.end().await
}

#[tokio::test]
async fn log_keeps_the_lines_of_a_service_beside_a_chatty_one() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let script =
        "seq -f 'db | %g' 3; seq -f 'web | %01000g' 8000; echo 'web | last'; exec sleep infinity";
    let command = json!(["sh", "-c", script]).to_string();
    cluster.api.apply(&idle_grain("app", "relaxed").replace("[sleep, infinity]", &command)).await?;
    let log = async |query: &str| {
        let request = ApiRequest::get(format!("/v1/grains/app/logs?{query}"));
        anyhow::Ok(cluster.api.send(&request).await?.body)
    };
    let is_complete = async || Ok((log("tail=1").await? == "web | last\n").then_some(()));
    wait_for(SOON, "the log has the last line", is_complete).await?;
    let all = log("").await?;
    assert!(all.starts_with("db | 1\ndb | 2\ndb | 3\nweb | 0") && all.len() < 6 << 20);
    assert_eq!(log("service=db&tail=2").await?, "db | 2\ndb | 3\n");
    assert_eq!(log("service=web&tail=1").await?, "web | last\n");
    let timed = log("service=db&timestamps=true").await?;
    assert_eq!(timed.matches("Z db | ").count(), 3, "{timed}");
    cluster.end().await
}

#[tokio::test]
async fn log_of_a_daemon_contains_its_previous_run() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    for starts in [1, 2] {
        if starts > 1 {
            let node = cluster.node_mut("ada")?;
            node.kill9()?;
            node.start()?;
        }
        wait_for(SOON, &format!("the log contains {starts} starts"), async || {
            let log = cluster.api.send(&ApiRequest::get("/v1/nodes/ada/logs")).await?.body;
            Ok((log.matches("running node=ada").count() == starts).then_some(()))
        })
        .await?;
    }
    cluster.end().await
}
