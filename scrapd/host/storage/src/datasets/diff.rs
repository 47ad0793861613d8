//! Differences between two states of a dataset.

use std::collections::BTreeMap;

/// Differences between a head and a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diff {
    /// The changes, ordered by path, up to the limit.
    pub changes: Vec<Change>,
    /// Whether there are more changes than these.
    pub more: bool,
}

impl Diff {
    /// Sorts the changes and truncates them to the limit.
    pub(crate) fn of(mut changes: Vec<Change>, limit: usize) -> Self {
        changes.sort();
        let more = changes.len() > limit;
        changes.truncate(limit);
        Self { changes, more }
    }

    /// Returns the differences between two trees. `bytes` returns the raw bytes of a path.
    pub(crate) fn between<P: Ord, E: PartialEq>(
        old: &BTreeMap<P, E>,
        new: &BTreeMap<P, E>,
        bytes: impl Fn(&P) -> &[u8],
        limit: usize,
    ) -> Self {
        let change = |path: &P, kind| Change { path: bytes(path).to_vec(), kind };
        let mut changes = Vec::new();
        for (path, entry) in new {
            match old.get(path) {
                None => changes.push(change(path, FileChangeKind::Added)),
                Some(was) if was != entry => changes.push(change(path, FileChangeKind::Modified)),
                Some(_) => (),
            }
        }
        let removed = old.keys().filter(|path| !new.contains_key(*path));
        changes.extend(removed.map(|path| change(path, FileChangeKind::Removed)));
        Self::of(changes, limit)
    }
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
