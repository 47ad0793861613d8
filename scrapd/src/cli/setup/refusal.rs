//! The refusal of a command, with a hint for the operator, and what hints have in common.

use scrap_schema::problem::Exit;
use thiserror::Error;

/// A refusal with a hint.
#[derive(Debug, Error)]
#[error("{what}")]
pub struct CommandRefusal {
    /// The refusal and its reason.
    pub what: String,
    /// A hint for the operator.
    pub hint: String,
    /// The exit status of the program.
    pub exit: Exit,
}

pub(crate) fn refusal(what: impl Into<String>, hint: impl Into<String>) -> anyhow::Error {
    CommandRefusal { what: what.into(), hint: hint.into(), exit: Exit::Failed }.into()
}

/// Returns an error about the command line.
pub(crate) fn usage(what: impl Into<String>, hint: impl Into<String>) -> anyhow::Error {
    CommandRefusal { what: what.into(), hint: hint.into(), exit: Exit::Usage }.into()
}
