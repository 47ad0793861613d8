//! The cgroups of grains that are no containers. They only limit the resources of the program: the processes of the
//! grain are found without them. A program without limits has none.
//!
//! The daemon creates them below its own cgroup, or beside it with cgroup v2, where a cgroup that contains processes
//! cannot limit those below it. The keeper moves the program into them at every start, and removes them when the grain
//! has ended.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::Access;
use rustix::io::Errno;
use scrap_schema::spec::Limits;

use super::limits::{MemoryLimit, limit_files, write_limits};
use super::{Hierarchy, cgroup_path, field, parse_mounts, read_controllers};

/// The controllers, each with the file that sets its limit in cgroup v2 and in v1.
const CONTROLLERS: [(&str, [&str; 2]); 3] = [
    ("memory", ["memory.max", "memory.limit_in_bytes"]),
    ("cpu", ["cpu.max", "cpu.cfs_quota_us"]),
    ("pids", ["pids.max", "pids.max"]),
];

/// The files that remove the limits, in this order, and their values.
const UNLIMITED: [(&str, &str); 7] = [
    ("memory.max", "max"),
    ("memory.swap.max", "max"),
    ("memory.memsw.limit_in_bytes", "-1"),
    ("memory.limit_in_bytes", "-1"),
    ("cpu.max", "max"),
    ("cpu.cfs_quota_us", "-1"),
    ("pids.max", "max"),
];

/// Maximum number of searches for processes that a program starts while its other processes are moved.
const PASSES_MAX: u32 = 64;

/// Returns the cgroups below which this process can create those of programs, one for each hierarchy. Creates and
/// removes one with the name `probe`.
///
/// # Errors
/// Returns why this process cannot limit programs.
pub fn find_parents(probe: &str) -> Result<Vec<PathBuf>, String> {
    let hierarchies = own_hierarchies()
        .map_err(|error| format!("the cgroups of this machine cannot be read: {error}"))?;
    let mut parents = Vec::new();
    for (controller, files) in CONTROLLERS {
        let found = hierarchies.iter().find(|it| it.controllers.contains(controller));
        let hierarchy = found.ok_or_else(|| missing_controller(controller))?;
        check_parent(hierarchy, controller, &files, probe).map_err(|error| {
            format!("scrapd cannot create cgroups in {}: {error}", hierarchy.base.display())
        })?;
        if !parents.contains(&hierarchy.base) {
            parents.push(hierarchy.base.clone());
        }
    }
    Ok(parents)
}

fn missing_controller(controller: &str) -> String {
    let hint = match controller {
        "memory" => " (on a Raspberry Pi, add `cgroup_enable=memory` to `cmdline.txt` and reboot)",
        _ => "",
    };
    format!("scrapd has no cgroup controller for {controller}{hint}")
}

/// Returns all hierarchies. The `base` of each is the cgroup below which this process can limit others. With cgroup v2
/// it is the parent of its own one, because a cgroup that contains processes cannot limit those below it.
fn own_hierarchies() -> io::Result<Vec<Hierarchy>> {
    let own = fs::read_to_string("/proc/self/cgroup")?;
    let mut found = Vec::new();
    for mut hierarchy in parse_mounts(&fs::read_to_string("/proc/self/mounts")?) {
        let group = cgroup_path(&hierarchy, &own).unwrap_or_default().trim_matches('/');
        let base = match hierarchy.unified {
            true => group.rsplit_once('/').map_or("", |(parent, _)| parent),
            false => group,
        };
        // This process cannot see its own cgroup.
        if group.split('/').any(|name| name == "..") {
            continue;
        }
        hierarchy.base = hierarchy.mount.join(base);
        if hierarchy.unified {
            hierarchy.controllers = read_controllers(&hierarchy.base)?;
        }
        found.push(hierarchy);
    }
    Ok(found)
}

/// Checks that this process can create a cgroup with one of these files, and move other processes there.
fn check_parent(
    hierarchy: &Hierarchy,
    controller: &str,
    files: &[&str],
    probe: &str,
) -> io::Result<()> {
    let base = &hierarchy.base;
    if hierarchy.unified {
        // The kernel requires this right to move a process from one cgroup below `base` to another.
        rustix::fs::access(base.join("cgroup.procs"), Access::WRITE_OK)?;
        let path = base.join("cgroup.subtree_control");
        if !fs::read_to_string(&path)?.split_ascii_whitespace().any(|name| name == controller) {
            fs::write(path, format!("+{controller}"))?;
        }
    }
    let folder = base.join(probe);
    create(&folder)?;
    let is_limited = files.iter().any(|file| folder.join(file).exists());
    fs::remove_dir(&folder)?;
    let missing = || io::Error::other(format!("the kernel cannot limit {controller} there"));
    if is_limited { Ok(()) } else { Err(missing()) }
}

