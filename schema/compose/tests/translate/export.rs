//! Exports translated projects. The tests in labs let Docker run the results.

use scrap_compose::export::{compose_file, dotenv};
use scrap_schema::spec::GrainSpec;

use super::*;

const PROJECT: &str = r#"
services:
  a:
    image: x:1
    entrypoint: []
    command: [sh, -c, 'echo $$HOME $${X} ${WORD}$$']
    environment: {A: '${WORD}', EMPTY: '', NUMBER: '0755'}
    user: '1:2'
    working_dir: /$$x
    healthcheck: {test: 'test ${WORD}', interval: 1500ms, retries: 2}
    depends_on: {b: {condition: service_completed_successfully}}
    networks: {front: {aliases: [www]}, back: {ipv4_address: 172.20.0.5}}
    ports: ['53:5353/udp', '127.0.0.1:80:8080']
    tmpfs: ['/run:size=1m,mode=700', '/x:exec']
    ulimits: {nofile: {soft: 1, hard: 2}}
    extra_hosts: ['nas:192.0.2.1']
    cpus: 0.5
    umask: 0027
    mem_limit: 1g
    stop_grace_period: 0s
  b: {image: 'x:1', network_mode: none, healthcheck: {disable: true}, cap_drop: [ALL], init: true}
networks: {front: {}, back: {internal: true, ipam: {config: [{subnet: 172.20.0.0/24}]}}}
"#;

#[test]
fn exported_project_translates_to_the_same_application() {
    for word in ["", "plain", "a 'b' \"c\" #d", "$HOME ${X} $$ \\ \\n", "two\r\nlines\n", "ü\t"] {
        let first = accepted(run(PROJECT, &[("$WORD", word)]));
        let spec: GrainSpec =
            serde_json::from_value(first.document(None, Some("lan"))["spec"].take()).unwrap();
        let (file, env) = (compose_file(&spec, &first.app), dotenv(&first.private.variables));
        let again = accepted(run(file.to_string(), &[(".env", &env)]));
        assert_eq!((again.app, again.local_ports), (first.app, first.local_ports), "{word}");
        assert_eq!(again.private.variables, first.private.variables);
    }
}

#[test]
fn port_is_published_if_a_rule_for_its_protocol_opens_it() {
    let project = accepted(run("services: {a: {image: x, ports: ['53:53/udp']}}", &[]));
    for (protocol, port) in [("any", "53:53/udp"), ("tcp", "127.0.0.1:53:53/udp")] {
        let mut spec = project.document(None, Some("lan"))["spec"].take();
        spec["ingress"][0]["protocol"] = protocol.into();
        let file = compose_file(&serde_json::from_value(spec).unwrap(), &project.app);
        assert_eq!(file["services"]["a"]["ports"][0], port);
    }
}

#[test]
fn port_on_all_addresses_of_one_ip_version_admits_no_other() {
    for (ports, clients, exported) in [
        ("'0.0.0.0:80:80'", json!("0.0.0.0/0"), "0.0.0.0:80:80/tcp"),
        ("'[::]:80:80'", json!("::/0"), "[::]:80:80/tcp"),
        ("'0.0.0.0:80:80', '[::1]:80:80'", json!("0.0.0.0/0"), "0.0.0.0:80:80/tcp"),
        ("'0.0.0.0:80:80', '[::]:80:80'", Value::Null, "80:80/tcp"),
        ("'80:80', '0.0.0.0:80:80'", Value::Null, "80:80/tcp"),
    ] {
        let project = accepted(run(with(&format!("ports: [{ports}]")), &[]));
        let spec = project.document(None, Some("lan"))["spec"].take();
        assert_eq!((&spec["ingress"][0]["from"], &spec["ingress"][1]), (&clients, &Value::Null));
        let file = compose_file(&serde_json::from_value(spec).unwrap(), &project.app);
        assert_eq!(file["services"]["a"]["ports"][0], exported, "{ports}");
    }
}
