//! Datasets in a ZFS pool, through the programs `zfs` and `zpool`. Needs OpenZFS 0.8 or later for all features.
//! `probe::Capabilities` lists what happens with other versions. Every feature that may be missing has a fallback. If the
//! node has libzfs_core, it does some of the work: see `library`.
//!
//! Layout below the root dataset: `grains/<id>`, `orphans/<id>.<epoch>`, `templates/<id>`. New datasets are created in
//! `incoming` and appear by a rename. `views` contains temporary clones for people, and `trash` datasets that are being
//! removed. The pool describes itself: role, epoch, holds and texts are user properties.
//!
//! - An owner is writable and mounted below the mount root. All other datasets are read-only and have no mountpoint,
//!   except a template that is being unpacked.
//! - Snapshots of other programs do not disturb copies, as long as nothing else has changed. A removed dataset with
//!   such snapshots, or with datasets below it, stays in `trash` until these are gone.
//! - A clone of a template shares its blocks. A clone of a grain or orphan is a copy, made by a local stream, which
//!   shares what the source shares with its template. So no grain depends on another one.
//! - An orphan shares the snapshots before its base with its grain. If one is pruned there, the orphan loses it, too.
//!   The base stays.
//! - Holds are stored as properties. A `zfs hold` on each held snapshot also protects it from operators.
//!
//! Datasets that administrators have created below those of grains are reported, but not copied (`docs/storage.md`).
//!
//! Descriptions of datasets are cached to save commands. The description of one dataset is passed on with its lock, for
//! 30 s at most, and never after a failure. The relations between datasets (clones, snapshots of templates) are cached
//! until a command of SCRAP changes them or the regular scan reads them again.
//!
//! **Invariant:** every command has a time limit. For a stream this is the longest time without progress. Nothing is
//! destroyed because of cached data: the pool is read again, and it rejects the removal of data that is still in use.
//! Values are read from the output for programs, and from `zpool status` only where there is none. The cause of an
//! error is recognized by its message, because exit codes differ between versions.
//!
//! **Never:** force a receive, remove a dataset or snapshot that SCRAP did not create, or roll back anything but an
//! interrupted receive. Only views and incomplete datasets are removed with all their snapshots, because they contain
//! no data of their own.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use scrap_host_os::sync::lock;
use tokio::sync::watch;

use crate::datasets::system::{blocking, path_error, random, task_error};
use crate::datasets::{self, Cause, DatasetError, DatasetId};

pub use fuzz_entry::{parse_output, parse_stream};

mod adopt;
mod children;
mod clone;
mod command;
mod copy;
mod dataset;
mod dataset_lock;
mod datasets_impl;
mod destroy;
mod diff;
mod dying_jails;
mod encrypted_root;
mod encryption;
#[cfg(target_os = "linux")]
mod file_watch;
mod flow;
mod fuzz_entry;
mod health;
mod kept;
mod library;
mod members;
mod names;
#[cfg(target_os = "linux")]
mod nested;
mod open;
mod origin_cache;
mod orphans;
mod output;
mod pools;
mod probe;
mod read_dataset;
mod receive;
mod rejection;
mod restore_orphan;
mod role;
mod send;
mod snapshots;
mod store;
mod stream;
mod template;
mod temporary;
#[cfg(test)]
mod tests;
mod unfinished;
mod view;
mod walk;
mod write_watch;
mod written;

use command::ZfsCommand;
pub use copy::copy_tree;
use dataset_lock::{DatasetLockGuard, ZfsDatasetLock};
pub use encrypted_root::{EncryptedRoot, RootState};
use kept::KeptDatasets;
use library::ZfsLibrary;
use names::DatasetNames;
pub use names::bad_root;
use origin_cache::OriginCache;
pub use pools::ZfsPools;
use probe::Capabilities;
pub use store::{Destination, Encryption, Sent, ZfsStore};
pub use temporary::TemporaryDataset;
pub use write_watch::{Flush, WriteWatch};

/// Result inside this backend. The caller adds the dataset to the error.
type Result<T> = std::result::Result<T, Cause>;

/// Location of the datasets, and the programs that access them.
#[derive(Debug, Clone)]
pub struct ZfsSettings {
    /// The dataset that contains all others, `pool/dataset`. It is created if it is missing, but its parent is not.
    pub root: String,
    /// Folder below which heads and views are mounted.
    pub mount_root: PathBuf,
    /// The program `zfs`: a path, or a name to look up in `PATH`.
    pub zfs: OsString,
    /// The program `zpool`: a path, or a name to look up in `PATH`.
    pub zpool: OsString,
    /// Time limit of a command. For a stream, the longest time without progress.
    pub limit: Duration,
    /// How long a command is retried while something is busy.
    pub time_limit: Duration,
    /// Uses only features that every version has. For tests of the fallbacks.
    pub plain: bool,
}

