//! Implementation of `Runtime` for processes.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use nix::unistd::{Uid, User};
use scrap_host_os::cgroups::limits::MemoryLimit;
use scrap_host_os::cgroups::programs;
use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::{ProcessTable, TAG, Usage};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::net::TcpStream;

use super::ProcessRuntime;
use crate::file_copy::FileCopy;
use crate::keepers::{GrainRunState, blocking, exec, io_cause, runtime_error};
use crate::{
    CauseResult, Exec, ExecChild, Listener, Listing, LogChunk, Result, Runtime, RuntimeCause,
    RuntimeError, ServiceState, Start, StopOutcome, Window, connect_from_here,
};

impl ProcessRuntime {
    async fn measure(&self, grain: GrainId) -> CauseResult<Usage> {
        let keeper = self.keepers.running_record(grain).await?.keeper;
        let table = blocking(ProcessTable::read).await;
        let failed = |error| io_cause("cannot read the usage of its processes", error);
        Ok(table.map_err(failed)?.usage(keeper))
    }

    async fn run_program(&self, exec: &Exec) -> CauseResult<ExecChild> {
        self.keepers.running_record(exec.grain).await?;
        if exec.user.is_some() {
            return Err(RuntimeCause::NotPossible {
                what: "a grain with `template: process` has no users of its own",
                hint: "omit the user to run the program as the user of scrapd",
            });
        }
        let order = self.keepers.order(exec.grain).await?;
        let user = blocking(|| Ok(User::from_uid(Uid::effective())?)).await.ok().flatten();
        // The tag is set last, so that no other variable can replace it. The keeper finds the process by this tag.
        let spawned = exec::spawn(&self.keepers, &exec.command, exec.tty, |command| {
            if let Some(User { name, dir, .. }) = user {
                command.env("HOME", dir).env("USER", &name).env("LOGNAME", name);
            }
            command.envs(&order.env).envs(&exec.env).env(TAG, &order.tag).current_dir(&order.data);
        });
        let child = spawned.await.map_err(|source| {
            let program = exec.command.first().cloned().unwrap_or_default();
            RuntimeCause::Program { program, source }
        })?;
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

    /// Copies files while the grain does not run. The caller must hold the slot of the grain.
    async fn run_copy(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> CauseResult<ExecChild> {
        match self.keepers.run_state(grain).await? {
            GrainRunState::Nothing | GrainRunState::Ended(_) => (),
            GrainRunState::Live(_) | GrainRunState::KeeperDied(_) => {
                return Err(RuntimeCause::NotPossible {
                    what: "its processes have not ended",
                    hint: "repeat the copy in a moment",
                });
            }
        }
        let command = copy.command(&self.keepers.keeper, None);
        let spawned = exec::spawn(&self.keepers, &command, None, |command| {
            command.current_dir(data);
        });
        spawned.await.map_err(|source| io_cause("cannot start scrap-keeper", source))
    }

    /// Starts the program, unless it runs already. The caller must hold the slot of the grain.
    async fn start_program(&self, order: Start) -> CauseResult<()> {
        if !self.keepers.prepare_start(&order).await? {
            return Ok(());
        }
        let groups = self.cgroups.of(order.grain);
        let limits = Limits { cpu: order.cpu, memory: order.memory, pids: order.pids };
        // The program also starts if this fails. Then the agent sets the limits again, and reports the error.
        let _ = set_limits(groups.clone(), limits).await;
        self.keepers.start_keeper(order, None, groups).await
    }

    /// Changes the limits of a running program. The caller must hold the slot of the grain.
    async fn change_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        let record = match self.keepers.running_record(grain).await {
            Err(RuntimeCause::NotRunning) => return Ok(()),
            record => record?,
        };
        let groups = record.groups.clone();
        if groups.is_empty() {
            // `limits_error` is the reason if this machine cannot limit programs.
            let can_limit = self.limits_error().is_none();
            return if can_limit { Err(started_without_cgroups()) } else { Ok(()) };
        }
        let limited = set_limits(groups.clone(), limits).await?;
        let processes = record.grain_processes();
        let moved = blocking(move || {
            programs::enter_all(&groups, || {
                let members = processes.members()?;
                Ok(members.iter().map(|member| member.pid).collect())
            })
        });
        moved.await.map_err(|error| io_cause("cannot limit its processes", error))?;
        match limited {
            MemoryLimit::Set => Ok(()),
            MemoryLimit::InUse(used) => Err(crate::memory_in_use(used, limits.memory)),
        }
    }
}

/// Writes limits to the cgroups of a program.
async fn set_limits(groups: Vec<PathBuf>, limits: Limits) -> CauseResult<MemoryLimit> {
    let set = blocking(move || programs::set_limits(&groups, limits)).await;
    set.map_err(|error| io_cause("cannot set its limits", error))
}

impl Runtime for ProcessRuntime {
    async fn list(&self) -> CauseResult<Listing> {
        self.keepers.list().await
    }

