//! Writes the configuration of a container for LXC. Pure: every line has a key of this file and a value whose
//! characters were all checked, so no input can add a line. Includes no other files. The only programs of the host
//! that it runs are `tc`, for the filter of the network interface, and `ln`, for the links to devices.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::Path;

use scrap_host_net::{Interface, lxc_keys};
use scrap_host_os::cgroups::SYSTEM;
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu};
use thiserror::Error;

use super::machine::{HostFeatures, LXCFS};
use crate::{DEVICE_FOLDER, Mount, System, device_links};

mod limits;

use limits::{add_limits, memory_mounts};
pub(super) use limits::{limit_files, replace_limits};

/// Capabilities that affect the whole machine, and that no container needs in its user namespace.
const CAPABILITIES: &str = "audit_control audit_read block_suspend bpf checkpoint_restore linux_immutable mac_admin \
    mac_override perfmon sys_module sys_pacct sys_rawio sys_time syslog wake_alarm";

/// Devices that a grain may use: null, zero, full, random, urandom, tty, console, ptmx, and terminals.
const DEVICES: [&str; 9] = [
    "c 1:3 rwm",
    "c 1:5 rwm",
    "c 1:7 rwm",
    "c 1:8 rwm",
    "c 1:9 rwm",
    "c 5:0 rwm",
    "c 5:1 rwm",
    "c 5:2 rwm",
    "c 136:* rwm",
];

/// Hides the parts of `/proc` and `/sys` that show the host.
const MOUNTS: [&str; 7] = [
    "/dev/null proc/kcore none bind,optional 0 0",
    "/dev/null proc/keys none bind,optional 0 0",
    "/dev/null proc/timer_list none bind,optional 0 0",
    "/dev/null proc/sched_debug none bind,optional 0 0",
    "tmpfs proc/scsi tmpfs ro,nosuid,nodev,noexec,size=0,optional 0 0",
    "tmpfs proc/acpi tmpfs ro,nosuid,nodev,noexec,size=0,optional 0 0",
    "tmpfs sys/firmware tmpfs ro,nosuid,nodev,noexec,size=0,optional 0 0",
];

/// Files of lxcfs that replace those of the kernel. They show the limits of the container instead of the resources of
/// the machine. `/proc/uptime` is not one of them: it would make `ps` report wrong times.
const LIMIT_FILES: [&str; 5] =
    ["proc/cpuinfo", "proc/meminfo", "proc/stat", "proc/swaps", "sys/devices/system/cpu/online"];

/// Lowest first id of a grain. Lower ids belong to users of the machine, or to a tree whose owners were not changed.
const IDS_MIN: u32 = 1 << 16;

/// A value that cannot be written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{what} {why}")]
pub(super) struct InvalidValue {
    what: String,
    why: String,
}

fn invalid_value(what: impl Into<String>, why: impl Into<String>) -> InvalidValue {
    InvalidValue { what: what.into(), why: why.into() }
}

/// Input of a configuration.
#[derive(Debug)]
pub(super) struct Description<'a> {
    pub(super) rootfs: &'a Path,
    pub(super) seccomp: &'a Path,
    /// The folder with its device files.
    pub(super) devices: &'a Path,
    /// Path of the grain's cgroup.
    pub(super) group: &'a str,
    pub(super) env: &'a BTreeMap<String, String>,
    pub(super) memory: Bytes,
    pub(super) cpu: MilliCpu,
    /// The processors that the container can run on. Empty for all.
    pub(super) processors: &'a [u32],
    pub(super) system: &'a System,
    pub(super) machine: &'a HostFeatures,
    /// Whether lxcfs runs on this machine.
    pub(super) lxcfs: bool,
    /// Whether LXC mounts the cgroups of the container.
    pub(super) mounts_cgroups: bool,
}

/// The configuration, line by line.
#[derive(Debug, Default)]
struct Lines {
    text: String,
}

impl Lines {
    /// Adds a line. The value must be fixed or checked.
    fn add(&mut self, key: &'static str, value: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{key} = {value}");
    }

    /// Adds a whole line, which must consist of fixed and checked parts.
    fn add_line(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{line}");
    }

    fn add_mount(&mut self, entry: impl std::fmt::Display) {
        self.add("lxc.mount.entry", entry);
    }
}

fn is_name_letter(character: char) -> bool {
    character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
}

fn checked_hostname(name: &str) -> Result<&str, InvalidValue> {
    let has_valid_length_and_letters =
        (1..=63).contains(&name.len()) && name.chars().all(is_name_letter);
    if has_valid_length_and_letters && !name.starts_with('-') && !name.ends_with('-') {
        return Ok(name);
    }
    let why = "must have 1 to 63 characters of a-z, 0-9 and `-`, without `-` at either end";
    Err(invalid_value(format!("the host name {name:?}"), why))
}

