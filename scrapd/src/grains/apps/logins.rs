//! Reads the logins for registries from secrets.
//!
//! **Invariant:** a login that names no host goes to a registry only if the application has no other one. While grains
//! name its secret, this must also be the only registry of one of them.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_host::image::registry::Logins;
use scrap_host::image::store::ImageError;
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::spec::app::{App, Service};

use crate::local::LocalNode;
use crate::logging::chain;

/// Returns the logins of a secret for the pull of an image.
pub(super) fn read(
    local: &LocalNode,
    secret: Option<&Name>,
    image: &ImageReference,
    has_several_registries: bool,
) -> Result<Logins, ImageError> {
    let Some(name) = secret else { return Ok(Logins::None) };
    let set = format!(
        "store `user:password`, or Docker's config.json with the passwords in `auths`, with `scrapctl secret set {name}`"
    );
    let sealed = local.consensus.read(|cluster| Some(cluster.secrets.get(name)?.sealed.clone()));
    let sealed = sealed
        .ok_or_else(|| ImageError::new(format!("there is no secret `{name}`")).with_hint(&set))?;
    let sealer = local.certificates.files.sealer().map_err(|it| ImageError::new(chain(&it)))?;
    let sealer = sealer.ok_or_else(|| {
        ImageError::new("this node cannot decrypt secrets")
            .with_hint("select a voter with `--server`")
    })?;
    let text = sealer.open(name, &sealed).and_then(|text| String::from_utf8(text).ok());
    let logins = text.as_deref().and_then(Logins::parse).ok_or_else(|| {
        ImageError::new(format!("secret `{name}` contains no login")).with_hint(&set)
    })?;
    let is_ambiguous = matches!(logins, Logins::Plain(_))
        && (has_several_registries
            || local.consensus.read(|it| is_used_elsewhere(it, name, image)));
    Ok(if is_ambiguous { Logins::Ambiguous } else { logins })
}

/// Returns the logins of an application for one of its images.
pub(super) fn of_app(
    local: &LocalNode,
    app: &App,
    image: &ImageReference,
) -> Result<Logins, ImageError> {
    read(local, app.pull_secret.as_ref(), image, app.registries().len() > 1)
}

/// Returns the logins of the application that has a service. A node that cannot read them has none, because the image
/// can be public.
pub(super) fn of_service(local: &LocalNode, service: &Service, image: &ImageReference) -> Logins {
    let with_service = |grain: &Grain| {
        let app = grain.spec.app().filter(|app| app.pull_secret.is_some())?;
        let has = |services: &&BTreeMap<String, Service>| services.values().any(|it| it == service);
        let mut versions =
            [&app.services].into_iter().chain(grain.kept_versions().map(|it| &it.services));
        Some(App { services: versions.find(has)?.clone(), ..app.clone() })
    };
    let app = local.consensus.read(|cluster| cluster.grains.values().find_map(with_service));
    app.and_then(|app| of_app(local, &app, image).ok()).unwrap_or_default()
}

/// Returns whether grains name a secret, and none of them has the registry of the image as its only one. This protects
/// a login from an image that has moved to another registry, and from clients that do not report several registries.
fn is_used_elsewhere(cluster: &Cluster, secret: &Name, image: &ImageReference) -> bool {
    let apps = cluster.grains.values().filter(|grain| grain.trashed_until.is_none());
    let apps = apps.filter_map(|grain| grain.spec.app());
    let users = apps.filter(|app| app.pull_secret.as_ref() == Some(secret)).map(App::registries);
    let users: Vec<_> = users.filter(|registries| !registries.is_empty()).collect();
    !users.is_empty() && !users.contains(&BTreeSet::from([image.registry.clone()]))
}
