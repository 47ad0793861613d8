//! Checks whether a machine has what its node needs, for `scrapctl doctor` and `scrapd doctor`.
//!
//! **Invariant:** each check that does not pass has a remedy.
//!
//! **Never:** change the machine, or open the watchdog, which starts it.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use scrap_schema::api::CheckResult::{Failed, Note, Warning};
use scrap_schema::api::CheckView;

use crate::run::{find_program, output};
use crate::sys::advice::ENABLE_ZFS;

/// A firewall that drops packets lets a connection hang.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// Programs for containers with their Debian packages, and what lacks without them. `None`: nothing starts.
const FOR_CONTAINERS: [(&str, &str, Option<&str>); 8] = [
    ("lxc-start", "lxc", None),
    ("lxcfs", "lxcfs", Some("containers see the memory of the whole machine")),
    ("newuidmap", "uidmap", None),
    ("nft", "nftables", None),
    ("ip", "iproute2", None),
    ("crun", "crun", Some("applications from images cannot run here")),
    ("mkfs.ext4", "e2fsprogs", Some("services can fill the disk of the node")),
    ("iptables", "iptables", Some("synchronous replication does not work here")),
];

/// What the configuration of a node requires of its machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNeeds {
    /// Whether the node keeps data of grains. A witness does not.
    pub has_data: bool,
    /// Whether it runs grains.
    pub runs_grains: bool,
    /// Whether they are Linux containers.
    pub has_lxc: bool,
    /// Its dataset in each ZFS pool.
    pub datasets: Vec<String>,
    /// Its watchdog device.
    pub watchdog: Option<PathBuf>,
    /// Whether it has a disk key.
    pub is_encrypted: bool,
}

