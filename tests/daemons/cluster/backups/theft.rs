//! A voter is stolen, and the cluster gets new keys as docs/reference/after-a-theft.md describes.

use std::path::Path;

use anyhow::{Context as _, ensure};
use reqwest::Method;
use scrap_schema::api::TokenMade;
use scrap_tests::cluster::api::{ApiRequest, ClusterApi};
use scrap_tests::cluster::grain::idle_grain;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

use super::{apply_target, assert_fails, back_up, ctl, directory, page, restic, try_ctl};
use crate::members::wait_for_ca_key;
use crate::recover::kill_recovery;

const RECOVER: [&str; 4] = ["recover", "--new-keys", "--confirm", "test"];

async fn set_secret(cluster: &LocalCluster, value: &str) -> anyhow::Result<()> {
    let request = ApiRequest::new(Method::PUT, "/v1/secrets/db").bytes(value);
    ensure!(cluster.api.send(&request).await?.status == 200);
    Ok(())
}

/// Kills the recovery at each of its steps, and completes it. Returns its last output.
async fn replace_keys(cluster: &LocalCluster) -> anyhow::Result<String> {
    let ada = cluster.node("ada")?;
    let read = |data: &Path, name: &str| std::fs::read(data.join(name)).unwrap_or_default();
    for mark in ["new-keys.unfinished", "new-keys", "recover.unfinished"] {
        ensure!(kill_recovery(ada, &RECOVER, move |data| data.join(mark).exists()).await?);
    }
    for name in ["node.key", "ca.pem"] {
        let old = read(&ada.data(), name);
        kill_recovery(ada, &RECOVER, move |data| read(data, name) != old).await?;
    }
    let (has_succeeded, output) = ada.run_to_end(&RECOVER).await?;
    ensure!(has_succeeded, "{output}");
    Ok(output)
}

#[tokio::test]
async fn new_keys_lock_the_thief_out_and_keep_secrets_and_backups() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    apply_target(&cluster, &directory(&old), "").await?;
    set_secret(&cluster, "sesame").await?;
    let spec = "spec:\n  secrets: [db]\n  place: {prefer: ada}\n";
    cluster.api.apply(&idle_grain("wiki", "test").replace("spec:\n", spec)).await?;
    ctl(&cluster, "wait grain/wiki --for running").await?;
    back_up(&cluster, "wiki", "before", "").await?;
    std::fs::rename(&old, &new)?;
    assert_fails(&cluster, "backup now", "scrapctl target init disk").await?;
    std::fs::rename(&new, &old)?;
    let token: TokenMade =
        cluster.api.post("/v1/tokens", &json!({"name": "kim", "role": "admin"})).await?;
    let address = format!("127.0.0.1:{}", cluster.node("ada")?.api);
    let old_client = async || {
        let client = ClusterApi::with_connection_string(Vec::new(), &token.pass)?;
        anyhow::Ok(client.send_to(&address, &ApiRequest::get("/v1/cluster")).await?.status)
    };
    assert_eq!(old_client().await?, 200);
    let mut with_old_key = restic(&cluster, &new).await?;
    wait_for_ca_key(&cluster, "bob").await?;
    for name in ["bob", "ada"] {
        cluster.node_mut(name)?.kill9_with_grains()?;
    }

    let plan = cluster.node("ada")?.run_to_end(&["recover", "--new-keys", "--dry-run"]).await?.1;
    assert!(plan.contains("  secret db\n") && plan.contains("backups on target disk"), "{plan}");
    let output = replace_keys(&cluster).await?;
    cluster.node_mut("ada")?.start()?;
    cluster.api.wait_until_ready(&cluster.node("ada")?.server()).await?;
    assert!(output.contains(ctl(&cluster, "backup key").await?.trim()), "{output}");
    assert_eq!(ctl(&cluster, "token ls -o name").await?.trim(), "");
    assert!(old_client().await.is_err(), "the old client accepts the new certificate");
    let roots =
        |name| anyhow::Ok(std::fs::read_to_string(cluster.node(name)?.data().join("ca.pem"))?);
    assert!(!roots("ada")?.contains(&roots("bob")?), "the stolen CA is still trusted");

    let read_secret = "exec wiki -- sh -c cat\t$SCRAP_SECRETS/db";
    let secret = wait_for(SOON, "wiki runs", async || ctl(&cluster, read_secret).await.map(Some));
    assert_eq!(
        (secret.await?.as_str(), page(&cluster, "wiki").await?.as_str()),
        ("sesame", "before")
    );
    let status = try_ctl(&cluster, "status").await?.1;
    assert!(
        status.contains("replaced: secret db\n") && status.contains("no backups are made"),
        "{status}"
    );
    set_secret(&cluster, "barley").await?;
    ctl(&cluster, &format!("target create new {} --node ada", new.display())).await?;
    let status = try_ctl(&cluster, "status").await?.1;
    for outdated in ["a thief", "no backups are made", "to target disk fail"] {
        assert!(!status.contains(outdated), "{status}");
    }
    let refused = with_old_key.arg("snapshots").output().await.context("cannot run restic")?;
    assert!(String::from_utf8(refused.stderr)?.contains("wrong password"));
    cluster.end().await
}
