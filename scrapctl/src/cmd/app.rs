//! Completes the manifests of applications before they are sent: pulls their images, pins the digests, and stores their
//! secrets.

use std::collections::BTreeMap;
use std::path::Path;

use scrap_schema::api::{ApplyResult, ApplyView, FieldChange, GrainView, ImageView, NodeView};
use scrap_schema::id::Name;
use scrap_schema::kind::Grains;
use scrap_schema::manifest::{Manifest, ManifestKind, parse};
use scrap_schema::node::{NodeRole, RuntimeKind};
use scrap_schema::problem::{Code, FieldError};
use scrap_schema::spec::app::{App, MountKind, PrivateValues};
use scrap_schema::version::DaemonVersion;
use serde_json::Value;

use super::kinds::Object as _;
use super::names::Named;
use super::{Ctx, compose, image, secret};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};

/// Stores the secret of an application, if it has one.
pub(super) async fn store_secret(
    ctx: &Ctx,
    manifest: &Manifest,
    values: &PrivateValues,
) -> Result<()> {
    let Some(name) = manifest.app().and_then(|app| app.secret.as_ref()) else { return Ok(()) };
    let secrets: Vec<Named> = ctx.client.get(&["secrets"]).await?;
    // A removed grain can have left the secret, with older files of its bound folders.
    let is_stored = secrets.into_iter().any(|it| String::from(it) == name.as_str());
    let is_used =
        |grain: Manifest| grain.app().is_some_and(|app| app.secret.as_ref() == Some(name));
    if !is_stored || !present_grain(ctx, &manifest.metadata.name).await?.is_some_and(is_used) {
        let json = serde_json::to_vec(values).unwrap_or_default();
        ctx.client.send(&secret::put_call(name, json)).await?;
    }
    Ok(())
}

/// Adds the variables and files that differ to the result of a dry run, in which only the name of the secret changes.
pub(super) async fn add_edits(
    ctx: &Ctx,
    applied: &mut ApplyView,
    manifest: &Manifest,
    values: &PrivateValues,
) {
    let is_it = |it: &&mut ApplyResult| it.kind == "Grain" && it.name == manifest.metadata.name;
    let Some((item, app)) = applied.items.iter_mut().find(is_it).zip(manifest.app()) else {
        return;
    };
    let secret = item.changes.iter().find(|it| it.pointer == "/spec/app/secret");
    let Some(old) = secret.and_then(|it| it.before.as_ref()?.as_str()) else { return };
    let json = serde_json::to_vec(values).unwrap_or_default();
    let call = ApiCall::post(&["secrets", old, "diff"]).bytes("application/octet-stream", json);
    // A token for single grains may not use this route.
    let edits: Vec<FieldChange> = ctx.client.send_for_json(&call).await.unwrap_or_default();
    let mounts =
        app.services.values().flat_map(|it| &it.mounts).filter(|it| it.kind == MountKind::Folder);
    let copied_once: Vec<_> =
        mounts.map(|it| &it.source).filter(|it| !values.followed.contains(it)).collect();
    item.changes.extend(edits.into_iter().filter(|edit| {
        let file = edit.pointer.strip_prefix("/files/").unwrap_or_default().replace("~1", "/");
        !copied_once.iter().any(|folder| Path::new(&file.replace("~0", "~")).starts_with(folder))
    }));
}

/// Parses a manifest that this program has put together. `source` names the input of the user in errors.
pub(super) fn parse_manifest(source: &str, document: &Value) -> Result<Manifest> {
    let parsed = parse(source, &document.to_string()).map_err(|errors| {
        let fault = |mut it: FieldError| {
            // The user has not written this document, and a value of the wrong type does not name its key.
            if let Some(key) =
                it.pointer.strip_prefix("/spec/").filter(|_| it.detail.starts_with("expected "))
            {
                it.detail = format!("`{}`: {}", key.replace('/', "."), it.detail);
            }
            (source.to_owned(), FieldError { line: None, column: None, ..it })
        };
        CommandFailure::Manifests { faults: errors.field_errors().into_iter().map(fault).collect() }
    })?;
    parsed.into_iter().next().ok_or_else(|| CommandFailure::usage("the manifest is empty"))
}

