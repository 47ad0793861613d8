//! Determines cheaply whether a grain may have made anything durable, for synchronous replication.
//!
//! OpenZFS counts the commits of its intent log, which `fsync`, `O_SYNC` and `msync` cause: for each dataset since
//! version 2.2, and before that for all datasets together. Without such a counter, `file_watch` reports every change.
//!
//! **Invariant:** in doubt, the grain has written.

use std::path::{Path, PathBuf};

use scrap_host_os::ids::IdRange;
use scrap_schema::id::GrainId;

use super::dataset::ZfsDataset;
#[cfg(target_os = "linux")]
use super::file_watch::FileWatch;
use super::{Result, ZfsBackend, ZfsDatasets, lock};
use crate::datasets::{self, DatasetError, DatasetId};

/// The folder with the statistics of OpenZFS.
const STATISTICS: &str = "/proc/spl/kstat/zfs";

/// Watches the head of a grain. It is valid until the head is unmounted.
#[derive(Debug, Default)]
pub struct WriteWatch(Source);

/// The counter of commits after a flush by the backend, which counts like a write of the grain.
#[derive(Debug, Clone, Copy)]
pub struct Flush(u64);

#[derive(Debug, Default)]
enum Source {
    #[default]
    None,
    Commits {
        file: PathBuf,
        seen: Option<u64>,
    },
    #[cfg(target_os = "linux")]
    Files(FileWatch),
}

impl WriteWatch {
    /// Ignores the writes up to a flush, because a snapshot contains them. Returns whether there were any.
    pub fn skip_to(&mut self, Flush(count): Flush) -> bool {
        let Source::Commits { seen: Some(seen), .. } = &mut self.0 else { return false };
        std::mem::replace(seen, count.max(*seen)) < count
    }

    /// Returns whether the grain may have made anything durable since the last call, or ever at the first call. The
    /// default watch always returns `true`. This can block for a moment.
    pub fn has_written(&mut self) -> bool {
        match &mut self.0 {
            Source::None => true,
            Source::Commits { file, seen } => {
                let count = commits(file);
                std::mem::replace(seen, count) != count || count.is_none()
            }
            #[cfg(target_os = "linux")]
            Source::Files(files) => files.has_changed().unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot watch the files of a grain: each answer waits for a round");
                self.0 = Source::None;
                true
            }),
        }
    }
}

impl ZfsDatasets {
    /// Begins to watch the head of a running grain, whose processes have these user ids.
    ///
    /// # Errors
    /// If the dataset cannot be read, or its files cannot be watched.
    pub async fn watch_writes(&self, grain: GrainId, ids: IdRange) -> datasets::Result<WriteWatch> {
        let id = DatasetId::Grain(grain);
        self.source(id, ids).await.map(WriteWatch).map_err(DatasetError::of("watch", id))
    }

    async fn source(&self, id: DatasetId, ids: IdRange) -> Result<Source> {
        let found = self.inner.get_existing(id).await?;
        match self.inner.counter(&found) {
            Some((file, _)) => Ok(Source::Commits { file, seen: None }),
            None => watch_files(self.inner.names.mountpoint(id), ids).await,
        }
    }

    /// Returns, once, the state of the counter after the backend has last flushed the head of a grain. It does this
    /// before each measurement of writes, and before each snapshot except a round.
    #[must_use]
    pub fn take_flush(&self, grain: GrainId) -> Option<Flush> {
        lock(&self.inner.flushes).remove(&DatasetId::Grain(grain))
    }
}

impl ZfsBackend {
    /// Returns the file with the counter of commits of a dataset, and its value.
    fn counter(&self, found: &ZfsDataset) -> Option<(PathBuf, u64)> {
        let number: u64 = found.value("objsetid")?.parse().ok()?;
        // With `sync=disabled`, OpenZFS commits nothing.
        ["standard", "always"].iter().find(|value| found.has_property("sync", value))?;
        let names = [format!("{}/objset-{number:#x}", self.names.pool()), "zil".to_owned()];
        let mut files = names.into_iter().map(|name| Path::new(STATISTICS).join(name));
        files.find_map(|file| commits(&file).map(|count| (file, count)))
    }

    /// Records the counter of a dataset that was just flushed.
    pub(super) fn record_flush(&self, found: &ZfsDataset) {
        if let Some((_, count)) = self.counter(found) {
            lock(&self.flushes).insert(found.id, Flush(count));
        }
    }
}

#[cfg(target_os = "linux")]
async fn watch_files(root: PathBuf, ids: IdRange) -> Result<Source> {
    let open = move || FileWatch::open(&root, ids).map_err(super::path_error("watch", &root));
    super::blocking(open).await.map(Source::Files)
}

#[cfg(not(target_os = "linux"))]
async fn watch_files(_: PathBuf, _: IdRange) -> Result<Source> {
    Ok(Source::None)
}

/// Reads the number of commits from a table with the columns name, type and value. Those during which the log is
/// suspended or has crashed have their own rows, since OpenZFS 2.3 and 2.4.
fn commits(file: &Path) -> Option<u64> {
    let table = std::fs::read_to_string(file).ok()?;
    let count = |name: &str| {
        let row = table.lines().find_map(|row| row.strip_prefix(name))?;
        row.split_whitespace().last()?.parse::<u64>().ok()
    };
    let without_log = ["zil_commit_suspend_count ", "zil_commit_crash_count "].map(count);
    Some(without_log.into_iter().flatten().fold(count("zil_commit_count ")?, u64::wrapping_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_counts_while_the_intent_log_is_not_used() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut watch = WriteWatch(Source::Commits { file: file.path().to_owned(), seen: Some(7) });
        for (rows, has_written) in [
            ("zil_commit_writer_count 4 5", false),
            ("zil_commit_suspend_count 4 1", true),
            ("zil_commit_suspend_count 4 1\nzil_commit_crash_count 4 0", false),
            ("zil_commit_suspend_count 4 1\nzil_commit_crash_count 4 1", true),
        ] {
            std::fs::write(&file, format!("name type data\nzil_commit_count 4 7\n{rows}\n"))
                .unwrap();
            assert_eq!(watch.has_written(), has_written, "{rows}");
        }
    }
}
