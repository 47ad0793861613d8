//! Templates on this node: imported from an archive, or fetched from another node. `plan_node` decides which templates
//! a node needs.
//!
//! **Invariant:** a template counts only when it is sealed. A failed import is removed, unless the cluster did not
//! answer and may have added the template. Files of an archive are written below one folder only.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use scrap_decide::node::{ActionLock, needs_template};
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::refusal::Refusal;
use scrap_host::image::archive::ArchiveError;
use scrap_host::image::{self, Platform, SYSTEM, TemplateError, architecture_name};
use scrap_host::os::clock;
use scrap_host::runtime::{Runtime, RuntimeCause};
use scrap_host::storage::datasets::{Cause, DatasetError, DatasetId, Datasets};
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::{Name, NodeId, TemplateId};
use scrap_schema::snapshot::Guid;
use tokio_stream::StreamExt as _;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::transfer::{self, IDLE};
use crate::config::RuntimeBackend;
use crate::consensus::ProposeError;
use crate::local::agent_state::update::{ActionResult, Update};
use crate::local::{LocalNode, facts};
use crate::logging::{BoxError, chain};

/// The operating system of containers.
const LINUX: &str = "linux";
/// Bytes per second at which a node receives a template that none of its grains needs yet. All nodes can do this at the
/// same time, and the network of the sender must have room for leases and for the copies of grains.
const PREFETCH_RATE: u64 = 1 << 20;

/// The data of a new template, as stated by the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// Its name.
    pub name: Name,
    /// A description of one line.
    pub description: Option<String>,
    /// Processor architecture. Used if the archive does not contain it, and to select one of several OCI images.
    pub arch: Option<String>,
    /// The user who imports it, for the audit log.
    pub by: String,
}

/// Why the import of a template failed. Nothing of the template is left.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// This node cannot store templates.
    #[error("this node cannot store templates: its grains do not run in containers or jails")]
    Unsupported,
    /// The archive is damaged, or contains entries that a template must not contain. The text names the entry.
    #[error("the archive is refused: {0}")]
    Archive(String),
    /// The archive contains no complete system.
    #[error("the archive is refused: {why}")]
    Unusable {
        /// What it contains.
        why: String,
        /// How to get an archive that can be imported.
        hint: &'static str,
    },
    /// The archive exceeds the limits for templates, or the free space.
    #[error("the template does not fit: {0}")]
    TooLarge(String),
    /// The connection was interrupted.
    #[error("the upload of the archive was interrupted")]
    Broke,
    /// The cluster refused the template.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Any other error.
    #[error("cannot write the template")]
    Failed(#[source] BoxError),
}

impl From<DatasetError> for ImportError {
    fn from(error: DatasetError) -> Self {
        if matches!(error.cause, Cause::NoSpace) {
            return Self::TooLarge(chain(&error));
        }
        Self::Failed(error.into())
    }
}

impl From<ArchiveError> for ImportError {
    fn from(error: ArchiveError) -> Self {
        let why = chain(&error);
        let is_full = |source: &std::io::Error| {
            use std::io::ErrorKind::{QuotaExceeded, StorageFull};
            matches!(source.kind(), StorageFull | QuotaExceeded)
        };
        match error {
            ArchiveError::Damaged(source) if is_disconnect(&source) => Self::Broke,
            ArchiveError::Damaged(_) | ArchiveError::Empty | ArchiveError::BadEntry { .. } => {
                Self::Archive(why)
            }
            ArchiveError::TooLarge(_) | ArchiveError::TooMany(_) => Self::TooLarge(why),
            ArchiveError::Write { ref source, .. } if is_full(source) => Self::TooLarge(why),
            ArchiveError::Write { .. } => Self::Failed(error.into()),
        }
    }
}

impl From<TemplateError> for ImportError {
    fn from(error: TemplateError) -> Self {
        match error {
            TemplateError::Archive(error) => error.into(),
            TemplateError::Unusable { why, hint } => Self::Unusable { why, hint },
        }
    }
}

/// Marks an error of the connection, so that it can be recognized after it has passed through the readers of the
/// archive.
#[derive(Debug, thiserror::Error)]
#[error("the connection was interrupted")]
struct Disconnected(#[source] axum::Error);

fn is_disconnect(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Disconnected>())
}

