//! Encrypted nodes with a real Tang server and with passphrases. `tests/vm/encryption` tests their datasets.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, ensure};
use reqwest::Method;
use scrap_host::runtime::secrets::DiskKeyCache;
use scrap_schema::api::NodeState;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::backups::{ctl, try_ctl};

/// Starts `tangd` for each connection, as its socket unit does. Returns the source, and the switch of the server.
async fn serve_tang(keys: tempfile::TempDir) -> anyhow::Result<(String, Arc<AtomicBool>)> {
    ensure!(Command::new("/usr/libexec/tangd-keygen").arg(keys.path()).status().await?.success());
    let (listener, is_on) =
        (TcpListener::bind("127.0.0.1:0").await?, Arc::new(AtomicBool::new(true)));
    let (source, switch) = (format!("tang=http://{}", listener.local_addr()?), is_on.clone());
    let serve = async move {
        while let Ok((client, _)) = listener.accept().await {
            if is_on.load(Ordering::SeqCst) {
                let client = client.into_std()?;
                client.set_nonblocking(false)?;
                let (mut tangd, client) =
                    (Command::new("/usr/libexec/tangd"), OwnedFd::from(client));
                tangd.arg(keys.path()).stdin(client.try_clone()?).stdout(client).spawn()?;
            }
        }
        anyhow::Ok(())
    };
    tokio::spawn(serve);
    Ok((source, switch))
}

fn reboot(cluster: &mut LocalCluster, name: &str) -> anyhow::Result<()> {
    let node = cluster.node_mut(name)?;
    node.kill9_with_grains()?;
    DiskKeyCache::of(&node.dir.join("run")).remove()?;
    node.start()
}

/// Waits until a command of `scrapctl` on node ada prints a text.
async fn wait_for_text(cluster: &LocalCluster, line: &str, text: &str) -> anyhow::Result<()> {
    wait_for(SOON, &format!("`{line}` prints `{text}`"), async || {
        let output = try_ctl(cluster, line).await?.1;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    })
    .await
}

fn plain_keys(cluster: &LocalCluster, name: &str) -> anyhow::Result<usize> {
    let files = std::fs::read_dir(cluster.node(name)?.data())?;
    let texts = files.filter_map(|file| std::fs::read_to_string(file.ok()?.path()).ok());
    Ok(texts.filter(|text| text.contains("PRIVATE KEY")).count())
}

async fn unlock(cluster: &LocalCluster, name: &str, input: &str) -> anyhow::Result<bool> {
    let (has_succeeded, output) = cluster.node(name)?.run_with_input(&["unlock"], input).await?;
    ensure!(
        output.contains(if has_succeeded { "is unlocked" } else { "does not unlock" }),
        "{output}"
    );
    Ok(has_succeeded)
}

#[tokio::test]
async fn locked_node_is_reported_and_returns_with_tang_or_the_recovery_key() -> anyhow::Result<()> {
    let (source, tang) = serve_tang(tempfile::tempdir()?).await?;
    let setup_options = vec!["--encrypt".to_owned(), source.clone()];
    // A worker gets its recovery slot without the CA key.
    let spec = LocalClusterSpec { worker: Some("bob"), setup_options, ..LocalClusterSpec::new(2) };
    let mut cluster = LocalCluster::start(spec).await?;
    wait_for_text(&cluster, "node info bob", &format!("{source}, recovery key")).await?;
    assert_eq!((plain_keys(&cluster, "ada")?, plain_keys(&cluster, "bob")?), (0, 0));
    let (first_key, second_key) =
        (ctl(&cluster, "backup key").await?, format!("{0}.{0}", "7".repeat(25)));
    let slot = cluster.node("bob")?.data().join("disk-key.recovery");
    let before = std::fs::read(&slot)?;
    let request =
        ApiRequest::new(Method::PUT, "/v1/recovery-key").json(&json!({"key": second_key}));
    assert_eq!(cluster.api.send(&request).await?.status, 204);
    wait_for(SOON, "the slot follows the recovery key", async || {
        Ok((std::fs::read(&slot)? != before).then_some(()))
    })
    .await?;

    tang.store(false, Ordering::SeqCst);
    reboot(&mut cluster, "bob")?;
    wait_for_text(&cluster, "status", "node bob is locked").await?;
    assert!(!unlock(&cluster, "bob", &first_key).await?);
    assert!(unlock(&cluster, "bob", &second_key).await?);
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    wait_for_text(&cluster, "status", "node bob may stay locked after a reboot").await?;

    reboot(&mut cluster, "ada")?;
    wait_for_text(&cluster, "status", &format!("cannot get its disk key from {source}")).await?;
    tang.store(true, Ordering::SeqCst);
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}

