//! Mounts the root of each service: its read-only image with a writable layer above it. This layer is in the dataset of
//! the grain. A second one is on the node, and has the directories for temporary files.
//!
//! **Invariant:** a service finds only what it wrote with the same [`Definition`]. It starts after its replaced layers
//! are removed, and these are removed after the new volumes have got their files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use scrap_host_os::files::if_present;
use scrap_schema::spec::app::{
    IMPORTED_LAYERS, LAYER_FILES, LAYERS, PrivateValues, Service, TEMPORARY_DIRECTORIES,
};

use super::image::{Image, resolve};
use super::output::log;
use super::{Context as _, Result, SECRETS, folder_of, volumes};
use crate::{Plan, SCRATCH};

mod definition;
mod layer;

use definition::Definition;
use layer::{Layer, remove_layers};

/// Returns the root of a service.
pub(super) fn root_of(service: &str) -> PathBuf {
    folder_of(service).join("root")
}

/// Returns a hash of all that makes Docker Compose create a new container for a service.
pub(super) fn definition_hash(service: &Service, values: &PrivateValues) -> String {
    let image = service.digest.clone().unwrap_or_else(|| service.image.clone());
    let (architectures, depends_on) = (Vec::new(), BTreeMap::new());
    let service = Service { image, architectures, depends_on, ..service.clone() };
    let text = serde_json::to_string(&service).unwrap_or_default();
    let used = values.variables.iter().filter(|(name, _)| text.contains(&format!("${{{name}}}")));
    short_hash(&format!("{text}{:?}", used.collect::<Vec<_>>()))
}

fn short_hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex().chars().take(32).collect()
}

/// Returns the directory with the layers for temporary files. Other data of the grain get another one.
fn temporary_layers(plan: &Plan) -> PathBuf {
    Path::new(SCRATCH).join(short_hash(&plan.generation))
}

/// Returns the layer of a service in the dataset, and that for its temporary files.
fn layers_of(plan: &Plan, name: &str) -> [Layer; 2] {
    [Path::new(LAYERS), &temporary_layers(plan)].map(|it| Layer(it.join(name)))
}

/// Unmounts the root of a service that does not run.
pub(super) fn unmount(service: &str) -> Result<()> {
    umount2(&root_of(service), MntFlags::MNT_DETACH)
        .cannot(format_args!("unmount the files of service `{service}`"))
}

/// Mounts the roots of all services except those that are `running`. Returns the services that have a new layer.
pub(super) fn mount_all<'a>(
    plan: &'a Plan,
    values: &PrivateValues,
    running: &BTreeSet<String>,
) -> Result<BTreeSet<&'a str>> {
    let mut renewed = BTreeSet::new();
    for name in plan.app.services.keys().filter(|name| !running.contains(*name)) {
        let (service, image) = plan.service(name)?;
        let (definition, work) =
            (Definition::of(plan, values, name)?, format!("mount the files of `{name}`"));
        let [kept, temporary] = layers_of(plan, name);
        let hash = short_hash(&(definition_hash(service, values) + &plan.generation));
        let former = Path::new(SCRATCH).join(format!("{name}.{hash}"));
        let is_converted = convert_former_layer(name, &former, &temporary).cannot(&work)?;
        if kept.renew(&definition).cannot(&work)? && !is_converted {
            renewed.insert(name.as_str());
        }
        temporary.renew(&definition).cannot(&work)?;
        // With `read_only`, only mount points are written.
        match service.process.read_only || plan.stateless.as_ref() == Some(name) {
            true => temporary.mount(&image.files, &image.root),
            false => mount_writable(name, &image, &kept, &temporary),
        }
        .cannot(&work)?;
        mark_as_container(&image);
        remove_mount_points_of_secrets(&image);
        if plan.app.incoming.is_none() {
            unpack_imported(name).cannot(format_args!("unpack the imported files of `{name}`"))?;
        }
    }
    Ok(renewed)
}

