//! Checks whether the promotion of a copy keeps every acknowledged write.

use scrap_schema::api::SyncStatus;
use scrap_schema::snapshot::Snapshot;

use super::choose::order;
use super::copies::has_begun;
use crate::leader::plan::PlannerInput;
use crate::mutant::{self, Mutant};
use crate::placement::can_run;
use crate::state::cluster::Grain;
use crate::state::rules::sync_copy_after_stop;

/// What becomes of the acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Acknowledged {
    /// Nothing was promised about them, so the limit of the policy applies.
    NotPromised,
    /// It is proven that the copy has all of them.
    Kept,
    /// The synchronous copy has not reported since the grain has stopped.
    Unreported,
    /// They were promised to stay, and the copy may lack some. Only an operator may accept this.
    AtRisk,
}

/// Returns what becomes of the acknowledged writes if the grain continues from `head`.
pub(super) fn acknowledged(view: PlannerInput<'_>, grain: &Grain, head: &Snapshot) -> Acknowledged {
    let Some(node) = grain.sync.copy else {
        return match view.cluster.sync_status(grain) {
            None | Some(SyncStatus::Suspended) => Acknowledged::NotPromised,
            // Nothing was acknowledged in this epoch, or since the policy has changed.
            Some(SyncStatus::Starting) if has_begun(grain, head) => Acknowledged::NotPromised,
            Some(SyncStatus::Starting | SyncStatus::Active | SyncStatus::Silent) => {
                Acknowledged::AtRisk
            }
        };
    };
    if mutant::is(Mutant::TrustsAnyCopy) {
        return Acknowledged::Kept;
    }
    if !view.is_online(node) {
        return Acknowledged::AtRisk;
    }
    let report = view.observed.report(node, grain.id);
    let Some(newest) = report.and_then(|report| report.data.as_ref()?.head.as_ref()) else {
        return match view.observed.has_full_report(node) {
            true => Acknowledged::AtRisk,
            false => Acknowledged::Unreported,
        };
    };
    let mark = report.and_then(|report| report.sync.as_ref()?.after_stop);
    if mark != sync_copy_after_stop(view.cluster, grain, node)
        && !mutant::is(Mutant::TrustsOldReport)
    {
        return Acknowledged::Unreported;
    }
    let is_complete = mark.is_some() || mutant::is(Mutant::TrustsOldReport);
    let is_complete = is_complete && has_begun(grain, newest) && grain.lineage_contains(newest);
    match is_complete && order(head) >= order(newest) {
        true => Acknowledged::Kept,
        false => Acknowledged::AtRisk,
    }
}

/// Returns whether the synchronous copy can run the grain with every acknowledged write.
pub(super) fn has_complete_copy(view: PlannerInput<'_>, grain: &Grain) -> bool {
    let node = grain.sync.copy.filter(|node| can_run(view.cluster, grain, *node));
    let head = node.and_then(|node| view.observed.data(node, grain.id)?.head.as_ref());
    head.is_some_and(|head| acknowledged(view, grain, head) == Acknowledged::Kept)
}
