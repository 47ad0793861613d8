//! Client that constantly writes pages to a test web site, and records the acknowledged pages and the outages. Every
//! page has its own number, so a missing number shows a lost page.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use scrap_schema::time::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::web_site::WebSite;
use crate::cluster::{now, wait_for};

/// Time limit for one write.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two writes.
const PAUSE: Duration = Duration::from_millis(5);

/// Observations of the client so far.
#[derive(Debug, Clone, Default)]
pub struct WriterReport {
    /// Acknowledged pages, with the time of each acknowledgement.
    pub acknowledged: Vec<(u64, Timestamp)>,
    /// Durations of outages, each from the last acknowledgement before a failure to the first one after it.
    pub outages: Vec<Duration>,
    /// Whether the last attempt has failed.
    pub is_failing: bool,
}

impl WriterReport {
    /// Returns the longest time without an acknowledgement.
    #[must_use]
    pub fn longest_outage(&self) -> Duration {
        self.outages.iter().max().copied().unwrap_or_default()
    }

    /// Returns the acknowledged pages that are not in this set.
    #[must_use]
    pub fn missing(&self, pages: &BTreeSet<u64>) -> Vec<(u64, Timestamp)> {
        self.acknowledged.iter().filter(|(page, _)| !pages.contains(page)).copied().collect()
    }
}

/// A client that writes until it is stopped.
pub struct Writer {
    report: Arc<Mutex<WriterReport>>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Starts to write pages, beginning with this number.
    #[must_use]
    pub fn start(site: &WebSite, first: u64) -> Self {
        let report = Arc::new(Mutex::new(WriterReport::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(write(site.clone(), first, report.clone(), stop.clone()));
        Self { report, stop, task }
    }

    /// Returns the observations so far.
    #[must_use]
    pub fn report(&self) -> WriterReport {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until this number of additional pages are acknowledged.
    ///
    /// # Errors
    /// This takes longer than the limit.
    pub async fn wait_for_writes(&self, count: usize, limit: Duration) -> anyhow::Result<()> {
        let target = self.report().acknowledged.len() + count;
        wait_for(limit, &format!("{target} pages are acknowledged"), async || {
            Ok((self.report().acknowledged.len() >= target).then_some(()))
        })
        .await
    }

    /// Waits until a write fails.
    ///
    /// # Errors
    /// This takes longer than the limit.
    pub async fn wait_for_failure(&self, limit: Duration) -> anyhow::Result<()> {
        wait_for(limit, "requests to the grain fail", async || {
            Ok(self.report().is_failing.then_some(()))
        })
        .await
    }

    /// Stops the client and returns its observations.
    ///
    /// # Errors
    /// The client has panicked.
    pub async fn end(self) -> anyhow::Result<WriterReport> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?;
        Ok(self.report.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

/// Writes pages until the client is stopped, and records the results.
async fn write(site: WebSite, first: u64, report: Arc<Mutex<WriterReport>>, stop: Arc<AtomicBool>) {
    let mut last = Instant::now();
    for page in first.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let result = site.write_within(page, TIMEOUT).await;
        {
            let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
            match result {
                Ok(()) => {
                    if report.is_failing {
                        report.outages.push(last.elapsed());
                    }
                    report.is_failing = false;
                    report.acknowledged.push((page, now()));
                    last = Instant::now();
                }
                Err(_) => report.is_failing = true,
            }
        }
        sleep(PAUSE).await;
    }
}
