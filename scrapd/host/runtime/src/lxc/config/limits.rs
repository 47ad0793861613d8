//! The limits of a container as files of its cgroup. The configuration contains them for the next start, and the same
//! files change them while the container runs.

use scrap_host_os::cgroups::limits::{self, CgroupFile};
use scrap_schema::spec::Limits;
use scrap_schema::unit::Bytes;

use super::{InvalidValue, Lines, invalid_value};
use crate::lxc::machine::HostFeatures;

/// Size of `/run` in small containers. systemd refuses to reload unless 16 MiB are free there.
const RUN_MIN: u64 = 20 << 20;

/// Returns the files that set the limits. A limit of zero has none. Without `processors`, the container can run on all.
///
/// # Errors
/// Returns an error if the machine has no controller for a limit.
pub(in crate::lxc) fn limit_files(
    limits: Limits,
    processors: &[u32],
    machine: &HostFeatures,
) -> Result<Vec<CgroupFile>, InvalidValue> {
    let is_unified = |name| machine.is_unified(name).ok_or_else(|| missing_controller(name));
    let mut files = limits::limit_files(limits, machine.limits_swap(), is_unified)?;
    if !processors.is_empty() {
        let value = processors.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        files.push(CgroupFile { unified: is_unified("cpuset")?, name: "cpuset.cpus", value });
    }
    Ok(files)
}

fn missing_controller(name: &str) -> InvalidValue {
    let what = match name {
        "cpu" => "processor time",
        "pids" => "processes",
        other => other,
    };
    let why = "cannot be applied: this machine has no cgroup controller for it";
    invalid_value(format!("the limit on {what}"), why)
}

/// Adds the limits to a configuration.
pub(super) fn add_limits(files: &[CgroupFile], lines: &mut Lines) {
    for CgroupFile { unified, name, value } in files {
        let version = if *unified { "cgroup2" } else { "cgroup" };
        lines.add_line(format_args!("lxc.{version}.{name} = {value}"));
    }
}

/// Returns the mounts of `/run` and `/dev/shm`. Their files count as memory of the grain, so both together stay below
/// its limit. As on every Linux system, `/dev/shm` can use half of the memory.
pub(super) fn memory_mounts(memory: Bytes, has_mount_in_run: bool) -> [String; 2] {
    // If `/run` is a link, its mount fails. The start must end there, because LXC would follow the link on the node to
    // create a mount point in it.
    let need = if has_mount_in_run { "create=dir" } else { "optional" };
    let (run, shared) = match memory.0 {
        0 => ("10%".to_owned(), "50%".to_owned()),
        memory => ((memory / 5).max(RUN_MIN).min(memory / 3).to_string(), (memory / 2).to_string()),
    };
    [
        format!("tmpfs run tmpfs rw,nosuid,nodev,mode=755,size={run},{need} 0 0"),
        format!("tmpfs dev/shm tmpfs rw,nosuid,nodev,mode=1777,size={shared},create=dir 0 0"),
    ]
}

/// Returns a configuration with the limits in `files`, which include `memory` unless it is zero. All other lines stay
/// unchanged.
pub(in crate::lxc) fn replace_limits(config: &str, memory: Bytes, files: &[CgroupFile]) -> String {
    let mut lines = Lines::default();
    let entries = config.lines().filter_map(|line| line.strip_prefix("lxc.mount.entry = "));
    let has_mount_in_run =
        entries.filter_map(|it| it.split(' ').nth(1)).any(|it| it.starts_with("run/"));
    let mounts = memory_mounts(memory, has_mount_in_run);
    for line in config.lines() {
        let (key, value) = line.split_once(" = ").unwrap_or((line, ""));
        let name = key.strip_prefix("lxc.cgroup2.").or_else(|| key.strip_prefix("lxc.cgroup."));
        let controller = name.and_then(|name| name.split('.').next());
        let has_same_place = |mount: &String| mount.split(' ').take(2).eq(value.split(' ').take(2));
        let mount = mounts.iter().find(|mount| key == "lxc.mount.entry" && has_same_place(mount));
        if let Some(mount) = mount.filter(|_| memory.0 > 0) {
            lines.add_mount(mount);
        } else if !files.iter().any(|file| controller == Some(file.controller())) {
            lines.add_line(line);
        }
    }
    add_limits(files, &mut lines);
    lines.text
}
