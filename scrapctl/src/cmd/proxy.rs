//! Implements `proxy` and `routes`.

use std::collections::BTreeSet;

use scrap_schema::api::{ApplyView, ClusterView, GrainView, PolicyView};
use scrap_schema::codes::FindingCode;
use scrap_schema::id::Name;
use scrap_schema::kind::Grains;
use scrap_schema::manifest::{API_VERSION, Manifest, ManifestForm};
use scrap_schema::route::RouteView;
use scrap_schema::spec::app::escape;
use scrap_schema::spec::{Acme, DnsChallenge, PROXY_SERVICE, Policy, ProxySpec};
use scrap_schema::spec::{DASHBOARD_PORT, Ingress, Protocol, Scheme};
use scrap_schema::unit::Span;
use serde_json::{Value, json};

use super::kinds::Object as _;
use super::{Ctx, app, launch, manifest, show};
use crate::cli::{ListArgs, ProxyCommand, ProxyCreateArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::routes as render;

/// Updates keep the tag, and Traefik supports each minor version only for some months.
const IMAGE: &str = "docker.io/library/traefik:v3";
/// The default name of the grain, and the name of its policy.
const NAME: &str = "proxy";
const CREATE: &str = "scrapctl proxy create --domain DOMAIN";

/// Runs a `proxy` command.
pub(crate) async fn run(ctx: &Ctx, command: ProxyCommand) -> Result<()> {
    match command {
        ProxyCommand::Create(args) => create(ctx, &args).await,
        ProxyCommand::Info => info(ctx).await,
    }
}

/// Lists the names of all grains.
pub(crate) async fn routes(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nothing = "no grain has a name; `launch --host` or `host` in `ingress` gives one";
    show::read_list(ctx, ApiCall::get(&["routes"]), render::grid, list, nothing).await
}

/// Prints the address and the links of a new grain.
pub(super) async fn note_address(ctx: &Ctx, grain: &Name) {
    if !ctx.is_for_people() {
        return;
    }
    let read = ctx.client.get::<GrainView>(&["grains", grain.as_str()]).await;
    if let Some(address) = read.iter().find_map(|it| it.status.address) {
        let ports = open_ports(read.iter().flat_map(|it| &it.spec.program().ingress));
        ctx.print.note(&format!("grain {grain} has the address {address}{ports}"));
    }
    for route in read.iter().flat_map(|it| &it.status.routes) {
        // The last check is from before the service has started.
        let problem = route.problem.clone().filter(|_| route.check.is_none());
        let route = RouteView { check: None, problem, ..route.clone() };
        let summary = render::summary(&route, &ctx.clock());
        ctx.print.note(&format!("{summary}; `scrapctl routes` shows whether it answers"));
    }
}

/// Lists the ports of rules, each after a comma. The port of a name is only for the proxy.
fn open_ports<'a>(rules: impl Iterator<Item = &'a Ingress>) -> String {
    let describe = |rule: &Ingress| {
        let (first, text) = match rule.ports {
            Some(ports) => (ports.first, format!(", ports {ports}")),
            None => rule.port.map(|port| (port, format!(", port {port}")))?,
        };
        Some((first, if rule.protocol == Protocol::Udp { text + "/udp" } else { text }))
    };
    let ports: BTreeSet<_> = rules.filter(|it| it.host.is_none()).filter_map(describe).collect();
    ports.into_iter().map(|(_, text)| text).collect()
}

async fn find(ctx: &Ctx) -> Result<Option<GrainView>> {
    let grains: Vec<GrainView> = ctx.read(ApiCall::get(&["grains"])).await?;
    Ok(grains.into_iter().find(|grain| grain.spec.program().proxy.is_some()))
}

async fn info(ctx: &Ctx) -> Result<()> {
    let missing = || {
        CommandFailure::local_with_hint("none of the grains that you may see is a proxy", CREATE)
    };
    let proxy = find(ctx).await?.ok_or_else(missing)?;
    show::text(ctx, &proxy, |theme| render::instructions(&proxy, theme))
}

