//! Detects what the installed tools can do, once. Every feature that may be missing has a fallback.

use std::fmt;

use super::command::ZfsCommand;
use crate::datasets::Cause;

/// Features of the tools. OpenZFS has all of them since 0.8. zfs-fuse has none, and none are used if the version is
/// unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capabilities {
    /// `receive -s`, `receive -A` and `send -t`. Fallback: an interrupted stream starts again.
    pub(super) resume: bool,
    /// `receive -o`. Fallback: properties are set after a receive, before the dataset appears.
    pub(super) receive_properties: bool,
    /// The property `written@<snapshot>`. Fallback: a temporary snapshot, and the length of its increment.
    pub(super) written: bool,
    /// `send -L -c`. Fallback: a plain stream. `-e` is not used, because encrypted datasets cannot receive embedded
    /// blocks.
    pub(super) compressed: bool,
    /// `send -nvP`. Fallback: the stream is generated and counted.
    pub(super) estimate: bool,
    /// Several properties with one `set`, and several snapshots with one `snapshot` or `destroy`. Fallback: one after
    /// the other.
    pub(super) batches: bool,
    /// `zfs get all` that includes everything needed of snapshots. Fallback: one more command.
    pub(super) snapshots_in_get_all: bool,
    /// `zfs bookmark`, and increments that begin at a bookmark. Fallback: if a held snapshot was destroyed, the next
    /// stream begins at an older one, or is a full stream.
    pub(super) bookmarks: bool,
    /// `zfs diff`. Fallback: a walk through both trees.
    pub(super) diff: bool,
    /// `zpool get -Hp` and `zpool sync`. Fallback: `zpool list`, and a snapshot where a sync is needed.
    pub(super) pool: bool,
    /// Properties that only OpenZFS has (`xattr=sa`, `acltype`, `compression=lz4`). Fallback: the defaults.
    pub(super) modern_properties: bool,
    /// Encryption, and the property `keystatus`. Needs no fallback, because older versions encrypt nothing.
    pub(super) encryption: bool,
}

impl Capabilities {
    const ALL: Self = Self::new(true);
    /// Features that every version has.
    pub(super) const PLAIN: Self = Self::new(false);

    const fn new(all: bool) -> Self {
        Self {
            resume: all,
            receive_properties: all,
            written: all,
            compressed: all,
            estimate: all,
            batches: all,
            snapshots_in_get_all: all,
            bookmarks: all,
            diff: all,
            pool: all,
            modern_properties: all,
            encryption: all,
        }
    }

    /// Detects the features, and the version in the kernel. If the version cannot be read, logs a warning and uses none
    /// of the features. Returns an error if the kernel has no ZFS yet, because its features are still unknown.
    pub(super) async fn probe(tools: &ZfsCommand) -> Result<(Self, Option<KernelVersion>), Cause> {
        let (answer, kernel) = match tools.zfs(&["version"]).await {
            Ok(out) => (ZfsVersion::parse(&out), KernelVersion::parse(&out)),
            Err(Cause::Program { message, .. }) if !is_module_missing(&message) => {
                (ZfsVersion::from_error_message(&message), None)
            }
            Err(cause) => return Err(cause),
        };
        if let ZfsVersion::Unreadable(message) = &answer {
            tracing::warn!(
                message,
                "cannot read the version of the ZFS tools; using only features of the oldest versions, without \
                 resuming interrupted streams. `zfs version` must print a version such as `zfs-2.3.2-1`"
            );
        }
        Ok((answer.capabilities(), kernel))
    }
}

/// Returns whether an error message of `zfs` means that it cannot reach the kernel module.
fn is_module_missing(message: &str) -> bool {
    ["ZFS modules", "initialize the libzfs library", "/dev/zfs"]
        .iter()
        .any(|it| message.contains(it))
}

/// Version of OpenZFS in the kernel, which can differ from that of the tools.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KernelVersion(u32, u32, u32);

