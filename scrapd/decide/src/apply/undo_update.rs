//! Undoes the update of an application. The owner requests it when a trial fails, and the leader when a user cancels.

use scrap_schema::codes::EventCode;
use scrap_schema::id::GrainId;
use scrap_schema::operation::{OperationState, Phase, Work};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::app::Version;

use super::change::{EventSubject, StateChange};
use super::operation_record::{begin_for, enter, finish_with};
use crate::state::cluster::{Stage, Undone};
use crate::state::refusal::Refusal;
use crate::state::rules::is_undoing;

/// Restores the snapshot from before a trial. A trial can outlast its operation, for example while the grain is stopped.
pub(super) fn undo(
    change: &mut StateChange<'_>,
    id: GrainId,
    snapshot: Guid,
    why: &str,
) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let (name, at) = (grain.name.clone(), change.at);
    let digests = Version::of(&grain.spec).map(|it| it.digests()).unwrap_or_default();
    let running = change.cluster.operation_of(grain);
    // An operation restores only once. The previous version can be on trial, too.
    let running =
        running.map(|it| (it.id, matches!(it.work, Work::Update { .. }) && !is_undoing(it)));
    let message = format!("grain {name} goes back to its previous version and data: {why}");
    let operation = match running {
        Some((operation, true)) => operation,
        Some((_, false)) | None => {
            if let Some((other, _)) = running {
                finish_with(change, other, OperationState::Failed, message.clone())?;
            }
            let operation = change.operation_id(id);
            begin_for(change, operation, Work::Update { grain: id }, Phase::Undo)?;
            operation
        }
    };
    enter(change, operation, Phase::Undo)?;
    let grain = change.grain_mut(id)?;
    grain.stage = Stage::Restoring { operation, snapshot };
    grain.app.undone = Some(Undone { at, why: Some(why.to_owned()), digests });
    change.emit_warning(EventCode::UpdateUndone, EventSubject::grain(id), message);
    Ok(())
}
