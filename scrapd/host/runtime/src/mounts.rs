//! The directories and devices of the node that a container or a jail gets.
//!
//! **Invariant:** no mount lies in another one, so a grain cannot influence a mount point through a shared directory.
//!
//! **Never:** follow a link of the grain to create a mount point.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use scrap_schema::unit::Bytes;

use crate::{CauseResult, RuntimeCause, System};

/// A directory of the node that is visible in a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// Path on the node.
    pub source: PathBuf,
    /// Absolute path in the grain.
    pub target: String,
    /// Whether the grain can change the files.
    pub is_writable: bool,
    /// Set for files that do not belong to the grain. A container gets them with its own ids, if their file system can.
    pub shared: Option<SharedOwners>,
    /// Set for scratch space. A container gets a file system of at most this size, which is stored in `source`. Its
    /// files survive a restart, and are lost if the file system is damaged.
    pub scratch: Option<Bytes>,
}

impl Mount {
    /// Returns a mount whose files the grain cannot change.
    pub fn read_only(source: impl Into<PathBuf>, target: &str) -> Self {
        let (source, target) = (source.into(), target.to_owned());
        Self { source, target, is_writable: false, shared: None, scratch: None }
    }

    /// Returns whether the node mounts it first, with options that a container cannot change.
    #[must_use]
    pub fn is_staged(&self) -> bool {
        self.shared.is_some() || self.scratch.is_some()
    }
}

/// The owners of shared files in a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SharedOwners {
    /// Whether the start fails if the file system cannot map owners. If false, the files appear with id 65534.
    pub is_required: bool,
    /// The id that the owner of the top folder has in the container. All other users keep their numbers.
    pub user: Option<u32>,
    /// The same for its group.
    pub group: Option<u32>,
    /// The id on the disk that is root in the container.
    pub root: u32,
}

/// Returns whether containers can get the files of a directory with their own ids, also as a layer of an overlay. The
/// files have the ids of [`scrap_host_os::ids::IdRange::SHARED`].
///
/// # Errors
/// Returns an error if the test fails for another reason, such as a lack of memory.
pub fn can_map_owners(folder: &Path) -> io::Result<bool> {
    cfg_select! {
        target_os = "linux" => crate::lxc::can_map_owners(folder),
        _ => {
            let _ = folder;
            Ok(false)
        }
    }
}

/// Mounts a directory of the node with `nosuid`, unless it has this option. A container that writes to it can create
/// setuid programs of any user of the node.
///
/// # Errors
/// Returns an error if the mount cannot be changed.
pub fn forbid_setuid(folder: &Path) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => crate::lxc::forbid_setuid(folder),
        _ => {
            let _ = folder;
            Ok(())
        }
    }
}

/// The folder of a container in which shared mounts can be added and removed while it runs.
pub const IMAGE_FOLDER: &str = "/run/images";

/// The folder of a container with the devices of [`System::devices`]. Links in `/dev` lead to it.
pub const DEVICE_FOLDER: &str = "/dev/.node";

/// A character device in a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// Path below `/dev`, such as `net/tun`. A jail has its devices at their paths on the node.
    pub name: String,
    /// Path on the node. `None`: it is not there now, but can appear at this path or below it while the grain runs.
    pub source: Option<PathBuf>,
}

/// Returns the targets of the links in `/dev` that lead to these devices.
#[must_use]
pub fn device_links(devices: &[Device]) -> BTreeSet<String> {
    let tops = devices.iter().filter_map(|device| device.name.split('/').next());
    tops.map(|top| format!("{DEVICE_FOLDER}/{top}")).collect()
}

/// Returns whether LXC and the programs of FreeBSD read a relative path as this program does.
fn is_plain(path: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || "._-+@:".contains(letter);
    path.split('/').all(|name| !matches!(name, "" | "." | "..") && name.chars().all(is_letter))
}

fn refuse(path: &str, why: &str) -> RuntimeCause {
    RuntimeCause::NotReady {
        what: format!("the path {path:?} {why}"),
        hint: "choose another path".to_owned(),
    }
}

/// Checks the paths in the grain of all mounts and devices.
pub(crate) fn check(system: &System) -> CauseResult<()> {
    let mut taken = vec!["/dev", "/proc", "/sys"];
    for Mount { target, .. } in &system.mounts {
        if !target.strip_prefix('/').is_some_and(is_plain) {
            let why = "must be absolute, with only ASCII letters, digits and ./_-+@:";
            return Err(refuse(target, why));
        }
        let overlaps = |other: &&&str| {
            Path::new(target).starts_with(other) || Path::new(other).starts_with(target)
        };
        if let Some(other) = taken.iter().find(overlaps).or((target == "/run").then_some(&"/run")) {
            return Err(refuse(target, &format!("overlaps the mount {other}")));
        }
        taken.push(target);
    }
    check_devices(&system.devices)
}

/// Checks the paths of devices.
pub(crate) fn check_devices(devices: &[Device]) -> CauseResult<()> {
    match devices.iter().find(|device| !is_plain(&device.name)) {
        Some(device) => Err(refuse(&device.name, "is not a path below /dev")),
        None => Ok(()),
    }
}

/// Creates a folder in the root file system, owned by the user and group `owner`. Rejects links, with which a grain
/// could have something mounted on the host. The grain must have no processes, which could replace a folder afterwards.
pub(crate) fn create_mountpoint(root: &Path, inside: &str, owner: u32) -> io::Result<()> {
    let mut path = root.to_owned();
    for name in inside.split('/').filter(|name| !name.is_empty()) {
        path.push(name);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => (),
            Ok(_) => {
                let path = path.display();
                return Err(io::Error::other(format!("{path} is not a folder; remove it")));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir(&path)?;
                std::os::unix::fs::lchown(&path, Some(owner), Some(owner))?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use scrap_host_os::ids::IdRange;

    use super::*;

    fn system(targets: &[&str], devices: &[&str]) -> System {
        let device = |name: &&str| Device { name: (*name).to_owned(), source: None };
        System {
            hostname: "web".to_owned(),
            ids: IdRange::UNMAPPED,
            pids: 0,
            interface: None,
            mounts: targets.iter().map(|target| Mount::read_only("/tank", target)).collect(),
            devices: devices.iter().map(device).collect(),
        }
    }

    #[test]
    fn unsafe_paths_are_rejected() {
        check(&system(&["/run/secrets", "/srv/a", "/srv/ab"], &["net/tun"])).unwrap();
        for target in ["/", "srv", "/a/../..", "/a b", "/a\n", "/a/", "/run", "/dev/a", "/proc"] {
            check(&system(&[target], &[])).expect_err(target);
        }
        for targets in [["/a", "/a"], ["/a", "/a/b"], ["/a/b", "/a"]] {
            check(&system(&targets, &[])).unwrap_err();
        }
        for device in ["", "/dev/null", "../etc/shadow", "tty*"] {
            check(&system(&[], &[device])).expect_err(device);
        }
    }
}