impl KernelVersion {
    /// Parses the output of `zfs version`. Without the version of the kernel module, returns that of the tools.
    pub(super) fn parse(out: &str) -> Option<Self> {
        let numbers = |text: &str| {
            let mut parts = text.split(|c: char| !c.is_ascii_digit());
            let mut next = || parts.next()?.parse::<u32>().ok();
            Some(Self(next()?, next()?, next()?))
        };
        let find =
            |prefix: &str| out.lines().find_map(|line| numbers(line.trim().strip_prefix(prefix)?));
        find("zfs-kmod-").or_else(|| find("zfs-"))
    }

    /// Returns whether it supports idmapped mounts.
    pub(super) fn maps_owners(self) -> bool {
        self >= Self(2, 2, 0)
    }

    /// Returns whether sending from an encrypted dataset leaves a key mapping behind (openzfs/zfs#12014). Later streams
    /// can then fail with permanent errors until the machine restarts.
    pub(super) fn leaks_key_mappings(self) -> bool {
        // 2.2.99 is the development version of 2.3.
        let affected = [Self(2, 0, 0)..Self(2, 2, 8), Self(2, 2, 99)..Self(2, 3, 3)];
        affected.iter().any(|versions| versions.contains(&self))
    }
}

impl fmt::Display for KernelVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// Version that the tools report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ZfsVersion {
    /// OpenZFS, with the first two numbers of its version.
    OpenZfs(u32, u32),
    /// Tools that do not have the command `zfs version`.
    Old,
    /// Anything else, with the output.
    Unreadable(String),
}

/// Maximum length of unreadable output in messages.
const SHOWN_MAX: usize = 200;

impl ZfsVersion {
    /// Parses the output of `zfs version`: `zfs-`, numbers, and a suffix of the distribution.
    pub(super) fn parse(out: &str) -> Self {
        let version = out.lines().find_map(|line| {
            let mut parts = line.trim().strip_prefix("zfs-")?.split(|c: char| !c.is_ascii_digit());
            Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
        });
        match version {
            Some((major, minor)) => Self::OpenZfs(major, minor),
            None => Self::Unreadable(out.trim().chars().take(SHOWN_MAX).collect()),
        }
    }

    /// Interprets the error message of `zfs version`.
    fn from_error_message(message: &str) -> Self {
        if message.contains("unrecognized command") {
            Self::Old
        } else {
            Self::Unreadable(message.trim().chars().take(SHOWN_MAX).collect())
        }
    }

