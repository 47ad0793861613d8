//! Adds the measured usage to its history, and stores the history each hour and when the daemon ends.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use scrap_host::os::clock;
use scrap_schema::node::NodeUsage;
use scrap_schema::unit::Span;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::MEASURE_EVERY;
use crate::data_dir::write_whole;
use crate::local::LocalNode;
use crate::logging::{BoxError, chain};

/// Name of the file in the data folder.
pub(crate) const FILE: &str = "usage.json";
const STORE_EVERY: Span = Span::from_secs(3_600);

/// Continues the history of the previous daemon until `ends` is cancelled.
pub async fn record_usage(local: Arc<LocalNode>, data_dir: PathBuf, ends: CancellationToken) {
    let stored = tokio::fs::read(data_dir.join(FILE)).await;
    match stored.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(history) => local.agent.with(|state| state.usage_history = history),
        Err(error) if error.kind() == ErrorKind::NotFound => (),
        Err(error) => warn!(%error, "cannot read the history of the usage"),
    }
    let (interval, mut stored_at) = (Duration::from_millis(MEASURE_EVERY.ms()), clock::boot_time());
    while !ends.is_cancelled() {
        ends.run_until_cancelled(clock::sleep_aligned(interval)).await;
        add_samples(&local);
        if ends.is_cancelled() || clock::boot_time().since(stored_at) >= STORE_EVERY {
            stored_at = clock::boot_time();
            if let Err(error) = store(&local, &data_dir).await {
                warn!(error = chain(&*error), "cannot store the history of the usage");
            }
        }
    }
}

fn add_samples(local: &LocalNode) {
    let now = clock::wall();
    local.with_states(|cluster, state| {
        let history = &mut state.usage_history;
        history.grains.retain(|grain, _| cluster.grains.contains_key(grain));
        if state.usage != NodeUsage::default() {
            history.node.record(now, state.usage);
        }
        for (grain, used) in &state.measured {
            if state.facts.runs.get(grain).is_some_and(|run| run.alive) {
                let disk = state.facts.data.get(grain).map(|data| data.live).unwrap_or_default();
                let usage = NodeUsage { cpu: used.cpu, memory: used.memory, disk };
                history.grains.entry(*grain).or_default().record(now, usage);
            }
        }
    });
}

async fn store(local: &LocalNode, data_dir: &Path) -> Result<(), BoxError> {
    // The agent must not wait while the text is created.
    let history = local.agent.with(|state| state.usage_history.clone());
    let data_dir = data_dir.to_owned();
    let write = move || Ok(write_whole(&data_dir, FILE, &serde_json::to_string(&history)?)?);
    tokio::task::spawn_blocking(write).await?
}
