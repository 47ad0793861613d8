//! The directory of one writable layer. It has the upper directory of an overlay, or a copy of the whole image if its
//! file system cannot hold one.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::{StatVfsMountFlags, statvfs};
use scrap_schema::spec::app::LAYER_FILES;

use super::Definition;
use crate::linux::image::resolve;
use crate::linux::output::log;
use crate::linux::{read_json, record, volumes};
use crate::remove_tree;

const UPPER: &str = LAYER_FILES[0];
const COPY: &str = LAYER_FILES[1];
/// Exists beside a copy. Its time is that of the copy's creation.
const COPIED: &str = "copied";
const DEFINITION: &str = "definition.json";
/// The directory beside the layers for those that were replaced. It is no valid name of a service.
const REPLACED: &str = ".replaced";

pub(super) struct Layer(pub(super) PathBuf);

impl Layer {
    /// Returns the layer that this one has replaced. It exists until the new volumes have their files.
    pub(super) fn replaced(&self) -> Self {
        Self(self.0.with_file_name(REPLACED).join(self.0.file_name().unwrap_or_default()))
    }

    /// Creates the layer, and replaces one that the definition does not continue. Returns whether it is new.
    pub(super) fn renew(&self, definition: &Definition) -> io::Result<bool> {
        let path = self.0.join(DEFINITION);
        // A layer with a damaged record is kept.
        let earlier: Option<Definition> = read_json(&path).ok();
        let replaced = self.replaced().0;
        if earlier.as_ref().is_some_and(|it| !definition.continues(it)) {
            fs::create_dir_all(self.0.with_file_name(REPLACED))?;
            match replaced.exists() {
                // No service has started on this layer.
                true => remove_layers(&self.0)?,
                false => fs::rename(&self.0, &replaced)?,
            }
        }
        let is_new = !self.0.exists();
        fs::create_dir_all(&self.0)?;
        if is_new || earlier.as_ref() != Some(definition) {
            record::store(&path.to_string_lossy(), definition).map_err(io::Error::other)?;
        }
        Ok(is_new || replaced.exists())
    }

    /// Mounts the layer above the files of an image.
    pub(super) fn mount(&self, image: &Path, target: &Path) -> io::Result<()> {
        let [upper, work, copy] = [UPPER, "work", COPY].map(|it| self.0.join(it));
        fs::create_dir_all(target)?;
        if !copy.exists() {
            [&upper, &work].into_iter().try_for_each(fs::create_dir_all)?;
            let (image, upper, work) = (image.display(), upper.display(), work.display());
            match overlay(&format!("lowerdir={image},upperdir={upper},workdir={work}"), target) {
                Ok(()) if statvfs(target)?.f_flag.contains(StatVfsMountFlags::RDONLY) => {
                    log(format_args!("{upper} is read-only: free space, and restart the grain"));
                    return Ok(());
                }
                Ok(()) => return Ok(()),
                Err(error) => log(format_args!(
                    "{} gets a copy of its image, because an overlay fails: {error}",
                    self.0.display()
                )),
            }
        }
        self.create_copy(image, target)?;
        Ok(mount(Some(&copy), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    }

    /// Copies the image, with the changes that a node with overlays has stored. `spare` is an unused mount point.
    fn create_copy(&self, image: &Path, spare: &Path) -> io::Result<()> {
        let [upper, copy, unfinished] = [UPPER, COPY, "unfinished"].map(|it| self.0.join(it));
        if copy.exists() {
            return Ok(());
        }
        remove_tree(&unfinished)?;
        if volumes::is_empty_folder(&upper) {
            volumes::copy(image, &unfinished, &mut BTreeMap::new())?;
        } else {
            overlay(&format!("lowerdir={}:{}", upper.display(), image.display()), spare)?;
            volumes::copy(spare, &unfinished, &mut BTreeMap::new())?;
            umount2(spare, MntFlags::MNT_DETACH)?;
        }
        rustix::fs::syncfs(fs::File::create(self.0.join(COPIED))?)?;
        fs::rename(unfinished, copy)?;
        remove_tree(&upper)
    }

    /// Returns whether the service has written files at or below one of its paths.
    pub(super) fn has_changes(&self, path: &str) -> bool {
        let Some(path) = [COPY, UPPER].iter().find_map(|it| resolve(&self.0.join(it), path)) else {
            return false;
        };
        let copied = fs::metadata(self.0.join(COPIED)).map(|it| (it.mtime(), it.mtime_nsec()));
        has_file_since(&path, copied.unwrap_or((i64::MIN, 0)))
    }
}

fn has_file_since(path: &Path, time: (i64, i64)) -> bool {
    match fs::symlink_metadata(path) {
        Ok(about) if about.is_dir() => {
            let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.any(|it| has_file_since(&it.path(), time))
        }
        about => about.is_ok_and(|it| (it.mtime(), it.mtime_nsec()) >= time),
    }
}

fn overlay(directories: &str, target: &Path) -> nix::Result<()> {
    let options = format!("{directories},userxattr");
    mount(Some("overlay"), target, Some("overlay"), MsFlags::empty(), Some(options.as_str()))
}

/// Removes a layer, or a directory of layers. It loses its name first, so that no start finds a part of it.
pub(super) fn remove_layers(path: &Path) -> io::Result<()> {
    let trash = path.with_file_name(format!(".trash{}", fs::symlink_metadata(path)?.ino()));
    fs::rename(path, &trash)?;
    // On zfs-fuse, the root of a grain cannot remove files from the directories of other users.
    remove_tree(&trash).unwrap_or_else(log);
    Ok(())
}
