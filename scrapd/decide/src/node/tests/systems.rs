//! Table tests of grains in containers: templates, clones, first streams, health.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, OperationId, TemplateId};
use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::snapshot::{Guid, Purpose};
use scrap_schema::spec::{Check, GrainNetwork, Health, Limits, Resources, TcpCheck};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use super::{CopyFacts, HostFacts, RunFacts, TestCluster, head, host, orders, running};
use crate::fixture::{WEB, set_workload, snapshot, system_of};
use crate::leader::lease::Lease;
use crate::node::network::grain_interfaces;
use crate::node::{ActionFailure, ActionLock, DataFacts, DatasetRole, copy_of};
use crate::state::cluster::{Grain, Stage};

const DEBIAN: TemplateId = TemplateId(7);
const ORIGIN: Guid = Guid(70);

fn grain(world: &mut TestCluster) -> &mut Grain {
    world.cluster.grains.get_mut(&WEB).unwrap()
}

/// Creates a cluster in which the grain [`WEB`] uses a template that was imported on n3.
fn world(copies: &[u64]) -> TestCluster {
    let mut world = TestCluster::web(copies);
    world.apply_ok(Command::AddTemplate {
        template: DEBIAN,
        name: "debian-13".parse().unwrap(),
        guid: ORIGIN,
        size: Bytes(1),
        arch: "x86_64".to_owned(),
        os: "linux".to_owned(),
        description: None,
        node: NodeId(3),
    });
    grain(&mut world).template = Some(DEBIAN);
    world
}

fn action_texts(world: &TestCluster, node: u64, host: &HostFacts) -> Vec<String> {
    let name = DEBIAN.to_string();
    orders(world, node, host).iter().map(|order| order.replace(&name, "debian")).collect()
}

#[test]
fn template_fetch_tries_the_next_node() {
    let mut world = world(&[]);
    (grain(&mut world).has_dataset, grain(&mut world).started) = (false, None);
    world.apply_ok(Command::TemplateReplicaAdded { template: DEBIAN, node: NodeId(2) });
    let mut host = host(&world, 1_000);
    for (attempts, from) in [(0, 2), (1, 3), (2, 2), (3, 3)] {
        let failure =
            ActionFailure { attempts, retry_at: world.now.boot, why: "of a test".to_owned() };
        host.failed.insert(ActionLock::Template(DEBIAN), failure);
        assert_eq!(
            action_texts(&world, 1, &host),
            [format!("fetch template debian from node {from}")]
        );
    }
}

#[test]
fn template_is_fetched_before_cloning() {
    let mut world = world(&[]);
    (grain(&mut world).has_dataset, grain(&mut world).started) = (false, None);
    let mut host = host(&world, 1_000);
    assert_eq!(action_texts(&world, 1, &host), ["fetch template debian from node 3"]);
    host.templates.insert(DEBIAN, ORIGIN);
    let both = ["create web from template debian", "report: node 1 has template debian"];
    assert_eq!(action_texts(&world, 1, &host), both);
    // No reachable node has the template, so the grain does not start.
    world.fence(3);
    host.templates.clear();
    assert_eq!(action_texts(&world, 1, &host), [""; 0]);
}

#[test]
fn only_nodes_with_copies_fetch_the_template() {
    let world = world(&[2]);
    let facts = host(&world, 1_000);
    assert_eq!(action_texts(&world, 2, &facts), ["fetch template debian from node 3"]);
    let elsewhere = TestCluster::web(&[]);
    assert_eq!(action_texts(&elsewhere, 2, &facts), [""; 0]);
}

#[test]
fn full_or_broken_storage_gets_no_templates() {
    let world = world(&[2]);
    let mut facts = host(&world, 1_000);
    let pool = |state, used| PoolFacts {
        state,
        used: Bytes(used),
        free: Bytes(100 - used),
        ..PoolFacts::default()
    };
    facts.pool = Some(pool(PoolState::Online, 90));
    assert_eq!(action_texts(&world, 2, &facts).len(), 1);
    facts.pool = Some(pool(PoolState::Online, 91));
    assert_eq!(action_texts(&world, 2, &facts), [""; 0]);
    facts.pool = Some(pool(PoolState::ReadOnly, 1));
    assert_eq!(action_texts(&world, 2, &facts), [""; 0]);
}

