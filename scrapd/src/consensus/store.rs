//! The databases. The module accepts rows and returns values.
//!
//! `raft.db` contains the log; every commit is on disk before it counts. `state.db` contains the replicated state; a
//! crash can lose its last changes, and they are restored from the log. One task owns the writing connection of each
//! database.
//!
//! **Invariant:** all SQL statements are here. After a failed write or sync, nothing more is written or retried, and
//! the daemon ends. The next start first writes everything that it finds in the WAL to the database file, if the disk
//! has room for it.
//!
//! **Never:** contain anything about elections or HTTP.

mod batch;
pub(crate) mod crash;
mod error;
mod hash;
mod log;
mod migrations;
mod open;
mod rows;
pub(crate) mod snapshot;
mod state;

pub use error::StoreError;
pub(crate) use hash::{RowHash, RowHashSum, row_hash};
pub(crate) use log::{LogDb, LogMetadata, LogOp, LogRow, Owner, WriteCallback};
pub(crate) use open::create_private;
pub(crate) use rows::{body_of, name_of};
pub(crate) use state::{RowChanges, StateDb, StateMeta, StoredState};
