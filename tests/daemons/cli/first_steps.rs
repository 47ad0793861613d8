//! Tests the commands of a new cluster: a network and a backup without manifests, and `doctor`.

use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};
use serde_json::Value;

use crate::terminal::CliHome;

/// Runs a command that must end with this status, and returns all its output.
pub(crate) fn run(home: &CliHome, line: &str, input: &str, status: i32) -> anyhow::Result<String> {
    let result = home.run(&line.split(' ').collect::<Vec<_>>(), input)?;
    anyhow::ensure!(result.status == status, "{line}: {result:#?}");
    Ok(result.stdout + &result.stderr)
}

#[tokio::test]
async fn first_network_and_backup_need_no_manifest() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let home = CliHome::new(&cluster, "session").await?;
    let network = "network create lan 10.9.0.20-10.9.0.29 --exclude 10.9.0.21";
    assert!(run(&home, network, "", 0)?.contains("created"));
    assert!(run(&home, network, "", 0)?.contains("unchanged"));
    assert!(run(&home, "network create lan 10.9.1.0/28", "", 2)?.contains("exists already"));
    assert!(run(&home, "network ls", "", 0)?.contains("10.9.0.20-10.9.0.29"));
    run(&home, "network rm lan --yes", "", 0)?;

    run(&home, "launch process web -- sleep 600", "", 0)?;
    let disk = cluster.root().join("disk");
    std::fs::create_dir(&disk)?;
    run(&home, &format!("target create disk {}/scrap", disk.display()), "", 0)?;
    assert_eq!(run(&home, "backup ls -o name", "", 0)?, "web\n");
    cluster.end().await
}

#[tokio::test]
async fn doctor_finds_a_dead_node_without_a_leader_and_reports_no_secret() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let home = CliHome::new(&cluster, "session").await?;
    run(&home, "secret set db --from -", "hush-secret\n", 0)?;
    let launch = "launch process web --secret db -e KEY=hush-variable --label a=hush-label";
    run(&home, &format!("{launch} -- env A=hush-argument sleep 600"), "", 0)?;
    let show = ["exec", "web", "--", "sh", "-c", "cat $SCRAP_SECRETS/db"];
    assert_eq!(home.run(&show, "")?.stdout, "hush-secret");

    let healthy = run(&home, "doctor -o csv", "", 0)?;
    assert!(healthy.contains("ada,ok,ports,") && healthy.contains("bob,warning,zfs,"), "{healthy}");
    let bundle = run(&home, "doctor --bundle -", "", 0)?;
    assert!(!bundle.contains("hush-") && !bundle.contains("scrap1/"), "{bundle}");
    let bundle: Value = serde_json::from_str(&bundle)?;
    assert_eq!(bundle["grains"][0]["name"], "web");
    assert!(bundle["logs"]["bob"].to_string().contains("running node=bob"), "{bundle:#}");
    assert!(bundle.as_object().into_iter().flatten().all(|(_, part)| part.get("error").is_none()));
    let existing = home.file("report.json", "precious")?;
    run(&home, "doctor --bundle report.json", "", 1)?;
    assert_eq!(std::fs::read_to_string(existing)?, "precious");

    // Of two nodes, only the first one votes.
    cluster.node_mut("ada")?.kill9()?;
    let broken = run(&home, "doctor -o csv", "", 1)?;
    assert!(
        broken.contains("ada,failed,daemon,") && broken.contains("bob,failed,ports,"),
        "{broken}"
    );
    cluster.node_mut("ada")?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}
