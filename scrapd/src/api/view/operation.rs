//! The view of an operation, with its progress from the reports to the leader. Pure.

use scrap_decide::explain::health::ViewInput;
use scrap_decide::explain::preview::forecast_downtime;
use scrap_decide::leader::Subject;
use scrap_decide::state::cluster::Grain;
use scrap_decide::state::rules::cancellable;
use scrap_schema::api::{OperationView, PhaseView, Progress, WaitingView};
use scrap_schema::operation::{Operation, Phase, Work};

use super::blocked::blocked;

/// Returns the view of an operation.
pub(crate) fn operation(input: &ViewInput<'_>, operation: &Operation) -> OperationView {
    let over = operation.state.is_final();
    OperationView {
        id: operation.id,
        kind: operation.work.word().to_owned(),
        target: target(operation),
        state: operation.state,
        phase: operation.phases.last().filter(|_| !over).map(|record| record.phase),
        phases: phases(operation),
        progress: if over { None } else { progress(input, operation) },
        waiting: if over { None } else { waiting_view(input, operation) },
        needs: operation.needs.clone(),
        cancellable: !operation.cancel_requested && cancellable(input.cluster, operation).is_ok(),
        created: operation.created,
        created_index: operation.created_index,
        finished: operation.finished,
        summary: operation.summary.clone(),
    }
}

fn target(operation: &Operation) -> String {
    match (&operation.work, operation.work.grain()) {
        (Work::Discard { .. }, _) => format!("orphans/{}", operation.target),
        (_, Some(_)) => format!("grains/{}", operation.target),
        (_, None) => format!("nodes/{}", operation.target),
    }
}

fn phases(operation: &Operation) -> Vec<PhaseView> {
    let ends = operation.phases.iter().skip(1).map(|next| Some(next.began));
    let ends = ends.chain(std::iter::once(operation.finished));
    let phase = |(record, end): (&scrap_schema::operation::PhaseRecord, Option<_>)| PhaseView {
        phase: record.phase,
        began: record.began,
        took_ms: end.map(|end: scrap_schema::time::Timestamp| end.since(record.began).ms()),
    };
    operation.phases.iter().zip(ends).map(phase).collect()
}

fn waiting_view(input: &ViewInput<'_>, operation: &Operation) -> Option<WaitingView> {
    let own = input.blocked(Subject::Operation(operation.id));
    let target = match &operation.work {
        Work::Drain { node } => Some(Subject::Node(*node)),
        work => work.grain().map(Subject::Grain),
    };
    let held = own.or_else(|| target.and_then(|target| input.blocked(target)));
    held.map(|held| blocked(input, held))
}

fn progress(input: &ViewInput<'_>, operation: &Operation) -> Option<Progress> {
    if let Work::Drain { node } = &operation.work {
        let grains = input.cluster.grains.values();
        let left = grains.filter(|grain| grain.owner == Some(*node)).count();
        let grains = if left == 1 { "grain" } else { "grains" };
        return Some(text_progress(format!("{left} {grains} left")));
    }
    let Work::Migrate { grain, .. } = &operation.work else { return None };
    let grain = input.cluster.grains.get(grain)?;
    copy_progress(input, grain, operation.phases.last()?.phase)
}

fn text_progress(text: String) -> Progress {
    Progress { text, bytes: None, total_bytes: None, rate: None, expected_downtime_ms: None }
}

/// Returns the progress of copying the data of a moving grain.
fn copy_progress(input: &ViewInput<'_>, grain: &Grain, phase: Phase) -> Option<Progress> {
    let to = grain.moving_to()?;
    let name = input.node_label(to);
    match phase {
        Phase::Warm | Phase::Stop | Phase::Final => (),
        Phase::Prepare | Phase::Move | Phase::Data | Phase::Undo => return None,
        Phase::Start => return Some(text_progress(format!("{name} is starting the grain"))),
    }
    let Some(copy) = input.observed.copy(grain, to) else {
        return Some(text_progress(format!("waiting for the first report of the copy on {name}")));
    };
    let (bytes, total) = copy.sending.unzip();
    let round = match phase == Phase::Final {
        true => "last round".to_owned(),
        false => format!("round {}", copy.rounds.saturating_add(1)),
    };
    let amount = match copy.sending {
        Some((bytes, total)) => format!("{} of {}", bytes.rounded(), total.rounded()),
        None => format!("{} left", copy.pending.rounded()),
    };
    let forecast = forecast_downtime(input.cluster, input.observed, grain, Some(to));
    Some(Progress {
        text: format!("{round} to {name}: {amount}"),
        bytes,
        total_bytes: total,
        rate: Some(copy.rate).filter(|rate| rate.get() > 0),
        expected_downtime_ms: grain.started.map(|_| forecast.total.ms()),
    })
}