    fn capabilities(&self) -> Capabilities {
        match self {
            Self::OpenZfs(major, minor) if (*major, *minor) >= (0, 8) => Capabilities::ALL,
            Self::OpenZfs(..) | Self::Old | Self::Unreadable(_) => Capabilities::PLAIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of `zfs version`, the version that it means, and whether that has all features.
    const ANSWERS: [(&str, (u32, u32), bool); 16] = [
        // Linux, as built by distributions and by the project itself.
        ("zfs-2.1.11-1+deb12u1\nzfs-kmod-2.1.11-1+deb12u1\n", (2, 1), true),
        ("zfs-2.1.5-1ubuntu6~22.04.4\nzfs-kmod-2.1.5-1ubuntu6~22.04.4\n", (2, 1), true),
        ("zfs-2.2.2-0ubuntu9.1\nzfs-kmod-2.2.2-0ubuntu9.1\n", (2, 2), true),
        ("zfs-2.2.7-pve2\nzfs-kmod-2.2.7-pve2\n", (2, 2), true),
        ("zfs-2.3.2-2~bpo12+2\nzfs-kmod-2.3.2-2~bpo12+2\n", (2, 3), true),
        ("zfs-2.3.99-170_g1b0e0d1\nzfs-kmod-2.3.99-170_g1b0e0d1\n", (2, 3), true),
        ("zfs-2.4.0-1\nzfs-kmod-2.4.0-1\n", (2, 4), true),
        ("zfs-2.4.0-rc2\nzfs-kmod-2.4.0-rc2\n", (2, 4), true),
        // Without the version of the kernel module.
        ("zfs-2.3.2-2\n", (2, 3), true),
        // FreeBSD.
        ("zfs-2.1.14-FreeBSD_gd99134be8\nzfs-kmod-2.1.14-FreeBSD_gd99134be8\n", (2, 1), true),
        ("zfs-2.2.4-FreeBSD_g256659204\nzfs-kmod-2.2.4-FreeBSD_g256659204\n", (2, 2), true),
        ("zfs-2.2.99-1-FreeBSD_g1\n", (2, 2), true),
        ("zfs-2.4.0-rc3-FreeBSD_gb4b9cf3d5\n", (2, 4), true),
        // The first version with all features, the last one without them, and a future one.
        ("zfs-0.8.3-1\n", (0, 8), true),
        ("zfs-0.7.13-1\n", (0, 7), false),
        ("zfs-10.0.0-1\n", (10, 0), true),
    ];

    #[test]
    fn features_follow_from_the_version() {
        for (answer, (major, minor), all) in ANSWERS {
            let version = ZfsVersion::parse(answer);
            assert_eq!(version, ZfsVersion::OpenZfs(major, minor), "{answer}");
            let expected = if all { Capabilities::ALL } else { Capabilities::PLAIN };
            assert_eq!(version.capabilities(), expected, "{answer}");
        }
    }

    #[test]
    fn kernel_version_decides_whether_key_mappings_leak() {
        for (out, version, leaks) in [
            ("zfs-2.1.11-1+deb12u1\nzfs-kmod-2.1.11-1+deb12u1\n", "2.1.11", true),
            ("zfs-2.2.7-pve2\nzfs-kmod-2.2.7-pve2\n", "2.2.7", true),
            ("zfs-2.2.8-1\nzfs-kmod-2.2.8-1\n", "2.2.8", false),
            ("zfs-2.2.99-1-FreeBSD_g1\n", "2.2.99", true),
            ("zfs-2.3.2-2~bpo12+2\nzfs-kmod-2.3.2-2~bpo12+2\n", "2.3.2", true),
            ("zfs-2.3.3-1\nzfs-kmod-2.3.3-1\n", "2.3.3", false),
            // New tools, and a module that is still the old one until the next restart.
            ("zfs-2.3.3-1\nzfs-kmod-2.3.1-1\n", "2.3.1", true),
            ("zfs-2.4.0-rc2\nzfs-kmod-2.4.0-rc2\n", "2.4.0", false),
            ("zfs-0.8.6-1\nzfs-kmod-0.8.6-1\n", "0.8.6", false),
        ] {
            let found = KernelVersion::parse(out).unwrap();
            assert_eq!((found.to_string().as_str(), found.leaks_key_mappings()), (version, leaks));
        }
        for unreadable in ["", "zfs-fuse\n", "zfs-2.3\n"] {
            assert_eq!(KernelVersion::parse(unreadable), None, "{unreadable}");
        }
    }

    #[test]
    fn missing_version_command_means_old_tools() {
        // Message of zfs-fuse.
        let version = ZfsVersion::from_error_message("unrecognized command 'version'");
        assert_eq!(version, ZfsVersion::Old);
        assert_eq!(version.capabilities(), Capabilities::PLAIN);
    }

    #[test]
    fn unreadable_version_uses_plain_features() {
        let long = "x".repeat(3 * SHOWN_MAX);
        for (message, shown) in [
            ("", ""),
            ("something else\n", "something else"),
            ("zfs-fuse\n", "zfs-fuse"),
            ("zfs-next\nzfs-kmod-next\n", "zfs-next\nzfs-kmod-next"),
            (&long, &long[..SHOWN_MAX]),
        ] {
            let unreadable = ZfsVersion::Unreadable(shown.to_owned());
            assert_eq!(ZfsVersion::parse(message), unreadable, "{message}");
            assert_eq!(unreadable.capabilities(), Capabilities::PLAIN, "{message}");
        }
        let refused = ZfsVersion::from_error_message("zfs_version_kernel() failed\n");
        assert_eq!(refused, ZfsVersion::Unreadable("zfs_version_kernel() failed".to_owned()));
    }

    #[test]
    fn missing_module_is_no_old_version() {
        for (message, is_missing) in [
            ("The ZFS modules are not loaded.", true),
            ("The ZFS modules cannot be auto-loaded.", true),
            ("Failed to initialize the libzfs library.", true),
            ("/dev/zfs and /proc/self/mounts are required.", true),
            ("unrecognized command 'version'", false),
            ("zfs_version_kernel() failed", false),
        ] {
            assert_eq!(is_module_missing(message), is_missing, "{message}");
        }
    }
}