#[test]
fn removed_template_is_deleted_and_missing_one_reported() {
    let mut world = world(&[]);
    let mut facts = host(&world, 1_000);
    assert_eq!(action_texts(&world, 3, &facts), ["report: node 3 no longer has template debian"]);
    facts.templates.insert(DEBIAN, ORIGIN);
    assert_eq!(action_texts(&world, 3, &facts), [""; 0]);
    grain(&mut world).template = None;
    world.apply_ok(Command::RemoveTemplate { template: DEBIAN, if_index: None });
    assert_eq!(action_texts(&world, 3, &facts), ["remove template debian"]);
    // The cluster has never known this template. It is being imported, or is from before a recovery, and stays.
    facts.templates = [(TemplateId(8), Guid(80))].into();
    assert_eq!(action_texts(&world, 3, &facts), [""; 0]);
}

/// Returns what n1 sends to n2, if the copy on n2 has these snapshots and these nodes have the template.
fn first_stream(holders: &[u64], known: &[u64], begins_with_template: bool) -> Vec<String> {
    let mut world = world(&[2]);
    let template = world.cluster.templates.get_mut(&DEBIAN).unwrap();
    template.holders = holders.iter().copied().map(NodeId).collect();
    let mut facts = host(&world, 1_000);
    let mut data = head("0.1 1.2 1.3", 1);
    data.snapshots[0].name.purpose = Purpose::Template;
    data.snapshots[0].guid = if begins_with_template { ORIGIN } else { Guid(1) };
    facts.data.insert(WEB, data);
    facts.runs.insert(WEB, running(1, true));
    if holders.contains(&1) {
        facts.templates.insert(DEBIAN, ORIGIN);
    }
    let known: Vec<Guid> = known.iter().copied().map(Guid).collect();
    if let Some(common) = known.last().filter(|common| **common != ORIGIN)
        && let Some(data) = facts.data.get_mut(&WEB)
    {
        data.held.insert(crate::node::hold_tag(NodeId(2)), *common);
    }
    facts
        .copies
        .insert((WEB, NodeId(2)), CopyFacts { snapshots: Some(known), ..CopyFacts::default() });
    let orders = action_texts(&world, 1, &facts).into_iter();
    orders.filter(|order| order.starts_with("send") || order.starts_with("query")).collect()
}

#[test]
fn first_stream_uses_template_as_base_or_waits_for_it() {
    let increment = ["send increment of web to node 2"];
    let all = ["send all of web to node 2"];
    // n2 has the template, according to the cluster or to its own answer.
    assert_eq!(first_stream(&[1, 2], &[], true), increment);
    assert_eq!(first_stream(&[1], &[70], true), increment);
    // n2 can get the template from n1, so n1 waits for that.
    assert_eq!(first_stream(&[1], &[], true), [""; 0]);
    // No node has the template any more.
    assert_eq!(first_stream(&[], &[], true), all);
    // The data does not begin with the template.
    assert_eq!(first_stream(&[1, 2], &[], false), all);
    // A copy exists already.
    assert_eq!(first_stream(&[1], &[70, 102], true), increment);
}

#[test]
fn unmodified_clone_takes_own_snapshot_for_replication() {
    let mut world = world(&[2]);
    world.apply_ok(Command::TemplateReplicaAdded { template: DEBIAN, node: NodeId(2) });
    let mut facts = host(&world, 1_000);
    let mut data = head("0.1", 1);
    (data.snapshots[0].name.purpose, data.snapshots[0].guid) = (Purpose::Template, ORIGIN);
    facts.data.insert(WEB, data);
    facts.runs.insert(WEB, running(1, true));
    facts.copies.insert(
        (WEB, NodeId(2)),
        CopyFacts { snapshots: Some(vec![ORIGIN]), ..CopyFacts::default() },
    );
    let orders = action_texts(&world, 1, &facts);
    assert!(orders.iter().any(|order| order.starts_with("snapshot web")), "{orders:?}");
    assert!(!orders.iter().any(|order| order.starts_with("send")), "{orders:?}");
}

#[test]
fn template_does_not_count_as_copy_of_its_grains() {
    let world = world(&[2]);
    let copy = |known: Option<&[u64]>| {
        let mut facts = HostFacts::default();
        let snapshots = known.map(|known| known.iter().copied().map(Guid).collect());
        facts.copies.insert((WEB, NodeId(2)), CopyFacts { snapshots, ..CopyFacts::default() });
        copy_of(&world.cluster, &facts, WEB, NodeId(2)).map(<[Guid]>::len)
    };
    assert_eq!(copy(None), None);
    assert_eq!(copy(Some(&[])), None);
    assert_eq!(copy(Some(&[70])), None);
    assert_eq!(copy(Some(&[70, 102])), Some(2));
    assert_eq!(copy(Some(&[102])), Some(1));
}

