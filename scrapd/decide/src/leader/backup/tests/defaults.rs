//! Tests which grains are backed up by default, and what is reported about the others.

use std::collections::BTreeSet;

use scrap_schema::codes::FindingCode;
use scrap_schema::command::NewJob;
use scrap_schema::spec::{Policy, Workload};

use super::*;
use crate::explain::health::{RaftStatus, ViewInput, cluster_status, grain_backups};
use crate::explain::notify::problems;
use crate::state::rules::{backup_policy, backup_targets};

const PHOTOS: GrainId = GrainId(2);

impl World {
    /// Gives a policy these backup settings, or none for `null`.
    fn set_backup(&mut self, policy: &str, backup: Value) {
        let name = name(policy);
        let backup = serde_json::from_value(backup).unwrap();
        let policy = Policy { backup, ..self.test.cluster.policies[&name].policy.clone() };
        self.test.apply_ok(Command::PutPolicy { name, if_index: None, policy });
    }

    fn view<R>(&self, read: impl FnOnce(&ViewInput<'_>) -> R) -> R {
        let TestCluster { cluster, observed, now, .. } = &self.test;
        let voters: BTreeSet<_> = cluster.nodes.keys().copied().collect();
        let raft = &RaftStatus { leader: Some(NodeId(1)), voters, ..Default::default() };
        let (held, outlooks) = (&[], &Default::default());
        read(&ViewInput { cluster, observed, held, outlooks, raft, now: *now })
    }
}

#[test]
fn grain_is_backed_up_unless_a_user_has_said_otherwise() {
    for (own, standard, targets, every) in [
        (json!(null), json!(null), "nas other", "1d"),
        (json!({"every": "1h"}), json!(null), "nas other", "1h"),
        (json!(null), json!({"targets": ["nas"], "every": "2h"}), "nas", "2h"),
        (json!(null), json!({"targets": []}), "nas other", "1d"),
        (json!({"targets": ["chosen"]}), json!(null), "chosen", "1d"),
        (json!({"targets": []}), json!(null), "", "1d"),
    ] {
        let mut world = World::new(repository(), policy(json!({})));
        for (target, opt_in, read_only) in
            [("other", false, false), ("chosen", true, false), ("old", false, true)]
        {
            let mut spec = TargetSpec { opt_in, read_only, ..repository() };
            spec.restic.as_mut().unwrap().repository.push_str(target);
            world.apply(BackupCommand::PutTarget { name: name(target), if_index: None, spec });
        }
        let row = format!("{own} and {standard}");
        world.set_backup("prompt", own);
        world.set_backup("standard", standard);
        let (cluster, web) = (&world.test.cluster, world.test.grain_state(WEB));
        let found = Vec::from_iter(backup_targets(cluster, web).into_iter().map(Name::as_str));
        assert_eq!(found.join(" "), targets, "{row}");
        assert_eq!(backup_policy(cluster, web).unwrap().every, every.parse().unwrap(), "{row}");
    }
}

#[test]
fn existing_policy_gets_backups_when_the_last_node_is_upgraded() {
    let mut world = World::new(repository(), policy(json!({})));
    world.set_backup("prompt", json!(null));
    for (version, first_job) in [("0.1.7", None), ("0.1.8", Some(NewJob::Backup { grain: WEB }))] {
        world.test.cluster.nodes.get_mut(&NodeId(3)).unwrap().facts.version = version.to_owned();
        let job =
            crate::leader::backup::next_job(&world.test.cluster, &name("nas"), world.test.now.wall);
        assert_eq!(job.filter(|it| matches!(it, NewJob::Backup { .. })), first_job, "{version}");
    }
}

#[test]
fn cluster_without_backups_is_reported_and_stays_healthy() {
    let opt_in = TargetSpec { opt_in: true, ..repository() };
    for (target, backup, is_reported) in [
        (None, json!(null), true),
        (None, json!({"targets": []}), false),
        (Some(opt_in), json!(null), true),
        (Some(disks(&["red"])), json!(null), true),
        (Some(repository()), json!(null), false),
    ] {
        let row = format!("{target:?} and {backup}");
        let mut world = World::new(target.clone().unwrap_or_else(repository), policy(json!({})));
        world.set_backup("prompt", backup);
        if target.is_none() {
            world.apply(BackupCommand::DeleteTarget { name: name("nas"), if_index: None });
        }
        let (sent, reasons) = world.view(|it| (problems(it).unwrap(), cluster_status(it).reasons));
        assert_eq!(sent.iter().any(|it| it.code == FindingCode::NoBackups), is_reported, "{row}");
        assert!(reasons.iter().all(|it| it.code != FindingCode::NoBackups), "{row}");
    }
}

#[test]
fn backup_names_the_data_of_its_grain_that_has_none() {
    let mut world = World::new(repository(), policy(json!({})));
    world.set_backup("relaxed", json!({"targets": []}));
    world.test.grain(PHOTOS, "photos", 1, &[]);
    let grains = &mut world.test.cluster.grains;
    let photos = &mut grains.get_mut(&PHOTOS).unwrap().spec;
    (photos.workload, photos.policy) =
        (Workload::Volume { pool: None, adopt: None }, name("relaxed"));
    grains.get_mut(&WEB).unwrap().spec.program_mut().unwrap().volumes =
        serde_json::from_value(json!([{"name": "photos"}, {"directory": "films"}])).unwrap();
    let status =
        |world: &World| world.view(|it| grain_backups(it, &it.cluster.grains[&WEB]).remove(0));

    world.settle();
    assert_eq!(status(&world).lacks, ["volume photos", "directory films"]);
    let event = "grain web has a new backup on target nas, without volume photos, directory films";
    assert!(world.messages().contains(&event), "{:?}", world.messages());

    world.set_backup("relaxed", json!({"testEvery": "0s"}));
    world.settle();
    assert_eq!(status(&world).lacks, ["directory films"]);
    assert_eq!(status(&world).untested, [name("photos")]);
}

#[test]
fn maintenance_creates_a_shared_repository_before_any_backup() {
    let mut world = World::new(repository(), policy(json!({})));
    world.apply(BackupCommand::Initialize { target: name("nas") });
    assert_eq!(world.settle(), ["maintain n1", "snapshot n1", "save n2", "maintain n1"]);
}
