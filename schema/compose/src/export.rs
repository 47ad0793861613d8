//! Writes an application as a compose project for Docker, with its data in bound directories.
//!
//! **Invariant:** the patterns name all fields of a service, so that a new one does not compile until it is exported.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scrap_schema::image::ImageReference;
use scrap_schema::spec::app::{
    App, Dependency, MountKind, ProjectFile, PublishedPort, RestartPolicy, Service, ServiceHealth,
    ServiceMount, ServiceNetwork, ServiceProcess, escape,
};
use scrap_schema::spec::{Cidr, GrainSpec, Ingress, Peers};
use scrap_schema::unit::Span;
use serde_json::{Value, json};

use crate::ports::{ALL_V4, ALL_V6};

/// The directories of the project: for `/volumes` of the grain, for shared volumes, and for secrets of the cluster.
pub const VOLUMES: &str = "volumes";
/// See [`VOLUMES`].
pub const SHARED: &str = "shared";
/// See [`VOLUMES`].
pub const SECRETS: &str = "secrets";

/// Returns the compose file of a grain. The mounts of `app` include the volumes that the images declare.
#[must_use]
pub fn compose_file(spec: &GrainSpec, app: &App) -> Value {
    let has_ipv6 = app.services.values().any(|it| it.network.ipv6 == Some(true));
    let network = |internal: bool, subnet: Option<Cidr>| {
        let ipam = subnet.map(|it| json!({"config": [{"subnet": it}]}));
        without_defaults(json!({"internal": internal, "ipam": ipam, "enable_ipv6": has_ipv6}))
    };
    let networks =
        app.networks.iter().map(|(name, it)| (name.as_str(), network(it.internal, it.subnet)));
    let has_default = app.subnet.is_some() || has_ipv6 && app.networks.is_empty();
    let networks = networks.chain(has_default.then(|| ("default", network(false, app.subnet))));
    let services = app.services.iter().map(|(name, it)| (name, service(spec, app, it)));
    without_defaults(
        json!({"services": Value::from_iter(services), "networks": Value::from_iter(networks)}),
    )
}

