//! Formats events as lines and as CSV.

use scrap_schema::event::{Event, Severity};

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone};

const COLUMNS: &[Column] = &[
    Column::new("INDEX", "index").align_right(),
    Column::new("TIME", "time"),
    Column::new("TOPIC", "topic"),
    Column::new("SEVERITY", "severity"),
    Column::new("MESSAGE", "message"),
    Column::new("GRAIN", "grain_id").wide(),
    Column::new("NODE", "node_id").wide(),
    Column::new("OPERATION", "operation_id").wide(),
];

fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Info => Tone::Plain,
        Severity::Warning => Tone::Warn,
        Severity::Critical => Tone::Bad,
    }
}

/// Returns an event as one line. The columns have fixed widths, so that past and followed events are aligned.
pub(crate) fn line(event: &Event, clock: &LocalClock, theme: Theme) -> String {
    let message = theme.paint(tone(event.severity), &clock.localize(&event.message));
    let index = theme.paint(Tone::Dim, &format!("{:>7}", event.index));
    format!("{index}  {}  {:<11}  {message}\n", clock.format_time(event.at), event.topic)
}

/// Returns the table for `-o name` and `-o csv`.
pub(crate) fn grid(events: &[Event], theme: Theme, clock: &LocalClock) -> Grid {
    let row = |event: &Event| {
        let tone = tone(event.severity);
        vec![
            Cell::new(event.index.to_string()),
            Cell::raw(clock.format_time(event.at), event.at),
            Cell::new(event.topic.to_string()),
            Cell::new(event.severity.to_string()).tone(tone),
            Cell::raw(clock.localize(&event.message), &event.message).tone(tone),
            Cell::optional(event.grain, theme),
            Cell::optional(event.node, theme),
            Cell::optional(event.operation, theme),
        ]
    };
    Grid::new(COLUMNS, events.iter().map(row).collect())
}
