//! Opens the data of the demo cluster, and uses the commands, fields and routes of the first release on it.

use anyhow::{Context, anyhow, ensure};
use serde_json::Value;

use crate::FailureReport;
use crate::archives;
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
    ("content of a snapshot", "scrapctl restore notes first", ""),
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

/// Manifests with the keys of the first release.
const MANIFESTS: &str = r#"
apiVersion: scrap/v1
kind: Policy
metadata: {name: mine}
spec:
  replicate: {every: 2s, copies: 1, alertAfter: 30s}
  failover: {mode: auto, after: 5s, maxDataLoss: 1m}
  snapshots: {keep-last: 4, keep-hourly: 2, keep-daily: 1}
---
apiVersion: scrap/v1
kind: Grain
metadata: {name: web, labels: {app: web}}
spec:
  template: process
  command: [scrap-guestbook]
  env: {PORT: "27301"}
  secrets: [pw]
  resources: {cpu: 0.1, memory: 64MiB, disk: 64MiB}
  health: {tcp: {port: 27301}, every: 2s, grace: 20s}
  protect: mine
  place: {prefer: ada, apartFrom: [{app: other}]}
  stop: {timeout: 5s}
"#;

/// Commands in the order in which they run, with their exit status.
const COMMANDS: &[(i32, &str)] = &[
    (1, "scrapctl diff -f old.yaml"),
    (0, "scrapctl apply -f old.yaml"),
    (0, "scrapctl diff -f old.yaml"),
    (
        0,
        "scrapctl launch process other --health-port 27303 --memory 64MiB --protect mine \
         --env PORT=27303 --label x=y -- scrap-guestbook",
    ),
    (0, "scrapctl place web --explain"),
    (0, "scrapctl migrate web --dry-run"),
    (0, "scrapctl migrate web"),
    (0, "scrapctl snapshot web s1"),
    (0, "scrapctl restore web s1"),
    (0, "scrapctl clone web copy --snapshot s1 --env PORT=27304"),
    (0, "scrapctl restart web"),
    (0, "scrapctl stop web"),
    (0, "scrapctl start web"),
    (0, "scrapctl logs web"),
    (0, "scrapctl rm other --yes"),
    (0, "scrapctl undelete other"),
    (0, "scrapctl node drain ben"),
    (0, "scrapctl node undrain ben"),
    (0, "scrapctl node cordon ben"),
    (0, "scrapctl node uncordon ben"),
    (0, "scrapctl cluster disarm --for 5m"),
    (0, "scrapctl cluster arm"),
    (0, "scrapctl audit --verify"),
    (0, "scrapctl template ls"),
    (0, "scrapctl network ls"),
    (0, "scrapctl context ls"),
    (0, "scrapctl get grain web -o yaml"),
    (0, "scrapctl ls -o csv"),
    (1, "scrapctl policy rm mine"),
    (2, "scrapctl rm web --purge"),
    (3, "scrapctl info nothing"),
    (5, "scrapctl launch process web -- sleep 1"),
];

