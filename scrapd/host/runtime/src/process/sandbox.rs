//! Implements [`Sandbox`] with processes.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{Uid, User};
use scrap_host_os::cgroups::limits::MemoryLimit;
use scrap_host_os::cgroups::programs;
use scrap_host_os::processes::{ProcessTable, TAG, Usage};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use tokio::net::TcpStream;

use super::Processes;
use crate::file_copy::FileCopy;
use crate::keeper::protocol::{KeeperOrder, KeeperRequest};
use crate::keepers::{Keepers, blocking, blocking_step, exec};
use crate::sandbox::Sandbox;
use crate::{
    CauseResult, Exec, ExecChild, Listener, RuntimeCause, ServiceAction, ServiceState, Start,
    Window, connect_from_here,
};

/// Writes limits to the cgroups of a program.
async fn set_limits(groups: Vec<PathBuf>, limits: Limits) -> CauseResult<MemoryLimit> {
    blocking_step("cannot set its limits", move || programs::set_limits(&groups, limits)).await
}

impl Sandbox for Processes {
    fn keepers(&self) -> &Arc<Keepers> {
        &self.keepers
    }

    async fn start(&self, order: Start) -> CauseResult<()> {
        if order.system.is_some() {
            return Err(RuntimeCause::NotPossible {
                what: "this node runs only processes, but the grain needs a container",
                hint: "move the grain to a node with `runtime = \"lxc\"`",
            });
        }
        if !self.keepers.prepare_start(&order).await? {
            return Ok(());
        }
        let groups = self.cgroups.of(order.grain);
        let limits =
            Limits { cpu: order.cpu, memory: order.memory, pids: order.pids, ..Limits::default() };
        // The program also starts if this fails. Then the agent sets the limits again, and reports the error.
        let _ = set_limits(groups.clone(), limits).await;
        self.keepers.start_keeper(order, None, groups).await
    }

    async fn forget(&self, grain: GrainId) -> CauseResult<()> {
        self.known_sockets.forget(grain);
        self.keepers.forget(grain).await?;
        // The keeper removes them, unless it could not be started or was killed.
        programs::remove(&self.cgroups.of(grain));
        Ok(())
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        let record = match self.keepers.running_record(grain).await {
            Err(RuntimeCause::NotRunning) => return Ok(()),
            record => record?,
        };
        let groups = record.groups.clone();
        if groups.is_empty() {
            let can_limit = self.cgroups.parents.is_ok();
            return if can_limit { Err(started_without_cgroups()) } else { Ok(()) };
        }
        let limited = set_limits(groups.clone(), limits).await?;
        let processes = record.grain_processes();
        let moved = blocking_step("cannot limit its processes", move || {
            programs::enter_all(&groups, || {
                let members = processes.members()?;
                Ok(members.iter().map(|member| member.pid).collect())
            })
        });
        moved.await?;
        match limited {
            MemoryLimit::Set => Ok(()),
            MemoryLimit::InUse(used) => Err(crate::memory_in_use(used, limits.memory)),
        }
    }

    async fn usage(&self, grain: GrainId) -> CauseResult<Usage> {
        let keeper = self.keepers.running_record(grain).await?.keeper;
        let table = blocking_step("cannot read the usage of its processes", ProcessTable::read);
        Ok(table.await?.usage(keeper))
    }

    async fn usage_of_all(&self, grains: &[GrainId]) -> Vec<(GrainId, Usage)> {
        let mut keepers = Vec::new();
        for &grain in grains {
            let record = self.keepers.running_record(grain).await;
            keepers.extend(record.ok().map(|record| (grain, record.keeper)));
        }
        if keepers.is_empty() {
            return Vec::new();
        }
        let Ok(table) = blocking(ProcessTable::read).await else { return Vec::new() };
        keepers.into_iter().map(|(grain, keeper)| (grain, table.usage(keeper))).collect()
    }

    async fn exec(&self, exec: &Exec) -> CauseResult<ExecChild> {
        self.keepers.running_record(exec.grain).await?;
        if exec.user.is_some() {
            return Err(RuntimeCause::NotPossible {
                what: "a grain with `template: process` has no users of its own",
                hint: "omit the user to run the program as the user of scrapd",
            });
        }
        let order: KeeperOrder = self.keepers.request(exec.grain, KeeperRequest::Order).await?;
        let user = blocking(|| Ok(User::from_uid(Uid::effective())?)).await.ok().flatten();
        // The tag is set last, so that no other variable can replace it. The keeper finds the process by this tag.
        let spawned = exec::spawn(&self.keepers, &exec.command, exec.tty, |command| {
            if let Some(User { name, dir, .. }) = user {
                command.env("HOME", dir).env("USER", &name).env("LOGNAME", name);
            }
            command.envs(&order.env).envs(&exec.env).env(TAG, &order.tag).current_dir(&order.data);
        });
        let child = spawned.await.map_err(|source| exec::program_failed(&exec.command, source))?;
        // The grain may have ended before the child existed. Then its keeper did not find the child, and dropping it
        // kills it.
        self.keepers.running_record(exec.grain).await?;
        let pid = child.child.id().and_then(|pid| i32::try_from(pid).ok());
        if let Some(pid) = pid.filter(|_| !order.groups.is_empty()) {
            // If this fails, the program runs without limits. Health checks need it in any case.
            let _ = blocking(move || programs::enter(&order.groups, pid)).await;
        }
        Ok(child)
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> CauseResult<ExecChild> {
        let command = copy.command(&self.keepers.keeper, None);
        self.exec(&Exec { grain, command, env: [].into(), tty: None, user: None }).await
    }

    async fn copy_at_rest(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> CauseResult<ExecChild> {
        exec::copy_at_rest(&self.keepers, grain, data, copy, None).await
    }

    async fn console(&self, grain: GrainId, _window: Window) -> CauseResult<ExecChild> {
        self.if_running(grain, Err(crate::no_console())).await
    }

    /// A process that is suspended by a signal is reported to its parent as stopped, and the parent could react to it.
    async fn freeze(&self, grain: GrainId) -> CauseResult<()> {
        let what = "a grain with `template: process` cannot be frozen";
        let hint = "its snapshots are crash-consistent; stop it first if that is not enough";
        self.if_running(grain, Err(RuntimeCause::NotPossible { what, hint })).await
    }

    async fn services(&self, grain: GrainId) -> CauseResult<Vec<ServiceState>> {
        self.if_running(grain, Ok(Vec::new())).await
    }

    async fn control_service(
        &self,
        _grain: GrainId,
        _service: &str,
        _action: ServiceAction,
        _limit: Duration,
    ) -> CauseResult<()> {
        Err(crate::no_services())
    }

    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        to: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        self.find_listener(grain, port, to).await
    }

    async fn connect(&self, grain: GrainId, port: u16, to: Vec<IpAddr>) -> CauseResult<TcpStream> {
        self.keepers.running_record(grain).await?;
        connect_from_here(port, &to).await
    }
}

/// Returns the error for new limits of a program that was started without cgroups, because this machine could not limit
/// programs at that time. It may need more memory than its spec grants.
fn started_without_cgroups() -> RuntimeCause {
    RuntimeCause::NotReady {
        what: "it was started without cgroups".to_owned(),
        hint: "the limits apply when it is started again".to_owned(),
    }
}