fn checked_interface_name(name: &str) -> Result<&str, InvalidValue> {
    let characters = name.chars().all(|character| is_name_letter(character) || character == '.');
    if (1..=15).contains(&name.len()) && characters && name.trim_matches('.') == name {
        return Ok(name);
    }
    let why = "must have 1 to 15 characters of a-z, 0-9, `-` and `.`";
    Err(invalid_value(format!("the interface name {name:?}"), why))
}

/// Returns a path if LXC reads it in the same way as this program.
fn checked_path(path: &Path) -> Result<&str, InvalidValue> {
    let text = path.to_str().unwrap_or_default();
    let plain =
        |character: char| character.is_ascii_alphanumeric() || "/._-+@,~:".contains(character);
    if text.starts_with('/') && text.chars().all(plain) && !text.split('/').any(|one| one == "..") {
        return Ok(text);
    }
    let why =
        "must be absolute, with only ASCII letters, digits and ./_-+@,~:; choose another directory";
    Err(invalid_value(format!("the path {}", path.display()), why))
}

/// Like [`checked_path`], for the root. There, LXC reads a colon as the start of another path.
fn checked_root(path: &Path) -> Result<&str, InvalidValue> {
    let why = "must not contain a colon; choose another directory";
    let invalid = || invalid_value(format!("the path {}", path.display()), why);
    Some(checked_path(path)?).filter(|it| !it.contains(':')).ok_or_else(invalid)
}

/// Returns an environment variable in quotes, which preserve blanks at its ends.
fn environment_entry(name: &str, value: &str) -> Result<String, InvalidValue> {
    let head =
        name.starts_with(|character: char| character.is_ascii_alphabetic() || character == '_');
    let plain = |character: char| character.is_ascii_alphanumeric() || "_.-".contains(character);
    if !head || !name.chars().all(plain) {
        let why =
            "must begin with a letter or `_`, and contain only letters, digits, `_`, `.` and `-`";
        return Err(invalid_value(format!("the name of the environment variable {name:?}"), why));
    }
    if value.chars().any(char::is_control) {
        let why = "contains a line break or another control character, which LXC does not support; put the value into a file";
        return Err(invalid_value(format!("the environment variable {name}"), why));
    }
    Ok(format!("\"{name}={value}\""))
}

/// Returns whether a path in the container lies in the file system `/run`, which is new at each start.
pub(super) fn is_in_run(target: &str) -> bool {
    target.starts_with("/run/")
}

/// LXC may create a mount point only in `/run`. Elsewhere it would follow a link of the grain on the node.
fn mount_entry(mount: &Mount) -> Result<String, InvalidValue> {
    let source = checked_path(&mount.source)?;
    let target = checked_path(Path::new(&mount.target))?.trim_start_matches('/');
    let mode = if mount.is_writable { "rw" } else { "ro" };
    let create = if is_in_run(&mount.target) { ",create=dir" } else { "" };
    // The options of a staged mount are locked, so a new mount must not change them.
    let options = if mount.is_staged() { "rbind".to_owned() } else { format!("bind,{mode}") };
    Ok(format!("{source} {target} none {options}{create} 0 0"))
}

