//! Runs three members of etcd with its default settings, to compare writes with.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scrap_tests::cluster::{LocalCluster, NAMES, SOON, wait_for};
use serde_json::{Value, json};

/// A member, which is killed when this is dropped.
struct Member {
    process: Child,
    url: String,
}

impl Drop for Member {
    fn drop(&mut self) {
        // Fails only if the process has already ended.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A cluster of etcd, and a client of its JSON API. Neither clients nor members use TLS.
pub(crate) struct Etcd {
    members: Vec<Member>,
    http: reqwest::Client,
}

/// Returns the program that `make bench` has unpacked, or else its name, and its version. `None`: there is none.
pub(crate) fn find() -> Option<(PathBuf, String)> {
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/etcd/usr/bin/etcd");
    let program = if unpacked.exists() { unpacked } else { "etcd".into() };
    let output = Command::new(&program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Some((program, text.lines().next()?.split_whitespace().last()?.to_owned()))
}

impl Etcd {
    /// Starts the members with ports and folders of `beside`, so that both clusters use the same disk.
    pub(crate) fn start(program: &Path, beside: &mut LocalCluster) -> anyhow::Result<Self> {
        let mut url = || anyhow::Ok(format!("http://127.0.0.1:{}", beside.port()?));
        let urls = NAMES.iter().take(3).map(|name| Ok((name, url()?, url()?)));
        let urls = urls.collect::<anyhow::Result<Vec<_>>>()?;
        let peers: Vec<_> = urls.iter().map(|(name, _, peer)| format!("{name}={peer}")).collect();
        let mut members = Vec::new();
        for (name, url, peer) in urls {
            let process = Command::new(program)
                .args(["--name", name, "--data-dir", &format!("etcd-{name}")])
                .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &peers.join(",")])
                .current_dir(beside.root())
                .stderr(Stdio::null())
                .spawn();
            members.push(Member { process: process.context("cannot start etcd")?, url });
        }
        Ok(Self { members, http: scrap_wire::plain_client().build()? })
    }

    /// Returns the addresses of the leader and of a follower, once there is a leader.
    pub(crate) async fn leader_and_follower(&self) -> anyhow::Result<[String; 2]> {
        wait_for(SOON, "etcd has a leader", async || {
            let (mut leader, mut follower) = (None, None);
            for Member { url, .. } in &self.members {
                let status = self.http.post(format!("{url}/v3/maintenance/status")).body("{}");
                let Ok(status) = status.send().await else { return Ok(None) };
                let status: Value = status.json().await?;
                match status["leader"].as_str() {
                    Some(id) if status["header"]["member_id"] == id => leader = Some(url.clone()),
                    Some(_) => follower = Some(url.clone()),
                    None => return Ok(None),
                }
            }
            Ok(leader.zip(follower).map(Into::into))
        })
        .await
    }

    /// Stores a value, and returns when a majority has it on disk.
    pub(crate) async fn put(&self, url: &str, key: &str, value: &Value) -> anyhow::Result<()> {
        let body =
            json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value.to_string())});
        let response = self.http.post(format!("{url}/v3/kv/put")).json(&body).send().await?;
        let (status, text) = (response.status(), response.text().await?);
        ensure!(status.is_success(), "etcd answered {status}: {text}");
        Ok(())
    }
}
