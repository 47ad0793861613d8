//! Tests of host names, of their rules, and of the settings of the proxy.

use serde_json::{Value, json};

use super::*;
use crate::spec::Peers;
use crate::strict::Validate as _;

fn spec(mut value: Value) -> GrainSpec {
    value["network"] = json!({"name": "lan"});
    if value.get("template").is_none() {
        value["template"] = json!("debian");
    }
    serde_json::from_value(value).unwrap()
}

fn faults(spec: &GrainSpec) -> String {
    let all = spec.validate();
    assert!(all.iter().all(|it| it.hint.is_some()), "{all:?}");
    all.iter().map(|it| format!("{} {}\n", it.pointer, it.detail)).collect()
}

#[test]
fn only_dns_names_are_host_names() {
    assert_eq!("Photos.Example.org".parse::<HostName>().unwrap().as_str(), "photos.example.org");
    let long = format!("{}.org", "a".repeat(64));
    for (text, reason) in [
        ("", "between the dots"),
        ("photos", "with a domain"),
        ("192.168.1.4", "with a domain"),
        ("a.org.", "between the dots"),
        ("-a.org", "between the dots"),
        ("a_b.org", "between the dots"),
        ("a.org`) || Host(`b.org", "between the dots"),
        ("{{env}}.org", "between the dots"),
        ("a.org\n", "between the dots"),
        (&long, "between the dots"),
        ("*.a.org", "without `*`"),
        ("https://a.org", "only the name"),
        ("bücher.org", "xn--"),
        ("db.grain.internal", "reserved"),
    ] {
        let error = text.parse::<HostName>().unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn port_with_a_name_is_closed_unless_the_rule_has_from() {
    let mut spec = spec(json!({"ingress": [
        {"port": 22}, {"port": 80, "host": "a.org"}, {"port": 81, "host": "b.org", "from": "any", "public": true},
    ]}));
    let from: Vec<_> = spec.program().ingress.iter().map(|rule| rule.from).collect();
    assert_eq!(from, [Some(Peers::Any), None, Some(Peers::Any)]);
    assert_eq!(
        json!(spec.program().ingress[0]),
        json!({"port": 22, "protocol": "tcp", "from": "any"})
    );
    assert_eq!(serde_json::from_value::<GrainSpec>(json!(spec)).unwrap(), spec);
    spec.remove_hosts(|_| true);
    assert_eq!(spec.program().ingress, [22, 81].map(Ingress::tcp_port));
    serde_json::from_value::<Ingress>(json!({"port": 22, "from": null})).unwrap_err();
}

#[test]
fn contradicting_rules_are_rejected() {
    let named = |mut rule: Value| {
        (rule["host"], rule["port"]) = (json!("a.org"), json!(80));
        rule
    };
    let passed = named(json!({"scheme": "passthrough"}));
    let challenge = named(json!({"scheme": "acme", "public": true}));
    assert_eq!(faults(&spec(json!({"ingress": [passed, challenge]}))), "");
    for (rules, expected) in [
        (json!([{"port": 80, "public": true}]), "need a `host`"),
        (json!([{"ports": "80-81", "host": "a.org"}]), "one TCP port"),
        (json!([named(json!({"protocol": "udp"}))]), "one TCP port"),
        (json!([named(json!({})), challenge]), "listed twice"),
        (json!([named(json!({"scheme": "tcp", "auth": "b.org"}))]), "only to HTTP"),
        (json!([named(json!({"proxyProtocol": true}))]), "PROXY protocol"),
        (json!([named(json!({"scheme": "acme"}))]), "from the internet"),
        (json!([named(json!({"auth": "a.org"}))]), "its own login"),
        (json!([named(json!({"authPath": "/{{env}}"}))]), "not a path"),
        (json!([named(json!({"authPath": "@b.org/"}))]), "not a path"),
    ] {
        let found = faults(&spec(json!({"ingress": rules})));
        assert!(found.contains(expected) && found.lines().count() == 1, "{rules}: {found}");
    }
    let program = json!({"command": ["run"], "ingress": [named(json!({}))]});
    let found = faults(&serde_json::from_value(program).unwrap());
    assert_eq!(found, "/ingress/0/host the proxy cannot reach a grain of the template `process`\n");
    let app = json!({"services": {"web": {"image": "a", "ports": [{"port": 81, "target": 80}]}}});
    let unpublished = spec(json!({"template": "OCI", "app": app, "ingress": [named(json!({}))]}));
    assert_eq!(faults(&unpublished), "/ingress/0/port no service publishes this port\n");
}

#[test]
fn free_text_does_not_reach_the_options_of_the_proxy() {
    for (acme, expected) in [
        (json!({"email": "a@b.org", "server": "https://ca.lan/dir", "retryAfter": "5s"}), ""),
        (json!({"email": "a@b.org --api"}), "/email"),
        (json!({"server": "http://ca.lan/dir"}), "/server"),
        (json!({"server": "https://${A}/dir"}), "/server"),
        (json!({"retryAfter": "5m"}), "/retryAfter"),
        (json!({"dns": {"provider": "a b"}}), "/dns/provider"),
        (json!({"dns": {"provider": "a", "secrets": {"A=B": "token"}}}), "/dns/secrets"),
    ] {
        let app = json!({"services": {"traefik": {"image": "traefik"}}});
        let proxy =
            json!({"template": "OCI", "app": app, "secrets": ["token"], "proxy": {"acme": acme}});
        let found = faults(&spec(proxy));
        assert_eq!(found.split(' ').next().unwrap().trim_start_matches("/proxy/acme"), expected);
    }
}

#[test]
fn wildcard_covers_the_domain_and_one_level() {
    let proxy = json!({"domains": ["home.org"], "acme": {"dns": {"provider": "a"}}});
    let proxy: ProxySpec = serde_json::from_value(proxy).unwrap();
    for (host, is_covered) in
        [("home.org", true), ("a.home.org", true), ("a.b.home.org", false), ("myhome.org", false)]
    {
        assert_eq!(proxy.wildcard_of(&host.parse().unwrap()).is_some(), is_covered, "{host}");
    }
}