async fn create(ctx: &Ctx, args: &ProxyCreateArgs) -> Result<()> {
    let present = find(ctx).await?;
    let mut manifests = Vec::new();
    let (document, changed) = match &present {
        Some(present) => {
            (json!(ManifestForm(&Grains::manifest(present))), changed_settings(present, args)?)
        }
        None => {
            manifests.extend(new_policy(ctx, args).await?);
            (new_grain(ctx, args).await?, Vec::new())
        }
    };
    let before = present.as_ref().and_then(|it| it.spec.program().proxy.as_ref());
    let mut grain = app::parse_manifest("the options", &with_options(document, before, args))?;
    app::pin_images(ctx, &mut grain, !args.dry_run).await?;
    manifests.push(grain);
    let call = ApiCall::post(&["apply"]).json(&manifests).query("dryRun", args.dry_run);
    let applied: ApplyView = ctx.client.send_for_json(&call).await?;
    if !changed.is_empty() {
        let when = if args.dry_run {
            "would change"
        } else {
            "have changed, even if an update of Traefik is undone"
        };
        ctx.print.note(&format!("note: these settings {when}: {}", changed.join(", ")));
    }
    manifest::finish(ctx, &applied, &[], args.dry_run, args.wait).await?;
    if args.dry_run || !ctx.is_for_people() {
        return Ok(());
    }
    ctx.print.out("\n")?;
    info(ctx).await?;
    let cluster: ClusterView = ctx.read(ApiCall::get(&["cluster"])).await?;
    let limits =
        [FindingCode::TooFewVoters, FindingCode::TooFewNodes, FindingCode::NoOtherNodeCanRun];
    for finding in cluster.findings.iter().filter(|it| limits.contains(&it.code)) {
        ctx.print.note(&format!("note: {}", crate::render::text::clean(&finding.message)));
    }
    Ok(())
}

/// Returns the settings of the existing proxy that the options change. Refuses to remove one by omission, because this
/// could make local names public.
fn changed_settings(present: &GrainView, args: &ProxyCreateArgs) -> Result<Vec<String>> {
    let name = &present.metadata.name;
    if args.name.as_ref().is_some_and(|other| other != name) {
        let message = format!("a cluster has one proxy, and grain {name} is this one");
        return Err(CommandFailure::usage_with_hint(message, "remove `--name` to change it"));
    }
    let keys = |spec: Value| {
        let mut all = spec.as_object().cloned().unwrap_or_default();
        let acme = all.remove("acme").and_then(|it| it.as_object().cloned()).unwrap_or_default();
        all.extend(acme.into_iter().map(|(key, value)| (format!("acme.{key}"), value)));
        all
    };
    let (mut before, mut after) =
        (keys(json!(present.spec.program().proxy)), keys(json!(settings(args))));
    let tunnel = present.spec.program().tunnel.as_ref().map(|it| &it.endpoint);
    for (all, tunnel, dashboard) in [
        (&mut before, tunnel, present.spec.dashboard()),
        (&mut after, args.tunnel.as_ref(), dashboard(args).as_ref()),
    ] {
        all.extend(tunnel.map(|it| ("tunnel".to_owned(), json!(it))));
        all.extend(dashboard.map(|it| ("dashboard".to_owned(), json!((&it.host, it.public)))));
    }
    let mut omitted: Vec<&str> =
        before.keys().filter(|key| !after.contains_key(*key)).map(String::as_str).collect();
    let service = present.spec.app().and_then(|app| app.services.get(PROXY_SERVICE));
    if args.options.is_empty() && service.is_some_and(|it| it.command.is_some()) {
        omitted.push("the options of Traefik");
    }
    if !args.no_keep_mac
        && present.spec.program().network.as_ref().is_some_and(|it| it.keep_mac == Some(false))
    {
        omitted.push("--no-keep-mac");
    }
    if !omitted.is_empty() && !args.replace {
        let message =
            format!("the proxy has settings that these options omit: {}", omitted.join(", "));
        let hint = format!(
            "repeat them (scrapctl get grain {name} --bare), or remove them with `--replace`"
        );
        return Err(CommandFailure::usage_with_hint(message, hint));
    }
    let all: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    Ok(all.into_iter().filter(|key| before.get(*key) != after.get(*key)).cloned().collect())
}

/// Returns the policy for a new proxy, unless the user has chosen one or it exists.
async fn new_policy(ctx: &Ctx, args: &ProxyCreateArgs) -> Result<Option<Manifest>> {
    let policies: Vec<PolicyView> = ctx.read(ApiCall::get(&["policies"])).await?;
    let named = |name: &str| policies.iter().find(|it| it.metadata.name.as_str() == name);
    if args.policy.is_some() || named(NAME).is_some() {
        return Ok(None);
    }
    let mut policy = Policy::standard();
    // All names are down while it waits, and lost certificates can be ordered again.
    (policy.failover.after, policy.failover.max_data_loss) =
        (Span::ZERO, Span::from_secs(30 * 24 * 3600));
    policy.replicate.every = Span::from_secs(5);
    let document = json!({"apiVersion": API_VERSION, "kind": "Policy", "metadata": {"name": NAME}, "spec": policy});
    app::parse_manifest("the policy", &document).map(Some)
}

