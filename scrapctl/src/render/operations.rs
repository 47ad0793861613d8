//! Formats operations: as a table, their progress, and their results.

use scrap_schema::api::{OperationView, PhaseView, Progress};
use scrap_schema::operation::{Loss, OperationBlocker, OperationState, Phase};
use scrap_schema::unit::{Bytes, Span};

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, clean, hint, short_span, span};

const COLUMNS: &[Column] = &[
    Column::new("ID", "id"),
    Column::new("KIND", "kind"),
    Column::new("TARGET", "target"),
    Column::new("STATE", "state"),
    Column::new("PHASE", "phase"),
    Column::new("AGE", "created").align_right(),
    Column::new("TOOK", "took_ms").align_right(),
    Column::new("MESSAGE", "message").wide(),
];

/// Width of the column with the phase names.
const PHASE_WIDTH: usize = 14;

fn tone(state: OperationState) -> Tone {
    match state {
        OperationState::Running => Tone::Warn,
        OperationState::Succeeded => Tone::Good,
        OperationState::Failed => Tone::Bad,
        OperationState::Cancelled => Tone::Dim,
    }
}

/// Returns the table of `op ls`.
pub(crate) fn grid(operations: &[OperationView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |operation: &OperationView| {
        let none = || Cell::empty(theme);
        let message = match &operation.waiting {
            Some(waiting) => format!("waiting: {}", waiting.reason),
            None => operation.summary.message.clone(),
        };
        vec![
            Cell::new(operation.id.to_string()),
            Cell::new(&operation.kind),
            Cell::new(&operation.target),
            Cell::new(operation.state.to_string()).tone(tone(operation.state)),
            operation.phase.map_or_else(none, |phase| Cell::raw(phase_words(phase), phase)),
            Cell::raw(clock.age(operation.created), operation.created),
            operation.finished.map_or_else(none, |finished| {
                let took = finished.since(operation.created).ms();
                Cell::raw(short_span(took), took)
            }),
            Cell::raw(clock.localize(&message), message),
        ]
    };
    Grid::new(COLUMNS, operations.iter().map(row).collect())
}

/// Returns the target without its kind: `web` for `grains/web`.
pub(crate) fn short_target(operation: &OperationView) -> String {
    let target = &operation.target;
    clean(target.split_once('/').map_or(target.as_str(), |(_, name)| name))
}

/// Returns the name of a phase, with a number if there are several of its kind, such as `copy 2`.
fn phase_name(operation: &OperationView, at: usize) -> String {
    let Some(view) = operation.phases.get(at) else { return String::new() };
    let same = |other: &&PhaseView| other.phase == view.phase;
    let all = operation.phases.iter().filter(same).count();
    if all < 2 {
        return phase_words(view.phase).to_owned();
    }
    let before = operation.phases.iter().take(at + 1).filter(same).count();
    format!("{} {before}", phase_words(view.phase))
}

/// Returns the name of a phase for users.
fn phase_words(phase: Phase) -> &'static str {
    match phase {
        Phase::Prepare => "prepare",
        Phase::Warm => "copy",
        Phase::Stop => "stop",
        Phase::Final => "copy the rest",
        Phase::Start => "start",
        Phase::Move => "move grains",
        Phase::Data => "data",
        Phase::Undo => "roll back",
    }
}

fn is_done(operation: &OperationView, at: usize) -> bool {
    let last = at + 1 == operation.phases.len();
    let took = operation.phases.get(at).is_some_and(|phase| phase.took_ms.is_some());
    took || !last || operation.state.is_final()
}

/// Returns lines for what has changed since `before`: finished phases, a new reason to wait, or a new blocker.
pub(crate) fn changes_since(
    before: Option<&OperationView>,
    current: &OperationView,
    clock: &LocalClock,
    theme: Theme,
) -> Vec<String> {
    let message = |at: usize| before.is_some_and(|b| at < b.phases.len() && is_done(b, at));
    let mut lines = Vec::new();
    for at in 0..current.phases.len() {
        if is_done(current, at) && !message(at) {
            lines.push(phase_line(current, at, theme));
        }
    }
    let reason = |operation: &OperationView| {
        operation.waiting.as_ref().map(|waiting| waiting.reason.clone())
    };
    if let Some(waiting) = &current.waiting
        && !current.state.is_final()
        && before.and_then(reason) != reason(current)
    {
        let dots = theme.paint(Tone::Warn, theme.dots());
        lines.push(format!(" {dots} waiting: {}", clock.localize(&waiting.reason)));
        if let Some(text) = &waiting.hint {
            lines.push(format!("  {}", hint(&clock.localize(text), theme).trim_end()));
        }
    }
    if let Some(need) = current.needs.as_ref().filter(|_| !current.state.is_final())
        && before.and_then(|before| before.needs.as_ref()) != Some(need)
    {
        lines.extend(blocker_lines(need, clock, theme));
    }
    lines
}

/// Returns lines that explain why an operation has not made progress for long, and what to do.
fn blocker_lines(need: &OperationBlocker, clock: &LocalClock, theme: Theme) -> Vec<String> {
    let dots = theme.paint(Tone::Warn, theme.dots());
    let what = clock.localize(&need.what);
    let mut lines = vec![format!(" {dots} no progress for a long time: {what}")];
    lines.push(format!("  {}", hint(&format!("for details: {}", need.look), theme).trim_end()));
    if let Some(cancel) = &need.cancel {
        lines.push(format!("  {}", hint(&format!("to cancel it: {cancel}"), theme).trim_end()));
    }
    lines
}

