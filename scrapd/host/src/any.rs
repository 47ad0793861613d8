//! Enums over all backends, because the backend is chosen at startup and the async traits cannot be trait objects.
//!
//! **Never:** do more than forward a call.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::Limits;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, Span};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::datasets::{
    self, Dataset, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Frozen, Incoming,
    OtherDatasets, PoolHealth, Space, Written,
};
use crate::dir::DirDatasets;
use crate::file_copy::FileCopy;
use crate::jail::JailRuntime;
use crate::keepers::OpenError;
#[cfg(target_os = "linux")]
use crate::lxc::LxcRuntime;
use crate::mem::{MemDatasets, MemRuntime};
use crate::process::ProcessRuntime;
use crate::runtime::{
    self, Exec, ExecChild, IdRange, Listener, Listing, LogChunk, Runtime, RuntimeCause,
    RuntimeError, ServiceState, Start, StopOutcome, Usage, Window,
};
use crate::zfs::ZfsDatasets;

/// A dataset backend.
#[derive(Debug, Clone)]
pub enum AnyDatasets {
    /// In ordinary directories.
    Dir(DirDatasets),
    /// In memory.
    Mem(MemDatasets),
    /// In a ZFS pool.
    Zfs(ZfsDatasets),
}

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
    /// In memory.
    Mem(MemRuntime),
}

impl AnyDatasets {
    /// Sets whether new snapshots of ordinary directories contain extended attributes, fifos and sockets. Nodes of
    /// version 0.1.0 cannot receive such snapshots. With ZFS, this has no effect.
    pub fn set_extended(&self, extended: bool) {
        match self {
            Self::Dir(datasets) => datasets.set_extended(extended),
            Self::Mem(_) | Self::Zfs(_) => (),
        }
    }

    /// Returns the name of the backend in the configuration. `None` if the data is in memory only.
    #[must_use]
    pub fn backend(&self) -> Option<&'static str> {
        match self {
            Self::Dir(_) => Some("dir"),
            Self::Zfs(_) => Some("zfs"),
            Self::Mem(_) => None,
        }
    }
}

impl AnyRuntime {
    /// Opens the runtime for containers.
    ///
    /// # Errors
    /// Returns an error if this machine cannot run containers.
    pub async fn open_lxc(run_dir: &Path, keeper_program: PathBuf) -> Result<Self, OpenError> {
        cfg_select! {
            target_os = "linux" => Ok(Self::Lxc(LxcRuntime::open(run_dir, keeper_program).await?)),
            _ => {
                let _ = (run_dir, keeper_program);
                Err(OpenError::NotLinux)
            }
        }
    }

    /// Returns why this runtime cannot start grains, as a predicate with a hint: `cannot start containers: …`. `None`:
    /// the machine has what it needs.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Process(_) | Self::Mem(_) => None,
            #[cfg(target_os = "linux")]
            Self::Lxc(runtime) => runtime.problem(),
            Self::Jail(runtime) => runtime.problem(),
        }
    }

    /// Returns why this machine cannot limit the resources of programs. `None`: it can, or it runs no programs.
    #[must_use]
    pub fn limits_error(&self) -> Option<String> {
        match self {
            Self::Process(runtime) => runtime.limits_error(),
            #[cfg(target_os = "linux")]
            Self::Lxc(_) => None,
            Self::Jail(_) | Self::Mem(_) => None,
        }
    }
}

