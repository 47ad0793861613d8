//! Tests the commands for snapshots: `snapshots`, `restore` to a time, and `pull` of files in a snapshot.

use scrap_schema::api::{GrainView, SnapshotPurpose, SnapshotView, SnapshotsView};
use scrap_schema::problem::Code;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;

use crate::fake::{FakeNode, Reaction};
use crate::values::grain;
use crate::{ok, problem, run, run_in};

/// A snapshot of 2026-01-01 at this minute after midnight.
fn snapshot(minute: u8) -> SnapshotView {
    let midnight: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    SnapshotView {
        guid: Guid(u64::from(minute)),
        name: None,
        storage_name: Some(format!("scrap.{:016x}.{minute:016x}", 1).parse().unwrap()),
        purpose: SnapshotPurpose::Automatic,
        created: Timestamp(midnight.0 + i64::from(minute) * 60_000),
        written: None,
        nodes: vec!["ada".parse().unwrap()],
    }
}

fn list(minutes: std::ops::Range<u8>) -> Reaction {
    let snapshots = minutes.map(snapshot).collect();
    ok(&SnapshotsView { snapshots, unanswered: vec!["bob".parse().unwrap()] })
}

fn bytes(kind: &'static str, bytes: &[u8]) -> Reaction {
    Reaction::Stream { kind, bytes: bytes.to_vec(), stay: false }
}

#[test]
fn table_hides_most_automatic_snapshots() {
    let node = FakeNode::start(|_, _| list(0..20));
    let short = run(&[&node.address], &["snapshots", "web", "--no-headers"]);
    assert_eq!((short.status, short.stdout.lines().count()), (0, 5), "{short:?}");
    assert!(short.stderr.contains("15 more: scrapctl snapshots web --all"), "{short:?}");
    assert!(short.stderr.contains("no answer from bob"), "{short:?}");
    for args in [["--all", "--no-headers"], ["-o", "name"]] {
        let all = run(&[&node.address], &[&["snapshots", "web"][..], &args].concat());
        assert_eq!((all.status, all.stdout.lines().count()), (0, 20), "{all:?}");
    }
}

#[test]
fn info_for_programs_lists_the_automatic_snapshots_if_the_node_answers() {
    for (answers, expected) in [(true, 3), (false, 0)] {
        let node = FakeNode::start(move |seen, _| match seen.line.ends_with("/snapshots") {
            true if answers => list(0..3),
            true => problem(Code::NotFound, 404, "no such route"),
            false => {
                let mut web = grain("web");
                web.status.snapshots.clear();
                ok(&web)
            }
        });
        let ran = run(&[&node.address], &["-o", "json", "info", "web"]);
        let view: GrainView = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!((ran.status, view.status.snapshots.len()), (0, expected), "{ran:?}");
        assert_eq!(ran.stderr.contains("automatic snapshots are missing"), !answers, "{ran:?}");
    }
}

#[test]
fn folder_at_a_time_is_written_to_stdout_as_an_archive() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("GET /v1/grains/web/snapshots?") => list(7..8),
        line if line.starts_with("GET /v1/grains/web/download?") => {
            bytes("application/x-tar", b"archive")
        }
        _ => crate::empty_list(),
    });
    let ran = run(&[&node.address], &["pull", "web@2026-01-01 00:07:/var/mail", "-"]);
    assert_eq!((ran.status, ran.stdout.as_str()), (0, "archive"), "{ran:?}");
    // The download uses the snapshot that was found, not the time again.
    let lines = node.lines();
    assert!(lines[0].contains("snapshot=2026-01-01T00%3A07%3A59.999Z"), "{lines:?}");
    let download = "GET /v1/grains/web/download?snapshot=0000000000000007&path=%2Fvar%2Fmail";
    assert_eq!(lines[1..], [download]);
}

#[test]
fn incomplete_download_leaves_no_file() {
    let node = FakeNode::start(|_, _| Reaction::Cut("the first half".to_owned()));
    let home = tempfile::tempdir().unwrap();
    let target = home.path().join("notes.txt");
    let args = ["pull", "web@before:/notes.txt", target.to_str().unwrap()];
    let ran = run_in(home.path(), &[&node.address], &args);
    assert_ne!(ran.status, 0, "{ran:?}");
    assert!(ran.stderr.contains("cannot copy web:/notes.txt completely"), "{ran:?}");
    let left: Vec<_> = std::fs::read_dir(home.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .filter(|name| name.to_string_lossy().contains("notes"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn nothing_is_restored_without_a_snapshot_from_before() {
    let node = FakeNode::start(|seen, _| match seen.line.as_str() {
        line if line.starts_with("GET /v1/grains/web/snapshots?") => {
            let detail = "there is no snapshot from before 2026-01-01T00:00:00.999Z";
            problem(Code::NotFound, 404, detail)
        }
        _ => crate::empty_list(),
    });
    let ran = run(&[&node.address], &["restore", "web", "2026-01-01 00:00", "--yes"]);
    assert_ne!(ran.status, 0, "{ran:?}");
    assert!(ran.stderr.contains("there is no snapshot from before"), "{ran:?}");
    assert!(node.lines().iter().all(|line| line.starts_with("GET ")), "{:?}", node.lines());
}
