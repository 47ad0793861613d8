//! Reads the content of orphans for users: the differences, and a view of the files. Never changes an orphan.

use std::path::PathBuf;

use scrap_host::datasets::{self, Cause, DatasetError, DatasetId, Datasets};
use scrap_schema::api::{ChangeKind, OrphanChange};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;

use crate::local_node::Host;

/// Why the content of an orphan cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OrphanError {
    /// The storage of this node does not support it.
    #[error("the storage of this node does not support this: {why}")]
    Unsupported {
        /// The missing feature.
        why: String,
    },
    /// The orphan is not on this node.
    #[error("the orphan is not on this node")]
    NotHere,
    /// Any other error.
    #[error("cannot read the orphan")]
    Failed {
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl From<DatasetError> for OrphanError {
    fn from(error: DatasetError) -> Self {
        if matches!(error.cause, Cause::Missing) {
            return Self::NotHere;
        }
        Self::Failed { source: error.into() }
    }
}

/// Returns the changes in an orphan since the snapshot that it has in common with the grain: at most `limit` changes,
/// and whether there are more.
///
/// # Errors
/// Returns an error if the differences cannot be determined.
pub async fn diff(
    host: &Host,
    (grain, epoch): (GrainId, Epoch),
    base: Guid,
    limit: usize,
) -> Result<(Vec<OrphanChange>, bool), OrphanError> {
    let id = DatasetId::Orphan(grain, epoch);
    let diff = host.datasets.diff(id, base, limit).await?;
    Ok((diff.changes.into_iter().map(change).collect(), diff.more))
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
    let mut shown = String::with_capacity(path.len());
    for chunk in path.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() {
                let mut bytes = [0; 4];
                character.encode_utf8(&mut bytes).bytes().for_each(|byte| escape(&mut shown, byte));
            } else {
                shown.push(character);
            }
        }
        chunk.invalid().iter().for_each(|byte| escape(&mut shown, *byte));
    }
    shown
}

fn escape(shown: &mut String, byte: u8) {
    use std::fmt::Write as _;
    // Writing to a `String` does not fail.
    let _ = write!(shown, "\\x{byte:02x}");
}

/// Returns a folder in which the files of an orphan can be read until [`unmount_views`] is called.
///
/// # Errors
/// Returns an error if the view cannot be created.
pub async fn mount_view(
    host: &Host,
    (grain, epoch): (GrainId, Epoch),
) -> Result<PathBuf, OrphanError> {
    Ok(host.datasets.view(DatasetId::Orphan(grain, epoch), None).await?)
}

/// Removes the views of an orphan, if there are any.
///
/// # Errors
/// Returns an error if a view is in use.
pub async fn unmount_views(
    host: &Host,
    (grain, epoch): (GrainId, Epoch),
) -> Result<(), OrphanError> {
    Ok(host.datasets.unmount_views(DatasetId::Orphan(grain, epoch)).await?)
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