/// Evaluates the same expression for every variant of an enum.
macro_rules! whichever {
    ($any:ident [$($(#[$when:meta])? $variant:ident)*] $this:ident, $backend:ident => $call:expr) => {
        match $this {
            $($(#[$when])? $any::$variant($backend) => $call,)*
        }
    };
}

/// Implements trait methods by forwarding them to the backend of each variant.
macro_rules! pass_on {
    ($any:ident: $variants:tt; $(
        fn $name:ident(&self $(, $argument:ident: $kind:ty)*) -> $result:ty;
    )*) => {
        $(
            async fn $name(&self $(, $argument: $kind)*) -> $result {
                whichever!($any $variants self, backend => backend.$name($($argument),*).await)
            }
        )*
    };
}

impl Datasets for AnyDatasets {
    fn path(&self, grain: GrainId) -> PathBuf {
        whichever!(AnyDatasets [Dir Mem Zfs] self, backend => backend.path(grain))
    }

    fn prepares_copies(&self) -> bool {
        whichever!(AnyDatasets [Dir Mem Zfs] self, backend => backend.prepares_copies())
    }

    pass_on! { AnyDatasets: [Dir Mem Zfs];
        fn list(&self) -> datasets::Result<Vec<Dataset>>;
        fn other_datasets(&self) -> datasets::Result<OtherDatasets>;
        fn get(&self, id: DatasetId) -> datasets::Result<Option<Dataset>>;
        fn ensure_head_mounted(&self, grain: GrainId) -> datasets::Result<()>;
        fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> datasets::Result<()>;
        fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> datasets::Result<Dataset>;
        fn set_prepared(&self, grain: GrainId, prepared: bool) -> datasets::Result<()>;
        fn expect_promotion(&self, grain: GrainId, expected: bool) -> datasets::Result<()>;
        fn set_options(&self, grain: GrainId, options: DatasetOptions) -> datasets::Result<()>;
        fn set_properties(
            &self, id: DatasetId, properties: BTreeMap<String, String>
        ) -> datasets::Result<()>;
        fn written(&self, id: DatasetId) -> datasets::Result<Written>;
        fn left_out(&self, grain: GrainId) -> datasets::Result<Vec<String>>;
        fn snapshot(
            &self, grain: GrainId, name: &SnapshotName, now: Timestamp
        ) -> datasets::Result<Snapshot>;
        fn snapshot_all(
            &self, snapshots: &[(GrainId, SnapshotName)], now: Timestamp
        ) -> Vec<(GrainId, datasets::Result<Frozen>)>;
        fn snapshot_sizes(&self, grain: GrainId) -> datasets::Result<BTreeMap<Guid, Bytes>>;
        fn prune(&self, grain: GrainId, guids: &[Guid]) -> datasets::Result<()>;
        fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> datasets::Result<Dataset>;
        fn release(&self, grain: GrainId, tag: &str) -> datasets::Result<()>;
        fn send(
            &self, id: DatasetId, from: Option<Guid>, to: Guid,
            out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> datasets::Result<u64>;
        fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> datasets::Result<u64>;
        fn estimate_cheaply(
            &self, id: DatasetId, from: Option<Guid>, to: Guid
        ) -> datasets::Result<Option<u64>>;
        fn receive(
            &self, grain: GrainId, incoming: Incoming,
            input: &mut (dyn AsyncRead + Send + Unpin)
        ) -> datasets::Result<Dataset>;
        fn resume_token(&self, grain: GrainId) -> datasets::Result<Option<String>>;
        fn resume_send(
            &self, id: DatasetId, token: &str, to: Guid,
            out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> datasets::Result<u64>;
        fn orphan_head(
            &self, grain: GrainId, base: Option<Guid>, orphan_name: &SnapshotName, now: Timestamp
        ) -> datasets::Result<Dataset>;
        fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> datasets::Result<Dataset>;
        fn restore(&self, grain: GrainId, guid: Guid) -> datasets::Result<()>;
        fn clone_from(
            &self, from: DatasetId, guid: Guid, to: GrainId, epoch: Epoch, options: DatasetOptions
        ) -> datasets::Result<()>;
        fn begin_template(&self, template: TemplateId) -> datasets::Result<PathBuf>;
        fn seal_template(
            &self, template: TemplateId, now: Timestamp
        ) -> datasets::Result<Snapshot>;
        fn receive_template(
            &self, template: TemplateId, input: &mut (dyn AsyncRead + Send + Unpin)
        ) -> datasets::Result<Snapshot>;
        fn view(&self, id: DatasetId, guid: Option<Guid>) -> datasets::Result<PathBuf>;
        fn unmount_views(&self, id: DatasetId) -> datasets::Result<()>;
        fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> datasets::Result<Diff>;
        fn destroy(&self, id: DatasetId) -> datasets::Result<()>;
        fn space(&self) -> datasets::Result<Space>;
        fn health(&self) -> datasets::Result<PoolHealth>;
        fn scrub(&self, before: Timestamp) -> datasets::Result<bool>;
    }
}

impl Runtime for AnyRuntime {
    pass_on! { AnyRuntime: [Process #[cfg(target_os = "linux")] Lxc Jail Mem];
        fn list(&self) -> Result<Listing, RuntimeCause>;
        fn start(&self, order: Start) -> runtime::Result<()>;
        fn stop(&self, grain: GrainId, grace: Span) -> runtime::Result<StopOutcome>;
        fn arm(&self, grain: GrainId, deadline: BootTime) -> runtime::Result<()>;
        fn disarm(&self, grain: GrainId) -> runtime::Result<()>;
        fn extend(&self, deadline: BootTime) -> Result<Vec<RuntimeError>, RuntimeCause>;
        fn set_limits(&self, grain: GrainId, limits: Limits) -> runtime::Result<()>;
        fn usage(&self, grain: GrainId) -> runtime::Result<Usage>;
        fn usage_of_all(&self, grains: &[GrainId]) -> Vec<(GrainId, Usage)>;
        fn logs(
            &self, grain: GrainId, from: u64, tail: Option<u32>, limit: usize
        ) -> runtime::Result<LogChunk>;
        fn prepare(
            &self, grain: GrainId, data: &Path, ids: IdRange
        ) -> Result<(), RuntimeCause>;
        fn record_attributes(&self, template: &Path, users: u32) -> Result<(), RuntimeCause>;
        fn exec(&self, exec: Exec) -> runtime::Result<ExecChild>;
        fn copy(&self, grain: GrainId, copy: &FileCopy) -> runtime::Result<ExecChild>;
        fn copy_at_rest(
            &self, grain: GrainId, data: &Path, copy: &FileCopy
        ) -> runtime::Result<ExecChild>;
        fn console(&self, grain: GrainId, window: Window) -> runtime::Result<ExecChild>;
        fn freeze(&self, grain: GrainId) -> runtime::Result<()>;
        fn thaw(&self, grain: GrainId) -> runtime::Result<()>;
        fn services(&self, grain: GrainId) -> runtime::Result<Vec<ServiceState>>;
        fn restart_service(&self, grain: GrainId, service: &str) -> runtime::Result<()>;
        fn listener(
            &self, grain: GrainId, port: u16, destination: Option<IpAddr>
        ) -> runtime::Result<Listener>;
        fn connect(
            &self, grain: GrainId, port: u16, addresses: Vec<IpAddr>
        ) -> runtime::Result<TcpStream>;
        fn is_installing(&self, grain: GrainId) -> runtime::Result<bool>;
        fn forget(&self, grain: GrainId) -> runtime::Result<()>;
    }
}
