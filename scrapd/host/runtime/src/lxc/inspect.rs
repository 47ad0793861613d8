//! Queries about a running container that run no program in it.

use std::net::IpAddr;

use scrap_host_os::processes;
use scrap_schema::id::GrainId;

use super::{Containers, rootfs, supervisor};
use crate::keepers::{blocking, blocking_step, io_cause};
use crate::{CauseResult, Listener};

/// The file that dpkg and apt lock while they change packages.
const DPKG_LOCK: &str = "/var/lib/dpkg/lock-frontend";

impl Containers {
    /// See [`crate::Runtime::listener`]. The container has a network of its own.
    pub(super) async fn find_listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        let (_, init) = self.running_init(grain).await?;
        let found = blocking(move || {
            let sockets = processes::listening_sockets(init.pid, port, destination)?;
            Ok(!sockets.is_empty() || supervisor::service_listens(init, port)?)
        });
        let listens = found.await.map_err(|error| io_cause("cannot read its sockets", error))?;
        Ok(if listens { Listener::Grain } else { Listener::NoProgram })
    }

    /// Returns whether dpkg or apt is changing packages in the container.
    pub(super) async fn holds_dpkg_lock(&self, grain: GrainId) -> CauseResult<bool> {
        let (_, init) = self.running_init(grain).await?;
        let is_locked = move || rootfs::is_locked(init, DPKG_LOCK);
        blocking_step("cannot read the lock of its package manager", is_locked).await
    }
}
