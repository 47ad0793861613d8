//! The daemon's side of the keepers: starts a keeper, finds it again by its record, sends it requests, and cleans up if
//! it was killed. The runtimes that use this module define the program. It makes no decisions.
//!
//! Files: `<run>/<grain>/{keeper.json,lock,sock}` and `<logs>/<grain>/{log.<offset>,times.<offset>}`.
//!
//! **Invariant:** a grain never has two keepers, because a keeper holds the lock in the folder of its grain until it
//! ends.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use scrap_host_os::processes::{self, ContainerScope, ScopeKind};
use scrap_host_os::sync;
use scrap_schema::id::GrainId;
use thiserror::Error;

use crate::keeper::lock;
use crate::keeper::protocol::{self, InstanceRecord, KeeperRequest, KeeperStatus};
use crate::{CauseResult, InstanceState, RuntimeCause, RuntimeError, log};

pub(crate) mod call;
pub(crate) mod exec;
mod start;
mod work;

pub(crate) use start::start_result;

/// Longest path of a Unix socket. The supported systems allow at least 104 bytes.
const SOCKET_MAX: usize = 100;
/// Reserved for `/<grain>/sock`.
const SOCKET_REST: usize = 32;
/// Describes the failure of a task that was cancelled or has panicked.
pub(crate) const ABORTED: &str = "the task was aborted";

pub(crate) type GrainLock = Arc<tokio::sync::Mutex<()>>;

/// All keepers below one run directory.
#[derive(Debug)]
pub(crate) struct Keepers {
    pub(crate) run: PathBuf,
    /// The parent of the logs, which outlast a reboot.
    logs: PathBuf,
    pub(crate) keeper: PathBuf,
    boot: String,
    /// Prefix of the names of cgroups or jails. `None` if the grains are processes without isolation.
    groups: Option<(ScopeKind, String)>,
    /// One lock per grain, so that starting, stopping and forgetting it never overlap.
    locks: Mutex<BTreeMap<GrainId, GrainLock>>,
}

/// Error of opening a runtime.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The paths of sockets in the run directory would exceed the limit of the operating system.
    #[error(
        "the path of the run directory {path} is too long for sockets: it has {length} bytes, and the limit is {limit}; \
         choose a shorter one such as /run/scrap"
    )]
    PathTooLong {
        /// The run directory.
        path: PathBuf,
        /// Its length in bytes.
        length: usize,
        /// The longest possible length.
        limit: usize,
    },
    /// The binary `scrap-keeper` does not exist.
    #[error("the keeper {path} does not exist; install it there, or set `keeper` under `[host]`")]
    NoKeeper {
        /// The expected path.
        path: PathBuf,
    },
    /// A program of LXC is not installed.
    #[error("the program {program} is not on the PATH; install LXC (on Debian: `apt install lxc`)")]
    NoTool {
        /// The program.
        program: &'static str,
    },
    /// Only root can create containers.
    #[error(
        "only root can run containers and jails; start scrapd as root, or set `runtime = \"process\"` under `[host]`"
    )]
    NotRoot,
    /// The runtime needs another kernel.
    #[error("containers need Linux; on FreeBSD, set `runtime = \"jail\"` under `[host]`")]
    NotLinux,
    /// The operating system returned an error.
    #[error("{what}")]
    Io {
        /// The failed operation, with its path.
        what: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
}

/// Returns a function that converts the error of a call with this path.
pub(crate) fn open_error(call: &str, path: &Path) -> impl FnOnce(std::io::Error) -> OpenError {
    let what = format!("cannot {call} {}", path.display());
    move |source| OpenError::Io { what, source }
}

/// State of a grain on this node.
pub(crate) enum GrainRunState {
    /// There is no record.
    Nothing,
    /// The keeper is alive.
    Live(InstanceRecord),
    /// The keeper has died without stopping the grain.
    KeeperDied(InstanceRecord),
    /// It was verified that no process is left.
    Ended(InstanceRecord),
}

/// Record of a grain on disk.
enum StoredRecord {
    Nothing,
    Record(InstanceRecord),
    /// The record is incomplete or empty, after a power failure or because the disk was full.
    Damaged(RuntimeCause),
}

