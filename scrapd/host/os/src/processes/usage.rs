//! Measures the resources that the programs of grains use. One pass over all processes is enough for all grains.

use std::collections::BTreeMap;
use std::io;

use scrap_schema::unit::Bytes;

use super::{Process, ProcessReader, Stat};

/// Resources that an instance uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Processor time since the start in milliseconds. It includes processes that have ended and were reaped.
    pub cpu_ms: u64,
    /// Resident memory.
    pub memory: Bytes,
    /// Number of processes.
    pub processes: u32,
}

/// The processes of this machine, by their pids.
pub struct ProcessTable(BTreeMap<i32, Stat>);

impl ProcessTable {
    /// Reads all processes.
    ///
    /// # Errors
    /// If not all processes could be read.
    pub fn read() -> io::Result<Self> {
        let mut all = BTreeMap::new();
        ProcessReader::for_listing()?.for_each_process(&mut |stat| {
            all.insert(stat.process.pid, stat);
        })?;
        Ok(Self(all))
    }

    /// Returns the processes that have not ended.
    pub(super) fn live(&self) -> impl Iterator<Item = &Stat> {
        self.0.values().filter(|stat| !stat.ended)
    }

    /// Returns what the descendants of a keeper use, including the processor time of those that have ended. The keeper
    /// adopts the processes whose parent has ended, so none of them is missed.
    pub fn usage(&self, keeper: Process) -> Usage {
        let root = self.0.get(&keeper.pid).filter(|stat| stat.process == keeper);
        let members = self.live().filter(|it| root.is_some() && self.descends_from(it, keeper.pid));
        Self::sum(root.map_or(0, |stat| stat.waited_ticks), members)
    }

    /// Returns what the processes in a jail use. Processor time of those that have ended counts if the keeper or one of
    /// its descendants has reaped them.
    ///
    /// # Errors
    /// If the jail of a process cannot be determined.
    pub fn usage_of_jail(&self, keeper: Process, name: &str) -> io::Result<Usage> {
        let (reader, mut members, mut ticks) = (ProcessReader::open()?, Vec::new(), 0_u64);
        for stat in self.live() {
            if super::search::is_in_jail(&reader, *stat, name)? {
                members.push(stat);
            } else if stat.process == keeper || stat.parent == keeper.pid {
                ticks = ticks.saturating_add(stat.waited_ticks);
            }
        }
        Ok(Self::sum(ticks, members.into_iter()))
    }

    fn sum<'a>(mut ticks: u64, members: impl Iterator<Item = &'a Stat>) -> Usage {
        let (mut pages, mut processes) = (0_u64, 0_u32);
        for stat in members {
            ticks = ticks.saturating_add(stat.own_ticks).saturating_add(stat.waited_ticks);
            pages = pages.saturating_add(stat.resident_pages);
            processes = processes.saturating_add(1);
        }
        let per_second = rustix::param::clock_ticks_per_second().max(1);
        Usage {
            cpu_ms: ticks.saturating_mul(1000) / per_second,
            memory: Bytes(pages.saturating_mul(rustix::param::page_size() as u64)),
            processes,
        }
    }

    fn descends_from(&self, stat: &Stat, ancestor: i32) -> bool {
        let parents = std::iter::successors(Some(stat.parent), |pid| Some(self.0.get(pid)?.parent));
        // Pids that were reused during the pass can form a cycle.
        parents.take(self.0.len()).any(|pid| pid == ancestor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_counts_the_live_descendants_of_the_keeper() {
        let process = |pid| Process { pid, started: 5 };
        // The keeper is 10. 13 has ended, 20 belongs to another grain, and 30 and 31 form a cycle.
        let parents = [(10, 1), (11, 10), (12, 11), (13, 10), (20, 1), (30, 31), (31, 30)];
        let stat = |(pid, parent)| Stat {
            process: process(pid),
            parent,
            session: 1,
            ended: pid == 13,
            own_ticks: rustix::param::clock_ticks_per_second(),
            waited_ticks: 0,
            resident_pages: 1,
            jail: None,
        };
        let table = ProcessTable(parents.map(|pair| (pair.0, stat(pair))).into());
        let usage = table.usage(process(10));
        assert_eq!((usage.processes, usage.cpu_ms), (2, 2000));
        let reused = table.usage(Process { pid: 10, started: 4 });
        assert_eq!((reused.processes, reused.cpu_ms), (0, 0));
    }
}
