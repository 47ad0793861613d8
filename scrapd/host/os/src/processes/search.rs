//! Finds the processes of a grain: those that descend from its keeper, are in its session, carry its tag, or are in its
//! container or jail. The daemon, the keepers and `scrap-guard` use the same search. All its memory is allocated in
//! advance, because the guard must not allocate any while it watches.

use std::io;

use rustix::io::Errno;

use super::kernel::{self, ProcessReader, TEXT};
use super::{Process, ScopeKind, Stat};
use crate::ids::IdRange;
use crate::jail_kernel;

/// Maximum number of passes over all processes. A pass can miss a process whose parent changes meanwhile; the next pass
/// finds it.
const PASSES_MAX: u32 = 64;

/// Identifies the processes of a grain.
#[derive(Debug, Clone, Copy)]
pub struct ProcessSelector<'a> {
    /// The keeper. All its descendants and all processes in its session belong to the grain.
    pub keeper: Process,
    /// Prefix of the value of [`super::TAG`]. A complete tag is never a prefix of another one.
    pub tag: &'a [u8],
    /// `None` if the grain has no isolation.
    pub scope: Option<ScopeSelector<'a>>,
}

/// Identifies a container or a jail.
#[derive(Debug, Clone, Copy)]
pub struct ScopeSelector<'a> {
    pub kind: ScopeKind,
    /// Path of the cgroup, or name of the jail.
    pub name: &'a str,
    /// User ids of the container. `None` if they are unknown.
    pub ids: Option<IdRange>,
}

/// Buffers for the search, and the processes that the last search has found.
pub struct Search {
    pub proc: ProcessReader,
    me: i32,
    found: Pids,
    text: Vec<u8>,
}

/// A set of pids, with one bit for each possible pid.
struct Pids(Vec<u64>);

fn bit(pid: i32) -> Option<(usize, u64)> {
    let pid = usize::try_from(pid).ok()?;
    Some((pid / 64, 1 << (pid % 64)))
}

impl Pids {
    fn add(&mut self, pid: i32) {
        if let Some((word, bit)) = bit(pid)
            && let Some(word) = self.0.get_mut(word)
        {
            *word |= bit;
        }
    }

    fn contains(&self, pid: i32) -> bool {
        bit(pid).is_some_and(|(word, bit)| self.0.get(word).is_some_and(|word| word & bit != 0))
    }
}

impl Search {
    /// Allocates all buffers.
    ///
    /// # Errors
    /// If the processes of this machine cannot be read.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            proc: ProcessReader::for_listing()?,
            me: rustix::process::getpid().as_raw_nonzero().get(),
            found: Pids(vec![0; kernel::pid_max()? / 64 + 1]),
            text: vec![0; TEXT],
        })
    }

    /// Calls `visit` for every live process of the target, except for the keeper and the current process. Repeats
    /// passes over all processes of the machine until no further one is found.
    ///
    /// Returns an error as a value if a process could not be assigned. The others were shown, but there may be more.
    ///
    /// # Errors
    /// If not all processes could be read. The search has ended early.
    pub fn find(
        &mut self,
        target: &ProcessSelector<'_>,
        visit: &mut dyn FnMut(Stat),
    ) -> Result<Option<Errno>, Errno> {
        let Self { proc, me, found, text } = self;
        found.0.fill(0);
        let is_keeper = |stat: Stat| stat.process == target.keeper;
        let at_its_pid = proc.stat(target.keeper.pid);
        // A keeper that cannot be read may be alive.
        if at_its_pid.map_or(true, |stat| stat.is_some_and(is_keeper)) {
            found.add(target.keeper.pid);
        }
        // The kernel reuses a pid only after the last process of its session has ended.
        let reused = at_its_pid.is_ok_and(|stat| stat.is_some_and(|stat| !is_keeper(stat)));
        let session = (!reused).then_some(target.keeper.pid);
        let mut unclear = None;
        for _ in 0..PASSES_MAX {
            let mut more = false;
            proc.for_each_process(&mut |stat| {
                let pid = stat.process.pid;
                if found.contains(pid) {
                    return;
                }
                let is_child = found.contains(stat.parent);
                let belongs =
                    if is_child { Ok(true) } else { target.matches(proc, stat, session, text) };
                match belongs {
                    Ok(true) => {
                        found.add(pid);
                        more = true;
                        if target.is_reported(stat, *me) {
                            visit(stat);
                        }
                    }
                    Ok(false) => (),
                    Err(error) => unclear = Some(error),
                }
            })?;
            if !more {
                break;
            }
        }
        Ok(unclear)
    }

    /// Kills the processes that the last [`Self::find`] has found. Recognises them by their pids, because the guard has
    /// no memory for a list of any length. Callers that may allocate memory signal the processes that they were shown.
    ///
    /// # Errors
    /// If not all processes could be read. The others were killed.
    pub fn kill_found(&self, target: &ProcessSelector<'_>) -> Result<(), Errno> {
        self.proc.for_each_process(&mut |stat| {
            if self.found.contains(stat.process.pid) && target.is_reported(stat, self.me) {
                self.proc.signal(stat.process, rustix::process::Signal::KILL);
            }
        })
    }
}