/// Returns an I/O error with a description of the failed operation.
pub(crate) fn io_cause(what: impl Into<String>, source: std::io::Error) -> RuntimeCause {
    RuntimeCause::Io { what: what.into(), source }
}

/// Runs work that can block, such as listing processes, on a thread for such work.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(std::io::Error::other(error)))
}

/// Does the same for a step of an operation. `what` describes its failure.
pub(crate) async fn blocking_step<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> CauseResult<T> {
    blocking(work).await.map_err(|error| io_cause(what, error))
}

pub(crate) fn runtime_error(
    work: &'static str,
    grain: GrainId,
) -> impl FnOnce(RuntimeCause) -> RuntimeError {
    move |cause| RuntimeError { work, grain, cause }
}

impl Keepers {
    /// Opens the keepers below `run_dir`, which is created if it does not exist. `keeper_program` is the path of the
    /// binary `scrap-keeper`.
    ///
    /// # Errors
    /// If the path is too long for sockets, if the binary does not exist, or if the operating system returns an error.
    pub(crate) async fn open(
        run_dir: &Path,
        logs: PathBuf,
        keeper_program: PathBuf,
    ) -> Result<Self, OpenError> {
        tokio::fs::create_dir_all(run_dir).await.map_err(open_error("create", run_dir))?;
        let run = tokio::fs::canonicalize(run_dir).await.map_err(open_error("resolve", run_dir))?;
        let (length, limit) = (run.as_os_str().len(), SOCKET_MAX - SOCKET_REST);
        if length > limit {
            return Err(OpenError::PathTooLong { path: run, length, limit });
        }
        let is_file = tokio::fs::metadata(&keeper_program).await.is_ok_and(|meta| meta.is_file());
        let keeper = tokio::fs::canonicalize(&keeper_program).await.ok().filter(|_| is_file);
        let keeper = keeper.ok_or(OpenError::NoKeeper { path: keeper_program })?;
        let what = "cannot read the boot id of this machine".to_owned();
        let boot = processes::boot_id().map_err(|source| OpenError::Io { what, source })?;
        Ok(Self { run, logs, keeper, boot, groups: None, locks: Mutex::default() })
    }

    /// Uses containers or jails: each grain gets a cgroup or a jail whose name begins with `prefix`.
    pub(crate) fn with_scopes(self, kind: ScopeKind, prefix: String) -> Self {
        Self { groups: Some((kind, prefix)), ..self }
    }

    /// Returns the cgroup or jail of a grain, without its ids. `None` if the grains have no isolation.
    pub(crate) fn scope(&self, grain: GrainId) -> Option<ContainerScope> {
        let (kind, prefix) = self.groups.as_ref()?;
        Some(ContainerScope { group: format!("{prefix}-{grain}"), ids: None, kind: *kind })
    }

    pub(crate) fn folder(&self, grain: GrainId) -> PathBuf {
        self.run.join(grain.to_string())
    }

    /// Returns the folder with the log of a grain. A log that has begun in the run directory continues there.
    async fn log_folder(&self, grain: GrainId) -> CauseResult<PathBuf> {
        let (run, lasting) = (self.folder(grain), self.logs.join(grain.to_string()));
        blocking_step(ABORTED, move || Ok(if log::exists(&run) { run } else { lasting })).await
    }

    pub(crate) fn grain_lock(&self, grain: GrainId) -> GrainLock {
        let mut locks = sync::lock(&self.locks);
        Arc::clone(locks.entry(grain).or_default())
    }

    /// Returns all grains that have a folder in the run directory.
    async fn grains(&self) -> CauseResult<Vec<GrainId>> {
        let run = self.run.clone();
        blocking_step(&format!("cannot list {}", run.display()), move || list_grains(&run)).await
    }

    /// Reads the records of all grains. Uses one thread for all of them, because this costs less than one for each.
    async fn read_all_records(&self) -> CauseResult<Vec<(GrainId, CauseResult<StoredRecord>)>> {
        let run = self.run.clone();
        let what = format!("cannot list {}", run.display());
        let records = blocking_step(&what, move || {
            let record = |grain: GrainId| (grain, read_record(&run.join(grain.to_string())));
            Ok(list_grains(&run)?.into_iter().map(record).collect())
        });
        records.await
    }

