//! Formats backups: as tables, as results, and as parts of `status` and `info`.

use std::collections::BTreeSet;

use scrap_schema::api::{
    BackupSeriesView, BackupStatus, BackupSummary, GrainTime, KeptBackup, SimulationView,
};
use scrap_schema::backup::{Backup, BackupFailure, Keep, RestoreTest};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::time::Timestamp;
use serde::Serialize;

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, clean, count, hint, span};

const SERIES_COLUMNS: &[Column] = &[
    Column::new("GRAIN", "grain"),
    Column::new("TARGET", "target"),
    Column::new("BACKUPS", "backups").align_right(),
    Column::new("LAST-GOOD", "last_good"),
    Column::new("TESTED", "tested"),
    Column::new("NEXT", "next"),
    Column::new("STATE", "state"),
];

const BACKUP_COLUMNS: &[Column] = &[
    Column::new("ID", "id"),
    Column::new("TIME", "time"),
    Column::new("TARGET", "target"),
    Column::new("DISK", "disk"),
    Column::new("SIZE", "size_bytes").align_right(),
    Column::new("ADDED", "added_bytes").align_right(),
    Column::new("LOCATION", "location").wide(),
    Column::new("NOTE", "note"),
];

const SIMULATION_COLUMNS: &[Column] = &[
    Column::new("TIME", "time"),
    Column::new("AGE", "age_ms").align_right(),
    Column::new("KEPT-AS", "rule"),
];

/// Maximum number of grains that `status` names in one line.
const NAMES_MAX: usize = 8;

/// A backup with its target.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ListedBackup {
    pub(crate) target: Name,
    /// Whether its grain was removed.
    pub(crate) removed: bool,
    #[serde(skip)]
    pub(crate) trashed: bool,
    /// Distinguishes grains with the same name.
    #[serde(skip)]
    pub(crate) series: Option<GrainId>,
    #[serde(flatten)]
    pub(crate) backup: Backup,
}

fn state(status: &BackupStatus) -> (&'static str, Tone) {
    match status {
        BackupStatus { damage: Some(_), .. } => ("target damaged", Tone::Bad),
        BackupStatus { removed: true, .. } => ("grain removed", Tone::Plain),
        BackupStatus { read_only: true, test_failure: None, target_failure: None, .. } => {
            ("target read-only", Tone::Plain)
        }
        BackupStatus { next: None, read_only: false, .. } => ("not in its policy", Tone::Plain),
        BackupStatus { failure: Some(_), .. } => ("failing", Tone::Bad),
        BackupStatus { test_failure: Some(_), .. } => ("restore test failed", Tone::Bad),
        BackupStatus { target_failure: Some(_), .. } => ("target failing", Tone::Bad),
        BackupStatus { warning: Some(_), .. } => ("may be incomplete", Tone::Warn),
        BackupStatus { overdue: true, .. } => ("too old", Tone::Warn),
        BackupStatus { last_good: None, .. } => ("no backup yet", Tone::Warn),
        BackupStatus { on_disk_of: Some(_), .. } => ("on a node's own disk", Tone::Warn),
        BackupStatus { lacks, .. } if !lacks.is_empty() => ("partial", Tone::Warn),
        BackupStatus { .. } => ("ok", Tone::Good),
    }
}

/// Returns the table of `backup ls`.
pub(crate) fn series_grid(all: &[BackupSeriesView], clock: &LocalClock, theme: Theme) -> Grid {
    let ago = |at: Option<Timestamp>| {
        at.map_or_else(|| Cell::empty(theme), |at| Cell::raw(clock.ago(at), at))
    };
    let row = |BackupSeriesView { status, backups, .. }: &BackupSeriesView| {
        let (state, tone) = state(status);
        vec![
            Cell::new(status.grain.as_str()).tone(Tone::Strong),
            Cell::new(status.target.as_str()),
            Cell::new(backups.len().to_string()),
            ago(status.last_good),
            ago(status.last_test.as_ref().map(|test| test.at)),
            Cell::time(status.next, clock, theme),
            Cell::new(state).tone(tone),
        ]
    };
    Grid::new(SERIES_COLUMNS, all.iter().map(row).collect())
}