/// Creates a cgroup. Ignores an existing one.
fn create(group: &Path) -> io::Result<()> {
    match fs::create_dir(group) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Returns the cgroup that has a controller, and whether it belongs to cgroup v2.
fn find_group<'a>(groups: &'a [PathBuf], controller: &str) -> io::Result<(&'a Path, bool)> {
    let known = CONTROLLERS.iter().find(|(name, _)| *name == controller);
    let files = known.map(|(_, files)| files.iter().zip([true, false]));
    for (file, unified) in files.into_iter().flatten() {
        if let Some(group) = groups.iter().find(|group| group.join(file).exists()) {
            return Ok((group.as_path(), unified));
        }
    }
    Err(io::Error::other(format!("there is no cgroup with the controller {controller}")))
}

/// Sets the limits of a program, and removes those that are zero. Creates missing cgroups, unless there is nothing to
/// limit. Does nothing if `groups` is empty, because this machine cannot limit programs.
pub fn set_limits(groups: &[PathBuf], limits: Limits) -> io::Result<MemoryLimit> {
    let is_unlimited = limits == Limits::default() && !groups.iter().any(|group| group.is_dir());
    if groups.is_empty() || is_unlimited {
        return Ok(MemoryLimit::Set);
    }
    for group in groups {
        create(group)?;
    }
    let values = [("memory", limits.memory.0), ("cpu", limits.cpu.0), ("pids", limits.pids.into())];
    for (controller, _) in values.into_iter().filter(|(_, value)| *value == 0) {
        remove_limit(groups, controller)?;
    }
    let swap = ["memory.swap.max", "memory.memsw.limit_in_bytes"];
    let limits_swap = swap.iter().any(|file| groups.iter().any(|group| group.join(file).exists()));
    let is_unified = |controller| find_group(groups, controller).map(|(_, unified)| unified);
    let files = limit_files(limits, limits_swap, is_unified)?;
    write_limits(&files, |file| Ok(find_group(groups, file.controller())?.0.to_owned()))
}

fn remove_limit(groups: &[PathBuf], controller: &str) -> io::Result<()> {
    for (file, value) in UNLIMITED {
        if file.split('.').next() != Some(controller) {
            continue;
        }
        for path in groups.iter().map(|group| group.join(file)).filter(|path| path.exists()) {
            fs::write(path, value)?;
        }
    }
    Ok(())
}

/// Returns the directories of the cgroups of a process.
pub fn groups_of(pid: i32) -> io::Result<Vec<PathBuf>> {
    let lines = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let folder = |hierarchy: &super::Hierarchy| {
        Some(hierarchy.mount.join(super::cgroup_path(hierarchy, &lines)?.trim_start_matches('/')))
    };
    Ok(super::hierarchies()?.iter().filter_map(folder).collect())
}

/// Moves a process into the cgroups that exist. Ignores a process that has ended.
pub fn enter(groups: &[PathBuf], pid: i32) -> io::Result<()> {
    for group in groups.iter().filter(|group| group.is_dir()) {
        match fs::write(group.join("cgroup.procs"), pid.to_string()) {
            Err(error) if error.raw_os_error() == Some(Errno::SRCH.raw_os_error()) => return Ok(()),
            Err(error) => {
                let what = format!("cannot move it into the cgroup {}: {error}", group.display());
                return Err(io::Error::new(error.kind(), what));
            }
            Ok(()) => (),
        }
    }
    Ok(())
}

/// Moves all processes of a running program into the cgroups that exist. `members` returns their pids.
pub fn enter_all(groups: &[PathBuf], members: impl Fn() -> io::Result<Vec<i32>>) -> io::Result<()> {
    let Some(first) = groups.iter().find(|group| group.is_dir()) else { return Ok(()) };
    for _ in 0..PASSES_MAX {
        let text = fs::read_to_string(first.join("cgroup.procs"))?;
        let inside: BTreeSet<i32> = text.lines().filter_map(|pid| pid.parse().ok()).collect();
        let outside: Vec<i32> =
            members()?.into_iter().filter(|pid| !inside.contains(pid)).collect();
        if outside.is_empty() {
            break;
        }
        for pid in outside {
            enter(groups, pid)?;
        }
    }
    Ok(())
}