fn phase_line(operation: &OperationView, at: usize, theme: Theme) -> String {
    // An update fails with its trial. If the previous version does not start either, the result has a hint.
    let undo = operation
        .phases
        .iter()
        .position(|it| it.phase == Phase::Undo)
        .filter(|_| operation.kind == "update");
    let failed = undo == Some(at + 1)
        || at + 1 == operation.phases.len()
            && matches!(operation.state, OperationState::Failed | OperationState::Cancelled)
            && (undo.is_none() || operation.summary.hint.is_some());
    let mark = if failed {
        theme.paint(Tone::Bad, theme.cross())
    } else {
        theme.paint(Tone::Good, theme.tick())
    };
    let name = phase_name(operation, at);
    let took = phase_duration(operation, at).map(span).unwrap_or_default();
    format!(" {mark} {name:<PHASE_WIDTH$} {took}").trim_end().to_owned()
}

fn phase_duration(operation: &OperationView, at: usize) -> Option<u64> {
    let phase = operation.phases.get(at)?;
    if phase.took_ms.is_some() {
        return phase.took_ms;
    }
    let end = operation.phases.get(at + 1).map(|next| next.began).or(operation.finished)?;
    Some(end.since(phase.began).ms())
}

/// Returns the current phase and its progress, for a line that is updated in place.
pub(crate) fn progress_line(operation: &OperationView, clock: &LocalClock, theme: Theme) -> String {
    let at = operation.phases.len().checked_sub(1).filter(|at| !is_done(operation, *at));
    let (name, since) = match at.and_then(|at| operation.phases.get(at).map(|it| (at, it))) {
        Some((at, phase)) => (phase_name(operation, at), phase.began),
        None => (clean(&operation.kind), operation.created),
    };
    let elapsed = span(clock.now.since(since).ms());
    let mut text = format!("{name:<PHASE_WIDTH$} {elapsed}");
    if let Some(waiting) = &operation.waiting {
        text.push_str(&format!("  waiting: {}", clock.localize(&waiting.reason)));
    } else if let Some(progress) = &operation.progress {
        text.push_str(&progress_text(progress, theme));
    }
    text
}

fn progress_text(progress: &Progress, theme: Theme) -> String {
    let mut text = String::new();
    if !progress.text.is_empty() {
        text.push_str(&format!("  {}", clean(&progress.text)));
    }
    match (progress.bytes, progress.total_bytes) {
        (Some(done), Some(all)) => {
            let percent = done.get().saturating_mul(100).checked_div(all.get()).unwrap_or(100);
            let amount = format!("{} of {}", done.rounded(), all.rounded());
            // The text of a migration has it already.
            if !text.ends_with(&amount) {
                text.push_str(&format!("  {amount}"));
            }
            text.push_str(&format!(", {percent} %"));
        }
        (Some(done), None) => text.push_str(&format!("  {}", done.rounded())),
        (None, _) => (),
    }
    if let Some(rate) = progress.rate.filter(|rate| *rate != Bytes(0)) {
        text.push_str(&format!("  {}/s", rate.rounded()));
    }
    if let Some(downtime) = progress.expected_downtime_ms {
        text.push_str(&format!("  expected downtime {} {}", theme.about(), span(downtime)));
    }
    text
}

/// Returns the result of an operation, with its downtime and data loss.
pub(crate) fn end(operation: &OperationView, clock: &LocalClock, theme: Theme) -> String {
    let target = theme.paint(Tone::Strong, &short_target(operation));
    let word = match operation.state {
        OperationState::Running => theme.paint(Tone::Warn, "running"),
        OperationState::Succeeded => theme.paint(Tone::Good, "done"),
        OperationState::Failed => theme.paint(Tone::Bad, "failed"),
        OperationState::Cancelled => theme.paint(Tone::Warn, "cancelled"),
    };
    let mut text = format!("{target}: {} {word}", clean(&operation.kind));
    if let Some(finished) = operation.finished {
        text.push_str(&format!(" in {}", finished.since(operation.created).rounded()));
    }
    let summary = &operation.summary;
    if !summary.message.is_empty() {
        let lines: Vec<_> = summary.message.lines().map(|line| clock.localize(line)).collect();
        text.push_str(&format!(": {}", lines.join("\n    ")));
    }
    text.push('\n');
    if let Some(downtime) = summary.downtime_ms {
        text.push_str(&format!("  downtime {}\n", span(downtime)));
    }
    if let Some(lost) = &summary.loss {
        text.push_str(&format!("  {}\n", loss(lost, clock)));
    }
    if let Some(text_hint) = &summary.hint {
        text.push_str(&hint(&clock.localize(text_hint), theme));
    }
    text
}

/// Returns the upper bound of the data loss.
pub(crate) fn loss(loss: &Loss, clock: &LocalClock) -> String {
    if loss.keeps_acknowledged {
        return Loss::NONE_ACKNOWLEDGED.to_owned();
    }
    let (from, until) = (clock.format_time(loss.from), clock.format_time(loss.until));
    // Omit the date of the second time if it is the same.
    let until = match (from.split_once(' '), until.split_once(' ')) {
        (Some((day, _)), Some((same, time))) if day == same => time.to_owned(),
        _ => until,
    };
    let window = Span::from_ms(loss.window_ms).rounded_up();
    let bytes = match loss.last_known_bytes {
        // This is only what the node measured last, not what was written later. So zero has no meaning.
        Some(Bytes(0)) | None => String::new(),
        Some(bytes) => format!("; at least {}", bytes.rounded()),
    };
    let less =
        loss.describe_loss_at_last_renewal().map(|less| format!("; {less}")).unwrap_or_default();
    format!("lost at most {window} of writes between {from} and {until}{less}{bytes}")
}
