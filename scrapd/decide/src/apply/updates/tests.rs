//! Tests of updates, and of the architectures of applications. The simulator adds failures at all steps.

mod access;

use scrap_schema::backup::Backup;
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::NodeId;
use scrap_schema::image::{Digest, PinnedImage};
use scrap_schema::node::RuntimeKind;
use scrap_schema::spec::Ingress;
use scrap_schema::spec::app::{App, Incoming, Service};
use scrap_schema::time::Timestamp;

use super::*;
use crate::fixture::{TestCluster, WEB, application, set_workload, snapshot};
use crate::placement::{PlacementPurpose, PlacementRequest, place, stores_only};
use crate::state::cluster::{BackupSource, EarlierPeriod};
use crate::state::rules::has_closed_ports;

fn app(tag: u64) -> App {
    let (image, digest) = (format!("web:{tag}"), Some(tag.to_string()));
    let architectures = ["x86_64", "aarch64", "armv7l"].map(str::to_owned).to_vec();
    let services =
        [("web".to_owned(), Service { image, digest, architectures, ..Service::default() })];
    App { services: services.into(), architecture: Some("x86_64".to_owned()), ..App::default() }
}

fn cluster() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    for facts in world.cluster.nodes.values_mut().map(|node| &mut node.facts) {
        (facts.runtimes, facts.arch) = ([RuntimeKind::Lxc].into(), "x86_64".to_owned());
    }
    let spec = &mut world.cluster.grains.get_mut(&WEB).unwrap().spec;
    set_workload(spec, application(app(1)));
    world
}

fn request(world: &TestCluster, tag: u64) -> Command {
    let Grain { labels, annotations, mut spec, .. } = world.grain_state(WEB).clone();
    *spec.app_mut().unwrap() = app(tag);
    Command::UpdateGrain { grain: WEB, if_index: None, labels, annotations, spec }
}

fn step(step: UpdateStep) -> Command {
    Command::AdvanceUpdate { grain: WEB, epoch: Epoch(1), step }
}

fn image(spec: &GrainSpec) -> &str {
    &spec.app().unwrap().services["web"].image
}

/// Brings an update to its trial. The number of its snapshot is ten times the tag.
fn begin_trial(world: &mut TestCluster, tag: u64) -> (OperationId, Snapshot) {
    world.apply_ok(request(world, tag));
    let operation = world.grain_state(WEB).operation.unwrap();
    let mut before = snapshot(&format!("1.{}", tag * 10));
    before.name.purpose = Purpose::User(format!("{BEFORE_UPDATE}{tag}").parse().unwrap());
    world.apply_ok(step(UpdateStep::Stop { operation }));
    world.apply_ok(step(UpdateStep::Stopped { operation, before: before.clone() }));
    world.apply_ok(step(UpdateStep::Try { operation }));
    (operation, before)
}

fn answer(world: &mut TestCluster) {
    world.apply_ok(Command::GrainStarted {
        grain: WEB,
        epoch: Epoch(1),
        at: world.now.wall,
        seen: None,
    });
}

#[test]
fn old_version_stays_until_the_trial_and_an_abort_changes_nothing() {
    let mut world = cluster();
    world.apply_ok(request(&world, 2));
    let operation = world.grain_state(WEB).operation.unwrap();
    assert_eq!(world.try_apply(request(&world, 2)), Ok(Outcome::Unchanged));
    assert!(matches!(world.apply_refused(request(&world, 3)), Refusal::Busy { .. }));
    world.apply_refused(step(UpdateStep::Try { operation }));
    world.apply_ok(step(UpdateStep::Abort { operation, why: "no image".to_owned() }));
    let grain = world.grain_state(WEB);
    assert_eq!(
        (image(&grain.spec), grain.is_free(), grain.started.is_some()),
        ("web:1", true, true)
    );
}

#[test]
fn ports_open_when_the_new_version_answers() {
    let mut world = cluster();
    let (_, before) = begin_trial(&mut world, 2);
    assert!(has_closed_ports(world.grain_state(WEB)));
    world.apply_refused(Command::RemoveSnapshot { grain: WEB, snapshot: before.guid });
    answer(&mut world);
    assert!(!has_closed_ports(world.grain_state(WEB)));
    world.apply_refused(step(UpdateStep::Undo {
        before: before.guid,
        why: String::new(),
        seen: None,
    }));
}

