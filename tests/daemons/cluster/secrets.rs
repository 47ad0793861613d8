//! Tests of secrets: they exist only where a grain runs that needs them, and the audit log records changes and rejected
//! requests.

use std::path::Path;

use reqwest::Method;
use scrap_schema::api::{AuditView, GrainState};
use scrap_schema::audit::first_broken_entry;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

/// Secret that only one file may contain, which the test itself writes.
const SECRET: &str = "correct horse battery staple";

/// Returns the files below a folder that contain the secret.
fn files_with_secret(folder: &Path) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            found.extend(self::files_with_secret(&entry.path())?);
        } else if kind.is_file() {
            // Files can be removed while the nodes run.
            let Ok(bytes) = std::fs::read(entry.path()) else { continue };
            let mut windows = bytes.windows(SECRET.len());
            if windows.any(|window| window == SECRET.as_bytes()) {
                found.push(entry.path().display().to_string());
            }
        }
    }
    Ok(found)
}

#[tokio::test]
async fn secrets_are_available_to_grains_and_never_on_disk() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(4)).await?;
    let call = |method, path: &str| ApiRequest::new(method, path.to_owned());
    let put = call(Method::PUT, "/v1/secrets/db").bytes(SECRET);
    assert_eq!(cluster.api.send(&put).await?.status, 200);
    // Shows that the search would find an unencrypted secret.
    std::fs::write(cluster.root().join("proof"), SECRET)?;
    assert_eq!(files_with_secret(cluster.root())?.len(), 1);

    // One of four nodes does not vote. It has to request the secrets, because it cannot decrypt them.
    let learner = cluster.nodes_by_raft_role("learner").await?;
    assert_eq!(learner.len(), 1, "{learner:?}");
    let voters = cluster.nodes_by_raft_role("voter").await?;
    for node in learner.into_iter().chain(voters.into_iter().take(1)) {
        let placement = format!("spec:\n  secrets: [db]\n  place: {{prefer: {node}}}\n");
        let name = format!("on-{node}");
        let manifest = idle_grain(&name, "relaxed").replace("spec:\n", &placement);
        cluster.api.apply(&manifest).await?;
        let running = cluster
            .wait_for_grain(&name, "runs", |grain| grain.status.state == GrainState::Running)
            .await?;
        assert_eq!(running.status.node.map(|it| it.to_string()).as_deref(), Some(node.as_str()));
        // A process shows no environment while it executes its program.
        let folder = wait_for(SOON, "the grain shows its environment", async || {
            let processes = cluster.node(&node)?.grain_processes();
            Ok(processes.iter().find_map(|process| process.env_variable("SCRAP_SECRETS")))
        });
        let file = Path::new(&folder.await?).join("db");
        assert_eq!(std::fs::read_to_string(&file)?, SECRET);
        assert!(!file.starts_with(cluster.root()));

        let refused = cluster.api.send(&call(Method::DELETE, "/v1/secrets/db")).await?;
        assert!(refused.status == 409 && refused.body.contains("on-"), "{}", refused.body);
        let stop = format!("/v1/grains/{name}/stop");
        cluster.api.post::<serde_json::Value>(&stop, &serde_json::json!({})).await?;
        wait_for(SOON, "the secret is removed from the node", async || {
            Ok((!file.exists()).then_some(()))
        })
        .await?;
    }
    assert_eq!(
        files_with_secret(cluster.root())?.len(),
        1,
        "{:?}",
        files_with_secret(cluster.root())
    );

    // A client that trusts another CA, such as a machine with an invitation to another cluster.
    let url = format!("https://127.0.0.1:{}/v1/join", cluster.node("ada")?.api);
    assert!(scrap_wire::plain_client().build()?.get(url).send().await.is_err());
    let audit = wait_for(SOON, "the rejected client is in the audit log", async || {
        let audit: AuditView = cluster.api.get("/v1/audit?since=0&limit=1000").await?;
        let reasons = audit.entries.iter().filter_map(|entry| entry.refused.as_deref());
        Ok(reasons
            .into_iter()
            .any(|reason| reason.contains("does not trust this cluster"))
            .then_some(audit))
    });
    let audit = audit.await?;
    assert_eq!(first_broken_entry(&audit.entries), None);
    let entry = |action: &str, refused| {
        audit.entries.iter().any(|it| it.what.contains(action) && it.refused.is_some() == refused)
    };
    assert!(entry("secret db", false) && entry("secret db", true), "{:#?}", audit.entries);
    cluster.end().await
}
