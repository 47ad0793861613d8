//! Implements [`Sandbox`] with jails.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use scrap_host_os::ids::IdRange;
use scrap_host_os::jail_kernel;
use scrap_host_os::processes::{ProcessTable, Usage, parse_sockstat};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use tokio::net::TcpStream;

use super::inside::{self, Task};
use super::{Jails, commands, start};
use crate::file_copy::FileCopy;
use crate::keepers::{Keepers, blocking, blocking_step, io_cause};
use crate::sandbox::Sandbox;
use crate::{
    CauseResult, Exec, ExecChild, InstanceState, Listener, Listing, RuntimeCause, ServiceAction,
    ServiceState, Start, Window,
};

impl Jails {
    /// Removes the mounts and limits of a jail if it has ended. The caller must hold the slot of the grain.
    async fn clean_up_if_ended(&self, grain: GrainId) -> CauseResult<()> {
        if self.keepers.has_ended(grain).await? { self.clean_up(grain).await } else { Ok(()) }
    }
}

impl Sandbox for Jails {
    fn keepers(&self) -> &Arc<Keepers> {
        &self.keepers
    }

    async fn start(&self, order: Start) -> CauseResult<()> {
        self.start_jail(order).await
    }

    async fn after_stop(&self, grain: GrainId) -> CauseResult<()> {
        self.clean_up(grain).await
    }

    /// The mounts of a jail that has ended keep its dataset busy.
    async fn after_listing(&self, listing: &Listing) {
        let stopped = listing.instances.iter().filter(|it| it.state == InstanceState::Stopped);
        for grain in stopped.map(|it| it.grain).filter(|grain| self.has_resources(*grain)) {
            let Ok(_guard) = self.keepers.grain_lock(grain).try_lock_owned() else { continue };
            if let Err(cause) = self.clean_up_if_ended(grain).await {
                tracing::warn!(%grain, ?cause, "cannot clean up after its jail; retrying");
            }
        }
    }

    async fn set_devices(&self, grain: GrainId, devices: &[crate::Device]) -> CauseResult<()> {
        self.show_devices(grain, devices).await
    }

    async fn forget(&self, grain: GrainId) -> CauseResult<()> {
        self.clean_up_if_ended(grain).await?;
        self.keepers.forget(grain).await
    }

    /// Measures the processes in the process table, because the figures of rctl lag behind.
    async fn usage(&self, grain: GrainId) -> CauseResult<Usage> {
        let record = self.keepers.running_record(grain).await?;
        let name = record.scope.ok_or(RuntimeCause::NotRunning)?.group;
        let usage = blocking(move || ProcessTable::read()?.usage_of_jail(record.keeper, &name));
        usage.await.map_err(|error| io_cause("cannot read the usage of its processes", error))
    }

    async fn prepare(&self, _grain: GrainId, data: &Path, _ids: IdRange) -> CauseResult<()> {
        let folder = data.to_owned();
        let what = format!("cannot prepare {} for a jail", data.display());
        blocking_step(&what, move || start::prepare(&folder)).await
    }

    async fn console(&self, grain: GrainId, _window: Window) -> CauseResult<ExecChild> {
        let (what, hint) =
            ("a jail has no console", "open a shell with `scrapctl shell GRAIN` instead");
        self.if_running(grain, Err(RuntimeCause::NotPossible { what, hint })).await
    }

    async fn freeze(&self, grain: GrainId) -> CauseResult<()> {
        let what = "a jail cannot be frozen";
        let hint = "its snapshots are crash-consistent; stop it first if that is not enough";
        self.if_running(grain, Err(RuntimeCause::NotPossible { what, hint })).await
    }

    async fn exec(&self, exec: &Exec) -> CauseResult<ExecChild> {
        self.run_program(exec).await
    }

    async fn copy(&self, grain: GrainId, copy: &FileCopy) -> CauseResult<ExecChild> {
        let spawned = self.spawn_helper(grain, &Task::Copy(copy.clone()), None).await?;
        spawned.map_err(|source| io_cause("cannot start scrap-keeper", source))
    }

    async fn set_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        self.change_limits(grain, limits).await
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
        self.control_by_script(grain, service, action, limit).await
    }

    /// The jail has a network of its own.
    async fn listener(
        &self,
        grain: GrainId,
        port: u16,
        to: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        let command = commands::list_sockets(&self.keepers.running_scope(grain).await?.group);
        let found = blocking(move || parse_sockstat(&jail_kernel::run(&command)?, port, to)).await;
        if found.is_err() {
            // Returns the simpler reason if the jail has ended and is about to start again.
            self.run_helper(grain, &Task::Find(String::new()), Stdio::null()).await.map(drop)?;
        }
        let sockets = found.map_err(|error| io_cause("cannot read its sockets", error))?;
        Ok(if sockets.is_empty() { Listener::NoProgram } else { Listener::Grain })
    }

    async fn connect(&self, grain: GrainId, port: u16, to: Vec<IpAddr>) -> CauseResult<TcpStream> {
        self.keepers.running_record(grain).await?;
        let failed = |error| io_cause(format!("cannot connect to port {port}"), error);
        let task = Task::Connect(to.into_iter().map(|it| SocketAddr::new(it, port)).collect());
        let (mine, helpers) = UnixStream::pair().map_err(failed)?;
        let sent = self.run_helper(grain, &task, OwnedFd::from(helpers).into()).await?;
        let stream = sent.and_then(|()| {
            let stream = std::net::TcpStream::from(inside::receive_socket(&mine)?);
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)
        });
        stream.map_err(failed)
    }

    async fn is_installing(&self, grain: GrainId) -> CauseResult<bool> {
        self.runs_installer(grain).await
    }
}
