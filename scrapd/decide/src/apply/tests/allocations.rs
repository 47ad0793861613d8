//! Table tests of the values that are assigned to a single grain, and of the networks and templates from which they
//! come.

use scrap_schema::command::{ApplyItem, AssignCause, Command, GrainDefinition};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::spec::{GrainNetwork, GrainSpec, NetworkSpec};
use scrap_schema::time::Timestamp;
use serde_json::{Value, json};

use crate::fixture::{TestCluster, add_template, set_workload, system_of, text};
use crate::state::check::check_invariants;
use crate::state::cluster::IDS_FIRST;

const DEBIAN: TemplateId = TemplateId(7);

fn network(spec: Value) -> NetworkSpec {
    serde_json::from_value(spec).unwrap()
}

fn put(name: &str, spec: Value) -> Command {
    Command::PutNetwork { name: name.parse().unwrap(), if_index: None, network: network(spec) }
}

fn system(name: &str, requested: Value) -> GrainDefinition {
    let plain = text(name);
    let network: Option<GrainNetwork> = serde_json::from_value(requested).unwrap();
    let mut spec = GrainSpec { workload: system_of("debian-13"), ..plain.spec };
    spec.program_mut().unwrap().network = network;
    GrainDefinition { spec, ..plain }
}

fn create(id: u128, requested: Value) -> Command {
    let (grain, operation) = (GrainId(id), OperationId(id + 1000));
    Command::CreateGrain { grain, operation, definition: system(&format!("g{id}"), requested) }
}

fn world(pools: Value) -> TestCluster {
    let mut world = TestCluster::nodes(3);
    world.apply_ok(put("grains", pools));
    world.apply_ok(add_template(DEBIAN, "debian-13"));
    world
}

fn v4(world: &TestCluster, id: u128) -> String {
    world.grain_state(GrainId(id)).address.map_or_else(String::new, |address| address.to_string())
}

/// Checks the addresses of a grain with this request, or the refusal.
fn wishes(pools: Value, requested: Value, expected: &str) {
    let mut world = world(pools);
    let got = match world.try_apply(create(1, requested.clone())) {
        Ok(_) => {
            let grain = world.grain_state(GrainId(1));
            grain.addresses().map(|address| address.to_string()).collect::<Vec<_>>().join(" ")
        }
        Err(refusal) => refusal.to_string(),
    };
    assert_eq!(got, expected, "{requested}");
}

#[test]
fn lowest_free_address_is_allocated() {
    let grains = json!({"name": "grains"});
    wishes(json!({"v4": "10.0.0.0/24"}), grains.clone(), "10.0.0.1");
    wishes(json!({"v4": "10.0.0.5-10.0.0.9"}), grains.clone(), "10.0.0.5");
    wishes(json!({"v4": "10.0.0.7"}), grains.clone(), "10.0.0.7");
    let excluded = json!({"v4": "10.0.0.0/24", "exclude": ["10.0.0.0/28", "10.0.0.16-10.0.0.20"]});
    wishes(excluded, grains.clone(), "10.0.0.21");
    wishes(json!({"v4": "10.0.0.0/24", "v6": "fd00::/64"}), grains.clone(), "10.0.0.1 fd00::1");
    wishes(json!({"v6": "fd00::10-fd00::20"}), grains, "fd00::10");
    wishes(json!({"v4": "10.0.0.0/24"}), Value::Null, "");
}

#[test]
fn requested_address_is_assigned_or_refused_with_reason() {
    let pools = json!({"v4": "10.0.0.0/24", "exclude": ["10.0.0.9"]});
    let requested = |address: &str| json!({"name": "grains", "address": address});
    wishes(pools.clone(), requested("10.0.0.40"), "10.0.0.40");
    let refused = |why: &str| format!("network `grains` cannot assign address {why}");
    wishes(pools.clone(), requested("10.0.1.1"), &refused("10.0.1.1: its pool is 10.0.0.0/24"));
    let edge = "it is excluded, or it is the network or broadcast address";
    wishes(pools.clone(), requested("10.0.0.9"), &refused(&format!("10.0.0.9: {edge}")));
    wishes(pools.clone(), requested("10.0.0.0"), &refused(&format!("10.0.0.0: {edge}")));
    wishes(pools.clone(), requested("10.0.0.255"), &refused(&format!("10.0.0.255: {edge}")));
    let v6 = json!({"name": "grains", "address6": "fd00::1"});
    wishes(pools.clone(), v6, &refused("fd00::1: it has no pool of this address family"));
    wishes(pools, json!({"name": "lan"}), "there is no network `lan`");
}

