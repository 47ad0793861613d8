//! Opens the data of the demo cluster, and adds a node.

use anyhow::{anyhow, ensure};
use scrap_schema::api::StateHash;
use scrap_tests::cluster::{SOON, wait_for};

use crate::FailureReport;
use crate::demo::RunningDemo;

/// Data of the cluster: what they are, a command that needs them, and a part of its output.
const DATA: &[(&str, &str, &str)] = &[
    ("running grain", "scrapctl wait grain/guestbook --for healthy --timeout 60s", ""),
    ("running grain", "scrapctl wait grain/notes --for healthy --timeout 60s", ""),
    ("stopped grain", "scrapctl wait grain/idle --for stopped --timeout 60s", ""),
    ("files", "scrapctl exec notes -- cat page", "kept"),
    (
        "files after a failover",
        "scrapctl exec guestbook -- tail -n 1 entries.jsonl",
        "\"number\":164,",
    ),
    ("labels", "scrapctl ls -l app=old -o name", "idle"),
    ("policies", "scrapctl policy ls -o name", "demo"),
    ("secrets", "scrapctl secret ls -o name", "pw"),
    ("tokens", "scrapctl token ls -o name", "old"),
    ("snapshots", "scrapctl info notes", "first"),
    ("orphans", "scrapctl orphan ls -o name", "01mab5ajx1ewtrkgattr210hh2.2@ben"),
    ("operations", "scrapctl op ls -o json", "grain guestbook moved from ada to ben"),
    ("events", "scrapctl events --topic failover -o json", "grain guestbook: ben -> cleo"),
    ("audit log", "scrapctl audit -o json", "create token old with role viewer"),
    ("hash chain of the audit log", "scrapctl audit --verify", ""),
    ("copies", "scrapctl wait grain/notes --for replicated --timeout 60s", ""),
    ("file to restore", "scrapctl exec notes -- rm page", ""),
    ("content of a snapshot", "scrapctl restore notes first --yes", ""),
    ("restored files", "scrapctl exec notes -- cat page", "kept"),
    (
        "difference of an orphan",
        "scrapctl orphan diff 01mab5ajx1ewtrkgattr210hh2.2@ben",
        "entries.jsonl",
    ),
    (
        "content of an orphan",
        "scrapctl orphan fork 01mab5ajx1ewtrkgattr210hh2.2@ben forked --env PORT=27302 --start",
        "",
    ),
    ("files of an orphan", "scrapctl exec forked -- head -n 1 entries.jsonl", "\"number\":1,"),
];

const NODES: [&str; 3] = ["ada", "ben", "cleo"];

#[tokio::test]
async fn data_opens_and_is_equal_on_old_and_new_nodes() -> anyhow::Result<()> {
    let demo = RunningDemo::unpack().await?;
    let mut report = FailureReport::default();
    for node in NODES {
        let line = format!("scrapd check-config ../{node}/scrapd.toml");
        demo.home.check_output(&mut report, "configuration", &line, "").await;
    }
    if report.check("start of a cluster with its data", demo.start().await).is_some() {
        for (feature, line, text) in DATA {
            demo.home.check_output(&mut report, feature, line, text).await;
        }
        report.check("a new node", demo.add_node("dora").await);
        report.check("equal states", compare_states(&demo, "dora").await);
    }
    report.end().map_err(|error| anyhow!("{error}\n{}", demo.logs()))
}

/// In the archive, only cleo has applied the last three entries of the log.
async fn compare_states(demo: &RunningDemo, new_node: &str) -> anyhow::Result<()> {
    let read = async |node: &str, query: &str| {
        let line = format!("scrapctl api GET /v1/cluster/hash{query}");
        anyhow::Ok(serde_json::from_str::<StateHash>(&demo.home_at(node).run(&line).await?)?)
    };
    let online = format!("scrapctl wait node/{new_node} --for online --timeout 60s");
    demo.home.run(&online).await?;
    let expected = read(new_node, "").await?;
    for node in NODES {
        let query = format!("?index={}", expected.index);
        let applied = async || read(node, &query).await.map(Some);
        let found = wait_for(SOON, "the node has applied the same entry", applied).await?;
        ensure!(found.hash == expected.hash, "{node} has another state than {new_node}");
    }
    Ok(())
}