#[test]
fn limits_of_a_container_change_while_it_runs() {
    let mut world = TestCluster::web(&[]);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    facts.runs.insert(WEB, running(1, true));
    assert_eq!(orders(&world, 1, &facts), [""; 0], "the defaults do not limit a program");
    set_workload(&mut grain(&mut world).spec, system_of("debian-13"));
    let change = ["change the limits of web"];
    assert_eq!(orders(&world, 1, &facts), change, "the limits of a found container are unknown");
    let limits = world.grain_state(WEB).spec.limits();
    facts.runs.insert(WEB, RunFacts { limits, ..running(1, true) });
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    grain(&mut world).spec.resources.memory = Bytes(1 << 30);
    assert_eq!(orders(&world, 1, &facts), change);
    facts.busy.insert(ActionLock::Run(WEB));
    assert_eq!(orders(&world, 1, &facts), [""; 0], "the container is being started or stopped");
}

#[test]
fn container_keeps_whole_processors_until_it_answers_or_for_three_seconds() {
    let mut world = TestCluster::web(&[]);
    set_workload(&mut grain(&mut world).spec, system_of("debian-13"));
    grain(&mut world).spec.resources.cpu = MilliCpu(1100);
    let exact = world.grain_state(WEB).spec.limits().unwrap();
    let whole = Limits { cpu: MilliCpu(2000), ..exact };
    assert_eq!(exact.during_start(), whole);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    for (case, limits, ready, age_ms, is_changed) in [
        ("it starts", whole, None, 2_999, false),
        ("it answers", whole, Some(Timestamp(1)), 100, true),
        ("its start takes long", whole, None, 3_000, true),
        ("its spec has changed", Limits { memory: Bytes(1), ..whole }, None, 100, true),
    ] {
        let since = BootTime(world.now.boot.0 - age_ms);
        facts.runs.insert(WEB, RunFacts { limits: Some(limits), ready, since, ..running(1, true) });
        let found = orders(&world, 1, &facts).contains(&"change the limits of web".to_owned());
        assert_eq!(found, is_changed, "{case}");
    }
}

#[test]
fn limits_of_a_program_change_while_it_runs() {
    let mut world = TestCluster::web(&[]);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    facts.runs.insert(WEB, running(1, true));
    let change = ["change the limits of web"];
    grain(&mut world).spec.resources.memory = Bytes(1 << 30);
    assert_eq!(orders(&world, 1, &facts), change);
    let limits = world.grain_state(WEB).spec.limits();
    facts.runs.insert(WEB, RunFacts { limits, ..running(1, true) });
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    grain(&mut world).spec.resources = Resources::default();
    assert_eq!(orders(&world, 1, &facts), change, "the program keeps a limit without a reason");
    let limits = Some(Limits::default());
    facts.runs.insert(WEB, RunFacts { limits, ..running(1, true) });
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
}

#[test]
fn start_waits_for_a_change_of_limits_but_a_stop_does_not() {
    let mut world = TestCluster::web(&[]);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    facts.busy.insert(ActionLock::Limits(WEB));
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    facts.runs.insert(WEB, running(1, true));
    grain(&mut world).spec.set_running(false);
    assert_eq!(orders(&world, 1, &facts), ["stop web: it should not run"]);
}

fn health(world: &mut TestCluster, grace: u64) {
    let check = Check { tcp: Some(TcpCheck { port: 80, restart: None }), ..Check::default() };
    grain(world).program_mut().health =
        Some(Health { grace: Span::from_ms(grace), ..Health::of(check) });
}

/// Returns what n1 does with a run that began ten seconds ago.
fn unhealthy(failing: u32, grace: u64) -> Vec<String> {
    let mut world = TestCluster::web(&[]);
    health(&mut world, grace);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    let run = RunFacts {
        since: BootTime(world.now.boot.0 - 10_000),
        healthy: Some(false),
        failing,
        health_error: Some("port 80 is closed".to_owned()),
        ..running(1, true)
    };
    facts.runs.insert(WEB, run);
    orders(&world, 1, &facts)
}

#[test]
fn unhealthy_grain_is_stopped_and_reported() {
    let stop = "stop web: it is unhealthy";
    assert_eq!(unhealthy(3, 10_000), [stop, "report: grain web is unhealthy: port 80 is closed"]);
    // Two failures may be chance, and failures in the grace period do not count.
    assert_eq!(unhealthy(2, 10_000), [""; 0]);
    assert_eq!(unhealthy(3, 10_001), [""; 0]);
}

#[test]
fn restart_backoff_doubles() {
    let mut world = TestCluster::web(&[]);
    health(&mut world, 0);
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    let mut starts = |relapses: u32, ago: u64| {
        let stopped = Some(BootTime(world.now.boot.0 - ago));
        let run = RunFacts {
            alive: false,
            up: false,
            stopped,
            unhealthy_restarts: relapses,
            ..running(1, true)
        };
        facts.runs.insert(WEB, run);
        !orders(&world, 1, &facts).is_empty()
    };
    assert!(starts(0, 0) && starts(1, 0));
    assert!(!starts(2, 9_999) && starts(2, 10_000));
    assert!(!starts(3, 19_999) && starts(3, 20_000));
    assert!(!starts(100, 299_999) && starts(100, 300_000));
}