/// Fields that scripts read: a command with `-o json`, and JSON pointers into its output.
const FIELDS: &[(&str, &str)] = &[
    (
        "scrapctl -o json ls -l app=old",
        "/0/metadata/name /0/metadata/id /0/metadata/created /0/spec/template /0/spec/command/0 \
         /0/spec/running /0/status/state /0/status/node /0/status/epoch /0/status/lagMs \
         /0/status/copies/0/node /0/status/copies/0/lagMs /0/status/copies/0/reachable \
         /0/status/usage/cpu /0/status/usage/memory /0/status/usage/disk /0/status/usage/restarts",
    ),
    (
        "scrapctl -o json info web",
        "/apiVersion /kind /metadata/name /metadata/labels/app /metadata/modifyIndex \
         /spec/protect /spec/resources/memory /spec/health/tcp/port /status/state /status/node \
         /status/started /status/conditions/0/type /status/conditions/0/status \
         /status/conditions/0/reason /status/conditions/0/message /status/snapshots/0/name \
         /status/snapshots/0/created",
    ),
    (
        "scrapctl -o json node ls",
        "/0/metadata/name /0/metadata/labels/zone /0/spec/cordoned /0/status/state /0/status/role \
         /0/status/raft /0/status/addresses/api /0/status/facts/version /0/status/facts/memory \
         /0/status/usage/cpu /0/status/usage/memory /0/status/usage/disk /0/status/pool/state \
         /0/status/reserved/memory /0/status/draining /0/status/grains /0/status/copies",
    ),
    (
        "scrapctl -o json op ls",
        "/0/id /0/kind /0/target /0/state /0/phases/0/phase /0/phases/0/tookMs /0/cancellable \
         /0/created /0/finished /0/summary/message",
    ),
    (
        "scrapctl -o json events",
        "/events/0/index /events/0/at /events/0/topic /events/0/severity /events/0/message /index \
         /oldest",
    ),
    (
        "scrapctl -o json status",
        "/name /health /reasons /leader /voters/0 /nodes /nodesOnline /grains /grainsRunning \
         /grainsWanted /worstLagMs /worstLagGrain /waiting /orphans /lease/fencedAfterMs",
    ),
    (
        "scrapctl -o json cluster",
        "/leader /voters /answering /needed /members/0/name /members/0/raft",
    ),
    (
        "scrapctl -o json policy ls",
        "/0/metadata/name /0/spec/replicate/copies /0/spec/failover/mode",
    ),
    ("scrapctl -o json orphan ls", "/0/id /0/grainName /0/node /0/epoch /0/newer /0/used /0/kept"),
    ("scrapctl -o json secret ls", "/0/name /0/by /0/set /0/grains"),
    ("scrapctl -o json token ls", "/0/name /0/role /0/created /0/until"),
    ("scrapctl -o json audit", "/0/index /0/at /0/by /0/what /0/chain"),
    (
        "scrapctl -o json place web",
        "/nodes/0/node /nodes/0/score /nodes/0/reasons /nodes/0/current",
    ),
    (
        "scrapctl -o json diff -f old.yaml",
        "/changed /index /items/0/kind /items/0/name /items/0/action",
    ),
    ("scrapctl -o json context show", "/context /origin /servers/0"),
];

#[tokio::test]
async fn data_commands_fields_and_routes_still_work() -> anyhow::Result<()> {
    let demo = RunningDemo::unpack().await?;
    let mut report = FailureReport::default();
    for node in ["ada", "ben", "cleo"] {
        demo.home
            .check_command(&mut report, &format!("scrapd check-config ../{node}/scrapd.toml"), 0)
            .await;
    }
    if report.check("start of a cluster with its data", demo.start().await).is_some() {
        use_cluster(&demo, &mut report).await?;
    }
    report.end().map_err(|error| anyhow!("{error}\n{}", demo.logs()))
}

async fn use_cluster(demo: &RunningDemo, report: &mut FailureReport) -> anyhow::Result<()> {
    let home = &demo.home;
    for (feature, line, text) in DATA {
        home.check_output(report, feature, line, text).await;
    }
    std::fs::write(home.dir.join("old.yaml"), MANIFESTS)?;
    for (status, line) in COMMANDS {
        home.check_command(report, line, *status).await;
    }
    for (line, pointers) in FIELDS {
        let output = home.run(line, 0).await;
        let value = output.and_then(|text| Ok(serde_json::from_str::<Value>(&text)?));
        let Some(value) = report.check(&format!("`{line}`"), value) else { continue };
        for pointer in pointers.split_whitespace().filter(|it| value.pointer(it).is_none()) {
            report.add(format!("`{line}`: no field `{pointer}`"));
        }
    }
    let routes = routes()?;
    ensure!(routes.len() > 15, "only {} routes were found", routes.len());
    for route in routes {
        home.check_command(report, &format!("scrapctl api GET {route}"), 0).await;
    }
    Ok(())
}

/// Returns the routes that can be read without the name of an object.
fn routes() -> anyhow::Result<Vec<String>> {
    let files = archives::interface()?;
    let api: Value = serde_json::from_str(&files["schema/openapi.json"])?;
    let paths = api["paths"].as_object().context("the API has no paths")?;
    // `/v1/login` needs an identity provider.
    let routes = paths.iter().filter(|(path, methods)| {
        methods.get("get").is_some() && !path.contains('{') && *path != "/v1/login"
    });
    Ok(routes.map(|(path, _)| path.clone()).collect())
}
