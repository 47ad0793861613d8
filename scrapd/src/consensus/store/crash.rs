//! Points at which tests can kill the process, to check what is on disk then. Does nothing outside of tests.

/// A point at which a test can kill the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Point {
    /// Entries are about to be committed to the log.
    LogBeforeCommit,
    /// Entries are on disk, but not acknowledged.
    LogAfterCommit,
    /// Conflicting entries are deleted in a transaction that is not committed.
    TruncateBeforeCommit,
    /// Old entries are deleted in a transaction that is not committed.
    PurgeBeforeCommit,
    /// Old entries are deleted, but this is not acknowledged.
    PurgeAfterCommit,
    /// Entries are committed by a majority and applied in memory, but not written to `state.db`.
    StateBeforeWrite,
    /// Rows are written in a transaction of the state that is not committed.
    StateBeforeCommit,
    /// Rows are in `state.db`, but its writer has not continued.
    StateAfterCommit,
    /// A snapshot is written, but not synced to disk.
    SnapshotBeforeSync,
    /// A snapshot is on disk, but still has its temporary name.
    SnapshotBeforeRename,
    /// A snapshot has its final name, but is not acknowledged.
    SnapshotAfterRename,
    /// `state.db` may be older on disk than the snapshot.
    SnapshotBeforeCheckpoint,
    /// A snapshot replaces the state in a transaction that is not committed.
    InstallBeforeCommit,
    /// A snapshot has replaced the state, but this is not acknowledged.
    InstallAfterCommit,
}

/// Does nothing outside of tests.
#[cfg(not(test))]
pub(crate) fn point(_: Point) {}

/// Kills the process at this point if the environment requires it. `SCRAP_CRASH_AT=LogBeforeCommit:3` means the third
/// time.
#[cfg(test)]
pub(crate) fn point(point: Point) {
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU32, Ordering};

    static AT: OnceLock<Option<(String, u32)>> = OnceLock::new();
    static PASSED: AtomicU32 = AtomicU32::new(0);
    let at = AT.get_or_init(|| {
        let text = std::env::var("SCRAP_CRASH_AT").ok()?;
        let (name, times) = text.split_once(':')?;
        Some((name.to_owned(), times.parse().ok()?))
    });
    let Some((name, times)) = at else { return };
    if *name == format!("{point:?}") && PASSED.fetch_add(1, Ordering::SeqCst) + 1 == *times {
        std::process::abort();
    }
}
