//! Finds the processes of a grain: those that descend from its keeper, are in its session, carry its tag, or are in its
//! container. The daemon, the keepers and `scrap-guard` use the same search. All its memory is allocated in advance,
//! because the guard must not allocate any while it watches.

use std::io;

use rustix::io::Errno;

use super::proc_fs::{self, ProcFs};
use super::{Process, Stat, TAG};
use crate::cgroups::{self, Cgroup};
use crate::runtime::IdRange;

/// Buffer size for a file of `/proc`.
const TEXT: usize = 64 << 10;
/// Maximum number of passes over all processes. A pass can miss a process whose parent changes meanwhile; the next pass
/// finds it.
const PASSES_MAX: u32 = 64;

/// Checks whether the contents of a file in `/proc/<pid>` refer to one of these user ids.
type UidMatcher = fn(&str, IdRange) -> bool;

/// Identifies the processes of a grain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcessSelector<'a> {
    /// The keeper. All its descendants and all processes in its session belong to the grain.
    pub(crate) keeper: Process,
    /// Prefix of the value of [`TAG`]. A complete tag is never a prefix of another one.
    pub(crate) tag: &'a [u8],
    /// Path of the cgroup, if the grain is a container.
    pub(crate) group: Option<&'a str>,
    /// User ids of the container. `None` if they are unknown.
    pub(crate) ids: Option<IdRange>,
}