#[test]
fn node_addresses_are_never_allocated_to_grains() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let node = world.cluster.nodes.get_mut(&NodeId(2)).unwrap();
    node.addresses.api = "10.0.0.1:7272".parse().unwrap();
    let taken = json!({"name": "grains", "address": "10.0.0.1"});
    let refusal = world.apply_refused(create(1, taken));
    let message = "network `grains` cannot assign address 10.0.0.1: a node uses it";
    assert_eq!(refusal.to_string(), message);
    world.apply_ok(create(1, json!({"name": "grains"})));
    assert_eq!(v4(&world, 1), "10.0.0.2");
}

#[test]
fn values_are_not_reused_until_the_grain_is_purged() {
    let mut world = world(json!({"v4": "10.0.0.1-10.0.0.2"}));
    let grains = json!({"name": "grains"});
    world.apply_ok(create(1, grains.clone()));
    let taken = json!({"name": "grains", "address": "10.0.0.1"});
    let refusal = world.apply_refused(create(2, taken));
    assert_eq!(refusal.to_string(), "the address 10.0.0.1 belongs to grain g1");
    world.apply_ok(create(2, grains.clone()));
    assert_eq!((v4(&world, 1), v4(&world, 2)), ("10.0.0.1".into(), "10.0.0.2".into()));
    let ids = |world: &TestCluster, id| world.grain_state(GrainId(id)).ids;
    assert_eq!((ids(&world, 1), ids(&world, 2)), (Some(IDS_FIRST), Some(IDS_FIRST + 65_536)));
    let refusal = world.apply_refused(create(3, grains.clone()));
    let words = "there is no free IPv4 address left in 10.0.0.1-10.0.0.2 of network `grains`";
    assert_eq!(refusal.to_string(), words);
    // A grain in the trash keeps its values.
    let trash = |id| Command::TrashGrain { grain: id, if_index: None, keep_until: Timestamp(0) };
    world.apply_ok(trash(GrainId(1)));
    world.apply_refused(create(3, grains.clone()));
    world.apply_ok(Command::PurgeGrain { grain: GrainId(1), if_index: None });
    world.apply_ok(create(3, grains));
    assert_eq!((v4(&world, 3), ids(&world, 3)), ("10.0.0.1".into(), Some(IDS_FIRST)));
}

/// Returns the command that creates a grain with this number of user ids. `None`: with the default.
fn create_with_ids(id: u128, count: Option<u32>) -> Command {
    let mut command = create(id, Value::Null);
    if let Command::CreateGrain { definition, .. } = &mut command {
        definition.spec.resources.ids = count;
    }
    command
}

#[test]
fn ranges_of_user_ids_do_not_overlap() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let million = Some(1_000_000);
    // Each row creates a grain with this number of ids. Its range begins this many times 65,536 after the first id.
    // Without a beginning, the row purges the grain.
    for (id, count, first) in [
        (1, None, Some(0)),
        (2, million, Some(1)),
        (3, None, Some(17)),
        (4, Some(65_537), Some(18)),
        (5, None, Some(20)),
        (1, None, None),
        (6, million, Some(21)),
        (7, None, Some(0)),
        (2, None, None),
        (8, None, Some(1)),
        (9, million, Some(37)),
        (10, Some(15 * 65_536), Some(2)),
        (11, None, Some(53)),
    ] {
        let grain = GrainId(id);
        let Some(first) = first else {
            let if_index = None;
            world.apply_ok(Command::TrashGrain { grain, if_index, keep_until: Timestamp(0) });
            world.apply_ok(Command::PurgeGrain { grain, if_index });
            continue;
        };
        world.apply_ok(create_with_ids(id, count));
        assert_eq!(world.grain_state(grain).ids, Some(IDS_FIRST + first * 65_536), "{id}");
    }
}

#[test]
fn shared_user_ids_are_a_contradiction() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    world.apply_ok(create_with_ids(1, Some(1_000_000)));
    world.apply_ok(create_with_ids(2, None));
    for (first, second, is_sound) in [
        (0, 999_999, false),
        (0, 1_000_000, true),
        (65_535, 0, false),
        (65_536, 0, true),
        (0, 0, false),
    ] {
        for (id, offset) in [(1, first), (2, second)] {
            let grain = world.cluster.grains.get_mut(&GrainId(id)).unwrap();
            grain.ids = Some(IDS_FIRST + offset);
        }
        let found = check_invariants(&world.cluster);
        assert_eq!(found.is_empty(), is_sound, "{first} {second}: {found:?}");
    }
}

