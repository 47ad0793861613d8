//! The grains in maintenance.

use scrap_schema::codes::{Finding, FindingCode, Values};

use super::input::ViewInput;
use super::text::about_grain;
use crate::state::cluster::Grain;

/// Returns a finding for every grain in maintenance.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let describe = |grain: &Grain| {
        let maintenance = grain.maintenance.as_ref()?;
        let text = format!(
            "grain {} is in maintenance until {}, requested by {}: failed health checks do not restart it",
            grain.name, maintenance.until, maintenance.by
        );
        let finding =
            about_grain(FindingCode::GrainInMaintenance, grain, text).since(maintenance.since);
        Some(Finding {
            values: Values { until: Some(maintenance.until), ..Values::default() },
            ..finding
        })
    };
    let mut notices: Vec<Finding> = input.cluster.grains.values().filter_map(describe).collect();
    notices.sort_by(|one, other| one.message.cmp(&other.message));
    notices
}
