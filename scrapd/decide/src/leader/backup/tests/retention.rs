//! Which backups are kept.

use scrap_schema::backup::Keep;
use scrap_schema::command::BackupCommand;
use scrap_schema::spec::{KeepRule, TargetSpec};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use serde_json::json;

use super::{DAY_MS, World, policy, repository, time};
use crate::leader::backup::{SimulationTooLong, kept, simulate};

#[test]
fn rules_keep_the_last_backup_of_periods_that_no_earlier_rule_covers() {
    // A Sunday, and the Monday and Tuesday of the next week.
    let times = ["2026-11-30T10:00", "2026-12-27T10:00", "2026-12-27T23:30"];
    let times =
        times.into_iter().chain(["2026-12-28T10:00", "2026-12-29T09:00", "2026-12-29T10:00"]);
    let times: Vec<Timestamp> = times.map(time).collect();
    for (fields, expected) in [
        (json!({"keep-last": 2}), "- - - - last last"),
        (json!({"keep-daily": 3}), "- - daily daily - daily"),
        (json!({"keep-daily": 3, "at": "03:00+01:00"}), "- daily - daily - daily"),
        (json!({"keep-daily": 3, "timeZone": "Europe/Berlin"}), "- daily - daily - daily"),
        (json!({"keep-last": 1, "keep-daily": 1}), "- - - daily - last"),
        (json!({"keep-daily": 1, "keep-weekly": 1}), "- - weekly - - daily"),
        (json!({"keep-hourly": 2, "keep-monthly": 5}), "monthly - - - hourly hourly"),
        (json!({"keep-yearly": 5}), "- - - - - yearly"),
        (json!({}), "daily - daily last last last"),
    ] {
        let word = |rule: Option<KeepRule>| rule.map_or("-".to_owned(), |rule| rule.to_string());
        let words: Vec<String> =
            kept(&policy(fields.clone()), &times).into_iter().map(word).collect();
        assert_eq!(words.join(" "), expected, "{fields}");
    }
}

#[test]
fn simulation_keeps_what_the_jobs_keep() {
    let mut world = World::new(repository(), policy(json!({})));
    world.wait("15h");
    let from = Timestamp(world.test.now.wall.0 - 1);
    for _ in 0..70 {
        world.settle();
        world.wait("1d");
    }
    let simulated = simulate(&policy(json!({})), from, Span::from_ms(70 * DAY_MS)).unwrap();
    let times: Vec<Timestamp> = world.series().backups().map(|backup| backup.time).collect();
    assert_eq!(simulated.kept.iter().map(|kept| kept.time).collect::<Vec<_>>(), times);
    assert_eq!((simulated.made, times.len()), (70, 15));
    let often = simulate(&policy(json!({"every": "1m"})), from, Span::from_ms(365 * DAY_MS));
    assert_eq!(often, Err(SimulationTooLong));
}

#[test]
fn last_good_backup_outlives_newer_ones_with_warnings() {
    let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
    world.settle();
    let good = world.series().last_good().unwrap().id;
    world.warning = Some("the dump has failed".to_owned());
    for _ in 0..3 {
        world.wait("1d");
        world.settle();
    }
    assert_eq!((world.stored.len(), world.series().last_good().unwrap().id), (2, good));
    world.warning = None;
    world.wait("1d");
    world.settle();
    assert_eq!(world.stored.len(), 1);
}

#[test]
fn last_backup_is_kept_and_used_after_the_clock_was_wrong() {
    for wrong in ["2027-01-05T12:00", "2037-01-01T12:00", "2001-01-01T12:00"] {
        let mut world = World::new(repository(), policy(json!({"keep-last": 2})));
        world.settle();
        let mut made = world.ids();
        for now in [wrong, "2027-01-02T12:00", "2027-01-03T12:00"] {
            world.test.now.wall = time(now);
            assert_eq!(world.settle().len(), 3, "{wrong} {now}");
            let last = world.series().last_good().unwrap();
            assert_eq!(last.time, time(now));
            made.push(last.id);
            assert_eq!(world.ids(), made[made.len() - 2..], "{wrong} {now}");
        }
    }
}

#[test]
fn requested_backup_outlives_the_rules_as_long_as_it_is_kept() {
    let month = Keep::For(Span::from_ms(30 * DAY_MS));
    for (fields, keep, days) in [
        (json!({"keep-daily": 1}), None, 7),
        (json!({"keep-last": 1}), None, 1),
        (json!({"keep-last": 1}), Some(month), 30),
        (json!({"keep-daily": 1}), Some(Keep::Forever), 40),
    ] {
        let mut world = World::new(repository(), policy(fields.clone()));
        world.settle();
        world.request(keep);
        world.settle();
        let id = world.series().last_good().unwrap().id;
        let mut age = 0;
        while age < 40 && world.stored.contains_key(&id) {
            world.wait("1d");
            world.settle();
            age += 1;
        }
        assert_eq!(age, days, "{fields} {keep:?}");
    }
}

#[test]
fn kept_backup_is_pruned_after_its_release() {
    let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
    world.settle();
    let backups = world.ids();
    for (keep, left) in [(Some(Keep::Forever), 2), (None, 1)] {
        world.apply(BackupCommand::Keep { backups: backups.clone(), keep });
        world.wait("1d");
        world.settle();
        assert_eq!(world.stored.len(), left);
    }
}

#[test]
fn protected_target_loses_no_backup() {
    for (append_only, read_only, made) in [(true, false, 3), (false, true, 1)] {
        let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
        world.settle();
        world.put_target(TargetSpec { append_only, read_only, ..repository() });
        for _ in 0..2 {
            world.wait("1d");
            world.settle();
        }
        assert_eq!(world.stored.len(), made);
        let discard = BackupCommand::Discard { backups: world.ids() };
        assert!(world.test.apply_refused(discard.into()).to_string().contains("Only: true`"));
    }
}

#[test]
fn deleted_backup_is_hidden_at_once_and_pruned_later() {
    let mut world = World::new(repository(), policy(json!({})));
    world.settle();
    let id = world.series().last_good().unwrap().id;
    world.apply(BackupCommand::Discard { backups: vec![id] });
    assert_eq!((world.series().backups().count(), world.stored.len()), (0, 1));
    world.settle();
    assert!(!world.stored.contains_key(&id));
}
