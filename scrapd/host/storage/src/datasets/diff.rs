//! Differences between two states of a dataset.

/// Differences between a head and a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diff {
    /// The changes, ordered by path, up to the limit.
    pub changes: Vec<Change>,
    /// Whether there are more changes than these.
    pub more: bool,
}

/// A path that differs. A folder in which only names changed may be reported as modified.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Path relative to the head, as raw bytes.
    pub path: Vec<u8>,
    /// How the path differs.
    pub kind: FileChangeKind,
}

/// How a path differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileChangeKind {
    /// The path is new.
    Added,
    /// The path was removed.
    Removed,
    /// The contents or attributes changed.
    Modified,
    /// The path was renamed. Backends that cannot detect this report it as removed and added.
    Renamed {
        /// The old path.
        from: Vec<u8>,
    },
}
