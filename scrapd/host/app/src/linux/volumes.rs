//! Creates the data of an application in the root of its grain: the volumes, and the record of its version.
//!
//! A volume gets its name when it is complete. As in Docker, it is filled again only if it is empty when one of its
//! services gets a new writable layer. Unlike in Docker, it gets what the service had written at its path.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, FileTimes, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use rustix::fs::XattrFlags;
use rustix::thread::{capabilities, set_capabilities};
use scrap_schema::spec::app::{
    MountKind, PrivateValues, ProjectFile, is_hashed_copy, is_volume_path,
};
use serde_json::json;

use super::{Context as _, Result, layers, remove};
use crate::{Plan, SHARED};

const VOLUMES: &str = "/volumes";
/// Name of a volume while it is filled.
const UNFINISHED: &str = ".scrap-unfinished";
const CAPABILITIES: &str = "security.capability";
const VERSION: &str = "/app.json";

/// A user and a group.
pub(super) type Owner = (u32, u32);
const ROOT: Owner = (0, 0);

/// The first content of a volume.
struct Content {
    /// A folder or file of an image or a layer. Without one, the volume gets the files of the secret below its name.
    original: Option<PathBuf>,
    /// Whether the service has written to `original`.
    is_written: bool,
    is_folder_of_project: bool,
    owner: Owner,
}

impl Content {
    /// Of several services that share a volume, the first one with the highest rank fills it.
    fn rank(&self) -> (bool, bool, bool) {
        (self.is_written, self.has_entries(), self.original.is_some())
    }

    fn has_entries(&self) -> bool {
        self.original.as_deref().is_some_and(has_entries)
    }
}

/// Writes the architecture and the images to `/app.json`, if they have changed.
pub(super) fn record_version(plan: &Plan) -> Result<()> {
    let services = plan.app.services.iter();
    let services: BTreeMap<_, _> = services
        .map(|(name, it)| (name, json!({"image": it.image, "digest": it.digest})))
        .collect();
    let architecture = rustix::system::uname().machine().to_string_lossy().into_owned();
    let text = format!("{:#}\n", json!({"architecture": architecture, "services": services}));
    if fs::read_to_string(VERSION).is_ok_and(|present| present == text) {
        return Ok(());
    }
    let new = format!("{VERSION}.new");
    let written = File::create(&new).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, VERSION)?;
        File::open("/")?.sync_all()
    });
    written.cannot(format_args!("write {VERSION}"))
}

/// Returns the path of a volume. Rejects links, which a service can create in a volume that contains another one.
pub(super) fn path_of(source: &str) -> Result<PathBuf> {
    without_links(Path::new(VOLUMES).join(source))
}

/// Returns the path of a shared volume, or of a folder in it. A missing folder is created for the owner of the volume.
pub(super) fn shared_path(source: &str) -> Result<PathBuf> {
    let name = source.split('/').next().unwrap_or_default();
    let Ok(owner) = owner_of(&Path::new(SHARED).join(name)) else {
        return Err(format!("the grain has no volume `{name}`: add it to `volumes`"));
    };
    let path = without_links(Path::new(SHARED).join(source))?;
    if !path.exists() {
        as_owner(owner, || fs::create_dir_all(&path))
            .cannot(format_args!("create the folder `{source}`"))?;
    }
    Ok(path)
}

fn without_links(path: PathBuf) -> Result<PathBuf> {
    match path.ancestors().find(|part| part.is_symlink()) {
        Some(link) => Err(format!("cannot mount the link {}: remove it", link.display())),
        None => Ok(path),
    }
}

