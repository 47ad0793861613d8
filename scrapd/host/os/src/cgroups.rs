//! Measures, freezes, kills and removes the cgroup of a container in every mounted hierarchy, for cgroup v1 and v2. It
//! sets the limits of all grains on Linux, starts no processes, and changes only cgroups of SCRAP. [`programs`] limits
//! the grains that are no containers.
//!
//! **Invariant:** no program of LXC is needed to kill a container and to verify that it is stopped, because these
//! programs can hang.
//!
//! **Never:** set a memory limit below what a running grain uses, except in [`Cgroup::shrink_memory`].

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use scrap_schema::unit::Bytes;

pub mod limits;
pub mod programs;

/// Prefix of the cgroup name of every grain.
pub(crate) const PREFIX: &str = "scrap-";
/// Name of the container's cgroup inside the cgroup of the grain.
pub const SYSTEM: &str = "system";
/// Name of the cgroup for backups.
const BACKGROUND: &str = "scrap-backups";

/// A mounted cgroup hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    pub mount: PathBuf,
    /// Directory below which the cgroups of grains are created.
    pub base: PathBuf,
    /// Whether this is cgroup v2, which has one hierarchy for all controllers.
    pub unified: bool,
    pub controllers: BTreeSet<String>,
}

/// Parses `/proc/self/mounts`.
fn parse_mounts(mounts: &str) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = Vec::new();
    for line in mounts.lines() {
        let mut words = line.split(' ').skip(1);
        let (Some(mount), Some(kind), Some(options)) = (words.next(), words.next(), words.next())
        else {
            continue;
        };
        let unified = kind == "cgroup2";
        if !unified && kind != "cgroup" {
            continue;
        }
        let controllers =
            if unified { BTreeSet::new() } else { options.split(',').map(str::to_owned).collect() };
        let mount = PathBuf::from(mount);
        found.push(Hierarchy { base: mount.clone(), mount, unified, controllers });
    }
    found
}

/// Returns the path of a process's cgroup in a hierarchy, from the lines of `/proc/<pid>/cgroup`.
fn cgroup_path<'a>(hierarchy: &Hierarchy, lines: &'a str) -> Option<&'a str> {
    lines.lines().find_map(|line| {
        let mut words = line.splitn(3, ':').skip(1);
        let (controllers, path) = (words.next()?, words.next()?);
        let mut names = controllers.split(',');
        let same = if hierarchy.unified {
            controllers.is_empty()
        } else {
            names.any(|name| !name.is_empty() && hierarchy.controllers.contains(name))
        };
        same.then_some(path)
    })
}

/// Returns the prefix for the cgroups of all grains of a run directory. It differs between run directories, even if
/// another mount namespace has one with the same path.
pub fn name_prefix(run: &Path) -> io::Result<String> {
    let mut hasher = blake3::Hasher::new();
    hasher.update(run.as_os_str().as_encoded_bytes());
    hasher.update(&fs::metadata(run)?.dev().to_le_bytes());
    let name = hasher.finalize().to_hex();
    Ok(format!("{PREFIX}{}", name.get(..16).unwrap_or_default()))
}

/// Returns the controllers that a cgroup of v2 can use.
fn read_controllers(group: &Path) -> io::Result<BTreeSet<String>> {
    let text = fs::read_to_string(group.join("cgroup.controllers"))?;
    Ok(text.split_ascii_whitespace().map(str::to_owned).collect())
}

/// Returns all cgroup hierarchies of this machine.
pub fn hierarchies() -> io::Result<Vec<Hierarchy>> {
    let mut found = parse_mounts(&fs::read_to_string("/proc/self/mounts")?);
    let first = fs::read_to_string("/proc/1/cgroup")?;
    for hierarchy in &mut found {
        if hierarchy.unified {
            hierarchy.controllers = read_controllers(&hierarchy.mount)?;
        }
        // The cgroups of grains are created in that of process 1, which is not the root if this machine is a container.
        // systemd puts process 1 one level deeper, into `init.scope`.
        let group = cgroup_path(hierarchy, &first).unwrap_or_default();
        let group = group.trim_end_matches("/init.scope").trim_start_matches('/');
        if !group.split('/').any(|name| name == "..") {
            hierarchy.base = hierarchy.mount.join(group);
        }
    }
    Ok(found)
}