/// Returns the text of `.env`.
#[must_use]
pub fn dotenv(variables: &BTreeMap<String, String>) -> String {
    let escapes = [('\\', r"\\"), ('"', r#"\""#), ('$', r"\$"), ('\n', r"\n"), ('\r', r"\r")];
    let line = |(name, value): (&String, &String)| {
        let value = escapes.iter().fold(value.clone(), |text, it| text.replace(it.0, it.1));
        format!("{name}=\"{value}\"\n")
    };
    variables.iter().map(line).collect()
}

/// Returns the content of a file of the secret, unless it is malformed.
#[must_use]
pub fn content(file: &ProjectFile) -> Option<Vec<u8>> {
    STANDARD.decode(&file.base64).ok()
}

/// Removes the keys of a mapping that are empty, zero or off.
pub(crate) fn without_defaults(mut map: Value) -> Value {
    let defaults = [Value::Null, json!(false), json!(0), json!(""), json!([]), json!({})];
    map.as_object_mut().into_iter().for_each(|map| map.retain(|_, it| !defaults.contains(it)));
    map
}

/// Returns a value in which Compose replaces no variable.
pub(crate) fn literal(value: Value) -> Value {
    match value {
        Value::String(text) => escape(&text).into(),
        Value::Array(items) => items.into_iter().map(literal).collect(),
        Value::Object(map) => map.into_iter().map(|(key, it)| (key, literal(it))).collect(),
        other => other,
    }
}

/// Converts a text with the placeholders of a spec. Compose would also replace `$NAME`, and accept a missing variable.
fn template(text: &str) -> String {
    let piece = |it: &str| match it.strip_prefix('{').and_then(|it| it.split_once('}')) {
        Some((name, rest)) => format!("${{{name}?}}{rest}"),
        None => format!("$${it}"),
    };
    let part = |text: &str| {
        let mut pieces = text.split('$');
        pieces.next().map(str::to_owned).into_iter().chain(pieces.map(piece)).collect::<String>()
    };
    text.split("$$").map(part).collect::<Vec<_>>().join("$$")
}

fn duration(span: &Option<Span>) -> Option<String> {
    span.map(|it| format!("{}ms", it.ms()))
}

fn service(spec: &GrainSpec, app: &App, service: &Service) -> Value {
    let Service {
        image,
        digest: _,
        architectures: _,
        entrypoint,
        command,
        env,
        user,
        groups,
        working_dir,
        mounts,
        devices: _,
        secrets: _,
        ports,
        depends_on,
        health,
        restart,
        network,
        process,
    } = service;
    let condition = |it: &Dependency| match it {
        Dependency::Started => json!({"condition": "service_started"}),
        Dependency::Healthy => json!({"condition": "service_healthy"}),
        Dependency::Completed => json!({"condition": "service_completed_successfully"}),
    };
    // What no service names goes to all of them.
    let gets =
        |names: &dyn Fn(&Service) -> bool| names(service) || !app.services.values().any(names);
    let devices =
        spec.program().devices.iter().filter(|device| {
            gets(&|it| it.devices.iter().any(|it| it.starts_with(&device.target())))
        });
    let secrets =
        spec.program().secrets.iter().filter(|name| {
            app.secret.as_ref() != Some(name) && gets(&|it| it.secrets.contains(name))
        });
    let secrets = secrets.map(|it| json!(format!("./{SECRETS}/{it}:/run/secrets/{it}:ro")));
    let own = json!({
        "image": image.parse().map_or_else(|_| image.clone(), |it: ImageReference| it.tagged()),
        "user": user, "group_add": groups, "working_dir": working_dir,
        "volumes": Value::from_iter(mounts.iter().filter_map(|it| bind(app, it)).chain(secrets)),
        "tmpfs": Value::from_iter(mounts.iter().filter(|it| it.kind == MountKind::Tmpfs).map(tmpfs)),
        "devices": Value::from_iter(devices.map(|it| format!("{}:{}", it.source, it.target()))),
        "ports": Value::from_iter(ports.iter().filter(|_| network.mode.is_none()).map(|it| port(spec, it))),
        "depends_on": Value::from_iter(depends_on.iter().map(|(name, it)| (name, condition(it)))),
        "restart": match restart {
            RestartPolicy::Always => "unless-stopped",
            RestartPolicy::OnFailure => "on-failure",
            RestartPolicy::Never => "no",
        },
    });
    let parts = [own, network_keys(network), process_keys(process)];
    let keys = parts.iter().filter_map(Value::as_object).flat_map(Clone::clone);
    let mut all = literal(without_defaults(keys.collect()));
    for (key, words) in [("entrypoint", entrypoint), ("command", command)] {
        words.iter().for_each(|it| all[key] = it.iter().map(|it| template(it)).collect());
    }
    env.iter().for_each(|(name, value)| all["environment"][name] = template(value).into());
    health.iter().for_each(|it| all["healthcheck"] = health_keys(it));
    all
}

fn health_keys(health: &ServiceHealth) -> Value {
    let ServiceHealth { command, every, timeout, grace, start_every, retries } = health;
    let test = command.as_ref().map(|words| {
        let kind = if words.is_empty() { "NONE" } else { "CMD" };
        Vec::from_iter([kind].into_iter().chain(words.iter().map(String::as_str)).map(template))
    });
    without_defaults(
        json!({"test": test, "interval": duration(every), "timeout": duration(timeout),
        "start_period": duration(grace), "start_interval": duration(start_every), "retries": retries}),
    )
}

fn network_keys(network: &ServiceNetwork) -> Value {
    let ServiceNetwork { mode, hostname, aliases, networks, address, hosts, dns, sysctls, ipv6: _ } =
        network;
    let attachment = |own: &[String], address| {
        without_defaults(json!({"aliases": ([aliases, own].concat()), "ipv4_address": address}))
    };
    let is_default = networks.is_empty() && mode.is_none();
    let joined =
        networks.iter().map(|(name, it)| (name.as_str(), attachment(&it.aliases, it.address)));
    let joined = joined.chain(is_default.then(|| ("default", attachment(&[], *address))));
    json!({"network_mode": mode.as_deref().map(|it| if it == "grain" { "host" } else { it }), "hostname": hostname,
        "networks": Value::from_iter(joined), "extra_hosts": hosts, "dns": dns, "sysctls": sysctls})
}

fn process_keys(process: &ServiceProcess) -> Value {
    let ServiceProcess {
        memory,
        cpu,
        pids,
        shm_size,
        ulimits,
        cap_add,
        cap_drop,
        no_new_privileges,
        read_only,
        init,
        tty,
        stdin_open,
        stop_signal,
        stop_timeout,
        umask,
    } = process;
    let ulimits =
        ulimits.iter().map(|(name, [soft, hard])| (name, json!({"soft": soft, "hard": hard})));
    json!({"mem_limit": memory.map(|it| it.0), "cpus": cpu.map(|it| it.0 as f64 / 1e3), "pids_limit": pids,
        "shm_size": shm_size.map(|it| it.0), "ulimits": Value::from_iter(ulimits), "cap_add": cap_add,
        "cap_drop": cap_drop, "security_opt": no_new_privileges.then_some(["no-new-privileges:true"]),
        "read_only": read_only, "init": init, "tty": tty, "stdin_open": stdin_open, "stop_signal": stop_signal,
        "stop_grace_period": duration(stop_timeout), "umask": umask.map(|it| format!("{it:04o}"))})
}

/// Returns the path in the project for a mount with files of the grain. Those that only its secret has are apart,
/// because a volume can have a link with the same path.
#[must_use]
pub fn place_of(app: &App, mount: &ServiceMount) -> String {
    let mut same =
        app.services.values().flat_map(|it| &it.mounts).filter(|it| it.source == mount.source);
    let is_in_secret = mount.kind == MountKind::Project && same.all(|it| it.read_only);
    format!("{}/{}", if is_in_secret { "files" } else { VOLUMES }, mount.source)
}

fn bind(app: &App, mount: &ServiceMount) -> Option<Value> {
    let ServiceMount { kind, source, target, read_only, size: _, options: _, name: _ } = mount;
    let source = match kind {
        MountKind::Project if source == "_host/dev/null" => "/dev/null".to_owned(),
        MountKind::Volume | MountKind::Folder | MountKind::Project => {
            format!("./{}", place_of(app, mount))
        }
        MountKind::Shared => format!("./{SHARED}/{source}"),
        MountKind::TimeZone if target == "/etc/localtime" => {
            return Some(json!("/etc/localtime:/etc/localtime:ro"));
        }
        MountKind::TimeZone | MountKind::Tmpfs => return None,
    };
    // With the long syntax, Docker refuses a missing source instead of creating an empty one.
    Some(without_defaults(
        json!({"type": "bind", "source": source, "target": target, "read_only": read_only}),
    ))
}

fn tmpfs(mount: &ServiceMount) -> String {
    let mut options = vec![if mount.read_only { "ro,exec" } else { "exec" }.to_owned()];
    options
        .extend(mount.options.iter().cloned().chain(mount.size.map(|it| format!("size={}", it.0))));
    format!("{}:{}", mount.target, options.join(","))
}

/// Returns the address before a port that admits the same machines as a rule. `None`: Docker has no such address, and
/// publishes the port only on the loopback interface.
#[must_use]
pub fn address_for(rule: &Ingress) -> Option<&'static str> {
    match rule.from.or(rule.host.is_none().then_some(Peers::Any))?.to_string().as_str() {
        "any" => Some(""),
        ALL_V4 => Some("0.0.0.0:"),
        ALL_V6 => Some("[::]:"),
        _ => None,
    }
}

fn port(spec: &GrainSpec, PublishedPort { port, target, protocol }: &PublishedPort) -> String {
    let rules = spec.program().ingress.iter().filter(|rule| {
        let has_port = rule.port == Some(*port)
            || rule.ports.is_some_and(|it| (it.first..=it.last).contains(port));
        has_port && rule.protocol.each(true).contains(protocol)
    });
    let address = rules.filter_map(address_for).min().unwrap_or("127.0.0.1:");
    format!("{address}{port}:{target}/{}", json!(protocol).as_str().unwrap_or("tcp"))
}