#[tokio::test]
async fn existing_node_is_encrypted_and_gets_another_passphrase() -> anyhow::Result<()> {
    const ENCRYPT: [&str; 2] = ["encrypt", "passphrase"];
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(2)).await?;
    let refusal = cluster.node("bob")?.run_with_input(&ENCRYPT, "first passphrase\n").await?.1;
    assert!(refusal.contains("while its daemon runs"), "{refusal}");
    cluster.node_mut("bob")?.stop().await?;
    for (input, expected) in
        [("short\n", "fewer than 12"), ("first passphrase\n", "NOT its grains")]
    {
        assert!(plain_keys(&cluster, "bob")? > 0);
        let output = cluster.node("bob")?.run_with_input(&ENCRYPT, input).await?.1;
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(plain_keys(&cluster, "bob")?, 0);
    cluster.node_mut("bob")?.start()?;
    wait_for_text(&cluster, "status", "node ada has no disk key").await?;

    let changed = cluster.node("bob")?.run_with_input(&ENCRYPT, "second passphrase\r\n").await?;
    assert!(changed.0, "{}", changed.1);
    cluster.node_mut("bob")?.stop().await?;
    let slots = cluster.node("bob")?.data().join("disk-key.json");
    let earlier_slots = std::fs::read(&slots)?;
    let replace = ["encrypt", "--new-key", "passphrase"];
    let replaced = cluster.node("bob")?.run_with_input(&replace, "the third passphrase").await?;
    assert!(replaced.0, "{}", replaced.1);

    // A thief finds the deleted slots on the disk, and knows their passphrase.
    let present_slots = std::fs::read(&slots)?;
    std::fs::write(&slots, earlier_slots)?;
    let opened = cluster.node("bob")?.run_with_input(&["unlock"], "second passphrase").await?.1;
    assert!(opened.contains("this node is unlocked"), "{opened}");
    let refused = cluster.node("bob")?.run_to_end(&["recover", "--show"]).await?.1;
    assert!(refused.contains("node.key`: it is damaged, or its disk key is missing"), "{refused}");
    std::fs::write(&slots, present_slots)?;

    reboot(&mut cluster, "bob")?;
    assert!(!unlock(&cluster, "bob", "second passphrase\n").await?);
    assert!(unlock(&cluster, "bob", "the third passphrase").await?);
    cluster
        .api
        .wait_until_ready(&cluster.node("bob")?.server())
        .await
        .context("bob stays locked")?;
    cluster.end().await
}

/// Runs `scrapd` on node ada, and ends it where it writes a file. The node then loses its unlocked key.
async fn interrupt(cluster: &LocalCluster, arguments: &[&str], file: &str) -> anyhow::Result<()> {
    let ada = cluster.node("ada")?;
    let obstacle = ada.data().join(format!("{file}.new"));
    std::fs::create_dir(&obstacle)?;
    let (has_succeeded, output) = ada.run_to_end(arguments).await?;
    ensure!(!has_succeeded && output.contains(file), "{output}");
    std::fs::remove_dir(obstacle)?;
    Ok(DiskKeyCache::of(&ada.dir.join("run")).remove()?)
}

/// Starts node ada, reads the recovery key, which is derived from the CA key, and stops the node.
async fn read_recovery_key(cluster: &mut LocalCluster) -> anyhow::Result<String> {
    reboot(cluster, "ada")?;
    cluster.api.wait_until_ready(&cluster.node("ada")?.server()).await?;
    let key = ctl(cluster, "backup key").await?;
    cluster.node_mut("ada")?.stop().await?;
    Ok(key)
}

#[tokio::test]
async fn conversion_and_new_key_are_repeated_after_each_interruption() -> anyhow::Result<()> {
    const FILES: [&str; 3] = ["disk-key.json", "node.key", "ca.key"];
    let (source, _tang) = serve_tang(tempfile::tempdir()?).await?;
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let key = read_recovery_key(&mut cluster).await?;
    for (command, blocks_start) in
        [(&["encrypt", &source][..], false), (&["encrypt", "--new-key", &source][..], true)]
    {
        for file in FILES {
            interrupt(&cluster, command, file).await?;
            if blocks_start && file != FILES[0] {
                let refusal = cluster.node("ada")?.run_to_end(&["run"]).await?.1;
                assert!(refusal.contains("repeat `scrapd encrypt --new-key"), "{refusal}");
            }
        }
        let (has_succeeded, output) = cluster.node("ada")?.run_to_end(command).await?;
        assert!(has_succeeded, "{output}");
        assert_eq!(plain_keys(&cluster, "ada")?, 0);
        assert_eq!(read_recovery_key(&mut cluster).await?, key);
    }
    cluster.end().await
}
