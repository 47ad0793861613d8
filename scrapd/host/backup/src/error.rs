//! Errors of backup targets, with the kinds for which operators get different advice.

use std::io;

use scrap_host_storage::datasets::{Cause, DatasetError};

/// Result of work on a target.
pub type Result<T> = std::result::Result<T, TargetError>;

/// Why work on a target has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct TargetError {
    /// The kind of the error.
    pub kind: TargetErrorKind,
    /// The message, usually that of a program.
    pub what: String,
}

/// Kinds of errors of targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetErrorKind {
    /// restic or ssh is not installed.
    ProgramMissing,
    /// The machine of the target does not answer, or the connection broke.
    Unreachable,
    /// ssh does not know the key of the machine, or knows another one.
    UnknownHost,
    /// The server rejects the login.
    LoginRejected,
    /// There is no repository or dataset at the location.
    Absent,
    /// The password does not decrypt the target.
    WrongPassword,
    /// Another program has locked the repository.
    Locked,
    /// There is no space left.
    Full,
    /// The target cannot be written.
    ReadOnly,
    /// The target accepts new data, but deletes none.
    AppendOnly,
    /// The disk for a new repository is not mounted.
    NotMounted,
    /// Stored data are missing, or differ from their checksum.
    Damaged,
    /// The pool of a disk has features that the ZFS of this node lacks.
    NewerPool,
    /// The target would store data without encryption.
    Unencrypted,
    /// The target lacks a backup that the catalog lists.
    NoSuchBackup,
    /// A path does not exist in a backup.
    NoSuchPath,
    /// Any other error.
    Other,
}

/// Parts of the messages of restic, ssh and zfs, in lower case. The first kind with a matching part applies. Exit codes
/// differ between versions.
const SYMPTOMS: [(TargetErrorKind, &[&str]); 9] = [
    (TargetErrorKind::WrongPassword, &["wrong password", "incorrect key provided"]),
    (TargetErrorKind::Locked, &["already locked"]),
    (TargetErrorKind::UnknownHost, &["host key verification failed", "x509: "]),
    (
        TargetErrorKind::LoginRejected,
        &["permission denied (", "401 unauthorized", "access key id", "signature we calculated"],
    ),
    (
        TargetErrorKind::Full,
        &["no space left", "out of space", "quota exceeded", "insufficient storage"],
    ),
    (
        TargetErrorKind::ReadOnly,
        &["read-only", "permission denied", "access denied", "403 forbidden"],
    ),
    (
        TargetErrorKind::Unreachable,
        &[
            "connection refused",
            "connection reset",
            "connection closed",
            "connection lost",
            "send disconnect",
            "timed out",
            "i/o timeout",
            "not responding",
            "no route to host",
            "network is unreachable",
            "could not resolve",
            "no such host",
            "ssh command exited",
            "unable to start the sftp session",
            "closed by remote host",
        ],
    ),
    (TargetErrorKind::NoSuchBackup, &["no matching id found"]),
    (TargetErrorKind::Absent, &["is there a repository at"]),
];

impl TargetErrorKind {
    /// Returns the kind of an error by its message.
    pub(super) fn of(message: &str) -> Self {
        let message = message.to_lowercase();
        let matches = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
        SYMPTOMS.iter().find(|(_, parts)| matches(parts)).map_or(Self::Other, |(kind, _)| *kind)
    }

    pub(super) fn error(self, what: impl Into<String>) -> TargetError {
        TargetError { kind: self, what: what.into() }
    }
}

impl TargetError {
    /// Returns a function for `map_err` that describes an error of this machine.
    pub(super) fn local(what: &str) -> impl FnOnce(io::Error) -> Self {
        move |error| TargetErrorKind::Other.error(format!("{what}: {error}"))
    }
}

fn with_sources(error: &dyn std::error::Error) -> String {
    let errors = std::iter::successors(Some(error), |error| error.source());
    errors.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

impl From<Cause> for TargetError {
    fn from(cause: Cause) -> Self {
        let what = with_sources(&cause);
        let kind = match cause {
            Cause::NoSpace => TargetErrorKind::Full,
            Cause::ProgramMissing { .. } => TargetErrorKind::ProgramMissing,
            Cause::Hanging { .. } => TargetErrorKind::Unreachable,
            // The message of this cause is about the storage of the node.
            Cause::PoolMissing { .. } => {
                return TargetErrorKind::Unreachable
                    .error("the pool is not imported, or its disk is gone");
            }
            _ => TargetErrorKind::of(&what),
        };
        kind.error(what)
    }
}

/// An error of the storage of this node, not of the target.
impl From<DatasetError> for TargetError {
    fn from(error: DatasetError) -> Self {
        TargetErrorKind::Other.error(with_sources(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::TargetErrorKind as Kind;

    #[test]
    fn kind_is_recognized_by_the_message() {
        for (message, expected) in [
            ("Fatal: wrong password or no key found", Kind::WrongPassword),
            (
                "unable to create lock in backend: repository is already locked by PID 7",
                Kind::Locked,
            ),
            ("subprocess ssh: root@nas: Permission denied (publickey).", Kind::LoginRejected),
            ("open /backup/locks/1-tmp-2: permission denied", Kind::ReadOnly),
            ("write /backup/data/00/0-tmp-1: no space left on device", Kind::Full),
            (
                "connect: connection refused Is there a repository at the following location?",
                Kind::Unreachable,
            ),
            (
                "no such file or directory Is there a repository at the following location?",
                Kind::Absent,
            ),
            ("Fatal: invalid id", Kind::Other),
        ] {
            assert_eq!(Kind::of(message), expected, "{message}");
        }
    }
}
