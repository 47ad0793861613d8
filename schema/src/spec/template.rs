//! The base system of a grain: a program of the node, or a whole system from an imported template.

use std::fmt;
use std::str::FromStr;

use crate::id::{InvalidId, Name};
use crate::text::as_text;

/// The base system of a grain: `process`, or the name of an imported template.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Template {
    /// A supervised process group of the node without isolation, for first tests.
    #[default]
    Process,
    /// A whole system of its own, cloned from the template with this name.
    Named(Name),
    /// A container without a system, in which the services of an application run.
    Oci,
    /// No program at all: the grain is a volume.
    Volume,
}

/// The text for [`Template::Process`]. No template can have this name.
pub const PROCESS: &str = "process";

/// The text for [`Template::Oci`]. It has capital letters, so that it is not the name of a template.
const OCI: &str = "OCI";
/// The text for [`Template::Volume`].
const VOLUME: &str = "VOLUME";

impl Template {
    /// Returns the name of the template, or `None` if the grain needs no imported one.
    #[must_use]
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Process | Self::Oci | Self::Volume => None,
            Self::Named(name) => Some(name),
        }
    }

    /// Returns whether the grain has its own user ids, processes and addresses.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        match self {
            Self::Named(_) | Self::Oci => true,
            Self::Process | Self::Volume => false,
        }
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process => f.pad(PROCESS),
            Self::Oci => f.pad(OCI),
            Self::Volume => f.pad(VOLUME),
            Self::Named(name) => fmt::Display::fmt(name, f),
        }
    }
}

impl FromStr for Template {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        match text {
            PROCESS => Ok(Self::Process),
            OCI => Ok(Self::Oci),
            VOLUME => Ok(Self::Volume),
            name => name.parse().map(Self::Named),
        }
    }
}

as_text!(Template, "`process`, or the name of an imported template.", "debian-13");
