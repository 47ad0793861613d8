//! Which backups are kept.

use scrap_schema::command::BackupCommand;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::KeepRule;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use serde_json::json;

use super::{DAY_MS, World, name, policy, repository, time};
use crate::backup::{SimulationTooLong, kept, reconcile, simulate};
use crate::fixture::WEB;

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
fn catalog_follows_the_target_but_leaves_backups_of_other_clusters() {
    let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
    world.settle();
    let known = world.series().last_good().unwrap().clone();
    let mut older = known.clone();
    (older.id, older.time) = (Guid(1), time("2026-01-01T03:00"));
    for (stored, found, missing, pruned) in [
        (vec![(known.clone(), true)], 0, vec![], vec![]),
        (vec![], 0, vec![known.id], vec![]),
        (vec![(known.clone(), true), (older.clone(), true)], 1, vec![], vec![older.id]),
        (vec![(known.clone(), true), (older.clone(), false)], 0, vec![], vec![]),
        (vec![(older.clone(), true)], 1, vec![known.id], vec![]),
    ] {
        let stored: Vec<_> = stored.into_iter().map(|(it, is_own)| (WEB, it, is_own)).collect();
        let changes = reconcile(&world.test.cluster, &name("nas"), &stored);
        assert_eq!(
            (changes.found.len(), changes.missing, changes.pruned),
            (found, missing, pruned)
        );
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
