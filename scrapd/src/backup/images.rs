//! The images of applications on a target. Each image is an item of its own beside the backups of grains, and contains
//! one file for each blob, with the digest as its name.
//!
//! **Invariant:** a cluster stores the images of its own backups, even if another cluster has stored them there. The
//! store of the node verifies each blob that it loads.
//!
//! **Never:** let an image prevent the backup of the data.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::{find_backup, grain_of_series};
use scrap_host::backup::{Label, Progress, Scratch, Source, Stored, Subject, TargetErrorKind};
use scrap_host::image::{self, ImageError, Reader, architecture_name};
use scrap_host::os::clock;
use scrap_host::storage::file_tree::FileTree;
use scrap_schema::backup::BackupError;
use scrap_schema::command::CatalogChanges;
use scrap_schema::id::{ClusterId, GrainId, Name};
use scrap_schema::image::{Digest, ImageReference, PinnedImage};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::{Service, is_service_name};
use serde::Deserialize;
use tokio::task::spawn_blocking;

use super::access::{OpenTarget, local_error};
use super::locks::despite_stale_locks;
use crate::grains::apps::images::get;
use crate::grains::snapshots::{self, ReadError};
use crate::local::{LocalNode, facts};
use crate::logging::chain;

/// The file in which the supervisor records the version that writes the data.
const VERSION: &str = "/app.json";
/// Limit for its size. The grain can change it, and its content goes into the replicated state.
const VERSION_MAX: usize = 64 << 10;

/// The content of [`VERSION`].
#[derive(Default, Deserialize)]
pub(super) struct Version {
    architecture: Option<String>,
    pub(super) services: BTreeMap<String, PinnedImage>,
}

impl Version {
    /// Reads the version in a snapshot. That of a grain that has never run is empty.
    pub(super) async fn read(
        local: &LocalNode,
        grain: GrainId,
        snapshot: Guid,
    ) -> Result<Self, String> {
        let read = |files: &FileTree| {
            let mut json = io::Cursor::new(vec![0; VERSION_MAX].into_boxed_slice());
            files.find(VERSION)?.write_to(&mut json)?;
            let length = usize::try_from(json.position()).unwrap_or_default();
            Self::parse(json.get_ref().get(..length).unwrap_or_default())
        };
        match snapshots::read(local, grain, snapshot, read).await {
            Err(ReadError::File(error)) if error.kind() == ErrorKind::NotFound => {
                Ok(Self::default())
            }
            read => read.map_err(|error| format!("its {VERSION} is unusable: {}", chain(&error))),
        }
    }

    fn parse(json: &[u8]) -> io::Result<Self> {
        let version: Self = serde_json::from_slice(json)?;
        let is_valid = |(name, it): (&String, &PinnedImage)| {
            is_service_name(name) && it.image.parse::<ImageReference>().is_ok()
        };
        let is_valid = version.services.iter().all(is_valid);
        is_valid.then_some(version).ok_or_else(|| io::Error::other("it has an invalid name"))
    }

    /// Returns the architecture that has written the data, or else that of the spec.
    pub(super) fn architecture(&self, spec: &GrainSpec) -> String {
        let known = self.architecture.as_deref().map(architecture_name).or(spec.architecture());
        known.map_or_else(facts::architecture, str::to_owned)
    }
}

/// Returns one service for each image of a spec.
fn images_of(spec: &GrainSpec) -> BTreeMap<Digest, &Service> {
    let services = spec.app().into_iter().flat_map(|app| app.services.values());
    services.filter_map(|it| Some((it.digest.as_ref()?.parse().ok()?, it))).collect()
}

/// Returns the id of the item with the blobs of an image for this architecture.
fn id_of(architecture: &str) -> Guid {
    let hash = blake3::hash(architecture.as_bytes());
    Guid(u64::from_be_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default()))
}

/// Saves the images of a spec that the target lacks. `label` is that of the backup. Returns a warning if an image
/// cannot be saved.
pub(super) async fn save(
    local: &LocalNode,
    open: &OpenTarget,
    spec: &GrainSpec,
    architecture: &str,
    label: &Label,
) -> Result<Option<String>, BackupError> {
    let mut stored = open.target.list().await.map_err(|error| open.explain(error))?;
    // A repair can have emptied the files of an image.
    let is_damaged =
        |it: &Cluster| it.targets.get(&open.name).is_some_and(|it| it.damage().is_some());
    let (id, is_damaged) = (id_of(architecture), local.consensus.read(is_damaged));
    stored.retain(|it| (it.cluster, it.id) == (label.cluster, id) && !is_damaged);
    let mut warning = None;
    for (digest, service) in images_of(spec) {
        let subject = Subject::image(&digest);
        if stored.iter().any(|it| it.subject == subject) {
            continue;
        }
        let label = Label { subject, id, time: clock::wall(), ..label.clone() };
        if let Err(error) = save_image(local, open, service, architecture, &label).await {
            warning = Some(format!("it lacks image {}: {}", service.image, error.what));
        }
    }
    Ok(warning)
}

async fn save_image(
    local: &LocalNode,
    open: &OpenTarget,
    service: &Service,
    architecture: &str,
    label: &Label,
) -> Result<(), BackupError> {
    let digest = get(local, service, architecture).await.map_err(local_error)?.digest;
    let folder = Scratch::create(&local.host.datasets).await.map_err(local_error)?;
    let store = local.host.apps.store.clone();
    // The thread owns the folder, so that a cancelled job removes it only after the copy.
    let copied = spawn_blocking(move || store.export(&digest, folder.path()).map(|()| folder));
    let folder = copied.await.map_err(local_error)?.map_err(local_error)?;
    let save = || open.target.save(&local.host.datasets, Source::Scratch(&folder), label);
    let saved = despite_stale_locks(local, open, save).await;
    let removed = folder.remove().await;
    saved.and(removed.map_err(local_error))
}