/// Unpacks an archive (tar, optionally compressed with zstd, xz or gzip), seals the template, and adds it to the
/// cluster. The system in it can be for another operating system than that of this node.
///
/// # Errors
/// Returns an error if the import failed. Then nothing of the template is left, except if the cluster did not answer:
/// it may have added the template.
pub async fn import(
    local: &Arc<LocalNode>,
    runtime: RuntimeBackend,
    import: Import,
    archive: BodyDataStream,
) -> Result<TemplateId, ImportError> {
    let own_os = facts::runtime_kind(runtime).runs_systems_of().ok_or(ImportError::Unsupported)?;
    let template = TemplateId(uuid::Uuid::now_v7().as_u128());
    // A separate task, so that the import finishes or cleans up even if the client disconnects.
    let local = local.clone();
    let work = tokio::spawn(async move {
        // The lock keeps the agent from treating the unfinished template as one that an operator has created.
        let _lock = local.agent.reserve(ActionLock::Template(template));
        let arch = import
            .arch
            .as_deref()
            .map_or_else(facts::architecture, |it| architecture_name(it).to_owned());
        let sealed = store_archive(&local, template, archive, (own_os, arch)).await;
        add_or_remove(&local, template, import, sealed).await.map(|()| template)
    });
    work.await.unwrap_or_else(|error| Err(ImportError::Failed(error.into())))
}

/// Seals a template whose files come from a backup, and adds it to the cluster. Removes it if that or the writing has
/// failed. The caller must hold the lock of the template.
pub(crate) async fn seal_and_add(
    local: &LocalNode,
    template: TemplateId,
    import: Import,
    written: Result<(), ImportError>,
) -> Result<(), ImportError> {
    let (datasets, id) = (&local.host.datasets, DatasetId::Template(template));
    let sealed = async {
        written?;
        let guid = datasets.seal_template(template, clock::wall()).await?.guid;
        // Backups do not state the operating system. Templates of earlier versions are for Linux.
        let tree = datasets.view(id, Some(guid)).await?.join(SYSTEM);
        let found = tokio::task::spawn_blocking(move || image::detect(&tree)).await;
        datasets.unmount_views(id).await?;
        let os = found.ok().and_then(|found| found.os).unwrap_or_else(|| LINUX.to_owned());
        Ok(Sealed { guid, os, arch: import.arch.clone().unwrap_or_else(facts::architecture) })
    };
    let sealed = sealed.await;
    add_or_remove(local, template, import, sealed).await
}

/// The snapshot of a sealed template, and the platform on which it runs.
struct Sealed {
    guid: Guid,
    os: String,
    arch: String,
}

/// Adds a sealed template to the cluster. Removes it if that or an earlier step has failed, unless the cluster did not
/// answer and may have added it.
async fn add_or_remove(
    local: &LocalNode,
    template: TemplateId,
    Import { name, description, by, .. }: Import,
    sealed: Result<Sealed, ImportError>,
) -> Result<(), ImportError> {
    let Sealed { guid, os, arch } = match sealed {
        Ok(sealed) => sealed,
        Err(error) => return Err(abandon(local, template, error).await),
    };
    let size = match local.host.datasets.get(DatasetId::Template(template)).await {
        Ok(dataset) => dataset.map(|dataset| dataset.used).unwrap_or_default(),
        Err(error) => return Err(abandon(local, template, error.into()).await),
    };
    let node = local.me;
    let command = Command::AddTemplate { template, name, guid, size, arch, os, description, node };
    let proposal = Proposal { by: Some(by), ..Proposal::own(clock::wall(), command) };
    // The agent must have a record of the template before the cluster has one. Otherwise it would immediately report
    // the template as missing here.
    local.agent.with(|state| state.apply_update(Update::Template(template, Some(guid))));
    let unknown = |error: ProposeError| ImportError::Failed(error.into());
    let committed = local.consensus.propose(proposal).await.map_err(unknown)?;
    if let Err(refusal) = committed.outcome {
        local.agent.with(|state| state.apply_update(Update::Template(template, None)));
        return Err(abandon(local, template, refusal.into()).await);
    }
    // Then the next request to this node finds the template.
    local.wait_applied(committed.index).await;
    Ok(())
}