impl ZfsSettings {
    /// Returns settings for the installed programs: two minutes for a command, and ten seconds of retries.
    #[must_use]
    pub fn new(root: impl Into<String>, mount_root: impl Into<PathBuf>) -> Self {
        Self {
            root: root.into(),
            mount_root: mount_root.into(),
            zfs: "zfs".into(),
            zpool: "zpool".into(),
            limit: Duration::from_secs(120),
            time_limit: Duration::from_secs(10),
            plain: false,
        }
    }
}

/// Backend that stores its datasets below one dataset of a ZFS pool.
#[derive(Debug, Clone)]
pub struct ZfsDatasets {
    inner: Arc<ZfsBackend>,
}

/// Instruction for a running receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReceiveControl {
    GoOn,
    Stop,
}

#[derive(Debug)]
struct ZfsBackend {
    names: DatasetNames,
    tools: ZfsCommand,
    capabilities: Capabilities,
    /// The version of OpenZFS in the kernel; `None` for older implementations.
    kernel: Option<probe::KernelVersion>,
    /// Whether the root is encrypted. This cannot change while it exists.
    is_encrypted: bool,
    /// A lasting problem of this installation, for the operator.
    warning: Option<String>,
    /// Replaces the programs where it can.
    library: ZfsLibrary,
    /// One lock per dataset. A task that needs two takes the source's before the new one's.
    locks: Mutex<BTreeMap<DatasetId, ZfsDatasetLock>>,
    /// The running receives.
    receives: Mutex<BTreeMap<DatasetId, watch::Sender<ReceiveControl>>>,
    origin_cache: OriginCache,
    kept: KeptDatasets,
    /// When the last sync of the pool began.
    synced: tokio::sync::Mutex<Option<Instant>>,
    /// The last flush of each head.
    flushes: Mutex<BTreeMap<DatasetId, Flush>>,
}

impl ZfsSettings {
    fn tools(&self) -> ZfsCommand {
        ZfsCommand {
            zfs: self.zfs.clone(),
            zpool: self.zpool.clone(),
            ssh: Vec::new(),
            limit: self.limit,
            time_limit: self.time_limit,
            root: self.root.clone(),
            topology_changes: Arc::default(),
        }
    }
}

impl ZfsBackend {
    fn new(settings: &ZfsSettings) -> Result<Self> {
        Ok(Self {
            names: DatasetNames::new(&settings.root, &settings.mount_root)?,
            tools: settings.tools(),
            capabilities: Capabilities::PLAIN,
            kernel: None,
            is_encrypted: false,
            warning: None,
            flushes: Mutex::default(),
            library: ZfsLibrary::default(),
            locks: Mutex::default(),
            receives: Mutex::default(),
            origin_cache: OriginCache::default(),
            kept: KeptDatasets::default(),
            synced: tokio::sync::Mutex::default(),
        })
    }

    /// Registers a receive. It stays registered until the returned receiver is dropped.
    fn register_receive(&self, id: DatasetId) -> Result<watch::Receiver<ReceiveControl>> {
        let mut receives = lock(&self.receives);
        if receives.get(&id).is_some_and(|other| !other.is_closed()) {
            return Err(Cause::Busy("another receive is running".to_owned()));
        }
        let (orders, receiver) = watch::channel(ReceiveControl::GoOn);
        receives.insert(id, orders);
        Ok(receiver)
    }

    /// Stops the receive of a dataset, if one is running, and waits for its end. Only a read after this shows what the
    /// receive left behind. A receive that does not end in time stays registered, so that no other one starts beside
    /// it.
    async fn stop_receives(&self, id: DatasetId) -> Result<()> {
        let Some(orders) = lock(&self.receives).get(&id).cloned() else { return Ok(()) };
        orders.send_replace(ReceiveControl::Stop);
        let gone = tokio::time::timeout(self.tools.limit, orders.closed()).await;
        gone.map_err(|_| Cause::Busy("a running receive does not stop".to_owned()))?;
        let mut receives = lock(&self.receives);
        // Another receive may have begun since.
        if receives.get(&id).is_some_and(|other| other.same_channel(&orders)) {
            receives.remove(&id);
        }
        Ok(())
    }

    /// Sets properties of a dataset: with one command if the programs can, otherwise one after the other in this order.
    async fn set(&self, name: &str, pairs: &[(String, String)]) -> Result<()> {
        let pairs = pairs.iter().map(|(property, value)| format!("{property}={value}"));
        let pairs: Vec<String> = pairs.collect();
        let at_once = if self.capabilities.batches { pairs.len() } else { 1 };
        for some in pairs.chunks(at_once.max(1)) {
            self.tools.zfs(&[&["set".to_owned()], some, &[name.to_owned()]].concat()).await?;
        }
        Ok(())
    }

