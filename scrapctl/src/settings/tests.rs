//! Tests for the precedence of flags, environment, configuration file and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use scrap_schema::access::Role;
use scrap_schema::unit::Span;
use scrap_wire::Token;

use super::config::{ConfigFile, Context};
use super::server_cache::KnownCluster;
use super::*;

fn config() -> ConfigFile {
    let context = |servers: &[&str]| Context {
        servers: servers.iter().map(|server| (*server).to_owned()).collect(),
        pass: None,
    };
    ConfigFile {
        current: Some("home".to_owned()),
        contexts: BTreeMap::from([
            ("home".to_owned(), context(&["ada", "bob:7000"])),
            ("lab".to_owned(), context(&["10.0.0.1:7272"])),
        ]),
    }
}

fn flags(server: &[&str], context: Option<&str>) -> GlobalArgs {
    let server = server.iter().map(|server| (*server).to_owned()).collect();
    GlobalArgs { server, context: context.map(str::to_owned), ..GlobalArgs::default() }
}

fn environment(server: Option<&str>, context: Option<&str>) -> ProcessEnvironment {
    let text = |text: Option<&str>| text.map(str::to_owned);
    ProcessEnvironment {
        server: text(server),
        context: text(context),
        ..ProcessEnvironment::default()
    }
}

fn check(
    flags: &GlobalArgs,
    environment: ProcessEnvironment,
    config: &ConfigFile,
    expected: &[&str],
) {
    assert_eq!(resolve(flags, environment, config).unwrap().servers, expected);
}

#[test]
fn flag_overrides_environment_overrides_config() {
    let (none, config) = (flags(&[], None), config());
    let home = ["https://ada:7272", "https://bob:7000"];
    let lab = ["https://10.0.0.1:7272"];
    check(&none, environment(None, None), &config, &home);
    check(&none, environment(None, Some("lab")), &config, &lab);
    check(
        &none,
        environment(Some("x, y:1"), Some("lab")),
        &config,
        &["https://x:7272", "https://y:1"],
    );
    check(&flags(&[], Some("lab")), environment(Some("x"), None), &config, &lab);
    let both = flags(&["z:2"], Some("lab"));
    check(&both, environment(Some("x"), Some("home")), &config, &["https://z:2"]);
}

#[test]
fn default_server_is_this_machine() {
    check(&flags(&[], None), ProcessEnvironment::default(), &ConfigFile::default(), &[]);
    let local = LocalNodes { sockets: vec!["/run/scrap/scrapd.sock".into()], is_installed: true };
    let here = ProcessEnvironment { local, ..ProcessEnvironment::default() };
    check(&flags(&[], None), here, &ConfigFile::default(), &["unix:/run/scrap/scrapd.sock"]);
}

#[test]
fn connection_string_provides_servers_and_certificate() {
    let pass = |name: &str| {
        let token = Token::generate(Role::Viewer, name.parse().unwrap()).unwrap();
        let pem = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n";
        let servers = vec!["10.0.0.1:7272".to_owned()];
        ConnectionString::new("home".parse().unwrap(), servers, pem, Some(token))
            .unwrap()
            .expose_secret()
    };
    let whose = |flags: &GlobalArgs, environment: ProcessEnvironment, config: &ConfigFile| {
        let settings = resolve(flags, environment, config).unwrap();
        (
            settings.servers.concat(),
            settings.pass.and_then(|pass| pass.token).map(|token| token.name.to_string()),
        )
    };
    let is = |servers: &str, name: &str| (servers.to_owned(), Some(name.to_owned()));
    let mut config = config();
    config.contexts.get_mut("home").unwrap().pass = Some(pass("of-home"));
    let alone =
        || ProcessEnvironment { pass: Some(pass("of-env")), ..ProcessEnvironment::default() };
    assert_eq!(whose(&flags(&[], None), alone(), &config), is("https://10.0.0.1:7272", "of-env"));
    // Another server of the cluster that the context names.
    let both = environment(Some("x"), None);
    assert_eq!(whose(&flags(&[], None), both, &config), is("https://x:7272", "of-home"));
    let named = whose(&flags(&["y"], Some("home")), alone(), &config);
    assert_eq!(named, is("https://y:7272", "of-home"));
    let broken =
        ProcessEnvironment { pass: Some("scrap1/x".to_owned()), ..ProcessEnvironment::default() };
    assert!(
        resolve(&flags(&[], None), broken, &config).unwrap_err().to_string().contains("SCRAP_PASS")
    );
}

