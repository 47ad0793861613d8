//! Formats the effects of the loss of a node or a zone, and the moves of `rebalance`.

use scrap_schema::api::{
    FailureView, ForecastOutcome, ForecastStart, ForecastView, GrainForecastView, MoveView,
    RebalanceView,
};
use scrap_schema::unit::Span;

use super::grid::{Cell, Column, Grid};
use super::text::{Theme, Tone, clean, join_names, span};
use crate::cli::ListArgs;
use crate::failure::Result;

/// The columns of one grain. The output for programs adds [`FAILURE_COLUMNS`].
const COLUMNS: &[Column] = &[
    Column::new("GRAIN", "grain"),
    Column::new("NODE", "node"),
    Column::new("OUTCOME", "outcome"),
    Column::new("ON", "new_node"),
    Column::new("MAX-LOSS", "loss_ms").align_right(),
    Column::new("LOSS-NOW", "loss_now_ms").align_right().wide(),
    Column::new("ANSWERS-AFTER", "answers_after_ms").align_right(),
];
const FAILURE_COLUMNS: &[Column] =
    &[Column::new("FAILURE", "failure"), Column::new("REASON", "reason")];
const MOVE_COLUMNS: &[Column] = &[
    Column::new("GRAIN", "grain"),
    Column::new("FROM", "from"),
    Column::new("TO", "to"),
    Column::new("DOWNTIME", "expected_downtime_ms").align_right(),
    Column::new("REASON", "reason"),
];

/// Returns the first failure with all its grains, and one line for each other failure.
pub(crate) fn text(view: &ForecastView, wide: bool, theme: Theme) -> Result<String> {
    let Some((first, others)) = view.failures.split_first() else {
        return Ok("no node is online\n".to_owned());
    };
    let worst = if others.is_empty() { "" } else { "worst case: " };
    let nodes = first.zone.as_ref().map(|_| format!(" ({})", join_names(&first.nodes)));
    let lost = theme.paint(Tone::Strong, &label(first));
    let quorum = match first.keeps_quorum {
        true => "the quorum is kept".to_owned(),
        false => theme.paint(Tone::Bad, "the quorum is lost"),
    };
    let mut text = format!("{worst}if {lost}{} is lost, {quorum}", nodes.unwrap_or_default());
    if first.grains.is_empty() {
        text.push_str(", and no grain is interrupted\n");
    } else {
        let grid = Grid::new(COLUMNS, first.grains.iter().map(|it| row(it, theme)).collect());
        text.push_str(&format!("\n\n{}", grid.table(&ListArgs::default(), wide, theme)?));
        text.push_str(&explanations(first, theme));
    }
    if !others.is_empty() {
        text.push_str("\nother failures:\n");
    }
    for other in others {
        text.push_str(&format!("  {}: {}\n", label(other), clean(&other.summary)));
    }
    Ok(text)
}

/// Returns `node ada` or `zone attic`.
fn label(failure: &FailureView) -> String {
    match &failure.zone {
        Some(zone) => format!("zone {}", clean(zone)),
        None => format!("node {}", join_names(&failure.nodes)),
    }
}

/// Returns the reasons, hints and notes below the table. Grains with the same sentence share a line.
fn explanations(failure: &FailureView, theme: Theme) -> String {
    let mut groups: Vec<(String, Vec<_>)> = Vec::new();
    for grain in &failure.grains {
        let hint = grain.hint.as_ref().map(|hint| {
            format!("\n  {} {}", theme.paint(Tone::Dim, "after the failure:"), clean(hint))
        });
        let reason = grain.reason.as_ref().map(|it| clean(it) + &hint.unwrap_or_default());
        let unmeasured = grain.start.as_ref().filter(|start| !start.is_measured);
        let unmeasured =
            unmeasured.map(|_| "no start was measured yet, so its duration is missing");
        let notes = grain.notes.iter().map(String::as_str).chain(unmeasured).map(clean);
        for sentence in reason.into_iter().chain(notes) {
            match groups.iter_mut().find(|(known, _)| *known == sentence) {
                Some((_, names)) => names.push(grain.name.clone()),
                None => groups.push((sentence, vec![grain.name.clone()])),
            }
        }
    }
    let lines =
        groups.iter().map(|(sentence, names)| format!("{}: {sentence}\n", join_names(names)));
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

fn row(grain: &GrainForecastView, theme: Theme) -> Vec<Cell> {
    let tone = match grain.outcome {
        ForecastOutcome::Starts if !grain.breaks_policy => Tone::Good,
        ForecastOutcome::Starts | ForecastOutcome::Waits => Tone::Warn,
        ForecastOutcome::Down | ForecastOutcome::Stops | ForecastOutcome::Silent => Tone::Bad,
    };
    let of_start = |cell: &dyn Fn(&ForecastStart) -> Cell| {
        grain.start.as_ref().map_or_else(|| Cell::empty(theme), cell)
    };
    let loss = |ms: u64| match ms {
        0 => Cell::raw("none", ms),
        _ => Cell::raw(Span::from_ms(ms).rounded_up(), ms),
    };
    vec![
        Cell::new(grain.name.as_str()).tone(Tone::Strong),
        Cell::new(grain.node.as_str()),
        Cell::new(grain.outcome.to_string()).tone(tone),
        of_start(&|start| Cell::new(start.node.as_str())),
        of_start(&|start| loss(start.loss_ms)),
        of_start(&|start| loss(start.loss_now_ms)),
        of_start(&|start| {
            let sign = if start.is_measured { theme.about() } else { ">" };
            let ms = start.answers_after_ms;
            Cell::raw(format!("{sign} {}", Span::from_ms(ms).rounded_up()), ms)
        }),
    ]
}

/// Returns one row for each grain of each failure.
pub(crate) fn grid(view: &ForecastView, theme: Theme) -> Grid {
    let rows = view.failures.iter().flat_map(|failure| {
        failure.grains.iter().map(move |grain| {
            let more = [Cell::new(label(failure)), Cell::optional(grain.reason.as_ref(), theme)];
            row(grain, theme).into_iter().chain(more).collect()
        })
    });
    Grid::new(&[COLUMNS, FAILURE_COLUMNS].concat(), rows.collect())
}

/// Returns the table of the moves, or a sentence if there are none.
pub(crate) fn moves_text(plan: &RebalanceView, theme: Theme) -> Result<String> {
    match plan.moves.is_empty() {
        true => Ok("no move is suggested\n".to_owned()),
        false => moves_grid(plan, theme).table(&ListArgs::default(), false, theme),
    }
}

/// Returns one row per move.
pub(crate) fn moves_grid(plan: &RebalanceView, theme: Theme) -> Grid {
    let row = |step: &MoveView| {
        let downtime = |ms| Cell::raw(format!("{} {}", theme.about(), span(ms)), ms);
        vec![
            Cell::new(step.grain.as_str()).tone(Tone::Strong),
            Cell::new(step.from.as_str()),
            Cell::new(step.to.as_str()),
            step.expected_downtime_ms.map_or_else(|| Cell::empty(theme), downtime),
            Cell::new(&step.reason),
        ]
    };
    Grid::new(MOVE_COLUMNS, plan.moves.iter().map(row).collect())
}
