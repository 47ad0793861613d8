//! Defines how a command can fail, with the message and the exit status of each failure. Never prints.

use std::io;
use std::path::PathBuf;

use scrap_schema::api::OperationView;
use scrap_schema::id::OperationId;
use scrap_schema::problem::{Code, Exit, FieldError, Problem};
use scrap_schema::strict::nearest;
use thiserror::Error;

/// The result of a command, or of one of its steps.
pub(crate) type Result<T, E = CommandFailure> = std::result::Result<T, E>;

/// The reason why a command failed.
#[derive(Debug, Error)]
pub(crate) enum CommandFailure {
    /// The command line, an environment variable or the configuration is wrong.
    #[error("{message}")]
    Usage {
        /// The error message.
        message: String,
        /// How to fix it.
        hint: Option<String>,
    },
    /// A named object does not exist on this machine.
    #[error("{message}")]
    Missing {
        /// The error message.
        message: String,
        /// How to fix it.
        hint: String,
    },
    /// A manifest is wrong; nothing was sent.
    #[error("{}", count_faults(faults))]
    Manifests {
        /// The errors, each with the name of its file.
        faults: Vec<(String, FieldError)>,
    },
    /// The cluster rejected the request.
    #[error("{}", problem.detail)]
    Problem {
        /// The problem as the cluster returned it.
        problem: Box<Problem>,
        /// The node that answered.
        server: String,
        /// Whether an earlier attempt of the same request may have been executed although its response was lost.
        repeated: bool,
    },
    /// No node returned a usable response in time.
    #[error("no node answers")]
    Unreachable {
        /// The last outcome for each node that was tried.
        tried: Vec<NodeAttempt>,
        /// Whether a node may have received the request.
        sent: bool,
    },
    /// A response that does not come from SCRAP.
    #[error("invalid response from `{server}`: {reason}")]
    Strange {
        /// The node that responded.
        server: String,
        /// The reason why the response is invalid.
        reason: String,
    },
    /// An operation was accepted but did not succeed.
    #[error("{}", operation_end(operations))]
    Operations {
        /// The operations that did not succeed.
        operations: Vec<OperationView>,
        /// The ends of the logs of grains that do not run.
        logs: Vec<LogEnd>,
        /// How to correct or remove new grains that do not run.
        hints: Vec<String>,
    },
    /// The time limit of `--timeout` is exceeded.
    #[error("{what}")]
    Timeout {
        /// The condition that is not met yet.
        what: String,
        /// Operations that continue.
        operations: Vec<OperationId>,
    },
    /// The user pressed Ctrl-C.
    #[error("interrupted")]
    Interrupted {
        /// Operations that continue.
        operations: Vec<OperationId>,
    },
    /// A file on this machine cannot be used.
    #[error("{what} `{}`: {source}", path.display())]
    File {
        /// The action that failed, such as `cannot read`.
        what: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another failure on this machine.
    #[error("{message}")]
    Local {
        /// The error message.
        message: String,
        /// How to fix it.
        hint: Option<String>,
    },
    /// stdout was closed or cannot be written.
    #[error("cannot write to stdout: {0}")]
    Stdout(#[source] io::Error),
    /// Everything is printed already; only the exit status is left.
    #[error("exit status {0}")]
    Status(u8),
}

/// The end of the log of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// Name of the grain.
    pub(crate) grain: String,
    /// Where the lines were written, if not in the present run, such as ` on the other node`.
    pub(crate) of: &'static str,
    /// The last lines since the last start, as the program wrote them. Empty if it wrote nothing.
    pub(crate) lines: Vec<String>,
}

/// The outcome of a request to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeAttempt {
    /// The address of the node.
    pub(crate) server: String,
    /// The outcome, as text.
    pub(crate) outcome: String,
    /// Whether the node accepted the connection.
    pub(crate) connected: bool,
    /// The problem that the node returned, if it returned one.
    pub(crate) problem: Option<Box<Problem>>,
}

