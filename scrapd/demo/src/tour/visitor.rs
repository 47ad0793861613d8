//! A client that constantly adds entries to the guestbook and records every response. It uses only the address of the
//! guestbook, not the API of the cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, bail};
use reqwest::Client;
use scrap_host::os::clock;
use scrap_host::os::sync::lock;
use scrap_schema::time::BootTime;
use serde::Deserialize;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::ledger::{Acknowledged, Ledger, ReceivedEntry};

/// Interval between two entries.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Time limit for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two checks in [`Visitor::wait_for`].
const PAUSE: Duration = Duration::from_millis(20);

/// The response with all entries.
#[derive(Deserialize)]
struct GuestbookListing {
    entries: Vec<ReceivedEntry>,
}

/// Adds entries from its start until it is dropped.
pub(super) struct Visitor {
    http: Client,
    url: String,
    ledger: Arc<Mutex<Ledger>>,
    task: JoinHandle<()>,
}

impl Drop for Visitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Visitor {
    /// Starts to add entries. `run` distinguishes their texts from those of other visitors.
    pub(super) fn start(url: String, run: String) -> anyhow::Result<Self> {
        let http = scrap_wire::plain_client().timeout(REQUEST_TIMEOUT).build()?;
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let task = tokio::spawn(add_entries(http.clone(), url.clone(), run, ledger.clone()));
        Ok(Self { http, url, ledger, task })
    }

    /// Returns the responses so far.
    pub(super) fn ledger(&self) -> Ledger {
        lock(&self.ledger).clone()
    }

    /// Waits until the recorded responses satisfy a condition, and returns the time. After `limit`, returns an error
    /// that begins with `problem`.
    pub(super) async fn wait_for(
        &self,
        problem: &str,
        limit: Duration,
        is_met: impl Fn(&Ledger) -> bool,
    ) -> anyhow::Result<BootTime> {
        let end = Instant::now() + limit;
        while !is_met(&lock(&self.ledger)) {
            if Instant::now() >= end {
                bail!("{problem}: timed out after {} s", limit.as_secs());
            }
            sleep(PAUSE).await;
        }
        Ok(clock::boot_time())
    }

    /// Waits until `more` further entries are acknowledged, and returns the time.
    pub(super) async fn wait_for_answers(
        &self,
        more: usize,
        limit: Duration,
    ) -> anyhow::Result<BootTime> {
        let wanted = lock(&self.ledger).acknowledged.len() + more;
        self.wait_for("the guestbook does not respond", limit, |ledger| {
            ledger.acknowledged.len() >= wanted
        })
        .await
    }

    /// Returns all entries in the guestbook.
    pub(super) async fn list_entries(&self) -> anyhow::Result<Vec<ReceivedEntry>> {
        let response = self.http.get(format!("{}/entries", self.url)).send().await;
        let response = response.and_then(reqwest::Response::error_for_status);
        let listing: GuestbookListing =
            response.context("cannot read the guestbook")?.json().await?;
        Ok(listing.entries)
    }
}

/// Adds numbered entries forever, and records the responses in the ledger.
async fn add_entries(http: Client, url: String, run: String, ledger: Arc<Mutex<Ledger>>) {
    let mut ticks = interval(REQUEST_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 1..=u64::MAX {
        ticks.tick().await;
        let sent = clock::wall();
        let text = format!("tour {run}, line {number}");
        let Some((entry, bytes)) = add_entry(&http, &url, text).await else { continue };
        let mut ledger = lock(&ledger);
        let (answered, at) = (clock::wall(), clock::boot_time());
        ledger.acknowledged.push(Acknowledged { entry, sent, answered, at, bytes });
    }
}

/// Adds an entry. Returns it with its size in the file of the guestbook, or `None` if it was not acknowledged.
async fn add_entry(http: &Client, url: &str, text: String) -> Option<(ReceivedEntry, u64)> {
    let response = http.post(format!("{url}/entries")).body(text).send().await.ok()?;
    if response.status().as_u16() != 201 {
        return None;
    }
    let bytes = response.bytes().await.ok()?;
    let entry = serde_json::from_slice(&bytes).ok()?;
    // The file contains the response and a line end.
    Some((entry, u64::try_from(bytes.len()).unwrap_or(u64::MAX).saturating_add(1)))
}