#[test]
fn recovered_health_is_reported_once() {
    let mut world = TestCluster::web(&[]);
    health(&mut world, 0);
    let epoch = world.grain_state(WEB).epoch;
    let health_error = Some("port 80 is closed".to_owned());
    let report = |health_error| Command::GrainHealth {
        grain: WEB,
        epoch,
        health_error,
        restart: None,
        seen: None,
    };
    world.apply_ok(report(health_error));
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    facts.runs.insert(WEB, RunFacts { healthy: Some(true), ..running(1, true) });
    assert_eq!(orders(&world, 1, &facts), ["report: grain web is healthy again"]);
    world.apply_ok(report(None));
    assert_eq!(orders(&world, 1, &facts), [""; 0]);
    let events = |world: &TestCluster| {
        let about = world.cluster.events.values().filter(|event| event.grain == Some(WEB));
        about.filter(|event| event.message.contains("healthy")).count()
    };
    assert_eq!(events(&world), 2);
    world.apply_ok(report(None));
    assert_eq!(events(&world), 2);
}

/// Creates a cluster in which the grain has an address.
fn on_a_network() -> TestCluster {
    let mut world = TestCluster::web(&[2]);
    let web = grain(&mut world);
    web.program_mut().network = Some(GrainNetwork::named("lan".parse().unwrap()));
    (web.mac, web.address) = (Some([2, 0, 0, 0, 0, 1]), Some("10.0.0.9".parse().unwrap()));
    world
}

#[test]
fn address_is_configured_only_where_grain_runs_or_starts() {
    let world = on_a_network();
    let context = |node: u64, facts: &HostFacts| {
        grain_interfaces(NodeId(node), &world.cluster, facts, world.now.boot).contains_key(&WEB)
    };
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, head("1.1", 1));
    assert!(!context(1, &facts), "the grain has an interface before its start");
    facts.busy.insert(ActionLock::Run(WEB));
    assert!(context(1, &facts), "the grain has no interface during its start");
    facts.busy.clear();
    facts.runs.insert(WEB, running(1, true));
    assert!(context(1, &facts));
    assert!(!context(2, &facts), "the grain has an interface on another node");
    facts.data.insert(WEB, head("1.1", 0));
    assert!(!context(1, &facts), "the data of an older epoch has an interface");
    facts.data.insert(WEB, DataFacts { role: DatasetRole::Standby, ..head("1.1", 1) });
    assert!(!context(1, &facts), "a copy has an interface");
}

#[test]
fn stopped_migrating_grain_has_its_interface_on_the_target() {
    let mut world = on_a_network();
    let (to, from, operation) = (NodeId(2), NodeId(1), OperationId(5));
    let (stopping, ordered) = (Timestamp(1), 1);
    let last = snapshot("1.2");
    grain(&mut world).armed = true;
    let mut facts = host(&world, 1_000);
    facts.data.insert(WEB, DataFacts { role: DatasetRole::Standby, ..head("1.1", 1) });
    let held = Lease { granted: Some(world.now.boot) };
    facts.lease = held;
    for (stage, owner, places) in [
        (Stage::Stable, 1, ""),
        (Stage::PreCopy { to, operation }, 1, ""),
        (Stage::Quiescing { to, operation, ordered }, 1, ""),
        (Stage::Released { to, operation, last, stopping }, 1, "2"),
        (Stage::Starting { from, operation, stopping }, 2, "2"),
    ] {
        let web = grain(&mut world);
        (web.stage, web.owner) = (stage.clone(), Some(NodeId(owner)));
        let context = |world: &TestCluster, facts: &HostFacts, node: u64| {
            grain_interfaces(NodeId(node), &world.cluster, facts, world.now.boot).contains_key(&WEB)
        };
        let found: String = (1..=3)
            .filter(|node| context(&world, &facts, *node))
            .map(|node| node.to_string())
            .collect();
        assert_eq!(found, places, "{stage:?}");
        grain(&mut world).spec.set_running(false);
        assert!(
            !(1..=3).any(|node| context(&world, &facts, node)),
            "{stage:?}: a stopped grain has an interface"
        );
        grain(&mut world).spec.set_running(true);
        facts.lease = Lease::default();
        assert!(
            !(1..=3).any(|node| context(&world, &facts, node)),
            "{stage:?}: the grain has an interface without a lease"
        );
        facts.lease = held;
    }
}
