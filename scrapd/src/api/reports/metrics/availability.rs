//! The metrics of the downtime of grains, which only the leader has. Pure.

use scrap_schema::api::GrainView;
use scrap_schema::availability::DowntimeView;

use super::exposition::{Exposition, per_grain, seconds};

/// Name, help and value of a metric for each grain.
type GrainMetric = (&'static str, &'static str, fn(&DowntimeView) -> Option<String>);

const OF_GRAINS: [GrainMetric; 6] = [
    ("scrap_grain_downtime_seconds", "Downtime in this month", |it| Some(seconds(it.used_ms))),
    ("scrap_grain_downtime_budget_seconds", "Downtime that the policy permits in a month", |it| {
        it.budget_ms.map(seconds)
    }),
    ("scrap_grain_downtime_remaining_seconds", "The rest of the budget in this month", |it| {
        it.remaining_ms.map(seconds)
    }),
    ("scrap_grain_outages", "Number of outages in this month", |it| Some(it.outages.to_string())),
    ("scrap_grain_stopped_seconds", "Time of the stops on request in this month", |it| {
        Some(seconds(it.stopped_ms))
    }),
    ("scrap_grain_data_loss_seconds", "What failovers have lost at most in this month", |it| {
        Some(seconds(it.data_loss_ms))
    }),
];

/// Adds the downtime of these grains in the present month.
pub(super) fn add(metrics: &mut Exposition, grains: &[GrainView]) {
    for (name, help, value) in OF_GRAINS {
        metrics.gauge(name, help, per_grain(grains, |it| value(it.downtime.as_ref()?)));
    }
}