/// Moves a process into a cgroup beside those of containers, which gets a twentieth of the share of one of them when
/// processor or disk are short.
pub fn move_to_background(pid: i32) -> io::Result<()> {
    for hierarchy in hierarchies()?.iter().filter(|it| it.controllers.contains("cpu")) {
        let folder = hierarchy.base.join(BACKGROUND);
        fs::create_dir_all(&folder)?;
        let shares = [("cpu.weight", "1"), ("cpu.shares", "10"), ("io.weight", "1")];
        for (file, share) in shares.iter().filter(|(file, _)| folder.join(file).exists()) {
            fs::write(folder.join(file), share)?;
        }
        fs::write(folder.join("cgroup.procs"), pid.to_string())?;
    }
    Ok(())
}

/// The cgroup of a grain. `path` is relative to the root of every hierarchy, without a slash at either end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cgroup<'a> {
    pub path: &'a str,
}

/// Converts the error for a missing file or a removed cgroup to `None`.
fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
        result => result.map(Some),
    }
}

/// Appends a directory and all directories below it, deepest first.
fn collect_directories(folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let Some(entries) = none_if_missing(fs::read_dir(folder))? else { return Ok(()) };
    for entry in entries {
        let Some(entry) = none_if_missing(entry)? else { continue };
        if none_if_missing(entry.file_type())?.is_some_and(|kind| kind.is_dir()) {
            collect_directories(&entry.path(), found)?;
        }
    }
    found.push(folder.to_owned());
    Ok(())
}

