//! Sets the limits of a grain in its cgroup, for cgroup v1 and v2. Never sets a memory limit for which the kernel would
//! have to kill processes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu};

use super::{collect_directories, field};

/// Period of the CPU limit, in microseconds.
const PERIOD_US: u64 = 100_000;

/// A file in the cgroup of a grain, with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupFile {
    /// Whether it belongs to cgroup v2.
    pub unified: bool,
    /// Its name, which begins with that of its controller.
    pub name: &'static str,
    pub value: String,
}

impl CgroupFile {
    pub fn controller(&self) -> &'static str {
        self.name.split('.').next().unwrap_or_default()
    }
}

/// Returns the files that set the limits. A limit of zero has none. `is_unified` returns whether a controller belongs to
/// cgroup v2, or an error if there is no such controller.
pub fn limit_files<E>(
    limits: Limits,
    limits_swap: bool,
    is_unified: impl Fn(&'static str) -> Result<bool, E>,
) -> Result<Vec<CgroupFile>, E> {
    let mut files = Vec::new();
    if limits.memory.0 > 0 {
        files.extend(memory_files(limits.memory, is_unified("memory")?, limits_swap));
    }
    if limits.pids > 0 {
        let unified = is_unified("pids")?;
        files.push(CgroupFile { unified, name: "pids.max", value: limits.pids.to_string() });
    }
    if limits.cpu.0 > 0 {
        files.extend(processor_files(limits.cpu, is_unified("cpu")?));
    }
    Ok(files)
}

fn memory_files(memory: Bytes, unified: bool, limits_swap: bool) -> Vec<CgroupFile> {
    let bytes = memory.0.to_string();
    // The limit of cgroup v1 is that of memory and swap space together.
    let (name, swap_name, swap) = match unified {
        true => ("memory.max", "memory.swap.max", "0".to_owned()),
        false => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes.clone()),
    };
    let mut files = vec![CgroupFile { unified, name, value: bytes }];
    if limits_swap {
        files.push(CgroupFile { unified, name: swap_name, value: swap });
    }
    files
}

fn processor_files(cpu: MilliCpu, unified: bool) -> Vec<CgroupFile> {
    // The kernel accepts no quota below one millisecond.
    let quota = (cpu.0.saturating_mul(PERIOD_US) / 1000).max(1000);
    let file = |name, value| CgroupFile { unified, name, value };
    match unified {
        true => vec![file("cpu.max", format!("{quota} {PERIOD_US}"))],
        false => vec![
            file("cpu.cfs_period_us", PERIOD_US.to_string()),
            file("cpu.cfs_quota_us", quota.to_string()),
        ],
    }
}

/// Result of a change of the memory limit.
#[derive(Debug, PartialEq, Eq)]
pub enum MemoryLimit {
    Set,
    /// The old limit stays, because the grain needs this much.
    InUse(Bytes),
}

/// Writes limits to the cgroup of a running grain. `folder` returns its folder in the hierarchy of a file.
pub fn write_limits(
    files: &[CgroupFile],
    folder: impl Fn(&CgroupFile) -> io::Result<PathBuf>,
) -> io::Result<MemoryLimit> {
    let (memory, others): (Vec<_>, Vec<_>) =
        files.iter().partition(|file| file.controller() == "memory");
    for file in others {
        let folder = folder(file)?;
        let write = || fs::write(folder.join(file.name), &file.value);
        write().or_else(|_| adapt_cgroups_below(&folder, file).and_then(|()| write()))?;
    }
    let Some(first) = memory.first() else { return Ok(MemoryLimit::Set) };
    let folder = folder(first)?;
    if first.unified { limit_memory(&folder, &memory) } else { limit_memory_v1(&folder, &memory) }
}

/// Fits the cgroups that a grain has created into its new processor limit. cgroup v1 rejects a limit that they exceed.
fn adapt_cgroups_below(folder: &Path, file: &CgroupFile) -> io::Result<()> {
    let mut all = Vec::new();
    collect_directories(folder, &mut all)?;
    let below = all.iter().filter(|it| *it != folder);
    match (file.unified, file.name) {
        (false, "cpu.cfs_quota_us") => {
            let wanted: u64 = file.value.parse().map_err(io::Error::other)?;
            for group in below {
                let quota = read_number(&group.join(file.name))?.saturating_mul(PERIOD_US);
                if quota > wanted.saturating_mul(read_number(&group.join("cpu.cfs_period_us"))?) {
                    fs::write(group.join(file.name), "-1")?;
                }
            }
        }
        (false, "cpuset.cpus") => {
            // At each step, a cgroup must have all processors of those below it.
            let old = fs::read_to_string(folder.join(file.name))?;
            for group in all.iter().rev() {
                fs::write(group.join(file.name), format!("{},{}", old.trim(), file.value))?;
            }
            for group in below {
                fs::write(group.join(file.name), &file.value)?;
            }
        }
        _ => (),
    }
    Ok(())
}

