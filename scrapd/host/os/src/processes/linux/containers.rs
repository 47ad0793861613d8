//! Recognises the processes of containers by their cgroups, user ids and PID namespaces.

use std::io;

use rustix::io::Errno;

use super::{ProcessReader, read};
use crate::cgroups::{self, Cgroup};
use crate::ids::IdRange;
use crate::processes::{Process, stat};

impl ProcessReader {
    /// Returns whether a process is in the cgroup, has a user id of the grain, or is in a user namespace that maps to
    /// these ids.
    pub(in crate::processes) fn is_in_container(
        &self,
        pid: i32,
        path: &str,
        ids: Option<IdRange>,
        text: &mut [u8],
    ) -> Result<bool, Errno> {
        let Some(lines) = self.text(pid, "cgroup", text)? else { return Ok(false) };
        if (Cgroup { path }).contains_process(lines) {
            return Ok(true);
        }
        // Two nodes on one machine use the same ids for the same grain. A process in the cgroup of another grain or
        // node belongs there.
        let Some(ids) = ids.filter(|_| !cgroups::is_grain_cgroup(lines)) else {
            return Ok(false);
        };
        Ok(self.text(pid, "status", text)?.is_some_and(|status| has_uid_in(status, ids))
            || self.text(pid, "uid_map", text)?.is_some_and(|map| maps_uids_to(map, ids)))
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

/// Returns the init process of the container with this cgroup, or `None` if it does not run yet.
///
/// # Errors
/// If the cgroup cannot be read.
pub fn container_init(group: &str) -> io::Result<Option<Process>> {
    let path = format!("{group}/{}", cgroups::SYSTEM);
    for pid in (Cgroup { path: &path }).pids()? {
        let first = is_namespace_init(&read(pid, "status")?.unwrap_or_default());
        if let Some(stat) = stat(pid)?.filter(|stat| first && !stat.ended) {
            return Ok(Some(stat.process));
        }
    }
    Ok(None)
}

/// Returns the pids of a process in the PID namespaces below the current one, from its `/proc/<pid>/status`.
fn inner_pids(status: &str) -> impl Iterator<Item = &str> {
    let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    pids.unwrap_or_default().split_ascii_whitespace().skip(1)
}

/// Returns whether `/proc/<pid>/status` is that of the first process in a PID namespace directly below the current one.
fn is_namespace_init(status: &str) -> bool {
    inner_pids(status).eq(["1"])
}

/// Returns the child of a process that is in a PID namespace below the current one.
///
/// # Errors
/// If not all processes could be read.
pub fn find_namespaced_child(parent: i32) -> io::Result<Option<Process>> {
    let (proc, mut children) = (ProcessReader::open()?, Vec::new());
    match read(parent, &format!("task/{parent}/children"))? {
        Some(pids) => {
            for pid in pids.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()) {
                children.extend(proc.stat(pid)?);
            }
        }
        // The kernel can be built without this file.
        None => proc.for_each_process(&mut |stat| children.push(stat))?,
    }
    for stat in children.iter().filter(|stat| stat.parent == parent && !stat.ended) {
        let status = read(stat.process.pid, "status")?.unwrap_or_default();
        if inner_pids(&status).next().is_some() {
            return Ok(Some(stat.process));
        }
    }
    Ok(None)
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
    fn is_first_ignores_nested_containers() {
        for (line, first) in [("77\t1", true), ("1", false), ("77\t5", false), ("77\t9\t1", false)]
        {
            assert_eq!(is_namespace_init(&format!("Name:\tx\nNSpid:\t{line}\n")), first, "{line}");
        }
    }
}
