//! Prepares the shared files, the scratch space and the devices of a container in a memory file system of the node, from which LXC binds
//! them. The kernel locks the options of these mounts for the container, so its root cannot make one writable.
//!
//! **Invariant:** only the root of the node and that of the grain can enter the folder, and it is removed when the
//! grain has stopped. So it keeps no volume in use.
//!
//! **Never:** read or change the files of a volume. A start does not depend on their number.

use std::ffi::{CString, OsStr};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, StatVfsMountFlags, statvfs};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount,
    mount_bind, mount_change, move_mount, open_tree, unmount,
};
use scrap_host_os::files::ignore_not_found;
use scrap_host_os::ids::IdRange;
use scrap_schema::api::LayerUsage;

use self::owners::Access;
use crate::keepers::io_cause;
use crate::{CauseResult, Device, IMAGE_FOLDER, Mount, RuntimeCause, SharedOwners, System};

mod devices;
pub(super) mod owners;
mod scratch;

const TREE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE
    .union(OpenTreeFlags::OPEN_TREE_CLOEXEC)
    .union(OpenTreeFlags::AT_RECURSIVE);

/// The folder of one container.
#[derive(Debug, Clone)]
pub(super) struct Stage(pub(super) PathBuf);

impl Stage {
    /// Returns the folder with the device files.
    pub(super) fn devices(&self) -> PathBuf {
        self.0.join("dev")
    }

    /// Prepares what a container needs, and replaces the sources of its shared mounts by the prepared ones. `root` is
    /// its root file system.
    pub(super) fn create(&self, system: &mut System, root: &mut Mount) -> CauseResult<()> {
        let failed = |error| io_cause(format!("cannot prepare {}", self.0.display()), error);
        self.remove().map_err(failed)?;
        if system.devices.is_empty() && !system.mounts.iter().chain([&*root]).any(Mount::is_staged)
        {
            return Ok(());
        }
        self.mount_folder(system.ids).map_err(failed)?;
        self.set_devices(&system.devices)
            .map_err(|error| io_cause("cannot create its devices", error))?;
        let images: Vec<_> = system.mounts.extract_if(.., |it| image_name(it).is_some()).collect();
        for (number, mount) in system.mounts.iter_mut().chain([root]).enumerate() {
            if let Some(owners) = mount.shared {
                let path = self.0.join(number.to_string());
                attach(mount, owners, system.ids, &path)?;
                mount.source = path;
            } else if let Some(size) = mount.scratch {
                scratch::mount(&mount.source, size, system.ids.base, &self.scratch())
                    .map_err(|error| io_cause(format!("cannot mount {}", mount.target), error))?;
                mount.source = self.scratch();
            }
        }
        if let Some(first) = images.first() {
            create_shared_folder(&self.images()).map_err(failed)?;
            self.set_images(&images, system.ids)?;
            system.mounts.push(Mount {
                shared: first.shared,
                ..Mount::read_only(self.images(), IMAGE_FOLDER)
            });
        }
        Ok(())
    }

    fn images(&self) -> PathBuf {
        self.0.join("images")
    }

    /// Makes these the only mounts in [`IMAGE_FOLDER`]. A name must always stand for the same files.
    pub(super) fn set_images(&self, wanted: &[Mount], ids: IdRange) -> CauseResult<()> {
        let failed = |error| io_cause(format!("cannot change {}", self.images().display()), error);
        for entry in fs::read_dir(self.images()).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if !wanted.iter().filter_map(image_name).any(|name| path.ends_with(name)) {
                unmount_and_remove(&path).map_err(failed)?;
            }
        }
        for mount in wanted {
            let path = image_name(mount).map(|name| self.images().join(name));
            if let Some((path, owners)) = path.filter(|it| !it.exists()).zip(mount.shared) {
                attach(mount, owners, ids, &path)?;
            }
        }
        Ok(())
    }

    fn scratch(&self) -> PathBuf {
        self.0.join("scratch")
    }

    pub(super) fn scratch_usage(&self) -> Option<LayerUsage> {
        scratch::usage(&self.scratch())
    }

    fn mount_folder(&self, ids: IdRange) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        let options = CString::new(format!("mode=710,gid={},size=1m", ids.base))?;
        mount("scrap", &self.0, "tmpfs", MountFlags::NOSUID | MountFlags::NOEXEC, &*options)?;
        mount_change(&self.0, MountPropagationFlags::PRIVATE)?;
        create_shared_folder(&self.devices())
    }

    /// Makes these the only device files. Does nothing if the container was started without this folder.
    pub(super) fn set_devices(&self, wanted: &[Device]) -> io::Result<()> {
        match fs::metadata(&self.0) {
            Ok(folder) if self.devices().is_dir() => {
                devices::set(&self.devices(), wanted, folder.gid())
            }
            Ok(_) => Ok(()),
            Err(error) => ignore_not_found(Err(error)),
        }
    }

    /// Removes all mounts. Without the folder, they also disappear from the namespaces that have copied them.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.set_devices(&[])?;
        unmount_and_remove(&self.0)
    }
}

