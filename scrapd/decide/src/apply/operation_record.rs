//! Changes the record of an operation: begin, phases, end.

use scrap_schema::codes::EventCode;
use scrap_schema::event::Severity;
use scrap_schema::id::{GrainId, Name, OperationId};
use scrap_schema::operation::{Operation, OperationState, Phase, PhaseRecord, Summary, Work};
use scrap_schema::unit::Span;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Key, Outcome};
use crate::state::refusal::Refusal;

/// Number of finished operations that are kept however old they are.
const FINISHED_KEPT: usize = 500;
/// How long further ones are kept, so that the clients that wait for them can read their results.
const RESULTS_KEPT: Span = Span::from_secs(3600);
/// Maximum number of finished operations.
const FINISHED_MAX: usize = 10_000;

/// Adds a new operation, and makes it that of its grain.
pub(super) fn begin_for(
    change: &mut StateChange<'_>,
    operation: OperationId,
    work: Work,
    phase: Phase,
) -> Result<(), Refusal> {
    let grain = change.grain_mut(work.grain().unwrap_or(GrainId(0)))?;
    grain.operation = Some(operation);
    let name = grain.name.clone();
    begin(change, operation, work, &name, phase);
    Ok(())
}

/// Adds a new operation.
pub(super) fn begin(
    change: &mut StateChange<'_>,
    id: OperationId,
    work: Work,
    target: &Name,
    phase: Phase,
) {
    let word = work.word();
    let operation = Operation {
        id,
        work,
        target: target.clone(),
        state: OperationState::Running,
        phases: vec![PhaseRecord { phase, began: change.at }],
        cancel_requested: false,
        created: change.at,
        created_index: change.index,
        finished: None,
        summary: Summary::default(),
        needs: None,
    };
    change.cluster.operations.insert(id, operation);
    change.touch(Key::Operation(id));
    let message = format!("{word} {target} begins");
    change.emit_info(EventCode::OperationStarted, EventSubject::operation(id), message);
}

pub(super) fn running<'a>(
    change: &'a StateChange<'_>,
    id: OperationId,
) -> Result<&'a Operation, Refusal> {
    let operation = change.operation(id)?;
    if operation.state.is_final() {
        return Err(Refusal::out_of_date(format!("operation {id} has ended")));
    }
    Ok(operation)
}

/// Records that an operation has entered a phase. Entering the same phase again changes nothing.
pub(super) fn enter(
    change: &mut StateChange<'_>,
    id: OperationId,
    phase: Phase,
) -> Result<Outcome, Refusal> {
    if running(change, id)?.phases.last().is_some_and(|last| last.phase == phase) {
        return Ok(Outcome::Unchanged);
    }
    let began = change.at;
    let operation = change.operation_mut(id)?;
    operation.phases.push(PhaseRecord { phase, began });
    operation.needs = None;
    Ok(Outcome::Done)
}

/// Records the new name of the grain or node that operations work on.
pub(super) fn rename_targets(
    change: &mut StateChange<'_>,
    concerns: impl Fn(&Work) -> bool,
    name: &Name,
) {
    for operation in change.cluster.operations.values_mut().filter(|it| concerns(&it.work)) {
        operation.target = name.clone();
        change.changed_rows.insert(Key::Operation(operation.id));
    }
}

/// Ends an operation with a summary that has only a message.
pub(super) fn finish_with(
    change: &mut StateChange<'_>,
    id: OperationId,
    state: OperationState,
    message: String,
) -> Result<Outcome, Refusal> {
    finish(change, id, state, &Summary { message, ..Summary::default() })
}

