//! Reports the restarts of the services of an application as events, and records which services are stopped.
//!
//! **Invariant:** a service causes at most one event in ten minutes. The next event covers the restarts in between.

use std::collections::BTreeMap;

use scrap_host::os::clock;
use scrap_host::runtime::{Runtime as _, ServiceState};
use scrap_schema::api::{ServiceActivity, ServiceRestarts};
use scrap_schema::id::GrainId;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::health::INSIDE_WITHIN;
use super::probes::WORD_MAX;
use crate::local::LocalNode;
use crate::local::host_alerts::report_service_restart;

/// A restart that is older than this at the first check is left out, because an earlier daemon has reported it.
const RECENT: Span = Span::from_secs(30);

/// Reports the restarts in one run of a grain.
pub(super) struct RestartReporter {
    grain: GrainId,
    since: Timestamp,
    /// For each service: the time of the last restart that was reported.
    reported: BTreeMap<String, Timestamp>,
}

impl RestartReporter {
    pub(super) fn new(grain: GrainId) -> Self {
        Self { grain, since: clock::wall() - RECENT, reported: BTreeMap::new() }
    }

    /// Reports the services that were restarted since their last report.
    pub(super) async fn report(&mut self, local: &LocalNode) {
        let query = tokio::time::timeout(INSIDE_WITHIN, local.host.runtime.services(self.grain));
        let Ok(Ok(mut services)) = query.await else { return };
        // The grain determines the names and the reasons.
        local.consensus.read(|cluster| {
            let app = cluster.grains.get(&self.grain).and_then(|it| it.spec.app());
            services.retain(|it| app.is_some_and(|app| app.services.contains_key(&it.name)));
        });
        let stopped = services.iter().filter(|it| it.activity == ServiceActivity::Inactive);
        let stopped = stopped.map(|it| it.name.clone()).collect();
        local.agent.with(|state| state.stopped_services.insert(self.grain, stopped));
        for ServiceState { name, restarts, .. } in services {
            let is_new = |it: &ServiceRestarts| {
                it.at >= self.since && self.reported.get(&name) != Some(&it.at)
            };
            let Some(restarts) = restarts.filter(is_new) else { continue };
            let reason = restarts.reason.chars().filter(|it| !it.is_control()).take(WORD_MAX);
            let restarts = ServiceRestarts { reason: reason.collect(), ..restarts };
            let at = restarts.at;
            if report_service_restart(local, self.grain, &name, restarts).await {
                self.reported.insert(name, at);
            }
        }
    }
}
