//! Reports to the cluster why this daemon has started, and stores what the next daemon needs for the same report.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::local::LocalNode;
use crate::local::host_alerts::propose_alert;

/// Pause until the registration is checked again, or the report is repeated.
const RETRY: Duration = Duration::from_millis(300);

/// Reports the cause of this start, and stores each restart of a grain. Records a clean end when `ends` is cancelled.
///
/// Stores nothing before this daemon is registered. So a start that fails, for example because the network is not up
/// yet, does not hide a power failure from the next one.
pub async fn report_start(local: Arc<LocalNode>, data_dir: PathBuf, ends: CancellationToken) {
    let alert = local.agent.with(|state| state.node_restarts.cause).map(|cause| cause.alert());
    if let Some(alert) = &alert {
        info!("this node has started: {}", alert.what);
    }
    let is_registered = || local.agent.with(|state| state.registered.is_some());
    while !is_registered() {
        if tokio::time::timeout(RETRY, ends.cancelled()).await.is_ok() && !is_registered() {
            return;
        }
    }
    let report = async {
        let Some(alert) = alert else { return };
        while !propose_alert(&local, alert.clone()).await {
            tokio::time::sleep(RETRY).await;
        }
    };
    let stores = async {
        while !ends.is_cancelled() {
            store(&local, &data_dir).await;
            ends.run_until_cancelled(local.agent.restarted.notified()).await;
        }
    };
    tokio::join!(ends.run_until_cancelled(report), stores);
    local.agent.with(|state| state.node_restarts.has_ended = true);
    store(&local, &data_dir).await;
}

async fn store(local: &LocalNode, data_dir: &Path) {
    let restarts = local.agent.with(|state| state.node_restarts.clone());
    let data_dir = data_dir.to_owned();
    if let Err(error) = tokio::task::spawn_blocking(move || restarts.store(&data_dir)).await {
        warn!(%error, "cannot store the restarts of this node");
    }
}
