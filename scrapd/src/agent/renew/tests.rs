//! Tests of the reports in renewals.

use scrap_schema::node::{CopyReport, MigrationFacts};
use scrap_schema::unit::Bytes;

use super::*;

#[test]
fn renewal_contains_only_changed_reports() {
    let report = |problem: &str| {
        let problem = Some(problem.to_owned());
        let (copies, migration) = (BTreeMap::new(), MigrationFacts::default());
        GrainReport {
            restored: None,
            data: None,
            run: None,
            copies,
            problem,
            killed: false,
            start_fails: false,
            egress_drops: None,
            routes: Default::default(),
            tunnel: None,
            sync: None,
            migration,
        }
    };
    let all = |reports: &[(u128, &str)]| -> BTreeMap<GrainId, GrainReport> {
        reports.iter().map(|(grain, problem)| (GrainId(*grain), report(problem))).collect()
    };
    let last_report =
        LastReport { reports: all(&[(1, "a"), (2, "b"), (3, "c")]), ..LastReport::default() };
    let message = changed_reports(&last_report, &all(&[(1, "a"), (2, "B"), (4, "d")]));
    let expected =
        [(GrainId(2), Some(report("B"))), (GrainId(3), None), (GrainId(4), Some(report("d")))];
    assert_eq!(message, expected.into());
    assert_eq!(
        changed_reports(&LastReport::default(), &all(&[(1, "a")])).len(),
        1,
        "the first renewal contains all reports"
    );
}

#[test]
fn renewal_is_not_complete_before_the_first_report() {
    let (mut last_report, reports) = (LastReport::default(), BTreeMap::new());
    assert!(!last_report.needs_all(None));
    assert!(last_report.needs_all(Some(&reports)));
    last_report.full = true;
    assert!(!last_report.needs_all(Some(&reports)));
}

#[test]
fn stream_progress_does_not_count_as_report_change() {
    let report = |sending: Option<(u64, u64)>, rounds| {
        let sending = sending.map(|(bytes, total)| (Bytes(bytes), Bytes(total)));
        let copy = CopyReport {
            common: None,
            current_to: None,
            pending: Bytes(0),
            sending,
            rate: Bytes(0),
            rounds,
            problem: None,
        };
        let (copies, migration) = ([(NodeId(2), copy)].into(), MigrationFacts::default());
        GrainReport {
            restored: None,
            data: None,
            run: None,
            copies,
            problem: None,
            killed: false,
            start_fails: false,
            egress_drops: None,
            routes: Default::default(),
            tunnel: None,
            sync: None,
            migration,
        }
    };
    let received = report(Some((1, 9)), 1);
    for (sending, rounds, expected) in [
        (Some((1, 9)), 1, false),
        (Some((5, 9)), 1, false),
        (None, 1, true),
        (Some((1, 9)), 2, true),
    ] {
        let found = has_news(Some(&received), &report(sending, rounds));
        assert_eq!(found, expected, "{sending:?} {rounds}");
    }
    assert!(has_news(None, &received), "the leader has received no report");
}

#[test]
fn boot_ids_are_unique() {
    let numbers: std::collections::BTreeSet<u64> = (0..1000).map(|_| new_start_id()).collect();
    assert_eq!(numbers.len(), 1000);
    // Every JSON parser can represent them exactly.
    assert!(numbers.iter().all(|number| *number < 1 << 53 && *number != 0));
}
