//! Implements `launch`: creates a grain from a template, a program or an image.

use std::net::IpAddr;
use std::path::Path;

use scrap_compose::grain::{ingress, secret_name};
use scrap_schema::api::{GrainView, OperationView};
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;
use scrap_schema::manifest::API_VERSION;
use scrap_schema::spec::app::{
    App, MountKind, PrivateValues, PublishedPort, Service, ServiceMount, escape,
};
use scrap_schema::spec::{Ingress, Protocol, Resources, Template, VolumeMount};
use scrap_schema::unit::{Bytes, MilliCpu};
use serde_json::{Value, json};

use super::names::POLICY;
use super::{Ctx, app, image, operation, trash};
use crate::cli::{LaunchArgs, LaunchVolume};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Size of a container if `launch` gets none: enough for a whole system with one service. The defaults of manifests are
/// smaller. They cannot change, because they also apply to existing grains.
const SYSTEM_CPU: MilliCpu = MilliCpu(1000);
const SYSTEM_MEMORY: Bytes = Bytes(512 << 20);

/// Creates a grain.
pub(crate) async fn launch(ctx: &Ctx, mut args: LaunchArgs) -> Result<()> {
    let wait = args.wait;
    // With `--image`, the only word is the name.
    let name = args.name.clone().map_or_else(|| args.template.to_string().parse(), Ok);
    let (name, policy): (Name, _) =
        (name.map_err(|error| CommandFailure::usage(format!("{error}")))?, args.policy.clone());
    // A container always has limits.
    let has_limits = args.cpu.is_some() || args.memory.is_some();
    let limited = (has_limits && !args.template.is_isolated()).then(|| name.clone());
    let default = Resources::default();
    let has_default = args.cpu == Some(default.cpu) || args.memory == Some(default.memory);
    let has_hosts = !args.host.is_empty();
    if args.network.is_none() && (args.image.is_some() || has_hosts && args.template.is_isolated())
    {
        let network = app::default_network(ctx, None, "choose one with `--network`").await?;
        args.network = network.and_then(|name| name.parse().ok());
    }
    let has_address = has_hosts || args.network.is_some();
    choose_host_ports(&mut args)?;
    if args.image.is_some() {
        publish_exposed(&mut args);
    }
    check_volumes(&args)?;
    let manifest = match args.image.clone() {
        Some(image) => image_manifest(ctx, &name, &image, args).await?,
        None => {
            if let Some(template) = args.template.name() {
                super::recipe::offer(ctx, template).await?;
            }
            launch_manifest(&name, args)
        }
    };
    let begun = ctx.client.post(&["grains"], &manifest).await;
    let names: Vec<(Noun, &Name)> = policy.iter().map(|name| (POLICY, name)).collect();
    let begun: OperationView = ctx.with_name_hint(begun, &names).await?;
    trash::note_removed_data(ctx, &name).await;
    operation::finish_start(ctx, vec![begun], wait).await?;
    if has_address {
        super::proxy::note_address(ctx, &name).await;
    }
    if let Some(grain) = limited.filter(|_| !wait.no_wait) {
        note_missing_limits(ctx, &grain, has_default).await;
    }
    Ok(())
}

/// Turns each `--expose` into a `--publish`, because a service receives connections only on its published ports.
fn publish_exposed(args: &mut LaunchArgs) {
    for exposed in std::mem::take(&mut args.expose) {
        let ports = exposed.ports.map_or_else(|it| it.first..=it.last, |port| port..=port);
        let protocols = [(Protocol::Tcp, "udp"), (Protocol::Udp, "tcp")];
        for (protocol, _) in protocols.into_iter().filter(|(_, other)| exposed.protocol != *other) {
            for port in ports.clone() {
                if !args.publish.iter().any(|it| (it.port, it.protocol) == (port, protocol)) {
                    args.publish.push(PublishedPort { port, target: port, protocol });
                }
            }
        }
    }
}

/// Gives each `--host` without a port the only published one.
fn choose_host_ports(args: &mut LaunchArgs) -> Result<()> {
    let published = args.publish.iter().filter(|it| it.protocol == Protocol::Tcp).map(|it| it.port);
    let published: Vec<u16> = published.collect();
    for (host, port) in args.host.iter_mut().filter(|(_, port)| port.is_none()) {
        *port = match published[..] {
            [] => None,
            [only] => Some(only),
            [first, ..] => {
                let message = format!("{host} could lead to several ports");
                return Err(CommandFailure::usage_with_hint(
                    message,
                    format!("add one: --host {host}:{first}"),
                ));
            }
        };
    }
    Ok(())
}

