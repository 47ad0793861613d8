//! The grains in maintenance.

use scrap_schema::codes::{Finding, FindingCode};

use super::input::ViewInput;
use super::text::{about_grain, by_message, with_end};
use crate::state::cluster::Grain;

/// Returns a finding for every grain in maintenance.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let describe = |grain: &Grain| {
        let maintenance = grain.maintenance.as_ref()?;
        let text = format!(
            "grain {} is in maintenance until {}, requested by {}: failed health checks do not restart it",
            grain.name, maintenance.until, maintenance.by
        );
        let finding = about_grain(FindingCode::GrainInMaintenance, grain, text);
        Some(with_end(finding.since(maintenance.since), Some(maintenance.until)))
    };
    by_message(input.cluster.grains.values().filter_map(describe))
}
