//! Tests of who holds a name, and of what follows from names.

use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::id::{GrainId, OperationId, TemplateId};
use scrap_schema::time::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::fixture::{TestCluster, add_template, text};
use crate::node::network::grain_interface;

/// Returns the command that creates the grain `gID` with the address `10.0.0.ID`.
fn create(id: u128, mut spec: Value) -> Command {
    spec["template"] = json!("debian");
    spec["network"] = json!({"name": "lan", "address": format!("10.0.0.{id}")});
    let definition =
        GrainDefinition { spec: serde_json::from_value(spec).unwrap(), ..text(&format!("g{id}")) };
    Command::CreateGrain { grain: GrainId(id), operation: OperationId(id + 1000), definition }
}

/// Returns a cluster with the proxy `g1`, and with further grains from `g2` on.
fn world(grains: &[Value]) -> TestCluster {
    let mut world = TestCluster::nodes(3);
    let network = serde_json::from_value(json!({"v4": "10.0.0.0/28"})).unwrap();
    world.apply_ok(Command::PutNetwork { name: "lan".parse().unwrap(), if_index: None, network });
    world.apply_ok(add_template(TemplateId(7), "debian"));
    let proxy =
        json!({"domains": ["home.org"], "local": ["10.8.0.0/24"], "notLocal": ["10.0.0.128/25"]});
    world.apply_ok(create(1, json!({"proxy": proxy, "ingress": [{"port": 443}]})));
    for (id, spec) in (2..).zip(grains) {
        world.apply_ok(create(id, spec.clone()));
    }
    world
}

fn named(host: &str, public: bool) -> Value {
    json!({"ingress": [{"port": 8080, "host": host, "public": public}]})
}

#[test]
fn name_and_proxy_belong_to_one_grain_outside_the_trash() {
    let mut world = world(&[named("a.home.org", false)]);
    let refused = world.apply_refused(create(3, named("A.home.org", true))).to_string();
    assert_eq!(refused, "host `a.home.org` is still used by grain g2");
    let refused = world.apply_refused(create(3, json!({"proxy": {}}))).to_string();
    assert!(refused.contains("one proxy"), "{refused}");
    let (grain, keep_until) = (GrainId(2), Timestamp(i64::MAX));
    world.apply_ok(Command::TrashGrain { grain, if_index: None, keep_until });
    world.apply_ok(create(3, named("a.home.org", true)));
    world.apply_ok(Command::UndeleteGrain { grain });
    assert_eq!(routes(&world.cluster).map(|it| it.grain.id).collect::<Vec<_>>(), [GrainId(3)]);
}

