//! Tests which access an earlier version gets back.

use serde_json::{Value, json};

use super::*;

/// Returns an application with the service `web`. `grain` has further keys of the spec.
fn spec(image: &str, (mut web, mut grain): (Value, Value)) -> GrainSpec {
    web["image"] = json!(image);
    grain["app"]["services"]["web"] = web;
    (grain["template"], grain["network"]) = (json!("OCI"), json!({"name": "lan"}));
    grain["health"] = json!(default_health());
    serde_json::from_value(grain).unwrap()
}

/// Checks what a restore makes of the `earlier` settings in a grain with the `present` ones.
#[track_caller]
fn check(earlier: (Value, Value), present: (Value, Value), result: (Value, Value), lost: &str) {
    let present = spec("web:2", present);
    let (version, withheld) = Version::of(&spec("web:1", earlier)).unwrap().within(&present);
    assert_eq!(version.applied_to(present), spec("web:1", result));
    assert_eq!(Vec::from_iter(withheld).join(", "), lost);
}

fn publishing(port: u16, target: u16, rule: Value) -> (Value, Value) {
    (json!({"ports": [{"port": port, "target": target}]}), json!({"ingress": [rule]}))
}

fn mounting(source: &str, read_only: bool) -> (Value, Value) {
    let mount = json!({"kind": "shared", "source": source, "target": "/m", "readOnly": read_only});
    (json!({"mounts": [mount]}), json!({"volumes": [{"name": "media"}]}))
}

#[test]
fn access_returns_only_if_the_grain_still_has_it() {
    let device = json!({"devices": [{"source": "/dev/dri"}]});
    for (access, lost) in [
        (publishing(8080, 80, json!({"port": 8080})), "port 8080"),
        ((json!({"secrets": ["mail"]}), json!({"secrets": ["mail"]})), "secret mail"),
        (mounting("media/kids", false), "volume media/kids"),
        ((json!({"devices": ["/dev/dri"]}), device), "device /dev/dri"),
        ((json!({"process": {"capAdd": ["NET_ADMIN"]}}), json!({})), "capability NET_ADMIN"),
    ] {
        let none = (json!({}), json!({}));
        check(access.clone(), none.clone(), none, lost);
        check(access.clone(), access.clone(), access, "");
    }
}

#[test]
fn service_is_reached_through_the_present_rules() {
    let limited = json!({"port": 9090, "from": "10.0.0.0/8"});
    let moved = publishing(9090, 80, limited);
    check(publishing(8080, 80, json!({"port": 8080})), moved.clone(), moved, "port 8080");

    let public = json!({"port": 3000, "host": "a.example.org", "public": true});
    let guarded = json!({"port": 80, "host": "a.example.org", "auth": "id.example.org"});
    let (present, result) = (publishing(80, 80, guarded.clone()), publishing(80, 3000, guarded));
    check(publishing(3000, 3000, public), present, result, "port 3000");
}

#[test]
fn shared_path_stays_read_only_and_narrow() {
    check(mounting("media/a", false), mounting("media", true), mounting("media/a", true), "");
    let unmounted = (json!({}), mounting("media", false).1);
    check(mounting("media", false), mounting("media/a", false), unmounted, "volume media");
}

#[test]
fn isolated_service_stays_isolated() {
    let (open, lost) = ((json!({}), json!({})), "its earlier networks");
    let offline = (json!({"network": {"mode": "none"}}), json!({}));
    let networks = json!({"app": {"networks": {"back": {"internal": true}}}});
    let internal = (json!({"network": {"networks": {"back": {}}}}), networks);
    let vpn = json!({"app": {"services": {"vpn": {"image": "vpn"}}}});
    let tunnelled = (json!({"network": {"mode": "service:vpn"}}), vpn);
    check(open.clone(), offline.clone(), offline.clone(), lost);
    check(open.clone(), internal.clone(), internal, lost);
    check(open, tunnelled, offline, lost);
}
