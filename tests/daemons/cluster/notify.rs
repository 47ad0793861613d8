//! Tests notifications with the real ntfy and Mailpit.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use serde_json::Value;
use tokio::process::{Child, Command};

const NODES: [&str; 3] = ["ada", "bob", "cy"];
/// The topic is the password of ntfy.
const TOPIC: &str = "top-secret";

/// Runs `scrapctl`, and returns whether it has succeeded, and its output.
async fn ctl(cluster: &LocalCluster, line: &str) -> anyhow::Result<(bool, String)> {
    let servers = NODES.map(|node| cluster.node(node).map(|it| format!("unix:{}", it.server())));
    let servers = servers.into_iter().collect::<Result<Vec<_>, _>>()?.join(",");
    let mut command = Command::new(program("scrapctl")?);
    command.env("SCRAP_SERVER", servers).env("HOME", cluster.root());
    let output = command.args(line.split(' ')).stdin(Stdio::null()).output().await?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

async fn get(port: u16, path: &str) -> anyhow::Result<String> {
    let client = scrap_wire::plain_client().build()?;
    Ok(client.get(format!("http://127.0.0.1:{port}{path}")).send().await?.text().await?)
}

/// Starts a server, and waits until it answers on this port.
async fn start(program: &str, arguments: &str, port: u16) -> anyhow::Result<Child> {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).stdout(Stdio::null()).stderr(Stdio::null());
    let child = command.kill_on_drop(true).spawn()?;
    wait_for(SOON, &format!("{program} answers"), async || Ok(get(port, "/").await.ok())).await?;
    Ok(child)
}

/// Starts a cluster with the notifier `phone`. Returns it with its ntfy, and the port of that.
async fn cluster_with_ntfy() -> anyhow::Result<(LocalCluster, Child, u16)> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let port = cluster.port()?;
    // The test asks for new messages more often than ntfy allows.
    let unlimited = "--visitor-request-limit-exempt-hosts 127.0.0.1";
    let ntfy =
        start("ntfy", &format!("serve --listen-http 127.0.0.1:{port} {unlimited}"), port).await?;
    let (is_set, output) =
        ctl(&cluster, &format!("notify add phone ntfy http://127.0.0.1:{port}/{TOPIC}")).await?;
    ensure!(is_set, "{output}");
    for node in NODES {
        pushed(port, &format!("test from node {node}")).await?;
    }
    Ok((cluster, ntfy, port))
}

/// Waits for a message with this text, and returns it. There must be only one.
async fn pushed(port: u16, text: &str) -> anyhow::Result<Value> {
    wait_for(4 * SOON, &format!("ntfy has a message with `{text}`"), async || {
        let all = get(port, &format!("/{TOPIC}/json?poll=1")).await?;
        let found: Vec<&str> = all.lines().filter(|line| line.contains(text)).collect();
        ensure!(found.len() <= 1, "{all}");
        Ok(found.first().map(|line| serde_json::from_str(line)).transpose()?)
    })
    .await
}