/// Reads a file with one number. The word `max` stands for the largest one.
fn read_number(path: &Path) -> io::Result<u64> {
    let text = fs::read_to_string(path)?;
    Ok(text.trim().parse().unwrap_or(u64::MAX))
}

/// Sets the memory limit with cgroup v2.
fn limit_memory(folder: &Path, files: &[&CgroupFile]) -> io::Result<MemoryLimit> {
    let result = lower_or_raise_memory(folder, files);
    // Always, because an earlier daemon may have been killed before this line.
    fs::write(folder.join("memory.high"), "max")?;
    result
}

/// Sets the memory limit unless the container needs more. The kernel would kill processes then. While the limit becomes
/// lower, `memory.high` makes the kernel free the file cache, and slows processes down that need more.
fn lower_or_raise_memory(folder: &Path, files: &[&CgroupFile]) -> io::Result<MemoryLimit> {
    let Some(first) = files.first() else { return Ok(MemoryLimit::Set) };
    let bytes: u64 = first.value.parse().map_err(io::Error::other)?;
    // The kernel does the same with a limit.
    let wanted = bytes - bytes % rustix::param::page_size() as u64;
    let held = read_number(&folder.join("memory.max"))?;
    if wanted == held {
        return Ok(MemoryLimit::Set);
    }
    if wanted < held {
        let stat = fs::read_to_string(folder.join("memory.stat"))?;
        let cache = field(&stat, "inactive_file").saturating_add(field(&stat, "active_file"));
        let current = folder.join("memory.current");
        let needed = read_number(&current)?.saturating_sub(cache);
        if needed > wanted {
            return Ok(MemoryLimit::InUse(Bytes(needed)));
        }
        fs::write(folder.join("memory.high"), &first.value)?;
        let used = read_number(&current)?;
        if used > wanted {
            return Ok(MemoryLimit::InUse(Bytes(used)));
        }
    }
    for file in files {
        fs::write(folder.join(file.name), &file.value)?;
    }
    Ok(MemoryLimit::Set)
}

/// Sets the memory limit with cgroup v1, where the kernel refuses a limit that is too low.
fn limit_memory_v1(folder: &Path, files: &[&CgroupFile]) -> io::Result<MemoryLimit> {
    let mut files = files.to_vec();
    let Some(first) = files.first() else { return Ok(MemoryLimit::Set) };
    let wanted: u64 = first.value.parse().map_err(io::Error::other)?;
    // The limit for memory must never be higher than the one for memory and swap space together, which is the last file.
    if wanted > read_number(&folder.join(first.name))? {
        files.reverse();
    }
    for file in files {
        match fs::write(folder.join(file.name), &file.value) {
            Err(error) if error.raw_os_error() == Some(Errno::BUSY.raw_os_error()) => {
                let usage = file.name.replace("limit_in_bytes", "usage_in_bytes");
                let used = read_number(&folder.join(usage))?;
                return Ok(MemoryLimit::InUse(Bytes(used)));
            }
            written => written?,
        }
    }
    Ok(MemoryLimit::Set)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the files of a container that uses this many MiB, with a limit of 64 MiB.
    fn cgroup(used: u64, cache: u64) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("memory.max", (64_u64 << 20).to_string()),
            ("memory.high", "4096".to_owned()),
            ("memory.current", format!("{}\n", used << 20)),
            ("memory.stat", format!("anon 1\ninactive_file {}\nactive_file 0\n", cache << 20)),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        folder
    }

    #[test]
    fn memory_limit_never_becomes_lower_than_the_used_memory() {
        let in_use = |used: u64| MemoryLimit::InUse(Bytes(used << 20));
        for (used, cache, wanted, expected) in [
            (60, 0, 128_u64, MemoryLimit::Set),
            (64, 0, 64, MemoryLimit::Set),
            (30, 0, 32, MemoryLimit::Set),
            (60, 10, 32, in_use(50)),
            // The kernel does not free the cache of this test.
            (60, 40, 32, in_use(60)),
        ] {
            let folder = cgroup(used, cache);
            let value = (wanted << 20).to_string();
            let file = CgroupFile { unified: true, name: "memory.max", value };
            let result = limit_memory(folder.path(), &[&file]).unwrap();
            assert_eq!(result, expected, "{used} {cache} {wanted}");
            let limit = read_number(&folder.path().join("memory.max")).unwrap() >> 20;
            assert_eq!(limit, if expected == MemoryLimit::Set { wanted } else { 64 });
            assert_eq!(fs::read_to_string(folder.path().join("memory.high")).unwrap(), "max");
        }
    }
}
