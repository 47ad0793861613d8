//! Client that writes to a guestbook all the time, and records the acknowledged entries and the outages.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use scrap_schema::time::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::grain::{Guestbook, GuestbookEntry};
use super::{now, wait_for};

/// Pause between two writes.
const PAUSE: Duration = Duration::from_millis(5);

/// Observations of the client so far.
#[derive(Debug, Clone, Default)]
pub struct WriterReport {
    /// Acknowledged entries, with the time of each acknowledgement.
    pub acknowledged: Vec<(GuestbookEntry, Timestamp)>,
    /// Durations of outages, each from the last acknowledgement before a failure to the first one after it.
    pub outages: Vec<Duration>,
    /// For each outage, the time from the end of its first failed request to the start of its last one. The grain was
    /// down for at least this long, however busy the machine was.
    pub refusals: Vec<Duration>,
    /// Whether the last attempt has failed.
    pub is_failing: bool,
}

impl WriterReport {
    /// Returns the longest time without an acknowledgement.
    #[must_use]
    pub fn longest_outage(&self) -> Duration {
        self.outages.iter().max().copied().unwrap_or_default()
    }

    /// Returns the acknowledged entries that are not in this list.
    #[must_use]
    pub fn missing<'a>(
        &'a self,
        entries: &[GuestbookEntry],
    ) -> Vec<&'a (GuestbookEntry, Timestamp)> {
        let present: BTreeSet<&str> = entries.iter().map(|entry| entry.text.as_str()).collect();
        self.acknowledged
            .iter()
            .filter(|(entry, _)| !present.contains(entry.text.as_str()))
            .collect()
    }
}

/// A client that writes until it is stopped.
pub struct Writer {
    report: Arc<Mutex<WriterReport>>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Starts to write.
    #[must_use]
    pub fn start(book: &Guestbook) -> Self {
        let report = Arc::new(Mutex::new(WriterReport::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(write(book.clone(), report.clone(), stop.clone()));
        Self { report, stop, task }
    }

    /// Returns the observations so far.
    #[must_use]
    pub fn report(&self) -> WriterReport {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until this number of additional writes are acknowledged.
    ///
    /// # Errors
    /// This takes longer than the limit.
    pub async fn wait_for_writes(&self, count: usize, limit: Duration) -> anyhow::Result<()> {
        let target = self.report().acknowledged.len() + count;
        let condition = format!("{target} writes are acknowledged");
        wait_for(limit, &condition, async || {
            Ok((self.report().acknowledged.len() >= target).then_some(()))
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
        let report = self.report.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(report)
    }
}

/// Writes entries until the client is stopped, and records the results.
async fn write(book: Guestbook, report: Arc<Mutex<WriterReport>>, stop: Arc<AtomicBool>) {
    let mut last = Instant::now();
    let (mut first_failure, mut last_failure) = (last, last);
    for number in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let began = Instant::now();
        let result = book.add_entry(&format!("write {number}")).await;
        {
            let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
            match result {
                Ok(entry) => {
                    if report.is_failing {
                        report.outages.push(last.elapsed());
                        report.refusals.push(last_failure.saturating_duration_since(first_failure));
                    }
                    report.is_failing = false;
                    report.acknowledged.push((entry, now()));
                    last = Instant::now();
                }
                Err(_) => {
                    if !report.is_failing {
                        first_failure = Instant::now();
                    }
                    (report.is_failing, last_failure) = (true, began);
                }
            }
        }
        sleep(PAUSE).await;
    }
}
