//! Tests of the messages for sequences of problems.

use std::collections::BTreeSet;

use expect_test::expect;
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::kind::ObjectSpec;
use scrap_schema::node::GrainReport;
use serde_json::json;

use super::*;
use crate::explain::forecast::ForecastInput;
use crate::explain::health::{Outlooks, RaftStatus, by_subject};
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data};
use crate::leader::plan_cluster;

/// A notifier of a cluster.
struct Notifier {
    world: TestCluster,
    watch: Watch,
    spec: NotifierSpec,
    record: NotifierRecord,
}

impl Notifier {
    fn new() -> Self {
        let spec = serde_json::from_value(json!({"service": "ntfy", "secret": "s"})).unwrap();
        let (watch, record) = Default::default();
        Self { world: TestCluster::nodes(3), watch, spec, record }
    }

    /// Lets these problems last for this long, and returns the titles of the new messages.
    fn during(&mut self, seconds: u64, problems: &[Finding]) -> Vec<String> {
        let round = |_| {
            self.world.wait(5_000);
            self.round(|_| problems.to_vec())
        };
        (0..seconds / 5).filter_map(round).collect()
    }

    /// Returns the title of a new message.
    fn round(&mut self, find: impl Fn(&ViewInput<'_>) -> Vec<Finding>) -> Option<String> {
        let TestCluster { cluster, observed, now, .. } = &self.world;
        let voters: BTreeSet<_> = cluster.nodes.keys().copied().collect();
        let outlooks =
            &Outlooks::of(ForecastInput { cluster, observed, voters: &voters, now: *now });
        let raft =
            RaftStatus { leads: true, leader: Some(NodeId(3)), voters, ..Default::default() };
        let waiting = plan_cluster(cluster, observed, *now).waiting;
        let held = &by_subject(&waiting);
        let input = ViewInput { cluster, observed, held, outlooks, raft: &raft, now: *now };
        let local_time = &|at: Timestamp| format!("T{}", at.0 / 1000 % 1000);
        let origin = Origin { dashboard: "https://n3/ui/".to_owned(), local_time };
        let name = &"phone".parse().unwrap();
        let to = Recipient { name, spec: &self.spec, record: &self.record };
        self.record = self.watch.next_record(&input, &origin, &find(&input), to)?;
        let title = &self.record.status.outbox.last().unwrap().title;
        Some(title.rsplit_once(" (").unwrap().0.to_owned())
    }

    /// Creates `web` on n1 with this policy, and lets n1 fail.
    fn lose_node(&mut self, policy: &str) {
        let world = &mut self.world;
        world.grain(WEB, "web", 1, &[2, 3]);
        world.cluster.grains.get_mut(&WEB).unwrap().spec.policy = policy.parse().unwrap();
        world.apply_ok(Command::GrainLeaseEnabled { grain: WEB, epoch: Epoch(1), seen: None });
        world.wait(10_000);
        let copies = [2, 3].map(|it| (NodeId(it), copy_seen("1.5", world.now.wall, 0))).into();
        world.report(1, [(WEB, GrainReport { copies, ..data("1.5", true, Epoch(1)) })].into());
        world.wait(25_000);
        world.fence(1);
    }

    /// Runs the leader, and n2 and n3, for this long. Returns the new messages.
    fn lead(&mut self, seconds: u64) -> String {
        let mut all = String::new();
        for _ in 0..seconds / 5 {
            let world = &mut self.world;
            world.wait(5_000);
            for node in [2, 3] {
                let is_owner = world.grain_state(WEB).owner == Some(NodeId(node));
                if !is_owner {
                    world.report(node, [(WEB, copy("1.5"))].into());
                } else if let Some(report) = world.observed.nodes.get_mut(&NodeId(node)) {
                    (report.last, report.full) = (world.now.boot, false);
                }
            }
            world.observed.refresh(&world.cluster, world.now);
            for command in plan_cluster(&world.cluster, &world.observed, world.now).commands {
                drop(world.try_apply(command));
            }
            if self.round(|input| cluster_status(input).reasons).is_some() {
                let message = self.record.status.outbox.last().unwrap();
                all += &format!("== {}: {}\n{}\n", message.severity, message.title, message.text);
            }
        }
        all
    }

    fn start_web(&mut self) {
        let (epoch, at) = (self.world.grain_state(WEB).epoch, self.world.now.wall);
        self.world.apply_ok(Command::GrainStarted { grain: WEB, epoch, at, seen: None });
    }
}

fn problem(code: FindingCode, subjects: &[&str]) -> Finding {
    let message = format!("{code} {}", subjects.join(" "));
    Finding::new(code, subjects.iter().map(ToString::to_string).collect(), message)
}

const NONE: [&str; 0] = [];

#[test]
fn outage_states_what_happens_next_and_then_that_the_service_is_back() {
    let mut notifier = Notifier::new();
    notifier.lose_node("standard");
    let before = notifier.lead(190);
    notifier.start_web();
    expect![[r#"
        == critical: web is down because n1 is offline (home)
        web is down because n1 is offline. It starts on n2 or n3 in about 2 minutes, with data from at most 38 s before.
        hint: check that node n1 is on and connected

        Meanwhile: the cluster cannot lose another node.

        T70
        https://n3/ui/grains/web
        == info: web is back after a failover (home)
        web is running again on n2. At most 38 s of changes after T10 were lost.
        Node n1 is still offline.

        T245
        https://n3/ui/grains/web
    "#]].assert_eq(&(before + &notifier.lead(60)));
}

#[test]
fn service_that_starts_slowly_is_back_when_it_runs() {
    let mut notifier = Notifier::new();
    notifier.lose_node("prompt");
    let before = notifier.lead(120);
    notifier.start_web();
    let all = before + &notifier.lead(60);
    let titles: Vec<_> = all.lines().filter(|it| it.starts_with("==")).collect();
    expect![[r#"
        == warning: web is not running yet after a failover (home)
        == info: web is back (home)"#]]
    .assert_eq(&titles.join("\n"));
}

#[test]
fn outage_that_needs_an_operator_states_what_to_do() {
    let mut notifier = Notifier::new();
    notifier.lose_node("standard");
    notifier.world.cluster.grains.get_mut(&WEB).unwrap().armed = false;
    expect![[r#"
        == critical: web may be down because n1 is offline (home)
        web may be down because n1 is offline. It waits for n1, or for a failover by hand: it runs without a lease, so an operator must confirm that it does not run on n1 any more.
        hint: check that node n1 is on and connected. Otherwise: make sure that node n1 is off, then: scrapctl node confirm-off n1; for this grain alone: scrapctl failover web --owner-is-off

        Meanwhile: the cluster cannot lose another node.

        T70
        https://n3/ui/grains/web
    "#]].assert_eq(&notifier.lead(600));
}

#[test]
fn failed_node_is_one_message_and_its_return_another() {
    let mut notifier = Notifier::new();
    let quorum = problem(FindingCode::QuorumAtRisk, &[]);
    let down =
        [problem(FindingCode::OwnerDown, &["nodes/n1", "grains/a", "grains/b"]), quorum.clone()];
    assert_eq!(notifier.during(40, &down), ["a, b are down"]);
    let failed_over = [problem(FindingCode::NodeDown, &["nodes/n1"]), quorum];
    assert_eq!(notifier.during(24 * 3_600, &failed_over), NONE);
    assert_eq!(notifier.during(100, &[]), ["node n1 is back online"]);
    assert_eq!(notifier.record.open, []);
}

#[test]
fn output_of_a_program_is_a_detail_and_keeps_its_hint() {
    let mut notifier = Notifier::new();
    let message = format!("restic: {}; hint: mount the disk", "x".repeat(900));
    let about = ["targets/usb", "grains/a"];
    let failing = Finding { message, ..problem(FindingCode::BackupsFailing, &about) };
    assert_eq!(notifier.during(40, &[failing]), ["a: backups fail"]);
    let message = &notifier.record.status.outbox[0];
    assert!(message.text.contains("x...\nhint: mount the disk\n"), "{}", message.text);
    assert_eq!(message.url.as_deref(), Some("https://n3/ui/grains/a"));
}

#[test]
fn each_reported_problem_has_a_title() {
    let not_sent = [FindingCode::AwaitingReports, FindingCode::GitUndone];
    for (code, severity, ..) in FindingCode::TABLE {
        let is_sent =
            *severity > Severity::Info && !not_sent.contains(code) || SENT_NOTICES.contains(code);
        assert!(!is_sent || titles::of(code).is_some(), "{code}");
    }
}

#[test]
fn notifier_gets_only_its_severity_and_its_grains() {
    let all = [
        problem(FindingCode::StorageFull, &["nodes/n1"]),
        problem(FindingCode::GrainUnhealthy, &["grains/b"]),
        problem(FindingCode::BackupsFailing, &["targets/usb", "grains/a", "grains/b"]),
        problem(FindingCode::PowerFailure, &[]),
    ];
    let (unhealthy, power) = ("b is unhealthy", "the mains power has failed");
    for (severity, grains, expected) in [
        (Some(Severity::Critical), &[][..], &[unhealthy, power][..]),
        (None, &["a"], &["a: backups fail", power]),
        (Some(Severity::Critical), &["a"], &[power]),
    ] {
        let mut notifier = Notifier::new();
        notifier.spec.severity = severity;
        notifier.spec.grains = grains.iter().map(|it| it.parse().unwrap()).collect();
        let titles: Vec<_> = (1..=4).flat_map(|count| notifier.during(60, &all[..count])).collect();
        assert_eq!(titles, expected);
        assert_eq!(notifier.during(60, &[]).len(), 1, "the end is reported");
    }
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
    assert_eq!(late(&["grains/a"]), ["a: copies are missing or too old"]);
    assert_eq!(late(&["grains/a", "grains/b"]), ["a, b: copies are missing or too old"]);
    assert_eq!(late(&["grains/b"]), NONE);
    assert_eq!(notifier.during(60, &[]), ["a, b: resolved (copies are missing or too old)"]);
}

#[test]
fn new_leader_reports_the_end_of_growth_only_after_it_has_measured() {
    let mut notifier = Notifier::new();
    let filling = [problem(FindingCode::StorageFilling, &["nodes/n1"])];
    assert_eq!(notifier.during(60, &filling).len(), 1);
    notifier.world.observed = crate::facts::observed::Observed::from(notifier.world.now);
    assert_eq!(notifier.during(12 * 3_600, &[]), NONE);
    assert_eq!(
        notifier.during(2 * 3_600, &[]),
        ["node n1: resolved (the storage will be full soon)"]
    );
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
        let titles = notifier.during(200, std::slice::from_ref(&worse));
        assert!(matches!(&titles[..], [only] if only.ends_with(titles::of(&worse.code).unwrap())));
        assert!(!notifier.record.status.outbox[1].text.contains("resolved"));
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
    assert_eq!(notifier.during(600, &[full]), ["node ada: the storage is full"]);
}

#[test]
fn new_leader_reports_only_what_the_record_lacks() {
    let mut notifier = Notifier::new();
    let full = problem(FindingCode::StorageFull, &["nodes/ada"]);
    notifier.during(60, std::slice::from_ref(&full));
    let both = [full, problem(FindingCode::BackupsFailing, &["targets/nas"])];
    assert_eq!(notifier.during(25, &both), NONE);
    notifier.watch = Watch::default();
    assert_eq!(notifier.during(60, &both), ["target nas: backups fail"]);
}

#[test]
fn notifier_reports_the_failure_of_others_but_not_its_own() {
    let failing = ["notifiers/phone", "notifiers/mail"]
        .map(|it| problem(FindingCode::NotifierFailing, &[it]));
    assert_eq!(Notifier::new().during(60, &failing), ["notifier mail: messages are not delivered"]);
}

#[test]
fn notifier_for_a_missing_grain_has_a_notice_that_is_not_sent() {
    let mut notifier = Notifier::new();
    let spec = json!({"service": "ntfy", "secret": "s", "grains": ["gone"]});
    let object = ObjectSpec { kind: "Notifier".to_owned(), spec };
    let name = "mail".parse().unwrap();
    notifier.world.apply_ok(Command::PutObject { name, if_index: None, object });
    notifier.round(|input| {
        let about_mail = |all: Vec<Finding>| -> Vec<FindingCode> {
            all.into_iter()
                .filter(|it| it.subjects == ["notifiers/mail"])
                .map(|it| it.code)
                .collect()
        };
        assert_eq!(about_mail(notices(input)), [FindingCode::NotifierGrainMissing]);
        assert!(about_mail(problems(input).unwrap_or_default()).is_empty());
        Vec::new()
    });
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
            message.text.contains("more\nhint: scrapctl status; scrapctl events"),
            "{}",
            message.text
        );
    }
}