#[test]
fn undo_restores_the_version_with_the_data() {
    let mut world = cluster();
    let (operation, before) = begin_trial(&mut world, 2);
    world.apply_ok(step(UpdateStep::Undo {
        before: before.guid,
        why: "it ends".to_owned(),
        seen: None,
    }));
    assert_eq!(image(&world.grain_state(WEB).spec), "web:2");
    let (restored, before) = (Some(before.name), snapshot("1.21"));
    world.apply_ok(Command::GrainRestored {
        grain: WEB,
        epoch: Epoch(1),
        operation,
        before,
        restored,
    });
    let grain = world.grain_state(WEB);
    assert_eq!((image(&grain.spec), has_closed_ports(grain)), ("web:1", false));
    for (name, writer) in [("1.20", "web:1"), ("1.21", "web:2"), ("1.22", "web:1")] {
        assert_eq!(image(&grain.spec_for(&snapshot(name).name)), writer, "{name}");
    }
}

fn waiting_for_data() -> TestCluster {
    let (mut world, (paths, size, docker_host)) = (cluster(), Default::default());
    let incoming = Some(Incoming { paths, size, since: Timestamp(0), docker_host });
    world.cluster.grains.get_mut(&WEB).unwrap().spec.workload =
        application(App { incoming, ..app(1) });
    world
}

fn fail_over(world: &mut TestCluster, base: Snapshot) {
    world.fence(1);
    let (base, cause) = (Some(base), AssignCause::Failover { loss: None });
    world.apply_ok(Command::AssignGrain {
        grain: WEB,
        epoch: Epoch(1),
        to: NodeId(2),
        base,
        cause,
    });
}

#[test]
fn failover_starts_services_only_from_a_copy_with_all_first_data() {
    for (base, waits) in [("1.9", true), ("1.10", false), ("1.11", false)] {
        let mut world = waiting_for_data();
        let (operation, _) = begin_trial(&mut world, 1);
        answer(&mut world);
        let (failed, cancelled, summary) = Default::default();
        world.apply_ok(Command::FinishOperation { operation, failed, cancelled, summary });
        fail_over(&mut world, snapshot(base));
        let grain = world.grain_state(WEB);
        assert_eq!(
            (grain.spec.incoming().is_some(), has_closed_ports(grain)),
            (waits, waits),
            "{base}"
        );
    }
}

#[test]
fn failover_rejects_the_release_by_a_client_of_the_old_owner() {
    let mut world = waiting_for_data();
    let mut release = request(&world, 1);
    let Command::UpdateGrain { if_index, .. } = &mut release else { unreachable!() };
    *if_index = Some(world.grain_state(WEB).modified);
    fail_over(&mut world, snapshot("1.9"));
    assert!(matches!(world.apply_refused(release), Refusal::Changed { .. }));
}

#[test]
fn updates_keep_a_limited_number_of_snapshots_and_versions() {
    let mut world = cluster();
    for tag in 2..30 {
        begin_trial(&mut world, tag);
        answer(&mut world);
    }
    let grain = world.grain_state(WEB);
    assert_eq!((grain.snapshots.len(), grain.app.earlier.len()), (SNAPSHOTS_KEPT, 24));
    let kept: Vec<_> = grain.kept_versions().flat_map(Version::digests).collect();
    assert_eq!(kept, ["26", "27", "28"]);
    assert_eq!(
        ["1.25", "1.285", "1.295"].map(|it| grain.knows_version_of(&snapshot(it).name)),
        [false, true, true]
    );
}

#[test]
fn rules_of_other_ports_go_with_their_version() {
    let mut spec = cluster().grain_state(WEB).spec.clone();
    spec.program_mut().unwrap().network =
        Some(serde_json::from_value(serde_json::json!({"name": "lan"})).unwrap());
    let rule =
        |port: u16| serde_json::from_value::<Ingress>(serde_json::json!({"port": port})).unwrap();
    let mut version = Version { ingress: vec![rule(80)], ..Version::of(&spec).unwrap() };
    spec.program_mut().unwrap().ingress = vec![rule(22)];
    assert_eq!(version.applied_to(spec.clone()).program().ingress, [rule(22)]);
    let ports = serde_json::from_value(serde_json::json!([{"port": 80, "target": 80}])).unwrap();
    version.services.get_mut("web").unwrap().ports = ports;
    assert_eq!(version.applied_to(spec).program().ingress, [rule(80)]);
}

