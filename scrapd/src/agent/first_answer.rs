//! Decides when the first successful checks of an application count, because its ports open then: a new version has to
//! stay healthy for a while, and data of another architecture have to be converted.

use std::time::{Duration, Instant};

use scrap_decide::state::rules::conversion;
use scrap_host::app;
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::default_health;

use super::probes::{Prober, run_command};
use crate::local::LocalNode;
use crate::local::agent_state::update::CheckFailure;

/// How long all checks of a new version must succeed. Many programs answer first, and then fail to read their data.
const TRIAL: Duration = Duration::from_secs(10);
/// Interval of these checks.
pub(super) const TRIAL_INTERVAL: Duration = Duration::from_millis(500);

/// The checks of one run before it counts as started.
#[derive(Default)]
pub(super) struct FirstAnswer {
    healthy_since: Option<Instant>,
    /// The result of `otherArchitectures.after`, if it has run.
    converted: Option<Result<(), String>>,
}

impl FirstAnswer {
    /// Returns the result that counts instead of this one of the checks. `None`: further checks have to follow.
    pub(super) async fn confirm(
        &mut self,
        local: &LocalNode,
        grain: GrainId,
        prober: &mut Prober,
        mut result: Result<(), CheckFailure>,
    ) -> Option<Result<(), CheckFailure>> {
        let (on_trial, is_long, after) = local.consensus.read(|cluster| {
            let grain = cluster.grains.get(&grain)?;
            Some((grain.app.present.on_trial, grain.has_long_trial(), conversion(grain).cloned()))
        })?;
        let runtime = &local.host.runtime;
        if result.is_ok() && (on_trial || after.is_some()) {
            // The checks of the spec may cover only one of the services.
            result = prober.check(runtime, &[], &default_health(), false).await;
        }
        if result.is_err() {
            self.healthy_since = None;
            return Some(result);
        }
        if is_long && self.healthy_since.get_or_insert_with(Instant::now).elapsed() < TRIAL {
            return None;
        }
        let Some(after) = after else { return Some(Ok(())) };
        if self.converted.is_none() {
            let start = [app::PROGRAM, "service", "exec", &after.service, "--"].map(str::to_owned);
            self.converted = Some(
                run_command(runtime, grain, &[start.as_slice(), &after.command].concat()).await,
            );
        }
        prober.has_failed_service = self.converted != Some(Ok(()));
        Some(self.converted.clone()?.map_err(|why| CheckFailure {
            why: format!("`otherArchitectures.after`: {why}; a restart of the grain repeats it"),
            service: None,
            is_service_unknown: false,
        }))
    }
}
