//! Errors of the runtimes.

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::unit::Bytes;
use thiserror::Error;

/// Error of a runtime. It names the grain, the operation and the cause.
#[derive(Debug, Error)]
#[error("cannot {work} grain {grain}")]
pub struct RuntimeError {
    /// The operation, as a verb.
    pub work: &'static str,
    /// The grain.
    pub grain: GrainId,
    /// The cause.
    #[source]
    pub cause: RuntimeCause,
}

/// Cause of a runtime error, and the error of an operation that concerns no single grain.
#[derive(Debug, Error)]
pub enum RuntimeCause {
    /// The grain does not run on this node.
    #[error("it is not running on this node")]
    NotRunning,
    /// The request is for an older epoch than the one that runs.
    #[error("the request is for epoch {offered}, but epoch {held} is running on this node")]
    Stale {
        /// Epoch of the request.
        offered: Epoch,
        /// Epoch that runs.
        held: Epoch,
    },
    /// The program cannot be started.
    #[error("the program `{program}` cannot be started")]
    Program {
        /// The program.
        program: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The grain has no such user.
    #[error("it has no user {user:?}: {why}")]
    NoUser {
        /// The user as given in the request.
        user: String,
        /// Reason of the refusal.
        why: &'static str,
    },
    /// This runtime does not support the operation.
    #[error("{what}; {hint}")]
    NotPossible {
        /// The operation that is not supported.
        what: &'static str,
        /// An alternative.
        hint: &'static str,
    },
    /// A precondition on this machine, or of the request, is not met.
    #[error("{what}; {hint}")]
    NotReady {
        /// The problem.
        what: String,
        /// How to fix it.
        hint: String,
    },
    /// The grain still has processes. They did not end after a kill, or they must be stopped before the operation.
    #[error("{left} processes are still alive after SIGKILL")]
    StillAlive {
        /// Number of these processes.
        left: usize,
    },
    /// The operating system returned an error.
    #[error("{what}")]
    Io {
        /// The failed operation, with its path.
        what: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
}

/// Returns the error for a start whose deadline is not in the future.
pub(crate) fn deadline_passed() -> RuntimeCause {
    RuntimeCause::Io {
        what: "its deadline has passed already".to_owned(),
        source: std::io::ErrorKind::TimedOut.into(),
    }
}

/// Returns the error for a memory limit that is lower than the memory that a running grain uses.
pub(crate) fn memory_in_use(used: Bytes, limit: Bytes) -> RuntimeCause {
    let (used, limit) = (used.rounded(), limit.rounded());
    RuntimeCause::NotReady {
        what: format!("it uses {used} of memory, more than the new limit of {limit}"),
        hint: "the old limit stays until it uses less or is started again".to_owned(),
    }
}

/// Returns the error for a console of a grain that has none.
pub(crate) fn no_console() -> RuntimeCause {
    RuntimeCause::NotPossible {
        what: "a grain with `template: process` has no console",
        hint: "open a shell with `scrapctl shell GRAIN` instead",
    }
}

/// Result of the methods of [`Runtime`](super::Runtime).
pub type Result<T> = std::result::Result<T, RuntimeError>;

/// Result of a step of such a method. Its error does not name the grain yet.
pub(crate) type CauseResult<T> = std::result::Result<T, RuntimeCause>;

/// Returns the error for restarting a service of a grain without an init.
pub(crate) fn no_services() -> RuntimeCause {
    RuntimeCause::NotPossible {
        what: "a grain with `template: process` has no services",
        hint: "leave out `--service` to start, stop or restart the whole grain",
    }
}
