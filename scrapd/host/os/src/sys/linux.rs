//! The interface of [`super`] on Linux.

pub mod clock;
pub mod files;
pub mod machine;
pub mod process;
pub mod scheduler;
pub mod xattr;

use rustix::rand::GetRandomFlags;

/// Default paths.
pub mod paths {
    /// The configuration of the daemon.
    pub const CONFIG: &str = "/etc/scrap/scrapd.toml";
    /// The `data_dir` of a new configuration.
    pub const DATA_DIR: &str = "/var/lib/scrap";
    /// The files that contain ZFS pools.
    pub const POOL_FILES: &str = "/var/lib/scrap-pools";
    /// The `run_dir` of a new configuration.
    pub const RUN_DIR: &str = "/run/scrap";
    /// The settings for fencing.
    pub const FENCE_SETTINGS: &str = "/etc/scrap/fence";
    /// The fence agents.
    pub const FENCE_AGENTS: &str = "/usr/sbin";
    /// The devices of disks.
    pub const DISKS: &str = "/dev/disk/by-id";
    /// Directories that can be in a memory file system, in the order of preference.
    pub const MEMORY: [&str; 2] = ["/run", "/dev/shm"];
}

/// Commands that hints name.
pub mod advice {
    /// Lists the network interfaces with their addresses.
    pub const LIST_INTERFACES: &str = "ip address";
    /// Lists the ports on which programs listen.
    pub const LIST_PORTS: &str = "ss -ltunp";
    /// Shows the file system of a path that follows as an argument.
    pub const SHOW_MOUNT: &str = "findmnt -T";
    /// Starts the daemon, as a part of a sentence.
    pub const START_COMMAND: &str =
        "`service scrapd start`, or in the foreground with `scrapd run`";
    /// Installs the programs that backups need.
    pub const INSTALL_RESTIC: &str = "apt install restic openssh-client";
    /// Makes ZFS available, as a sentence.
    pub const ENABLE_ZFS: &str = "On Debian, with the component `contrib`: `apt install linux-headers-generic zfs-dkms zfsutils-linux`. For the kernels of Proxmox VE, Armbian, a Raspberry Pi or the backports, run install.sh again instead. If it is installed, `modprobe zfs` prints why it does not load: docs/install.md#openzfs";
}

pub(super) fn getrandom(buffer: &mut [u8]) -> rustix::io::Result<usize> {
    rustix::rand::getrandom(buffer, GetRandomFlags::empty())
}
