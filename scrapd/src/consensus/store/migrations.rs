//! The migrations of the databases: the files in `schema/sql`, which are part of the program. `sqlx::migrate!` would embed
//! them, too, but its crate compiles the driver a second time for the compiler.

use sqlx::SqlStr;
use sqlx::migrate::{Migration, MigrationType, Migrator};

/// Returns the migrations of the log.
pub(super) fn log() -> Migrator {
    all(&[(1, "init", include_str!("../../../../schema/sql/raft/0001_init.sql"))])
}

/// Returns the migrations of the state.
pub(super) fn state() -> Migrator {
    all(&[(1, "init", include_str!("../../../../schema/sql/state/0001_init.sql"))])
}

/// Returns migrations from the numbers, names and texts of their files.
fn all(files: &[(i64, &'static str, &'static str)]) -> Migrator {
    let migration = |(number, name, text): &(i64, &'static str, &'static str)| {
        let text = SqlStr::from_static(text);
        Migration::new(*number, (*name).into(), MigrationType::Simple, text, false)
    };
    Migrator::with_migrations(files.iter().map(migration).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[tokio::test]
    async fn every_file_is_a_migration() {
        for (folder, listed) in [("raft", log()), ("state", state())] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../schema/sql").join(folder);
            let found = Migrator::new(path).await.unwrap();
            // The databases contain number, description and checksum. They must never change.
            let rows = |migrator: &Migrator| -> Vec<_> {
                let row = |one: &Migration| {
                    let (description, checksum) = (one.description.clone(), one.checksum.clone());
                    (one.version, description, checksum, one.migration_type, one.no_tx)
                };
                migrator.iter().map(row).collect()
            };
            assert_eq!(rows(&listed), rows(&found), "{folder}");
        }
    }
}
