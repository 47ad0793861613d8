//! Implements [`Runtime`] with LXC containers.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::{ContainerScope, Usage};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::{LxcRuntime, idmap};
use crate::file_copy::FileCopy;
use crate::keepers::{self, io_cause, runtime_error};
use crate::{
    CauseResult, Exec, ExecChild, Listener, Listing, LogChunk, Result, Runtime, RuntimeCause,
    RuntimeError, ServiceState, Start, StopOutcome, Window,
};

/// Time limit for freezing a container. If it is exceeded, a process cannot be frozen.
const FREEZE: Duration = Duration::from_secs(10);

/// Runs work on cgroups and files on a thread that may block. `what` describes its failure.
async fn blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> CauseResult<T> {
    keepers::blocking(work).await.map_err(|error| io_cause(what, error))
}

/// Runs work on a tree, which returns its own causes, on a thread that may block.
async fn blocking_on_tree(
    work: impl FnOnce() -> CauseResult<()> + Send + 'static,
) -> CauseResult<()> {
    blocking("the task was aborted", move || Ok(work())).await?
}

impl LxcRuntime {
    async fn scope(&self, grain: GrainId) -> CauseResult<ContainerScope> {
        let record = self.keepers.running_record(grain).await?;
        record.scope.ok_or(RuntimeCause::NotRunning)
    }

    async fn measure(&self, grain: GrainId) -> CauseResult<Usage> {
        let scope = self.scope(grain).await?;
        let measured =
            blocking("cannot read the usage of its cgroup", move || scope.group().usage());
        let (cpu_ms, memory, processes) = measured.await?;
        Ok(Usage { cpu_ms, memory, processes })
    }

    async fn freeze_container(&self, grain: GrainId) -> CauseResult<()> {
        self.running_init(grain).await?;
        let scope = self.scope(grain).await?;
        let what = "cannot freeze its cgroup";
        let freeze = scope.clone();
        blocking(what, move || freeze.group().freeze()).await?;
        let limit = Instant::now() + FREEZE;
        loop {
            let probe = scope.clone();
            if blocking(what, move || probe.group().is_frozen()).await? {
                return Ok(());
            }
            if Instant::now() >= limit {
                self.thaw_container(grain).await?;
                return Err(io_cause(what, std::io::ErrorKind::TimedOut.into()));
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn thaw_container(&self, grain: GrainId) -> CauseResult<()> {
        let scope = self.scope(grain).await?;
        let thaw = move || {
            scope.group().thaw();
            Ok(())
        };
        blocking("cannot thaw its cgroup", thaw).await
    }

    /// Removes everything of a grain that has ended, including a cgroup that could not be removed then.
    async fn remove_container(&self, grain: GrainId) -> CauseResult<()> {
        self.keepers.forget(grain).await?;
        self.processors.release(grain);
        let folder = self.lxc_folder().join(grain.to_string());
        let what = format!("cannot remove {}", folder.display());
        let remove = move || match std::fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        };
        blocking(&what, remove).await?;
        let Some(scope) = self.keepers.scope(grain) else { return Ok(()) };
        blocking("cannot remove its cgroup", move || scope.group().remove()).await
    }
}

impl Runtime for LxcRuntime {
    async fn list(&self) -> CauseResult<Listing> {
        self.keepers.list().await
    }

    async fn start(&self, order: Start) -> Result<()> {
        let (grain, runtime) = (order.grain, self.clone());
        let start = async move { runtime.start_container(order).await };
        self.keepers.run_detached(grain, start).await.map_err(runtime_error("start", grain))
    }

    async fn stop(&self, grain: GrainId, grace: Span) -> Result<StopOutcome> {
        let stopped = self.keepers.stop_detached(grain, grace).await;
        stopped.inspect(|_| self.processors.release(grain)).map_err(runtime_error("stop", grain))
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
        self.change_limits(grain, limits)
            .await
            .map_err(runtime_error("change the limits of", grain))
    }

    async fn usage(&self, grain: GrainId) -> Result<Usage> {
        self.measure(grain).await.map_err(runtime_error("read the usage of", grain))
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

    async fn prepare(&self, grain: GrainId, data: &Path, ids: IdRange) -> CauseResult<()> {
        let folder = data.to_owned();
        blocking_on_tree(move || idmap::map_owners(&folder, grain, ids)).await
    }

    async fn record_attributes(&self, template: &Path, users: u32) -> CauseResult<()> {
        let folder = template.to_owned();
        blocking_on_tree(move || idmap::record_attributes(&folder, users)).await
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(exec.grain).lock_owned().await;
        self.run_program(&exec).await.map_err(runtime_error("run a program in", exec.grain))
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.run_copy(grain, copy).await.map_err(runtime_error("copy files of", grain))
    }

    async fn console(&self, grain: GrainId, window: Window) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.open_console(grain, window).await.map_err(runtime_error("open the console of", grain))
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.freeze_container(grain).await.map_err(runtime_error("freeze", grain))
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.thaw_container(grain).await.map_err(runtime_error("thaw", grain))
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        self.list_services(grain).await.map_err(runtime_error("list the services of", grain))
    }

    async fn restart_service(&self, grain: GrainId, service: &str) -> Result<()> {
        let restarted = self.restart_by_init(grain, service).await;
        restarted.map_err(runtime_error("restart a service of", grain))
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
        let connected = self.connect_inside(grain, port, addresses).await;
        connected.map_err(runtime_error("connect to", grain))
    }

    async fn is_installing(&self, grain: GrainId) -> Result<bool> {
        let locked = self.holds_dpkg_lock(grain).await;
        locked.map_err(runtime_error("query the package manager of", grain))
    }

    async fn forget(&self, grain: GrainId) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.remove_container(grain).await.map_err(runtime_error("delete the record of", grain))
    }
}