/// An image that this node lacks, and why.
pub(super) struct Missing {
    digest: Digest,
    name: String,
    why: String,
}

impl Missing {
    /// Returns the error of a restore that needs this image.
    pub(super) fn error(&self) -> BackupError {
        BackupError::new(format!("image {}: {}", self.name, self.why)).with_hint(
            "make its registry reachable, or restore the data without the image: \
             `scrapctl backup restore GRAIN --as NEW`",
        )
    }
}

/// Gets the images of a spec from other nodes and from registries. Returns those that none of them has.
pub(super) async fn fetch(local: &LocalNode, spec: &GrainSpec) -> Vec<Missing> {
    let mut missing = Vec::new();
    for (digest, service) in images_of(spec) {
        if let Err(error) = get(local, service, &facts::architecture()).await {
            missing.push(Missing { digest, name: service.image.clone(), why: error.what });
        }
    }
    missing
}

/// Loads images from a target into the store of this node. Returns those of which it has no intact copy.
pub(super) async fn load(
    local: &LocalNode,
    open: &OpenTarget,
    wanted: Vec<Missing>,
    progress: &Progress,
) -> Result<Vec<Missing>, BackupError> {
    let (architecture, mut missing) = (facts::architecture(), Vec::new());
    let mut stored = open.target.list().await.map_err(|error| open.explain(error))?;
    stored.retain(|it| it.id == id_of(&architecture));
    'images: for image in wanted {
        let mut why = format!("target {} lacks it for {architecture}", open.name);
        for item in stored.iter().rev().filter(|it| it.subject == Subject::image(&image.digest)) {
            let files = open.target.check_out(&local.host.datasets, &item.location, None, progress);
            let loaded = match files.await {
                Ok(files) => {
                    let (store, source) = (&local.host.apps.store, Blobs(files.path()));
                    let loaded =
                        store.fetch(&source, &image.digest, &architecture, &|_, _, _| ()).await;
                    files.remove().await.map_err(local_error)?;
                    loaded.map_err(|error| error.what)
                }
                Err(error) if error.kind == TargetErrorKind::Damaged => {
                    Err(open.explain(error).what)
                }
                Err(error) => return Err(open.explain(error)),
            };
            let Err(error) = loaded else { continue 'images };
            why = format!("cannot load it from target {}: {error}", open.name);
        }
        missing.push(Missing { why: format!("{}; {why}", image.why), ..image });
    }
    Ok(missing)
}

/// The files of a stored image as a source of blobs.
struct Blobs<'a>(&'a Path);

impl image::Source for Blobs<'_> {
    async fn open(&self, digest: &Digest, _is_manifest: bool) -> Result<Reader, ImageError> {
        match tokio::fs::File::open(self.0.join(digest.hex())).await {
            Ok(file) => Ok(Box::pin(file)),
            Err(error) => Err(ImageError::new(format!("cannot open {digest}: {error}"))),
        }
    }
}

/// Returns the images on a target that nothing needs after these changes of its catalog. The images of another cluster
/// stay until its last backup is pruned.
pub(super) fn unused<'a>(
    cluster: &Cluster,
    (target, me): (&Name, ClusterId),
    stored: &'a [Stored],
    changes: &CatalogChanges,
) -> Vec<&'a Stored> {
    let backups = stored.iter().filter(|it| matches!(it.subject, Subject::Grain(_)));
    let (pruned, left): (Vec<_>, Vec<_>) = backups.partition(|it| changes.pruned.contains(&it.id));
    let own = left.iter().copied().filter(|it| it.cluster == me);
    let needed = needed(cluster, target, own, changes);
    let is_unused = |image: &&Stored| match image.cluster == me {
        true => {
            let identity = |it: &Stored| (it.subject, it.id, it.cluster);
            let is_replaced =
                stored.iter().any(|it| identity(it) == identity(image) && it.time > image.time);
            is_replaced || needed.as_ref().is_some_and(|it| !it.contains(&image.subject))
        }
        false => {
            let has_made = |it: &&Stored| it.cluster == image.cluster;
            pruned.iter().any(has_made) && !left.iter().any(has_made)
        }
    };
    stored.iter().filter(|it| matches!(it.subject, Subject::Image(_))).filter(is_unused).collect()
}

/// Returns the images that these backups can need, or `None` if no catalog describes one of them.
fn needed<'a>(
    cluster: &Cluster,
    target: &Name,
    backups: impl Iterator<Item = &'a Stored>,
    changes: &CatalogChanges,
) -> Option<BTreeSet<Subject>> {
    let mut digests = Vec::new();
    for stored in backups {
        let listed = find_backup(cluster, stored.id);
        let found = changes.found.iter().map(|(_, it)| it).find(|it| it.id == stored.id);
        let backup = found.or(listed.map(|it| it.backup))?;
        digests.extend(backup.images.values().map(|it| it.digest.clone()));
        // A restore takes the images of the other services from the spec.
        let record = listed.map(|it| &it.series.record);
        let record = record
            .or_else(|| changes.series.iter().find(|it| Subject::Grain(it.id) == stored.subject));
        digests
            .extend(record.into_iter().flat_map(|it| images_of(&it.definition.spec).into_keys()));
    }
    // A backup that has failed after it saved its images is repeated.
    let failed = cluster.series.iter().filter(|((of, _), it)| of == target && it.failure.is_some());
    let grains = failed.filter_map(|((_, id), _)| grain_of_series(cluster, *id));
    digests.extend(grains.flat_map(|grain| images_of(&grain.spec).into_keys()));
    Some(digests.iter().map(Subject::image).collect())
}

#[cfg(test)]
mod tests;