/// Creates the volumes that do not exist yet, outer ones first. `renewed` are the services with a new layer. No service
/// may run that has an empty volume in common with another one.
pub(super) fn create_missing(
    plan: &Plan,
    values: &PrivateValues,
    renewed: &BTreeSet<&str>,
) -> Result<()> {
    let mut missing: BTreeMap<String, Content> = BTreeMap::new();
    for name in plan.app.start_order() {
        let (service, image) = plan.service(name)?;
        for mount in plan.mounts(name, service, &image) {
            let written = match mount.kind {
                MountKind::Project | MountKind::Tmpfs | MountKind::TimeZone => continue,
                _ if mount.read_only || !renewed.contains(name) => None,
                _ => layers::replaced_files(plan, name, &mount.target)?,
            };
            if mount.kind == MountKind::Shared {
                if let Some(written) = written {
                    fill_shared(&shared_path(&mount.source)?, &written)
                        .cannot(format_args!("fill the volume `{}`", mount.source))?;
                }
                continue;
            }
            let is_folder_of_project = mount.kind == MountKind::Folder;
            let written =
                written.filter(|_| !is_folder_of_project || !has_files(values, &mount.source));
            let is_written = written.is_some();
            let original =
                written.or_else(|| image.resolve(&mount.target).filter(|_| !is_folder_of_project));
            let may_refill = renewed.contains(name) && original.as_deref().is_some_and(has_entries);
            let path = path_of(&mount.source)?;
            if path.exists() && !(may_refill && is_empty_folder(&path)) {
                continue;
            } else if is_hashed_copy(&mount.source) {
                return Err(format!(
                    "the files for `{}` of `{name}` are missing: edit one in the project, and apply it",
                    mount.target
                ));
            }
            let owner = image.owner(service).cannot(format_args!("start `{name}`"))?;
            let new = Content { original, is_written, is_folder_of_project, owner };
            if missing.get(&mount.source).is_none_or(|first| first.rank() < new.rank()) {
                missing.insert(mount.source, new);
            }
        }
    }
    for (source, content) in &missing {
        // An outer volume may have brought it.
        let path = path_of(source)?;
        if !path.exists() || content.has_entries() && is_empty_folder(&path) {
            create(&path, source, content, values)
                .cannot(format_args!("create the volume `{source}`"))?;
        }
    }
    Ok(())
}

/// Copies the content of a directory into a shared volume, if that is empty.
fn fill_shared(volume: &Path, original: &Path) -> io::Result<()> {
    let new = volume.join(UNFINISHED);
    remove(&new).map_err(io::Error::other)?;
    if !is_empty_folder(volume) || !original.is_dir() {
        return Ok(());
    }
    in_parent(&new, || {
        copy(original, &new, &mut BTreeMap::new())?;
        rustix::fs::syncfs(File::open(volume)?)?;
        for entry in fs::read_dir(&new)?.collect::<io::Result<Vec<_>>>()? {
            fs::rename(entry.path(), volume.join(entry.file_name()))?;
        }
        fs::remove_dir(&new)
    })?;
    File::open(volume)?.sync_all()
}

fn has_entries(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut all| all.next().is_some())
}

pub(super) fn is_empty_folder(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut all| all.next().is_none())
}

/// Runs work in the directory of a path, which is open to all users meanwhile. Creates the directory if it is missing.
pub(super) fn in_parent<T>(path: &Path, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let parent = path.parent().unwrap_or(path);
    let existing = parent.ancestors().find_map(|it| fs::metadata(it).ok());
    as_owner(existing.map_or(ROOT, |it| (it.uid(), it.gid())), || fs::create_dir_all(parent))?;
    let about = fs::metadata(parent)?;
    let chmod = |mode| as_owner((about.uid(), about.gid()), || set_mode(parent, mode));
    chmod(about.mode() | 0o777)?;
    let result = work();
    chmod(about.mode())?;
    result
}

/// Replaces a file in one step. It can also replace the empty directory that a forgotten file has become.
pub(super) fn replace_file(path: &Path, content: &[u8], mode: u32, owner: Owner) -> io::Result<()> {
    let new = path.with_file_name(UNFINISHED);
    in_parent(path, || {
        remove(&new).map_err(io::Error::other)?;
        as_owner(owner, || {
            let mut file = File::create_new(&new)?;
            file.write_all(content)?;
            set_mode(&new, mode & 0o777)?;
            file.sync_all()
        })?;
        if is_empty_folder(path) {
            fs::remove_dir(path)?;
        }
        fs::rename(&new, path)
    })
}

pub(super) fn create_folder(path: &Path, owner: Owner) -> io::Result<()> {
    in_parent(path, || as_owner(owner, || fs::create_dir(path)))
}

pub(super) fn owner_of(path: &Path) -> io::Result<Owner> {
    fs::metadata(path).map(|it| (it.uid(), it.gid()))
}

pub(super) fn has_mode(path: &Path, mode: u32) -> bool {
    fs::metadata(path).is_ok_and(|it| it.mode() & 0o777 == mode & 0o777)
}

pub(super) fn decode(file: &ProjectFile) -> io::Result<Vec<u8>> {
    let content = base64::engine::general_purpose::STANDARD.decode(&file.base64);
    content.map_err(|_| io::Error::other("a file of the secret is not Base64"))
}

fn create(path: &Path, source: &str, content: &Content, values: &PrivateValues) -> io::Result<()> {
    let (parent, new) = (path.parent().unwrap_or(path), path.with_file_name(UNFINISHED));
    remove(&new).map_err(io::Error::other)?;
    in_parent(path, || match &content.original {
        Some(original) => copy(original, &new, &mut BTreeMap::new()),
        None if content.is_folder_of_project && has_files(values, source) => {
            write_files(values, source, &new, content.owner)
        }
        None => as_owner(content.owner, || fs::create_dir(&new)),
    })?;
    let parent = File::open(parent)?;
    if content.has_entries() || content.is_folder_of_project || new.is_file() {
        rustix::fs::syncfs(&parent)?;
    }
    fs::rename(&new, path)?;
    parent.sync_all()
}