fn own_paths(args: &LaunchArgs) -> impl Iterator<Item = &String> {
    args.volume
        .iter()
        .filter_map(|it| if let LaunchVolume::Own(path) = it { Some(path) } else { None })
}

/// Checks that the values of `--volume` without a name or a path suit the kind of the grain.
fn check_volumes(args: &LaunchArgs) -> Result<()> {
    if let Some(path) = own_paths(args).next().filter(|_| args.image.is_none()) {
        let hint = format!(
            "the grain keeps all its files; for a shared volume, write `--volume NAME:{path}`"
        );
        return Err(CommandFailure::usage_with_hint("`--volume PATH` needs `--image`", hint));
    }
    for volume in args.volume.iter().filter(|_| args.image.is_some() || args.template.is_isolated())
    {
        // Without a path, it would be mounted nowhere.
        if let LaunchVolume::Shared(mount @ VolumeMount { path: None, .. }) = volume {
            let name = mount.source();
            return Err(CommandFailure::usage_with_hint(
                format!("`--volume {name}` has no path"),
                format!("write `--volume {name}:/PATH`"),
            ));
        }
    }
    Ok(())
}

/// Returns the port of a `--host`.
fn host_port(port: Option<u16>) -> u16 {
    port.unwrap_or(80)
}

/// Creates the manifest of an application with one service. Gets its image into the cluster, and stores its variables
/// as a secret.
async fn image_manifest(
    ctx: &Ctx,
    name: &Name,
    image: &str,
    mut args: LaunchArgs,
) -> Result<Value> {
    if app::present_grain(ctx, name).await?.is_some() {
        let hint = format!("choose another name, or change it: scrapctl edit grain {name}");
        return Err(CommandFailure::usage_with_hint(format!("grain {name} exists already"), hint));
    }
    let values =
        PrivateValues { variables: args.env.drain(..).collect(), ..PrivateValues::default() };
    let volume = |path: &String| {
        let (source, target) = (path.trim_matches('/'), path.trim_end_matches('/'));
        ServiceMount::new(MountKind::Volume, source.to_owned(), target.to_owned())
    };
    let command: Vec<String> = args.command.drain(..).map(|word| escape(&word)).collect();
    let mut service = Service {
        image: image.to_owned(),
        command: Some(command).filter(|words| !words.is_empty()),
        env: values.variables.keys().map(|key| (key.clone(), format!("${{{key}}}"))).collect(),
        mounts: own_paths(&args).map(volume).collect(),
        ports: args.publish.clone(),
        ..Service::default()
    };
    let (secret, pull_secret) = (secret_name(name, &values), args.pull_secret.clone());
    let mut app = App { secret, pull_secret, ..App::default() };
    if let Some(path) = image.strip_prefix("oci:").or_else(|| image.strip_prefix("docker-archive:"))
    {
        let imported = image::import(ctx, Path::new(path), &app::architectures(ctx).await?).await?;
        (service.image, service.digest) =
            (format!("localhost/{name}"), Some(imported.digest.to_string()));
        app.architecture = Some(imported.architecture);
    }
    app.services.insert(name.to_string(), service.clone());
    let mut rules = if args.network.is_some() { ingress(&app) } else { Vec::new() };
    // Only the proxy reaches the ports that have nothing but a name.
    for port in args.host.iter().map(|(_, port)| host_port(*port)) {
        if !service.ports.iter().any(|it| (it.port, it.protocol) == (port, Protocol::Tcp)) {
            service.ports.push(PublishedPort { port, target: port, protocol: Protocol::Tcp });
        }
    }
    app.services.insert(name.to_string(), service);
    args.template = Template::Oci;
    // The default is `auto`, which is zero.
    args.cpu.get_or_insert(MilliCpu(0));
    args.memory.get_or_insert(Bytes(0));
    args.disk.get_or_insert(Bytes(0));
    let mut document = launch_manifest(name, args);
    if let Some(Value::Object(spec)) = document.get_mut("spec") {
        rules.extend(spec.get("ingress").and_then(Value::as_array).cloned().unwrap_or_default());
        spec.extend([("app".to_owned(), json!(app)), ("ingress".to_owned(), json!(rules))]);
    }
    let mut manifest = app::parse_manifest("the options", &document)?;
    app::pin_images(ctx, &mut manifest, true).await?;
    app::store_secret(ctx, &manifest, &values).await?;
    Ok(json!(manifest))
}

