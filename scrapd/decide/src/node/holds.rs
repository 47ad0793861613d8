//! Holds the snapshots at which the next streams start, and releases the others.

use scrap_schema::id::NodeId;
use scrap_schema::snapshot::{Guid, Purpose, RESUME_HOLD, Snapshot};

use super::context::GrainContext;
use crate::facts::host::{ActionLock, HostAction};
use crate::state::cluster::Stage;
use crate::state::rules::{policy_for, series_id};

/// A copy that has given this many identical answers does not create the necessary orphan by itself. A copy that could
/// not be queried this many times is not waited for any more.
pub(super) const MAX_UNANSWERED_QUERIES: u32 = 10;
/// Prefix of the tags that hold a snapshot for a node.
const HOLD_PREFIX: &str = "last:";

/// Returns the tag that holds the newest snapshot that this node and another one have in common.
#[must_use]
pub fn hold_tag(node: NodeId) -> String {
    format!("{HOLD_PREFIX}{node}")
}

/// Returns whether a tag is that of [`hold_tag`], without building it.
fn is_hold_for(tag: &str, node: NodeId) -> bool {
    tag.strip_prefix(HOLD_PREFIX).and_then(|node| node.parse().ok()) == Some(node.0)
}

/// Holds the newest snapshot that this node and another one have in common, so that the next stream has a base. Usually
/// the stream does that itself. This function serves streams that a stopped grain waited for, failed holds, and an
/// owner that was a copy before.
pub(super) fn hold(context: GrainContext<'_>, node: NodeId, common: Guid) -> Option<HostAction> {
    let data = context.data?;
    // The template itself keeps its snapshot. A hold for each round would delay the next one.
    let has_rounds = context.grain.sync.requires(node) || context.grain.sync.requires(context.me);
    let own = |snapshot: &&Snapshot| {
        snapshot.name.purpose != Purpose::Template && !(has_rounds && snapshot.is_round())
    };
    let is_here = data.snapshots.iter().filter(own).any(|snapshot| snapshot.guid == common);
    let is_held = || data.held.iter().any(|(tag, held)| *held == common && is_hold_for(tag, node));
    let is_due = is_here && !is_handed_over(context) && !is_held();
    is_due.then_some(HostAction::Hold { grain: context.grain.id, node, snapshot: common })
}

/// Holds the snapshot at which the next stream starts. A failed hold does not delay the copy.
pub(super) fn hold_base(context: GrainContext<'_>, node: NodeId, base: Guid) -> Option<HostAction> {
    let has_failed = context.host.failed.contains_key(&ActionLock::Copy(context.grain.id, node));
    hold(context, node, base).filter(|_| !has_failed)
}

/// Releases a hold for a node that has nothing to do with the grain any more, or for a backup that will not be resumed.
pub(super) fn release(
    context: GrainContext<'_>,
    needs_hold: impl Fn(NodeId) -> bool,
) -> Option<HostAction> {
    let surplus = context.data?.held.keys().find(|tag| {
        let node = tag.strip_prefix(HOLD_PREFIX);
        node.is_some_and(|node| !node.parse().is_ok_and(|node| needs_hold(NodeId(node))))
            || tag.starts_with(RESUME_HOLD) && !may_resume_backup(context)
    });
    surplus.map(|tag| HostAction::Release { grain: context.grain.id, tag: tag.clone() })
}

/// Returns whether a ZFS target of the grain has a job, or will repeat its backup.
fn may_resume_backup(GrainContext { cluster, grain, .. }: GrainContext<'_>) -> bool {
    cluster.targets.iter().filter(|(_, target)| target.spec.restic.is_none()).any(
        |(name, target)| {
            let series = cluster.series.get(&(name.clone(), series_id(grain)));
            let has_failed = series.is_some_and(|series| series.failure.is_some());
            policy_for(cluster, grain, name).is_some() && (target.job.is_some() || has_failed)
        },
    )
}

/// Returns whether the grain is unavailable because it migrates. Work that can wait must not extend this time.
pub(super) fn is_handed_over(context: GrainContext<'_>) -> bool {
    let is_starting = matches!(context.grain.stage, Stage::Starting { .. });
    is_starting || context.grain.stage.final_increment_to().is_some()
}
