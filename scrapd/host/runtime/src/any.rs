//! An enum over all runtimes, because the backend is chosen at startup and the async traits cannot be trait objects.
//!
//! **Never:** do more than forward a call.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use scrap_host_net::tunnel::TunnelSite;
use scrap_host_os::ids::IdRange;
use scrap_host_os::pass_on;
use scrap_host_os::processes::Usage;
use scrap_schema::api::LayerUsage;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, Span};
use tokio::net::TcpStream;

use crate::file_copy::FileCopy;
use crate::jail::JailRuntime;
use crate::keepers::OpenError;
#[cfg(target_os = "linux")]
use crate::lxc::LxcRuntime;
#[cfg(feature = "testing")]
use crate::mem::MemRuntime;
use crate::off::NoRuntime;
use crate::process::ProcessRuntime;
use crate::{
    Device, Exec, ExecChild, Listener, Listing, LogChunk, Runtime, RuntimeCause, RuntimeError,
    ServiceState, Start, StopOutcome, Window,
};

/// A runtime backend.
#[derive(Debug, Clone)]
pub enum AnyRuntime {
    /// As processes of this machine.
    Process(ProcessRuntime),
    /// As containers.
    #[cfg(target_os = "linux")]
    Lxc(LxcRuntime),
    /// As jails.
    Jail(JailRuntime),
    /// Not at all, for a witness.
    Off(NoRuntime),
    /// In memory, for tests.
    #[cfg(feature = "testing")]
    Mem(MemRuntime),
}

impl AnyRuntime {
    /// Opens the runtime for containers.
    ///
    /// # Errors
    /// Returns an error if this machine cannot run containers.
    pub async fn open_lxc(
        run_dir: &Path,
        logs: PathBuf,
        keeper_program: PathBuf,
    ) -> Result<Self, OpenError> {
        cfg_select! {
            target_os = "linux" => Ok(Self::Lxc(LxcRuntime::open(run_dir, logs, keeper_program).await?)),
            _ => {
                let _ = (run_dir, logs, keeper_program);
                Err(OpenError::NotLinux)
            }
        }
    }

    /// Returns whether grains run in Linux containers.
    #[must_use]
    pub fn has_containers(&self) -> bool {
        cfg_select! {
            target_os = "linux" => matches!(self, Self::Lxc(_)),
            _ => false,
        }
    }

    /// Returns why this runtime cannot start grains, as a predicate with a hint: `cannot start containers: …`. `None`:
    /// the machine has what it needs.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Process(_) | Self::Off(_) => None,
            #[cfg(feature = "testing")]
            Self::Mem(_) => None,
            #[cfg(target_os = "linux")]
            Self::Lxc(runtime) => runtime.problem(),
            Self::Jail(runtime) => runtime.problem(),
        }
    }

    /// Returns the size of the scratch space of a running container, if it has a limit. Blocks.
    #[must_use]
    pub fn scratch_usage(&self, grain: GrainId) -> Option<LayerUsage> {
        match (self, grain) {
            #[cfg(target_os = "linux")]
            (Self::Lxc(runtime), grain) => runtime.0.scratch_usage(grain),
            (Self::Process(_) | Self::Jail(_) | Self::Off(_), _) => None,
            #[cfg(feature = "testing")]
            (Self::Mem(_), _) => None,
        }
    }

    /// Returns the container of a grain, if it runs in one.
    pub async fn tunnel_site(&self, grain: GrainId) -> Option<TunnelSite> {
        match (self, grain) {
            #[cfg(target_os = "linux")]
            (Self::Lxc(runtime), grain) => runtime.0.tunnel_site(grain).await,
            (Self::Process(_) | Self::Jail(_) | Self::Off(_), _) => None,
            #[cfg(feature = "testing")]
            (Self::Mem(_), _) => None,
        }
    }

    /// Returns why this machine cannot limit the resources of programs. `None`: it can, or it runs no programs.
    #[must_use]
    pub fn limits_error(&self) -> Option<String> {
        match self {
            Self::Process(runtime) => runtime.limits_error(),
            #[cfg(target_os = "linux")]
            Self::Lxc(_) => None,
            Self::Jail(_) | Self::Off(_) => None,
            #[cfg(feature = "testing")]
            Self::Mem(_) => None,
        }
    }
}

impl Runtime for AnyRuntime {
    pass_on! { AnyRuntime: [Process #[cfg(target_os = "linux")] Lxc Jail Off #[cfg(feature = "testing")] Mem];
        fn list(&self) -> Result<Listing, RuntimeCause>;
        fn start(&self, order: Start) -> crate::Result<()>;
        fn stop(&self, grain: GrainId, grace: Span) -> crate::Result<StopOutcome>;
        fn arm(&self, grain: GrainId, deadline: BootTime) -> crate::Result<()>;
        fn disarm(&self, grain: GrainId) -> crate::Result<()>;
        fn extend(&self, deadline: BootTime) -> Result<Vec<RuntimeError>, RuntimeCause>;
        fn set_limits(&self, grain: GrainId, limits: Limits) -> crate::Result<()>;
        fn shrink_memory(&self, grain: GrainId, size: Bytes) -> crate::Result<()>;
        fn set_devices(&self, grain: GrainId, devices: &[Device]) -> crate::Result<()>;
        fn set_images(&self, grain: GrainId, images: &[crate::Mount], ids: IdRange) -> crate::Result<()>;
        fn copy_in_volume(
            &self, volume: GrainId, data: &Path, copy: &FileCopy
        ) -> crate::Result<ExecChild>;
        fn usage(&self, grain: GrainId) -> crate::Result<Usage>;
        fn usage_of_all(&self, grains: &[GrainId]) -> Vec<(GrainId, Usage)>;
        fn logs(
            &self, grain: GrainId, from: u64, tail: Option<u32>, limit: usize
        ) -> crate::Result<LogChunk>;
        fn prepare(
            &self, grain: GrainId, data: &Path, ids: IdRange
        ) -> Result<(), RuntimeCause>;
        fn prepare_template(&self, template: &Path, may_share: bool) -> Result<(), RuntimeCause>;
        fn exec(&self, exec: Exec) -> crate::Result<ExecChild>;
        fn copy(&self, grain: GrainId, copy: &FileCopy) -> crate::Result<ExecChild>;
        fn copy_at_rest(
            &self, grain: GrainId, data: &Path, copy: &FileCopy
        ) -> crate::Result<ExecChild>;
        fn console(&self, grain: GrainId, window: Window) -> crate::Result<ExecChild>;
        fn freeze(&self, grain: GrainId) -> crate::Result<()>;
        fn thaw(&self, grain: GrainId) -> crate::Result<()>;
        fn services(&self, grain: GrainId) -> crate::Result<Vec<ServiceState>>;
        fn control_service(
            &self, grain: GrainId, service: &str, action: crate::ServiceAction, stop_timeout: Span
        ) -> crate::Result<()>;
        fn listener(
            &self, grain: GrainId, port: u16, destination: Option<IpAddr>
        ) -> crate::Result<Listener>;
        fn connect(
            &self, grain: GrainId, port: u16, addresses: Vec<IpAddr>
        ) -> crate::Result<TcpStream>;
        fn is_installing(&self, grain: GrainId) -> crate::Result<bool>;
        fn forget(&self, grain: GrainId) -> crate::Result<()>;
    }
}