/// Prints a note if limits of a new program do not apply: on its node, or because one of them is a default value.
async fn note_missing_limits(ctx: &Ctx, grain: &Name, has_default: bool) {
    // If the request fails, the grain was still created.
    let read: Result<GrainView> = ctx.client.get(&["grains", grain.as_str()]).await;
    let note = match read.map(|view| view.status.limits_error) {
        Err(_) => format!("no node reported whether the limits apply: scrapctl info {grain}"),
        Ok(Some(why)) => format!("the limits of {grain} do not apply: {}", clean(&why)),
        Ok(None) if has_default => {
            let Resources { cpu, memory, .. } = Resources::default();
            format!(
                "the defaults of {cpu} cores and {memory} do not limit a program: choose other values"
            )
        }
        Ok(None) => return,
    };
    ctx.print.note(&note);
}

/// Creates the manifest. It contains what the user specified, and the size of a container. The cluster adds the other
/// defaults.
fn launch_manifest(name: &Name, args: LaunchArgs) -> Value {
    let shared = args
        .volume
        .iter()
        .filter_map(|it| if let LaunchVolume::Shared(mount) = it { Some(mount) } else { None });
    let health = args.health_port.map(|port| match &args.health_path {
        Some(path) => json!({"http": {"port": port, "path": path}}),
        // Without a network, a container has no address for a connection.
        None if args.template.is_isolated() && args.network.is_none() => {
            json!({"listen": {"port": port}})
        }
        None => json!({"tcp": {"port": port}}),
    });
    let spec = section([
        ("template", json!(args.template)),
        ("command", json!(args.command)),
        ("network", json!(args.network.as_ref().map(|it| network_section(it, &args.ip)))),
        ("ingress", ingress_rules(&args)),
        ("volumes", json!(Vec::from_iter(shared.chain(&args.directory)))),
        ("devices", json!(args.device)),
        ("secrets", json!(args.secret)),
        ("resources", resources(&args)),
        ("env", Value::from_iter(args.env)),
        ("health", json!(health)),
        // The API calls the key `protect`.
        ("protect", json!(args.policy)),
        ("running", json!(args.stopped.then_some(false))),
    ]);
    let metadata = section([("name", json!(name)), ("labels", Value::from_iter(args.label))]);
    json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": metadata, "spec": spec})
}

/// Returns a section of a manifest, without the keys whose values are missing or empty.
pub(super) fn section(keys: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let unset = [Value::Null, json!([]), json!({})];
    keys.into_iter().filter(|(_, value)| !unset.contains(value)).collect()
}

/// Returns the section `resources` of a manifest.
fn resources(args: &LaunchArgs) -> Value {
    let is_isolated = args.template.is_isolated();
    section([
        ("cpu", json!(args.cpu.or(is_isolated.then_some(SYSTEM_CPU)))),
        ("memory", json!(args.memory.or(is_isolated.then_some(SYSTEM_MEMORY)))),
        ("disk", json!(args.disk)),
        ("ids", json!(args.ids)),
    ])
}

/// Returns the section `network` of a manifest.
fn network_section(network: &Name, addresses: &[IpAddr]) -> Value {
    let addresses = addresses.iter().map(|address| (address_key(*address), json!(address)));
    [("name", json!(network))].into_iter().chain(addresses).collect()
}

/// Returns the key with which this section requests an address.
pub(super) fn address_key(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "address" } else { "address6" }
}

fn ingress_rules(args: &LaunchArgs) -> Value {
    let exposed = args.expose.iter().map(|exposed| match &exposed.ports {
        Ok(port) => json!({"port": port, "protocol": exposed.protocol}),
        Err(ports) => json!({"ports": ports, "protocol": exposed.protocol}),
    });
    let named = args.host.iter().map(|(host, port)| {
        json!(Ingress { public: args.public, ..Ingress::route(host_port(*port), host.clone()) })
    });
    exposed.chain(named).collect()
}

#[cfg(test)]
mod tests;
