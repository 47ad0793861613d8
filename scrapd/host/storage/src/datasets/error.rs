//! Errors of dataset operations: a cause that callers match on, with a message for the operator.

use scrap_schema::snapshot::Guid;
use scrap_schema::text::shell_word;
use scrap_schema::unit::Bytes;
use thiserror::Error;

use super::{DatasetId, DatasetRole};

/// Result of an operation of [`Datasets`](super::Datasets).
pub type Result<T> = std::result::Result<T, DatasetError>;

/// A failed operation on a dataset or on the whole storage.
#[derive(Debug, Error)]
#[error("cannot {work}{}", dataset.map(|id| format!(" {id}")).unwrap_or_default())]
pub struct DatasetError {
    /// The operation that failed, for example "snapshot", "receive into" or "measure the pool".
    pub work: &'static str,
    /// The dataset that it was called for, or `None` if it concerns the whole storage.
    pub dataset: Option<DatasetId>,
    /// Why it failed.
    #[source]
    pub cause: Cause,
}

impl DatasetError {
    /// Returns a function that adds the operation and its dataset to a cause.
    pub fn of(work: &'static str, dataset: DatasetId) -> impl Fn(Cause) -> Self + Copy {
        move |cause| Self { work, dataset: Some(dataset), cause }
    }

    /// Returns a function that adds an operation on the whole storage to a cause.
    pub fn of_storage(work: &'static str) -> impl Fn(Cause) -> Self + Copy {
        move |cause| Self { work, dataset: None, cause }
    }

    /// Returns whether the storage answered with an error, or its pool is gone. A program that could not be started, or
    /// that did not answer, proves nothing about the storage. A missing encryption key is no failure, because the data
    /// is complete.
    #[must_use]
    pub fn is_storage_failure(&self) -> bool {
        matches!(self.cause, Cause::PoolMissing { .. } | Cause::Program { .. })
    }
}

/// Cause of a failed dataset operation. Callers match on it.
#[derive(Debug, Error)]
pub enum Cause {
    /// The dataset does not exist.
    #[error("it does not exist")]
    Missing,
    /// The dataset or snapshot exists already.
    #[error("it exists already")]
    Exists,
    /// The dataset has no snapshot with this guid.
    #[error("it has no snapshot {0}")]
    NoSnapshot(Guid),
    /// The role of the dataset forbids the operation, for example writing to a standby or receiving into an owner.
    #[error("its role on this node is {is:?}, which does not allow this operation")]
    WrongRole {
        /// The current role.
        is: DatasetRole,
    },
    /// The stream does not begin at the newest snapshot of this dataset, or the dataset has writes of its own.
    #[error(
        "the data has diverged: newest snapshot {}, base {}; if they are equal, it was changed since",
        guid_text(*newest), guid_text(*from)
    )]
    Diverged {
        /// The newest snapshot of this dataset.
        newest: Option<Guid>,
        /// The snapshot at which the stream begins; `None` for a full stream.
        from: Option<Guid>,
    },
    /// An existing dataset cannot be adopted or given back. The text contains the reason and a remedy.
    #[error("{0}")]
    Adoption(String),
    /// A dataset or file that SCRAP did not create is in the way. SCRAP never removes it.
    #[error(
        "{what} was not created by SCRAP and blocks this operation: move it elsewhere or destroy it"
    )]
    Foreign {
        /// Full name of the dataset or file.
        what: String,
    },
    /// A copy was changed by hand, and has a later snapshot that SCRAP did not create.
    #[error(
        "it was changed by hand, and snapshot {snapshot}, which SCRAP did not create, can contain the change: to keep both and get a new copy, run `{command}`"
    )]
    ChangedCopy {
        /// Full name of the snapshot.
        snapshot: String,
        /// The command that moves the dataset with all its snapshots elsewhere.
        command: String,
    },
    /// Another program took a snapshot of a copy while a stream was being received into it. The next attempt succeeds
    /// unless this happens again.
    #[error(
        "snapshot {snapshot} was taken by another program while the stream was received, so the stream has to be sent again: exclude the datasets of SCRAP from that program"
    )]
    SnapshotDuringReceive {
        /// Full name of the snapshot.
        snapshot: String,
    },
    /// The stream is truncated or does not match its checksum. Existing data is unchanged.
    #[error("the stream is invalid or incomplete: {0}")]
    BadStream(String),
    /// The disk is full or the quota is used up.
    #[error("there is no space left")]
    NoSpace,
    /// The files of the dataset are larger than the requested quota.
    #[error(
        "its files use {}, more than the limit of {}: delete files in the grain, or raise `disk`",
        live.rounded(), limit.rounded()
    )]
    TooMuch {
        /// Size of the files.
        live: Bytes,
        /// The requested quota.
        limit: Bytes,
    },
    /// The snapshot or dataset is still needed.
    #[error("{0}")]
    Held(String),
    /// The dataset is in use and was not released in time.
    #[error("it is busy: {0}")]
    Busy(String),
    /// The daemon's user lacks a permission.
    #[error(
        "permission denied: {0}; run scrapd as root, or grant its user the rights with `zfs allow`"
    )]
    Permission(String),
    /// The pool is not imported or does not exist.
    #[error(
        "{pool} does not exist: import the pool (`zpool import`), or correct its name in the configuration"
    )]
    PoolMissing {
        /// Name of the pool or root dataset.
        pool: String,
    },
    /// The pool of a volume is missing or has failed.
    #[error("its pool is not available: `scrapctl status` shows the reason")]
    PoolUnavailable,
    /// The storage is encrypted and its key is not loaded, for example after a reboot. The data is complete.
    #[error(
        "the encryption key of {dataset} is not loaded: run `zfs load-key {}` on this node, or `scrapd unlock` if SCRAP has encrypted it",
        shell_word(key_of)
    )]
    KeyNotLoaded {
        /// The dataset that cannot be used.
        dataset: String,
        /// The dataset that the key belongs to.
        key_of: String,
    },
    /// The pool is suspended: it does no I/O because disks are missing.
    #[error("the pool is suspended: {0}; reconnect its disks and run `zpool clear`")]
    Suspended(String),
    /// The pool is read-only.
    #[error("the pool is read-only: {0}; import it again without `readonly=on`")]
    ReadOnly(String),
    /// A program did not exit in time, or a stream made no progress, and the program was killed.
    #[error(
        "`{program}` did not finish or made no progress for {seconds} s and was stopped: check `zpool status` and the kernel log"
    )]
    Hanging {
        /// The program that was run.
        program: String,
        /// How long the caller waited.
        seconds: u64,
    },
    /// A program is not installed.
    #[error(
        "the program `{program}` was not found: install the ZFS tools, or set `datasets = \"dir\"`"
    )]
    ProgramMissing {
        /// Name of the program.
        program: String,
    },
    /// A program failed for a reason that has no variant of its own.
    #[error("`{program}` failed: {message}")]
    Program {
        /// The program with its arguments.
        program: String,
        /// Its error output.
        message: String,
    },
    /// A system call failed.
    #[error("{what}")]
    Io {
        /// The operation and the path that it failed on.
        what: String,
        /// The error that the system returned.
        #[source]
        source: std::io::Error,
    },
}