impl Description<'_> {
    /// Returns the configuration.
    ///
    /// # Errors
    /// Returns an error if a value has invalid characters, or the machine has no controller for a limit.
    pub(super) fn text(&self) -> Result<String, InvalidValue> {
        let mut lines = Lines::default();
        self.identity(&mut lines)?;
        self.security_options(&mut lines)?;
        match &self.system.interface {
            Some(interface) => add_network_interface(interface, &mut lines)?,
            // With `up`, the loopback interface works, which the grain's own programs use.
            None => {
                lines.add("lxc.net.0.type", "empty");
                lines.add("lxc.net.0.flags", "up");
            }
        }
        for (name, value) in self.env {
            lines.add("lxc.environment", environment_entry(name, value)?);
        }
        // At the end, as in `replace_limits`.
        add_limits(&limit_files(self.limits(), self.processors, self.machine)?, &mut lines);
        Ok(lines.text)
    }

    fn identity(&self, lines: &mut Lines) -> Result<(), InvalidValue> {
        let ids = self.system.ids;
        if ids.base < IDS_MIN || ids.count == 0 || ids.base.checked_add(ids.count).is_none() {
            let why = format!(
                "must begin at {IDS_MIN} or above, and must not be empty or exceed 32 bits"
            );
            let what = format!("the range of {} user ids from {}", ids.count, ids.base);
            return Err(invalid_value(what, why));
        }
        lines.add("lxc.uts.name", checked_hostname(&self.system.hostname)?);
        lines.add("lxc.rootfs.path", format_args!("dir:{}", checked_root(self.rootfs)?));
        for kind in ["u", "g"] {
            lines.add("lxc.idmap", format_args!("{kind} 0 {} {}", ids.base, ids.count));
        }
        lines.add("lxc.cgroup.dir.monitor", format_args!("{}/monitor", self.group));
        lines.add("lxc.cgroup.dir.container", format_args!("{}/{SYSTEM}", self.group));
        lines.add("lxc.signal.halt", "SIGRTMIN+3");
        lines.add("lxc.monitor.signal.pdeath", "SIGKILL");
        // The console's output goes to the stdout of `lxc-start`, which the keeper reads.
        lines.add("lxc.console.logfile", "/proc/self/fd/1");
        lines.add("lxc.tty.max", 4);
        lines.add("lxc.pty.max", 1024);
        Ok(())
    }

    fn security_options(&self, lines: &mut Lines) -> Result<(), InvalidValue> {
        lines.add("lxc.autodev", 1);
        // Without `force`, LXC leaves the cgroups to the init. crun and Docker need them. The files with the limits of
        // the grain belong to the root of the node.
        let force = if self.mounts_cgroups { ":force" } else { "" };
        lines.add("lxc.mount.auto", format_args!("proc:mixed sys:ro cgroup:mixed{force}"));
        for mount in MOUNTS {
            lines.add_mount(mount);
        }
        let has_mount_in_run = self.system.mounts.iter().any(|it| is_in_run(&it.target));
        for mount in memory_mounts(self.memory, has_mount_in_run) {
            lines.add_mount(mount);
        }
        if self.lxcfs {
            for file in LIMIT_FILES {
                // Optional, because the keeper starts the container again with this configuration even if lxcfs has
                // ended by then.
                lines.add_mount(format_args!("{LXCFS}/{file} {file} none bind,optional 0 0"));
            }
        }
        for mount in &self.system.mounts {
            lines.add_mount(mount_entry(mount)?);
        }
        lines.add("lxc.cap.drop", CAPABILITIES);
        lines.add("lxc.seccomp.profile", checked_path(self.seccomp)?);
        lines.add("lxc.apparmor.profile", self.machine.apparmor());
        let (deny, allow) = match self.machine.is_unified("devices") {
            Some(false) => ("lxc.cgroup.devices.deny", "lxc.cgroup.devices.allow"),
            Some(true) | None => ("lxc.cgroup2.devices.deny", "lxc.cgroup2.devices.allow"),
        };
        lines.add(deny, "a");
        for device in DEVICES {
            lines.add(allow, device);
        }
        if !self.system.devices.is_empty() {
            // The numbers change when a device is plugged in again. A container cannot create device files, so it can
            // open only those in this folder.
            lines.add(allow, "c *:* rw");
            let (source, target) =
                (checked_path(self.devices)?, DEVICE_FOLDER.trim_start_matches('/'));
            lines.add_mount(format_args!("{source} {target} none rbind,create=dir 0 0"));
        }
        for link in device_links(&self.system.devices) {
            let link = checked_path(Path::new(&link))?;
            // LXC appends its own arguments.
            lines.add(
                "lxc.hook.autodev",
                format_args!("/bin/ln -s {link} \"$LXC_ROOTFS_MOUNT/dev/\" && :"),
            );
        }
        Ok(())
    }

    fn limits(&self) -> Limits {
        Limits { cpu: self.cpu, memory: self.memory, pids: self.system.pids, ..Limits::default() }
    }
}

/// Adds a network interface for which this machine is the router.
fn add_network_interface(interface: &Interface, lines: &mut Lines) -> Result<(), InvalidValue> {
    checked_interface_name(&interface.host)?;
    checked_interface_name(&interface.guest)?;
    let v4 = interface.v4.map(|(address, length)| (IpAddr::V4(address), length, 32));
    let v6 = interface.v6.map(|(address, length)| (IpAddr::V6(address), length, 128));
    let mut addresses = v4.into_iter().chain(v6);
    if let Some((address, length, _)) = addresses.find(|(_, length, longest)| length > longest) {
        let what = format!("the prefix length {length} of {address}");
        return Err(invalid_value(what, "is too large"));
    }
    for (key, value) in lxc_keys(interface) {
        lines.add_line(format_args!("lxc.net.0.{key} = {value}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
