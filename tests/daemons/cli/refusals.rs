//! Tests commands that must be rejected: each has its exit status and changes nothing. They share one cluster.

use scrap_schema::problem::Exit;
use scrap_tests::cluster::grain::{idle_grain, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

use crate::redact::Level;
use crate::terminal::CliHome;

/// Returns malformed manifests and their names. Each must be rejected as a whole.
fn malformed() -> anyhow::Result<Vec<(String, String)>> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../schema/tests/malformed");
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "yaml" || end == "json") {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            all.push((name, std::fs::read_to_string(&path)?));
        }
    }
    all.sort();
    Ok(all)
}

#[tokio::test]
async fn rejected_commands_have_their_exit_status_and_change_nothing() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let mut terminal = CliHome::new(&cluster, "refusals").await?;
    malformed_manifests_change_nothing(&cluster, &terminal).await?;
    every_refusal_has_its_exit_status(&cluster, &mut terminal).await?;
    cluster.end().await
}

async fn malformed_manifests_change_nothing(
    cluster: &LocalCluster,
    terminal: &CliHome,
) -> anyhow::Result<()> {
    let before = wait_until_unchanged(cluster).await?;
    let manifests = malformed()?;
    assert!(manifests.len() >= 30, "{} manifests", manifests.len());
    let good = idle_grain("good", "standard");
    for (name, text) in &manifests {
        // A valid manifest comes first, which must not be applied either.
        let input = format!("{good}---\n{text}");
        let is_json = text.starts_with('{');
        // An empty text after a valid manifest would be valid, so it is tested alone.
        let input = if is_json || name == "empty-text" { text } else { &input };
        for arguments in [["apply", "-f", "-"], ["diff", "-f", "-"]] {
            let result = terminal.run(&arguments, input)?;
            assert_eq!(result.status, i32::from(Exit::Usage as u8), "{name}: {result:#?}");
            assert!(
                result.stdout.is_empty() && result.stderr.starts_with("error: "),
                "{name}: {result:#?}"
            );
        }
        // Without the check in `scrapctl`, the API rejects the manifest, too.
        let result = terminal.run(&["api", "POST", "/v1/apply", "--data", "-"], input)?;
        assert_ne!(result.status, 0, "{name}: {result:#?}");
    }
    let after = wait_until_unchanged(cluster).await?;
    assert_eq!(after, before, "a rejected manifest changed the state");
    Ok(())
}

/// Returns the index and the hash of the state, once nothing changes it any more.
async fn wait_until_unchanged(cluster: &LocalCluster) -> anyhow::Result<(u64, String)> {
    let mut last = cluster.wait_for_same_state().await?;
    wait_for(SOON, "the state stays the same for 1 s", async || {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let state = cluster.wait_for_same_state().await?;
        let is_unchanged = state == last;
        last = state;
        Ok(is_unchanged.then(|| (last.index, last.hash.clone())))
    })
    .await
}

async fn every_refusal_has_its_exit_status(
    cluster: &LocalCluster,
    t: &mut CliHome,
) -> anyhow::Result<()> {
    let idle = format!("{}  place: {{prefer: ada}}\n", idle_grain("idle", "test"));
    cluster.api.apply(&format!("{}---\n{idle}", policy(1))).await?;
    cluster.wait_for_copies("idle", 1).await?;
    // The number of log entries depends on which node has reported first.
    wait_until_unchanged(cluster).await?;
    let index = cluster.api.grain("idle").await?.metadata.modify_index;
    t.replace(&format!("at index {index},"), "at index [index],");
    let huge = idle_grain("huge", "test").replace("64MiB", "900GiB");
    let other = idle_grain("idle", "standard");
    let failing = idle_grain("failing", "test").replace("[sleep, infinity]", "[/no/such/program]");
    let cases: [(&str, i32, &[&str], &str); 25] = [
        ("no-command", 2, &[], ""),
        ("unknown-command", 2, &["migrat", "idle"], ""),
        ("unknown-option", 2, &["ls", "--colour"], ""),
        ("bad-name", 2, &["info", "Idle!"], ""),
        ("bad-span", 2, &["--timeout", "5", "ls"], ""),
        ("no-file", 1, &["apply", "-f", "/no/such/file.yaml"], ""),
        ("explain-unknown", 2, &["explain", "grain.spec.protct"], ""),
        ("bad-column", 2, &["ls", "--columns", "nmae"], ""),
        ("unknown-grain", 3, &["info", "idel"], ""),
        ("unknown-node", 3, &["node", "info", "dan"], ""),
        ("unknown-policy", 3, &["policy", "info", "test-2"], ""),
        ("unknown-operation", 3, &["op", "attach", "01m7xxqgk6eqss63e6a10qg2n3"], ""),
        ("unknown-orphan", 3, &["orphan", "info", "01m7xxqgk6eqss63e6a10qg2n3.1@ada"], ""),
        ("check-index", 5, &["apply", "-f", "-", "--check-index", "1"], &other),
        ("launch-twice", 5, &["launch", "process", "idle", "--", "sleep", "1"], ""),
        ("policy-in-use", 1, &["policy", "rm", "test"], ""),
        ("node-in-use", 1, &["node", "rm", "ada", "--yes"], ""),
        ("confirm-off-alive", 5, &["node", "confirm-off", "cy", "--yes", "cy"], ""),
        ("confirm-off-other", 2, &["node", "confirm-off", "cy", "--yes", "bob"], ""),
        ("confirm-off-unasked", 1, &["node", "confirm-off", "cy"], ""),
        ("fence-test-without", 5, &["node", "fence-test", "cy"], ""),
        ("unreachable", 6, &["--server", "127.0.0.1:1", "--timeout", "2s", "ls"], ""),
        ("no-place", 7, &["place", "-f", "-"], &huge),
        ("timeout", 124, &["--timeout", "1s", "wait", "grain/idle", "--for", "stopped"], ""),
        ("rm-unasked", 2, &["rm", "idle", "--purge"], ""),
    ];
    let mut mismatches = Vec::new();
    for (name, status, arguments, input) in cases {
        let result = t.compare(Level::Exact, name, arguments, input)?;
        if result.status != status {
            mismatches.push(format!("{name}: {} instead of {status}", result.status));
        }
    }
    assert!(mismatches.is_empty(), "{mismatches:#?}");
    // The program of this grain cannot be started, so the operation does not succeed.
    let arguments = ["apply", "-f", "-", "--progress", "none", "--timeout", "20s"];
    let result = t.run(&arguments, &failing)?;
    assert!([8, 124].contains(&result.status), "{result:#?}");
    Ok(())
}