/// Ends an operation and releases its grain or node.
pub(super) fn finish(
    change: &mut StateChange<'_>,
    id: OperationId,
    state: OperationState,
    summary: &Summary,
) -> Result<Outcome, Refusal> {
    let operation = running(change, id)?;
    let (work, target) = (operation.work.clone(), operation.target.clone());
    let at = change.at;
    let summary =
        &Summary { message: change.cluster.with_nouns(&summary.message), ..summary.clone() };
    let operation = change.operation_mut(id)?;
    operation.state = state;
    operation.finished = Some(at);
    operation.summary = summary.clone();
    operation.needs = None;
    for grain in change.grain_ids(|grain| grain.operation == Some(id)) {
        let grain = change.grain_mut(grain)?;
        grain.operation = None;
        grain.app.pending = None;
        // A new grain continues to wait for its backup.
        grain.backups.source.take_if(|_| grain.has_dataset);
    }
    withdraw_discard(change, id);
    if let Work::Drain { node } = work
        && state != OperationState::Succeeded
        && change.cluster.nodes.contains_key(&node)
    {
        change.node_mut(node)?.drain = None;
    }
    let (code, severity) = match state {
        OperationState::Failed => (EventCode::OperationFailed, Severity::Warning),
        OperationState::Cancelled => (EventCode::OperationCancelled, Severity::Info),
        OperationState::Running | OperationState::Succeeded => {
            (EventCode::OperationSucceeded, Severity::Info)
        }
    };
    let message = format!("{} {target} {state}: {}", work.word(), summary.message);
    let about = EventSubject { grain: work.grain(), ..EventSubject::operation(id) };
    change.emit_event(code, severity, about, message);
    forget_old(change);
    Ok(Outcome::Done)
}

/// Withdraws the removal that a finished operation has ordered, if it has not happened.
fn withdraw_discard(change: &mut StateChange<'_>, operation: OperationId) {
    for orphan in change.cluster.orphans.values_mut().filter(|it| it.discard == Some(operation)) {
        orphan.discard = None;
        change.changed_rows.insert(Key::Orphan(orphan.key));
    }
}

fn forget_old(change: &mut StateChange<'_>) {
    let finished =
        change.cluster.operations.values().filter(|operation| operation.state.is_final());
    let mut finished: Vec<_> = finished.map(|it| (it.finished, it.created_index, it.id)).collect();
    finished.sort_unstable();
    let expired = Some(change.at - RESULTS_KEPT);
    let old = finished.partition_point(|(finished, ..)| *finished < expired);
    let kept = finished.len().saturating_sub(old).clamp(FINISHED_KEPT, FINISHED_MAX);
    let surplus = finished.len().saturating_sub(kept);
    for (.., id) in finished.into_iter().take(surplus) {
        change.cluster.operations.remove(&id);
        change.touch(Key::Operation(id));
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::{Command, Proposal};

    use super::*;
    use crate::fixture::{TestCluster, WEB};

    #[test]
    fn results_of_operations_are_kept_for_an_hour() {
        // The oldest operation ends, some minutes after a number of newer ones.
        for (newer, minutes, kept) in
            [(900, 59, 901), (900, 61, FINISHED_KEPT), (100, 61, 101), (10_000, 1, FINISHED_MAX)]
        {
            let mut world = TestCluster::web(&[2]);
            let operation = world.begin(Work::Stop { grain: WEB });
            world.cluster.operations.retain(|id, _| *id == operation);
            let mut other = world.cluster.operations[&operation].clone();
            (other.state, other.finished) = (OperationState::Succeeded, Some(world.now.wall));
            other.created_index += 1;
            for id in (0..newer).map(|number| OperationId(1_000_000 + number)) {
                world.cluster.operations.insert(id, Operation { id, ..other.clone() });
            }
            let summary = Summary::default();
            let end =
                Command::FinishOperation { operation, failed: true, cancelled: false, summary };
            let at = world.now.wall + Span::from_secs(60 * minutes);
            world.propose(Proposal::own(at, end)).outcome.unwrap();
            let left = &world.cluster.operations;
            let found = (left.len(), left.contains_key(&operation));
            assert_eq!(found, (kept, true), "{newer} {minutes}");
        }
    }
}
