//! Grains that store every entry before they acknowledge it. Each has a client that writes all the time and records the
//! acknowledgements. Every entry has a number of its own, so the data shows what was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};
use reqwest::Client;
use scrap_schema::api::FailoverView;
use scrap_schema::time::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::cluster::{ChaosCluster, boot_ms};
use crate::cluster::{now, wait_for};

/// Interval at which the reported failover is read. Two failovers of one grain are never closer to each other.
const FAILOVER_INTERVAL: Duration = Duration::from_secs(1);
/// Entries that the client of a quiet grain writes at the beginning.
const QUIET_ENTRIES: u64 = 5;

/// Returns the policy of these grains, with this number of copies and this replication interval.
#[must_use]
pub fn policy(copies: usize, every: &str) -> String {
    format!(
        "apiVersion: scrap/v1\nkind: Policy\nmetadata: {{name: chaos}}\nspec:\n  \
         replicate: {{every: {every}, copies: {copies}, alertAfter: 1h}}\n  \
         failover: {{mode: auto, after: 0s, maxDataLoss: 1h}}\n  \
         snapshots: {{keep-last: 4, keep-hourly: 2, keep-daily: 1}}\n"
    )
}

/// An acknowledged entry.
#[derive(Debug, Clone)]
pub struct Ack {
    /// Number of the entry.
    pub serial: u64,
    /// Time of the request, on both clocks.
    pub requested: (u64, Timestamp),
    /// Time of the acknowledgement, on both clocks.
    pub acked: (u64, Timestamp),
    /// Node that stored the entry.
    pub node: String,
    /// Epoch in which it was stored.
    pub epoch: u64,
}

/// A grain and its client.
pub struct LedgerGrain {
    /// Name of the grain.
    pub name: String,
    port: u16,
    /// Whether its data stays unchanged after the first entries.
    pub quiet: bool,
    cluster: Arc<ChaosCluster>,
    http: Client,
    serial: AtomicU64,
    acks: Mutex<Vec<Ack>>,
    failovers: Mutex<BTreeMap<u64, FailoverView>>,
    stop: AtomicBool,
}

/// Parses the line of an entry, such as `w 17 ada 3 12345`.
fn entry(line: &str) -> Option<(u64, String, u64)> {
    let mut words = line.split(' ');
    let mut next = || words.next();
    if next()? != "w" {
        return None;
    }
    let serial = next()?.parse().ok()?;
    let node = next()?.to_owned();
    Some((serial, node, next()?.parse().ok()?))
}

/// Returns the numbers of all entries in the data. An incomplete last line was not acknowledged.
#[must_use]
pub fn serials(text: &str) -> BTreeSet<u64> {
    let complete_lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    complete_lines.filter_map(|line| Some(entry(line.trim_end())?.0)).collect()
}

/// Returns the lines whose epoch is older than that of an earlier line. Either two instances have written at once, or
/// data was combined that does not belong together.
#[must_use]
pub fn disorder(text: &str) -> Vec<String> {
    let (mut newest, mut found) = (0, Vec::new());
    for line in text.lines() {
        let epoch = line.split(' ').rev().nth(1).and_then(|word| word.parse().ok());
        let Some(epoch) = epoch else { continue };
        if epoch < newest {
            found.push(format!("entry `{line}` follows an entry of epoch {newest}"));
        }
        newest = newest.max(epoch);
    }
    found
}

impl LedgerGrain {
    /// Creates a ledger that uses this port on every node.
    ///
    /// # Errors
    /// The HTTP client cannot be created.
    pub fn new(
        cluster: &Arc<ChaosCluster>,
        name: &str,
        port: u16,
        quiet: bool,
    ) -> anyhow::Result<Arc<Self>> {
        let http = scrap_wire::plain_client()
            .timeout(cluster.timeouts.client_timeout)
            .pool_max_idle_per_host(0);
        Ok(Arc::new(Self {
            name: name.to_owned(),
            port,
            quiet,
            cluster: Arc::clone(cluster),
            http: http.build()?,
            serial: AtomicU64::new(0),
            acks: Mutex::default(),
            failovers: Mutex::default(),
            stop: AtomicBool::new(false),
        }))
    }