/// Returns the manifest of the application with this name, if it exists.
pub(super) async fn present_grain(ctx: &Ctx, name: &Name) -> Result<Option<Manifest>> {
    match ctx.client.get::<GrainView>(&["grains", name.as_str()]).await {
        Ok(view) if view.spec.app().is_some() => Ok(Some(Grains::manifest(&view))),
        Ok(_) => Err(CommandFailure::usage_with_hint(
            format!("grain {name} exists, and is no application"),
            "choose another name; in a compose file with `name:` at the top",
        )),
        Err(failure) if failure.has_code(Code::NotFound) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Fails if a manifest would give the data of an application to an older image.
pub(super) async fn require_no_older_image(ctx: &Ctx, manifest: &Manifest) -> Result<()> {
    let (name, Some(app)) = (&manifest.metadata.name, manifest.app()) else { return Ok(()) };
    let present = present_grain(ctx, name).await?;
    let Some(running) = present.as_ref().and_then(Manifest::app) else { return Ok(()) };
    scrap_compose::change::require_no_older_image(name, app, running, &[]).map_err(compose::refused)
}

/// Returns whether a node of the cluster is older than a version.
pub(super) async fn has_older_nodes(ctx: &Ctx, than: DaemonVersion) -> Result<bool> {
    let nodes: Vec<NodeView> = ctx.client.get(&["nodes"]).await?;
    let mut versions = nodes.iter().map(|node| DaemonVersion::parse(&node.status.facts.version));
    Ok(versions.any(|version| version < Some(than)))
}

/// Returns the only network of the cluster besides `except`. `hint` states how the user chooses one of several.
pub(super) async fn only_network(
    ctx: &Ctx,
    except: Option<&str>,
    hint: &str,
) -> Result<Option<String>> {
    let networks: Vec<Named> = ctx.client.get(&["networks"]).await?;
    let mut names: Vec<String> = networks.into_iter().map(String::from).collect();
    names.retain(|name| Some(name.as_str()) != except);
    if names.len() > 1 {
        let message = format!("the cluster has the networks {}", names.join(", "));
        return Err(CommandFailure::usage_with_hint(message, hint));
    }
    Ok(names.pop())
}

/// Returns the network for a grain that also works without one.
pub(super) async fn default_network(
    ctx: &Ctx,
    except: Option<&str>,
    hint: &str,
) -> Result<Option<String>> {
    let network = only_network(ctx, except, hint).await?;
    if network.is_none() {
        ctx.print.note("note: the cluster has no network, so only `scrapctl forward GRAIN PORT` reaches the application");
    }
    Ok(network)
}

/// Returns the architectures of the nodes that run containers, the most frequent one first.
pub(super) async fn architectures(ctx: &Ctx) -> Result<Vec<String>> {
    let nodes: Vec<NodeView> = ctx.client.get(&["nodes"]).await?;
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

/// Adds the digests to an application. Without `may_pull`, services with a new image stay without one.
pub(super) async fn pin_images(ctx: &Ctx, manifest: &mut Manifest, may_pull: bool) -> Result<()> {
    let ManifestKind::Grain(spec) = &mut manifest.kind else { return Ok(()) };
    let Some(app) = spec.app_mut() else { return Ok(()) };
    let present = present_grain(ctx, &manifest.metadata.name).await?;
    if let Some(present) = present.as_ref().and_then(Manifest::app) {
        app.keep_digests(present);
    }
    let mut pulled: BTreeMap<String, ImageView> = BTreeMap::new();
    for (name, mut service) in app.services.clone() {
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

/// Pulls an image for the architecture of an application. Other nodes pull what they lack by themselves, but only
/// voters have the login. So a private image is pulled for all their architectures.
pub(super) async fn pull_for(ctx: &Ctx, app: &App, image: &str) -> Result<ImageView> {
    let all = architectures(ctx).await?;
    let wanted = app.architecture.clone().map_or_else(|| all.clone(), |own| vec![own]);
    let pulled = image::pull(ctx, image, wanted, app).await?;
    let is_other = |it: &String| *it != pulled.architecture && pulled.architectures.contains(it);
    for other in all.into_iter().filter(|it| app.pull_secret.is_some() && is_other(it)) {
        image::pull(ctx, image, vec![other], app).await?;
    }
    Ok(pulled)
}
