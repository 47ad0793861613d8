//! Gets images into the store of this node: from other nodes if they have them, otherwise from their registry.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::awaited_backup;
use scrap_host::image::registry::{Logins, Registry};
use scrap_host::image::store::{Image, ImageError, Reader, Source};
use scrap_schema::api::{ImageView, NewerImagesView, PullBody};
use scrap_schema::image::{Digest, ImageReference};
use scrap_schema::spec::app::{App, Service};
use scrap_schema::unit::Bytes;
use tokio::task::spawn_blocking;
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use super::logins;
use crate::local::LocalNode;
use crate::logging::{BoxError, chain};

/// Blobs stay for this time without a grain, because a client pulls an image before it creates the grain.
const SPARE: Duration = Duration::from_secs(600);
/// A node removes unneeded blobs by itself when they were not used for this time. Automatic snapshots may still name them.
const UNUSED_FOR: Duration = Duration::from_secs(14 * 24 * 3600);
const PRUNE_EVERY: Duration = Duration::from_secs(6 * 3600);

fn failed(error: impl std::error::Error) -> ImageError {
    ImageError::new(chain(&error))
}

/// Returns an error in the form of one sentence, for events and for the status of a grain.
pub(super) fn one_sentence(subject: &str, error: ImageError) -> BoxError {
    format!("{subject}: {}", with_hint(error)).into()
}

fn with_hint(ImageError { what, hint }: ImageError) -> String {
    format!("{what}{}", hint.map(|hint| format!("; {hint}")).unwrap_or_default())
}

/// The other nodes as a source of blobs.
struct OtherNodes<'a>(&'a LocalNode);

impl Source for OtherNodes<'_> {
    async fn open(&self, digest: &Digest, _is_manifest: bool) -> Result<Reader, ImageError> {
        let Self(local) = self;
        for node in local.other_online_nodes() {
            if let Ok(wire) = local.peers.blob(node, digest).await {
                return Ok(Box::pin(StreamReader::new(wire.map_err(io::Error::other))));
            }
        }
        Err(ImageError::new("no other node has it"))
    }
}

async fn registry(
    local: &LocalNode,
    image: &ImageReference,
    logins: &Logins,
) -> Result<Registry, ImageError> {
    // On a blocking thread, because the trusted certificates of the machine can be many files.
    let builder = spawn_blocking(|| scrap_wire::external_client(None)).await.map_err(failed)?;
    // `Registry` follows redirects itself, so that a login never reaches another host.
    let client = builder
        .map_err(failed)?
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .map_err(failed)?;
    let endpoints = local.host.apps.registries.get(&image.registry).cloned();
    let endpoints = endpoints.unwrap_or_else(|| vec![Registry::default_endpoint(image)]);
    Ok(Registry::new(client, image, endpoints, logins))
}

/// Returns the registry of an image of an application.
pub(super) async fn registry_of(
    local: &LocalNode,
    app: &App,
    image: &ImageReference,
) -> Result<Registry, ImageError> {
    registry(local, image, &logins::of_app(local, app, image)?).await
}

/// Returns the image of a service, and gets what this node lacks of it.
pub(crate) async fn get(
    local: &LocalNode,
    service: &Service,
    arch: &str,
) -> Result<Image, ImageError> {
    let digest = service.digest.as_deref().ok_or_else(|| {
        let hint = "apply the manifest with `scrapctl`, which pulls the image and adds the digest";
        ImageError::new("the service names no digest").with_hint(hint)
    })?;
    let (digest, store): (Digest, _) = (digest.parse().map_err(failed)?, &local.host.apps.store);
    if let Ok(image) = store.fetch(&OtherNodes(local), &digest, arch, &|_, _, _| ()).await {
        return Ok(image);
    }
    let image = service.image.parse().map_err(failed)?;
    let registry = registry(local, &image, &logins::of_service(local, service, &image)).await?;
    let fetched = store.fetch(&registry, &digest, arch, &|_, _, _| ()).await;
    fetched
        .map_err(|it| ImageError { what: format!("no other node has it, and {}", it.what), ..it })
}

