//! Ids of nodes, grains, templates, operations and clusters, epochs, and names.
//!
//! **Invariant:** texts are checked when they are parsed, so every value is valid. Nodes, grains, templates and
//! operations are identified by an id, snapshots by a guid. Their names are only for display and search, and paths of
//! data do not contain them. Policies, networks, targets, secrets and tokens are identified by their name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::text::serde_as_text;

/// Error for a text that cannot be parsed as an id or a name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{}` is not {what}: {reason}", text.escape_debug())]
pub struct InvalidId {
    /// The rejected text, possibly truncated.
    pub text: String,
    /// The expected kind of value with its article: "a grain id".
    pub what: &'static str,
    /// Why the text was rejected.
    pub reason: &'static str,
}

impl InvalidId {
    /// Creates the error with the beginning of the text.
    pub(crate) fn new(text: &str, what: &'static str, reason: &'static str) -> Self {
        Self { text: text.chars().take(80).collect(), what, reason }
    }
}

/// Defines an id that is a number, and its `Display`.
macro_rules! number_id {
    ($(#[$attribute:meta])* $name:ident, $format:literal) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, utoipa::ToSchema)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

number_id! {
    /// Id of a node. Allocated when the node joins the cluster, and never reused.
    NodeId, "{}"
}

number_id! {
    /// Fencing token of a grain. Increases with every change of owner. `0` means that the grain was never assigned.
    #[derive(Default)]
    Epoch, "{}"
}

impl Epoch {
    /// Returns the next epoch.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

number_id! {
    /// Id of one registration of a node's daemon. A daemon registers when it starts, and again when its lease was not
    /// renewed. The id is random, and compared for equality only.
    #[derive(Default)]
    BootId, "{:016x}"
}

/// Crockford's base 32 in lower case. 26 digits hold 128 bits.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const LENGTH: usize = 26;

fn encode(value: u128, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut text = [b'0'; LENGTH];
    let mut rest = value;
    for place in text.iter_mut().rev() {
        *place = DIGITS[(rest & 31) as usize];
        rest >>= 5;
    }
    f.pad(std::str::from_utf8(&text).map_err(|_| fmt::Error)?)
}

fn decode(text: &str) -> Result<u128, &'static str> {
    if text.len() != LENGTH {
        return Err("it must have 26 characters");
    }
    let mut value: u128 = 0;
    for (at, byte) in text.bytes().enumerate() {
        let digit = DIGITS.iter().position(|digit| *digit == byte);
        let digit = digit.ok_or("only 0-9 and a-z without i, l, o, u are allowed")?;
        if at == 0 && digit > 7 {
            return Err("it is larger than 128 bits");
        }
        value = (value << 5) | digit as u128;
    }
    Ok(value)
}

macro_rules! long_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
        #[schema(value_type = String, example = "01k2x4f7m8n9p0q1r2s3t4v5w6")]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                encode(self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                encode(self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;
            fn from_str(text: &str) -> Result<Self, InvalidId> {
                let decoded = decode(text).map(Self);
                decoded.map_err(|reason| InvalidId { text: text.to_owned(), what: $what, reason })
            }
        }

        serde_as_text!($name);
    };
}

long_id! {
    /// Id of a grain, the service of a user. Paths and dataset names contain this id, never the grain's name.
    GrainId, "a grain id"
}
long_id! {
    /// Id of a template, an immutable base system for grains. Dataset names contain this id, never the template's name.
    TemplateId, "a template id"
}
long_id! {
    /// Id of an operation, a long-running task that an operator started.
    OperationId, "an operation id"
}
long_id! {
    /// Id of a cluster, created by `scrapd init`. Nodes of different clusters never communicate with each other.
    ClusterId, "a cluster id"
}

/// Name of an object, such as a grain, a node or a policy. Used for display and lookup, never as a path.
///
/// 1 to 63 characters of `a-z`, `0-9` and `-`, beginning and ending with a letter or digit (a DNS label, RFC 1123).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = String, pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")]
pub struct Name(String);

impl Name {
    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let invalid_name = |reason| Err(InvalidId::new(text, "a name", reason));
        if text.is_empty() {
            return invalid_name("it is empty");
        }
        if text.len() > 63 {
            return invalid_name("it is longer than 63 characters");
        }
        if !text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
            return invalid_name("only a-z, 0-9 and - are allowed");
        }
        if text.starts_with('-') || text.ends_with('-') {
            return invalid_name("it must begin and end with a letter or digit");
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

serde_as_text!(Name);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_error_escapes_invisible_characters() {
        let refused = "web\r".parse::<Name>().unwrap_err();
        assert_eq!(refused.to_string(), r"`web\r` is not a name: only a-z, 0-9 and - are allowed");
    }
}
