//! Changes the limits of a container while it runs, in its cgroup and in the configuration for its next start.

use std::path::Path;
use std::{fs, io};

use scrap_host_os::cgroups::limits::{CgroupFile, MemoryLimit, write_limits};
use scrap_host_os::cgroups::{self, SYSTEM};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;

use super::Containers;
use super::config::{limit_files, replace_limits};
use super::start::write;
use crate::keeper::protocol::{KeeperRequest, KeeperStatus};
use crate::keepers::blocking_step;
use crate::{CauseResult, InstanceState, RuntimeCause};

/// Beginning of the line with the OOM score, which LXC gives to the init and to each program that it attaches.
const OOM_SCORE: &str = "lxc.proc.oom_score_adj = ";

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
        let written = files.clone();
        let rewrite = move || rewrite_config(&config, limits, &written);
        let had_score = blocking_step("cannot write its configuration", rewrite).await?;
        if self.init(&record).await?.is_none() {
            return self.check_waits_for_restart(grain).await;
        }
        let Some(scope) = record.scope else { return Ok(()) };
        let set = blocking_step("cannot write to its cgroup", move || {
            if let Err(error) = scope.group().reduce_share(limits.has_low_cpu_weight) {
                tracing::warn!(%grain, %error, "cannot set its CPU and I/O weight");
            }
            // The processes of other containers keep the scores that they have chosen.
            if had_score || limits.oom_score > 0 {
                scope.group().set_oom_score(limits.oom_score)?;
            }
            set_limits(&scope.group, &files)
        });
        match set.await? {
            MemoryLimit::Set => Ok(()),
            MemoryLimit::InUse(used) => Err(crate::memory_in_use(used, limits.memory)),
        }
    }

    /// Returns an error if the container is being created, because LXC can have read the old configuration. A container
    /// that waits for its restart gets the new one.
    async fn check_waits_for_restart(&self, grain: GrainId) -> CauseResult<()> {
        let status: KeeperStatus = self.keepers.request(grain, KeeperRequest::Status).await?;
        match status.state {
            InstanceState::Running => Err(RuntimeCause::NotReady {
                what: "the container is being started".to_owned(),
                hint: "its limits are changed afterwards".to_owned(),
            }),
            InstanceState::BackingOff | InstanceState::Stopping | InstanceState::Stopped => Ok(()),
        }
    }
}

/// Replaces the configuration, which LXC can read at any time, in one step. Returns whether it had an OOM score.
fn rewrite_config(path: &Path, limits: Limits, files: &[CgroupFile]) -> io::Result<bool> {
    let old = fs::read_to_string(path)?;
    let (scores, others): (Vec<_>, Vec<_>) = old.lines().partition(|it| it.starts_with(OOM_SCORE));
    let mut text = replace_limits(&others.join("\n"), limits.memory, files);
    if limits.oom_score > 0 {
        text.push_str(&format!("{OOM_SCORE}{}\n", limits.oom_score));
    }
    if text != old {
        let new = path.with_extension("new");
        write(&new, &text)?;
        fs::rename(&new, path)?;
    }
    Ok(!scores.is_empty())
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
            rewrite_config(&path, Limits::default(), &[file]).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        assert_eq!(set_pids("9"), "lxc.cgroup2.pids.max = 9\n");
        assert_eq!(fs::metadata(&path).unwrap().ino(), before);
        assert_eq!(set_pids("10"), "lxc.cgroup2.pids.max = 10\n");
    }

    #[test]
    fn configuration_has_only_the_last_oom_score() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        fs::write(&path, "a = b\n").unwrap();
        for (oom_score, had_score, line) in [
            (900, false, "lxc.proc.oom_score_adj = 900\n"),
            (5, true, "lxc.proc.oom_score_adj = 5\n"),
            (0, true, ""),
            (0, false, ""),
        ] {
            let limits = Limits { oom_score, ..Limits::default() };
            assert_eq!(rewrite_config(&path, limits, &[]).unwrap(), had_score);
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("a = b\n{line}"));
        }
    }
}
