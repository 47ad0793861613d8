//! Part of `agent`: starts a scrub of this node's storage if there was none for a configured time. Without scrubs,
//! damaged data stays undetected until it is read, and copies are hardly ever read.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::host_alerts::{HostAlert, scrub_before};
use scrap_host::os::clock;
use scrap_host::storage::datasets::Datasets;
use scrap_schema::node::{PoolFacts, VolumePool};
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
        let (main, others) = local.agent.with(|it| (it.facts.pool.clone(), it.facts.pools.clone()));
        scrub_if_due(&local, every, &local.host.datasets, main, "its storage").await;
        for (name, VolumePool { storage, .. }) in others {
            let Some(Ok(pool)) = local.host.datasets.pools().map(|it| it.named(Some(&name))) else {
                continue;
            };
            scrub_if_due(&local, every, &pool, Some(storage), &format!("its pool {name}")).await;
        }
    }
}

async fn scrub_if_due(
    local: &LocalNode,
    every: Span,
    datasets: &impl Datasets,
    facts: Option<PoolFacts>,
    storage: &str,
) {
    let pool = facts.map(|it| it.state);
    // A scrub is necessary if the last one ended before this time.
    let Some(before) = scrub_before(local.me, every, pool, clock::wall()) else { return };
    match datasets.scrub(before).await {
        Ok(true) => {
            let every = every.rounded();
            let message = format!(
                "started a scrub of {storage} (`zpool scrub`), because there was none in the last {every}"
            );
            host_alerts::propose_alert(local, HostAlert { what: message, harmless: true }).await;
        }
        Ok(false) => (),
        Err(error) => {
            warn!(error = crate::logging::chain(&error), "this node cannot scrub {storage}");
        }
    }
}
