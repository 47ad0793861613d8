//! Formats the snapshots of a grain, and the files in them.

use std::collections::BTreeSet;

use scrap_schema::api::{FileKind, FileView, SnapshotPurpose, SnapshotView};

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, join_names, short_size};

/// Number of the newest automatic snapshots that every table contains.
const NEWEST: usize = 5;

const SNAPSHOTS: &[Column] = &[
    Column::new("ID", "id"),
    Column::new("TAKEN", "created"),
    Column::new("AGE", "age_ms").align_right(),
    Column::new("WRITTEN", "written_bytes").align_right(),
    Column::new("PURPOSE", "purpose"),
    Column::new("NAME", "name"),
    Column::new("NODES", "nodes"),
];

const FILES: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("SIZE", "size_bytes").align_right(),
    Column::new("MODIFIED", "modified"),
    Column::new("TARGET", "target"),
];

/// Returns the snapshots for a table: those of users and operations, the newest automatic ones, and the last automatic
/// one of each day. `snapshots` are ordered by time.
pub(crate) fn selection(snapshots: Vec<SnapshotView>, clock: &LocalClock) -> Vec<SnapshotView> {
    let (mut newest, mut days) = (0, BTreeSet::new());
    let mut chosen: Vec<SnapshotView> = snapshots
        .into_iter()
        .rev()
        .filter(|snapshot| match snapshot.purpose {
            SnapshotPurpose::Automatic => {
                newest += 1;
                let day = clock.format_time(snapshot.created).chars().take(10).collect::<String>();
                days.insert(day) || newest <= NEWEST
            }
            SnapshotPurpose::User | SnapshotPurpose::Operation | SnapshotPurpose::Orphan => true,
        })
        .collect();
    chosen.reverse();
    chosen
}

/// Returns the table of `snapshots`.
pub(crate) fn grid(snapshots: &[SnapshotView], clock: &LocalClock, theme: Theme) -> Grid {
    let rows = snapshots.iter().map(|snapshot| {
        let created = snapshot.created;
        vec![
            Cell::new(snapshot.guid.to_string()).tone(Tone::Strong),
            Cell::raw(clock.format_time(created), created),
            Cell::raw(clock.age(created), clock.now.since(created).ms()),
            Cell::size(snapshot.written, theme),
            Cell::new(purpose(snapshot.purpose)),
            Cell::optional(snapshot.name.as_ref(), theme),
            Cell::new(join_names(&snapshot.nodes)),
        ]
    });
    Grid::new(SNAPSHOTS, rows.collect())
}

fn purpose(purpose: SnapshotPurpose) -> &'static str {
    match purpose {
        SnapshotPurpose::Automatic => "automatic",
        SnapshotPurpose::User => "requested",
        SnapshotPurpose::Operation => "before a change",
        SnapshotPurpose::Orphan => "end of an orphan",
    }
}

/// Returns the table of `files`.
pub(crate) fn files(files: &[FileView], clock: &LocalClock, theme: Theme) -> Grid {
    let rows = files.iter().map(|file| {
        let name = match file.kind {
            FileKind::Folder => format!("{}/", file.name),
            FileKind::File | FileKind::Link | FileKind::Other => file.name.clone(),
        };
        let size = match file.kind {
            FileKind::File => Cell::raw(short_size(file.size), file.size.get()),
            FileKind::Folder | FileKind::Link | FileKind::Other => Cell::empty(theme),
        };
        vec![
            Cell::raw(name, &file.name).tone(Tone::Strong),
            size,
            Cell::raw(clock.format_time(file.modified), file.modified),
            Cell::optional(file.target.as_ref(), theme),
        ]
    });
    Grid::new(FILES, rows.collect())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use scrap_schema::snapshot::Guid;
    use scrap_schema::time::Timestamp;
    use scrap_schema::unit::Bytes;

    use super::*;
    use crate::cli::ListArgs;

    const THEME: Theme = Theme { color: false, utf8: true };
    const HOUR: i64 = 3_600_000;

    fn clock() -> LocalClock {
        LocalClock { now: Timestamp(72 * HOUR), zone: jiff::tz::TimeZone::UTC }
    }

    /// Returns a snapshot that was taken this many hours after the beginning of 1970.
    fn snapshot(hour: i64, purpose: SnapshotPurpose) -> SnapshotView {
        let is_named = purpose == SnapshotPurpose::User;
        SnapshotView {
            storage_name: None,
            guid: Guid(hour.unsigned_abs()),
            name: is_named.then(|| "before".parse().unwrap()),
            purpose,
            created: Timestamp(hour * HOUR),
            written: (!is_named).then_some(Bytes(3 << 20)),
            nodes: vec!["ada".parse().unwrap(), "bob".parse().unwrap()],
        }
    }

    #[test]
    fn table_has_newest_snapshots_and_one_of_each_day() {
        let mut all: Vec<_> =
            (0..72).map(|hour| snapshot(hour, SnapshotPurpose::Automatic)).collect();
        all.insert(10, snapshot(10, SnapshotPurpose::User));
        let chosen = selection(all, &clock());
        let hours: Vec<i64> = chosen.iter().map(|it| it.created.0 / HOUR).collect();
        assert_eq!(hours, [10, 23, 47, 67, 68, 69, 70, 71]);
    }

    #[test]
    fn snapshots_render_as_table() {
        let all = [snapshot(10, SnapshotPurpose::User), snapshot(71, SnapshotPurpose::Automatic)];
        let grid = grid(&all, &clock(), THEME);
        expect![[r#"
            ID                TAKEN                AGE  WRITTEN  PURPOSE    NAME    NODES
            000000000000000a  1970-01-01 10:00:00   2d        –  requested  before  ada, bob
            0000000000000047  1970-01-03 23:00:00  60m       3M  automatic  –       ada, bob
        "#]]
        .assert_eq(&grid.table(&ListArgs::default(), false, THEME).unwrap());
    }

    #[test]
    fn files_render_as_table() {
        let file = |name: &str, kind, target: Option<&str>| FileView {
            name: name.to_owned(),
            kind,
            size: Bytes(1_234),
            modified: Timestamp(HOUR),
            target: target.map(str::to_owned),
        };
        let all = [
            file("mail", FileKind::Link, Some("/var/mail")),
            file("notes.txt", FileKind::File, None),
            file("var", FileKind::Folder, None),
        ];
        expect![[r#"
            NAME       SIZE  MODIFIED             TARGET
            mail          –  1970-01-01 01:00:00  /var/mail
            notes.txt  1.2K  1970-01-01 01:00:00  –
            var/          –  1970-01-01 01:00:00  –
        "#]]
        .assert_eq(
            &files(&all, &clock(), THEME).table(&ListArgs::default(), false, THEME).unwrap(),
        );
    }
}