    /// Sets properties in any order. If the programs set only one at a time, sets them in parallel, because each
    /// command waits for the pool.
    async fn set_all(&self, name: &str, pairs: &[(String, String)]) -> Result<()> {
        if self.capabilities.batches || pairs.len() <= 1 {
            return self.set(name, pairs).await;
        }
        let (some, others) = pairs.split_at(pairs.len() / 2);
        let (some, others) = (self.set_all(name, some), self.set_all(name, others));
        let (some, others) = tokio::join!(Box::pin(some), Box::pin(others));
        some.and(others)
    }

    /// Removes a user property.
    async fn unset(&self, name: &str, property: &str) -> Result<()> {
        self.tools.zfs(&["inherit", property, name]).await.map(|_| ())
    }
}

/// Converts [`Cause::Missing`] to `None`.
fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Cause::Missing) => Ok(None),
        result => result.map(Some),
    }
}

/// Removes the folder of a former mountpoint; some versions of ZFS remove it themselves. A folder that is not empty is
/// not just a mountpoint, and stays.
async fn remove_mountpoint(path: PathBuf) -> Result<()> {
    blocking(move || {
        if let Err(error) = std::fs::remove_dir(&path) {
            tracing::debug!(path = %path.display(), %error, "cannot remove a former mountpoint");
        }
        Ok(())
    })
    .await
}

/// Returns the names of the imported pools.
///
/// # Errors
/// Returns an error if the programs of ZFS are missing, hang or fail.
pub async fn imported_pools() -> std::result::Result<Vec<String>, Cause> {
    let tools = ZfsSettings::new("", "").tools();
    let pools = tools.zpool(&["list", "-H", "-o", "name"]).await?;
    // Old versions print a sentence if there is no pool.
    Ok(pools.lines().filter(|line| *line != "no pools available").map(str::to_owned).collect())
}

impl ZfsDatasets {
    /// Opens the datasets below a root. Creates missing parents and restores the last valid state after a crash:
    /// removes unfinished datasets, completes what was committed, and mounts owners.
    ///
    /// # Errors
    /// Returns an error if the settings are invalid, if the programs or the pool are missing, hang or fail, or if the
    /// encryption key of the root is not loaded.
    pub async fn open(settings: ZfsSettings) -> std::result::Result<Self, Cause> {
        let mut inner = ZfsBackend::new(&settings)?;
        let (capabilities, kernel) = Capabilities::probe(&inner.tools).await?;
        inner.capabilities = if settings.plain { Capabilities::PLAIN } else { capabilities };
        inner.kernel = kernel;
        inner.ensure_root().await?;
        inner.is_encrypted = inner.check_key(inner.names.root()).await?;
        inner.warning = encryption::send_warning(kernel).filter(|_| inner.is_encrypted);
        if let Some(warning) = &inner.warning {
            tracing::warn!(
                root = settings.root,
                warning,
                "cannot send reliably from encrypted datasets"
            );
        }
        inner.prepare().await?;
        // If other programs are configured, they must do all the work, so the library is not used.
        if !settings.plain && settings.zfs == "zfs" {
            inner.library = ZfsLibrary::open(&inner.tools).await;
        }
        inner.recover_datasets().await?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the root dataset.
    #[must_use]
    pub fn root(&self) -> EncryptedRoot {
        EncryptedRoot::new(self.inner.names.root())
    }

    /// See [`crate::any::AnyDatasets::lacks_idmap`].
    pub(crate) fn lacks_idmap(&self) -> Option<String> {
        let has = match self.inner.kernel {
            Some(kernel) if kernel.maps_owners() => return None,
            Some(kernel) => format!("OpenZFS {kernel}"),
            None => "zfs-fuse or a ZFS before OpenZFS 0.8".to_owned(),
        };
        Some(format!(
            "has {has}, but a container needs OpenZFS 2.2 or later to write to a volume or to have a `user` in it"
        ))
    }

    /// Runs work while holding the lock of a dataset. The work runs to its end even if the caller stops waiting for it.
    async fn locked<T, F>(
        &self,
        id: DatasetId,
        work: &'static str,
        action: impl FnOnce(Arc<ZfsBackend>) -> F,
    ) -> datasets::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.locked_with_cache(id, work, |inner, held| {
            let action = action(inner);
            async move {
                let _held = held;
                action.await
            }
        })
        .await
    }

    /// Like [`Self::locked`], for work that uses what the work before it has read, and passes it on.
    async fn locked_with_cache<T, F>(
        &self,
        id: DatasetId,
        work: &'static str,
        action: impl FnOnce(Arc<ZfsBackend>, DatasetLockGuard) -> F,
    ) -> datasets::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let held = self.inner.lock(id).await;
        let task = tokio::spawn(action(Arc::clone(&self.inner), held));
        let result = task.await.unwrap_or_else(|error| Err(task_error(error)));
        result.map_err(DatasetError::of(work, id))
    }
}
