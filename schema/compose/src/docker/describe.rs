//! Writes a compose project for containers that have none on their host: those of `docker run`, and of tools such as
//! Portainer. It leaves out what their images set, so that a later image can change it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Container, entries, strings};
use crate::export::{literal, without_defaults};

/// Keys of a service, each with its name in `Config`.
const OF_CONFIG: &str = "entrypoint=Entrypoint command=Cmd user=User working_dir=WorkingDir tty=Tty \
    stdin_open=OpenStdin stop_signal=StopSignal";
/// The same for `HostConfig`.
const OF_HOST: &str = "cap_add=CapAdd cap_drop=CapDrop dns=Dns dns_search=DnsSearch extra_hosts=ExtraHosts \
    group_add=GroupAdd privileged=Privileged read_only=ReadonlyRootfs init=Init security_opt=SecurityOpt \
    sysctls=Sysctls mem_limit=Memory pids_limit=PidsLimit shm_size=ShmSize pid=PidMode ipc=IpcMode runtime=Runtime \
    gpus=DeviceRequests external_links=Links";

/// Returns the compose file and the variables of `.env`. `networks` is the output of `docker network inspect`.
#[must_use]
pub fn describe(containers: &[Container], networks: &[Value]) -> (Value, BTreeMap<String, String>) {
    let (mut file, mut variables) = (json!({}), BTreeMap::new());
    for container in containers.iter().filter(|it| !it.is_one_off()) {
        let mut service = settings(container);
        service["volumes"] = mounts(container, &mut file);
        connect(container, (containers, networks), &mut service, &mut file);
        let mut service = literal(without_defaults(service));
        let defaults: Vec<&str> = strings(&container.defaults["Env"]).collect();
        let own = strings(&container.config["Env"]).filter(|it| !defaults.contains(it));
        for (name, value) in own.filter_map(|it| it.split_once('=')) {
            // With this prefix, no variable of the shell takes precedence.
            let key = format!("ENV_{}_{name}", container.service()).to_uppercase();
            let mut key = key.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
            while variables.contains_key(&key) {
                key.push('_');
            }
            service["environment"][name] = format!("${{{key}}}").into();
            variables.insert(key, value.to_owned());
        }
        file["services"][container.service()] = service;
        file["name"] = container.project().into();
    }
    (file, variables)
}

fn settings(container: &Container) -> Value {
    let Container { config, host_config: host, defaults, .. } = container;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let items = |key: &str| host[key].as_array().into_iter().flatten();
    let (name, id) = (container.image_name(), &container.image);
    let is_id = id.trim_start_matches("sha256:").starts_with(name.trim_start_matches("sha256:"));
    let check = Some(&config["Healthcheck"]).filter(|it| **it != defaults["Healthcheck"]);
    let check = check.map(|it| {
        let time = |key: &str| it[key].as_u64().map(|ns| format!("{}ms", ns / 1_000_000));
        without_defaults(json!({"test": it["Test"], "retries": it["Retries"], "interval": time("Interval"),
            "timeout": time("Timeout"), "start_period": time("StartPeriod"), "start_interval": time("StartInterval")}))
    });
    let needs = container.label("depends_on").into_iter().flat_map(|it| it.split(','));
    let needs = needs.map(|it| it.split(':')).filter_map(|mut it| {
        Some((it.next()?, json!({"condition": it.next().unwrap_or("service_started")})))
    });
    let devices =
        items("Devices").map(|it| text(&it["PathOnHost"]) + ":" + &text(&it["PathInContainer"]));
    let limits = items("Ulimits")
        .map(|it| (text(&it["Name"]), json!({"soft": it["Soft"], "hard": it["Hard"]})));
    let tmpfs = entries(&host["Tmpfs"]).map(|(path, options)| format!("{path}:{}", text(options)));
    let labels =
        entries(&config["Labels"]).filter(|it| it.0.to_lowercase().starts_with("traefik."));
    let is_built = defaults["Labels"]["com.docker.compose.project"].is_string();
    let mut service = json!({
        "image": if is_id { container.local_image() } else { name.to_owned() },
        "pull_policy": is_built.then_some("never"),
        "container_name": container.name(),
        "hostname": config["Hostname"].as_str().filter(|it| it.len() != 12 || u64::from_str_radix(it, 16).is_err()),
        // Without a policy, Compose also reports `no`.
        "restart": Some(container.restart()).filter(|it| it != "no"),
        "cpus": host["NanoCpus"].as_f64().filter(|it| *it > 0.0).map(|it| it / 1e9),
        "stop_grace_period": config["StopTimeout"].as_u64().map(|it| format!("{it}s")),
        "healthcheck": check,
        "depends_on": Value::from_iter(needs),
        "devices": Value::from_iter(devices),
        "ulimits": Value::from_iter(limits),
        "tmpfs": Value::from_iter(tmpfs),
        "labels": labels.collect::<BTreeMap<_, _>>(),
    });
    let pairs = |table: &'static str| table.split_whitespace().filter_map(|it| it.split_once('='));
    // Another entrypoint removes the command of the image.
    let has_entrypoint = config["Entrypoint"] != defaults["Entrypoint"];
    for (key, name) in pairs(OF_CONFIG) {
        if config[name] != defaults[name] || name == "Cmd" && has_entrypoint {
            service[key] = config[name].clone();
        }
    }
    if has_entrypoint && strings(&config["Entrypoint"]).count() == 0 {
        service["entrypoint"] = json!([""]);
    }
    let usual = json!({"ShmSize": 64 << 20, "IpcMode": "private", "Runtime": "runc"});
    for (key, name) in pairs(OF_HOST).filter(|(_, name)| host[name] != usual[name]) {
        service[key] = host[name].clone();
    }
    service
}

