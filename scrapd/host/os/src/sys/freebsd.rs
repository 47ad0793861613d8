//! The interface of [`super`] on FreeBSD 14 and later.

pub mod clock;
pub mod files;
pub mod machine;
pub mod process;
pub mod scheduler;
pub(crate) mod sysctl;
pub mod xattr;

use rustix::io::{Errno, Result};

/// Default paths, as in hier(7).
pub mod paths {
    /// The configuration of the daemon.
    pub const CONFIG: &str = "/usr/local/etc/scrap/scrapd.toml";
    /// The `data_dir` of a new configuration.
    pub const DATA_DIR: &str = "/var/db/scrap";
    /// The files that contain ZFS pools.
    pub const POOL_FILES: &str = "/var/db/scrap-pools";
    /// The `run_dir` of a new configuration.
    pub const RUN_DIR: &str = "/var/run/scrap";
    /// The settings for fencing.
    pub const FENCE_SETTINGS: &str = "/usr/local/etc/scrap/fence";
    /// The fence agents.
    pub const FENCE_AGENTS: &str = "/usr/local/sbin";
    /// The devices of disks.
    pub const DISKS: &str = "/dev";
    /// Directories that can be in a memory file system, in the order of preference. A default installation has no
    /// tmpfs, so the rc.d script of the daemon mounts the first one.
    pub const MEMORY: [&str; 2] = ["/var/run/scrap-memory", "/tmp"];
}

/// Commands that hints name.
pub mod advice {
    /// Lists the network interfaces with their addresses.
    pub const LIST_INTERFACES: &str = "ifconfig";
    /// Lists the ports on which programs listen.
    pub const LIST_PORTS: &str = "sockstat -l";
    /// Shows the file system of a path that follows as an argument.
    pub const SHOW_MOUNT: &str = "df -T";
    /// Starts the daemon, as a part of a sentence.
    pub const START_COMMAND: &str =
        "`service scrapd enable && service scrapd start`, or in the foreground with `scrapd run`";
    /// Installs the programs that backups need.
    pub const INSTALL_RESTIC: &str = "pkg install restic";
    /// Makes ZFS available, as a sentence.
    pub const ENABLE_ZFS: &str = "On FreeBSD: `sysrc zfs_enable=YES; service zfs start`";
}

/// Converts the result of a C function that returns -1 and sets `errno` if it fails.
fn checked(result: impl TryInto<usize>) -> Result<usize> {
    result.try_into().map_err(|_| Errno::from_raw_os_error(nix::errno::Errno::last_raw()))
}

#[expect(unsafe_code, reason = "rustix has this call only for Linux")]
pub(super) fn getrandom(buffer: &mut [u8]) -> Result<usize> {
    // SAFETY: the kernel writes at most `buffer.len()` bytes.
    checked(unsafe { libc::getrandom(buffer.as_mut_ptr().cast(), buffer.len(), 0) })
}