    /// Returns the manifest of the grain, with the node that it prefers.
    ///
    /// # Errors
    /// The program of the grain was not built.
    pub fn manifest(&self, prefer: &str) -> anyhow::Result<String> {
        let placement = format!("  place: {{prefer: {prefer}}}\n");
        Ok(format!(
            "apiVersion: scrap/v1\nkind: Grain\nmetadata:\n  name: {name}\n  labels: {{app: ledger}}\nspec:\n  \
             command: [{program}]\n  env: {{PORT: \"{port}\", TRACE: {traces}, MOMENT: \"{moment}\"{quiet}}}\n  \
             resources: {{cpu: 0.1, memory: 32MiB, disk: 32MiB}}\n  health:\n    \
             http: {{port: {port}, path: /}}\n    every: {beat}\n    grace: {grace}\n  \
             protect: chaos\n  stop: {{timeout: 3s}}\n{placement}",
            name = self.name,
            program = self.cluster.environment.ledger()?.display(),
            beat = self.cluster.timeouts.health_interval,
            grace = self.cluster.timeouts.grace,
            moment = self.cluster.timeouts.moment_ms,
            port = self.port,
            quiet = if self.quiet { ", QUIET: \"1\"" } else { "" },
            traces = self.cluster.environment.traces().display(),
        ))
    }

    fn url(&self, node: &str, path: &str) -> String {
        let server = self.cluster.server(node);
        let host = server.rsplit_once(':').map_or(server.as_str(), |(host, _)| host);
        format!("http://{host}:{}{path}", self.port)
    }

    /// Returns all acknowledged entries.
    #[must_use]
    pub fn acks(&self) -> Vec<Ack> {
        self.acks.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the number of entries that were acknowledged so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        let acks = self.acks.lock().unwrap_or_else(PoisonError::into_inner);
        u64::try_from(acks.len()).unwrap_or_default()
    }

    /// Returns the reported failovers, by the epoch that began with them.
    #[must_use]
    pub fn failovers(&self) -> BTreeMap<u64, FailoverView> {
        self.failovers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Starts to write, with this pause between two entries, and to read the reported failovers.
    #[must_use]
    pub fn start(self: &Arc<Self>, pause: Duration) -> Vec<JoinHandle<()>> {
        let (writer, reader) = (Arc::clone(self), Arc::clone(self));
        let writes = tokio::spawn(async move { writer.write_all(pause).await });
        let reads = tokio::spawn(async move { reader.read_failovers().await });
        vec![writes, reads]
    }

    /// Ends both tasks.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn write_all(&self, pause: Duration) {
        let writes_on = || !self.quiet || self.count() < QUIET_ENTRIES;
        let mut at = 0;
        while !self.stop.load(Ordering::Relaxed) && writes_on() {
            let Some(node) = self.cluster.nodes.get(at % self.cluster.nodes.len()) else { return };
            if self.write(node).await.is_err() {
                at += 1;
            }
            sleep(pause).await;
        }
    }