    async fn start(&self, order: Start) -> Result<()> {
        let grain = order.grain;
        if order.system.is_some() {
            let cause = RuntimeCause::NotPossible {
                what: "this node runs only processes, but the grain needs a container",
                hint: "move the grain to a node with `runtime = \"lxc\"`",
            };
            return Err(runtime_error("start", grain)(cause));
        }
        let runtime = self.clone();
        let start = async move { runtime.start_program(order).await };
        self.keepers.run_detached(grain, start).await.map_err(runtime_error("start", grain))
    }

    async fn stop(&self, grain: GrainId, grace: Span) -> Result<StopOutcome> {
        self.keepers.stop_detached(grain, grace).await.map_err(runtime_error("stop", grain))
    }

    async fn extend(&self, deadline: BootTime) -> CauseResult<Vec<RuntimeError>> {
        self.keepers.extend(deadline).await
    }

    async fn arm(&self, grain: GrainId, deadline: BootTime) -> Result<()> {
        self.keepers.arm(grain, deadline).await.map_err(runtime_error("arm", grain))
    }

    async fn disarm(&self, grain: GrainId) -> Result<()> {
        self.keepers.disarm(grain).await.map_err(runtime_error("disarm", grain))
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.change_limits(grain, limits).await.map_err(runtime_error("limit", grain))
    }

    async fn usage(&self, grain: GrainId) -> Result<Usage> {
        self.measure(grain).await.map_err(runtime_error("read the usage of", grain))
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

    async fn logs(
        &self,
        grain: GrainId,
        from: u64,
        tail: Option<u32>,
        limit: usize,
    ) -> Result<LogChunk> {
        let read = self.keepers.logs(grain, from, tail, limit).await;
        read.map_err(runtime_error("read the log of", grain))
    }

    async fn prepare(&self, _grain: GrainId, _data: &Path, _ids: IdRange) -> CauseResult<()> {
        Ok(())
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(exec.grain).lock_owned().await;
        self.run_program(&exec).await.map_err(runtime_error("run a program in", exec.grain))
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> Result<ExecChild> {
        let command = copy.command(&self.keepers.keeper, None);
        self.exec(Exec { grain, command, env: [].into(), tty: None, user: None }).await
    }

    async fn copy_at_rest(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.run_copy(grain, data, copy).await.map_err(runtime_error("copy files into", grain))
    }

    async fn console(&self, grain: GrainId, _window: Window) -> Result<ExecChild> {
        let live = self.keepers.running_record(grain).await;
        live.and_then(|_| Err(crate::no_console()))
            .map_err(runtime_error("open the console of", grain))
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        let live = self.keepers.running_record(grain).await;
        live.and_then(|_| Err(no_freezing())).map_err(runtime_error("freeze", grain))
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        let live = self.keepers.running_record(grain).await;
        live.map(|_| ()).map_err(runtime_error("thaw", grain))
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        let live = self.keepers.running_record(grain).await;
        live.map(|_| Vec::new()).map_err(runtime_error("list the services of", grain))
    }

    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> Result<Listener> {
        let found = self.find_listener(grain, port, destination).await;
        found.map_err(runtime_error("read the sockets of", grain))
    }

    async fn connect(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> Result<TcpStream> {
        let connected = async {
            self.keepers.running_record(grain).await?;
            connect_from_here(port, &addresses).await
        };
        connected.await.map_err(runtime_error("connect to", grain))
    }

    async fn forget(&self, grain: GrainId) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.known_sockets.forget(grain);
        let forgotten = self.keepers.forget(grain).await;
        forgotten.map_err(runtime_error("delete the record of", grain))?;
        // The keeper removes them, unless it could not be started or was killed.
        programs::remove(&self.cgroups.of(grain));
        Ok(())
    }
}

/// Returns the error for new limits of a program that was started without cgroups, because its keeper is of version
/// 0.1.0 or this machine could not limit programs. It may need more memory than its spec grants.
fn started_without_cgroups() -> RuntimeCause {
    RuntimeCause::NotReady {
        what: "it was started without cgroups".to_owned(),
        hint: "the limits apply when it is started again".to_owned(),
    }
}

/// Returns the error for `freeze`. A process that is suspended by a signal is reported to its parent as stopped, and
/// the parent could react to it.
fn no_freezing() -> RuntimeCause {
    RuntimeCause::NotPossible {
        what: "a grain with `template: process` cannot be frozen",
        hint: "its snapshots are crash-consistent; stop it first if that is not enough",
    }
}
