//! Finds the differences between a head and a snapshot: by `zfs diff` for a mounted head, otherwise by a walk through
//! both trees.

use std::path::Path;

use scrap_schema::snapshot::Guid;

use super::dataset::{PoolSnapshot, ZfsDataset};
use super::walk::{self, MountedTree, MtimeCutoff};
use super::{Result, ZfsBackend, blocking};
use crate::datasets::{Change, DatasetId, Diff, FileChangeKind};

impl ZfsBackend {
    /// See `Datasets::diff`.
    pub(super) async fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Result<Diff> {
        let found = self.get_existing(id).await?;
        let snap = found.find_snapshot(from)?.clone();
        if self.capabilities.diff && found.is_mounted() && found.snaps.permanent.contains(&snap) {
            self.flush(&found).await?;
            let out = self.tools.zfs(&["diff", "-H", "-F", &snap.full, &found.name]).await?;
            return Ok(parse_diff(&out, &self.names.mountpoint(id), limit));
        }
        self.compare(&found, &snap, limit).await
    }

    /// Walks through both trees. Removes the views that it created for that.
    async fn compare(&self, found: &ZfsDataset, from: &PoolSnapshot, limit: usize) -> Result<Diff> {
        let views = self.names.parent("views");
        let before = self.tools.list_with_children(&views).await?;
        let old = self.view(found.id, Some(from.snapshot.guid)).await?;
        let (mounted, cutoff) = (found.is_mounted(), MtimeCutoff::of(from.taken));
        let new = if mounted {
            Ok(self.names.mountpoint(found.id))
        } else {
            self.view(found.id, None).await
        };
        let compared = match new {
            Ok(new) => blocking(move || diff_trees(&old, &new, cutoff, limit)).await,
            Err(cause) => Err(cause),
        };
        let (view_prefix, _) = self.names.view(found.id, "");
        for name in self.tools.list_with_children(&views).await?.lines() {
            if name.starts_with(&view_prefix) && !before.lines().any(|was| was == name) {
                self.destroy_view(name).await?;
            }
        }
        compared
    }
}

fn diff_trees(old: &Path, new: &Path, cutoff: MtimeCutoff, limit: usize) -> Result<Diff> {
    let (mut before, mut after) = (MountedTree::open(old)?, MountedTree::open(new)?);
    let (was, is) = (before.walk()?, after.walk()?);
    let mut all = Vec::new();
    for (path, stat) in is.iter().filter(|(path, _)| !path.is_empty()) {
        let kind = match was.get(path) {
            None => FileChangeKind::Added,
            Some(old)
                if walk::is_same_entry(path, (&mut before, old), (&mut after, stat), cutoff)? =>
            {
                continue;
            }
            Some(_) => FileChangeKind::Modified,
        };
        all.push(Change { path: path.clone(), kind });
    }
    let removed = was.keys().filter(|path| !is.contains_key(*path));
    all.extend(removed.map(|path| Change { path: path.clone(), kind: FileChangeKind::Removed }));
    Ok(Diff::of(all, limit))
}

/// Parses the output of `zfs diff -H -F`: kind, type, path, and the new path if it was renamed.
pub(super) fn parse_diff(out: &str, mountpoint: &Path, limit: usize) -> Diff {
    let root = mountpoint.to_string_lossy().into_owned();
    let relative = |shown: &str| {
        let path = unescape(shown);
        let below = path.strip_prefix(root.as_bytes())?;
        let below = below.strip_prefix(b"/").unwrap_or(below);
        let below = below.strip_suffix(b"/").unwrap_or(below);
        (!below.is_empty()).then(|| below.to_vec())
    };
    let rows = out.lines().filter_map(|line| {
        let mut parts = line.split('\t');
        let (kind, _type, path) = (parts.next()?, parts.next()?, parts.next()?);
        let path = relative(path)?;
        Some(match kind {
            "+" => Change { path, kind: FileChangeKind::Added },
            "-" => Change { path, kind: FileChangeKind::Removed },
            "R" => Change {
                path: relative(parts.next()?)?,
                kind: FileChangeKind::Renamed { from: path },
            },
            _ => Change { path, kind: FileChangeKind::Modified },
        })
    });
    Diff::of(rows.collect(), limit)
}

/// Decodes a path. A byte that is not plain is shown as a backslash, a zero and three octal digits: `\0040` is a space.
fn unescape(shown: &str) -> Vec<u8> {
    let bytes = shown.as_bytes();
    let (mut plain, mut at) = (Vec::new(), 0);
    while let Some(byte) = bytes.get(at) {
        let digits = bytes.get(at + 1..at + 5).filter(|_| *byte == b'\\');
        let value = digits
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u8::from_str_radix(digits, 8).ok());
        plain.push(value.unwrap_or(*byte));
        at += if value.is_some() { 5 } else { 1 };
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zfs_diff_output_is_parsed() {
        let out = "+\tF\t/m/a/f2\nM\t/\t/m/a/\n-\tF\t/m/a/gone\nR\tF\t/m/a/old\t/m/a/dir/new\\0040name\nM\tF\t/m/a/\\0303\\0274\n";
        let diff = parse_diff(out, Path::new("/m/a"), 9);
        let change = |path: &str, kind| Change { path: path.as_bytes().to_vec(), kind };
        assert_eq!(
            diff.changes,
            [
                change("dir/new name", FileChangeKind::Renamed { from: b"old".to_vec() }),
                change("f2", FileChangeKind::Added),
                change("gone", FileChangeKind::Removed),
                change("ü", FileChangeKind::Modified),
            ]
        );
        assert!(!diff.more && parse_diff(out, Path::new("/m/a"), 3).more);
    }
}