#[test]
fn rules_between_proxy_and_grains_are_derived() {
    let world =
        world(&[named("a.home.org", false), json!({"egress": [{"port": 53, "to": "internet"}]})]);
    let rules = |id| {
        let it = grain_interface(&world.cluster, world.grain_state(GrainId(id))).unwrap();
        let ingress = it.ingress.iter().filter_map(|it| Some(format!("{}<{}", it.port?, it.from?)));
        let egress = it.egress.iter().filter_map(|it| Some(format!("{}>{}", it.port?, it.to)));
        ingress.chain(egress).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(rules(1), "443<any 8080>10.0.0.2");
    assert_eq!(rules(2), "8080<10.0.0.1 80>10.0.0.1 443>10.0.0.1");
    assert_eq!(rules(3), "53>internet");
}

#[test]
fn local_clients_exclude_the_router_and_grains_that_may_only_reach_the_internet() {
    let world = world(&[json!({}), json!({"egress": [{"to": "10.0.0.1", "port": 443}]})]);
    let router = "10.0.0.100".parse().unwrap();
    let blocks = local_clients(&world.cluster, &["10.0.0.0/24".parse().unwrap()], &[router]);
    let is_local = |text: &&str| blocks.iter().any(|it| it.contains(text.parse().unwrap()));
    let all = [
        "10.0.0.2",
        "10.0.0.3",
        "10.0.0.99",
        "10.0.0.100",
        "10.0.0.101",
        "10.0.0.200",
        "10.8.0.5",
        "8.8.8.8",
    ];
    let local: Vec<_> = all.into_iter().filter(is_local).collect();
    assert_eq!(local, ["10.0.0.3", "10.0.0.99", "10.0.0.101", "10.8.0.5"]);
}

#[test]
fn grain_resolves_only_what_its_rules_allow() {
    let world = world(&[
        named("local.home.org", false),
        named("public.home.org", true),
        named("deb.debian.org", true),
        json!({"ingress": [{"port": 5432, "from": "10.0.0.6/31"}], "egress": []}),
        json!({"egress": [{"to": "any"}]}),
        json!({"egress": [{"to": "10.0.0.5", "port": 22}]}),
    ]);
    for (id, expected) in [
        (2, "10.0.0.1\tpublic.home.org"),
        (5, ""),
        (
            6,
            "10.0.0.1\tg1.grain.internal 10.0.0.5\tg5.grain.internal 10.0.0.1\tlocal.home.org 10.0.0.1\tpublic.home.org",
        ),
        (7, ""),
    ] {
        assert_eq!(known_names(&world.cluster, world.grain_state(GrainId(id))).join(" "), expected);
    }
}

#[test]
fn kept_mac_address_follows_from_the_address() {
    let mut world = world(&[]);
    let mut command = create(9, json!({}));
    if let Command::CreateGrain { definition, .. } = &mut command {
        definition.spec.program_mut().unwrap().network.as_mut().unwrap().keep_mac = Some(true);
    }
    world.apply_ok(command);
    assert_eq!(world.grain_state(GrainId(9)).mac, Some([2, 0x5c, 10, 0, 0, 9]));
}

#[test]
fn port_of_a_vps_belongs_to_one_grain_outside_the_trash() {
    let tunnel =
        |endpoint: &str, port: Value| json!({"tunnel": {"endpoint": endpoint, "ports": [port]}});
    let mut world = world(&[tunnel("vps.org", json!("20-30"))]);
    for (endpoint, port) in
        [("vps.org", json!(25)), ("vps.org:1", json!(25)), ("vps.org:1", json!("51820/udp"))]
    {
        let refused = world.apply_refused(create(3, tunnel(endpoint, port))).to_string();
        assert!(refused.starts_with("the tunnel of grain g2 uses port"), "{refused}");
    }
    world.apply_ok(create(3, tunnel("vps.org", json!("25/udp"))));
    world.apply_ok(create(4, tunnel("other.org", json!(25))));
    world.apply_ok(Command::TrashGrain {
        grain: GrainId(2),
        if_index: None,
        keep_until: Timestamp(i64::MAX),
    });
    world.apply_ok(create(5, tunnel("vps.org", json!(25))));
    world.apply_ok(Command::UndeleteGrain { grain: GrainId(2) });
    assert_eq!(world.grain_state(GrainId(2)).spec.program().tunnel, None);
}

#[test]
fn tunnel_has_no_open_ports_on_trial_and_does_not_exist_in_a_rehearsal() {
    use crate::state::tunnels::{active_tunnel, open_ports};
    let mut world = world(&[json!({"tunnel": {"endpoint": "vps.org", "ports": [25]}})]);
    let mut grain = world.grain_state(GrainId(2)).clone();
    assert!(active_tunnel(&world.cluster, &grain).is_some() && open_ports(&grain).len() == 1);
    assert_eq!(crate::state::rules::isolated(grain.spec.clone()).program().tunnel, None);
    grain.app.present.on_trial = true;
    assert_eq!(open_ports(&grain), []);
    let (cluster, relation) =
        (scrap_schema::id::ClusterId(2), scrap_schema::backup::Relation::Rehearsal);
    let origin =
        scrap_schema::backup::Origin { cluster, at: Timestamp(0), relation, is_complete: true };
    world.cluster.identity.as_mut().unwrap().origin = Some(origin);
    assert_eq!(active_tunnel(&world.cluster, &grain), None);
}
