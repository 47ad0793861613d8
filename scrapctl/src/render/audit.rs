//! Formats the audit log.

use scrap_schema::audit::AuditEntry;

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone};

const COLUMNS: &[Column] = &[
    Column::new("WHEN", "at"),
    Column::new("WHO", "by"),
    Column::new("WHAT", "what"),
    Column::new("RESULT", "result"),
    Column::new("BEFORE", "before").wide(),
    Column::new("AFTER", "after").wide(),
    Column::new("INDEX", "index").wide().align_right(),
];

/// Returns the table of `audit`.
pub(crate) fn grid(entries: &[AuditEntry], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |entry: &AuditEntry| {
        let times =
            if entry.times > 1 { format!(", {} times", entry.times) } else { String::new() };
        let (result, tone) = match &entry.refused {
            None => (format!("done{times}"), Tone::Plain),
            Some(why) => (format!("refused{times}: {why}"), Tone::Warn),
        };
        vec![
            Cell::raw(clock.format_time(entry.at), entry.at),
            Cell::new(&entry.by),
            Cell::raw(clock.localize(&entry.what), &entry.what),
            Cell::raw(clock.localize(&result), result).tone(tone),
            Cell::optional(entry.before.as_ref(), theme),
            Cell::optional(entry.after.as_ref(), theme),
            Cell::new(entry.index.to_string()),
        ]
    };
    Grid::new(COLUMNS, entries.iter().map(row).collect())
}