#[test]
fn number_of_user_ids_is_fixed_once_the_grain_has_an_owner() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let resize = |world: &mut TestCluster, count| {
        let mut command = update(1, Value::Null);
        if let Command::UpdateGrain { spec, .. } = &mut command {
            spec.resources.ids = count;
        }
        world.try_apply(command).map_err(|refusal| refusal.to_string())
    };
    let first = |world: &TestCluster, id| world.grain_state(GrainId(id)).ids.unwrap() - IDS_FIRST;
    world.apply_ok(create_with_ids(1, None));
    world.apply_ok(create_with_ids(2, None));
    resize(&mut world, Some(1_000_000)).unwrap();
    assert_eq!((first(&world, 1), first(&world, 2)), (2 * 65_536, 65_536));
    let (grain, to, cause) = (GrainId(1), NodeId(1), AssignCause::Place);
    world.apply_ok(Command::AssignGrain { grain, epoch: Epoch(0), to, base: None, cause });
    for count in [None, Some(65_536), Some(2_000_000)] {
        let refused = resize(&mut world, count).unwrap_err();
        let expected = "grain `g1` is bound to its 1000000 user ids, because its files use them";
        assert_eq!(refused, expected);
    }
    assert_eq!(first(&world, 1), 2 * 65_536);
}

#[test]
fn mac_address_is_local_and_stable() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    world.apply_ok(create(1, json!({"name": "grains"})));
    world.apply_ok(create(2, json!({"name": "grains"})));
    let mac = |id| world.grain_state(GrainId(id)).mac.unwrap();
    assert_eq!((mac(1)[0], mac(2)[0]), (2, 2));
    assert_ne!(mac(1), mac(2));
    assert_eq!(
        mac(1),
        [0x02, 0xaa, 0xcd, 0x7f, 0xe0, 0xb2],
        "the MAC address of a grain has changed between versions"
    );
}

fn update(id: u128, requested: Value) -> Command {
    let definition = system("any", requested);
    let (labels, annotations) = (definition.labels, definition.annotations);
    Command::UpdateGrain {
        grain: GrainId(id),
        if_index: None,
        labels,
        annotations,
        spec: definition.spec,
    }
}

#[test]
fn address_changes_only_while_grain_is_stopped() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    world.apply_ok(create(1, json!({"name": "grains"})));
    let (grain, to, cause) = (GrainId(1), NodeId(1), AssignCause::Place);
    world.apply_ok(Command::AssignGrain { grain, epoch: Epoch(0), to, base: None, cause });
    let epoch = Epoch(1);
    world.apply_ok(Command::DatasetCreated { grain, epoch });
    world.apply_ok(Command::GrainStarted { grain, epoch, at: world.now.wall, seen: None });
    let other = json!({"name": "grains", "address": "10.0.0.50"});
    let refusal = world.apply_refused(update(1, other.clone()));
    assert!(refusal.to_string().contains("only while the grain is stopped"), "{refusal}");
    // Without a network the grain keeps its address and does not use it.
    world.apply_ok(update(1, Value::Null));
    assert_eq!((v4(&world, 1), world.grain_state(grain).attachment()), ("10.0.0.1".into(), None));
    world.apply_ok(update(1, json!({"name": "grains", "address": "10.0.0.1"})));
    let mut stopped = system("any", other);
    stopped.spec.set_running(false);
    let mut off = system("any", json!({"name": "grains"}));
    off.spec.set_running(false);
    let to = |definition: GrainDefinition| Command::UpdateGrain {
        grain,
        if_index: None,
        labels: definition.labels,
        annotations: definition.annotations,
        spec: definition.spec,
    };
    world.apply_ok(to(off));
    world.apply_ok(Command::GrainStopped { grain, epoch, at: world.now.wall, seen: None });
    world.apply_ok(to(stopped));
    assert_eq!(v4(&world, 1), "10.0.0.50");
}

