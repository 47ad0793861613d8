//! To which grain, target and cluster a backup belongs.

use scrap_schema::backup::{Backup, Keep, Origin, Relation};
use scrap_schema::command::{BackupCommand, Command, JobResult, SeriesRecord};
use scrap_schema::id::{ClusterId, GrainId, NodeId};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;
use serde_json::json;

use super::{World, name, policy, repository, time};
use crate::fixture::WEB;
use crate::leader::backup::{Content, Writer, needs_description, original_writer, reconcile};

/// Returns a world that keeps one backup, this backup, and an older one that the catalog lacks.
fn with_one_backup() -> (World, Backup, Backup) {
    let mut world = World::new(repository(), policy(json!({"keep-last": 1})));
    world.settle();
    let known = world.series().last_good().unwrap().clone();
    (world, known, Backup::new(Guid(1), time("2026-01-01T03:00"), "old".to_owned()))
}

#[test]
fn catalog_follows_the_target_but_leaves_backups_of_other_clusters() {
    let (world, known, older) = with_one_backup();
    let foreign = |backup: &Backup| Backup { inherited: true, ..backup.clone() };
    let newer = Backup { time: time("2027-06-01T03:00"), ..older.clone() };
    let copied = Backup { location: "copy".to_owned(), ..known.clone() };
    for (stored, found, missing, pruned) in [
        (vec![known.clone()], vec![], vec![], vec![]),
        (vec![], vec![], vec![known.id], vec![]),
        (vec![known.clone(), older.clone()], vec![older.clone()], vec![], vec![older.id]),
        (vec![known.clone(), foreign(&newer)], vec![], vec![], vec![]),
        (vec![older.clone()], vec![older.clone()], vec![known.id], vec![]),
        (vec![copied.clone()], vec![copied.clone()], vec![], vec![]),
        // A recovery with an older version has listed the backup of the earlier cluster.
        (
            vec![foreign(&known), newer.clone()],
            vec![foreign(&known), newer.clone()],
            vec![],
            vec![],
        ),
    ] {
        let stored: Vec<_> = stored.into_iter().map(|backup| (WEB, backup)).collect();
        let changes = world.reconcile(&stored, &[]);
        let listed: Vec<Backup> = changes.found.into_iter().map(|(_, backup)| backup).collect();
        assert_eq!((listed, changes.missing, changes.pruned), (found, missing, pruned));
    }
}

#[test]
fn target_does_not_adopt_the_backups_of_another_one() {
    let (mut world, known, _) = with_one_backup();
    let mut spec = repository();
    spec.restic.as_mut().unwrap().repository.push_str("-copy");
    world.apply(BackupCommand::PutTarget { name: name("same"), if_index: None, spec });
    let content = Content { stored: &[(WEB, known)], described: &[] };
    let changes = reconcile(&world.test.cluster, &name("same"), content, world.test.now.wall);
    assert_eq!(changes.found, []);
}

#[test]
fn saved_configuration_restores_what_the_catalog_has_lost() {
    let (mut world, known, older) = with_one_backup();
    let (removed, other) = (GrainId(77), Backup { id: Guid(2), ..older.clone() });
    let stored = [(WEB, known), (WEB, older.clone()), (removed, other.clone())];
    assert!(needs_description(&world.test.cluster, &stored));
    let record =
        |id, backup| SeriesRecord { id, backups: vec![backup], ..world.series().record.clone() };
    let kept = Backup { keep: Some(Keep::Forever), ..older };
    let changes = world.reconcile(&stored, &[record(WEB, kept.clone()), record(removed, other)]);
    assert_eq!(changes.pruned, []);

    world.apply(BackupCommand::Unlock { target: name("nas") });
    world.lead();
    let (job, result) = (
        world.job().unwrap().id,
        JobResult::Maintained { changes, error: None, on_own_disk: false },
    );
    world.apply(BackupCommand::ReportJob { target: name("nas"), job, node: NodeId(1), result });
    assert_eq!(world.series().record.backups[0], kept);
    assert_eq!(world.test.cluster.series[&(name("nas"), removed)].backups().count(), 1);
    assert!(!needs_description(&world.test.cluster, &stored));
}

#[test]
fn backups_follow_the_name_of_their_grain() {
    let (mut world, ..) = with_one_backup();
    world.test.apply_ok(Command::RenameGrain { grain: WEB, from: name("web"), to: name("blog") });
    assert_eq!(world.series().record.definition.name, name("blog"));
}

#[test]
fn recovery_never_prefers_a_trial_or_guesses_between_two_clusters() {
    use Relation::{Duplicate, Replacement};
    let first = |id, last| Writer { id: ClusterId(id), origin: None, last: Timestamp(last) };
    let from = |id, of, at, relation| {
        let (cluster, is_complete) = (ClusterId(of), true);
        let origin = Some(Origin { cluster, at: Timestamp(at), relation, is_complete });
        Writer { origin, ..first(id, at + 5) }
    };
    for (writers, expected) in [
        (vec![first(1, 10)], Some(1)),
        (vec![first(1, 10), from(2, 1, 20, Duplicate)], Some(1)),
        (vec![first(1, 10), from(2, 1, 20, Replacement)], Some(2)),
        (vec![first(1, 10), from(2, 1, 20, Replacement), from(3, 2, 30, Replacement)], Some(3)),
        (vec![first(1, 10), from(2, 1, 20, Replacement), from(3, 2, 30, Duplicate)], Some(2)),
        (vec![from(2, 1, 20, Duplicate)], Some(2)),
        // The first cluster was only switched off, or in another network.
        (vec![first(1, 22), from(2, 1, 20, Replacement)], None),
        (vec![first(1, 10), from(2, 1, 20, Replacement), from(3, 1, 30, Replacement)], None),
        (vec![first(1, 10), first(2, 20)], None),
    ] {
        assert_eq!(original_writer(&writers), expected.map(ClusterId), "{writers:?}");
    }
}
