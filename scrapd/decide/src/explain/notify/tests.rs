//! Tests of the messages for sequences of problems.

use std::collections::BTreeSet;

use expect_test::expect;

use super::*;
use crate::explain::health::RaftStatus;
use crate::fixture::TestCluster;

/// A notifier of a cluster whose problems the test chooses.
struct Notifier {
    world: TestCluster,
    watch: Watch,
    record: NotifierRecord,
}

impl Notifier {
    fn new() -> Self {
        Self {
            world: TestCluster::nodes(3),
            watch: Watch::default(),
            record: NotifierRecord::default(),
        }
    }

    /// Lets these problems last for this long, and returns the titles of the new messages.
    fn during(&mut self, seconds: u64, problems: &[Finding]) -> Vec<String> {
        let mut titles = Vec::new();
        for _ in 0..seconds / 5 {
            self.world.wait(5_000);
            let TestCluster { cluster, observed, now, .. } = &self.world;
            let raft = RaftStatus::default();
            let input = ViewInput { cluster, observed, held: &[], raft: &raft, now: *now };
            let name = "phone".parse().unwrap();
            if let Some(next) = self.watch.next_record(&input, problems, &name, &self.record) {
                let title = &next.status.outbox.last().unwrap().title;
                titles.push(title.split_once(": ").unwrap().1.to_owned());
                self.record = next;
            }
        }
        titles
    }
}

fn problem(code: FindingCode, subjects: &[&str]) -> Finding {
    let message = format!("{code} {}", subjects.join(" "));
    Finding::new(code, subjects.iter().map(ToString::to_string).collect(), message)
}

const NONE: [&str; 0] = [];

