//! Decides on the owner that an update is undone, because its trial has failed. `apply::undo_update` changes the state.

use scrap_schema::command::{Command, UpdateStep};

use super::context::GrainContext;
use super::failed_start;
use crate::state::rules::undo_snapshot;

pub(super) fn report(context: GrainContext<'_>) -> Option<Command> {
    let before = undo_snapshot(context.cluster, context.grain)?;
    let why = failed_start::failure(context)?;
    let step = UpdateStep::Undo { before, why, seen: context.seen() };
    Some(Command::AdvanceUpdate { grain: context.grain.id, epoch: context.grain.epoch, step })
}
