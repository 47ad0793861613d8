//! Detects what the machine offers for containers: programs, cgroup controllers and lxcfs.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use scrap_host_os::cgroups::Hierarchy;

mod subordinate_ids;

pub(super) use subordinate_ids::check_ids;

/// Folder in which lxcfs is mounted.
pub(super) const LXCFS: &str = "/var/lib/lxcfs";

/// Limits of inotify, and the least values for many containers. The kernel charges the use of all containers to root. A
/// system with systemd needs a dozen instances, and the default is 128. Programs that synchronise files need one watch
/// for each folder, and machines with little memory allow only 8192. The memory of a watch counts for its container.
const INOTIFY_LIMITS: [(&str, u64); 2] =
    [("max_user_instances", 8192), ("max_user_watches", 524_288)];

/// Cgroup controllers for the limits that every container has.
const CONTROLLERS: [&str; 3] = ["memory", "cpu", "pids"];

/// Features of the machine, read when the runtime was opened.
#[derive(Debug, Clone, Default)]
pub(super) struct HostFeatures {
    controllers: BTreeMap<String, bool>,
    /// AppArmor profile for containers. `None` if they are not confined by AppArmor.
    profile: Option<&'static str>,
    swap: bool,
}

impl HostFeatures {
    /// Reads the features of this machine. `profile` is the loaded AppArmor profile.
    pub(super) fn detect(hierarchies: &[Hierarchy], profile: Option<&'static str>) -> Self {
        let mut controllers = BTreeMap::new();
        for hierarchy in hierarchies {
            let names = hierarchy.controllers.iter();
            controllers.extend(names.map(|name| (name.clone(), hierarchy.unified)));
        }
        let swap = fs::read_to_string("/proc/swaps").unwrap_or_default().lines().count() > 1;
        let memory = hierarchies.iter().find(|one| one.controllers.contains("memory"));
        let counts = memory.is_some_and(|memory| {
            memory.unified || memory.mount.join("memory.memsw.limit_in_bytes").exists()
        });
        Self { controllers, profile, swap: swap && counts }
    }

    /// Returns whether a controller is in the hierarchy of cgroup v2, or in one of v1. `None`: it is missing.
    pub(super) fn is_unified(&self, controller: &str) -> Option<bool> {
        self.controllers.get(controller).copied()
    }

    /// Returns which of the controllers that every container needs are missing, and how to get them, or `None`.
    pub(super) fn missing_controllers(&self) -> Option<String> {
        let mut missing = CONTROLLERS.to_vec();
        missing.retain(|name| !self.controllers.contains_key(*name));
        let hint = match *missing.first()? {
            "memory" => {
                "add `cgroup_enable=memory` to the kernel command line, on a Raspberry Pi to the existing line in `cmdline.txt`, and reboot"
            }
            _ => "use another kernel",
        };
        Some(format!("the kernel has no cgroup controller for {} ({hint})", missing.join(", ")))
    }

    /// Returns true if the machine has swap and can limit it.
    pub(super) fn limits_swap(&self) -> bool {
        self.swap
    }

    pub(super) fn apparmor(&self) -> &'static str {
        self.profile.unwrap_or("unconfined")
    }

    #[cfg(test)]
    pub(super) fn with(unified: bool) -> Self {
        let names = ["memory", "pids", "cpu", "cpuset", "devices"];
        let controllers = names.map(|name| (name.to_owned(), unified)).into();
        Self { controllers, profile: Some("lxc-container-scrap"), swap: true }
    }
}

/// Returns whether lxcfs runs. Reads only the list of mounts, because an lxcfs that hangs would block the caller.
pub(super) fn has_lxcfs() -> bool {
    lists_lxcfs(&fs::read_to_string("/proc/self/mounts").unwrap_or_default())
}

/// Returns whether a list of mounts contains lxcfs.
fn lists_lxcfs(mounts: &str) -> bool {
    mounts.lines().any(|line| {
        let mut words = line.split(' ').skip(1);
        words.next() == Some(LXCFS) && words.next() == Some("fuse.lxcfs")
    })
}

/// Raises the limits of inotify that are too low for many containers. Logs a warning if this fails.
pub(super) fn raise_inotify_limits() {
    for (name, min) in INOTIFY_LIMITS {
        if let Err(error) = raise_limit(&Path::new("/proc/sys/fs/inotify").join(name), min) {
            tracing::warn!(
                %error,
                "cannot raise `fs.inotify.{name}`; services in containers may report too many open files or no space left"
            );
        }
    }
}

/// Raises a limit of the kernel to at least `min`.
fn raise_limit(path: &Path, min: u64) -> io::Result<()> {
    let present = fs::read_to_string(path)?;
    let present: u64 = present.trim().parse().map_err(io::Error::other)?;
    if present < min { fs::write(path, min.to_string()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_controllers_are_named_with_a_hint() {
        for (controllers, expected) in [
            ("memory pids cpu io", None),
            ("pids cpu", Some("for memory (add `cgroup_enable=memory`")),
            ("memory cpu", Some("for pids (use another kernel")),
            ("", Some("for memory, cpu, pids (add `cgroup_enable=memory`")),
        ] {
            let names = controllers.split_whitespace();
            let controllers = names.map(|name| (name.to_owned(), true)).collect();
            let machine = HostFeatures { controllers, ..HostFeatures::default() };
            let why = machine.missing_controllers();
            assert_eq!(why.is_some(), expected.is_some(), "{why:?}");
            assert!(why.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }

    #[test]
    fn limits_are_raised_and_never_lowered() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("limit");
        for (present, expected) in [("128\n", "8192"), ("8192\n", "8192\n"), ("9000\n", "9000\n")] {
            fs::write(&path, present).unwrap();
            raise_limit(&path, 8192).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
        fs::write(&path, "many").unwrap();
        assert!(raise_limit(&path, 8192).is_err());
    }

    #[test]
    fn lxcfs_is_found_only_at_its_own_folder() {
        for (mounts, found) in [
            ("proc /proc proc rw 0 0\nlxcfs /var/lib/lxcfs fuse.lxcfs rw,nosuid 0 0\n", true),
            ("lxcfs /mnt/lxcfs fuse.lxcfs rw 0 0\n", false),
            ("tank/lxcfs /var/lib/lxcfs zfs rw 0 0\n", false),
            ("", false),
        ] {
            assert_eq!(lists_lxcfs(mounts), found, "{mounts}");
        }
    }
}
