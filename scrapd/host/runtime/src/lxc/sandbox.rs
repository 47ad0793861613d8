//! Implements [`Sandbox`] with LXC containers.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use scrap_host_os::files::ignore_not_found;
use scrap_host_os::ids::{IDS_FILE, IdRange};
use scrap_host_os::processes::{self, Usage};
use scrap_schema::id::GrainId;
use scrap_schema::spec::IDS_DEFAULT;
use scrap_schema::spec::Limits;
use scrap_schema::unit::Bytes;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::{Containers, idmap, rootfs, supervisor};
use crate::file_copy::{AT_REST, FileCopy};
use crate::keepers::{ABORTED, Keepers, blocking_step, exec, io_cause};
use crate::sandbox::Sandbox;
use crate::{
    CauseResult, Device, Exec, ExecChild, InstanceState, Listener, Listing, RuntimeCause,
    ServiceAction, ServiceState, Start, Window,
};

/// Time limit for freezing a container. If it is exceeded, a process cannot be frozen.
const FREEZE: Duration = Duration::from_secs(10);
/// The file that dpkg and apt lock while they change packages.
const DPKG_LOCK: &str = "/var/lib/dpkg/lock-frontend";

impl Sandbox for Containers {
    fn keepers(&self) -> &Arc<Keepers> {
        &self.keepers
    }

    async fn start(&self, order: Start) -> CauseResult<()> {
        self.start_container(order).await
    }

    async fn after_stop(&self, grain: GrainId) -> CauseResult<()> {
        self.processors.release(grain);
        self.unstage_if_ended(grain).await
    }

    async fn after_listing(&self, listing: &Listing) {
        let stopped = listing.instances.iter().filter(|it| it.state == InstanceState::Stopped);
        for grain in stopped.map(|it| it.grain) {
            let Ok(_guard) = self.keepers.grain_lock(grain).try_lock_owned() else { continue };
            if let Err(cause) = self.unstage_if_ended(grain).await {
                tracing::warn!(%grain, ?cause, "cannot clean up after its container; retrying");
            }
        }
    }

    async fn set_devices(&self, grain: GrainId, devices: &[Device]) -> CauseResult<()> {
        crate::mounts::check_devices(devices)?;
        let (stage, devices) = (self.stage(grain), devices.to_vec());
        blocking_step("cannot create its devices", move || stage.set_devices(&devices)).await
    }

    async fn set_images(
        &self,
        grain: GrainId,
        images: &[crate::Mount],
        ids: IdRange,
    ) -> CauseResult<()> {
        let (stage, images) = (self.stage(grain), images.to_vec());
        blocking_step("cannot mount its images", move || Ok(stage.set_images(&images, ids))).await?
    }

    /// Also removes a cgroup that could not be removed when the grain ended.
    async fn forget(&self, grain: GrainId) -> CauseResult<()> {
        self.keepers.forget(grain).await?;
        self.unstage_if_ended(grain).await?;
        self.processors.release(grain);
        let folder = self.lxc_folder().join(grain.to_string());
        let what = format!("cannot remove {}", folder.display());
        blocking_step(&what, move || ignore_not_found(std::fs::remove_dir_all(&folder))).await?;
        let Some(scope) = self.keepers.scope(grain) else { return Ok(()) };
        blocking_step("cannot remove its cgroup", move || scope.group().remove()).await
    }

    async fn usage(&self, grain: GrainId) -> CauseResult<Usage> {
        let scope = self.keepers.running_scope(grain).await?;
        let measured =
            blocking_step("cannot read the usage of its cgroup", move || scope.group().usage());
        let (cpu_ms, memory, processes) = measured.await?;
        Ok(Usage { cpu_ms, memory, processes })
    }

    async fn prepare(&self, grain: GrainId, data: &Path, ids: IdRange) -> CauseResult<()> {
        let folder = data.to_owned();
        blocking_step(ABORTED, move || Ok(idmap::map_owners(&folder, grain, ids))).await?
    }

    async fn prepare_template(&self, template: &Path, may_share: bool) -> CauseResult<()> {
        let folder = template.to_owned();
        let prepare = move || {
            idmap::record_attributes(&folder, IDS_DEFAULT)?;
            if may_share { idmap::share(&folder) } else { Ok(()) }
        };
        blocking_step(ABORTED, move || Ok(prepare())).await?
    }

    async fn console(&self, grain: GrainId, window: Window) -> CauseResult<ExecChild> {
        self.open_console(grain, window).await
    }

    async fn freeze(&self, grain: GrainId) -> CauseResult<()> {
        self.running_init(grain).await?;
        let scope = self.keepers.running_scope(grain).await?;
        let what = "cannot freeze its cgroup";
        let freeze = scope.clone();
        blocking_step(what, move || freeze.group().set_frozen(true)).await?;
        let limit = Instant::now() + FREEZE;
        loop {
            let probe = scope.clone();
            if blocking_step(what, move || probe.group().is_frozen()).await? {
                return Ok(());
            }
            if Instant::now() >= limit {
                self.thaw(grain).await?;
                return Err(io_cause(what, std::io::ErrorKind::TimedOut.into()));
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn thaw(&self, grain: GrainId) -> CauseResult<()> {
        let scope = self.keepers.running_scope(grain).await?;
        blocking_step("cannot thaw its cgroup", move || scope.group().set_frozen(false)).await
    }

    async fn exec(&self, exec: &Exec) -> CauseResult<ExecChild> {
        self.run_program(exec).await
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> CauseResult<ExecChild> {
        self.run_copy(grain, copy).await
    }

    async fn copy_at_rest(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> CauseResult<ExecChild> {
        // An application gets its root at its first start.
        if !data.join(IDS_FILE).exists() {
            return Err(RuntimeCause::NotRunning);
        }
        exec::copy_at_rest(&self.keepers, grain, data, copy, Some(AT_REST)).await
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        self.change_limits(grain, limits).await
    }

    async fn shrink_memory(&self, grain: GrainId, size: Bytes) -> CauseResult<()> {
        let scope = self.keepers.running_scope(grain).await?;
        blocking_step("cannot write to its cgroup", move || scope.group().shrink_memory(size)).await
    }

    async fn services(&self, grain: GrainId) -> CauseResult<Vec<ServiceState>> {
        self.list_services(grain).await
    }

    async fn control_service(
        &self,
        grain: GrainId,
        service: &str,
        action: ServiceAction,
        limit: Duration,
    ) -> CauseResult<()> {
        self.control_by_init(grain, service, action, limit).await
    }

    /// The container has a network of its own.
    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        to: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        let (_, init) = self.running_init(grain).await?;
        let listens = blocking_step("cannot read its sockets", move || {
            let sockets = processes::listening_sockets(init.pid, port, to)?;
            Ok(!sockets.is_empty() || supervisor::service_listens(init, port)?)
        });
        Ok(if listens.await? { Listener::Grain } else { Listener::NoProgram })
    }

    async fn connect(&self, grain: GrainId, port: u16, to: Vec<IpAddr>) -> CauseResult<TcpStream> {
        self.connect_inside(grain, port, to).await
    }

    async fn is_installing(&self, grain: GrainId) -> CauseResult<bool> {
        let (_, init) = self.running_init(grain).await?;
        let is_locked = move || rootfs::is_locked(init, DPKG_LOCK);
        blocking_step("cannot read the lock of its package manager", is_locked).await
    }
}