#[test]
fn failed_node_is_one_message_and_its_return_another() {
    let mut notifier = Notifier::new();
    let quorum = problem(FindingCode::QuorumAtRisk, &[]);
    let down =
        [problem(FindingCode::OwnerDown, &["nodes/ben", "grains/a", "grains/b"]), quorum.clone()];
    assert_eq!(notifier.during(40, &down), ["owner-down nodes/ben grains/a grains/b (and 1 more)"]);
    expect![[r#"
        owner-down nodes/ben grains/a grains/b
        hint: scrapctl node info ben

        quorum-at-risk 
        hint: scrapctl node ls"#]]
    .assert_eq(&notifier.record.status.outbox[0].text);
    let failed_over = [problem(FindingCode::NodeDown, &["nodes/ben"]), quorum];
    assert_eq!(notifier.during(3 * 24 * 3_600, &failed_over), NONE);
    assert_eq!(
        notifier.during(100, &[]),
        ["resolved: owner-down nodes/ben grains/a grains/b (and 1 more)"]
    );
    assert_eq!(notifier.record.open, []);
}

#[test]
fn title_has_no_details_and_the_end_names_a_node_that_is_back() {
    let mut notifier = Notifier::new();
    let message = "node n1 is fenced (since noon); 2 grains are down".to_owned();
    let down = Finding { message, ..problem(FindingCode::OwnerDown, &["nodes/n1"]) };
    assert_eq!(notifier.during(40, &[down]), ["node n1 is fenced"]);
    assert_eq!(notifier.during(40, &[]), ["node n1 is online again"]);
}

#[test]
fn short_problems_and_short_breaks_are_not_reported() {
    let (mut notifier, late) =
        (Notifier::new(), [problem(FindingCode::PolicyNotMet, &["grains/a"])]);
    assert_eq!(
        [notifier.during(25, &late), notifier.during(5, &[]), notifier.during(25, &late)].concat(),
        NONE
    );
    assert_eq!(notifier.during(10, &late).len(), 1);
    assert_eq!([notifier.during(25, &[]), notifier.during(100, &late)].concat(), NONE);
}

#[test]
fn further_grain_is_reported_and_the_problem_ends_with_the_last_one() {
    let mut notifier = Notifier::new();
    let mut late =
        |grains: &[&str]| notifier.during(60, &[problem(FindingCode::PolicyNotMet, grains)]);
    assert_eq!(late(&["grains/a"]), ["policy-not-met grains/a"]);
    assert_eq!(late(&["grains/a", "grains/b"]), ["policy-not-met grains/a grains/b"]);
    assert_eq!(late(&["grains/b"]), NONE);
    assert_eq!(notifier.during(60, &[]), ["resolved: policy-not-met grains/a grains/b"]);
}

#[test]
fn new_leader_reports_the_end_of_growth_only_after_it_has_measured() {
    let mut notifier = Notifier::new();
    let filling = [problem(FindingCode::StorageFilling, &["nodes/n1"])];
    assert_eq!(notifier.during(60, &filling).len(), 1);
    notifier.world.observed = crate::facts::observed::Observed::from(notifier.world.now);
    assert_eq!(notifier.during(12 * 3_600, &[]), NONE);
    assert_eq!(notifier.during(2 * 3_600, &[]), ["resolved: storage-filling nodes/n1"]);
}

#[test]
fn problem_that_a_worse_one_hides_has_not_ended() {
    for (first, worse, subject) in [
        (FindingCode::StorageFault, FindingCode::NodeDown, "nodes/ben"),
        (FindingCode::DowntimeBudgetLow, FindingCode::DowntimeBudgetExceeded, "grains/a"),
        (FindingCode::GrainStarting, FindingCode::GrainUnhealthy, "grains/a"),
    ] {
        let mut notifier = Notifier::new();
        notifier.during(60, &[problem(first, &[subject])]);
        let worse = problem(worse, &[subject]);
        assert_eq!(notifier.during(200, std::slice::from_ref(&worse)), [worse.message]);
    }
}

#[test]
fn critical_problem_is_repeated_daily() {
    let unhealthy = [problem(FindingCode::GrainUnhealthy, &["grains/a"])];
    assert_eq!(Notifier::new().during(60 * 3_600, &unhealthy).len(), 3);
}

#[test]
fn full_storage_does_not_resolve_its_announcement() {
    let mut notifier = Notifier::new();
    notifier.during(60, &[problem(FindingCode::StorageFilling, &["nodes/ada"])]);
    let full = problem(FindingCode::StorageFull, &["nodes/ada"]);
    assert_eq!(notifier.during(600, &[full]), ["storage-full nodes/ada"]);
}

#[test]
fn new_leader_reports_only_what_the_record_lacks() {
    let mut notifier = Notifier::new();
    let full = problem(FindingCode::StorageFull, &["nodes/ada"]);
    notifier.during(60, std::slice::from_ref(&full));
    let both = [full, problem(FindingCode::BackupsFailing, &["targets/nas"])];
    assert_eq!(notifier.during(25, &both), NONE);
    notifier.watch = Watch::default();
    assert_eq!(notifier.during(60, &both), ["backups-failing targets/nas"]);
}

#[test]
fn notifier_reports_the_failure_of_others_but_not_its_own() {
    let failing = ["notifiers/phone", "notifiers/mail"]
        .map(|it| problem(FindingCode::NotifierFailing, &[it]));
    assert_eq!(Notifier::new().during(60, &failing), ["notifier-failing notifiers/mail"]);
}

#[test]
fn outbox_and_messages_have_limits_and_state_what_is_left_out() {
    let mut notifier = Notifier::new();
    let long = |number| Finding {
        message: "ö\n".repeat(900),
        ..problem(FindingCode::GrainDiskFull, &[&format!("grains/{number}")])
    };
    for _ in 0..20 {
        notifier.during(40, &(0..50).map(long).collect::<Vec<_>>());
        notifier.during(40, &[]);
    }
    let outbox = &notifier.record.status.outbox;
    assert_eq!(outbox.iter().map(|it| &it.id).collect::<BTreeSet<_>>().len(), OUTBOX_MAX);
    assert!(outbox[0].text.starts_with("Older messages were dropped"));
    for message in outbox {
        assert!(message.title.len() + message.text.len() < 2_000 && !message.title.contains('\n'));
        assert!(
            message.text.ends_with("more\nhint: scrapctl status; scrapctl events"),
            "{}",
            message.text
        );
    }
}
