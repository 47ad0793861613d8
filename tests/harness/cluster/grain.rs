//! Manifests of grains for tests, and their clients.

use std::path::Path;

use anyhow::Context;
use reqwest::Client;
use serde::Deserialize;

use super::{SOON, program};

/// A policy that replicates every second and fails over without a delay.
pub const POLICY: &str = "\
apiVersion: scrap/v1
kind: Policy
metadata:
  name: test
spec:
  replicate: {every: 1s, copies: COPIES, alertAfter: 1h}
  failover: {mode: auto, after: 0s, maxDataLoss: 1h}
";

/// Returns the policy `test` with this number of copies.
#[must_use]
pub fn policy(copies: u32) -> String {
    POLICY.replace("COPIES", &copies.to_string())
}

/// A guestbook: a service with data. Each entry contains the node and the epoch that have stored it.
#[derive(Debug, Clone)]
pub struct Guestbook {
    /// Name of the grain.
    pub name: String,
    /// Port of the grain. It is the same on every node, because the grain runs on only one at a time.
    pub port: u16,
    /// Node that it prefers.
    pub prefer: Option<String>,
    /// Name of its policy.
    pub policy: String,
    http: Client,
}

/// An entry of a guestbook.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct GuestbookEntry {
    /// Number of the entry, from 1.
    pub number: u64,
    /// Text of the client.
    pub text: String,
    /// Node that stored the entry.
    pub node: String,
    /// Epoch in which it was stored.
    pub epoch: String,
}

#[derive(Deserialize)]
struct GuestbookEntries {
    entries: Vec<GuestbookEntry>,
}

impl Guestbook {
    /// Creates a guestbook with the policy `test`.
    ///
    /// # Errors
    /// The HTTP client cannot be created.
    pub fn new(name: &str, port: u16) -> anyhow::Result<Self> {
        // On the loopback interface, a grain that is down refuses or resets a connection at once. A slow response only
        // shows that the machine is busy, so the client waits for it.
        let http = scrap_wire::plain_client().timeout(SOON).pool_max_idle_per_host(0).build()?;
        let (name, policy) = (name.to_owned(), "test".to_owned());
        Ok(Self { name, port, prefer: None, policy, http })
    }

    /// Sets the node that it prefers.
    #[must_use]
    pub fn prefer_node(mut self, node: &str) -> Self {
        self.prefer = Some(node.to_owned());
        self
    }

    /// Returns the manifest of the grain.
    ///
    /// # Errors
    /// The program of the grain was not built.
    pub fn manifest(&self) -> anyhow::Result<String> {
        let placement = match &self.prefer {
            Some(node) => format!("  place: {{prefer: {node}}}\n"),
            None => String::new(),
        };
        Ok(format!(
            "apiVersion: scrap/v1\nkind: Grain\nmetadata:\n  name: {name}\n  labels: {{app: book}}\nspec:\n  \
             command: [{program}]\n  env: {{PORT: \"{port}\"}}\n  \
             resources: {{cpu: 0.1, memory: 64MiB, disk: 16MiB}}\n  health:\n    \
             http: {{port: {port}, path: /healthz}}\n    every: 200ms\n    grace: 20s\n  \
             protect: {policy}\n  stop: {{timeout: 3s}}\n{placement}",
            name = self.name,
            program = program("scrap-guestbook")?.display(),
            port = self.port,
            policy = self.policy,
        ))
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/entries", self.port)
    }

    /// Writes an entry. It is on disk if this succeeds.
    ///
    /// # Errors
    /// The entry was not acknowledged. It can have been written nevertheless.
    pub async fn add_entry(&self, text: &str) -> anyhow::Result<GuestbookEntry> {
        let response = self.http.post(self.url()).body(text.to_owned()).send().await?;
        Ok(response.error_for_status()?.json().await?)
    }

    /// Returns all entries, as a client reads them.
    ///
    /// # Errors
    /// The grain does not answer.
    pub async fn entries(&self) -> anyhow::Result<Vec<GuestbookEntry>> {
        let request = self.http.get(self.url());
        let entries: GuestbookEntries = request.send().await?.error_for_status()?.json().await?;
        Ok(entries.entries)
    }
}

/// Returns the entries in a file of a guestbook. An incomplete last line does not count.
///
/// # Errors
/// The file cannot be read.
pub fn entries_in(path: &Path) -> anyhow::Result<Vec<GuestbookEntry>> {
    let text = std::fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    let complete_lines =
        text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    complete_lines.map(|line| Ok(serde_json::from_slice(line)?)).collect()
}

/// Returns the manifest of a grain that does nothing.
#[must_use]
pub fn idle_grain(name: &str, policy: &str) -> String {
    format!(
        "apiVersion: scrap/v1\nkind: Grain\nmetadata:\n  name: {name}\n  labels: {{app: idle}}\nspec:\n  \
         command: [sleep, infinity]\n  protect: {policy}\n  stop: {{timeout: 1s}}\n  \
         resources: {{cpu: 0.1, memory: 64MiB, disk: 1MiB}}\n"
    )
}

/// Returns the manifest of a grain that does not run. It reserves little, so that a small machine has room for many.
#[must_use]
pub fn stopped_grain(name: &str, policy: &str) -> String {
    let grain =
        idle_grain(name, policy).replace("cpu: 0.1, memory: 64MiB", "cpu: 0.01, memory: 4MiB");
    grain.replace("  protect", "  running: false\n  protect")
}