/// Returns the release of the running kernel.
#[must_use]
pub fn kernel() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Runs all checks that apply.
pub async fn of_machine(needs: &HostNeeds) -> Vec<CheckView> {
    let mut checks = Vec::new();
    if needs.has_data {
        for dataset in &needs.datasets {
            checks.push(pool(dataset).await);
        }
        if needs.datasets.is_empty() {
            checks.push(directories());
        } else {
            checks.extend(module(Path::new("/"), &kernel()));
            checks.extend(versions(&output("zfs", &["version"]).await.unwrap_or_default()));
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        checks.extend(programs(needs, |name| find_program(OsStr::new(name), &path).is_some()));
    }
    if needs.has_lxc {
        let found = crate::cgroups::hierarchies().unwrap_or_default();
        checks.push(cgroups(&found.into_iter().flat_map(|it| it.controllers).collect()));
        checks.extend(apparmor(Path::new("/sys/kernel/security/apparmor")));
        checks.push(routing(Path::new("/proc/sys/net")));
    }
    if needs.is_encrypted {
        checks.extend(swap(Path::new("/")));
    }
    checks.push(clock().await);
    if needs.runs_grains {
        checks.push(watchdog(needs.watchdog.as_deref()));
    }
    checks
}

fn directories() -> CheckView {
    let risk = "grains are in ordinary directories, whose snapshots are not atomic: a copied database can be damaged";
    let hint = "for real services, set the node up again on ZFS: docs/containers.md#change-a-node-that-is-in-use";
    Warning.check("zfs", risk, hint)
}

async fn pool(dataset: &str) -> CheckView {
    let pool = dataset.split_once('/').map_or(dataset, |(pool, _)| pool);
    match output("zpool", &["list", "-H", "-o", "health,capacity", pool]).await {
        Ok(line) => pool_state(pool, &line),
        Err(error) => Failed.check(
            "zfs",
            format!("pool {pool} is not available: {error}"),
            format!("if `zpool list` works, run `zpool import {pool}`. Otherwise install ZFS. {ENABLE_ZFS}"),
        ),
    }
}

fn pool_state(pool: &str, line: &str) -> CheckView {
    let (health, used) = line.trim().split_once('\t').unwrap_or((line.trim(), "?"));
    let message = format!("pool {pool} is {health}, and {used} full");
    let repair = format!("`zpool status {pool}` names the disk: docs/reference/replace-a-disk.md");
    match (health, used.trim_end_matches('%').parse::<u8>()) {
        ("ONLINE", Ok(90..)) => Warning.check(
            "zfs",
            message,
            "`scrapctl top` shows which grain uses the space; or add a disk to the pool",
        ),
        ("ONLINE", _) => CheckView::ok("zfs", message),
        ("DEGRADED", _) => Warning.check("zfs", message, repair),
        _ => Failed.check("zfs", message, repair),
    }
}

/// Compares the release series of the programs and of the module in the output of `zfs version`.
fn versions(lines: &str) -> Option<CheckView> {
    let series = |prefix: &str| {
        let version = lines.lines().find_map(|line| line.strip_prefix(prefix))?;
        Some(version.split('.').take(2).collect::<Vec<_>>().join("."))
    };
    let (programs, module) = (series("zfs-")?, series("zfs-kmod-")?);
    (programs != module).then(|| {
        Warning.check(
            "zfs",
            format!("its programs have version {programs}, but the loaded module has {module}: replication can fail"),
            "reboot. If `zfs version` still shows a difference, install both from the same source",
        )
    })
}

/// Finds a newer kernel for which DKMS has not built ZFS. After the next reboot, the node would have no storage.
fn module(root: &Path, running: &str) -> Option<CheckView> {
    let numbers = |release: &str| -> Vec<u64> {
        release.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect()
    };
    let has_module = |release: &str| {
        let list = std::fs::read_to_string(root.join(format!("lib/modules/{release}/modules.dep")));
        list.is_ok_and(|list| list.contains("/zfs.ko"))
    };
    let files = std::fs::read_dir(root.join("boot")).ok()?.flatten();
    let kernels =
        files.filter_map(|it| Some(it.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()));
    // Raspberry Pi OS installs the kernels of all models.
    let kernels = kernels.filter(|release| flavour(release) == flavour(running));
    let newest = kernels.max_by_key(|release| numbers(release))?;
    // An upgrade of Armbian removes the modules of the running kernel.
    let needs_module = has_module(running) || root.join("sys/module/zfs/initstate").exists();
    (needs_module && numbers(&newest) > numbers(running) && !has_module(&newest)).then(|| {
        Warning.check(
            "zfs",
            format!("kernel {newest} is installed and has no ZFS module: after a reboot, this node has no storage"),
            format!("install its headers, on Debian with `apt install linux-headers-{newest}`, on Armbian with `apt install linux-headers-{}`. Then: dkms autoinstall -k {newest}", flavour(&newest)),
        )
    })
}

/// Returns the part of a release after its version, such as `cloud-amd64` or `rpi-v8`.
fn flavour(release: &str) -> &str {
    let mut rests = release.match_indices('-').filter_map(|(at, _)| release.get(at + 1..));
    rests.find(|rest| rest.starts_with(char::is_alphabetic)).unwrap_or_default()
}

fn programs(needs: &HostNeeds, is_installed: impl Fn(&str) -> bool) -> Vec<CheckView> {
    let backups = ("restic", "restic", Some("this node cannot write backups to restic targets"));
    let wanted = FOR_CONTAINERS.into_iter().filter(|_| needs.has_lxc).chain([backups]);
    let (present, missing): (Vec<_>, Vec<_>) = wanted.partition(|(name, ..)| is_installed(name));
    if missing.is_empty() {
        let names: Vec<&str> = present.into_iter().map(|(name, ..)| name).collect();
        return vec![CheckView::ok("programs", format!("installed: {}", names.join(", ")))];
    }
    let install = if cfg!(target_os = "freebsd") { "pkg install" } else { "apt install" };
    let finding = |(name, package, limit): (&str, &str, Option<&str>)| {
        let (result, effect) =
            limit.map_or((Failed, "containers cannot run here"), |it| (Warning, it));
        let hint = format!("{install} {package} && service scrapd restart");
        result.check("programs", format!("`{name}` is not installed: {effect}"), hint)
    };
    missing.into_iter().map(finding).collect()
}

fn cgroups(controllers: &BTreeSet<String>) -> CheckView {
    let wanted = ["memory", "cpu", "pids"];
    let Some(missing) = wanted.into_iter().find(|name| !controllers.contains(*name)) else {
        return CheckView::ok(
            "cgroups",
            "the kernel can limit memory, processor time and processes",
        );
    };
    Failed.check(
        "cgroups",
        format!("the kernel has no cgroup controller `{missing}`"),
        format!("add `cgroup_enable={missing}` to the command line of the kernel, and reboot. On a Raspberry Pi, append it to the existing line in /boot/firmware/cmdline.txt"),
    )
}

fn apparmor(folder: &Path) -> Option<CheckView> {
    let (state, hint) = if !folder.exists() {
        (
            "it is off",
            "add `apparmor=1 security=apparmor` to the command line of the kernel, and reboot",
        )
    } else if std::fs::read_to_string(folder.join("profiles")).ok()?.contains("lxc-container-") {
        return None;
    } else {
        (
            "its profile for LXC is not loaded",
            "run `apt install apparmor && service scrapd restart`, then restart the grains",
        )
    };
    Some(Warning.check("apparmor", format!("{state}, so containers are less isolated"), hint))
}

/// Finds swap space through which keys and secrets can reach a disk in plain text.
fn swap(root: &Path) -> Option<CheckView> {
    let is_safe = |device: &str| {
        let name = device.strip_prefix("/dev/").unwrap_or_default();
        let uuid = std::fs::read_to_string(root.join(format!("sys/block/{name}/dm/uuid")));
        name.starts_with("zram") || uuid.is_ok_and(|uuid| uuid.starts_with("CRYPT-"))
    };
    let table = std::fs::read_to_string(root.join("proc/swaps")).ok()?;
    let mut devices = table.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    let limit = root.join("sys/fs/cgroup/system.slice/scrapd.service/memory.swap.max");
    let may_swap = std::fs::read_to_string(limit).ok().is_none_or(|it| it.trim() != "0");
    Some(match devices.find(|device| may_swap && !is_safe(device)) {
        None => CheckView::ok("swap", "no keys or secrets are swapped to an unencrypted disk"),
        Some(device) => Warning.check(
            "swap",
            format!("keys and secrets can be written to {device}, which is not encrypted by itself"),
            format!("unless it is on an encrypted disk, run `swapoff {device}`, and remove it from /etc/fstab. The package `zram-tools` provides swap in memory"),
        ),
    })
}

/// Finds out whether another program has made the machine a router. SCRAP leaves both of these switches off.
fn routing(sysctls: &Path) -> CheckView {
    let is_on =
        |path: &str| std::fs::read_to_string(sysctls.join(path)).is_ok_and(|it| it.trim() == "1");
    if !is_on("ipv4/conf/all/forwarding") && !is_on("ipv6/conf/default/forwarding") {
        return CheckView::ok(
            "routing",
            "no other program has turned on forwarding for the whole machine",
        );
    }
    let risk = "this machine can route between its networks, and lose its IPv6 default route";
    if sysctls.join("ipv4/conf/lxcbr0").exists() {
        let hint = "SCRAP does not use it. Unless other containers do: `systemctl mask lxc-net`, and reboot";
        return Warning.check("routing", format!("lxc-net has turned on forwarding: {risk}"), hint);
    }
    let hint = "Docker and VPNs need this. Otherwise run `systemctl mask lxc-net`, remove `ip_forward` and `forwarding` from /etc/sysctl.conf and /etc/sysctl.d, and reboot";
    Note.check("routing", format!("another program has turned on forwarding: {risk}"), hint)
}

async fn clock() -> CheckView {
    match output("timedatectl", &["show", "--property=NTPSynchronized", "--value"]).await {
        Ok(answer) if answer.trim() == "yes" => CheckView::ok("clock", "it is synchronised"),
        Ok(_) => Warning.check(
            "clock",
            "it is not synchronised",
            "apt install systemd-timesyncd && timedatectl set-ntp true; allow UDP port 123 to the internet",
        ),
        Err(_) => Note.check(
            "clock",
            "without `timedatectl`, it is unknown whether it is synchronised",
            "check that chrony or ntpd runs",
        ),
    }
}

fn watchdog(device: Option<&Path>) -> CheckView {
    let manual = "docs/lease.md#hardware-watchdog";
    match device {
        Some(device) if device.exists() => {
            CheckView::ok("watchdog", format!("{} is configured, and exists", device.display()))
        }
        Some(device) => Failed.check(
            "watchdog",
            format!(
                "{} is configured, but does not exist, so this node runs no grains",
                device.display()
            ),
            format!("load its driver, or remove `watchdog` from scrapd.toml: {manual}"),
        ),
        None => Note.check(
            "watchdog",
            "none is configured: nothing resets this machine if a grain is stuck in its kernel",
            format!("set `watchdog = \"/dev/watchdog\"` under `[host]`, after reading {manual}"),
        ),
    }
}

/// Connects to `host:port` over TCP.
///
/// # Errors
/// If the connection is refused or gets no answer.
pub async fn connect(address: &str) -> std::io::Result<()> {
    let connected = tokio::time::timeout(CONNECT_WITHIN, tokio::net::TcpStream::connect(address));
    connected.await.map_err(|_| std::io::Error::other("no answer"))?.map(drop)
}

#[cfg(test)]
mod tests {
    use scrap_schema::api::CheckResult;

    use super::*;

    #[test]
    fn forwarding_is_a_warning_if_it_comes_from_lxc_net() {
        let root = tempfile::tempdir().unwrap();
        for (interface, expected) in [
            ("ipv4/conf/eth0", CheckResult::Ok),
            ("ipv6/conf/all", CheckResult::Ok),
            ("ipv4/conf/all", Note),
            ("ipv4/conf/lxcbr0", Warning),
        ] {
            std::fs::create_dir_all(root.path().join(interface)).unwrap();
            std::fs::write(root.path().join(interface).join("forwarding"), "1\n").unwrap();
            assert_eq!(routing(root.path()).result, expected, "{interface}");
        }
    }

    #[test]
    fn apparmor_needs_a_profile_for_containers() {
        let root = tempfile::tempdir().unwrap();
        assert!(apparmor(&root.path().join("missing")).is_some());
        for (profiles, warns) in [("man (enforce)", true), ("lxc-container-scrap (enforce)", false)]
        {
            std::fs::write(root.path().join("profiles"), profiles).unwrap();
            assert_eq!(apparmor(root.path()).is_some(), warns, "{profiles}");
        }
    }

    #[test]
    fn programs_and_module_of_zfs_must_have_one_series() {
        assert!(versions("zfs-2.3.1-1\nzfs-kmod-2.2.7-1\n").is_some());
        assert_eq!(versions("zfs-2.3.2-pve1\nzfs-kmod-2.3.1-pve2\n"), None);
        assert_eq!(versions(""), None);
    }

    #[test]
    fn pool_is_judged_by_its_health_and_its_free_space() {
        for (line, expected) in [
            ("ONLINE\t3%\n", CheckResult::Ok),
            ("ONLINE\t93%\n", Warning),
            ("DEGRADED\t3%\n", Warning),
            ("SUSPENDED\t-\n", Failed),
            ("", Failed),
        ] {
            assert_eq!(pool_state("tank", line).result, expected, "{line}");
        }
    }

    #[test]
    fn newer_kernel_without_the_module_is_found() {
        let root = tempfile::tempdir().unwrap();
        let install = |release: &str, modules: &str| {
            let folder = root.path().join("lib/modules").join(release);
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::create_dir_all(root.path().join("boot")).unwrap();
            std::fs::write(folder.join("modules.dep"), modules).unwrap();
            std::fs::write(root.path().join(format!("boot/vmlinuz-{release}")), "").unwrap();
        };
        let built = "updates/dkms/zfs.ko.xz: updates/dkms/spl.ko.xz";
        install("6.12.8+deb13-amd64", "");
        install("6.12.9+deb13-amd64", built);
        assert_eq!(module(root.path(), "6.12.9+deb13-amd64"), None);
        install("6.12.10+deb13-amd64", "kernel/fs/ext4/ext4.ko.xz:");
        let found = module(root.path(), "6.12.9+deb13-amd64").unwrap();
        assert!(found.hint.unwrap().ends_with("-k 6.12.10+deb13-amd64"));
        install("6.12.10+deb13-amd64", built);
        assert_eq!(module(root.path(), "6.12.9+deb13-amd64"), None);

        install("6.12.20+rpt-rpi-v8", built);
        install("6.12.20+rpt-rpi-2712", "");
        assert_eq!(module(root.path(), "6.12.20+rpt-rpi-v8"), None);
        install("6.12.21+rpt-rpi-v8", "");
        install("6.12.21+rpt-rpi-2712", built);
        assert!(module(root.path(), "6.12.20+rpt-rpi-v8").is_some());

        install("6.12.2-current-meson64", "");
        std::fs::create_dir_all(root.path().join("sys/module/zfs/initstate")).unwrap();
        let found = module(root.path(), "6.12.1-current-meson64").unwrap();
        assert!(found.hint.unwrap().contains("linux-headers-current-meson64`"));
    }

    #[test]
    fn missing_program_fails_only_if_no_container_runs_without_it() {
        let needs = HostNeeds { has_lxc: true, ..HostNeeds::default() };
        for (missing, expected) in [("nft", Failed), ("crun", Warning), ("vi", CheckResult::Ok)] {
            let results: Vec<_> =
                programs(&needs, |it| it != missing).iter().map(|it| it.result).collect();
            assert_eq!(results, [expected], "{missing}");
        }
        assert_eq!(programs(&HostNeeds::default(), |it| it == "restic")[0].result, CheckResult::Ok);
    }

    #[test]
    fn missing_memory_controller_and_watchdog_fail() {
        let found = cgroups(&["cpu".to_owned(), "pids".to_owned()].into());
        assert!(found.result == Failed && found.hint.unwrap().contains("cgroup_enable=memory"));
        assert_eq!(watchdog(Some(Path::new("/no/watchdog"))).result, Failed);
    }

    #[test]
    fn swap_is_safe_in_memory_on_dm_crypt_or_if_the_service_has_none() {
        let root = tempfile::tempdir().unwrap();
        for (folder, uuid) in [("dm-0", "CRYPT-LUKS2-1"), ("dm-1", "LVM-1")] {
            let folder = root.path().join("sys/block").join(folder).join("dm");
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("uuid"), uuid).unwrap();
        }
        std::fs::create_dir(root.path().join("proc")).unwrap();
        for (table, warns) in [
            ("", false),
            ("/dev/zram0 partition\n/dev/dm-0 partition", false),
            ("/dev/zram0 partition\n/dev/dm-1 partition", true),
            ("/var/swap file", true),
        ] {
            std::fs::write(root.path().join("proc/swaps"), format!("Filename Type\n{table}"))
                .unwrap();
            assert_eq!(swap(root.path()).unwrap().result == Warning, warns, "{table}");
        }
        let service = root.path().join("sys/fs/cgroup/system.slice/scrapd.service");
        std::fs::create_dir_all(&service).unwrap();
        for (limit, warns) in [("max\n", true), ("0\n", false)] {
            std::fs::write(service.join("memory.swap.max"), limit).unwrap();
            assert_eq!(swap(root.path()).unwrap().result == Warning, warns, "{limit}");
        }
    }
}
