//! Keeps the forecasts for the grains of offline nodes current. It calculates on a copy of the state and on a thread of
//! its own, so it delays no lease and no failover.
//!
//! **Never:** run on the `core` runtime. Its blocking threads have real-time priority, too.

use std::time::Duration;

use scrap_decide::explain::forecast::ForecastInput;
use scrap_decide::explain::health::{Outlooks, ViewInput};
use tokio::time::Instant;

use super::LeaderState;
use crate::consensus::Consensus;

/// Shortest pause between two calculations.
const PAUSE: Duration = Duration::from_secs(2);
/// A pause lasts at least this multiple of a calculation, so they take at most a twentieth of one core.
const PAUSE_FACTOR: u32 = 19;

/// Runs until it is dropped. While no node with grains is offline, it wakes only for log entries.
pub(crate) async fn maintain(consensus: Consensus, memory: LeaderState) {
    let mut changes = consensus.changes();
    loop {
        changes.mark_unchanged();
        if consensus.read(|cluster| Outlooks::failed_nodes(cluster).next().is_none()) {
            memory.change(|it| it.outlooks = Outlooks::default());
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        let began = Instant::now();
        let copy = memory.with_view_input(&consensus, |input| {
            let ViewInput { cluster, observed, raft, now, .. } = *input;
            let has_reports = raft.leads && input.unreported_node().is_none();
            has_reports.then(|| (cluster.clone(), observed.clone(), raft.voters.clone(), now))
        });
        let calculation = tokio::task::spawn_blocking(move || {
            let (cluster, observed, voters, now) = &copy?;
            Some(Outlooks::of(ForecastInput { cluster, observed, voters, now: *now }))
        });
        let outlooks = calculation.await.ok().flatten().unwrap_or_default();
        memory.change(|it| it.outlooks = outlooks);
        tokio::time::sleep(PAUSE.max(began.elapsed() * PAUSE_FACTOR)).await;
    }
}