#[test]
fn another_architecture_needs_its_images_and_portable_data() {
    for (architecture, allow, has_postgres, obstacle) in [
        ("aarch64", None, Some(false), None),
        ("aarch64", None, Some(true), Some("PostgreSQL")),
        ("aarch64", None, None, Some("not checked")),
        ("aarch64", Some(true), Some(true), None),
        ("aarch64", Some(false), Some(false), Some("restricted")),
        ("armv7l", None, Some(false), Some("word size")),
        ("armv7l", Some(true), Some(false), None),
        ("riscv64", Some(true), Some(false), Some("does not exist")),
    ] {
        let mut world = cluster();
        world.cluster.nodes.get_mut(&NodeId(2)).unwrap().facts.arch = architecture.to_owned();
        let mut grain = world.grain_state(WEB).clone();
        grain.spec.app_mut().unwrap().other_architectures.allow = allow;
        grain.app.has_postgres = has_postgres;
        let found = stores_only(&world.cluster, &grain, NodeId(2)).map(|it| it.to_string());
        assert_eq!(found.is_some(), obstacle.is_some(), "{found:?}");
        assert!(
            found.clone().unwrap_or_default().contains(obstacle.unwrap_or_default()),
            "{found:?}"
        );
    }
}

#[test]
fn application_is_not_placed_on_a_node_without_its_runtime() {
    let mut world = cluster();
    (1..=3).for_each(|node| world.report(node, [].into()));
    world.observed.nodes.get_mut(&NodeId(2)).unwrap().apps = Some("cannot find `crun`".to_owned());
    let wanted = PlacementRequest::of(world.grain_state(WEB), PlacementPurpose::Run);
    let ranking = place(&world.cluster, &world.observed, wanted);
    assert_eq!(ranking.refusals(&world.cluster), "n2 cannot find `crun`");
}

#[test]
fn backup_gets_the_variables_of_its_time() {
    let mut world = cluster();
    let mut backup = Backup::new(Guid(1), world.now.wall, String::new());
    let digest = Digest::of_hash(&[1; 32]);
    backup.images.insert(
        "web".to_owned(),
        PinnedImage { image: "web:1".to_owned(), digest: digest.clone() },
    );
    let grain = world.cluster.grains.get_mut(&WEB).unwrap();
    let service = grain.spec.app_mut().unwrap().services.get_mut("web").unwrap();
    service.digest = Some(digest.to_string());
    for (color, age) in [("white", -10), ("red", 10), ("blue", 20)] {
        let mut version = Version::of(&grain.spec).unwrap();
        version.services.get_mut("web").unwrap().env.insert("COLOR".to_owned(), color.to_owned());
        let (period, until, ended) =
            (Period::default(), (Epoch(0), 0), Timestamp(backup.time.0 + age));
        grain.app.earlier.push(EarlierPeriod { version, period, until, ended });
    }
    let operation = world.begin(Work::Restore { grain: WEB, snapshot: backup.id, is_undo: false });
    let source = BackupSource { operation, target: "box".parse().unwrap(), backup };
    world.cluster.grains.get_mut(&WEB).unwrap().backups.source = Some(source);
    let before = snapshot("1.9");
    world.apply_ok(Command::GrainRestored {
        grain: WEB,
        epoch: Epoch(1),
        operation,
        before,
        restored: None,
    });
    assert_eq!(world.grain_state(WEB).spec.app().unwrap().services["web"].env["COLOR"], "red");
}

#[test]
fn error_of_a_nightly_update_lasts_until_its_service_gets_another_image() {
    let mut world = cluster();
    let errors = |world: &TestCluster| {
        Vec::from_iter(world.grain_state(WEB).app.update_errors.values().cloned())
    };
    world.apply_ok(step(UpdateStep::Checked {
        errors: [("web".to_owned(), "no tag".to_owned())].into(),
    }));
    assert_eq!(errors(&world), ["no tag"]);

    let mut nightly = request(&world, 1);
    let Command::UpdateGrain { spec, .. } = &mut nightly else { unreachable!() };
    spec.app_mut().unwrap().services.get_mut("web").unwrap().digest = Some("new".to_owned());
    world.apply_ok(nightly);
    let operation = world.grain_state(WEB).operation.unwrap();
    world.apply_ok(step(UpdateStep::Abort { operation, why: "another major version".to_owned() }));
    assert_eq!(errors(&world), ["another major version"]);

    begin_trial(&mut world, 2);
    assert_eq!(errors(&world), [""; 0]);
}
