//! Finds and kills the remaining processes of a grain without allocating memory, writing to a disk or starting a
//! program. All buffers are allocated before the guard begins to watch.

use std::ffi::CStr;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::Signal;
use scrap_host_os::cgroups::{self, Hierarchy, SYSTEM};
use scrap_host_os::jail_kernel;
use scrap_host_os::processes::{Process, ProcessSelector, ScopeKind, ScopeSelector, Search};

use super::shared_state::{GROUP_MAX, GuardSlot, Holder, TAG_MAX};

/// Maximum length of a path in a cgroup hierarchy.
const PATH: usize = 1024;

/// Buffers for the names in a [`ProcessSelector`].
pub(super) struct NameBuffers {
    tag: [u8; TAG_MAX],
    group: [u8; GROUP_MAX],
}

impl NameBuffers {
    pub(super) const fn new() -> Self {
        Self { tag: [0; TAG_MAX], group: [0; GROUP_MAX] }
    }

    /// Returns the target that a slot describes, or `None` if the slot is free or incomplete.
    pub(super) fn target(&mut self, slot: &GuardSlot<'_>) -> Option<ProcessSelector<'_>> {
        let keeper = match slot.holder() {
            Holder::Keeper(keeper) => keeper,
            Holder::Free | Holder::Entering(_) => return None,
        };
        let tag = slot.tag(&mut self.tag);
        let group = std::str::from_utf8(slot.group(&mut self.group)).ok();
        let scope = group.filter(|group| !group.is_empty());
        let scope = scope.map(|name| ScopeSelector { kind: slot.kind(), name, ids: slot.ids() });
        Some(ProcessSelector { keeper, tag, scope })
    }
}

/// Whether the processes that are found are also killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SweepMode {
    Count,
    Kill,
}

/// Everything that the guard needs to find and kill processes.
pub(super) struct Sweep {
    search: Search,
    hierarchies: Vec<Hierarchy>,
}

impl Sweep {
    /// Allocates all buffers.
    ///
    /// # Errors
    /// If the processes of this machine cannot be read.
    pub(super) fn new() -> io::Result<Self> {
        // Without cgroups there are no containers.
        let hierarchies = cgroups::hierarchies().unwrap_or_default();
        Ok(Self { search: Search::new()?, hierarchies })
    }

    /// Returns whether a process is alive. A process that cannot be read counts as alive.
    pub(super) fn is_alive(&self, process: Process) -> bool {
        self.search.proc.is_alive(process)
    }

    /// Returns whether there is a live process with this pid.
    pub(super) fn is_pid_alive(&self, pid: i32) -> bool {
        let found = self.search.proc.stat(pid);
        found.map_or(true, |stat| stat.is_some_and(|stat| !stat.ended))
    }

    /// Sends a signal to exactly this process.
    pub(super) fn signal(&self, process: Process, signal: Signal) {
        self.search.proc.signal(process, signal);
    }

    /// Searches for the processes of the target. Kills them only when no further one is found, because a process may
    /// not be recognisable any more after its parent has died. Returns the number of live processes that were found.
    /// The keeper is neither counted nor killed.
    ///
    /// # Errors
    /// If a process could not be read, so that the result is unknown.
    pub(super) fn run(
        &mut self,
        target: &ProcessSelector<'_>,
        mode: SweepMode,
    ) -> Result<u32, Errno> {
        let mut found = 0;
        let unclear = self.search.find(target, &mut |_| found += 1)?;
        if mode == SweepMode::Kill && found > 0 {
            self.search.kill_found(target)?;
            #[cfg(target_os = "linux")]
            if let Some(ScopeSelector { kind: ScopeKind::Cgroup, name, .. }) = target.scope {
                super::thaw::thaw_all(&self.hierarchies, name);
            }
        }
        unclear.map_or(Ok(found), Err)
    }

    /// Removes the jail of the target or kills its cgroup, so that no further process can start in it.
    ///
    /// # Errors
    /// If the jail cannot be removed.
    pub(super) fn close_scope(&self, target: &ProcessSelector<'_>) -> Result<(), Errno> {
        match target.scope {
            Some(ScopeSelector { kind: ScopeKind::Jail, name, .. }) => jail_kernel::remove(name)?,
            Some(ScopeSelector { kind: ScopeKind::Cgroup, name, .. }) => self.kill_group(name),
            None => (),
        }
        Ok(())
    }

