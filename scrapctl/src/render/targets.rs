//! Formats backup targets as a table and with all details.

use scrap_schema::api::TargetView;
use scrap_schema::backup::Verification;
use scrap_schema::codes::FindingCode;
use scrap_schema::id::Name;

use super::backups::failure_lines;
use super::grid::{Cell, Column, Grid};
use super::text::{Fields as _, LocalClock, Theme, Tone, clean, count, hint, join_names};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("KIND", "kind"),
    Column::new("LOCATION", "location"),
    Column::new("NODE", "node"),
    Column::new("BACKUPS", "backups").align_right(),
    Column::new("STATE", "state"),
];

fn kind(target: &TargetView) -> &'static str {
    match (&target.spec.restic, &target.spec.zfs) {
        (Some(_), _) => "restic",
        (None, Some(_)) => "zfs",
        (None, None) => "removable",
    }
}

fn location(target: &TargetView) -> String {
    match target.spec.disks() {
        [] => target.spec.location(),
        disks => disks.iter().map(|disk| disk.name.as_str()).collect::<Vec<_>>().join(", "),
    }
}

fn state(TargetView { spec, status, .. }: &TargetView) -> (String, Tone) {
    let has = |code| status.notices.iter().any(|notice| notice.code == code);
    match (&status.job, &status.disk) {
        (Some(job), _) => (job.clone(), Tone::Plain),
        _ if status.busy => ("about to begin a job".to_owned(), Tone::Plain),
        _ if status.verifications.iter().any(|it| it.damage.is_some()) => {
            ("damaged".to_owned(), Tone::Bad)
        }
        _ if status.failure.is_some() || !status.failing.is_empty() => {
            ("failing".to_owned(), Tone::Bad)
        }
        (_, None) if has(FindingCode::TargetUnused) => ("no policy uses it".to_owned(), Tone::Warn),
        _ if has(FindingCode::TargetOnOwnDisk) => ("on a node's own disk".to_owned(), Tone::Warn),
        (None, Some(disk)) => (format!("{disk} can be unplugged"), Tone::Good),
        (None, None) if spec.removable.is_some() => ("no disk".to_owned(), Tone::Plain),
        (None, None) if spec.read_only => ("read-only".to_owned(), Tone::Plain),
        (None, None) => ("idle".to_owned(), Tone::Good),
    }
}

/// Returns the table of `target ls`.
pub(crate) fn grid(targets: &[TargetView], theme: Theme) -> Grid {
    let row = |target: &TargetView| {
        let (state, tone) = state(target);
        vec![
            Cell::new(target.metadata.name.as_str()).tone(Tone::Strong),
            Cell::new(kind(target)),
            Cell::new(location(target)),
            Cell::optional(target.spec.node.as_ref(), theme),
            Cell::new(target.status.backups.to_string()),
            Cell::new(state).tone(tone),
        ]
    };
    Grid::new(COLUMNS, targets.iter().map(row).collect())
}

/// Returns all details of a target.
pub(crate) fn info(target: &TargetView, clock: &LocalClock, theme: Theme) -> String {
    let (status, (state, tone)) = (&target.status, state(target));
    let name = theme.paint(Tone::Strong, target.metadata.name.as_str());
    let mut text = format!("{name}  {}\n", theme.paint(tone, &clean(&state)));
    text.field(kind(target), clean(&location(target)));
    text.field("node", target.spec.node.as_ref().map_or("any", Name::as_str));
    let newest = status
        .last_backup
        .map(|at| format!(", the newest one {}", clock.ago(at)))
        .unwrap_or_default();
    text.field("content", format!("{}{newest}", count(status.backups, "backup")));
    let pruned = status.maintained.filter(|_| target.spec.permits_deletion());
    text.field("pruned", pruned.map_or("never".to_owned(), |at| clock.ago(at)));
    if status.verifications.is_empty() {
        text.field("verified", "never");
    }
    for Verification { disk, at, damage, failure, .. } in &status.verifications {
        let disk = disk.as_ref().map(|disk| format!(" (disk {disk})")).unwrap_or_default();
        let when = at.map_or("never".to_owned(), |at| clock.ago(at));
        text.field("verified", format!("{when}{disk}"));
        if let Some(damage) = damage {
            text.field("damage", clean(&damage.what));
            text.extend(damage.hint.iter().map(|advice| hint(advice, theme)));
        }
        text.extend(failure.iter().map(|it| failure_lines("not verified", it, clock, theme)));
    }
    for notice in &status.notices {
        text.field("warning", clean(&notice.message));
        text.extend(notice.hint.iter().map(|advice| hint(advice, theme)));
    }
    if !status.failing.is_empty() {
        let grains = join_names(&status.failing);
        text.field("failing", format!("backups of {grains}: `scrapctl status` shows why"));
    }
    text.extend(
        status.failure.iter().map(|failure| failure_lines("failing", failure, clock, theme)),
    );
    text
}