    /// Writes an entry at a node and records the acknowledgement.
    async fn write(&self, node: &str) -> anyhow::Result<()> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let requested_at = (boot_ms(), now());
        let request = self.http.post(self.url(node, &format!("/write/{serial}")));
        let text = request.send().await?.error_for_status()?.text().await?;
        let acked = (boot_ms(), now());
        let (acknowledged, node, epoch) =
            entry(text.trim_end()).context("cannot parse the response of the ledger")?;
        if acknowledged != serial {
            bail!("sent entry {serial}, but entry {acknowledged} was acknowledged");
        }
        let ack = Ack { serial, requested: requested_at, acked, node, epoch };
        self.acks.lock().unwrap_or_else(PoisonError::into_inner).push(ack);
        Ok(())
    }

    async fn read_failovers(&self) {
        while !self.stop.load(Ordering::Relaxed) {
            self.read_failover().await;
            sleep(FAILOVER_INTERVAL).await;
        }
    }

    /// Reads the last reported failover once.
    pub async fn read_failover(&self) {
        if let Ok(grain) = self.cluster.api.grain(&self.name).await
            && let Some(failover) = grain.status.last_failover
        {
            let mut failovers = self.failovers.lock().unwrap_or_else(PoisonError::into_inner);
            failovers.insert(failover.epoch.0, failover);
        }
    }

    /// Returns the data of the grain, as its clients read it.
    ///
    /// # Errors
    /// No node answers.
    pub async fn all(&self) -> anyhow::Result<String> {
        let mut last = None;
        for node in &self.cluster.nodes {
            let request = self.http.get(self.url(node, "/all")).timeout(Duration::from_secs(20));
            match request.send().await.and_then(reqwest::Response::error_for_status) {
                Ok(response) => return Ok(response.text().await?),
                Err(error) => last = Some(error),
            }
        }
        Err(last.context("the cluster has no nodes")?.into())
    }

    /// Returns the numbers of the entries in all orphans of the grain. A node that has just returned may still be
    /// creating its orphan, so this waits until the lost entries are among them, or until the limit.
    ///
    /// # Errors
    /// An orphan cannot be read.
    pub async fn entries_in_orphans(
        &self,
        lost: &BTreeSet<u64>,
        limit: Duration,
    ) -> anyhow::Result<BTreeSet<u64>> {
        let mut last = Ok(BTreeSet::new());
        let all = wait_for(limit, "the lost entries are in orphans", async || {
            last = self.read_orphans().await;
            let all = last.as_ref().is_ok_and(|found| lost.is_subset(found));
            Ok(all.then_some(()))
        });
        // The orphans that exist are checked, even if entries are missing.
        let _ = all.await;
        last
    }

    /// Returns the numbers of the entries in all orphans of the grain.
    async fn read_orphans(&self) -> anyhow::Result<BTreeSet<u64>> {
        let mut found = BTreeSet::new();
        for orphan in self.cluster.api.orphans().await? {
            if orphan.grain_name.as_ref().is_none_or(|name| name.as_str() != self.name) {
                continue;
            }
            let node = orphan.node.as_str();
            let lab = &self.cluster.environment;
            let mounted = lab
                .exec(node, &["scrapctl", "orphan", "mount", &orphan.id])
                .await?
                .into_stdout()?;
            let path = mounted.trim().strip_prefix(&format!("{node}:")).map(ToOwned::to_owned);
            let path = path.with_context(|| format!("no path in the output: {mounted}"))?;
            let file = Path::new(&path).join("ledger").display().to_string();
            found.extend(serials(&lab.exec(node, &["cat", &file]).await?.into_stdout()?));
            lab.exec(node, &["scrapctl", "orphan", "unmount", &orphan.id]).await?.into_stdout()?;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: &str = "w 1 ada 1 100\nb ada 1 110\nw 3 ada 1 120\nw 4 ben 2 200\nw 5 be";

    #[test]
    fn parser_reads_entries_and_skips_torn_one() {
        assert_eq!(serials(DATA), BTreeSet::from([1, 3, 4]));
        assert_eq!(entry("w 4 ben 2 200"), Some((4, "ben".to_owned(), 2)));
        assert_eq!(entry("b ben 2 200"), None);
    }

    #[test]
    fn old_epoch_after_new_one_is_out_of_order() {
        assert_eq!(disorder(DATA), Vec::<String>::new());
        assert_eq!(disorder(&format!("{DATA}\nb ada 1 300\n")).len(), 1);
    }
}
