//! What Docker protects: passwords, built images, and the ports and names of imported containers.

use scrap_compose::docker::{Container, built_images, describe};

use super::*;

const PASSWORDS: &str = "environment: {DB_PASSWORD: hush1, URL: 'db://a:hush2@db', TZ: UTC}\n\
    command: run --requirepass hush3 --token=hush4 --port 1\nhealthcheck: {test: PGPASSWORD=hush5 psql}";

#[test]
fn passwords_of_the_file_go_into_the_secret() {
    let project = accepted(run(with(PASSWORDS), &[]));
    assert!(!json!(project.app).to_string().contains("hush"));
    let service = &project.app.services["a"];
    assert_eq!(
        (&*service.env["TZ"], &*expanded(&project, &service.env["URL"])),
        ("UTC", "db://a:hush2@db")
    );
    let words: Vec<_> = service.command.iter().flatten().map(|it| expanded(&project, it)).collect();
    assert_eq!(words.join(" "), "run --requirepass hush3 --token=hush4 --port 1");
}

#[test]
fn unchanged_password_stays_in_the_spec_of_an_earlier_version() {
    let compose = with("environment: {DB_PASSWORD: hush}");
    let mut present = accepted(run(&compose, &[])).app;
    present.services.get_mut("a").unwrap().env.insert("DB_PASSWORD".into(), "hush".into());
    assert_eq!(accepted(replace(Some(&present), &compose, &[])).app.services, present.services);
    let changed = accepted(replace(Some(&present), compose.replace("hush", "hush2"), &[]));
    assert_eq!(field(&changed, "/env/DB_PASSWORD"), "${_a_DB_PASSWORD}");
}

#[test]
fn password_in_a_public_key_is_refused_without_its_value() {
    for keys in ["user: $DB_PASSWORD", "ports: ['$DB_PASSWORD:1']", "mem_limit: $DB_PASSWORD"] {
        let errors = text(&run(with(keys), &[(".env", "DB_PASSWORD=hush")]).err().unwrap());
        assert!(errors.contains("`DB_PASSWORD`") && !errors.contains("hush"), "{errors}");
    }
}

#[test]
fn image_that_another_service_builds_is_not_pulled() {
    for (builder, image) in [("image: x", "x"), ("init: true", "my_photos-b")] {
        let compose = format!(
            "services: {{a: {{image: {image}}}, b: {{build: ., profiles: [p], {builder}}}}}"
        );
        let errors = text(&run(compose, &[]).err().unwrap());
        assert!(errors.contains("service `a`: SCRAP does not build"), "{errors}");
    }
}

#[test]
fn built_image_of_the_grain_keeps_its_digest_and_gets_no_updates() {
    let mut present = accepted(run(with(""), &[])).app;
    let digest = Some(format!("sha256:{}", "a".repeat(64)));
    present.services.get_mut("a").unwrap().digest.clone_from(&digest);
    for _ in 0..2 {
        let mut app = accepted(replace(Some(&present), with("build: ."), &[])).app;
        app.keep_digests(&present);
        assert_eq!((&app.services["a"].digest, app.services["a"].moving_tag()), (&digest, None));
        present = app;
    }
    assert!(replace(Some(&present), with("build: .").replace(": x", ": x:2"), &[]).is_err());
}

/// Returns a container of the service `a` whose port 80 is published on an address.
fn container(name: &str, address: &str) -> Vec<Container> {
    let ports = json!({"80/tcp": [{"HostIp": address, "HostPort": "80"}]});
    let labels = json!({"com.docker.compose.config-hash": "1", "com.docker.compose.service": "a"});
    let container = json!({"Id": "1", "Name": name, "Image": "sha256:1", "Mounts": [], "State": {},
        "Config": {"Image": "x", "Labels": labels}, "HostConfig": {"PortBindings": ports},
        "NetworkSettings": {"Ports": ports}});
    serde_json::from_value(json!([container])).unwrap_or_else(|error| panic!("{error}"))
}

fn import(compose: &str, containers: &[Container]) -> Project {
    let mut project = accepted(replace(Some(&built_images(containers)), compose, &[]));
    project.take_over(containers);
    project
}

#[test]
fn imported_image_that_the_project_builds_gets_no_updates() {
    let project = import(&with("build: ."), &container("/a", ""));
    assert_eq!(field(&project, "/image"), "localhost/library/x:latest");
}

#[test]
fn import_opens_no_port_of_one_address() {
    for (address, is_local) in [("100.64.0.5", true), ("fd7a::5", true), ("0.0.0.0", false)] {
        let containers = container("/a", address);
        let described = import(&describe(&containers, &[]).0.to_string(), &containers);
        assert_eq!((described.local_ports.len(), described.missing.len()), (is_local.into(), 0));
        let missing = text(&import(&with("ports: ['80:80']"), &containers).missing);
        assert_eq!(missing.contains("would be open to all"), is_local, "{missing}");
    }
}

#[test]
fn container_keeps_its_name_in_a_grain_with_another_name() {
    for (name, aliases) in [("/cloud_a_1", json!(["cloud_a_1"])), ("/my_photos_a_1", Value::Null)] {
        let imported = import(&with(""), &container(name, ""));
        let again = accepted(replace(Some(&imported.app), with(""), &[]));
        assert_eq!(field(&again, "/network/aliases"), aliases);
    }
}

#[test]
fn restrictions_and_schedules_that_would_be_dropped_are_refused() {
    let option = |it| {
        format!(
            "networks: {{default: {{driver_opts: {{com.docker.network.bridge.{it}: 'false'}}}}}}"
        )
    };
    for (rest, expected) in [
        (option("enable_icc"), "cannot be switched off"),
        (option("enable_ip_masquerade"), "cannot be switched off"),
        ("jobs: {j: {image: x, triggers: {schedule: ['0 * * * *']}}}".to_owned(), "on a schedule"),
    ] {
        let errors = run(with(&format!("\n|  b: {{image: x}}\n{rest}")), &[]).err().unwrap();
        assert!(text(&errors).contains(expected), "{rest}");
    }
}
