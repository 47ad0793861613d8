//! Assigns processors to containers. Programs such as `nproc`, nginx and make count the processors that they may run
//! on, and ignore a limit on processor time. So a container gets as many processors as its limit, rounded up.
//!
//! The assignments are in memory only. A new daemon sets the limits of all running containers again.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use scrap_host_os::sync::lock;
use scrap_schema::id::GrainId;
use scrap_schema::unit::MilliCpu;

use scrap_host_os::cgroups::Hierarchy;

/// Highest number of a processor that Linux supports.
const PROCESSOR_MAX: u32 = 8191;

/// The processors of this machine, and the containers that use them.
#[derive(Debug, Default)]
pub(super) struct Processors {
    /// Empty if the machine has no cgroup controller `cpuset`.
    available: Vec<u32>,
    assigned: Mutex<BTreeMap<GrainId, Assignment>>,
}

#[derive(Debug)]
struct Assignment {
    processors: Vec<u32>,
    limit: MilliCpu,
}

impl Processors {
    /// Reads the processors that the cgroups of grains can use.
    pub(super) fn detect(hierarchies: &[Hierarchy]) -> Self {
        let cpuset = hierarchies.iter().find(|one| one.controllers.contains("cpuset"));
        let list = cpuset.and_then(|cpuset| {
            let name =
                if cpuset.unified { "cpuset.cpus.effective" } else { "cpuset.effective_cpus" };
            fs::read_to_string(cpuset.base.join(name)).ok()
        });
        let available = list.and_then(|list| parse_list(&list)).unwrap_or_default();
        Self { available, assigned: Mutex::default() }
    }

    /// Returns the processors for a container: those that it has if their number fits, otherwise those with the
    /// smallest sum of limits. Returns none for a limit of zero, or if the machine cannot assign processors.
    pub(super) fn assign(&self, grain: GrainId, limit: MilliCpu) -> Vec<u32> {
        let wanted = usize::try_from(limit.0.div_ceil(1000)).unwrap_or(usize::MAX);
        let count = wanted.min(self.available.len());
        let mut assigned = lock(&self.assigned);
        let present = assigned.remove(&grain).map(|assignment| assignment.processors);
        let processors = present.filter(|present| present.len() == count).unwrap_or_else(|| {
            let mut candidates = self.available.clone();
            // The highest numbers first: they are the fast cores of most ARM boards, and handle fewer interrupts.
            candidates.reverse();
            candidates.sort_by_cached_key(|processor| load(&assigned, *processor));
            candidates.truncate(count);
            candidates.sort_unstable();
            candidates
        });
        assigned.insert(grain, Assignment { processors: processors.clone(), limit });
        processors
    }

    /// Forgets the processors of a container that has stopped.
    pub(super) fn release(&self, grain: GrainId) {
        lock(&self.assigned).remove(&grain);
    }
}

/// Returns the part of the limits of all containers that falls on one processor.
fn load(assigned: &BTreeMap<GrainId, Assignment>, processor: u32) -> u64 {
    let users = assigned.values().filter(|one| one.processors.contains(&processor));
    users.map(|one| one.limit.0 / one.processors.len() as u64).fold(0, u64::saturating_add)
}

/// Parses a list such as `0-3,8`.
fn parse_list(list: &str) -> Option<Vec<u32>> {
    let mut processors = Vec::new();
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        processors.extend(first.parse().ok()?..=last.parse::<u32>().ok()?.min(PROCESSOR_MAX));
    }
    Some(processors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_processors_are_parsed() {
        for (list, expected) in [
            ("0\n", Some(vec![0])),
            ("0-2,5,7-8\n", Some(vec![0, 1, 2, 5, 7, 8])),
            ("\n", None),
            ("0-x", None),
        ] {
            assert_eq!(parse_list(list), expected, "{list:?}");
        }
    }

    #[test]
    fn container_gets_the_least_used_processors() {
        let processors = Processors { available: vec![0, 1, 2, 3], ..Processors::default() };
        let assign = |grain, limit| processors.assign(GrainId(grain), MilliCpu(limit));
        assert_eq!(assign(1, 1500), [2, 3]);
        assert_eq!(assign(2, 1000), [1]);
        assert_eq!(assign(3, 100), [0]);
        assert_eq!(assign(4, 100), [0], "small containers share a processor");
        assert_eq!(assign(2, 200), [1], "a container keeps its processors if their number fits");
        processors.release(GrainId(1));
        assert_eq!(assign(5, 2000), [2, 3]);
        assert_eq!(assign(3, 64_000), [0, 1, 2, 3]);
        assert_eq!(assign(6, 0), [0; 0]);
    }

    #[test]
    fn machine_without_cpuset_assigns_no_processors() {
        assert_eq!(Processors::detect(&[]).assign(GrainId(1), MilliCpu(1000)), [0; 0]);
    }
}