/// Buffers for the search, and the processes that the last search has found.
pub(crate) struct Search {
    pub(crate) proc: ProcFs,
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
    /// If `/proc` does not exist or cannot be read.
    pub(crate) fn new() -> io::Result<Self> {
        let pid_max = std::fs::read_to_string("/proc/sys/kernel/pid_max")?;
        let pid_max: usize = pid_max.trim().parse().map_err(io::Error::other)?;
        Ok(Self {
            proc: ProcFs::open()?,
            me: rustix::process::getpid().as_raw_nonzero().get(),
            found: Pids(vec![0; pid_max / 64 + 1]),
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
    pub(crate) fn find(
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
    #[cfg(target_os = "linux")]
    pub(crate) fn kill_found(&self, target: &ProcessSelector<'_>) -> Result<(), Errno> {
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
        proc: &ProcFs,
        stat: Stat,
        session: Option<i32>,
        text: &mut [u8],
    ) -> Result<bool, Errno> {
        let pid = stat.process.pid;
        if self.matches_container(proc, pid, text)? {
            return Ok(true);
        }
        let younger = stat.process.started >= self.keeper.started;
        Ok(younger && (Some(stat.session) == session || self.is_tagged(proc, pid, text)?))
    }

    /// Returns whether a process is in the cgroup, has a user id of the grain, or is in a user namespace that maps to
    /// these ids.
    fn matches_container(&self, proc: &ProcFs, pid: i32, text: &mut [u8]) -> Result<bool, Errno> {
        let Some(path) = self.group else { return Ok(false) };
        let Some(lines) = proc.text(pid, "cgroup", text)? else { return Ok(false) };
        if (Cgroup { path }).contains_process(lines) {
            return Ok(true);
        }
        // Two nodes on one machine use the same ids for the same grain. A process in the cgroup of another grain or
        // node belongs there.
        let Some(ids) = self.ids.filter(|_| !cgroups::is_grain_cgroup(lines)) else {
            return Ok(false);
        };
        let checks: [(&str, UidMatcher); 2] = [("status", has_uid_in), ("uid_map", maps_uids_to)];
        for (file, check) in checks {
            if proc.text(pid, file, text)?.is_some_and(|text| check(text, ids)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the environment of a process contains the tag. The environment of another user's process cannot
    /// be read. Such a process does not belong to the grain.
    fn is_tagged(&self, proc: &ProcFs, pid: i32, text: &mut [u8]) -> Result<bool, Errno> {
        let Some(file) = proc.file(pid, "environ")? else { return Ok(false) };
        // The variable can cross the end of the buffer. Keep as many bytes as it can have for the next read.
        let variable_length = TAG.len() + 1 + self.tag.len();
        let (mut carried_over, mut first) = (0, true);
        loop {
            let Some(free_space) = text.get_mut(carried_over..) else { return Ok(false) };
            let free_length = free_space.len();
            let Some(read_length) = proc_fs::read_to_buffer(&file, free_space)? else {
                return Ok(false);
            };
            let available = text.get(..carried_over + read_length).unwrap_or_default();
            let begins = |at: usize| {
                let value = available.get(at..).and_then(|rest| rest.strip_prefix(TAG.as_bytes()));
                let value = value.and_then(|rest| rest.strip_prefix(b"="));
                value.is_some_and(|value| value.starts_with(self.tag))
            };
            let mut ends = available.iter().enumerate().filter(|(_, byte)| **byte == 0);
            if (first && begins(0)) || ends.any(|(at, _)| begins(at + 1)) {
                return Ok(!self.tag.is_empty());
            }
            if read_length < free_length {
                return Ok(false);
            }
            let from = available.len().saturating_sub(variable_length);
            carried_over = available.len() - from;
            text.copy_within(from.., 0);
            first = false;
        }
    }
}

/// Returns whether `/proc/<pid>/status` contains one of these user ids as real, effective, saved or file system id.
fn has_uid_in(status: &str, ids: IdRange) -> bool {
    let users = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    let mut users = users.unwrap_or_default().split_ascii_whitespace();
    users.any(|user| user.parse().is_ok_and(|user| ids.contains(user)))
}

/// Returns whether `/proc/<pid>/uid_map`, read from the host, maps to these user ids.
fn maps_uids_to(map: &str, ids: IdRange) -> bool {
    let mut outside = map.lines().filter_map(|line| line.split_ascii_whitespace().nth(1));
    outside.any(|outside| outside.parse().is_ok_and(|outside| ids.contains(outside)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_ids_of_a_grain_are_found_in_status_and_uid_map() {
        let ids = IdRange { base: 1_000_000, count: 65_536 };
        assert!(has_uid_in("Name:\tx\nUid:\t0\t1000000\t0\t0\n", ids));
        assert!(has_uid_in("Uid:\t0\t0\t0\t1065535\n", ids));
        assert!(!has_uid_in("Uid:\t0\t999999\t1065536\t0\nGid:\t1000000\n", ids));
        assert!(!has_uid_in("", ids));
        assert!(maps_uids_to("         0    1000000      65536\n", ids));
        assert!(maps_uids_to("0 0 1\n1 1000007 2\n", ids));
        assert!(!maps_uids_to("         0          0 4294967295\n", ids));
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[expect(clippy::disallowed_methods, reason = "starts processes for the test to find")]
    fn tag_is_found_behind_any_number_of_other_variables() {
        let mut search = Search::new().unwrap();
        let tag = format!("long.{}.", std::process::id());
        let keeper = Process { pid: i32::MAX, started: 0 };
        let target = ProcessSelector { keeper, tag: tag.as_bytes(), group: None, ids: None };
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
    #[cfg(target_os = "linux")]
    #[expect(clippy::disallowed_methods, reason = "starts a process that the search must not find")]
    fn session_at_the_reused_pid_of_a_keeper_does_not_belong_to_the_grain() {
        let mut search = Search::new().unwrap();
        let mut login =
            std::process::Command::new("setsid").args(["sleep", "1000"]).spawn().unwrap();
        let pid = login.id().cast_signed();
        let stat = loop {
            let stat = search.proc.stat(pid).unwrap().unwrap();
            if stat.session == pid {
                break stat;
            }
        };
        let mut found = |keeper| {
            let target = ProcessSelector { keeper, tag: b"none", group: None, ids: None };
            let mut found = Vec::new();
            assert_eq!(search.find(&target, &mut |stat| found.push(stat.process.pid)), Ok(None));
            found
        };
        assert!(found(Process { pid, started: stat.process.started - 1 }).is_empty());
        login.kill().unwrap();
        login.wait().unwrap();
    }
}