#[test]
fn template_of_grain_with_data_cannot_change() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    world.apply_ok(add_template(TemplateId(8), "alpine"));
    let mut new = create(1, Value::Null);
    world.apply_ok(new.clone());
    let alpine = |world: &mut TestCluster| {
        let mut command = update(1, Value::Null);
        if let Command::UpdateGrain { spec, .. } = &mut command {
            set_workload(spec, system_of("alpine"));
        }
        world.try_apply(command)
    };
    alpine(&mut world).unwrap();
    assert_eq!(world.grain_state(GrainId(1)).template, Some(TemplateId(8)));
    world.apply_ok(update(1, Value::Null));
    let (grain, to, cause) = (GrainId(1), NodeId(1), AssignCause::Place);
    world.apply_ok(Command::AssignGrain { grain, epoch: Epoch(0), to, base: None, cause });
    let refusal = alpine(&mut world).unwrap_err().to_string();
    assert!(refusal.starts_with("grain g1 was created from `debian-13`"), "{refusal}");
    if let Command::CreateGrain { grain, operation, definition } = &mut new {
        (*grain, *operation) = (GrainId(2), OperationId(2));
        definition.name = "other".parse().unwrap();
        set_workload(&mut definition.spec, system_of("gentoo"));
    }
    assert_eq!(world.apply_refused(new).to_string(), "there is no template `gentoo`");
}

#[test]
fn removal_is_refused_with_the_users_of_the_object() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    for id in 1..=10 {
        world.apply_ok(create(id, json!({"name": "grains"})));
    }
    let all =
        "grain g1, grain g2, grain g3, grain g4, grain g5, grain g6, grain g7, grain g8 and 2 more";
    let network = Command::DeleteNetwork { name: "grains".parse().unwrap(), if_index: None };
    let template = Command::RemoveTemplate { template: DEBIAN, if_index: None };
    let words = |world: &mut TestCluster, command: &Command| {
        world.apply_refused(command.clone()).to_string()
    };
    let by = |what: &str| format!("{what} is still used by {all}");
    assert_eq!(words(&mut world, &network), by("network `grains`"));
    assert_eq!(words(&mut world, &template), by("template `debian-13`"));
    let smaller = put("grains", json!({"v4": "10.0.0.0/29"}));
    let words = words(&mut world, &smaller);
    assert_eq!(words, "network `grains` is still used by grain g7 with 10.0.0.7");
    for id in 1..=10 {
        let (grain, if_index) = (GrainId(id), None);
        world.apply_ok(Command::TrashGrain { grain, if_index, keep_until: Timestamp(0) });
        world.apply_ok(Command::PurgeGrain { grain, if_index });
    }
    world.apply_ok(network);
    world.apply_ok(template);
    assert!(world.cluster.removed_templates.contains(&DEBIAN));
}

#[test]
fn networks_share_no_addresses() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let refusal = world.apply_refused(put("lan", json!({"v4": "10.0.0.200-10.0.1.20"})));
    let words = "network `lan` would share addresses with network `grains`, which has 10.0.0.0/24";
    assert_eq!(refusal.to_string(), words);
    world.apply_ok(put("lan", json!({"v4": "10.0.1.0/24", "v6": "fd00::/64"})));
    world.apply_refused(put("grains", json!({"v4": "10.0.0.0/24", "v6": "fd00::7"})));
    // Existing grains get an address of a family that is added.
    world.apply_ok(create(1, json!({"name": "grains"})));
    world.apply_ok(put("grains", json!({"v4": "10.0.0.0/24", "v6": "fd01::/64"})));
    assert_eq!(world.grain_state(GrainId(1)).address6, Some("fd01::1".parse().unwrap()));
}

/// Returns the command that creates grain 1 in the networks `grains` and `devices`.
fn with_second_network() -> Command {
    let mut command = create(1, json!({"name": "grains"}));
    if let Command::CreateGrain { definition, .. } = &mut command {
        definition.spec.program_mut().unwrap().second_network =
            serde_json::from_value(json!({"name": "devices"})).unwrap();
    }
    command
}