    async fn read_record(&self, grain: GrainId) -> CauseResult<StoredRecord> {
        let folder = self.folder(grain);
        blocking_step(ABORTED, move || Ok(read_record(&folder))).await?
    }

    /// Reads the record of a grain and checks whether its keeper is alive.
    pub(crate) async fn run_state(&self, grain: GrainId) -> CauseResult<GrainRunState> {
        let stored = self.read_record(grain).await?;
        self.check_record(grain, stored).await
    }

    /// Checks whether the keeper of a record is alive.
    async fn check_record(
        &self,
        grain: GrainId,
        stored: StoredRecord,
    ) -> CauseResult<GrainRunState> {
        match stored {
            StoredRecord::Nothing => Ok(GrainRunState::Nothing),
            StoredRecord::Record(record) => self.classify(record).await,
            StoredRecord::Damaged(why) => self.recover_damaged_record(grain, why).await,
        }
    }

    async fn classify(&self, mut record: InstanceRecord) -> CauseResult<GrainRunState> {
        if record.boot != self.boot {
            // The deadline refers to the boot clock, which has started again at zero.
            record.status.deadline = None;
            if record.status.state != InstanceState::Stopped {
                record.status.last_exit = Some("the machine was restarted".to_owned());
                record.status.state = InstanceState::Stopped;
            }
            return Ok(GrainRunState::Ended(record));
        }
        // The keeper writes this state only after it has verified it, and does nothing afterwards.
        if record.status.state == InstanceState::Stopped {
            return Ok(GrainRunState::Ended(record));
        }
        if record.keeper.is_alive() {
            return Ok(GrainRunState::Live(record));
        }
        // Read the record again: the keeper may have written its final state after the first read.
        Ok(match self.read_record(record.grain).await {
            Ok(StoredRecord::Record(now)) if now.status.state == InstanceState::Stopped => {
                GrainRunState::Ended(now)
            }
            Ok(StoredRecord::Record(now)) => GrainRunState::KeeperDied(now),
            Ok(StoredRecord::Nothing | StoredRecord::Damaged(_)) | Err(_) => {
                GrainRunState::KeeperDied(record)
            }
        })
    }

    /// Handles a damaged record. If the keeper is alive, it is asked to write the record again. If it is dead, its
    /// processes are found by their tag.
    async fn recover_damaged_record(
        &self,
        grain: GrainId,
        why: RuntimeCause,
    ) -> CauseResult<GrainRunState> {
        let folder = self.folder(grain);
        let what = || format!("cannot check the lock in {}", folder.display());
        let is_held = || lock::is_held(&folder).map_err(|error| io_cause(what(), error));
        if is_held()? {
            let response = self.request::<KeeperStatus>(grain, KeeperRequest::Note).await;
            if let (Ok(_), StoredRecord::Record(record)) =
                (response, self.read_record(grain).await?)
            {
                return self.classify(record).await;
            }
            // The keeper may be ending. It is gone soon then, or it hangs.
            let limit = tokio::time::Instant::now() + call::ANSWER_TIMEOUT;
            while is_held()? {
                if tokio::time::Instant::now() >= limit {
                    return Err(why);
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        let lost =
            InstanceRecord::replacement_for_lost(grain, self.boot.clone(), self.scope(grain));
        Ok(GrainRunState::KeeperDied(lost))
    }
}

/// Returns all grains that have a folder in a run directory.
fn list_grains(run: &Path) -> std::io::Result<Vec<GrainId>> {
    let mut grains = Vec::new();
    for entry in std::fs::read_dir(run)? {
        let name = entry?.file_name();
        grains.extend(name.to_str().and_then(|name| name.parse::<GrainId>().ok()));
    }
    grains.sort();
    Ok(grains)
}

/// Reads the record in the folder of a grain.
fn read_record(folder: &Path) -> CauseResult<StoredRecord> {
    let path = protocol::record_path(folder);
    match std::fs::read(&path) {
        Ok(text) => Ok(match serde_json::from_slice(&text) {
            Ok(record) => StoredRecord::Record(record),
            Err(error) => {
                let what = format!("{} is damaged", path.display());
                StoredRecord::Damaged(io_cause(what, error.into()))
            }
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(StoredRecord::Nothing),
        Err(error) => Err(io_cause(format!("cannot read {}", path.display()), error)),
    }
}
