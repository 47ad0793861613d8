//! Implements [`Runtime`] once for containers, jails and processes. The keepers supervise the grains, and a `Sandbox`
//! provides what differs.
//!
//! **Invariant:** work that changes a grain, or starts a program in it, holds the lock of the grain. A start or a stop
//! completes under that lock even if its caller is cancelled.
//!
//! **Never:** ask which sandbox it has.

use std::net::IpAddr;
use std::path::Path;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::Usage;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, Span};
use tokio::net::TcpStream;

use crate::file_copy::{AS_OWNER, FileCopy};
use crate::keepers::{exec, io_cause, runtime_error};
use crate::sandbox::Sandbox;
use crate::{
    CauseResult, Device, Exec, ExecChild, Listener, Listing, LogChunk, Result, Runtime,
    RuntimeError, ServiceAction, ServiceState, Start, StopOutcome, Window,
};

/// A runtime whose grains run in sandboxes of the kind `S`, each with a keeper.
#[derive(Debug, Clone)]
pub struct Supervised<S>(pub(crate) S);

/// Runs `future` with the lock of the grain. `work` names it in an error.
async fn locked<T>(
    sandbox: &impl Sandbox,
    work: &'static str,
    grain: GrainId,
    future: impl Future<Output = CauseResult<T>>,
) -> Result<T> {
    let _guard = sandbox.keepers().grain_lock(grain).lock_owned().await;
    future.await.map_err(runtime_error(work, grain))
}

impl<S: Sandbox> Runtime for Supervised<S> {
    async fn list(&self) -> CauseResult<Listing> {
        let listing = self.0.keepers().list().await?;
        self.0.after_listing(&listing).await;
        Ok(listing)
    }

    async fn start(&self, order: Start) -> Result<()> {
        let (grain, sandbox) = (order.grain, self.0.clone());
        let start = async move { sandbox.start(order).await };
        self.0.keepers().run_detached(grain, start).await.map_err(runtime_error("start", grain))
    }

    async fn stop(&self, grain: GrainId, grace: Span) -> Result<StopOutcome> {
        let sandbox = self.0.clone();
        let stop = async move {
            let outcome = sandbox.keepers().stop(grain, grace).await?;
            sandbox.after_stop(grain).await.map(|()| outcome)
        };
        self.0.keepers().run_detached(grain, stop).await.map_err(runtime_error("stop", grain))
    }

    async fn extend(&self, deadline: BootTime) -> CauseResult<Vec<RuntimeError>> {
        self.0.keepers().extend(deadline).await
    }

    async fn arm(&self, grain: GrainId, deadline: BootTime) -> Result<()> {
        self.0.keepers().arm(grain, deadline).await.map_err(runtime_error("arm", grain))
    }

    async fn disarm(&self, grain: GrainId) -> Result<()> {
        self.0.keepers().disarm(grain).await.map_err(runtime_error("disarm", grain))
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> Result<()> {
        locked(&self.0, "change the limits of", grain, self.0.set_limits(grain, limits)).await
    }

    async fn shrink_memory(&self, grain: GrainId, size: Bytes) -> Result<()> {
        locked(&self.0, "reclaim memory from", grain, self.0.shrink_memory(grain, size)).await
    }

    async fn set_devices(&self, grain: GrainId, devices: &[Device]) -> Result<()> {
        locked(&self.0, "change the devices of", grain, self.0.set_devices(grain, devices)).await
    }

    async fn set_images(
        &self,
        grain: GrainId,
        images: &[crate::Mount],
        ids: IdRange,
    ) -> Result<()> {
        locked(&self.0, "change the images of", grain, self.0.set_images(grain, images, ids)).await
    }

    async fn usage(&self, grain: GrainId) -> Result<Usage> {
        self.0.usage(grain).await.map_err(runtime_error("read the usage of", grain))
    }

    async fn usage_of_all(&self, grains: &[GrainId]) -> Vec<(GrainId, Usage)> {
        self.0.usage_of_all(grains).await
    }

    async fn logs(
        &self,
        grain: GrainId,
        from: u64,
        tail: Option<u32>,
        limit: usize,
    ) -> Result<LogChunk> {
        let read = self.0.keepers().logs(grain, from, tail, limit).await;
        read.map_err(runtime_error("read the log of", grain))
    }

    async fn prepare(&self, grain: GrainId, data: &Path, ids: IdRange) -> CauseResult<()> {
        self.0.prepare(grain, data, ids).await
    }

    async fn prepare_template(&self, template: &Path, may_share: bool) -> CauseResult<()> {
        self.0.prepare_template(template, may_share).await
    }

    async fn exec(&self, exec: Exec) -> Result<ExecChild> {
        locked(&self.0, "run a program in", exec.grain, self.0.exec(&exec)).await
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> Result<ExecChild> {
        locked(&self.0, "copy files of", grain, self.0.copy(grain, copy)).await
    }

    async fn copy_at_rest(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> Result<ExecChild> {
        locked(&self.0, "copy files into", grain, self.0.copy_at_rest(grain, data, copy)).await
    }

    async fn copy_in_volume(
        &self,
        volume: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> Result<ExecChild> {
        let keepers = self.0.keepers();
        let mut command = copy.command(&keepers.keeper, None);
        command.push(AS_OWNER.to_owned());
        let spawned = exec::spawn(keepers, &command, None, |command| {
            command.current_dir(data);
        });
        let spawned = spawned.await.map_err(|source| io_cause("cannot start scrap-keeper", source));
        spawned.map_err(runtime_error("copy files of", volume))
    }

    async fn console(&self, grain: GrainId, window: Window) -> Result<ExecChild> {
        locked(&self.0, "open the console of", grain, self.0.console(grain, window)).await
    }

    async fn freeze(&self, grain: GrainId) -> Result<()> {
        locked(&self.0, "freeze", grain, self.0.freeze(grain)).await
    }

    async fn thaw(&self, grain: GrainId) -> Result<()> {
        locked(&self.0, "thaw", grain, self.0.thaw(grain)).await
    }

    async fn services(&self, grain: GrainId) -> Result<Vec<ServiceState>> {
        self.0.services(grain).await.map_err(runtime_error("list the services of", grain))
    }

    async fn control_service(
        &self,
        grain: GrainId,
        service: &str,
        action: ServiceAction,
        stop_timeout: Span,
    ) -> Result<()> {
        let limit = crate::service_action::time_limit(stop_timeout);
        let result = self.0.control_service(grain, service, action, limit).await;
        result.map_err(runtime_error(action.work(), grain))
    }

    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> Result<Listener> {
        let found = self.0.listener(grain, port, destination).await;
        found.map_err(runtime_error("read the sockets of", grain))
    }

    async fn connect(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> Result<TcpStream> {
        self.0.connect(grain, port, addresses).await.map_err(runtime_error("connect to", grain))
    }

    async fn is_installing(&self, grain: GrainId) -> Result<bool> {
        let found = self.0.is_installing(grain).await;
        found.map_err(runtime_error("query the package manager of", grain))
    }

    async fn forget(&self, grain: GrainId) -> Result<()> {
        locked(&self.0, "delete the record of", grain, self.0.forget(grain)).await
    }
}