#[tokio::test]
#[ignore = "needs notify-servers"]
async fn failover_is_reported_by_a_new_leader_and_waits_for_a_server_that_is_off()
-> anyhow::Result<()> {
    let (mut cluster, _ntfy, port) = cluster_with_ntfy().await?;
    let (smtp, inbox) = (cluster.port()?, cluster.port()?);
    let line = format!(
        "notify add ana mail smtp://ana:{TOPIC}@127.0.0.1:{smtp}?tls=none --to ana@example.org"
    );
    let (is_tested, output) = ctl(&cluster, &line).await?;
    ensure!(
        !is_tested && output.contains("ana from cy: no connection to the mail server"),
        "{output}"
    );
    ensure!(ctl(&cluster, "status").await?.1.contains("notifier ana fails: no connection"));
    let first = cluster.leader().await?;
    cluster.create_guestbook(&first, 2).await?;
    pushed(port, "no backups are made").await?;
    cluster.node_mut(&first)?.kill9_with_grains()?;

    let message = pushed(port, "book is back after a failover").await?;
    let text = message["message"].as_str().context("no text")?;
    ensure!(text.contains(&format!("node {first}")) && text.contains("lost"), "{text}");
    let link = message["click"].as_str().context("no link")?;
    ensure!(link.ends_with("/ui/grains/book") && text.ends_with(link), "{message}");
    wait_for(SOON, "the status names the notifier", async || {
        Ok(ctl(&cluster, "status").await?.1.contains("ana fails, and is tried again").then_some(()))
    })
    .await?;

    // The mail is in the outbox when its leader fails, too.
    let second = cluster.leader().await?;
    cluster.node_mut(&first)?.start()?;
    cluster.wait_for_all_nodes().await?;
    cluster.node_mut(&second)?.kill9()?;
    let arguments = format!(
        "--listen 127.0.0.1:{inbox} --smtp 127.0.0.1:{smtp} --disable-version-check --smtp-disable-rdns --smtp-auth-accept-any --smtp-auth-allow-insecure --database {}/mails",
        cluster.root().display()
    );
    let _mailpit = start("mailpit", &arguments, inbox).await?;
    wait_for(SOON, "the mail arrives", async || {
        let mails: Value =
            serde_json::from_str(&get(inbox, "/api/v1/search?query=book+is+running+again").await?)?;
        Ok((mails["messages"][0]["To"][0]["Address"] == "ana@example.org").then_some(()))
    })
    .await?;
    for node in NODES {
        ensure!(!cluster.node(node)?.read_log().contains(TOPIC), "the log of {node} has a token");
    }
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs notify-servers"]
async fn last_voter_reports_the_loss_and_the_return_of_the_majority() -> anyhow::Result<()> {
    let (mut cluster, _ntfy, port) = cluster_with_ntfy().await?;
    cluster.create_guestbook("cy", 2).await?;
    for node in ["ada", "bob"] {
        cluster.node_mut(node)?.kill9()?;
    }
    let message = pushed(port, "Node cy reaches no majority").await?;
    ensure!(
        message["priority"] == 5 && message.to_string().contains("node bob does not answer"),
        "{message}"
    );
    ensure!(message.to_string().contains("It has stopped book"), "{message}");
    cluster.node_mut("ada")?.start()?;
    pushed(port, "Node cy reaches a majority of the voters again").await?;
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs notify-servers"]
async fn pings_continue_with_a_new_leader() -> anyhow::Result<()> {
    let (mut cluster, _ntfy, port) = cluster_with_ntfy().await?;
    let pings = async || anyhow::Ok(get(port, "/alive/json?poll=1").await?.lines().count());
    // ntfy stores each `GET` of this path as a message.
    let line = format!("notify add alive ping http://127.0.0.1:{port}/alive/trigger");
    let (is_tested, output) = ctl(&cluster, &line).await?;
    ensure!(is_tested, "{output}");
    let (is_removed, output) = ctl(&cluster, "secret rm notifier-alive").await?;
    ensure!(!is_removed && output.contains("still used by notifier alive"), "{output}");
    let leader = cluster.leader().await?;
    cluster.node_mut(&leader)?.kill9()?;
    let before = pings().await?;
    ensure!(before >= NODES.len(), "{before}");
    wait_for(
        4 * SOON,
        "the new leader pings",
        async || Ok((pings().await? > before).then_some(())),
    )
    .await?;
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs notify-servers"]
async fn mail_is_encrypted_and_needs_a_trusted_certificate() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let [certificate, key] =
        ["cert", "key"].map(|it| cluster.root().join(it).display().to_string());
    std::fs::write(&certificate, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    // Only this node trusts the certificate.
    cluster.node_mut("cy")?.stop().await?;
    cluster.node_mut("cy")?.start_with_env(&[("SSL_CERT_FILE", &certificate)])?;
    cluster.wait_for_all_nodes().await?;
    for (scheme, mode) in [("smtp", "starttls"), ("smtps", "tls")] {
        let (smtp, inbox) = (cluster.port()?, cluster.port()?);
        let arguments = format!(
            "--listen 127.0.0.1:{inbox} --smtp 127.0.0.1:{smtp} --disable-version-check --smtp-disable-rdns --smtp-auth-accept-any --smtp-require-{mode} --smtp-tls-cert {certificate} --smtp-tls-key {key} --database {key}.{mode}"
        );
        let _mailpit = start("mailpit", &arguments, inbox).await?;
        let line =
            format!("notify add ana mail {scheme}://ana:x@localhost:{smtp} --to ana@example.org");
        let (_, output) = ctl(&cluster, &line).await?;
        let refusal = output.lines().find(|line| line.starts_with("ana from ada"));
        ensure!(refusal.is_some_and(|line| line.contains("certificate")), "{output}");
        ensure!(output.contains("ana from cy: accepted"), "{output}");
        ensure!(get(inbox, "/api/v1/messages").await?.contains("test from node cy"));
    }
    cluster.end().await
}