/// Removes the cgroups of a program that has ended. If this fails, the next start uses them again.
pub fn remove(groups: &[PathBuf]) {
    for group in groups {
        let _ = fs::remove_dir(group);
    }
}

/// Returns how many processes of a program the kernel has killed because of the memory limit.
pub fn count_oom_kills(groups: &[PathBuf]) -> u64 {
    let count = |path: PathBuf| field(&fs::read_to_string(path).unwrap_or_default(), "oom_kill");
    let files = ["memory.events", "memory.oom_control"];
    groups.iter().flat_map(|group| files.map(|file| count(group.join(file)))).sum()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use scrap_schema::unit::{Bytes, MilliCpu};

    use super::*;

    /// Creates folders with the files of cgroups, and returns their paths.
    fn groups(root: &Path, files: &[(&str, &str)]) -> Vec<PathBuf> {
        let mut groups = BTreeSet::new();
        for (path, text) in files {
            let path = root.join(path);
            let group = path.parent().unwrap().to_owned();
            fs::create_dir_all(&group).unwrap();
            fs::write(path, text).unwrap();
            groups.insert(group);
        }
        groups.into_iter().collect()
    }

    #[test]
    fn limits_are_set_and_removed_in_both_versions() {
        let v2 = [
            ("g/memory.max", "max"),
            ("g/memory.high", "max"),
            ("g/memory.swap.max", "max"),
            ("g/memory.current", "4096"),
            ("g/memory.stat", "active_file 0"),
            ("g/cpu.max", "max 100000"),
            ("g/pids.max", "max"),
        ];
        let v1 = [
            ("memory/memory.limit_in_bytes", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("pids/pids.max", "max"),
        ];
        let limits =
            Limits { cpu: MilliCpu(500), memory: Bytes(64 << 20), pids: 20, ..Limits::default() };
        let only_pids = Limits { pids: 30, ..Limits::default() };
        for (files, names, limited, unlimited) in [
            (
                &v2[..],
                ["g/memory.max", "g/memory.swap.max", "g/cpu.max", "g/pids.max"],
                ["67108864", "0", "50000 100000", "20"],
                ["max", "max", "max", "30"],
            ),
            (
                &v1[..],
                [
                    "memory/memory.limit_in_bytes",
                    "cpu/cpu.cfs_period_us",
                    "cpu/cpu.cfs_quota_us",
                    "pids/pids.max",
                ],
                ["67108864", "100000", "50000", "20"],
                ["-1", "100000", "-1", "30"],
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            let groups = groups(root.path(), files);
            let read = || names.map(|name| fs::read_to_string(root.path().join(name)).unwrap());
            assert_eq!(set_limits(&groups, limits).unwrap(), MemoryLimit::Set);
            assert_eq!(read(), limited);
            assert_eq!(set_limits(&groups, only_pids).unwrap(), MemoryLimit::Set);
            assert_eq!(read(), unlimited);
        }
    }

    #[test]
    fn program_without_limits_gets_no_cgroup() {
        let root = tempfile::tempdir().unwrap();
        let group = root.path().join("g");
        let groups = std::slice::from_ref(&group);
        assert_eq!(set_limits(groups, Limits::default()).unwrap(), MemoryLimit::Set);
        assert!(!group.exists());
        enter(groups, 1).unwrap();
        enter_all(groups, || Ok(vec![1])).unwrap();
        // A folder without the files of a controller limits nothing.
        let limits = Limits { pids: 9, ..Limits::default() };
        assert!(set_limits(groups, limits).unwrap_err().to_string().contains("controller pids"));
        assert_eq!(set_limits(&[], limits).unwrap(), MemoryLimit::Set, "no cgroups are possible");
    }

    #[test]
    fn processes_are_moved_until_all_are_inside() {
        let root = tempfile::tempdir().unwrap();
        let groups = groups(root.path(), &[("g/cgroup.procs", "7\n")]);
        let searches = Cell::new(0);
        let members = || {
            searches.set(searches.get() + 1);
            // The file of this test contains only the process that was moved last.
            Ok(if searches.get() == 1 { vec![7, 8] } else { vec![8] })
        };
        enter_all(&groups, members).unwrap();
        assert_eq!(fs::read_to_string(root.path().join("g/cgroup.procs")).unwrap(), "8");
        assert_eq!(searches.get(), 2);
    }

    #[test]
    fn oom_kills_are_counted_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        let events = "low 0\noom 3\noom_kill 2\n";
        let control = "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n";
        let files = [("a/memory.events", events), ("b/memory.oom_control", control)];
        assert_eq!(count_oom_kills(&groups(root.path(), &files)), 3);
    }
}