/// Returns the manifest of a new proxy, without the settings of [`with_options`].
async fn new_grain(ctx: &Ctx, args: &ProxyCreateArgs) -> Result<Value> {
    let grains: Vec<GrainView> = ctx.read(ApiCall::get(&["grains"])).await?;
    let name = args.name.as_ref().map_or(NAME, Name::as_str);
    if grains.iter().any(|grain| grain.metadata.name.as_str() == name) {
        let message = format!("grain {name} exists, and is not the proxy");
        return Err(CommandFailure::usage_with_hint(message, "choose another name with `--name`"));
    }
    let network = match &args.network {
        Some(network) => Some(network.to_string()),
        None => app::only_network(ctx, None, "choose one with `--network`").await?,
    };
    let Some(network) = network else {
        let hint =
            "create a network with free addresses: scrapctl network create grains FIRST-LAST";
        return Err(CommandFailure::local_with_hint("the proxy needs an address", hint));
    };
    let service = json!({
        "image": IMAGE,
        "mounts": [{"kind": "volume", "source": "certificates", "target": "/data"}],
        "network": {"mode": "grain"},
        "process": {"capDrop": ["ALL"], "noNewPrivileges": true},
    });
    let spec = json!({
        "app": {"services": {PROXY_SERVICE: service}},
        "resources": {"cpu": 1, "memory": "512MiB", "disk": "256MiB"},
        "network": {"name": network},
        "ingress": [{"port": 80}, {"port": 443}],
        "policy": NAME,
    });
    Ok(
        json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": {"name": name}, "spec": spec}),
    )
}

/// Sets the options in the manifest of the proxy. `before` are the settings that they replace.
fn with_options(mut document: Value, before: Option<&ProxySpec>, args: &ProxyCreateArgs) -> Value {
    let spec = &mut document["spec"];
    let is_obsolete =
        |name: &Value| before.is_some_and(|it| it.secrets().any(|old| name == old.as_str()));
    if let Some(secrets) = spec.get_mut("secrets").and_then(Value::as_array_mut) {
        secrets.retain(|name| !is_obsolete(name));
    }
    spec["proxy"] = json!(settings(args));
    match &args.tunnel {
        Some(endpoint) if spec["tunnel"].is_object() => {
            spec["tunnel"]["endpoint"] = json!(endpoint)
        }
        endpoint => {
            spec["tunnel"] =
                json!(endpoint.as_ref().map(|it| json!({"endpoint": it, "ports": [80, 443]})))
        }
    }
    let mut rules: Vec<Ingress> =
        serde_json::from_value(spec["ingress"].take()).unwrap_or_default();
    let named = rules.iter().position(|it| it.host.is_some()).map(|index| rules.remove(index));
    // It keeps a login that was added to the manifest.
    rules.extend(dashboard(args).map(|new| Ingress { auth: named.and_then(|it| it.auth), ..new }));
    spec["ingress"] = json!(rules);
    let service = &mut spec["app"]["services"][PROXY_SERVICE];
    let options: Vec<String> = args.options.iter().map(|word| escape(word)).collect();
    service["command"] = json!((!options.is_empty()).then_some(options));
    if let Some(image) = args.image.as_ref().filter(|image| service["image"] != **image) {
        (service["image"], service["digest"]) = (json!(image), Value::Null);
    }
    if let Some(policy) = &args.policy {
        spec["policy"] = json!(policy);
    }
    let network = &mut spec["network"];
    network["keepMac"] = json!(!args.no_keep_mac);
    if let Some(name) = &args.network {
        network["name"] = json!(name);
    }
    for address in &args.ip {
        network[launch::address_key(*address)] = json!(address);
    }
    document
}

fn dashboard(args: &ProxyCreateArgs) -> Option<Ingress> {
    let rule = Ingress::route(DASHBOARD_PORT, args.dashboard.clone()?);
    Some(Ingress { scheme: Scheme::Https, public: args.dashboard_public, ..rule })
}

fn settings(args: &ProxyCreateArgs) -> ProxySpec {
    let dns = args.dns_provider.clone().map(|provider| DnsChallenge {
        provider,
        secrets: args.dns_secret.iter().cloned().collect(),
        resolvers: args.dns_resolver.clone(),
    });
    let acme = Acme {
        email: args.email.clone(),
        server: args.acme_server.clone(),
        server_root: args.acme_server_root.clone(),
        retry_after: args.acme_retry_after,
        dns,
    };
    ProxySpec {
        domains: args.domain.clone(),
        acme: (!args.no_acme).then_some(acme),
        certificates: args.certificate.clone(),
        local: args.local.clone(),
        not_local: args.not_local.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_names_single_ports_and_ranges() {
        let rules = json!([{"port": 443}, {"ports": "80-81"}, {"port": 53, "protocol": "udp"},
            {"port": 8080, "host": "a.example.org"}]);
        let rules: Vec<Ingress> = serde_json::from_value(rules).unwrap();
        assert_eq!(open_ports(rules.iter()), ", port 53/udp, ports 80-81, port 443");
    }
}
