//! The snapshots of a grain and their files, as the API returns them.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::snapshot::{Guid, SnapshotName};
use crate::time::Timestamp;
use crate::unit::Bytes;

/// `GET /v1/grains/{name}/snapshots`: the snapshots from which the grain can be restored or cloned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotsView {
    /// Snapshots, oldest first.
    pub snapshots: Vec<SnapshotView>,
    /// Nodes that did not respond. A copy can have the same snapshots, and the node of the grain can have newer ones.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unanswered: Vec<Name>,
}

/// A snapshot of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotView {
    /// Identity of the snapshot. Other requests accept it, or its first digits.
    pub guid: Guid,
    /// The name that a user gave it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<Name>,
    /// Its name on the storage.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub storage_name: Option<SnapshotName>,
    /// Why it was taken.
    pub purpose: SnapshotPurpose,
    /// When it was taken, on the clock of the node that took it.
    pub created: Timestamp,
    /// Number of bytes that were written since the previous snapshot. Absent if the storage does not measure this.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub written: Option<Bytes>,
    /// Nodes that have it, first the one of the grain.
    pub nodes: Vec<Name>,
}

/// Why a snapshot was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotPurpose {
    /// For copies and for the history. The policy of the grain decides how long it stays.
    Automatic,
    /// Requested by a user.
    User,
    /// The state before a move or a restore, or the source of a clone.
    Operation,
    /// The end of an orphan from which the grain was created or continued.
    Orphan,
}

/// `GET /v1/grains/{name}/files`: a directory in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FolderView {
    /// The snapshot.
    pub snapshot: Guid,
    /// The entries of the directory, by name.
    pub files: Vec<FileView>,
    /// Whether there are more entries than this list contains.
    pub more: bool,
}

/// A file in a snapshot. All texts come from the grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FileView {
    /// Name of the file. Control characters and bytes that are not UTF-8 are written as `\xNN`.
    pub name: String,
    /// Type of the file.
    pub kind: FileKind,
    /// Size of the content.
    pub size: Bytes,
    /// When the content was changed last.
    pub modified: Timestamp,
    /// Target of a symbolic link.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub target: Option<String>,
}

/// Type of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileKind {
    /// A file.
    File,
    /// A folder.
    Folder,
    /// A symbolic link.
    Link,
    /// A device, a pipe or a socket.
    Other,
}