#[test]
fn second_network_assigns_its_own_addresses() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let refusal = world.apply_refused(with_second_network());
    assert_eq!(refusal.to_string(), "there is no network `devices`");
    world.apply_ok(put("devices", json!({"v4": "10.0.20.0/24", "v6": "fd20::/64"})));
    world.apply_ok(with_second_network());
    let addresses = |world: &TestCluster| {
        let addresses = world.grain_state(GrainId(1)).addresses();
        addresses.map(|address| address.to_string()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(addresses(&world), "10.0.0.1 10.0.20.1 fd20::1");
    // Each network refuses only changes that take an address of its own.
    world.apply_ok(put("grains", json!({"v4": "10.0.0.0/28"})));
    let refusal = world.apply_refused(put("devices", json!({"v4": "10.0.20.8/29"})));
    let words = "network `devices` is still used by grain g1 with 10.0.20.1";
    assert_eq!(refusal.to_string(), words);
    let delete = Command::DeleteNetwork { name: "devices".parse().unwrap(), if_index: None };
    let refusal = world.apply_refused(delete);
    assert_eq!(refusal.to_string(), "network `devices` is still used by grain g1");
    // The addresses stay reserved when the grain leaves the network.
    world.apply_ok(update(1, json!({"name": "grains"})));
    assert_eq!(addresses(&world), "10.0.0.1 10.0.20.1 fd20::1");
    assert!(world.grain_state(GrainId(1)).attachment().unwrap().second.is_empty());
}

#[test]
fn apply_creates_networks_first() {
    let mut world = TestCluster::nodes(1);
    world.apply_ok(add_template(DEBIAN, "debian-13"));
    let (name, network) = ("grains".parse().unwrap(), network(json!({"v4": "10.0.0.0/24"})));
    let definition = system("web", json!({"name": "grains"}));
    let items = vec![
        ApplyItem::Grain { new_id: GrainId(1), operation: OperationId(1), definition },
        ApplyItem::Network { name, network },
    ];
    let (prune, keep_until, unchanged_after) = (None, Timestamp(0), None);
    world.apply_ok(Command::Apply { items, prune, keep_until, unchanged_after });
    assert_eq!(v4(&world, 1), "10.0.0.1");
}

#[test]
fn template_replicas_are_added_and_removed() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let (template, node) = (DEBIAN, NodeId(2));
    world.apply_ok(Command::TemplateReplicaAdded { template, node });
    assert_eq!(world.cluster.templates[&DEBIAN].holders, [NodeId(1), node].into());
    world.apply_ok(Command::TemplateReplicaRemoved { template, node });
    let only = Command::RemoveNode { node: NodeId(1), if_index: None, leave_orphans: false };
    let refusal = world.apply_refused(only).to_string();
    assert_eq!(
        refusal,
        "node `n1` cannot be removed: it has the only reachable copy of template debian-13"
    );
    world.apply_ok(Command::TemplateReplicaAdded { template, node });
    world.apply_ok(Command::RemoveNode { node, if_index: None, leave_orphans: false });
    assert_eq!(world.cluster.templates[&DEBIAN].holders, [NodeId(1)].into());
}

#[test]
fn template_has_a_unique_name_and_a_kind() {
    let mut world = world(json!({"v4": "10.0.0.0/24"}));
    let refused = |world: &mut TestCluster, change: &dyn Fn(&mut Command)| {
        let mut command = add_template(TemplateId(9), "alpine");
        change(&mut command);
        world.apply_refused(command).to_string()
    };
    let named = |text: &'static str| {
        move |command: &mut Command| {
            if let Command::AddTemplate { name, .. } = command {
                *name = text.parse().unwrap();
            }
        }
    };
    let words = refused(&mut world, &named("debian-13"));
    assert_eq!(words, "there is a template `debian-13` already");
    let words = refused(&mut world, &named("process"));
    assert_eq!(
        words,
        "the name `process` is reserved for programs of the host: choose another name"
    );
    for wrong in ["", "x86 64", "x\n", "../x86"] {
        let words = refused(&mut world, &|command| {
            if let Command::AddTemplate { arch, .. } = command {
                wrong.clone_into(arch);
            }
        });
        assert!(words.starts_with("architecture and operating system"), "{wrong:?}: {words}");
    }
    let words = refused(&mut world, &|command| {
        if let Command::AddTemplate { description, .. } = command {
            *description = Some("two\nlines".to_owned());
        }
    });
    assert_eq!(words, "a description must be one line of at most 1024 bytes");
}

#[test]
fn ids_begin_at_the_first_id_of_the_cluster() {
    for (first_id, expected) in [(None, IDS_FIRST), (Some(610_000_000), 610_000_000)] {
        let mut world = world(json!({"v4": "10.0.0.0/24"}));
        world.cluster.identity.as_mut().unwrap().first_id = first_id;
        for id in [1, 2] {
            world.apply_ok(create_with_ids(id, None));
        }
        let ids = [1, 2].map(|id| world.grain_state(GrainId(id)).ids);
        assert_eq!(ids, [Some(expected), Some(expected + 65_536)]);
    }
}
