//! When jobs begin, which node performs them, and how they end.

use scrap_schema::backup::BackupError;
use scrap_schema::command::{BackupCommand, Command, JobResult, NewJob};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::spec::SshLogin;
use scrap_schema::time::Timestamp;
use serde_json::json;

use super::{DAY_MS, World, disks, name, policy, repository, time};
use crate::leader::backup::schedule::{last_slot, next_slot};
use crate::state::refusal::Refusal;

const BACKUP: [&str; 3] = ["snapshot n1", "save n2", "maintain n1"];
const DISK_BACKUP: [&str; 3] = ["snapshot n1", "save n2", "maintain n2"];
const NOTHING: [&str; 0] = [];

fn nightly() -> World {
    World::new(repository(), policy(json!({})))
}

#[test]
fn schedule_counts_from_the_time_of_day() {
    for (fields, expected) in [
        (json!({}), "2027-01-02T03:00"),
        (json!({"at": "03:00+01:00"}), "2027-01-02T02:00"),
        (json!({"at": "22:30-05:00"}), "2027-01-02T03:30"),
        (json!({"at": "12:00"}), "2027-01-02T12:00"),
        (json!({"every": "6h"}), "2027-01-01T15:00"),
        (json!({"every": "7d"}), "2027-01-03T03:00"),
    ] {
        let next = next_slot(&policy(fields.clone()), time("2027-01-01T12:00"));
        assert_eq!(next, time(expected), "{fields}");
    }
}

#[test]
fn schedule_follows_daylight_saving_time() {
    // In Berlin, 2027-03-28 lacks the hour after 02:00, and 2027-10-31 has it twice.
    for (fields, from, expected) in [
        (json!({}), "03-26T12:00", ["03-27T02:00", "03-28T01:00", "03-29T01:00"]),
        (json!({}), "10-29T12:00", ["10-30T01:00", "10-31T02:00", "11-01T02:00"]),
        (json!({"at": "02:30"}), "03-26T12:00", ["03-27T01:30", "03-28T01:30", "03-29T00:30"]),
        (json!({"at": "02:30"}), "10-29T12:00", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]),
        (json!({"every": "1h"}), "10-30T23:30", ["10-31T00:00", "10-31T01:00", "10-31T02:00"]),
        (json!({"every": "7d"}), "03-15T12:00", ["03-21T02:00", "03-28T01:00", "04-04T01:00"]),
    ] {
        let mut policy = policy(fields.clone());
        policy.time_zone = Some("Europe/Berlin".to_owned());
        let mut now = time(&format!("2027-{from}"));
        for slot in expected.map(|slot| time(&format!("2027-{slot}"))) {
            now = next_slot(&policy, now);
            assert_eq!(now, slot, "{fields}");
            let before_next = Timestamp(next_slot(&policy, now).0 - 1);
            assert_eq!(last_slot(&policy, before_next), slot, "{fields}");
        }
    }
}

#[test]
fn first_backup_is_immediate_and_missed_ones_are_made_once() {
    let mut world = nightly();
    assert_eq!(world.settle(), BACKUP);
    world.wait("14h");
    assert_eq!(world.settle(), NOTHING);
    world.wait("1h");
    assert_eq!(world.settle(), BACKUP);
    world.wait("5d");
    assert_eq!(world.settle(), BACKUP);
    world.request(None);
    assert_eq!(world.settle(), BACKUP);
}

#[test]
fn owner_reads_the_snapshot_only_if_the_copy_stays_behind() {
    let mut world = nightly();
    world.lead();
    world.work();
    assert_eq!(world.lead_with_copy("1.4"), None);
    world.wait("20s");
    world.lead_with_copy("1.4");
    assert_eq!(world.work().unwrap(), "save n1");
}

#[test]
fn failed_backup_is_repeated_after_growing_pauses_with_one_event() {
    let mut world = nightly();
    world.error = Some(BackupError::new("the target is full"));
    let attempt = ["snapshot n1", "fail n2", "maintain n1"];
    assert_eq!(world.settle(), attempt);
    for seconds in [60, 120, 240] {
        world.test.wait(seconds * 1000 - 1);
        assert_eq!(world.settle(), NOTHING);
        world.test.wait(1);
        assert_eq!(world.settle(), attempt);
    }
    assert_eq!(world.messages().iter().filter(|it| it.contains("is full")).count(), 1);
    world.error = None;
    world.wait("1h");
    assert_eq!(world.settle(), BACKUP);
    assert_eq!(world.series().failure, None);
}

