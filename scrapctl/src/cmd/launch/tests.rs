//! Tests for the manifest that `launch` creates.

use clap::Parser as _;
use expect_test::{Expect, expect};
use scrap_schema::manifest;

use crate::cli::{ScrapctlArgs, ScrapctlCommand};

#[expect(clippy::needless_pass_by_value, reason = "callers write the expected output inline")]
fn check(line: &str, expected: Expect) {
    let cli = ScrapctlArgs::try_parse_from(line.split(' ')).unwrap();
    let ScrapctlCommand::Launch(args) = cli.command else { panic!("{line}") };
    let manifest = super::launch_manifest(&args.name.clone().unwrap(), *args);
    expected.assert_eq(&manifest.to_string());
    // The schema must accept every manifest that `launch` creates.
    manifest::parse("-", &manifest.to_string()).unwrap();
}

#[test]
fn launch_manifest_contains_only_given_options() {
    check(
        "scrapctl launch process web -- sleep 60",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"web"},"spec":{"command":["sleep","60"],"template":"process"}}"#
        ]],
    );
}

#[test]
fn every_field_has_an_option() {
    check(
        "scrapctl launch process web --cpu 0.5 --memory 64MiB --disk 1GiB --policy prompt \
         --health-port 8080 --health-path /up --env PORT=8080 --env A=b=c --label app=web --stopped \
         -- ./serve --port 8080"
            .replace("         ", "")
            .as_str(),
        expect![[r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"labels":{"app":"web"},"name":"web"},"spec":{"command":["./serve","--port","8080"],"env":{"A":"b=c","PORT":"8080"},"health":{"http":{"path":"/up","port":8080}},"protect":"prompt","resources":{"cpu":0.5,"disk":"1GiB","memory":"64MiB"},"running":false,"template":"process"}}"#]],
    );
}

#[test]
fn container_keeps_a_given_size() {
    check(
        "scrapctl launch busybox web --memory 32MiB --ids 200000",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"web"},"spec":{"resources":{"cpu":1,"ids":200000,"memory":"32MiB"},"template":"busybox"}}"#
        ]],
    );
}

#[test]
fn bare_port_becomes_tcp_check() {
    check(
        "scrapctl launch process web --health-port 80 -- x",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"web"},"spec":{"command":["x"],"health":{"tcp":{"port":80}},"template":"process"}}"#
        ]],
    );
}

#[test]
fn port_of_a_container_without_a_network_becomes_listen_check() {
    check(
        "scrapctl launch busybox web --health-port 80",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"web"},"spec":{"health":{"listen":{"port":80}},"resources":{"cpu":1,"memory":"512MiB"},"template":"busybox"}}"#
        ]],
    );
}

#[test]
fn launch_sets_container_address_and_open_ports() {
    check(
        "scrapctl launch debian-13 mail --network grains --ip 10.0.0.7 --ip fd00::7 --expose 25 --expose 8000-8010/udp",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"mail"},"spec":{"ingress":[{"port":25,"protocol":"tcp"},{"ports":"8000-8010","protocol":"udp"}],"network":{"address":"10.0.0.7","address6":"fd00::7","name":"grains"},"resources":{"cpu":1,"memory":"512MiB"},"template":"debian-13"}}"#
        ]],
    );
}

#[test]
fn launch_rejects_invalid_port_and_template() {
    for line in [
        "scrapctl launch ../debian web",
        "scrapctl launch debian-13 mail --expose 25",
        "scrapctl launch debian-13 mail --network grains --expose 0",
        "scrapctl launch debian-13 mail --network grains --expose 80/icmp",
        "scrapctl launch debian-13 mail --network grains --ip 10.0.0.7/24",
    ] {
        assert!(ScrapctlArgs::try_parse_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn volumes_directories_and_devices_have_options() {
    check(
        "scrapctl launch busybox web --volume photos:/photos/:ro,user=33 --directory nas:/nas --device usb:1a86:55d4:A1:/dev/zigbee --device /dev/dri,optional",
        expect![[
            r#"{"apiVersion":"scrap/v1","kind":"Grain","metadata":{"name":"web"},"spec":{"devices":[{"path":"/dev/zigbee","source":"usb:1a86:55d4:A1"},{"optional":true,"source":"/dev/dri"}],"resources":{"cpu":1,"memory":"512MiB"},"template":"busybox","volumes":[{"name":"photos","path":"/photos","readOnly":true,"user":33},{"directory":"nas","path":"/nas"}]}}"#
        ]],
    );
}
#[test]
fn exposed_ports_of_an_image_are_published() {
    let line =
        "scrapctl launch --image a web --network n -p 80:8080 --expose 80-81/tcp --expose 53/any";
    let cli = ScrapctlArgs::try_parse_from(line.split(' ')).unwrap();
    let ScrapctlCommand::Launch(mut args) = cli.command else { panic!("{line}") };
    super::publish_exposed(&mut args);
    let ports =
        args.publish.iter().map(|it| format!("{}:{}/{:?}", it.port, it.target, it.protocol));
    assert_eq!(Vec::from_iter(ports), ["80:8080/Tcp", "81:81/Tcp", "53:53/Tcp", "53:53/Udp"]);
    assert!(args.expose.is_empty());
}
