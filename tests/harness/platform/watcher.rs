//! Client that sends a request every 20 ms, whether the earlier ones were answered or not. The time between two answers
//! therefore does not depend on the timeout of a single request.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::web_site::WebSite;

/// Interval between two requests.
const EVERY: Duration = Duration::from_millis(20);

/// Sends requests until it is dropped.
pub struct Watcher {
    answers: Arc<Mutex<Vec<Instant>>>,
    task: JoinHandle<()>,
}

impl Watcher {
    /// Starts to send requests.
    #[must_use]
    pub fn start(site: &WebSite) -> Self {
        let answers = Arc::default();
        let task = tokio::spawn(watch(site.clone(), Arc::clone(&answers)));
        Self { answers, task }
    }

    /// Returns the time of the first answer, if there was one.
    #[must_use]
    pub fn first_answer(&self) -> Option<Instant> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner).first().copied()
    }

    /// Returns the longest time without an answer that ended after this moment.
    #[must_use]
    pub fn longest_pause(&self, since: Instant) -> Duration {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let pairs = answers.iter().zip(answers.iter().skip(1));
        let pauses = pairs.filter(|(_, to)| **to > since).map(|(from, to)| *to - *from);
        pauses.max().unwrap_or_default()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Requests the front page at every interval, and records the time of each answer.
async fn watch(site: WebSite, answers: Arc<Mutex<Vec<Instant>>>) {
    let mut visits = JoinSet::new();
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (site, answers) = (site.clone(), Arc::clone(&answers));
        visits.spawn(async move {
            if site.front_page().await.is_ok() {
                answers.lock().unwrap_or_else(PoisonError::into_inner).push(Instant::now());
            }
        });
        while visits.try_join_next().is_some() {}
    }
}
