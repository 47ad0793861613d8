//! Reads the content of orphans for users: the differences, a view, and single files.
//!
//! **Never:** change an orphan while showing it, or delay a start or a move of the grain for that.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use scrap_decide::state::cluster::OrphanKey;
use scrap_host::storage::datasets::{self, Cause, DatasetError, DatasetId, Datasets};
use scrap_host::storage::file_tree::{self, FileTree, exact_view};
use scrap_schema::api::{ChangeKind, OrphanChange};
use scrap_schema::snapshot::Guid;

use super::snapshots::{ReadError, VIEW_STAYS, read_blocking};
use crate::local::LocalNode;
use crate::local::datasets::id_range;
use crate::logging::chain;

/// Why the content of an orphan cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OrphanError {
    /// The orphan is not on this node.
    #[error("the orphan is not on this node")]
    NotHere,
    /// Its files are being read.
    #[error("files of the orphan are being read")]
    InUse,
    /// Any other error.
    #[error("cannot read the orphan")]
    Failed(#[source] DatasetError),
}

impl From<DatasetError> for OrphanError {
    fn from(error: DatasetError) -> Self {
        if matches!(error.cause, Cause::Missing) {
            return Self::NotHere;
        }
        Self::Failed(error)
    }
}

/// Returns the changes in an orphan since the snapshot that it has in common with the grain: at most `limit` changes,
/// and whether there are more.
///
/// # Errors
/// Returns an error if the differences cannot be determined.
pub async fn diff(
    local: &LocalNode,
    key: OrphanKey,
    base: Guid,
    limit: usize,
) -> Result<(Vec<OrphanChange>, bool), OrphanError> {
    let _views = local.agent.orphan_views(key).read_owned().await;
    let diff = local.host.datasets.diff(dataset(key), base, limit).await?;
    Ok((diff.changes.into_iter().map(change).collect(), diff.more))
}

fn dataset(key: OrphanKey) -> DatasetId {
    DatasetId::Orphan(key.grain, key.epoch)
}

fn change(change: datasets::Change) -> OrphanChange {
    let (kind, from) = match change.kind {
        datasets::FileChangeKind::Added => (ChangeKind::Added, None),
        datasets::FileChangeKind::Removed => (ChangeKind::Removed, None),
        datasets::FileChangeKind::Modified => (ChangeKind::Modified, None),
        datasets::FileChangeKind::Renamed { from } => {
            (ChangeKind::Renamed, Some(printable_path(&from)))
        }
    };
    OrphanChange { path: printable_path(&change.path), kind, from }
}

/// Returns a path as text. Control characters and bytes that are not UTF-8 are written as `\xNN`, so that they cannot
/// control a terminal.
pub(crate) fn printable_path(path: &[u8]) -> String {
    let escape = |byte: u8| format!("\\x{byte:02x}");
    let mut shown = String::with_capacity(path.len());
    for chunk in path.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() {
                shown.extend(character.to_string().bytes().map(escape));
            } else {
                shown.push(character);
            }
        }
        shown.extend(chunk.invalid().iter().copied().map(escape));
    }
    shown
}

/// Returns a folder in which the files of an orphan can be read until [`unmount_views`] is called.
///
/// # Errors
/// Returns an error if the view cannot be created.
pub async fn mount_view(local: &LocalNode, key: OrphanKey) -> Result<PathBuf, OrphanError> {
    let views = local.agent.orphan_views(key).read_owned().await;
    let path = local.host.datasets.view(dataset(key), None).await?;
    views.store(true, Ordering::Relaxed);
    Ok(path)
}

/// Removes the views of an orphan, if there are any.
///
/// # Errors
/// Returns an error if a view is in use.
pub async fn unmount_views(local: &LocalNode, key: OrphanKey) -> Result<(), OrphanError> {
    let views = local.agent.orphan_views(key);
    let alone = views.try_write().map_err(|_| OrphanError::InUse)?;
    local.host.datasets.unmount_views(dataset(key)).await?;
    alone.store(false, Ordering::Relaxed);
    Ok(())
}

/// Runs blocking work on the files of the last snapshot of an orphan, and on those of `base`.
///
/// # Errors
/// Returns an error if a snapshot cannot be opened, or the error of the work.
pub async fn with_files<T: Send + 'static>(
    local: Arc<LocalNode>,
    key: OrphanKey,
    (head, base): (Guid, Option<Guid>),
    work: impl FnOnce(&FileTree, Option<&FileTree>) -> io::Result<T> + Send + 'static,
) -> Result<T, ReadError> {
    let read = async move |local: &LocalNode| {
        let _views = local.agent.orphan_views(key).read_owned().await;
        let view = |guid| exact_view(&local.host.datasets, dataset(key), guid);
        let head = view(head).await?;
        let base = match base {
            Some(base) => Some(view(base).await?),
            None => None,
        };
        let is_container = local.consensus.read(|cluster| {
            cluster.grains.contains_key(&key.grain).then(|| id_range(cluster, key.grain).is_some())
        });
        read_blocking(move || {
            let is_container = is_container.unwrap_or_else(|| file_tree::is_container(&head));
            let base = base.map(|base| FileTree::open(&base, is_container)).transpose()?;
            work(&FileTree::open(&head, is_container)?, base.as_ref())
        })
        .await
    };
    // In its own task, so that the views are also removed if the client disconnects.
    let reading = tokio::spawn(async move {
        let result = read(&local).await;
        tokio::spawn(remove_views_later(local, key));
        result
    });
    reading.await.unwrap_or_else(|error| Err(ReadError::File(io::Error::other(error))))
}

/// Removes the views of an orphan after a while, unless a user has mounted it.
async fn remove_views_later(local: Arc<LocalNode>, key: OrphanKey) {
    let views = local.agent.orphan_views(key);
    let is_mounted = loop {
        tokio::time::sleep(VIEW_STAYS).await;
        // This does not wait for the lock, because new readers would then wait for the end of a long download.
        if let Ok(alone) = views.try_write() {
            break alone;
        }
    };
    if !is_mounted.load(Ordering::Relaxed)
        && let Err(error) = local.host.datasets.unmount_views(dataset(key)).await
    {
        let (grain, error) = (local.grain_name(key.grain), local.with_names(&chain(&error)));
        tracing::warn!(grain, error, "cannot remove the view of an orphan");
    }
}

#[cfg(test)]
mod tests {
    use super::printable_path;

    #[test]
    fn paths_escape_control_characters() {
        assert_eq!(printable_path("rootfs/ä.txt".as_bytes()), "rootfs/ä.txt");
        assert_eq!(printable_path(b"a\nb\x1b[2J\xff"), "a\\x0ab\\x1b[2J\\xff");
    }
}