/// Describes how long a backup is exempt from pruning.
fn kept(backup: &Backup, clock: &LocalClock) -> Option<String> {
    Some(match backup.keep? {
        Keep::Forever => "kept until deleted".to_owned(),
        Keep::For(age) => format!("kept at least until {}", clock.format_time(backup.time + age)),
    })
}

/// Returns the grains to which backups belong, the oldest one first.
pub(crate) fn distinct_grains<'a>(
    backups: impl Iterator<Item = &'a ListedBackup>,
) -> BTreeSet<Option<GrainId>> {
    backups.map(|it| it.series).collect()
}

/// Returns the table of `backup ls GRAIN`.
pub(crate) fn backup_grid(all: &[ListedBackup], clock: &LocalClock, theme: Theme) -> Grid {
    let purged = distinct_grains(all.iter().filter(|it| it.removed && !it.trashed));
    let row = |ListedBackup { target, removed, trashed, series, backup }: &ListedBackup| {
        let grain = match purged.iter().position(|it| it == series) {
            Some(place) if purged.len() > 1 => {
                format!("removed grain {} of {}", place + 1, purged.len())
            }
            _ if *trashed => "grain in the trash".to_owned(),
            _ => "grain removed".to_owned(),
        };
        let notes = [
            backup.warning.clone(),
            removed.then_some(grain),
            backup.inherited.then(|| "inherited".to_owned()),
            kept(backup, clock),
        ];
        let notes: Vec<String> = notes.into_iter().flatten().collect();
        vec![
            Cell::new(backup.id.to_string()).tone(Tone::Strong),
            Cell::raw(clock.format_time(backup.time), backup.time),
            Cell::new(target.as_str()),
            Cell::optional(backup.disk.as_ref(), theme),
            Cell::size(backup.size, theme),
            Cell::size(backup.added, theme),
            Cell::new(&backup.location),
            Cell::optional((!notes.is_empty()).then(|| notes.join("; ")), theme),
        ]
    };
    Grid::new(BACKUP_COLUMNS, all.iter().map(row).collect())
}

/// Returns the table of `backup simulate`.
pub(crate) fn simulation_grid(view: &SimulationView, clock: &LocalClock) -> Grid {
    let row = |KeptBackup { time, rule }: &KeptBackup| {
        let age = view.until.since(*time);
        vec![
            Cell::raw(clock.format_time(*time), time),
            Cell::raw(age.rounded(), age.ms()),
            Cell::new(rule.to_string()),
        ]
    };
    Grid::new(SIMULATION_COLUMNS, view.kept.iter().map(row).collect())
}

/// Returns the lines for work that fails.
pub(super) fn failure_lines(
    what: &str,
    failure: &BackupFailure,
    clock: &LocalClock,
    theme: Theme,
) -> String {
    let (since, why) = (clock.format_time(failure.since), clock.localize(&failure.error.what));
    let advice = failure.error.hint.as_deref().map(|text| hint(text, theme)).unwrap_or_default();
    format!("  {} since {since}: {why}\n{advice}", theme.paint(Tone::Bad, what))
}

fn passed(test: &RestoreTest) -> String {
    let extent = if test.started { "" } else { "; a program without isolation is not started" };
    format!("in {}{extent}", span(test.duration_ms))
}

