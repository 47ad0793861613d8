//! Pauses an application for the snapshot of its update, and resumes it (`docs/decisions/0056`).
//!
//! **Invariant:** if any step fails, the whole grain is stopped, and the update continues from there.
//!
//! **Never:** thaw a new version before the firewall has closed its ports.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::{Pause, StopReason};
use scrap_host::app;
use scrap_host::os::clock;
use scrap_host::runtime::Runtime as _;
use scrap_schema::id::GrainId;
use scrap_schema::unit::Span;

use super::run;
use crate::agent::probes::run_command;
use crate::grains::{apps, shared, tunnels};
use crate::local::agent_state::update::{ActionResult, Update};
use crate::local::grain_network::before_start;
use crate::local::{LocalNode, freeze};
use crate::logging::{BoxError, chain};

pub(super) async fn pause(local: &Arc<LocalNode>, grain: GrainId, grace: Span) -> ActionResult {
    let paused = async {
        let next = local.consensus.read(|cluster| cluster.grains.get(&grain).cloned());
        let mut next = next.ok_or("it was removed")?;
        let pending = next.app.pending.take().ok_or("the update has ended")?;
        next.spec = pending.version.applied_to(next.spec);
        apps::stage_next(local, &next, &shared::attach(local, &next).await?.devices).await?;
        // With the next plan in place, no further snapshot freezes or thaws the grain.
        drop(freeze::exclude(&local.agent, grain).await);
        run::deliver_secrets(local, &next).await?;
        local.agent.with(|state| {
            state.apply_update(Update::Stopping(grain, clock::wall()));
            state.outages.record_stop(grain, Some(StopReason::Restarts), clock::wall());
        });
        request(local, grain, "pause", grace).await?;
        local.host.runtime.freeze(grain).await?;
        tracing::info!(grain = next.name.as_str(), "grain paused for its update");
        Ok(Update::Paused(grain, Pause::Complete))
    };
    or_stop(local, grain, grace, paused.await).await
}

pub(super) async fn resume(local: &Arc<LocalNode>, grain: GrainId, grace: Span) -> ActionResult {
    let resumed = async {
        let (index, desired) =
            local.consensus.read(|cluster| (cluster.index, cluster.grains.get(&grain).cloned()));
        let desired = desired.ok_or("it was removed")?;
        run::begin_start(local, &desired, index).await;
        run::deliver_secrets(local, &desired).await?;
        apps::stage_again(local, &desired, &shared::attach(local, &desired).await?.devices).await?;
        before_start(local, grain).await?;
        tunnels::before_resume(local, grain).await?;
        local.host.runtime.thaw(grain).await?;
        let limit = desired.spec.health_grace().unwrap_or_default().max(grace);
        request(local, grain, "resume", limit).await?;
        app::remove_next_plan(&local.host.apps.folder(grain))?;
        tracing::info!(grain = desired.name.as_str(), "grain resumed");
        Ok(Update::Resumed(grain))
    };
    or_stop(local, grain, grace, resumed.await).await
}

/// Sends a request to the supervisor. It writes the reason for a refusal to the log of the grain.
async fn request(
    local: &LocalNode,
    grain: GrainId,
    verb: &str,
    limit: Span,
) -> Result<(), BoxError> {
    let command = [app::PROGRAM, "service", verb].map(str::to_owned);
    let answer = run_command(&local.host.runtime, grain, &command);
    let answer = tokio::time::timeout(Duration::from_millis(limit.ms()), answer).await?;
    answer.map_err(|_| format!("its supervisor cannot {verb} it").into())
}

async fn or_stop(
    local: &LocalNode,
    grain: GrainId,
    grace: Span,
    result: Result<Update, BoxError>,
) -> ActionResult {
    match result {
        Ok(update) => Ok(vec![update]),
        Err(error) => {
            let (name, why) = (local.grain_name(grain), chain(error.as_ref()));
            tracing::info!(grain = name, why, "the update restarts all services");
            run::stop(local, grain, grace, StopReason::Restarts).await
        }
    }
}
