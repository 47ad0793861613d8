//! Implements [`Runtime`] with jails.

use std::net::IpAddr;
use std::path::Path;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::{ProcessTable, Usage};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::net::TcpStream;

use super::{JailRuntime, start};
use crate::file_copy::FileCopy;
use crate::keepers::{GrainRunState, blocking, io_cause, runtime_error};
use crate::{
    CauseResult, Exec, ExecChild, InstanceState, Listener, Listing, LogChunk, Result, Runtime,
    RuntimeCause, RuntimeError, ServiceState, Start, StopOutcome, Window,
};

impl JailRuntime {
    /// Measures the processes in the process table, because the figures of rctl lag behind.
    pub(super) async fn measure(&self, grain: GrainId) -> CauseResult<Usage> {
        let record = self.keepers.running_record(grain).await?;
        let name = record.scope.ok_or(RuntimeCause::NotRunning)?.group;
        let usage = blocking(move || ProcessTable::read()?.usage_of_jail(record.keeper, &name));
        usage.await.map_err(|error| io_cause("cannot read the usage of its processes", error))
    }

    /// Removes the mounts and limits of a jail that has ended, unless other work on the grain is in progress.
    async fn clean_up_ended(&self, grain: GrainId) -> CauseResult<()> {
        let Ok(_guard) = self.keepers.grain_lock(grain).try_lock_owned() else { return Ok(()) };
        match self.keepers.run_state(grain).await? {
            GrainRunState::Ended(_) | GrainRunState::Nothing => self.clean_up(grain).await,
            GrainRunState::Live(_) | GrainRunState::KeeperDied(_) => Ok(()),
        }
    }

    /// Returns an error for an operation that jails do not support, or for a grain that does not run.
    async fn refuse<T>(
        &self,
        grain: GrainId,
        what: &'static str,
        hint: &'static str,
    ) -> CauseResult<T> {
        self.keepers.running_record(grain).await?;
        Err(RuntimeCause::NotPossible { what, hint })
    }
}

impl Runtime for JailRuntime {
    /// Also cleans up after jails that a keeper or the guard has ended, because their mounts keep the dataset busy.
    async fn list(&self) -> CauseResult<Listing> {
        let listing = self.keepers.list().await?;
        let stopped = listing.instances.iter().filter(|it| it.state == InstanceState::Stopped);
        for grain in stopped.map(|it| it.grain).filter(|grain| self.has_resources(*grain)) {
            if let Err(cause) = self.clean_up_ended(grain).await {
                tracing::warn!(%grain, ?cause, "cannot clean up after its jail; retrying");
            }
        }
        Ok(listing)
    }

    async fn start(&self, order: Start) -> Result<()> {
        let (grain, runtime) = (order.grain, self.clone());
        let start = async move { runtime.start_jail(order).await };
        self.keepers.run_detached(grain, start).await.map_err(runtime_error("start", grain))
    }

    async fn stop(&self, grain: GrainId, grace: Span) -> Result<StopOutcome> {
        let runtime = self.clone();
        let stop = async move {
            let outcome = runtime.keepers.stop(grain, grace).await?;
            runtime.clean_up(grain).await.map(|()| outcome)
        };
        self.keepers.run_detached(grain, stop).await.map_err(runtime_error("stop", grain))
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

    async fn prepare(&self, _grain: GrainId, data: &Path, _ids: IdRange) -> CauseResult<()> {
        let folder = data.to_owned();
        let prepared = blocking(move || start::prepare(&folder)).await;
        prepared.map_err(|error| {
            io_cause(format!("cannot prepare {} for a jail", data.display()), error)
        })
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(exec.grain).lock_owned().await;
        self.run_program(&exec).await.map_err(runtime_error("run a program in", exec.grain))
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> Result<ExecChild> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        self.run_copy(grain, copy).await.map_err(runtime_error("copy files of", grain))
    }

    async fn console(&self, grain: GrainId, _window: Window) -> Result<ExecChild> {
        let hint = "open a shell with `scrapctl shell GRAIN` instead";
        let refused = self.refuse(grain, "a jail has no console", hint).await;
        refused.map_err(runtime_error("open the console of", grain))
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        let hint = "its snapshots are crash-consistent; stop it first if that is not enough";
        let refused = self.refuse(grain, "a jail cannot be frozen", hint).await;
        refused.map_err(runtime_error("freeze", grain))
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        let live = self.keepers.running_record(grain).await;
        live.map(|_| ()).map_err(runtime_error("thaw", grain))
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        self.list_services(grain).await.map_err(runtime_error("list the services of", grain))
    }

    async fn restart_service(&self, grain: GrainId, service: &str) -> Result<()> {
        let restarted = self.restart_by_script(grain, service).await;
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
        let found = self.runs_installer(grain).await;
        found.map_err(runtime_error("query the package manager of", grain))
    }

    async fn forget(&self, grain: GrainId) -> Result<()> {
        let _guard = self.keepers.grain_lock(grain).lock_owned().await;
        let forget = async {
            if let GrainRunState::Ended(_) | GrainRunState::Nothing =
                self.keepers.run_state(grain).await?
            {
                self.clean_up(grain).await?;
            }
            self.keepers.forget(grain).await
        };
        forget.await.map_err(runtime_error("delete the record of", grain))
    }
}
