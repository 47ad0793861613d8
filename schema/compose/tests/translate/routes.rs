//! Host names from labels and from `x-scrap`.

use super::*;

const HOST: &str = "traefik.http.routers.a.rule: Host(`a.org`)";
const PORT: &str = "traefik.http.services.a.loadbalancer.server.port: 81";

/// Returns the rules of the grain in short, and the notices.
fn rules(keys: &str) -> (String, String) {
    let project = accepted(run(with(keys), &[(".env", "DOMAIN=home.org")]));
    let document = project.document(None, Some("lan"));
    let rule = |rule: &Value| {
        let values =
            ["port", "ports", "host", "public", "scheme", "auth"].map(|key| rule[key].to_string());
        values.into_iter().filter(|it| it != "null").collect::<Vec<_>>().join(" ").replace('"', "")
    };
    let all: Vec<String> =
        document["spec"]["ingress"].as_array().into_iter().flatten().map(rule).collect();
    (all.join(", "), text(&project.notices))
}

fn labels(lines: &[&str]) -> String {
    format!("labels:\n  {}", lines.join("\n  "))
}

#[test]
fn simple_labels_and_the_extension_give_names() {
    let redirect = [
        "traefik.http.routers.plain.rule: Host(`a.org`)",
        "traefik.http.routers.plain.middlewares: Up@docker",
        "traefik.http.middlewares.Up.redirectScheme.scheme: https",
    ];
    let two = "traefik.http.routers.a.rule: Host(`a.${DOMAIN}`) || Host(`B.org`)";
    for (keys, expected) in [
        (labels(&[HOST, PORT]), "81 a.org"),
        (
            "labels: ['traefik.http.routers.a.rule=Host(`a.org`)']\nexpose: [82]".to_owned(),
            "82 a.org",
        ),
        (labels(&[HOST]) + "\nports: ['8080:80']", "8080, 8080 a.org"),
        (labels(&[two, PORT]), "81 a.home.org, 81 b.org"),
        (labels(&[&[HOST, PORT], &redirect[..]].concat()), "81 a.org"),
        (
            labels(&[HOST, PORT, "traefik.http.services.a.loadbalancer.server.scheme: https"]),
            "81 a.org https",
        ),
        (labels(&[HOST, PORT, "traefik.enable: false"]), ""),
        (labels(&[HOST, PORT, "traefik.enable: '0'"]), ""),
        (
            labels(&[
                HOST,
                PORT,
                "traefik.enable: true",
                "traefik.http.routers.a.entryPoints: web, websecure",
                "traefik.http.routers.a.tls.certResolver: le",
                "traefik.tcp.routers.ssh.rule: HostSNI(`*`)",
            ]),
            "81 a.org",
        ),
        (labels(&[HOST, PORT]) + "\nx-scrap: {public: true}", "81 a.org true"),
        (labels(&[HOST, PORT]) + "\nnetwork_mode: host", "1-65535, 1-65535, 81 a.org"),
        (
            "x-scrap: {host: a.org, port: 80, auth: b.org}\n|  b: {image: x, ports: ['80:90']}"
                .to_owned(),
            "80, 81 a.org b.org",
        ),
        (
            "x-scrap: [{host: a.org, port: 80}, {host: b.org, port: 90}]".to_owned(),
            "80 a.org, 90 b.org",
        ),
        (
            "ports: ['80:80']\n|x-scrap: {ingress: [{port: 80, host: a.org, public: true}]}"
                .to_owned(),
            "80 a.org true",
        ),
    ] {
        assert_eq!(rules(&keys).0, expected, "{keys}");
    }
}

#[test]
fn name_with_a_label_that_may_protect_it_gets_no_route() {
    let admin = "traefik.http.routers.b.rule: Host(`a.org`) && PathPrefix(`/admin`)";
    for keys in [
        labels(&[HOST, PORT, "traefik.http.routers.a.middlewares: authelia@file"]),
        labels(&[
            HOST,
            PORT,
            "traefik.http.routers.a.middlewares: m",
            "traefik.http.middlewares.m.basicauth.users: x",
        ]),
        labels(&[HOST, PORT, admin]),
        labels(&[HOST, PORT, "traefik.http.routers.a.tls.options: clients@file"]),
        labels(&[HOST, PORT, "Traefik.HTTP.Routers.A.EntryPoints: websecure,vpn"]),
        labels(&[HOST, PORT, "traefik.http.routers.a.parentRefs: login@file"]),
        labels(&[HOST, PORT, "traefik.http.routers.a.service: gate@file"]),
        labels(&[HOST, PORT, "traefik.http.routers.a.middlewares: $UNSET"]),
        labels(&[HOST, PORT, "traefik.tcp.routers.t.rule: HostSNI(`a.org`)"]),
        labels(&[HOST, PORT]) + "\nlabel_file: more.labels",
        labels(&["traefik.http.routers.a.rule: Host(`a.org`) && ClientIP(`10.0.0.1`)", PORT]),
        labels(&[
            HOST,
            PORT,
            "traefik.http.routers.b.rule: PathPrefix(`/admin`)",
            "traefik.http.routers.b.middlewares: login@file",
        ]),
        labels(&[
            HOST,
            PORT,
            "traefik.http.routers.a.middlewares: m",
            "traefik.http.middlewares.m.headers.customRequestHeaders.Remote-User: ''",
        ]),
        format!("{}\n|  b: {{image: x, labels: {{{}}}}}", labels(&[HOST, PORT]), admin),
        labels(&["traefik.http.routers.a.rule: Host(`a.${UNSET}`)", PORT]),
        labels(&[HOST]),
    ] {
        let (rules, notices) = rules(&keys);
        assert!(rules.is_empty() && notices.contains("gets no route"), "{keys}: {rules} {notices}");
    }
}

#[test]
fn wrong_extension_is_refused_at_its_line() {
    for (block, expected) in [
        ("{host: 'a b', port: 80}", "not a host name"),
        ("{host: a.org, port: 80, pubilc: true}", "`public`"),
        ("{host: a.org}", "port of the service is unknown"),
        ("{public: true}", "has no `host`"),
        ("{host: a.org, port: 80, scheme: tcp, auth: b.org}", "only to HTTP"),
    ] {
        let found = text(&run(with(&format!("x-scrap: {block}")), &[]).err().unwrap());
        assert!(found.starts_with("compose.yaml:4: ") && found.contains(expected), "{found}");
    }
}
