//! Removes snapshots that otherwise stay as long as their grain.

use scrap_schema::codes::EventCode;
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::Guid;

use super::change::{EventSubject, StateChange};
use super::grains::not_trashed;
use crate::state::cluster::{Grain, Outcome, Stage};
use crate::state::refusal::Refusal;

/// Maximum number of removed snapshots that are recorded. A copy that was offline during more removals keeps the first
/// ones until its grain is purged.
const REMOVED_MAX: usize = 256;

/// Removes a snapshot. Each node prunes it when no copy and no operation needs it any more.
pub(super) fn remove(
    change: &mut StateChange<'_>,
    id: GrainId,
    guid: Guid,
) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    not_trashed(grain)?;
    if grain.removed_snapshots.contains(&guid) {
        return Ok(Outcome::Unchanged);
    }
    if let Stage::Restoring { .. } = grain.stage {
        // The end of the restore records the state before it again.
        return Err(Refusal::wrong_state(&grain.name, "being restored"));
    }
    let pending = grain.app.pending.as_ref().and_then(|it| it.before.as_ref()).map(|it| it.guid);
    let trial = grain.app.present.before.filter(|_| grain.app.present.on_trial);
    if [pending, trial, grain.app.interrupted_restore].contains(&Some(guid)) {
        return Err(Refusal::wrong_state(&grain.name, "being updated, and may need this snapshot"));
    }
    let message = format!("{} of grain {} was removed", grain.describe_snapshot(guid), grain.name);
    let grain = change.grain_mut(id)?;
    grain.snapshots.retain(|snapshot| snapshot.guid != guid);
    if grain.removed_snapshots.len() >= REMOVED_MAX {
        grain.removed_snapshots.remove(0);
    }
    grain.removed_snapshots.push(guid);
    change.emit_info(EventCode::SnapshotRemoved, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

/// Refuses to use a snapshot that a user has removed, because nodes may have pruned it already.
pub(super) fn not_removed(grain: &Grain, guid: Guid) -> Result<(), Refusal> {
    match grain.removed_snapshots.contains(&guid) {
        true => Err(Refusal::not_found("snapshot", guid)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests;