/// Creates a folder whose later mounts also appear in the container.
fn create_shared_folder(path: &Path) -> io::Result<()> {
    devices::create_folder(path)?;
    mount_bind(path, path)?;
    Ok(mount_change(path, MountPropagationFlags::SHARED)?)
}

fn unmount_and_remove(path: &Path) -> io::Result<()> {
    match unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Ok(()) | Err(Errno::INVAL | Errno::NOENT) => ignore_not_found(fs::remove_dir(path)),
        Err(error) => Err(error.into()),
    }
}

/// Returns the name of a shared mount in [`IMAGE_FOLDER`].
fn image_name(mount: &Mount) -> Option<&OsStr> {
    let target = Path::new(&mount.target);
    target
        .file_name()
        .filter(|_| mount.shared.is_some() && target.parent() == Some(IMAGE_FOLDER.as_ref()))
}

/// Mounts shared files at `path`, with all file systems below them.
fn attach(shared: &Mount, owners: SharedOwners, ids: IdRange, path: &Path) -> CauseResult<()> {
    let failed = |error: io::Error| io_cause(format!("cannot mount {}", shared.target), error);
    let tree =
        fs::File::from(open_tree(CWD, &shared.source, TREE).map_err(|it| failed(it.into()))?);
    let top = tree.metadata().map_err(failed)?;
    let (user, group) = ((top.uid(), owners.user), (top.gid(), owners.group));
    let needs_map = owners.root != ids.base;
    let users = needs_map
        .then(|| owners::namespace(ids, owners.root, user, group))
        .transpose()
        .map_err(failed)?;
    let access = match shared.is_writable {
        true if shared.target == "/" => {
            owners::clear_nodev(&tree).map_err(failed)?;
            Access::System
        }
        true => Access::Write,
        false => Access::Read,
    };
    match owners::restrict(&tree, access, users.as_ref()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput && owners.is_required => {
            return Err(RuntimeCause::NotReady {
                what: format!("the file system of {} cannot map the owners of its files", shared.target),
                hint: "use OpenZFS 2.2 or later, ext4, XFS or Btrfs; or mount it read-only, without `user`".to_owned(),
            });
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => owners::restrict(&tree, access, None),
        mapped => mapped,
    }
    .map_err(failed)?;
    fs::create_dir(path).map_err(failed)?;
    move_mount(&tree, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .map_err(|it| failed(it.into()))
}

/// Returns whether a root file system has `nodev`, and the kernel can remove it from a staged mount (Linux 5.12).
pub(super) fn can_clear_nodev(root: &Path) -> bool {
    statvfs(root).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::NODEV))
        && open_tree(CWD, root, TREE).is_ok_and(|tree| owners::clear_nodev(&tree.into()).is_ok())
}

/// See [`crate::forbid_setuid`].
pub(crate) fn forbid_setuid(folder: &Path) -> io::Result<()> {
    if statvfs(folder)?.f_flag.contains(StatVfsMountFlags::NOSUID) {
        return Ok(());
    }
    match owners::forbid_setuid(&fs::File::open(folder)?) {
        // The folder is not the top of a mount. Its own mount leaves the rest of the file system as it is.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            let tree = fs::File::from(open_tree(CWD, folder, TREE)?);
            owners::forbid_setuid(&tree)?;
            let flags =
                MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
            Ok(move_mount(&tree, "", CWD, folder, flags)?)
        }
        result => result,
    }
}

/// See [`crate::can_map_owners`].
pub(crate) fn can_map_owners(folder: &Path) -> io::Result<bool> {
    let name = rustix::system::uname();
    let mut version =
        name.release().to_str().unwrap_or_default().split(['.', '-']).map(str::parse::<u32>);
    let has_overlays = matches!((version.next(), version.next()), (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= (5, 19));
    if !has_overlays {
        return Ok(false);
    }
    // A node that is a container itself can lack the ids, or the right to map them.
    let mapped = owners::namespace(IdRange::SHARED, 0, (0, None), (0, None)).and_then(|users| {
        owners::restrict(&open_tree(CWD, folder, TREE)?.into(), Access::Read, Some(&users))
    });
    mapped.map(|()| true).or_else(|error| match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::PermissionDenied => Ok(false),
        _ => Err(error),
    })
}
