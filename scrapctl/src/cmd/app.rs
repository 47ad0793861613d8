//! Completes the manifests of applications before they are sent: pulls their images, pins the digests, and stores their
//! secrets.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use ring::pbkdf2;
use scrap_schema::api::{GrainView, ImageView, NodeView};
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::kind::Grains;
use scrap_schema::manifest::{Manifest, ManifestKind, parse};
use scrap_schema::node::{NodeRole, RuntimeKind};
use scrap_schema::problem::{Code, FieldError};
use scrap_schema::spec::app::{App, PrivateValues, Service};
use scrap_schema::unit::{Bytes, MilliCpu};
use serde_json::{Value, json};

use super::kinds::Object as _;
use super::names::Named;
use super::{Ctx, image};
use crate::client::call::ApiCall;
use crate::failure::CommandFailure;

/// Memory for a service without a limit of its own.
const SERVICE_MEMORY: Bytes = Bytes(512 << 20);
/// Limit for the volumes of a new application.
pub(super) const DISK: Bytes = Bytes(20 << 30);
/// Viewers see the name of a secret. These rounds make it slow to guess a password from the name.
const NAME_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);

/// Returns the resources of a new application.
pub(super) fn default_resources(app: &App) -> Value {
    let memory = app.services.values().map(|it| it.process.memory.unwrap_or(SERVICE_MEMORY).0);
    let memory = Bytes(memory.fold(0, u64::saturating_add));
    json!({"cpu": MilliCpu(1000), "memory": memory, "disk": DISK})
}

/// Returns the rules that let other machines reach the published ports.
pub(super) fn ingress(app: &App) -> Vec<Value> {
    let mut ports: Vec<_> =
        app.services.values().flat_map(|it| &it.ports).map(|it| (it.protocol, it.port)).collect();
    ports.sort();
    let ranges = ports.chunk_by(|one, next| one.0 == next.0 && next.1 - one.1 <= 1);
    let rule = |range: &[(_, u16)]| match range {
        [(protocol, first), .., (_, last)] => {
            json!({"ports": format!("{first}-{last}"), "protocol": protocol})
        }
        [(protocol, port)] => json!({"port": port, "protocol": protocol}),
        [] => Value::Null,
    };
    ranges.map(rule).collect()
}

/// Returns the name of the secret with these values, or `None` if there are none. Other values get another name, so
/// that the spec changes with them, and an earlier spec still finds its own.
pub(super) fn secret_name(grain: &Name, values: &PrivateValues) -> Option<Name> {
    let json = serde_json::to_vec(values).ok().filter(|_| *values != PrivateValues::default())?;
    let mut hash = [0; 8];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        NAME_ROUNDS,
        grain.as_str().as_bytes(),
        &json,
        &mut hash,
    );
    let start: String = grain.as_str().chars().take(40).collect();
    format!("{}-{:016x}", start.trim_end_matches('-'), u64::from_be_bytes(hash)).parse().ok()
}

/// Stores the secret of an application, if it has one.
pub(super) async fn store_secret(
    ctx: &Ctx,
    manifest: &Manifest,
    values: &PrivateValues,
) -> Result<(), CommandFailure> {
    let Some(name) = app_of(manifest).and_then(|app| app.secret.as_ref()) else { return Ok(()) };
    let secrets: Vec<Named> = ctx.client.send_for_json(&ApiCall::get(&["secrets"])).await?;
    // A removed grain can have left the secret, with older files of its bound folders.
    let is_stored = secrets.into_iter().any(|it| String::from(it) == name.as_str());
    let is_used =
        |grain: Manifest| app_of(&grain).is_some_and(|app| app.secret.as_ref() == Some(name));
    if !is_stored || !present_grain(ctx, &manifest.metadata.name).await?.is_some_and(is_used) {
        let call = ApiCall::new(reqwest::Method::PUT, &["secrets", name.as_str()]);
        let json = serde_json::to_vec(values).unwrap_or_default();
        ctx.client.send(&call.bytes("application/octet-stream", json)).await?;
    }
    Ok(())
}

fn app_of(manifest: &Manifest) -> Option<&App> {
    let ManifestKind::Grain(spec) = &manifest.kind else { return None };
    spec.app.as_ref()
}

/// Parses a manifest that this program has put together. `source` names the input of the user in errors.
pub(super) fn parse_manifest(source: &str, document: &Value) -> Result<Manifest, CommandFailure> {
    let parsed = parse(source, &document.to_string()).map_err(|errors| {
        let fault =
            |it: FieldError| (source.to_owned(), FieldError { line: None, column: None, ..it });
        CommandFailure::Manifests { faults: errors.field_errors().into_iter().map(fault).collect() }
    })?;
    parsed.into_iter().next().ok_or_else(|| CommandFailure::usage("the manifest is empty"))
}