fn mount_writable(name: &str, image: &Image, kept: &Layer, temporary: &Layer) -> io::Result<()> {
    kept.mount(&image.files, &image.root)?;
    let other = folder_of(name).join("temporary");
    temporary.mount(&image.files, &other)?;
    for path in TEMPORARY_DIRECTORIES {
        if let Some((from, to)) =
            plain_directory(&other, path).zip(plain_directory(&image.root, path))
        {
            mount(Some(&from), &to, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        }
    }
    Ok(umount2(&other, MntFlags::MNT_DETACH)?)
}

/// Returns the place of a directory in a root, unless a link leads to it.
fn plain_directory(root: &Path, path: &str) -> Option<PathBuf> {
    resolve(root, path).filter(|it| it.is_dir() && *it == root.join(path.trim_start_matches('/')))
}

/// Programs recognise a container by these files. A service can start without them, for example on a full layer.
fn mark_as_container(image: &Image) {
    let _ = File::create_new(image.root.join(".dockerenv"));
    let _ = image.resolve_in_root("/etc").map(|etc| symlink("/proc/mounts", etc.join("mtab")));
}

/// A secret that the service has lost would otherwise remain as an empty file.
fn remove_mount_points_of_secrets(image: &Image) {
    let entries = image.resolve_in_root(SECRETS).and_then(|it| fs::read_dir(it).ok());
    for entry in entries.into_iter().flatten().flatten() {
        if entry.metadata().is_ok_and(|it| it.is_file() && it.len() == 0) {
            let _is_read_only = fs::remove_file(entry.path());
        }
    }
}

fn imported_layer(name: &str) -> io::Result<PathBuf> {
    volumes::path_of(&format!("{IMPORTED_LAYERS}/{name}.tar")).map_err(io::Error::other)
}

fn unpack_imported(name: &str) -> io::Result<()> {
    let path = imported_layer(name)?;
    let Some(archive) = if_present(File::open(&path))? else { return Ok(()) };
    let changes = BufReader::new(&archive);
    let warning = scrap_archive::mirror::unpack_changes(changes, File::open(root_of(name))?)?;
    warning.into_iter().for_each(log);
    rustix::fs::syncfs(&archive)?;
    fs::remove_file(&path)?;
    rustix::fs::syncfs(&archive).map_err(io::Error::from)
}

/// Turns a layer that version 0.1.7 has stored on the node into an imported one, and keeps it for the temporary files.
/// Returns whether there was one.
fn convert_former_layer(name: &str, former: &Path, temporary: &Layer) -> io::Result<bool> {
    let files = LAYER_FILES.iter().rev().find_map(|it| File::open(former.join(it)).ok());
    let Some(files) = files else { return Ok(false) };
    let path = imported_layer(name)?;
    [&path, &temporary.0]
        .into_iter()
        .filter_map(|it| it.parent())
        .try_for_each(fs::create_dir_all)?;
    let archive = File::create(path)?;
    scrap_archive::layer::pack_upper(&files, &archive)?;
    archive.sync_all()?;
    crate::remove_tree(&temporary.0)?;
    fs::rename(former, &temporary.0).map(|()| true)
}

/// Mounts the replaced layer of a service if the service has written files at a path. Returns the place of this path,
/// with the files of the image.
pub(super) fn replaced_files(plan: &Plan, name: &str, path: &str) -> Result<Option<PathBuf>> {
    let image = plan.service(name)?.1;
    // The layers have the files where the links of the image lead.
    let real = image
        .resolve(path)
        .and_then(|it| Some(Path::new("/").join(it.strip_prefix(&image.files).ok()?)));
    let path = real.as_deref().and_then(Path::to_str).unwrap_or(path);
    let layers = layers_of(plan, name).map(|it| it.replaced());
    let Some((layer, target)) =
        layers.iter().zip(replaced_roots(name)).find(|(layer, _)| layer.has_changes(path))
    else {
        return Ok(None);
    };
    if !target.exists() {
        layer
            .mount(&image.files, &target)
            .cannot(format_args!("read the earlier files of `{name}`"))?;
    }
    Ok(resolve(&target, path))
}

fn replaced_roots(name: &str) -> [PathBuf; 2] {
    ["replaced", "replaced-temporary"].map(|it| folder_of(name).join(it))
}

/// Removes the replaced layers, those of removed services, and the temporary files that belong to other data.
pub(super) fn remove_outdated(plan: &Plan) -> Result<()> {
    for target in
        plan.app.services.keys().flat_map(|it| replaced_roots(it)).filter(|it| it.exists())
    {
        umount2(&target, MntFlags::MNT_DETACH).cannot("unmount a replaced layer")?;
        fs::remove_dir(&target).cannot("unmount a replaced layer")?;
    }
    let _is_missing = volumes::path_of(IMPORTED_LAYERS).map(fs::remove_dir);
    let temporary = temporary_layers(plan);
    let is_used = |path: &Path| plan.app.services.keys().any(|name| path.ends_with(name));
    remove_all_except(Path::new(LAYERS), is_used)?;
    remove_all_except(&temporary, is_used)?;
    remove_all_except(Path::new(SCRATCH), |path| path == temporary || path.ends_with("lost+found"))
}

fn remove_all_except(directory: &Path, is_kept: impl Fn(&Path) -> bool) -> Result<()> {
    let work = format!("remove old layers from {}", directory.display());
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let outdated = entries.cannot(&work)?.into_iter().map(|it| it.path()).filter(|it| !is_kept(it));
    outdated.into_iter().try_for_each(|path| remove_layers(&path)).cannot(&work)
}

/// Mounts another image over the root of a service. The next setup removes its layer.
pub(super) fn cover_root(name: &str, image: &Image) -> Result<()> {
    let layer = Layer(Path::new(SCRATCH).join(format!("{name}.other")));
    let mounted = layer.mount(&image.files, &image.root);
    mounted.cannot(format_args!("mount the previous image of `{name}`"))?;
    mark_as_container(image);
    Ok(())
}
