//! Table tests of templates that a node fetches before it needs them.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, OperationId, TemplateId};
use scrap_schema::node::{NodeRole, PoolFacts, PoolState, RuntimeKind};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Bytes;

use super::{ActionFailure, ActionLock, HostFacts, TestCluster, WEB, host, orders};
use crate::state::cluster::Node;

const ALPINE: TemplateId = TemplateId(7);
const DEBIAN: TemplateId = TemplateId(8);

/// Creates a cluster of nodes that run containers. n3 has these templates.
fn world(templates: &[(TemplateId, &str)]) -> TestCluster {
    let mut world = TestCluster::nodes(3);
    for node in world.cluster.nodes.values_mut() {
        node.facts.runtimes.insert(RuntimeKind::Lxc);
    }
    for (template, name) in templates {
        world.apply_ok(Command::AddTemplate {
            template: *template,
            name: name.parse().unwrap(),
            guid: guid(*template),
            size: Bytes(100),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            description: None,
            node: NodeId(3),
        });
    }
    world
}

fn guid(template: TemplateId) -> Guid {
    Guid(70 + u64::try_from(template.0).unwrap())
}

fn pool(state: PoolState, free: u64) -> Option<PoolFacts> {
    Some(PoolFacts { state, used: Bytes(1_000), free: Bytes(free), ..PoolFacts::default() })
}

/// Returns a host with room for a template of 100 bytes.
fn roomy_host(world: &TestCluster) -> HostFacts {
    HostFacts { pool: pool(PoolState::Online, 5_000), ..host(world, 1_000) }
}

fn action_texts(world: &TestCluster, host: &HostFacts) -> Vec<String> {
    let (alpine, debian) = (ALPINE.to_string(), DEBIAN.to_string());
    let orders = orders(world, 1, host).into_iter();
    orders.map(|order| order.replace(&alpine, "alpine").replace(&debian, "debian")).collect()
}

fn me(world: &mut TestCluster) -> &mut Node {
    world.cluster.nodes.get_mut(&NodeId(1)).unwrap()
}

fn fail(host: &mut HostFacts, template: TemplateId, attempts: u32) {
    let failure = ActionFailure { attempts, retry_at: BootTime(0), why: "of a test".to_owned() };
    host.failed.insert(ActionLock::Template(template), failure);
}

fn occupy(host: &mut HostFacts, lock: ActionLock) {
    host.busy.insert(lock);
}

type Change = fn(&mut TestCluster, &mut HostFacts);

#[test]
fn node_fetches_templates_that_it_could_need() {
    let cases: [(&str, Change, bool); 17] = [
        ("nothing speaks against it", |_, _| (), true),
        ("the state of the storage is unknown", |_, host| host.pool = None, false),
        ("little space", |_, host| host.pool = pool(PoolState::Online, 4_999), false),
        ("a failed disk", |_, host| host.pool = pool(PoolState::Degraded, 5_000), false),
        ("a stream to a copy", |_, host| occupy(host, ActionLock::Copy(WEB, NodeId(2))), false),
        ("a stream from another node", |_, host| occupy(host, ActionLock::Dataset(WEB)), false),
        ("another template", |_, host| occupy(host, ActionLock::Template(ALPINE)), false),
        ("another processor", |world, _| me(world).facts.arch = "aarch64".to_owned(), false),
        ("no containers", |world, _| me(world).facts.runtimes.clear(), false),
        ("a node for copies", |world, _| me(world).role = NodeRole::Storage, false),
        ("a worker", |world, _| me(world).worker = true, false),
        ("a cordoned node", |world, _| me(world).spec.cordoned = true, false),
        ("a drained node", |world, _| me(world).drain = Some(OperationId(1)), false),
        ("no node that has it is online", |world, _| world.fence(3), false),
        ("some failed transfers", |_, host| fail(host, DEBIAN, 9), true),
        ("many failed transfers", |_, host| fail(host, DEBIAN, 10), false),
        ("it is here", |_, host| host.templates = [(DEBIAN, guid(DEBIAN))].into(), false),
    ];
    for (case, change, expected) in cases {
        let mut world = world(&[(DEBIAN, "debian")]);
        let mut host = roomy_host(&world);
        change(&mut world, &mut host);
        let fetches = action_texts(&world, &host).iter().any(|order| order.starts_with("fetch"));
        assert_eq!(fetches, expected, "{case}");
    }
}

#[test]
fn templates_are_fetched_one_by_one() {
    let mut world = world(&[(ALPINE, "alpine"), (DEBIAN, "debian")]);
    let mut host = roomy_host(&world);
    assert_eq!(action_texts(&world, &host), ["fetch template alpine from node 3"]);
    // A template that cannot be fetched does not delay the others.
    fail(&mut host, ALPINE, 1);
    assert_eq!(action_texts(&world, &host), ["fetch template debian from node 3"]);
    host.failed.clear();
    // A template that a grain of this node needs comes first.
    world.grain(WEB, "web", 2, &[1]);
    world.cluster.grains.get_mut(&WEB).unwrap().template = Some(DEBIAN);
    assert_eq!(action_texts(&world, &host), ["fetch template debian from node 3"]);
}

#[test]
fn templates_that_no_grain_needs_share_the_space() {
    let mut world = world(&[(ALPINE, "alpine"), (DEBIAN, "debian")]);
    let fetches = |world: &TestCluster, free| {
        let templates = [(ALPINE, guid(ALPINE))].into();
        let pool = pool(PoolState::Online, free);
        let host = HostFacts { pool, templates, ..host(world, 1_000) };
        action_texts(world, &host).iter().any(|order| order.starts_with("fetch"))
    };
    assert!(!fetches(&world, 9_999));
    assert!(fetches(&world, 10_000));
    // A grain of this node needs the first template.
    world.grain(WEB, "web", 2, &[1]);
    world.cluster.grains.get_mut(&WEB).unwrap().template = Some(ALPINE);
    assert!(fetches(&world, 5_000));
}