/// Returns the manifest of the application with this name, if it exists.
pub(super) async fn present_grain(
    ctx: &Ctx,
    name: &Name,
) -> Result<Option<Manifest>, CommandFailure> {
    match ctx.client.send_for_json::<GrainView>(&ApiCall::get(&["grains", name.as_str()])).await {
        Ok(view) if view.spec.app.is_some() => Ok(Some(Grains::manifest(&view))),
        Ok(_) => Err(CommandFailure::usage_with_hint(
            format!("grain {name} exists, and is no application"),
            "choose another name; in a compose file with `name:` at the top",
        )),
        Err(CommandFailure::Problem { problem, .. }) if problem.code == Code::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the only network of the cluster. `hint` states how the user chooses one of several.
pub(super) async fn default_network(
    ctx: &Ctx,
    hint: &str,
) -> Result<Option<String>, CommandFailure> {
    let networks: Vec<Named> = ctx.client.send_for_json(&ApiCall::get(&["networks"])).await?;
    let mut names: Vec<String> = networks.into_iter().map(String::from).collect();
    match names.len() {
        0 => ctx.print.note("note: the cluster has no network, so only `scrapctl forward GRAIN PORT` reaches the application"),
        1 => (),
        _ => return Err(CommandFailure::usage_with_hint(format!("the cluster has the networks {}", names.join(", ")), hint)),
    }
    Ok(names.pop())
}

/// Returns the architectures of the nodes that run containers, the most frequent one first.
pub(super) async fn architectures(ctx: &Ctx) -> Result<Vec<String>, CommandFailure> {
    let nodes: Vec<NodeView> = ctx.client.send_for_json(&ApiCall::get(&["nodes"])).await?;
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for status in nodes.into_iter().map(|node| node.status) {
        if status.role == NodeRole::Data && status.facts.runtimes.contains(&RuntimeKind::Lxc) {
            *counts.entry(status.facts.arch).or_default() += 1;
        }
    }
    let mut all: Vec<String> = counts.keys().cloned().collect();
    all.sort_by_key(|arch| std::cmp::Reverse(counts.get(arch)));
    if all.is_empty() {
        let hint = "set `runtime = \"lxc\"` under `[host]` on a Linux node, and install crun";
        return Err(CommandFailure::local_with_hint("no node can run applications", hint));
    }
    Ok(all)
}

/// Adds the digests to an application. A service keeps its digest while it names the same image, so that a tag such as
/// `latest` never changes by itself. Without `may_pull`, the other services stay without one.
pub(super) async fn pin_images(
    ctx: &Ctx,
    manifest: &mut Manifest,
    may_pull: bool,
) -> Result<(), CommandFailure> {
    let ManifestKind::Grain(spec) = &mut manifest.kind else { return Ok(()) };
    let Some(app) = &mut spec.app else { return Ok(()) };
    let present = present_grain(ctx, &manifest.metadata.name).await?;
    let present = present.as_ref().and_then(app_of);
    app.architecture = app.architecture.take().or_else(|| present?.architecture.clone());
    let present = present.filter(|present| present.architecture == app.architecture);
    let mut pulled: BTreeMap<String, ImageView> = BTreeMap::new();
    for name in app.services.keys().cloned().collect::<Vec<_>>() {
        let Some(mut service) = app.services.get(&name).cloned() else { continue };
        let before = present.and_then(|app| app.services.get(&name));
        // `update` writes the full name of an image.
        let parse = |it: &Service| it.image.parse::<ImageReference>().ok();
        match before {
            Some(before)
                if parse(before) == parse(&service)
                    && service
                        .digest
                        .as_ref()
                        .is_none_or(|it| Some(it) == before.digest.as_ref()) =>
            {
                service.image.clone_from(&before.image);
                (service.digest, service.architectures) =
                    (before.digest.clone(), before.architectures.clone());
            }
            // The user has changed the tag in a manifest that `get` has printed.
            Some(before) if before.digest == service.digest => service.digest = None,
            Some(_) | None => (),
        }
        if service.digest.is_none() && may_pull {
            let image = match pulled.get(&service.image) {
                Some(image) => image.clone(),
                None => pull_for(ctx, app, &service.image).await?,
            };
            pulled.insert(service.image.clone(), image.clone());
            app.architecture = Some(image.architecture.clone());
            service.pin(image);
        }
        app.services.insert(name, service);
    }
    if app.architecture.is_none() {
        app.architecture = architectures(ctx).await?.into_iter().next();
    }
    Ok(())
}

/// Pulls an image for the architecture of an application. Other nodes pull what they lack by themselves, but without
/// the login. So a private image is pulled for all their architectures.
pub(super) async fn pull_for(
    ctx: &Ctx,
    app: &App,
    image: &str,
) -> Result<ImageView, CommandFailure> {
    let all = architectures(ctx).await?;
    let wanted = app.architecture.clone().map_or_else(|| all.clone(), |own| vec![own]);
    let pulled = image::pull(ctx, image, wanted, app.pull_secret.clone()).await?;
    let is_other = |it: &String| *it != pulled.architecture && pulled.architectures.contains(it);
    for other in all.into_iter().filter(|it| app.pull_secret.is_some() && is_other(it)) {
        image::pull(ctx, image, vec![other], app.pull_secret.clone()).await?;
    }
    Ok(pulled)
}
