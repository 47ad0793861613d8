//! Tests the maintenance of a grain.

use scrap_schema::command::Command;
use scrap_schema::id::BootId;
use serde_json::{Value, json};

use super::lab::Lab;

const PATH: &str = "/v1/grains/web/maintenance";

/// Registers the only node with the version of this daemon.
pub(crate) async fn register(lab: &Lab) {
    let daemon = &lab.nodes[0].daemon;
    let (node, addresses) = (daemon.me, daemon.addresses.clone());
    let mut facts = daemon.consensus.read(|cluster| cluster.nodes[&node].facts.clone());
    facts.version = env!("CARGO_PKG_VERSION").to_owned();
    let (boot, seal, again, seen) = (BootId(lab.index()), None, false, None);
    lab.propose(Command::RegisterNode { node, boot, addresses, facts, seal, again, seen }).await;
}

/// Returns how many minutes the maintenance lasts, rounded up.
fn minutes_left(grain: &Value) -> Option<u64> {
    Some(grain["status"]["maintenance"]["leftMs"].as_u64()?.div_ceil(60_000))
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_has_a_time_limit_and_can_be_ended() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    register(&lab).await;
    let by_default = lab.send("POST", PATH, &[], "").await.ok(200).json();
    assert_eq!(minutes_left(&by_default), Some(60), "{by_default}");
    let extended = lab.post(PATH, r#"{"for":"24h"}"#).await.ok(200).json();
    assert_eq!(minutes_left(&extended), Some(24 * 60), "{extended}");
    let cluster = lab.get("/v1/cluster").await.ok(200).json();
    let notices = cluster["notices"].to_string();
    assert!(notices.contains("grain web is in maintenance until"), "{cluster}");
    let ended = lab.post(PATH, r#"{"end":true}"#).await.ok(200).json();
    assert_eq!(ended["status"]["maintenance"], json!(null), "{ended}");
}
