//! Mounts the root of each service: its read-only image with a writable layer above it.
//!
//! **Invariant:** the name of a layer contains a hash of the image, the definition of the service and the generation of
//! the data. So a service never finds what it wrote with another one of these.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{DirEntryExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use scrap_schema::spec::app::{PrivateValues, Service};

use super::image::Image;
use super::output::log;
use super::{Context as _, Result, command, folder_of};
use crate::{LAYERS, Plan};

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

/// Unmounts the root of a service that does not run.
pub(super) fn unmount(service: &str) -> Result<()> {
    umount2(&root_of(service), MntFlags::MNT_DETACH)
        .cannot(format_args!("unmount the files of service `{service}`"))
}

/// Removes the outdated layers, and mounts the roots of all services except those that are `running`. Returns the
/// services that have a new layer.
pub(super) fn mount_all<'a>(
    plan: &'a Plan,
    values: &PrivateValues,
    running: &BTreeSet<String>,
) -> Result<BTreeSet<&'a str>> {
    let layer_of = |(name, service): (&'a String, &Service)| {
        let hash = short_hash(&(definition_hash(service, values) + &plan.generation));
        (name.as_str(), Path::new(LAYERS).join(format!("{name}.{hash}")))
    };
    let layers: BTreeMap<_, _> = plan.app.services.iter().map(layer_of).collect();
    if !Path::new(LAYERS).exists() {
        let reason = "the daemon of this node is older than its installed programs";
        return Err(format!("{reason}: restart `scrapd`, and then the grain"));
    }
    for entry in fs::read_dir(LAYERS).cannot(format_args!("read {LAYERS}"))?.flatten() {
        let path = entry.path();
        if !layers.values().any(|layer| *layer == path) && !path.ends_with("lost+found") {
            // A layer that is removed in part must not keep its name.
            let trash = path.with_extension(format!("old{}", entry.ino()));
            let removed = fs::rename(&path, &trash).and_then(|()| crate::remove_tree(&trash));
            removed.cannot(format_args!("remove {}", path.display()))?;
        }
    }
    let mut new = BTreeSet::new();
    for (name, layer) in layers.into_iter().filter(|(name, _)| !running.contains(*name)) {
        new.extend((!layer.exists()).then_some(name));
        mount_root(name, &plan.service(name)?.1, &layer)
            .cannot(format_args!("mount the files of service `{name}`"))?;
    }
    Ok(new)
}

/// Mounts another image over the root of a service. The next setup removes its layer.
pub(super) fn cover_root(name: &str, image: &Image) -> Result<()> {
    let layer = Path::new(LAYERS).join(format!("{name}.other"));
    mount_root(name, image, &layer).cannot(format_args!("mount the previous image of `{name}`"))
}

fn mount_root(name: &str, image: &Image, layer: &Path) -> std::io::Result<()> {
    let (root, upper, work) = (root_of(name), layer.join("upper"), layer.join("work"));
    [&root, &upper, &work].into_iter().try_for_each(fs::create_dir_all)?;
    let options = format!(
        "lowerdir={},upperdir={},workdir={},userxattr",
        image.files.display(),
        upper.display(),
        work.display()
    );
    let overlay = Some("overlay");
    if let Err(error) = mount(overlay, &root, overlay, MsFlags::empty(), Some(options.as_str())) {
        log(format_args!("{name} gets a copy of its image, because an overlay fails: {error}"));
        mount(Some(&copy_of(image, layer)?), &root, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    }
    // Programs recognise a container by these files. A service can start without them, for example on a full layer.
    let _ = fs::File::create_new(root.join(".dockerenv"));
    let _ = image.resolve_in_root("/etc").map(|etc| symlink("/proc/mounts", etc.join("mtab")));
    Ok(())
}

/// Returns a writable copy of an image, for kernels and file systems that support no overlay in a user namespace.
fn copy_of(image: &Image, layer: &Path) -> std::io::Result<PathBuf> {
    let (copy, unfinished) = (layer.join("copy"), layer.join("unfinished"));
    if !copy.exists() {
        crate::remove_tree(&unfinished)?;
        let output = command("cp").arg("-a").args([&image.files, &unfinished]).output()?;
        if !output.status.success() {
            let message = super::output::summary(&String::from_utf8_lossy(&output.stderr));
            return Err(std::io::Error::other(message));
        }
        rustix::fs::syncfs(fs::File::open(layer)?)?;
        fs::rename(unfinished, &copy)?;
    }
    Ok(copy)
}