/// Returns a text with a lower-case first letter, to continue a sentence.
pub(crate) fn lower_first_letter(text: &str) -> String {
    let mut characters = text.chars();
    characters
        .next()
        .map_or_else(String::new, |first| first.to_lowercase().chain(characters).collect())
}

/// Returns the hint for a misspelt word, if one of the known ones is similar.
pub(crate) fn did_you_mean<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    nearest(word, known).map(|near| format!("did you mean `{near}`?"))
}

fn count_faults(faults: &[(String, FieldError)]) -> String {
    match faults {
        [_] => "the manifest is invalid; nothing was changed".to_owned(),
        _ => format!("found {} errors in the manifests; nothing was changed", faults.len()),
    }
}

fn operation_end(operations: &[OperationView]) -> String {
    match operations {
        [only] => format!("{} of {} {}", only.kind, only.target, only.state),
        _ => format!("{} operations did not succeed", operations.len()),
    }
}

/// Returns the exit status for operations that did not succeed. It is specific only if all have failed for the same
/// reason.
fn operations_exit(operations: &[OperationView]) -> Exit {
    let mut exits = operations
        .iter()
        .map(|operation| operation.summary.code.map_or(Exit::OperationFailed, Code::exit_code));
    let first = exits.next().unwrap_or(Exit::OperationFailed);
    if exits.all(|exit| exit == first) { first } else { Exit::OperationFailed }
}

impl CommandFailure {
    /// Creates a failure for a wrong command line.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), hint: None }
    }

    /// Creates a failure for a problem on this machine.
    pub(crate) fn local(message: impl Into<String>) -> Self {
        Self::Local { message: message.into(), hint: None }
    }

    /// Creates a failure for a wrong command line or setting, with a hint.
    pub(crate) fn usage_with_hint(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), hint: Some(hint.into()) }
    }

    /// Creates a failure for a problem on this machine, with a hint.
    pub(crate) fn local_with_hint(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Local { message: message.into(), hint: Some(hint.into()) }
    }

    /// Creates a failure for a file that cannot be read.
    pub(crate) fn unreadable(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::File { what: "cannot read", path: path.into(), source }
    }

    /// Creates a failure for a file that cannot be written.
    pub(crate) fn unwritable(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::File { what: "cannot write", path: path.into(), source }
    }

    /// Creates a timeout after which no operation continues.
    pub(crate) fn timeout(what: impl Into<String>) -> Self {
        Self::Timeout { what: what.into(), operations: Vec::new() }
    }

    /// Creates the failure for the end of `--timeout`. These operations continue.
    pub(crate) fn expired(operations: Vec<OperationId>) -> Self {
        Self::Timeout { what: "the time limit of --timeout has expired".to_owned(), operations }
    }

    /// Returns whether the cluster has rejected the request with this code.
    pub(crate) fn has_code(&self, code: Code) -> bool {
        matches!(self, Self::Problem { problem, .. } if problem.code == code)
    }

    /// Returns the exit status. [`Exit`] lists all values.
    pub(crate) fn exit(&self) -> u8 {
        match self {
            Self::Usage { .. } | Self::Manifests { .. } => Exit::Usage.code(),
            Self::Missing { .. } => Exit::NotFound.code(),
            Self::Problem { problem, .. } => problem.code.exit_code().code(),
            Self::Unreachable { .. } => Exit::Unreachable.code(),
            Self::Operations { operations, .. } => operations_exit(operations).code(),
            Self::Timeout { .. } => Exit::Timeout.code(),
            Self::Interrupted { .. } => Exit::Interrupted.code(),
            Self::Stdout(error) if error.kind() == io::ErrorKind::BrokenPipe => Exit::Ok.code(),
            Self::Strange { .. } | Self::File { .. } | Self::Local { .. } | Self::Stdout(_) => {
                Exit::Failed.code()
            }
            Self::Status(status) => *status,
        }
    }

    /// Returns whether there is no message to print.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self, Self::Status(_)) || self.exit() == Exit::Ok.code()
    }
}