    /// Kills all processes in the cgroup where the kernel supports this, prevents new ones, and thaws frozen ones so
    /// that they can die. Unlike [`cgroups::Cgroup::kill`], reaches only the cgroups that SCRAP has created, so
    /// that the number of those that the grain has created cannot delay the signals.
    fn kill_group(&self, group: &str) {
        for hierarchy in &self.hierarchies {
            let base = hierarchy.base.as_os_str().as_bytes();
            for below in ["", SYSTEM] {
                let parts = [base, group.as_bytes(), below.as_bytes()];
                if !below.is_empty() {
                    write_control_file(&parts, "pids.max", "0");
                }
                if hierarchy.unified {
                    write_control_file(&parts, "cgroup.kill", "1");
                    write_control_file(&parts, "cgroup.freeze", "0");
                } else {
                    write_control_file(&parts, "freezer.state", "THAWED");
                }
            }
        }
    }
}

/// Writes a value into a file of a cgroup. Does nothing if the file does not exist.
fn write_control_file(folders: &[&[u8]], file: &str, word: &str) {
    let mut path = [0_u8; PATH];
    let mut rest = path.as_mut_slice();
    let folders = folders.iter().copied().filter(|folder| !folder.is_empty());
    let mut parts = folders.flat_map(|folder| [folder, b"/".as_slice()]).chain([file.as_bytes()]);
    if parts.try_for_each(|part| rest.write_all(part)).is_err() {
        return;
    }
    let Ok(path) = CStr::from_bytes_until_nul(&path) else { return };
    if let Ok(file) = rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()) {
        let _ = rustix::io::write(&file, word.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    use rustix::process::Pid;

    use super::*;
    use scrap_host_os::processes::TAG;

    #[test]
    fn control_file_of_a_cgroup_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let group = folder.path().join("scrap-a-b/system");
        std::fs::create_dir_all(&group).unwrap();
        std::fs::write(group.join("pids.max"), "max").unwrap();
        let base = folder.path().as_os_str().as_bytes();
        write_control_file(&[base, b"scrap-a-b", b"system"], "pids.max", "0");
        write_control_file(&[base, b"scrap-a-b", b""], "pids.max", "0");
        assert_eq!(std::fs::read_to_string(group.join("pids.max")).unwrap(), "0ax");
        assert!(!folder.path().join("scrap-a-b/pids.max").exists());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "starts processes for the test to find")]
    fn pass_kills_tagged_processes_and_their_children() {
        let mut sweep = Sweep::new().unwrap();
        let tag = format!("sweep.{}.", std::process::id());
        // The child of the shell has no tag, so it can be found only through its parent.
        let mut child = Command::new("sh")
            .args(["-c", "env -i sleep 1000 & echo $!; wait"])
            .env(TAG, format!("{tag}ab"))
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut below = String::new();
        let message = child.stdout.take().unwrap();
        BufReader::new(message).read_line(&mut below).unwrap();
        let below = Pid::from_raw(below.trim().parse().unwrap()).unwrap();
        let keeper = Process { pid: i32::MAX, started: 0 };
        let target = ProcessSelector { keeper, tag: tag.as_bytes(), scope: None };
        while sweep.run(&target, SweepMode::Count).unwrap() != 2 {
            std::thread::yield_now();
        }
        let other = ProcessSelector { keeper, tag: b"sweep.0.", scope: None };
        assert_eq!(sweep.run(&other, SweepMode::Kill).unwrap(), 0);
        // The parent may be dead before its child is examined. A keeper would adopt this child, and the next pass would
        // find it.
        let killed = sweep.run(&target, SweepMode::Kill).unwrap();
        assert!((1..=2).contains(&killed), "{killed}");
        if killed == 1 {
            rustix::process::kill_process(below, Signal::KILL).unwrap();
        }
        child.wait().unwrap();
        while sweep.run(&target, SweepMode::Count).unwrap() != 0 {
            std::thread::yield_now();
        }
    }

    #[test]
    fn is_there_ignores_unused_pids() {
        let sweep = Sweep::new().unwrap();
        assert!(sweep.is_pid_alive(Process::current().pid) && !sweep.is_pid_alive(i32::MAX));
    }
}
