//! Settings for the power fencing of nodes, and the confirmations that a node is off.
//!
//! **Invariant:** the settings contain the name of a program, never a path.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::id::Name;
use crate::text::as_text;
use crate::unit::Span;

/// Default limit for a power cut.
const TIMEOUT: Span = Span::from_secs(20);
/// Maximum length of a program name.
const PROGRAM_MAX: usize = 64;

/// How the power of an unresponsive node is cut.
/// The directories of the programs, and their settings with passwords, are configured on the nodes that can run them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct FenceSpec {
    /// Name of the program without a directory, such as `fence_ipmilan`.
    pub program: ProgramName,
    /// How the program is called.
    #[serde(default)]
    pub protocol: FenceProtocol,
    /// Time after which the program has failed if it has not confirmed the power cut. The countdown continues meanwhile.
    #[serde(default = "timeout")]
    pub timeout: Span,
}

fn timeout() -> Span {
    TIMEOUT
}

/// How a program that cuts power is called.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FenceProtocol {
    /// As a fence agent of ClusterLabs: with `key=value` lines. After `off`, its `status` must confirm that the node is
    /// off.
    #[default]
    Agent,
    /// As a hook, with two arguments: `off` and the name of the node. Exit status 0 confirms that the node is off.
    Hook,
}

/// Name of a program in a folder that only the administrator of a node can change. Never a path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProgramName(String);

as_text!(ProgramName, "The name of a program, without a directory.", "fence_ipmilan");

/// Error for a text that is not the name of a program.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{}` is not the name of a program without a directory: use at most {PROGRAM_MAX} letters, digits, `-`, `_` and `.`, beginning with a letter or digit", .0.escape_debug())]
pub struct InvalidProgramName(String);

impl FromStr for ProgramName {
    type Err = InvalidProgramName;

    fn from_str(text: &str) -> Result<Self, InvalidProgramName> {
        let character = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let begins = text.starts_with(|first: char| first.is_ascii_alphanumeric());
        if begins && text.len() <= PROGRAM_MAX && text.bytes().all(character) {
            return Ok(Self(text.to_owned()));
        }
        Err(InvalidProgramName(text.chars().take(PROGRAM_MAX).collect()))
    }
}

impl fmt::Display for ProgramName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl ProgramName {
    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Power state of a node, as its power device reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Power {
    /// The node has power.
    On,
    /// The node has no power.
    Off,
}

crate::text::display_as_serialized!(Power);

/// The operator or program that has confirmed that a node is off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(tag = "how", rename_all = "kebab-case")]
#[schema(as = OffBy)]
pub enum ConfirmedBy {
    /// An operator who has checked it.
    Person {
        /// Name of the operator, as the request states it.
        by: String,
    },
    /// A program that has cut the power and received the confirmation.
    Agent {
        /// Name of the program.
        program: ProgramName,
        /// The node that ran the program.
        from: Name,
    },
}

impl ConfirmedBy {
    /// Returns whether an operator has confirmed it.
    #[must_use]
    pub fn is_person(&self) -> bool {
        match self {
            Self::Person { .. } => true,
            Self::Agent { .. } => false,
        }
    }
}

impl fmt::Display for ConfirmedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Person { by } => f.write_str(by),
            Self::Agent { program, from } => write!(f, "{program}, run on {from}"),
        }
    }
}