impl ProcessSelector<'_> {
    /// Returns whether a process is alive, and neither the keeper nor the current process.
    fn is_reported(&self, stat: Stat, me: i32) -> bool {
        !stat.ended && stat.process != self.keeper && stat.process.pid != me
    }

    /// Returns whether a process belongs to the grain regardless of its parent. `session` is that of the keeper.
    fn matches(
        &self,
        proc: &ProcessReader,
        stat: Stat,
        session: Option<i32>,
        text: &mut [u8],
    ) -> Result<bool, Errno> {
        let pid = stat.process.pid;
        let is_inside = match self.scope {
            Some(ScopeSelector { kind: ScopeKind::Cgroup, name, ids }) => {
                proc.is_in_container(pid, name, ids, text)?
            }
            Some(ScopeSelector { kind: ScopeKind::Jail, name, .. }) => {
                is_in_jail(proc, stat, name)?
            }
            None => false,
        };
        if is_inside {
            return Ok(true);
        }
        let younger = stat.process.started >= self.keeper.started;
        Ok(younger && (Some(stat.session) == session || proc.has_tag(pid, self.tag, text)?))
    }
}

/// Returns whether a process is in a jail with this name. A dying jail and its successor can have the same name, and
/// the id of a jail can be reused, so the name is looked up for each process.
pub(super) fn is_in_jail(reader: &ProcessReader, stat: Stat, name: &str) -> Result<bool, Errno> {
    reader.jail_id(stat)?.map_or(Ok(false), |id| jail_kernel::has_name(id, name))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;

    use super::*;
    use crate::processes::TAG;

    /// Size of the buffer in which Linux reads an environment.
    const TEXT: usize = 64 << 10;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "starts processes for the test to find")]
    fn tag_is_found_behind_any_number_of_other_variables() {
        let mut search = Search::new().unwrap();
        let tag = format!("long.{}.", std::process::id());
        let keeper = Process { pid: i32::MAX, started: 0 };
        let target = ProcessSelector { keeper, tag: tag.as_bytes(), scope: None };
        // The variable can be anywhere, including across the end of the buffer.
        for length in [TEXT - 40, TEXT - 20, TEXT - 8, TEXT - 3, TEXT, 2 * TEXT - 33, 100_000] {
            let mut child = std::process::Command::new("sleep")
                .arg("1000")
                .env_clear()
                .env("A", "x".repeat(length))
                .env(TAG, format!("{tag}ab"))
                .spawn()
                .unwrap();
            let mut found = Vec::new();
            while found.is_empty() {
                let unclear = search.find(&target, &mut |stat| found.push(stat.process.pid));
                assert_eq!(unclear, Ok(None));
            }
            assert_eq!(found, [child.id().cast_signed()]);
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "starts a process that the search must not find")]
    fn session_at_the_reused_pid_of_a_keeper_does_not_belong_to_the_grain() {
        let mut search = Search::new().unwrap();
        let mut login = std::process::Command::new("sleep");
        // SAFETY: `setsid` allocates no memory and takes no lock.
        #[expect(unsafe_code, reason = "not every system has a program that begins a session")]
        let login = unsafe { login.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
        let mut login = login.arg("1000").spawn().unwrap();
        let pid = login.id().cast_signed();
        let stat = search.proc.stat(pid).unwrap().unwrap();
        assert_eq!(stat.session, pid);
        let mut found = |keeper| {
            let target = ProcessSelector { keeper, tag: b"none", scope: None };
            let mut found = Vec::new();
            assert_eq!(search.find(&target, &mut |stat| found.push(stat.process.pid)), Ok(None));
            found
        };
        assert!(found(Process { pid, started: stat.process.started - 1 }).is_empty());
        login.kill().unwrap();
        login.wait().unwrap();
    }
}
