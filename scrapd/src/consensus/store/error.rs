//! The errors of the databases, with instructions for the operator.

use std::path::{Path, PathBuf};

use thiserror::Error;

/// A database cannot be used.
#[derive(Debug, Error)]
pub enum StoreError {
    /// An operation of SQLite failed.
    #[error("database `{path}`: {what} failed")]
    Sql {
        /// The database.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The cause.
        #[source]
        source: sqlx::Error,
    },
    /// A file operation failed.
    #[error("file `{path}`: {what} failed")]
    File {
        /// The file.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The content is not what `scrapd` has written. It is never repaired in place, because the damaged entries may be
    /// committed on other nodes.
    #[error(
        "database `{path}` is damaged: {what}. Do not repair it: remove this node with `scrapctl node rm NODE` on another node, \
         then run `scrapd join --again INVITATION` here. The data of its grains are kept"
    )]
    Damaged {
        /// The database.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// The database belongs to another node or cluster.
    #[error("database `{path}` belongs to {theirs}, but this node is {ours}")]
    Foreign {
        /// The database.
        path: PathBuf,
        /// Its owner.
        theirs: String,
        /// This node.
        ours: String,
    },
    /// SQLite is too old to store a log reliably.
    #[error("SQLite {found} is too old: at least {needed} is needed")]
    Version {
        /// The version that is linked.
        found: String,
        /// The minimum version.
        needed: &'static str,
    },
    /// A value cannot be serialized.
    #[error("database `{path}`: cannot serialize its {what}")]
    Encode {
        /// The database.
        path: PathBuf,
        /// The kind of value.
        what: &'static str,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
}

impl StoreError {
    /// Returns a function that converts the error of an operation of SQLite.
    pub(super) fn sql(path: &Path, what: &'static str) -> impl Fn(sqlx::Error) -> Self {
        move |source| Self::Sql { path: path.to_owned(), what, source }
    }

    /// Returns a function that converts the error of a file operation.
    pub(crate) fn file(path: &Path, what: &'static str) -> impl Fn(std::io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), what, source }
    }

    pub(crate) fn damaged(path: &Path, what: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), what: what.into() }
    }
}