impl Cause {
    pub(crate) fn program(program: &str, message: String) -> Self {
        Self::Program { program: program.to_owned(), message }
    }

    /// Returns the cause for a head that has writes after its newest snapshot.
    pub(crate) fn changed_since(newest: Option<Guid>) -> Self {
        Self::Diverged { newest, from: newest }
    }

    /// Returns the cause for a stream that does not come from the backend of the receiver.
    pub(crate) fn other_backend(own: &str) -> Self {
        Self::BadStream(format!(
            "the receiver has the storage backend `{own}`, and the sender another one or another version; all nodes that hold data need the same `datasets` in `scrapd.toml`"
        ))
    }

    /// Checks a new quota of an owner, whose files have the size `live`. `present` is its quota until now. Zero means
    /// no quota.
    ///
    /// # Errors
    /// Returns [`Cause::TooMuch`] if the new quota is lower than the present one, and the files are larger.
    pub(crate) fn check_quota(
        live: Bytes,
        present: Bytes,
        limit: Bytes,
    ) -> std::result::Result<(), Self> {
        let is_lower = limit.0 > 0 && limit < present;
        if is_lower && live > limit { Err(Self::TooMuch { live, limit }) } else { Ok(()) }
    }
}

/// Returns the error for an invalid stream.
pub(crate) fn invalid_stream(why: impl ToString) -> Cause {
    Cause::BadStream(why.to_string())
}

/// Returns the error for a stream that cannot be read.
pub(crate) fn read_error(error: std::io::Error) -> Cause {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => invalid_stream("it ends too early"),
        _ => invalid_stream(error),
    }
}

/// Returns the error for a stream that cannot be written.
pub(crate) fn write_error(source: std::io::Error) -> Cause {
    Cause::Io { what: "the stream cannot be written".to_owned(), source }
}

fn guid_text(guid: Option<Guid>) -> String {
    guid.map_or_else(|| "none".to_owned(), |guid| guid.to_string())
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::GrainId;

    use super::*;

    #[test]
    fn errors_name_their_dataset_and_show_guids_as_text() {
        let cause = Cause::Diverged { newest: Some(Guid(0xab)), from: None };
        let error = DatasetError::of("receive into", DatasetId::Grain(GrainId(1)))(cause);
        assert_eq!(error.to_string(), "cannot receive into grains/00000000000000000000000001");
        let cause = error.cause.to_string();
        assert!(cause.contains("newest snapshot 00000000000000ab, base none;"), "{cause}");
        let error = DatasetError::of_storage("measure the pool")(Cause::NoSpace);
        assert_eq!(error.to_string(), "cannot measure the pool");
    }

    #[test]
    fn only_a_lower_quota_can_be_too_small() {
        for (live, present, limit, accepted) in [
            (5, 8, 6, true),
            (5, 8, 4, false),
            (5, 8, 0, true),
            (9, 8, 8, true),
            (9, 8, 10, true),
            (9, 0, 8, true),
        ] {
            let checked = Cause::check_quota(Bytes(live), Bytes(present), Bytes(limit));
            assert_eq!(checked.is_ok(), accepted, "{live} of {present}, now of {limit}");
        }
    }
}
