//! Opens databases: sets the options of each connection, checks the version of SQLite, and runs the migrations.

use std::fs::{OpenOptions, Permissions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use scrap_host::os::files::ignore_not_found;
use sqlx::migrate::Migrator;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{Connection, SqliteConnection};

use super::error::StoreError;

/// Minimum version of SQLite. Earlier ones can lose or corrupt data of the log.
const SQLITE_NEEDED: (&str, [u32; 3]) = ("3.51.3", [3, 51, 3]);
/// Error code of SQLite if the disk is full.
const SQLITE_FULL: &str = "13";
/// Longest wait for another connection to the same file.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the page cache of each connection, in KiB. It is small, because `scrapd` keeps entries and state in its own
/// memory.
const CACHE_KIB: u32 = 256;
/// Maximum size of a WAL file after a checkpoint, in bytes.
const WAL_KEPT: u32 = 64 << 20;

/// Returns the options of a connection to a file that this process writes.
pub(super) fn options(path: &Path, synchronous: SqliteSynchronous) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(synchronous)
        .foreign_keys(true)
        .busy_timeout(BUSY_TIMEOUT)
        .statement_cache_capacity(32)
        .pragma("mmap_size", "0")
        .pragma("cache_size", format!("-{CACHE_KIB}"))
        .pragma("journal_size_limit", WAL_KEPT.to_string())
}

/// Creates a file if it is missing, and makes it accessible to the user of the daemon only, because it contains the
/// manifests of all grains. SQLite gives the additional files of a database the same mode.
///
/// # Errors
/// Returns an error if a file operation fails.
pub(crate) fn create_private(path: &Path) -> Result<(), StoreError> {
    let fail = StoreError::file(path, "creating it or restricting its permissions");
    let private = || Permissions::from_mode(0o600);
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
    file.and_then(|file| file.set_permissions(private())).map_err(&fail)?;
    // These files remain after a crash. SQLite continues to use them with their present mode.
    for more in ["-wal", "-shm"] {
        let mut sidecar = path.as_os_str().to_owned();
        sidecar.push(more);
        ignore_not_found(std::fs::set_permissions(&sidecar, private())).map_err(&fail)?;
    }
    Ok(())
}

/// Opens the single writing connection of a database. Creates the file if it is missing, and runs the migrations.
pub(super) async fn open_writer(
    path: &Path,
    synchronous: SqliteSynchronous,
    migrations: &Migrator,
) -> Result<SqliteConnection, StoreError> {
    let fail = |what| move |source| StoreError::Sql { path: path.to_owned(), what, source };
    create_private(path)?;
    let options = options(path, synchronous);
    let mut connection =
        SqliteConnection::connect_with(&options).await.map_err(fail("opening it"))?;
    let version: String = sqlx::query_scalar("SELECT sqlite_version()")
        .fetch_one(&mut connection)
        .await
        .map_err(fail("reading the version of SQLite"))?;
    check_version(&version)?;
    check_integrity(path, &mut connection, "PRAGMA main.quick_check").await?;
    // After a failed sync, the kernel can have data in memory that is not on disk, and does not write it again. The
    // checkpoint writes this data to the database file.
    let written = checkpoint(&mut connection).await;
    if let Some(why) = reason_to_postpone(written).map_err(fail("writing its WAL to disk"))? {
        tracing::warn!(
            path = %path.display(),
            why,
            "the newest data of the database may not be on disk yet"
        );
    }
    let migrated = migrations.run_direct(None, &mut connection, false).await;
    migrated.map_err(sqlx::Error::from).map_err(StoreError::sql(path, "migrating its tables"))?;
    Ok(connection)
}

/// Checks a database for damage that SQLite can detect. `pragma` selects a quick or a full check.
pub(super) async fn check_integrity(
    path: &Path,
    connection: &mut SqliteConnection,
    pragma: &'static str,
) -> Result<(), StoreError> {
    let found: Vec<String> = match sqlx::query_scalar(pragma).fetch_all(connection).await {
        Ok(found) => found,
        Err(error) => vec![error.to_string()],
    };
    if found == ["ok"] {
        return Ok(());
    }
    Err(StoreError::Damaged { path: path.to_owned(), what: found.join("; ") })
}

/// Writes the WAL into the database file. Returns `false` if another program reads the database, which prevents that.
/// Otherwise everything is on disk then.
pub(super) async fn checkpoint(connection: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    let (busy, _, _): (i64, i64, i64) =
        sqlx::query_as("PRAGMA wal_checkpoint(TRUNCATE)").fetch_one(connection).await?;
    Ok(busy == 0)
}

/// Returns why a checkpoint can wait, or `None` if it is complete. The daemon also starts on a full disk: it often needs
/// no further space, because SQLite uses the space in its files again.
fn reason_to_postpone(
    checkpoint: Result<bool, sqlx::Error>,
) -> Result<Option<&'static str>, sqlx::Error> {
    match checkpoint {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some("another program reads it")),
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some(SQLITE_FULL) => {
            Ok(Some("the disk is full: free some space, then restart scrapd"))
        }
        Err(error) => Err(error),
    }
}

fn check_version(version: &str) -> Result<(), StoreError> {
    let (needed, numbers) = SQLITE_NEEDED;
    let found: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
    if found.as_slice() >= numbers.as_slice() {
        return Ok(());
    }
    Err(StoreError::Version { found: version.to_owned(), needed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::store::migrations;

    #[test]
    fn old_sqlite_is_refused() {
        for (version, good) in [
            ("3.51.3", true),
            ("3.51.10", true),
            ("3.52.0", true),
            ("4.0.0", true),
            ("3.51.2", false),
            ("3.9.30", false),
            ("", false),
        ] {
            assert_eq!(check_version(version).is_ok(), good, "{version}");
        }
    }

    #[tokio::test]
    async fn full_disk_does_not_prevent_a_start() {
        let folder = tempfile::tempdir().unwrap();
        let options = options(&folder.path().join("small.db"), SqliteSynchronous::Full);
        let options = options.create_if_missing(true).pragma("max_page_count", "1");
        let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
        let full = sqlx::query("CREATE TABLE numbers (number)").execute(&mut connection).await;
        let why = reason_to_postpone(full.map(|_| true)).unwrap();
        assert!(why.unwrap().contains("the disk is full"));
        let other = sqlx::query("SELECT number FROM numbers").execute(&mut connection).await;
        assert!(reason_to_postpone(other.map(|_| true)).is_err());
    }

    #[tokio::test]
    async fn database_file_is_complete_after_opening() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let open = async |name: &str| {
            let migrations = migrations::log();
            open_writer(&path(name), SqliteSynchronous::Full, &migrations).await.unwrap()
        };
        // The first daemon was killed. Its tables are only in the WAL.
        let killed = open("killed.db").await;
        std::fs::copy(path("killed.db"), path("next.db")).unwrap();
        std::fs::copy(path("killed.db-wal"), path("next.db-wal")).unwrap();
        let next = open("next.db").await;
        std::fs::copy(path("next.db"), path("alone.db")).unwrap();
        let options = options(&path("alone.db"), SqliteSynchronous::Full);
        let mut alone = SqliteConnection::connect_with(&options).await.unwrap();
        let entries = sqlx::query("SELECT position FROM log").fetch_all(&mut alone).await;
        assert!(entries.unwrap().is_empty());
        drop((killed, next));
    }
}