#[test]
fn unknown_context_gets_a_hint() {
    match resolve(&flags(&[], Some("hoem")), ProcessEnvironment::default(), &config()) {
        Err(CommandFailure::Usage { message, hint }) => {
            assert_eq!(message, "there is no context `hoem`");
            assert_eq!(hint.as_deref(), Some("did you mean `home`?"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn server_address_accepts_several_forms() {
    let good = [
        ("ada", "https://ada:7272"),
        ("ada:443", "https://ada:443"),
        ("https://ada:7272/", "https://ada:7272"),
        ("10.0.0.1", "https://10.0.0.1:7272"),
        ("[fd00::1]:7282", "https://[fd00::1]:7282"),
        ("unix:/run/scrap/scrapd.sock", "unix:/run/scrap/scrapd.sock"),
    ];
    for (text, expected) in good {
        assert_eq!(address(text).unwrap(), expected, "{text}");
    }
    for text in
        ["", "http://ada", "unix:scrapd.sock", "ada:x", "ada/v1", "me@ada", "a b", "https://"]
    {
        assert!(address(text).is_err(), "{text}");
    }
}

#[test]
fn colour_follows_flag_then_force_then_no_color_then_terminal() {
    let check = |flag, force: bool, no: bool, tty: bool, expected: bool| {
        let flags = GlobalArgs { color: flag, ..GlobalArgs::default() };
        let environment = ProcessEnvironment {
            force_color: force,
            no_color: no,
            stdout_tty: tty,
            ..ProcessEnvironment::default()
        };
        let settings = resolve(&flags, environment, &ConfigFile::default()).unwrap();
        assert_eq!(settings.color_out, expected, "{flag:?} {force} {no} {tty}");
    };
    check(None, false, false, true, true);
    check(None, false, false, false, false);
    check(None, false, true, true, false);
    check(None, true, false, false, true);
    check(None, true, true, false, true);
    check(Some(ColorWhen::Never), true, false, true, false);
    check(Some(ColorWhen::Always), false, true, false, true);
}

#[test]
fn progress_is_live_on_a_terminal_only() {
    let check = |form, quiet: bool, tty: bool, expected: ProgressDisplay| {
        let flags = GlobalArgs { progress: form, quiet, ..GlobalArgs::default() };
        let environment = ProcessEnvironment { stderr_tty: tty, ..ProcessEnvironment::default() };
        let settings = resolve(&flags, environment, &ConfigFile::default()).unwrap();
        assert_eq!(settings.progress, expected);
    };
    check(None, false, true, ProgressDisplay::Live);
    check(None, false, false, ProgressDisplay::Plain);
    check(Some(ProgressForm::Auto), false, false, ProgressDisplay::Plain);
    check(Some(ProgressForm::Json), false, true, ProgressDisplay::Json);
    check(Some(ProgressForm::Json), true, true, ProgressDisplay::None);
}

#[test]
fn timeout_is_parsed_as_span() {
    let flags = GlobalArgs { timeout: Some(Span::from_secs(300)), ..GlobalArgs::default() };
    let settings = resolve(&flags, ProcessEnvironment::default(), &ConfigFile::default()).unwrap();
    assert_eq!(settings.timeout, Some(Duration::from_secs(300)));
}

#[test]
fn configuration_round_trips() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("deep/config.toml");
    assert_eq!(config::load(Some(&path)).unwrap(), ConfigFile::default());
    config::save(&path, &config()).unwrap();
    assert_eq!(config::load(Some(&path)).unwrap(), config());
    std::fs::write(&path, "currrent = \"home\"\n").unwrap();
    let error = config::load(Some(&path)).unwrap_err();
    assert_eq!(error.exit(), 2);
    assert!(error.to_string().contains("currrent"), "{error}");
}

#[test]
fn remembered_servers_are_tried_last() {
    let named = ["a".to_owned(), "b".to_owned()];
    let order = |origin: ServerOrigin, cluster: &KnownCluster| {
        server_cache::server_order(&origin, &named, cluster).concat()
    };
    let home = || ServerOrigin::Context("home".to_owned());
    let mut cluster = KnownCluster {
        last: Some("b".to_owned()),
        nodes: vec!["c".to_owned(), "a".to_owned()],
        listed: 1,
    };
    assert_eq!(order(home(), &cluster), "bac");
    assert_eq!(order(ServerOrigin::Environment, &cluster), "bac");
    assert_eq!(order(ServerOrigin::Flag, &cluster), "abc");
    cluster.last = Some("c".to_owned());
    assert_eq!(order(home(), &cluster), "cab");
    assert_eq!(order(ServerOrigin::Environment, &cluster), "abc");
    cluster.last = Some("of another cluster".to_owned());
    assert_eq!(order(ServerOrigin::Default, &cluster), "abc");
}

#[test]
fn remembered_servers_are_stored_per_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("servers.json");
    let cluster =
        KnownCluster { last: Some("a".to_owned()), nodes: vec!["a".to_owned()], listed: 5 };
    server_cache::save(Some(&path), "context home", &cluster);
    assert_eq!(server_cache::load(Some(&path), "context home"), cluster);
    assert_eq!(server_cache::load(Some(&path), "context lab"), KnownCluster::default());
    std::fs::write(&path, "broken").unwrap();
    assert_eq!(server_cache::load(Some(&path), "context home"), KnownCluster::default());
}
