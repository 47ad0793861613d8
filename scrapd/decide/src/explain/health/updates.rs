//! The applications whose nightly updates fail.

use scrap_schema::codes::{Finding, FindingCode};

use super::backups::grains_of_users;
use super::text::{about_grain, by_message};
use crate::state::cluster::{Cluster, Grain};

/// Returns a finding for each of them. It keeps running, so the cluster is healthy.
pub(super) fn notices(cluster: &Cluster) -> Vec<Finding> {
    let describe = |grain: &Grain| {
        cluster.policy_of(grain).updates.as_ref()?;
        let errors = &grain.app.update_errors;
        let (services, why) =
            (Vec::from_iter(errors.keys().cloned()).join(", "), errors.values().next()?);
        let text = format!("grain {}: the nightly update of {services} fails: {why}", grain.name);
        Some(about_grain(FindingCode::UpdatesFailing, grain, text))
    };
    by_message(grains_of_users(cluster).filter_map(describe))
}
