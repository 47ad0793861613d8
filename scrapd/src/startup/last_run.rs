//! Stores when the daemon ended cleanly, and how complete the copies on this node were then. The next start reports
//! this to the leader. If all nodes were off and one does not return, the leader derives from it when that node can
//! have written last, which limits the reported data loss.
//!
//! **Invariant:** `last-run.json` is removed before the node takes part in the consensus, and its time is ignored if
//! the log has changed since, so it always describes the previous run.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context as _;
use scrap_decide::facts::freshness::Confirmed;
use scrap_host::os::files::if_present;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::data_dir::write_whole;

/// Name of the file in the data folder.
pub(crate) const FILE: &str = "last-run.json";

/// The databases whose changes show that a later run took part in the consensus.
const LOG: [&str; 2] = ["raft.db", "raft.db-wal"];

/// Length and time of the last change of each file in [`LOG`]. `None` if it does not exist.
type LogFiles = [Option<(u64, i64, i64)>; 2];

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    run: LastRun,
    /// The databases at the end of the run. A daemon of version 0.1.0 changes them, but does not know this file.
    log: LogFiles,
}

/// What the previous run has stored. It is empty if the previous run of the daemon did not end cleanly.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRun {
    /// When the run ended. Until the next start, this node takes no part in the consensus, so it confirms no leader.
    pub(crate) ended: Option<Timestamp>,
    /// The generation of the cluster at the end of the run.
    #[serde(default)]
    pub(crate) generation: u64,
    /// The time up to which each copy on this node is complete.
    #[serde(default)]
    pub(crate) confirmed: Confirmed,
}

impl LastRun {
    /// Reads the file and removes it, because it is outdated as soon as this run takes part in the consensus. Ignores
    /// the time of the end if the cluster was recovered since then, because other nodes can have continued without this
    /// one, and if an older version of the daemon has run since then.
    ///
    /// # Errors
    /// Returns an error if the file cannot be removed.
    pub(crate) fn read_and_remove(data_dir: &Path, generation: u64) -> anyhow::Result<Self> {
        let path = data_dir.join(FILE);
        let content = std::fs::read(&path);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            removed => removed.with_context(|| format!("cannot remove `{}`", path.display()))?,
        }
        let parsed = content
            .map_err(anyhow::Error::from)
            .and_then(|bytes| Ok(serde_json::from_slice::<Stored>(&bytes)?));
        let Stored { mut run, log } = parsed.unwrap_or_else(|error| {
            warn!(path = %path.display(), %error, "cannot read what the previous run has stored");
            Stored::default()
        });
        if run.generation != generation || log_files(data_dir).ok() != Some(log) {
            run.ended = None;
        }
        Ok(run)
    }

    /// Writes the file, after the databases are closed. Only logs an error, because without the file the leader merely
    /// reports a larger possible loss.
    pub(crate) fn store(self, data_dir: &Path) {
        let write = || -> anyhow::Result<()> {
            let stored = Stored { run: self, log: log_files(data_dir)? };
            Ok(write_whole(data_dir, FILE, &serde_json::to_string(&stored)?)?)
        };
        if let Err(error) = write() {
            warn!(%error, "cannot store the end of this run");
        }
    }
}

fn log_files(data_dir: &Path) -> io::Result<LogFiles> {
    let mut files = LogFiles::default();
    for (file, name) in files.iter_mut().zip(LOG) {
        let found = if_present(std::fs::metadata(data_dir.join(name)))?;
        *file = found.map(|it| (it.len(), it.mtime(), it.mtime_nsec()));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use scrap_schema::id::GrainId;
    use scrap_schema::node::Confirmation;
    use scrap_schema::snapshot::Guid;

    use super::*;

    #[test]
    fn last_run_is_read_once() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(LastRun::read_and_remove(dir.path(), 2).unwrap(), LastRun::default());
        let confirmation = Confirmation { snapshot: Guid(7), current_to: Timestamp(5) };
        let mut confirmed = Confirmed::default();
        confirmed.take(&BTreeMap::from([(GrainId(3), confirmation)]));
        std::fs::write(dir.path().join("raft.db"), "log").unwrap();
        let run =
            || LastRun { ended: Some(Timestamp(9)), generation: 2, confirmed: confirmed.clone() };
        run().store(dir.path());
        assert_eq!(LastRun::read_and_remove(dir.path(), 2).unwrap(), run());
        assert_eq!(LastRun::read_and_remove(dir.path(), 2).unwrap(), LastRun::default());
    }

    #[test]
    fn end_is_unknown_after_a_recovery_of_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        LastRun { ended: Some(Timestamp(9)), generation: 1, ..LastRun::default() }
            .store(dir.path());
        assert_eq!(LastRun::read_and_remove(dir.path(), 2).unwrap().ended, None);
    }

    #[test]
    fn end_is_unknown_after_a_run_of_an_older_version() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("raft.db"), "log").unwrap();
        LastRun { ended: Some(Timestamp(9)), ..LastRun::default() }.store(dir.path());
        std::fs::write(dir.path().join("raft.db"), "longer log").unwrap();
        assert_eq!(LastRun::read_and_remove(dir.path(), 0).unwrap(), LastRun::default());
    }

    #[test]
    fn damaged_file_counts_as_an_unclean_end() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{\"ended\":").unwrap();
        assert_eq!(LastRun::read_and_remove(dir.path(), 2).unwrap(), LastRun::default());
    }
}
