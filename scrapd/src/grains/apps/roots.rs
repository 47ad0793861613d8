//! The unpacked images of this node. All grains share one for each image if the kernel can map its owners to their ids.
//! A grain claims those that it needs with empty files in its folder.
//!
//! **Invariant:** a root is complete while it has its name, and is removed only if no grain claims it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use scrap_host::app::{self, PlannedImage};
use scrap_host::image::root;
use scrap_host::os::files::if_present;
use scrap_host::os::ids::IdRange;
use scrap_host::os::sync::lock;
use scrap_host::runtime::{Mount, SharedOwners, can_map_owners};
use scrap_schema::id::GrainId;
use scrap_schema::image::Digest;
use scrap_schema::spec::app::Service;
use tokio::task::spawn_blocking;

use super::{Services, images};
use crate::local::app_files::AppFiles;
use crate::local::{LocalNode, facts};
use crate::logging::BoxError;

/// Begins the name of a claim, which ends with the name of the root.
const CLAIM: &str = "uses.";
/// Begins the name of a root that is being removed.
const TRASH: &str = ".trash-";

/// Returns the ids with which the images of a grain are unpacked.
pub(super) async fn ids_on_disk(apps: &AppFiles, of_grain: IdRange) -> IdRange {
    let roots = apps.roots();
    let probe =
        || async { matches!(spawn_blocking(move || can_map_owners(&roots)).await, Ok(Ok(true))) };
    let is_shared = *apps.shares_roots.get_or_init(probe).await;
    IdRange { base: if is_shared { IdRange::SHARED.base } else { of_grain.base }, ..of_grain }
}

/// Returns the name of the root of a service. `ids` are those on the disk.
pub(super) fn name_of(service: &Service, ids: IdRange) -> Option<String> {
    let digest: Digest = service.digest.as_ref()?.parse().ok()?;
    Some(format!("{}.{}.{}", digest.hex(), ids.base, ids.count))
}

/// Gets the images of a grain, claims their roots, and unpacks the missing ones.
pub(super) async fn create(
    local: &LocalNode,
    grain: GrainId,
    services: &Services,
    ids: IdRange,
) -> Result<BTreeMap<String, PlannedImage>, BoxError> {
    if let Some(why) = app::missing_programs() {
        return Err(why.into());
    }
    let (apps, mut planned) = (&local.host.apps, BTreeMap::new());
    let (folder, ids) = (apps.folder(grain), ids_on_disk(apps, ids).await);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    for (name, service) in services {
        let failed = |error| images::one_sentence(&format!("image {}", service.image), error);
        let image = images::get(local, service, &facts::architecture()).await.map_err(failed)?;
        let root = name_of(service, ids).ok_or("the service names no digest")?;
        {
            let _claims = lock(&apps.claims);
            fs::write(folder.join(format!("{CLAIM}{root}")), "")?;
        }
        let path = apps.roots().join(&root);
        if !path.exists() {
            let created =
                root::create(&apps.keeper, &apps.store, &image, &path, ids.base, ids.count).await;
            // Another grain can have been faster.
            created.or_else(|error| if path.exists() { Ok(()) } else { Err(failed(error)) })?;
        }
        planned.insert(name.clone(), PlannedImage { root, config: image.config });
    }
    Ok(planned)
}

/// Returns the mounts with which a container gets its roots.
pub(super) async fn mounts(
    apps: &AppFiles,
    images: &BTreeMap<String, PlannedImage>,
    ids: IdRange,
) -> Vec<Mount> {
    let root = ids_on_disk(apps, ids).await.base;
    let shared = Some(SharedOwners { is_required: true, root, ..SharedOwners::default() });
    let names: BTreeSet<&String> = images.values().map(|it| &it.root).collect();
    let mount = |name: &String| Mount {
        shared,
        ..Mount::read_only(apps.roots().join(name), &format!("{}/{name}", app::IMAGES))
    };
    names.into_iter().map(mount).collect()
}

/// Returns the names of the roots that the folder of a grain claims. Blocks.
fn claims_in(folder: &Path) -> io::Result<Vec<String>> {
    let Some(entries) = if_present(fs::read_dir(folder))? else { return Ok(Vec::new()) };
    let entries = entries.collect::<io::Result<Vec<_>>>()?;
    let names = entries.iter().map(fs::DirEntry::file_name);
    Ok(names.filter_map(|name| Some(name.to_str()?.strip_prefix(CLAIM)?.to_owned())).collect())
}

/// Removes the claims in the folder of a grain, except those of these roots. Blocks.
pub(super) fn release(folder: &Path, kept: &BTreeSet<String>) -> io::Result<()> {
    let mut others = claims_in(folder)?.into_iter().filter(|root| !kept.contains(root));
    others.try_for_each(|root| fs::remove_file(folder.join(format!("{CLAIM}{root}"))))
}

/// Removes the roots that no grain claims.
pub(super) async fn remove_unclaimed(apps: &AppFiles) -> io::Result<()> {
    let (grains, roots, claims) = (apps.grains(), apps.roots(), apps.claims.clone());
    let remove = move || {
        let (guard, mut trash) = (lock(&claims), Vec::new());
        let mut claimed = Vec::new();
        for grain in fs::read_dir(grains)? {
            claimed.extend(claims_in(&grain?.path())?);
        }
        for entry in fs::read_dir(&roots)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            // The name of an unfinished root ends with that of the root.
            if name.starts_with(TRASH) || !claimed.iter().any(|root| name.ends_with(root)) {
                let path = roots.join(format!("{TRASH}{}", entry.metadata()?.ino()));
                fs::rename(entry.path(), &path)?;
                trash.push(path);
            }
        }
        drop(guard);
        trash.iter().try_for_each(|path| app::remove_tree(path))
    };
    spawn_blocking(remove).await?
}