/// Removes a template whose import has failed with this error, and returns the error.
async fn abandon(local: &LocalNode, template: TemplateId, error: ImportError) -> ImportError {
    if let Err(left) = local.host.datasets.destroy(DatasetId::Template(template)).await {
        tracing::warn!(%template, error = chain(&left), "cannot remove an incomplete template");
    }
    error
}

/// Writes the files of a template, and seals it. Its platform is `os` and `arch` unless the files show another one.
async fn store_archive(
    local: &LocalNode,
    template: TemplateId,
    archive: BodyDataStream,
    (os, arch): (&str, String),
) -> Result<Sealed, ImportError> {
    let folder = local.host.datasets.begin_template(template).await?;
    let found = unpack(folder.clone(), archive, arch.clone()).await?;
    let (os, arch) = (found.os.unwrap_or_else(|| os.to_owned()), found.arch.unwrap_or(arch));
    // Only containers map ids.
    if os == LINUX {
        let may_share = local.consensus.read(Cluster::maps_template_ids);
        let prepared = local.host.runtime.prepare_template(&folder, may_share).await;
        prepared.map_err(|cause| match cause {
            cause @ RuntimeCause::NotReady { .. } => ImportError::Archive(chain(&cause)),
            cause => ImportError::Failed(cause.into()),
        })?;
    }
    let guid = local.host.datasets.seal_template(template, clock::wall()).await?.guid;
    Ok(Sealed { guid, os, arch })
}

/// Unpacks an archive on a blocking thread.
async fn unpack(
    folder: PathBuf,
    archive: BodyDataStream,
    arch: String,
) -> Result<Platform, ImportError> {
    // The limit applies to the connection only. Unpacking may take any time.
    let stream = futures_util::stream::unfold(archive, |mut archive| async move {
        let piece = match tokio::time::timeout(IDLE, archive.next()).await {
            Ok(piece) => piece?,
            Err(silent) => Err(axum::Error::new(silent)),
        };
        Some((piece.map_err(|error| std::io::Error::other(Disconnected(error))), archive))
    });
    let stream = Box::pin(stream);
    let input = SyncIoBridge::new(StreamReader::new(stream));
    let work = tokio::task::spawn_blocking(move || image::unpack(input, &folder, &arch));
    let unpacked = work.await.map_err(|error| ImportError::Failed(error.into()))?;
    Ok(unpacked?)
}

/// Fetches a template from a node that has it. Limits the transfer rate while no grain of this node needs the template.
///
/// # Errors
/// Returns an error if the node cannot be reached or does not have the template, or if the stream is damaged. Then
/// nothing is stored here.
pub async fn fetch(local: &LocalNode, template: TemplateId, from: NodeId) -> ActionResult {
    let began = clock::boot_time();
    let is_needed = is_needed(local, template);
    let features = transfer::pool_features(local).await;
    let wire = local.peers.template(from, template, is_needed, &features).await?;
    let wire = wire.then(move |piece| async move {
        if let Ok(piece) = &piece {
            limit_prefetch(local, template, piece.len()).await;
        }
        piece
    });
    let snapshot =
        transfer::receive_template(local, template, is_needed, Box::pin(wire), IDLE).await?;
    let took = clock::boot_time().since(began);
    let received = local.with_names(&format!("template {template} received from node {from}"));
    tracing::info!(%took, "{received}");
    Ok(vec![Update::Template(template, Some(snapshot.guid))])
}

fn is_needed(local: &LocalNode, template: TemplateId) -> bool {
    local.consensus.read(|cluster| needs_template(local.me, cluster, template))
}

/// Waits for the time that a part of a template may take at [`PREFETCH_RATE`], unless a grain needs the template now.
async fn limit_prefetch(local: &LocalNode, template: TemplateId, bytes: usize) {
    if !is_needed(local, template) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let time = bytes.saturating_mul(1_000_000) / PREFETCH_RATE;
        tokio::time::sleep(Duration::from_micros(time)).await;
    }
}

/// Removes a template that is no longer in the replicated state.
///
/// # Errors
/// Returns an error if grains on this node still share its blocks, or if the backend fails.
pub async fn remove_template(local: &LocalNode, template: TemplateId) -> ActionResult {
    local.host.datasets.destroy(DatasetId::Template(template)).await?;
    Ok(vec![Update::Template(template, None)])
}