#[test]
fn requested_backup_is_repeated_until_it_succeeds() {
    let mut world = nightly();
    world.settle();
    world.error = Some(BackupError::new("the server is off"));
    world.request(None);
    world.settle();
    world.error = None;
    world.wait("1m");
    assert_eq!(world.settle(), BACKUP);
}

#[test]
fn new_value_of_a_secret_ends_the_pause() {
    let mut world = nightly();
    let put = || Command::PutSecret { name: name("key"), sealed: "x".into(), key: "k".into() };
    world.test.apply_ok(put());
    let mut spec = repository();
    spec.ssh = Some(SshLogin { key: Some(name("key")), ..SshLogin::default() });
    world.put_target(spec);
    world.error = Some(BackupError::new("the login is rejected"));
    world.settle();
    world.error = None;
    world.test.apply_ok(put());
    assert_eq!(world.settle(), BACKUP);
}

#[test]
fn failing_grain_does_not_delay_the_others() {
    let mut world = nightly();
    world.error = Some(BackupError::new("a file cannot be read"));
    world.settle();
    world.test.grain(GrainId(2), "mail", 3, &[]);
    world.wait("1h");
    let Some(BackupCommand::BeginJob { job, .. }) = world.lead() else { panic!("no job") };
    assert_eq!(job, NewJob::Backup { grain: GrainId(2) });
}

#[test]
fn backups_wait_for_a_migration_unless_it_is_stuck() {
    let mut world = nightly();
    world.test.grain(GrainId(2), "mail", 3, &[]);
    world.test.begin(Work::Migrate { grain: GrainId(2), to: None });
    assert_eq!(world.lead(), None);
    world.wait("15m");
    assert_eq!(world.settle(), BACKUP);
}

#[test]
fn job_of_a_lost_node_fails_and_its_late_report_is_refused() {
    let mut world = nightly();
    world.lead();
    world.work();
    world.lead();
    let job = world.job().unwrap().id;
    world.test.fence(2);
    world.lead();
    assert_eq!(world.series().failure.as_ref().unwrap().error.what, "node n2 is offline");
    let result = JobResult::Failed { error: BackupError::new("late") };
    let late = BackupCommand::ReportJob { target: name("nas"), job, node: NodeId(2), result };
    assert!(matches!(world.test.apply_refused(late.into()), Refusal::OutOfDate { .. }));
}

#[test]
fn disk_is_left_alone_after_the_message_that_it_can_be_unplugged() {
    let mut world = World::new(disks(&["red"]), policy(json!({})));
    assert_eq!(world.settle(), NOTHING);
    world.plug(Some("red"));
    world.error = Some(BackupError::new("the pool is full"));
    world.settle();
    let message = "disk red of target nas can be unplugged, but has no new backup of web";
    assert_eq!(world.messages().last(), Some(&message));
    world.error = None;
    world.wait("2h");
    assert_eq!(world.settle(), NOTHING);
    world.wait("1d");
    assert_eq!(world.settle(), DISK_BACKUP);
    assert_eq!(world.messages().last(), Some(&"disk red of target nas can be unplugged"));
}

#[test]
fn two_disks_rotate_for_a_year_and_one_is_lost() {
    let keep = policy(json!({"keep-last": 2, "keep-monthly": 6}));
    let mut world = World::new(disks(&["red", "blue"]), keep);
    for disk in ["red", "blue"].into_iter().cycle().take(52) {
        world.test.wait(7 * DAY_MS);
        world.plug(Some(disk));
        assert_eq!(world.settle(), DISK_BACKUP);
        world.plug(None);
    }
    let count = |world: &World, disk| {
        world.series().backups().filter(|backup| backup.disk == Some(name(disk))).count()
    };
    // Each disk has a whole history, so the loss of one of them removes no month.
    assert_eq!((count(&world, "red"), count(&world, "blue"), world.stored.len()), (8, 8, 16));
    world.put_target(disks(&["red"]));
    assert_eq!((count(&world, "red"), count(&world, "blue")), (8, 0));
    world.wait("7d");
    world.plug(Some("red"));
    assert_eq!(world.settle(), DISK_BACKUP);
}

#[test]
fn two_targets_cannot_share_their_storage() {
    for spec in [repository(), disks(&["red"])] {
        let mut world = World::new(spec.clone(), policy(json!({})));
        let second = BackupCommand::PutTarget { name: name("other"), if_index: None, spec };
        let refusal = world.test.apply_refused(second.into()).to_string();
        assert_eq!(refusal, "target nas uses the same storage as target other");
    }
}
