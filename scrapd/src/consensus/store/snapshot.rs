//! Snapshots of the state as files: `snapshot-<index>-<term>-<node>.db`. A file with such a name is always complete.
//!
//! SQLite creates a snapshot as a copy of `state.db`. The copy gets its name only after it is on disk. Temporary files
//! are removed at every start. Only the newest snapshot is kept.

use std::io;
use std::path::{Path, PathBuf};

use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Connection, SqliteConnection};

use super::crash::{self, Point};
use super::error::StoreError;
use super::open::{check_integrity, create_private, options};
use super::state::{StateMeta, StoredState, load, read_meta};

const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".db";
/// Suffix of incomplete files.
const TEMPORARY: &str = ".tmp";

/// Returns the path of the snapshot up to an entry.
pub(crate) fn snapshot_path(dir: &Path, index: u64, term: u64, node: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{index:020}-{term}-{node}{SUFFIX}"))
}

/// Returns the newest snapshot.
///
/// # Errors
/// Returns an error if the folder cannot be read.
pub(crate) fn newest_snapshot(dir: &Path) -> io::Result<Option<PathBuf>> {
    let mut newest = None;
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let Some(name) = name.to_str() else { continue };
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) && newest.as_deref() < Some(name) {
            newest = Some(name.to_owned());
        }
    }
    Ok(newest.map(|name| dir.join(name)))
}

/// Removes all snapshots except the newest one.
fn keep_newest(dir: &Path) -> io::Result<()> {
    let newest = newest_snapshot(dir)?;
    let newest = newest.as_deref().and_then(Path::file_name);
    remove(dir, |name| name.starts_with(PREFIX) && newest != Some(name.as_ref()))
}

/// Removes files that were incomplete when the daemon ended.
///
/// # Errors
/// Returns an error if the folder cannot be read, or if a file cannot be removed.
pub(crate) fn remove_temporary(dir: &Path) -> io::Result<()> {
    remove(dir, |name| name.contains(TEMPORARY))
}

/// Removes the newest snapshot if it is damaged. `state.db` contains all its data, and a new snapshot is created from
/// there. Otherwise followers would reject the damaged one again and again.
///
/// # Errors
/// Returns an error if the folder cannot be read, or if the file cannot be removed.
pub(crate) async fn remove_damaged(dir: &Path) -> Result<(), StoreError> {
    let newest = newest_snapshot(dir).map_err(StoreError::file(dir, "listing snapshots"))?;
    let Some(path) = newest else { return Ok(()) };
    create_private(&path)?;
    match load_snapshot(&path).await {
        Ok(_) => Ok(()),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "removing a damaged snapshot");
            std::fs::remove_file(&path).map_err(StoreError::file(&path, "removing it"))
        }
    }
}

fn remove(dir: &Path, is_removed: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&is_removed) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns the path of a file that is not complete yet.
pub(crate) fn temporary_path(dir: &Path, prefix: &str, number: u64) -> PathBuf {
    dir.join(format!("{prefix}-{number}{TEMPORARY}"))
}

/// Copies the present state to a file, and waits until it is on disk. Returns the log position and the hash of the
/// copy.
///
/// # Errors
/// Returns an error if SQLite or the file system fails.
pub(crate) async fn copy_state(state: &Path, to: &Path) -> Result<Option<StateMeta>, StoreError> {
    let fail = |what| move |source| StoreError::Sql { path: state.to_owned(), what, source };
    let text = to.to_str().ok_or_else(|| StoreError::damaged(to, "its path is not UTF-8"))?;
    // SQLite accepts an existing file if it is empty.
    create_private(to)?;
    let options = options(state, sqlx::sqlite::SqliteSynchronous::Normal).read_only(true);
    let mut connection =
        SqliteConnection::connect_with(&options).await.map_err(fail("opening it for a copy"))?;
    let copied = sqlx::query("VACUUM INTO ?").bind(text).execute(&mut connection).await;
    connection.close().await.map_err(fail("closing it after copying it"))?;
    copied.map_err(fail("copying it"))?;
    crash::point(Point::SnapshotBeforeSync);
    sync_file(to).await?;
    snapshot_meta(to).await
}

/// Returns the log position and the hash of a snapshot, or `None` if nothing was applied before it.
///
/// # Errors
/// Returns an error if the file cannot be read or is not a snapshot.
pub(crate) async fn snapshot_meta(path: &Path) -> Result<Option<StateMeta>, StoreError> {
    let mut connection = open_snapshot(path).await?;
    let meta = read_meta(path, &mut connection).await;
    close(path, connection).await?;
    meta
}

/// Verifies a snapshot and loads it. Checks the integrity with SQLite, and then the hash of all rows.
///
/// # Errors
/// Returns an error if the snapshot is damaged or cannot be read.
pub(crate) async fn load_snapshot(path: &Path) -> Result<StoredState, StoreError> {
    let mut connection = open_snapshot(path).await?;
    let checked = check_integrity(path, &mut connection, "PRAGMA main.integrity_check").await;
    let stored = match checked {
        Ok(()) => load(path, &mut connection).await,
        Err(error) => Err(error),
    };
    close(path, connection).await?;
    stored
}

async fn open_snapshot(path: &Path) -> Result<SqliteConnection, StoreError> {
    let options = SqliteConnectOptions::new().filename(path).read_only(true).immutable(true);
    SqliteConnection::connect_with(&options)
        .await
        .map_err(StoreError::sql(path, "opening the snapshot"))
}

async fn close(path: &Path, connection: SqliteConnection) -> Result<(), StoreError> {
    connection.close().await.map_err(StoreError::sql(path, "closing the snapshot"))
}

/// Gives a complete snapshot its name, and waits until the name is on disk. Then removes all snapshots except the
/// newest one. This can be another one than the new file, if the leader has sent a newer snapshot meanwhile, because
/// the log may already begin after the new file.
///
/// # Errors
/// Returns an error if the file system fails.
pub(crate) async fn name_snapshot(dir: &Path, from: &Path, to: &Path) -> Result<(), StoreError> {
    crash::point(Point::SnapshotBeforeRename);
    let fail = |what| move |source| StoreError::File { path: to.to_owned(), what, source };
    tokio::fs::rename(from, to).await.map_err(fail("renaming the temporary file"))?;
    sync_file(dir).await?;
    crash::point(Point::SnapshotAfterRename);
    // A slow disk must not block the thread of the consensus.
    let dir = dir.to_owned();
    let removed = tokio::task::spawn_blocking(move || keep_newest(&dir)).await;
    removed.unwrap_or_else(|error| Err(error.into())).map_err(fail("removing older snapshots"))
}

/// Syncs a file, or the names in a folder, to disk.
///
/// # Errors
/// Returns an error if the file system fails.
pub(crate) async fn sync_file(path: &Path) -> Result<(), StoreError> {
    let fail = StoreError::file(path, "syncing it to disk");
    tokio::fs::File::open(path).await.map_err(&fail)?.sync_all().await.map_err(&fail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn outdated_snapshot_is_removed_when_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = |index| snapshot_path(dir.path(), index, 1, 1);
        for (index, stays) in [(10, 10), (30, 30), (20, 30)] {
            let temporary = temporary_path(dir.path(), "building", index);
            std::fs::write(&temporary, "").unwrap();
            name_snapshot(dir.path(), &temporary, &path(index)).await.unwrap();
            let left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().collect();
            assert_eq!(left.len(), 1, "{left:?}");
            assert!(path(stays).exists(), "{index}: {left:?}");
        }
    }
}
