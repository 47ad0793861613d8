//! Writes many rows with one statement. Each statement is passed to another thread, which takes longer than writing its
//! rows.

use sqlx::query_builder::{QueryBuilder, Separated};
use sqlx::{Sqlite, SqliteConnection};

/// Maximum number of rows in one statement. With up to four values per row, this is within SQLite's limit of 32,766
/// values.
pub(super) const ROWS: usize = 1_000;
/// Statements with at most this many rows are cached. Longer ones vary in length and would fill the cache.
const PREPARED: usize = 16;

/// Executes the SQL statement `before VALUES (…), (…) after`. `bind` adds the values of one row. Does nothing without
/// rows.
///
/// # Errors
/// Returns an error if SQLite fails. Rows of earlier statements are already written then, so call this in a
/// transaction.
pub(super) async fn execute_with_rows<T>(
    connection: &mut SqliteConnection,
    (before, after): (&'static str, &'static str),
    rows: &[T],
    bind: impl Fn(Separated<'_, Sqlite, &'static str>, &T),
) -> Result<(), sqlx::Error> {
    for rows in rows.chunks(ROWS) {
        let mut query = QueryBuilder::<Sqlite>::new(before);
        query.push_values(rows, &bind).push(after);
        query.build().persistent(rows.len() <= PREPARED).execute(&mut *connection).await?;
    }
    Ok(())
}
