//! Changes the limits of a container while it runs, in its cgroup and in the configuration for its next start.

use std::path::Path;
use std::{fs, io};

use scrap_host_os::cgroups::limits::{CgroupFile, MemoryLimit, write_limits};
use scrap_host_os::cgroups::{self, SYSTEM};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::unit::Bytes;

use super::Containers;
use super::config::{limit_files, replace_limits};
use super::start::write;
use crate::keeper::protocol::{KeeperRequest, KeeperState, KeeperStatus};
use crate::keepers::{blocking, call, io_cause};
use crate::{CauseResult, RuntimeCause};

impl Containers {
    /// See [`crate::Runtime::set_limits`]. The caller must hold the slot of the grain.
    pub(super) async fn change_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        let record = match self.keepers.running_record(grain).await {
            Err(RuntimeCause::NotRunning) => return Ok(()),
            record => record?,
        };
        let processors = self.processors.assign(grain, limits.cpu);
        let files = limit_files(limits, &processors, &self.machine).map_err(|invalid| {
            let hint = "the old limits stay".to_owned();
            RuntimeCause::NotReady { what: invalid.to_string(), hint }
        })?;
        let config = self.lxc_folder().join(grain.to_string()).join("config");
        let (memory, written) = (limits.memory, files.clone());
        let rewritten = blocking(move || rewrite_config(&config, memory, &written)).await;
        rewritten.map_err(|error| io_cause("cannot write its configuration", error))?;
        if self.init(&record).await?.is_none() {
            return self.check_waits_for_restart(grain).await;
        }
        let Some(scope) = record.scope else { return Ok(()) };
        let set = blocking(move || set_limits(&scope.group, &files)).await;
        match set.map_err(|error| io_cause("cannot write to its cgroup", error))? {
            MemoryLimit::Set => Ok(()),
            MemoryLimit::InUse(used) => Err(crate::memory_in_use(used, limits.memory)),
        }
    }

    /// Returns an error if the container is being created, because LXC can have read the old configuration. A container
    /// that waits for its restart gets the new one.
    async fn check_waits_for_restart(&self, grain: GrainId) -> CauseResult<()> {
        let folder = self.keepers.folder(grain);
        let status: io::Result<KeeperStatus> =
            call::send_request(&folder, &KeeperRequest::Status).await;
        let status = status.map_err(|error| io_cause("its keeper does not answer", error))?;
        match status.state {
            KeeperState::Running => Err(RuntimeCause::NotReady {
                what: "the container is being started".to_owned(),
                hint: "its limits are changed afterwards".to_owned(),
            }),
            KeeperState::BackingOff | KeeperState::Stopping | KeeperState::Stopped => Ok(()),
        }
    }
}

/// Replaces the configuration, which LXC can read at any time, in one step.
fn rewrite_config(path: &Path, memory: Bytes, files: &[CgroupFile]) -> io::Result<()> {
    let old = fs::read_to_string(path)?;
    let text = replace_limits(&old, memory, files);
    if text == old {
        return Ok(());
    }
    let new = path.with_extension("new");
    write(&new, &text)?;
    fs::rename(&new, path)
}

/// Writes limits to the cgroup of a running container.
fn set_limits(group: &str, files: &[CgroupFile]) -> io::Result<MemoryLimit> {
    let hierarchies = cgroups::hierarchies()?;
    write_limits(files, |file| {
        let mut all = hierarchies.iter();
        let found = all.find(|it| it.controllers.contains(file.controller()));
        Ok(found.ok_or(io::ErrorKind::NotFound)?.base.join(group).join(SYSTEM))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn configuration_is_replaced_only_if_a_limit_differs() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        fs::write(&path, "lxc.cgroup2.pids.max = 9\n").unwrap();
        let before = fs::metadata(&path).unwrap().ino();
        let set_pids = |pids: &str| {
            let file = CgroupFile { unified: true, name: "pids.max", value: pids.to_owned() };
            rewrite_config(&path, Bytes(0), &[file]).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        assert_eq!(set_pids("9"), "lxc.cgroup2.pids.max = 9\n");
        assert_eq!(fs::metadata(&path).unwrap().ino(), before);
        assert_eq!(set_pids("10"), "lxc.cgroup2.pids.max = 10\n");
    }
}
