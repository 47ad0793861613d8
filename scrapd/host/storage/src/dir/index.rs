//! The stat index: size, times and inode of each file of a head when its contents were last known to match the newest
//! snapshot. It is only a cache: without it all files are read again, and it is discarded when in doubt.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rustix::fs::Stat;
use scrap_schema::snapshot::Guid;
use serde::{Deserialize, Serialize};

use super::files::{self, Result, path_error};
use super::manifest::Hash;
use super::path::RelPath;
use super::tree;

/// Where the file system keeps coarse times, a file that changed less than this before its stat was read may change
/// again without a difference in its stat. In nanoseconds.
pub(super) const TIMESTAMP_GRANULARITY: i64 = 2_000_000_000;

/// Stat of a file, as far as it shows changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexedStat {
    size: u64,
    mtime: i64,
    ctime: i64,
    inode: u64,
    /// The file may change without a difference in its stat, so it must be read again.
    racy: bool,
}

impl IndexedStat {
    /// Records a stat that was read after `began`, in nanoseconds since 1970.
    #[allow(clippy::unnecessary_cast, reason = "the field has other types on other systems")]
    pub(super) fn new(stat: &Stat, began: i64) -> Self {
        let (mtime, ctime) = (tree::mtime(stat), tree::ctime(stat));
        let racy = mtime.max(ctime) >= began.saturating_sub(TIMESTAMP_GRANULARITY);
        Self { size: tree::size(stat), mtime, ctime, inode: stat.st_ino as u64, racy }
    }

    /// Records a stat that was read after the file system's clock had advanced: every later change is visible.
    pub(super) fn non_racy(stat: &Stat) -> Self {
        Self { racy: false, ..Self::new(stat, 0) }
    }

    /// Returns true if the stat proves that the contents are unchanged.
    pub(super) fn proves_unchanged(&self, stat: &Stat) -> bool {
        !self.racy && Self { racy: false, ..Self::new(stat, 0) } == *self
    }

    /// Marks the file as one that must be read again, whatever its stat is.
    pub(super) fn into_racy(self) -> Self {
        Self { racy: true, ..self }
    }
}

/// Recorded stats of all files of a head, as of one snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) stats: BTreeMap<RelPath, IndexedStat>,
}

#[derive(Serialize, Deserialize)]
struct IndexHeader {
    guid: Guid,
    checksum: Hash,
}

impl Index {
    /// Loads the index of this snapshot. Returns an empty one if there is none or it is damaged.
    pub(super) fn load(path: &Path, guid: Guid) -> Self {
        let read = || {
            let text = fs::read_to_string(path).ok()?;
            let (header, body) = text.split_once('\n')?;
            let header: IndexHeader = serde_json::from_str(header).ok()?;
            if header.guid != guid || header.checksum != Hash::of(body.as_bytes()) {
                return None;
            }
            let stats = body.lines().map(|line| serde_json::from_str(line).ok());
            Some(Self { stats: stats.collect::<Option<_>>()? })
        };
        read().unwrap_or_default()
    }

    /// Saves the index without a sync. If a crash damages it, its checksum shows that.
    pub(super) fn save(&self, path: &Path, guid: Guid) -> Result<()> {
        let encode = |value: serde_json::Result<String>| {
            value.map_err(|error| files::io_error("cannot write the stat index", error))
        };
        let mut body = String::new();
        for row in &self.stats {
            body.push_str(&encode(serde_json::to_string(&row))?);
            body.push('\n');
        }
        let header = IndexHeader { guid, checksum: Hash::of(body.as_bytes()) };
        let text = format!("{}\n{body}", encode(serde_json::to_string(&header))?);
        let temporary = path.with_extension("tmp");
        fs::write(&temporary, text).map_err(path_error("write", &temporary))?;
        fs::rename(&temporary, path).map_err(path_error("rename", &temporary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_of_recently_changed_file_is_not_trusted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let stat = rustix::fs::stat(file.path()).unwrap();
        let changed = tree::ctime(&stat);
        let seen = |later| IndexedStat::new(&stat, changed + later);
        assert!(
            !seen(0).proves_unchanged(&stat),
            "the file may still change after its stat was read"
        );
        assert!(!seen(TIMESTAMP_GRANULARITY).proves_unchanged(&stat));
        assert!(seen(TIMESTAMP_GRANULARITY + 1).proves_unchanged(&stat));
        assert!(
            !seen(-TIMESTAMP_GRANULARITY).proves_unchanged(&stat),
            "its time is in the future: the clock was set back"
        );
        assert!(!seen(TIMESTAMP_GRANULARITY + 1).into_racy().proves_unchanged(&stat));
        assert!(IndexedStat::non_racy(&stat).proves_unchanged(&stat));
        fs::write(file.path(), b"longer").unwrap();
        let later_stat = rustix::fs::stat(file.path()).unwrap();
        assert!(!seen(TIMESTAMP_GRANULARITY + 1).proves_unchanged(&later_stat));
    }

    #[test]
    fn index_of_another_snapshot_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("head.index");
        let stat = rustix::fs::stat(folder.path()).unwrap();
        let row = ("a/%41".parse().unwrap(), IndexedStat::non_racy(&stat));
        let index = Index { stats: BTreeMap::from([row]) };
        index.save(&path, Guid(1)).unwrap();
        assert_eq!(Index::load(&path, Guid(1)), index);
        assert_eq!(Index::load(&path, Guid(2)), Index::default());
        let mut text = fs::read(&path).unwrap();
        let last = text.len() - 3;
        text[last] ^= 1;
        fs::write(&path, text).unwrap();
        assert_eq!(Index::load(&path, Guid(1)), Index::default());
    }
}
