//! Part of `agent`: starts a scrub of this node's storage if there was none for a configured time. Without scrubs,
//! damaged data stays undetected until it is read, and copies are hardly ever read.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::host_alerts::{HostAlert, scrub_before};
use scrap_host::os::clock;
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::unit::Span;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::local::{LocalNode, host_alerts};

/// Interval in which the node checks whether a scrub is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// Starts scrubs when they are due, until `shutdown` is cancelled.
pub(super) async fn scrub_regularly(
    local: Arc<LocalNode>,
    every: Span,
    shutdown: CancellationToken,
) {
    while shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        scrub_if_due(&local, every).await;
    }
}

async fn scrub_if_due(local: &LocalNode, every: Span) {
    let pool = local.agent.with(|state| state.facts.pool.as_ref().map(|pool| pool.state));
    // A scrub is necessary if the last one ended before this time.
    let Some(before) = scrub_before(local.me, every, pool, clock::wall()) else { return };
    match local.host.datasets.scrub(before).await {
        Ok(true) => {
            let every = every.rounded();
            let message = format!(
                "started a scrub of its storage (`zpool scrub`), because there was none in the last {every}"
            );
            host_alerts::propose_alert(local, HostAlert { what: message, harmless: true }).await;
        }
        Ok(false) => (),
        Err(error) => {
            warn!(error = crate::logging::chain(&error), "cannot scrub the storage of this node");
        }
    }
}