impl Cgroup<'_> {
    /// Returns the directories of this cgroup and of those below it in each hierarchy, deepest first.
    fn folders(&self) -> io::Result<Vec<(Hierarchy, PathBuf)>> {
        let mut found = Vec::new();
        for hierarchy in hierarchies()? {
            let mut below = Vec::new();
            collect_directories(&hierarchy.base.join(self.path), &mut below)?;
            found.extend(below.into_iter().map(|folder| (hierarchy.clone(), folder)));
        }
        Ok(found)
    }

    /// Returns how many of its processes the kernel has killed for lack of memory.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn oom_kills(&self) -> io::Result<u64> {
        let mut folders = Vec::new();
        for hierarchy in hierarchies()?.iter().filter(|it| it.controllers.contains("memory")) {
            let folder = hierarchy.base.join(self.path);
            // Only the counter of version 2 includes the cgroups below.
            match hierarchy.unified {
                true => folders.push(folder),
                false => collect_directories(&folder, &mut folders)?,
            }
        }
        Ok(programs::count_oom_kills(&folders))
    }

    /// Makes the kernel reduce the memory of the container to this size once. It frees caches first, and then kills
    /// processes.
    ///
    /// # Errors
    /// Returns `Unsupported` with cgroup v1, which kills no process for a new limit.
    pub fn shrink_memory(&self, size: Bytes) -> io::Result<()> {
        let mut all = hierarchies()?.into_iter();
        let found = all.find(|it| it.unified && it.controllers.contains("memory"));
        let base = found.ok_or(io::ErrorKind::Unsupported)?.base;
        let file = base.join(self.path).join(SYSTEM).join("memory.max");
        let limit = fs::read(&file)?;
        fs::write(&file, size.0.to_string()).and(fs::write(&file, limit))
    }

    /// Creates the cgroup, and moves a process into it. Leaves out `cpuset` of version 1, where a new cgroup has no CPUs.
    pub fn adopt(&self, pid: i32) -> io::Result<()> {
        for hierarchy in
            hierarchies()?.iter().filter(|it| it.unified || !it.controllers.contains("cpuset"))
        {
            let folder = hierarchy.base.join(self.path);
            fs::create_dir_all(&folder)?;
            fs::write(folder.join("cgroup.procs"), pid.to_string())?;
        }
        Ok(())
    }

    /// Returns the pids of all processes in the cgroup and below it.
    pub fn pids(&self) -> io::Result<BTreeSet<i32>> {
        let mut pids = BTreeSet::new();
        for (_, folder) in self.folders()? {
            let text = none_if_missing(fs::read_to_string(folder.join("cgroup.procs")))?;
            pids.extend(
                text.iter().flat_map(|text| text.lines()).filter_map(|pid| pid.parse::<i32>().ok()),
            );
        }
        // The kernel reports 0 for a process in a PID namespace that is not visible from here.
        pids.remove(&0);
        Ok(pids)
    }

    /// Kills all processes in the cgroup, including those that are being forked, where the kernel supports this. The
    /// caller kills the others with signals. Afterwards no new process can start in the container.
    pub fn kill(&self) {
        self.thaw();
        for (hierarchy, folder) in self.folders().unwrap_or_default() {
            if hierarchy.base.join(self.path) != folder {
                let _ = fs::write(folder.join("pids.max"), "0");
            }
            if hierarchy.unified {
                let _ = fs::write(folder.join("cgroup.kill"), "1");
            }
        }
    }

    /// Reduces the share of the cgroup to a fifth of the default when processor or disk are short, so that many grains
    /// leave enough for the daemon. With `has_low_cpu_weight`, its CPU share is a fifth of that. Controllers
    /// that do not exist are skipped.
    pub fn reduce_share(&self, has_low_cpu_weight: bool) -> io::Result<()> {
        for hierarchy in hierarchies()? {
            let folder = hierarchy.base.join(self.path);
            for (controller, file, share) in reduced_shares(hierarchy.unified, has_low_cpu_weight) {
                let file = folder.join(file);
                if hierarchy.controllers.contains(controller) && file.exists() {
                    fs::write(file, share)?;
                }
            }
        }
        Ok(())
    }

    /// Sets `oom_score_adj` for all processes of the container. Their children inherit it.
    pub fn set_oom_score(&self, score: u16) -> io::Result<()> {
        let system = format!("{}/{SYSTEM}", self.path);
        // The second pass finds the children that were forked during the first.
        for _ in 0..2 {
            for pid in (Cgroup { path: &system }).pids()? {
                // The process can have ended.
                let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string());
            }
        }
        Ok(())
    }

    /// Suspends all processes of the container, or undoes this. What the container has frozen itself stays frozen.
    pub fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let (flag, state) = if is_frozen { ("1", "FROZEN") } else { ("0", "THAWED") };
        let path = format!("{}/{SYSTEM}", self.path);
        let all = hierarchies()?;
        let has_cgroup = |hierarchy: &&Hierarchy| hierarchy.base.join(&path).is_dir();
        if let Some(unified) = all.iter().filter(has_cgroup).find(|hierarchy| hierarchy.unified) {
            return fs::write(unified.base.join(&path).join("cgroup.freeze"), flag);
        }
        let first = all.iter().filter(has_cgroup).find(|one| one.controllers.contains("freezer"));
        let first = first.ok_or(io::ErrorKind::Unsupported)?;
        fs::write(first.base.join(&path).join("freezer.state"), state)
    }

    /// Returns whether the container is frozen, which means that all its processes are suspended.
    pub fn is_frozen(&self) -> io::Result<bool> {
        for hierarchy in hierarchies()? {
            let folder = hierarchy.base.join(self.path).join(SYSTEM);
            let events = none_if_missing(fs::read_to_string(folder.join("cgroup.events")))?;
            let state = none_if_missing(fs::read_to_string(folder.join("freezer.state")))?;
            if events.is_some_and(|text| text.lines().any(|line| line == "frozen 1"))
                || state.is_some_and(|text| text.trim() == "FROZEN")
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Resumes all processes, beginning at the top, because everything below a frozen cgroup stays frozen.
    pub fn thaw(&self) {
        for (hierarchy, folder) in self.folders().unwrap_or_default().iter().rev() {
            let (file, word) = if hierarchy.unified {
                ("cgroup.freeze", "0")
            } else {
                ("freezer.state", "THAWED")
            };
            let file = folder.join(file);
            if file.exists() {
                let _ = fs::write(file, word);
            }
        }
    }

    /// Removes the cgroup from every hierarchy. Fails if it still contains processes.
    pub fn remove(&self) -> io::Result<()> {
        for (_, folder) in self.folders()? {
            none_if_missing(fs::remove_dir(folder))?;
        }
        Ok(())
    }

    /// Returns the processor time of the container in milliseconds, its memory without inactive file cache, and its
    /// number of processes.
    pub fn usage(&self) -> io::Result<(u64, Bytes, u32)> {
        let (mut cpu_ms, mut memory) = (0, 0);
        for hierarchy in hierarchies()? {
            let folder = hierarchy.base.join(self.path).join(SYSTEM);
            let read = |name: &str| none_if_missing(fs::read_to_string(folder.join(name)));
            let number = |text: String| text.trim().parse::<u64>().ok();
            let controls = |name: &str| hierarchy.controllers.contains(name);
            if hierarchy.unified {
                let stat = read("cpu.stat")?.unwrap_or_default();
                cpu_ms = cpu_ms.max(field(&stat, "usage_usec") / 1000);
            } else if controls("cpuacct") {
                cpu_ms =
                    cpu_ms.max(read("cpuacct.usage")?.and_then(number).unwrap_or(0) / 1_000_000);
            }
            let names = if hierarchy.unified {
                ("memory.current", "inactive_file")
            } else {
                ("memory.usage_in_bytes", "total_inactive_file")
            };
            if controls("memory") {
                let used = read(names.0)?.and_then(number).unwrap_or(0);
                let stat = read("memory.stat")?.unwrap_or_default();
                memory = used.saturating_sub(field(&stat, names.1));
            }
        }
        let system = format!("{}/{SYSTEM}", self.path);
        let processes = Cgroup { path: &system }.pids()?.len();
        Ok((cpu_ms, Bytes(memory), u32::try_from(processes).unwrap_or(u32::MAX)))
    }

    /// Returns whether one of these lines of `/proc/<pid>/cgroup` is in this cgroup.
    pub(crate) fn contains_process(&self, lines: &str) -> bool {
        grain_cgroups(lines).any(|group| group == self.path)
    }
}

/// Returns controller, file and value for the shares of a grain.
fn reduced_shares(
    unified: bool,
    has_low_cpu_weight: bool,
) -> [(&'static str, &'static str, &'static str); 2] {
    let (weight, shares) = if has_low_cpu_weight { ("4", "41") } else { ("20", "205") };
    match unified {
        true => [("cpu", "cpu.weight", weight), ("io", "io.weight", "20")],
        false => [("cpu", "cpu.shares", shares), ("blkio", "blkio.bfq.weight", "20")],
    }
}

/// Returns whether one of these lines of `/proc/<pid>/cgroup` belongs to a grain of any run directory.
pub(crate) fn is_grain_cgroup(lines: &str) -> bool {
    grain_cgroups(lines).next().is_some()
}

/// Returns the cgroup names of grains in lines of `/proc/<pid>/cgroup`. Only the outermost one of each line counts,
/// because a grain can choose any name for cgroups inside its own.
fn grain_cgroups(lines: &str) -> impl Iterator<Item = &str> {
    let paths = lines.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    paths.filter_map(|path| path.split('/').find(|name| is_grain_cgroup_name(name)))
}

/// Number of characters that identify the run directory and the grain.
const NAME: (usize, usize) = (16, 26);

fn is_grain_cgroup_name(name: &str) -> bool {
    let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
    let plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    parts.is_some_and(|(run, grain)| (run.len(), grain.len()) == NAME && plain(run) && plain(grain))
}

/// Returns the number after a name in a file with one name and one number per line.
pub(crate) fn field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_hierarchies_are_found_among_the_mounts() {
        let text = "proc /proc proc rw 0 0\n\
            cgroup /sys/fs/cgroup/cpu cgroup rw,relatime,cpu,cpuacct 0 0\n\
            cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\nodd\n";
        let found = parse_mounts(text);
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].mount, Path::new("/sys/fs/cgroup/cpu"));
        assert!(!found[0].unified && found[0].controllers.contains("cpuacct"));
        assert!(found[1].unified && found[1].controllers.is_empty());
    }

    #[test]
    fn cgroup_contains_descendants_but_not_siblings() {
        const ONE: &str = "scrap-0123456789abcdef-00000000000000000000000001";
        const TWO: &str = "scrap-0123456789abcdef-00000000000000000000000002";
        let group = Cgroup { path: ONE };
        for (lines, held) in [
            (format!("0::/{ONE}"), true),
            (format!("4:memory:/\n0::/{ONE}/system/init.scope"), true),
            (format!("7:pids:/{ONE}/system\n0::/"), true),
            (format!("0::/init/{ONE}/monitor"), true),
            (format!("0::/{TWO}"), false),
            (format!("0::/{TWO}/system/{ONE}"), false),
            (format!("0::/{ONE}x"), false),
            (String::new(), false),
        ] {
            assert_eq!(group.contains_process(&lines), held, "{lines}");
        }
        assert!(is_grain_cgroup(&format!("0::/a/{TWO}/system")));
        assert!(!is_grain_cgroup("0::/scrap-lab/scrap-0123456789abcdef-2"));
    }

    #[test]
    fn cgroup_of_process_is_found_in_every_hierarchy() {
        let mounts =
            "c /a cgroup rw,cpu 0 0\nc /b cgroup rw,name=systemd 0 0\nc /c cgroup2 rw 0 0\n";
        let lines = "3:cpu,cpuacct:/one\n2:name=systemd:/two:x\n0::/three\n";
        let found = parse_mounts(mounts);
        let groups: Vec<_> = found.iter().map(|one| cgroup_path(one, lines)).collect();
        assert_eq!(groups, [Some("/one"), Some("/two:x"), Some("/three")]);
    }

    #[test]
    fn numbers_are_read_by_their_names() {
        let text = "inactive_file 7\ntotal_inactive_file 12\nusage_usec 3000\n";
        assert_eq!((field(text, "total_inactive_file"), field(text, "inactive_file")), (12, 7));
        assert_eq!(field(text, "missing"), 0);
    }
}