/// Pulls the present image of a reference.
pub(crate) async fn pull(
    local: &LocalNode,
    body: &PullBody,
    progress: &(dyn Fn(&Digest, u64, u64) + Sync),
) -> Result<ImageView, ImageError> {
    let logins =
        logins::read(local, body.secret.as_ref(), &body.image, body.has_several_registries)?;
    let registry = registry(local, &body.image, &logins).await?;
    let (digest, has) = registry.resolve().await?;
    let Some(architecture) = body.architectures.iter().find(|wanted| has.contains(wanted)) else {
        let (has, wanted) = (has.join(", "), body.architectures.join(" or "));
        let hint =
            "choose another tag, or set `architecture` to one that all images and a node have";
        return Err(
            ImageError::new(format!("it exists for {has}, but not for {wanted}")).with_hint(hint)
        );
    };
    let image = local.host.apps.store.fetch(&registry, &digest, architecture, progress).await?;
    Ok(ImageView {
        digest,
        architecture: architecture.clone(),
        architectures: has,
        size: Bytes(image.size),
    })
}

/// Asks the registry of a service for newer images. Pulls none.
pub(crate) async fn newer(
    local: &LocalNode,
    name: &str,
    service: &Service,
    app: &App,
) -> NewerImagesView {
    let (image, newer_tags) = (service.image.clone(), Vec::new());
    let mut view = NewerImagesView {
        service: name.to_owned(),
        image,
        new_digest: None,
        newer_tags,
        error: None,
    };
    let asked = async {
        let Some(image) = service.moving_tag() else { return Ok(()) };
        let registry = registry_of(local, app, &image).await?;
        let digest = registry.current_digest().await?;
        view.new_digest = Some(digest).filter(|it| Some(it.to_string()) != service.digest);
        view.newer_tags = registry.newer_tags().await?;
        Ok::<(), ImageError>(())
    };
    view.error = asked.await.err().map(with_hint);
    view
}

/// Stores the image in an archive.
pub(crate) async fn import(
    local: &LocalNode,
    archive: impl io::Read + Send + 'static,
    architectures: Vec<String>,
) -> Result<ImageView, ImageError> {
    let store = local.host.apps.store.clone();
    let imported = spawn_blocking(move || {
        let digest = store.import(archive)?;
        let wanted = architectures.join(" or ");
        let found =
            architectures.into_iter().find_map(|it| Some((store.image(&digest, &it).ok()??, it)));
        let (image, architecture) = found.ok_or_else(|| {
            ImageError::new(format!("it has no complete image for {wanted}"))
                .with_hint("save it for this platform")
        })?;
        Ok(ImageView {
            digest,
            architectures: vec![architecture.clone()],
            architecture,
            size: Bytes(image.size),
        })
    });
    imported.await.map_err(failed)?
}

/// Removes the blobs that no grain and no grain of the backup catalog needs. Returns their size.
pub(crate) async fn prune(local: &LocalNode) -> io::Result<Bytes> {
    prune_unused(local, SPARE).await
}

async fn prune_unused(local: &LocalNode, spare: Duration) -> io::Result<Bytes> {
    let (keep, store) = (local.consensus.read(needed_images), local.host.apps.store.clone());
    spawn_blocking(move || store.prune(&keep, spare).map(Bytes)).await?
}

/// Removes old blobs, so that updates do not fill the disk.
pub(super) async fn prune_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    while tokio::time::timeout(PRUNE_EVERY, shutdown.cancelled()).await.is_err() {
        // Only a node with a lease is sure to have the present state.
        if local.agent.with(|state| state.facts.leased_since.is_some())
            && let Err(error) = prune_unused(&local, UNUSED_FOR).await
        {
            tracing::warn!(%error, "cannot remove unused images");
        }
    }
}

fn needed_images(cluster: &Cluster) -> Vec<Digest> {
    let backed_up = cluster.series.values().map(|series| &series.record.definition.spec);
    let specs = cluster.grains.values().map(|grain| &grain.spec).chain(backed_up);
    let services = specs.filter_map(|spec| spec.app()).flat_map(|app| app.services.values());
    let kept = cluster.grains.values().flat_map(|grain| grain.kept_versions());
    let services = services.chain(kept.flat_map(|version| version.services.values()));
    let restores = cluster.grains.values().filter_map(awaited_backup);
    let restored = restores.flat_map(|it| it.backup.images.values()).map(|it| it.digest.clone());
    services.filter_map(|service| service.digest.as_ref()?.parse().ok()).chain(restored).collect()
}