/// Returns the result of a requested backup or restore test.
pub(crate) fn result(
    series: &BackupSeriesView,
    test: bool,
    clock: &LocalClock,
    theme: Theme,
) -> String {
    let BackupStatus { grain, target, last_test, .. } = &series.status;
    let (tick, cross) =
        (theme.paint(Tone::Good, theme.tick()), theme.paint(Tone::Bad, theme.cross()));
    let failure = if test { &series.status.test_failure } else { &series.status.failure };
    if let Some(BackupFailure { error, .. }) = failure {
        let advice = error.hint.as_deref().map(|text| hint(text, theme)).unwrap_or_default();
        return format!("{cross} {grain} on {target}: {}\n{advice}", clock.localize(&error.what));
    }
    match (last_test.as_ref().filter(|_| test), series.backups.last()) {
        (Some(test), _) => format!("{tick} {grain} on {target}: restored {}\n", passed(test)),
        (None, Some(Backup { warning: Some(warning), .. })) => {
            format!("{cross} {grain} on {target}: backed up, but {}\n", clean(warning))
        }
        (None, Some(backup @ Backup { size, added, .. })) => {
            let kept = kept(backup, clock).map(|kept| format!("; {kept}")).unwrap_or_default();
            let lacks =
                lacking_data(&series.status).map(|it| format!("; {it}")).unwrap_or_default();
            let (size, added) =
                (size.unwrap_or_default().rounded(), added.unwrap_or_default().rounded());
            format!("{tick} {grain} on {target}: backed up {size}, {added} added{kept}{lacks}\n")
        }
        (None, None) => format!("{cross} {grain} on {target}: no backup\n"),
    }
}

/// Names the data of a grain that has no backup, or else the volumes that no restore test has covered.
fn lacking_data(BackupStatus { lacks, untested, last_test, .. }: &BackupStatus) -> Option<String> {
    if !lacks.is_empty() {
        return Some(format!("no current backup of {}", clean(&lacks.join(", "))));
    }
    let untested = Vec::from_iter(untested.iter().map(Name::as_str)).join(", ");
    (last_test.is_some() && !untested.is_empty()).then(|| format!("not tested: {untested}"))
}

/// Returns the section of `info` about backups.
pub(super) fn of_grain(all: &[BackupStatus], clock: &LocalClock, theme: Theme) -> String {
    let title = theme.paint(Tone::Strong, "backups");
    if all.is_empty() {
        return format!("{title}\n  none: it has no backup target\n");
    }
    let mut text = format!("{title}\n");
    for status in all {
        let (state, tone) = state(status);
        let last = status
            .last_good
            .map_or("no good one".to_owned(), |at| format!("last good one {}", clock.ago(at)));
        let tested = status
            .last_test
            .as_ref()
            .map(|test| format!("restore test passed {} {}", clock.ago(test.at), passed(test)));
        let tested = tested.unwrap_or_else(|| "no restore test passed".to_owned());
        let state = theme.paint(tone, state);
        text.push_str(&format!("  {}  {state}: {last}, {tested}\n", status.target));
        text.extend(status.warning.iter().map(|warning| format!("  {}\n", clean(warning))));
        text.extend(lacking_data(status).map(|it| format!("  {it}\n")));
        let lines = |what, failure| failure_lines(what, failure, clock, theme);
        text.extend(status.failure.iter().map(|it| lines("backups fail", it)));
        text.extend(status.test_failure.iter().map(|it| lines("restore tests fail", it)));
    }
    text
}

/// Returns the line of `status` about backups. It is empty in a cluster without grains.
pub(super) fn summary(summary: &BackupSummary, clock: &LocalClock) -> String {
    let oldest = |what: &str, GrainTime { grain, at }: &GrainTime| {
        format!("{what} {} ({grain})", clock.ago(*at))
    };
    let lacking = |what: &str, grains: &[Name]| {
        let names: Vec<&str> = grains.iter().take(NAMES_MAX).map(Name::as_str).collect();
        let more = grains.len().checked_sub(NAMES_MAX).filter(|more| *more > 0);
        let more =
            more.map(|more| format!(" and {}", count(more, "other grain"))).unwrap_or_default();
        (!grains.is_empty()).then(|| format!("{what} {}{more}", names.join(", ")))
    };
    let parts = [
        summary.oldest_backup.as_ref().map(|it| oldest("oldest", it)),
        summary.oldest_test.as_ref().map(|it| oldest("oldest restore test", it)),
        lacking("not tested:", &summary.without_test),
        lacking("no backup of", &summary.without_backup),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { String::new() } else { format!("backups: {}\n", parts.join("; ")) }
}
