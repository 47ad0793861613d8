//! Two zones with a slow link between them: ada and ben are in one, cleo is in the other.

use anyhow::Context;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, LabSpec, SERVERS, SOON, template};

use crate::launch;

fn node(name: &str, zone: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: scrap/v1, kind: Node, metadata: {{name: {name}, labels: {{zone: {zone}}}}}, spec: {{{spec}}}}}\n---\n"
    )
}

/// Returns a metric of the streams from ben to cleo.
async fn metric(lab: &Lab, name: &str) -> anyhow::Result<f64> {
    let text = lab.api.send_to(SERVERS[1], &ApiRequest::get("/metrics")).await?.body;
    let prefix = format!("scrap_stream_{name}{{peer=\"cleo\"}} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
    Ok(value.with_context(|| format!("no `{prefix}` in\n{text}"))?.parse()?)
}

/// Runs a command in the grain, and waits until cleo has a snapshot with its writes.
async fn write_and_copy(lab: &Lab, name: &str, command: &str) -> anyhow::Result<()> {
    lab.ctl(&["exec", "web", "--", "sh", "-ec", command]).await?;
    lab.ctl(&["snapshot", "web", name]).await?;
    let list =
        format!("zfs list -H -t snapshot -o name -r {}", lab.dataset_of("cleo", "web").await?);
    wait_for(3 * SOON, &format!("cleo has snapshot {name}"), async || {
        Ok(lab.sh("cleo", &list).await?.contains(name).then_some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn streams_over_a_slow_link_cost_no_lease() -> anyhow::Result<()> {
    let file = template::build(WebServer::Busybox, &[]).await?;
    let lab = Lab::start(LabSpec::default().option("--size", "2G")).await?;
    let nodes = [("ada", "home"), ("ben", "home"), ("cleo", "away")];
    let nodes = nodes.map(|(name, zone)| node(name, zone, "")).concat();
    lab.apply(&format!("{nodes}{NETWORK}---\n{}", policy(1))).await?;
    lab.run_command(&["slow", "cleo", "300kbit"]).await?;

    // The template and the first copy cross the link.
    lab.import(WebServer::Busybox, &file).await?;
    launch(&lab, &WebSite::new("web", WebServer::Busybox, 73)?.prefer_node("ben"), 1).await?;
    write_and_copy(&lab, "random", "head -c 1000000 /dev/urandom >/srv/random").await?;
    // Without compression, this takes a quarter of an hour.
    write_and_copy(
        &lab,
        "text",
        "for n in $(seq 8); do yes a line of text | head -c 4000000 >/srv/text$n; done",
    )
    .await?;
    eprintln!("compression has saved {} bytes", metric(&lab, "saved_bytes_total").await?);
    let events = lab.ctl(&["events"]).await?;
    assert!(!events.contains("unresponsive"), "{events}");
    assert!(metric(&lab, "limited_seconds_total").await? == 0.0);

    // The limit of a zone also applies to a node that does not state it.
    lab.run_command(&["mend"]).await?;
    lab.apply(&node("ada", "home", "streams: {maxZoneRate: 200KiB}")).await?;
    write_and_copy(&lab, "limited", "head -c 1000000 /dev/urandom >/srv/limited").await?;
    assert!(metric(&lab, "limited_seconds_total").await? > 0.0);
    lab.wait_for_output(&["status"], "zone home has 2 of 3 voters").await?;
    lab.end().await
}