/// Returns the key that a volume or a network has in the project.
fn key_of<'a>(container: &Container, name: &'a str) -> &'a str {
    let prefix = container.label("project").map(|it| format!("{it}_"));
    prefix.and_then(|it| name.strip_prefix(&it)).unwrap_or(name)
}

fn mounts(container: &Container, file: &mut Value) -> Value {
    let mount = |it: &super::Mount| {
        let source = match &it.name {
            Some(anonymous) if anonymous.len() == 64 => "",
            Some(name) => {
                file["volumes"][key_of(container, name)] = json!({});
                key_of(container, name)
            }
            None => &it.source,
        };
        let mut written = container.host_config["Mounts"].as_array().into_iter().flatten();
        let written = written.find(|mount| mount["Target"] == *it.destination);
        let below = written.and_then(|it| it.pointer("/VolumeOptions/Subpath"));
        without_defaults(json!({"type": it.kind, "source": source, "target": it.destination,
            "read_only": !it.is_writable, "volume": below.map(|it| json!({"subpath": it}))}))
    };
    container.mounts.iter().map(mount).collect()
}

fn connect(
    container: &Container,
    (all, networks): (&[Container], &[Value]),
    service: &mut Value,
    file: &mut Value,
) {
    let (host, settings) = (&container.host_config, &container.network_settings);
    let mode = host["NetworkMode"].as_str().unwrap_or_default();
    let other = all.iter().find(|it| mode.strip_prefix("container:") == Some(&it.id));
    if ["host", "none"].contains(&mode) || mode.starts_with("container:") {
        let mode = other.map_or_else(|| mode.to_owned(), |it| format!("service:{}", it.service()));
        service["network_mode"] = mode.into();
        service["hostname"] = Value::Null;
    }
    for network in networks {
        let Some(name) = container.networks().find(|it| network["Name"] == *it) else { continue };
        let (key, own) = (key_of(container, name), &settings["Networks"][name]);
        let address = own["IPAMConfig"]["IPv4Address"].as_str().filter(|it| !it.is_empty());
        let aliases = strings(&own["Aliases"]).filter(|it| container.id.get(..12) != Some(it));
        let own = json!({"aliases": Value::from_iter(aliases), "ipv4_address": address});
        service["networks"][key] = without_defaults(own);
        let definition = &mut file["networks"][key];
        definition["driver"] = network["Driver"].clone();
        definition["internal"] = network["Internal"].clone();
        if entries(&network["Options"]).next().is_some() {
            definition["driver_opts"] = network["Options"].clone();
        }
        if network["EnableIPv6"] == true {
            definition["enable_ipv6"] = true.into();
        }
        if address.is_some() {
            definition["ipam"] =
                json!({"config": [{"subnet": network["IPAM"]["Config"][0]["Subnet"]}]});
        }
    }
    let mut ports = BTreeSet::new();
    let bound =
        if host["PublishAllPorts"] == true { &settings["Ports"] } else { &host["PortBindings"] };
    for (inner, all) in entries(bound) {
        for outer in all.as_array().into_iter().flatten() {
            let [address, port] =
                ["HostIp", "HostPort"].map(|it| outer[it].as_str().unwrap_or_default());
            let address = match address {
                "0.0.0.0" | "::" if host["PublishAllPorts"] == true => String::new(),
                _ if address.contains(':') => format!("[{address}]"),
                _ => address.to_owned(),
            };
            ports.insert(format!("{address}:{port}:{inner}").trim_start_matches(':').to_owned());
        }
    }
    service["ports"] = json!(ports);
}
