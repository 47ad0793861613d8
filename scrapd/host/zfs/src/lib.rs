//! The protocol of `scrap-zfs`, which calls libzfs_core for `scrapd`. A static program cannot load this library.
//!
//! The only argument is a [`ZfsRequest`] in JSON. Streams use stdin and stdout. After an error, stderr contains a
//! [`ZfsFailure`] in JSON.
//!
//! **Invariant:** the program accepts the requests of earlier versions, because an upgrade replaces it while the old
//! daemon runs.

use serde::{Deserialize, Serialize};

/// One call of the library. All names are full names.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZfsRequest {
    /// Succeeds if this dataset exists.
    Find(String),
    /// Creates snapshots of one pool atomically, each with this user property and value.
    Snapshot(Vec<String>, (String, String)),
    /// Destroys snapshots of one pool atomically. Ignores missing ones.
    Destroy(Vec<String>),
    /// Holds a snapshot with a tag.
    Hold(String, String),
    /// Releases the hold of a snapshot with a tag.
    Release(String, String),
    /// Creates a bookmark of a snapshot. The snapshot comes first.
    Bookmark(String, String),
    /// Destroys a bookmark. Ignores a missing one.
    DestroyBookmark(String),
    /// Prints the estimated bytes of a whole stream.
    Estimate(StreamRange),
    /// Writes a stream in the format of `zfs send -L -c`.
    Send(StreamRange),
    /// Reads a stream like `zfs receive -s -u`. Never overwrites the target's own data.
    Receive(ReceiveDestination),
}

/// Base and snapshot of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRange {
    /// The snapshot or bookmark at which it begins. `None` for a full stream.
    pub from: Option<String>,
    /// The snapshot at which it ends.
    pub to: String,
    /// Resume token of an interrupted stream. With it, only the rest is sent.
    pub token: Option<String>,
}

/// Target of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveDestination {
    /// The snapshot that it creates.
    pub to: String,
    /// The snapshot that it is a clone of.
    pub origin: Option<String>,
    /// Properties to set, with values as `zfs set` takes them.
    pub properties: Vec<(String, String)>,
}

/// The reason of a failed request. The texts are for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZfsFailure {
    /// The dataset, snapshot or hold does not exist.
    Missing,
    /// It exists already.
    Exists,
    /// A hold or a clone keeps the snapshot.
    Held(String),
    /// A later attempt can succeed.
    Busy(String),
    /// The pool has I/O errors.
    Suspended(String),
    /// The pool is imported read-only.
    ReadOnly(String),
    /// This user lacks the permission.
    Denied(String),
    /// The pool or a quota is full.
    NoSpace,
    /// The stream does not continue the data of its target.
    Diverged,
    /// The stream is damaged, truncated or unsupported.
    BadStream(String),
    /// Any other reason.
    Other(String),
}
