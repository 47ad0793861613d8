//! Formats orphans as a table and with all details.

use scrap_schema::api::{ChangeKind, MissingFiles, OrphanDiff, OrphanMount, OrphanView};

use super::grid::{Cell, Column, Grid};
use super::text::{Fields as _, LocalClock, Theme, Tone, clean, count, short_size};

const COLUMNS: &[Column] = &[
    Column::new("ID", "id"),
    Column::new("GRAIN", "grain"),
    Column::new("NODE", "node"),
    Column::new("EPOCH", "epoch").align_right(),
    Column::new("NEWER", "newer_bytes").align_right(),
    Column::new("USED", "used_bytes").align_right(),
    Column::new("KEPT", "kept").align_right(),
];

/// Returns the table of `orphan ls`.
pub(crate) fn grid(orphans: &[OrphanView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |orphan: &OrphanView| {
        vec![
            Cell::new(&orphan.id),
            Cell::optional(orphan.grain_name.as_ref(), theme),
            Cell::new(orphan.node.as_str()),
            Cell::new(orphan.epoch.to_string()),
            Cell::raw(short_size(orphan.newer), orphan.newer.get()),
            match orphan.missing {
                true => Cell::raw("missing", orphan.used.get()).tone(Tone::Warn),
                false => Cell::raw(short_size(orphan.used), orphan.used.get()),
            },
            Cell::raw(clock.age(orphan.kept), orphan.kept),
        ]
    };
    Grid::new(COLUMNS, orphans.iter().map(row).collect())
}

/// Returns all details of an orphan.
pub(crate) fn info(orphan: &OrphanView, clock: &LocalClock, theme: Theme) -> String {
    let mut text = theme.heading(&clean(&orphan.id));
    match &orphan.grain_name {
        Some(name) => text.field("grain", name.as_str()),
        None => text.field("grain", format!("{} (deleted)", orphan.grain)),
    }
    text.field("node", orphan.node.as_str());
    text.field("written in", format!("epoch {}", orphan.epoch));
    let written = orphan.written_until.unwrap_or(orphan.head.created);
    text.field("last write", format!("{} at the latest", clock.format_time(written)));
    let (head, taken) = (orphan.head.guid, clock.format_time(orphan.head.created));
    text.field("last state", format!("snapshot {head}, taken {taken}"));
    let (common, since) = match orphan.base {
        Some(base) => (format!("up to snapshot {base}"), " since the state in common"),
        None => ("nothing".to_owned(), ""),
    };
    text.field("in common", common);
    text.field("newer", format!("about {}{since}", orphan.newer.rounded()));
    match orphan.missing {
        true => text.field(
            "missing",
            format!(
                "{} does not have the data any more; `scrapctl orphan discard {}` removes the entry",
                orphan.node,
                clean(&orphan.id)
            ),
        ),
        false => text.field("used", orphan.used.rounded()),
    }
    text.optional_field("operation", orphan.operation.map(|id| format!("{id} is using it")));
    text.field("kept since", clock.time_and_ago(orphan.kept));
    text
}

/// Returns one line for each file that changed since the last state in common with the grain.
pub(crate) fn diff(diff: &OrphanDiff, theme: Theme) -> String {
    if diff.changes.is_empty() {
        return "no file differs from the last state in common with the grain\n".to_owned();
    }
    let mut text = String::new();
    for change in &diff.changes {
        let (sign, tone) = match change.kind {
            ChangeKind::Added => ("+", Tone::Good),
            ChangeKind::Removed => ("-", Tone::Bad),
            ChangeKind::Modified => ("M", Tone::Warn),
            ChangeKind::Renamed => ("R", Tone::Warn),
        };
        let path = clean(&change.path);
        let line = match &change.from {
            Some(from) => format!("{} {} {path}", clean(from), theme.arrow()),
            None => path,
        };
        text.push_str(&format!("{}  {line}\n", theme.paint(tone, sign)));
    }
    if diff.more {
        text.push_str("there are more changes; show them with --limit\n");
    }
    text
}

/// Returns one line for each file that `orphan copy` has copied, and for each that the grain has in another version.
pub(crate) fn copied(files: &MissingFiles, theme: Theme) -> String {
    let lines = |paths: &[String], tone, sign| -> String {
        paths.iter().map(|path| format!("{}  {}\n", theme.paint(tone, sign), clean(path))).collect()
    };
    lines(&files.copied, Tone::Good, "+") + &lines(&files.different, Tone::Warn, "!")
}

/// Returns the totals of `orphan copy`.
pub(crate) fn copy_summary(files: &MissingFiles, grain: &str, dry_run: bool) -> String {
    let count = |number: usize, noun: &str| match files.more {
        true => format!("at least {number} {noun}s"),
        false => count(number, noun),
    };
    let folders = files.copied.iter().filter(|path| path.ends_with('/')).count();
    let mut text = format!(
        "{} {} and {} into {grain}",
        if dry_run { "would copy" } else { "copied" },
        count(files.copied.len() - folders, "file"),
        count(folders, "folder")
    );
    if !files.different.is_empty() {
        let different = count(files.different.len(), "file");
        text.push_str(&format!("; it keeps its own version of {different}, marked with `!`"));
    }
    text
}

/// Returns the node and the path where an orphan is mounted.
pub(crate) fn mount(mount: &OrphanMount) -> String {
    format!("{}:{}\n", mount.node, clean(&mount.path))
}