/// Runs work whose new files belong to `owner`. On zfs-fuse, the root of a grain can neither change an owner nor write
/// to the folders of other users. So files are created by their owner, in folders that are open to all at that time.
pub(super) fn as_owner<T>(
    (user, group): Owner,
    work: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let before = capabilities(None)?;
    let switch = |(user, group): Owner| {
        setfsgid(Gid::from_raw(group));
        setfsuid(Uid::from_raw(user));
        set_capabilities(None, before)
    };
    switch((user, group))?;
    // These calls return the previous id, and no error.
    let is_switched = setfsuid(Uid::from_raw(user)).as_raw() == user
        && setfsgid(Gid::from_raw(group)).as_raw() == group;
    let result = if is_switched {
        work()
    } else {
        let why = format!("the grain lacks the ids {user}:{group}: raise `resources.ids`");
        Err(io::Error::other(why))
    };
    switch(ROOT)?;
    result
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode & 0o7777))
}

/// Copies folders, files and links with their owners, modes, times and file capabilities. Follows no link. `linked` has
/// the copies of the files with hard links, by their device and inode.
pub(super) fn copy(
    from: &Path,
    to: &Path,
    linked: &mut BTreeMap<(u64, u64), PathBuf>,
) -> io::Result<()> {
    let about = fs::symlink_metadata(from)?;
    let (owner, inode) = ((about.uid(), about.gid()), (about.dev(), about.ino()));
    let finish = |file: File| {
        file.set_times(FileTimes::new().set_modified(about.modified()?))?;
        file.set_permissions(about.permissions())
    };
    if about.is_dir() {
        as_owner(owner, || fs::create_dir(to).and_then(|()| set_mode(to, 0o777)))?;
        let names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name()));
        for name in names.collect::<io::Result<Vec<_>>>()? {
            copy(&from.join(&name), &to.join(&name), linked)?;
        }
        as_owner(owner, || finish(File::open(to)?))
    } else if about.is_symlink() {
        let target = fs::read_link(from)?;
        as_owner(owner, || symlink(target, to))
    } else if let Some(first) = linked.get(&inode) {
        as_owner(owner, || fs::hard_link(first, to))
    } else if about.is_file() {
        linked.extend((about.nlink() > 1).then(|| (inode, to.to_owned())));
        let mut original = File::open(from)?;
        as_owner(owner, || {
            let mut file = File::create_new(to)?;
            io::copy(&mut original, &mut file)?;
            let mut value = [0; 32];
            if let Ok(length) = rustix::fs::fgetxattr(&original, CAPABILITIES, &mut value[..]) {
                let value = value.get(..length).unwrap_or_default();
                // zfs-fuse has no extended attributes.
                let _ = rustix::fs::fsetxattr(&file, CAPABILITIES, value, XattrFlags::empty());
            }
            finish(file)
        })
    } else {
        Ok(())
    }
}

/// Returns whether the secret has a file or a directory with this path, or below it.
pub(super) fn has_files(values: &PrivateValues, source: &str) -> bool {
    values.files.keys().chain(&values.directories).any(|name| Path::new(name).starts_with(source))
}

/// Writes a file, and creates the directories above it. All of them belong to `owner`.
pub(super) fn write_file(path: &Path, content: &[u8], mode: u32, owner: Owner) -> io::Result<()> {
    as_owner(owner, || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(path, content)?;
        set_mode(path, mode)
    })
}

/// Writes the file `source` of the secret to `to`, or the files below `source` into the new folder `to`.
pub(super) fn write_files(
    values: &PrivateValues,
    source: &str,
    to: &Path,
    owner: Owner,
) -> io::Result<()> {
    for name in values.directories.iter().filter(|name| is_volume_path(name)) {
        let Ok(rest) = Path::new(name).strip_prefix(source) else { continue };
        as_owner(owner, || fs::create_dir_all(to.join(rest)))?;
    }
    for (name, file) in values.files.iter().filter(|(name, _)| is_volume_path(name)) {
        let Ok(rest) = Path::new(name).strip_prefix(source) else { continue };
        let path = if name == source { to.to_owned() } else { to.join(rest) };
        write_file(&path, &decode(file)?, file.mode & 0o777, owner)?;
    }
    Ok(())
}
