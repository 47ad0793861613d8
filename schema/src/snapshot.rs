//! Snapshots, and the format of their names. A name contains the epoch, the order and the purpose
//! (`docs/decisions/0002-snapshots-are-named-by-epoch-order-and-purpose.md`).
//!
//! **Invariant:** snapshots are identified by a guid.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::{Epoch, InvalidId, Name, OperationId};
use crate::text::serde_as_text;
use crate::time::Timestamp;

/// Begins the tag that holds a snapshot until its stream to a ZFS target is complete.
pub const RESUME_HOLD: &str = "resume.";

/// Identity of a snapshot. It is the same in every copy and never reused. Written as 16 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = String, example = "00a1b2c3d4e5f607")]
pub struct Guid(pub u64);

/// Purpose of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// Replication. The replication loop creates and prunes these snapshots.
    Replication,
    /// Synchronous replication. Only the synchronous copy needs these snapshots, and only the newest one.
    Round,
    /// The last state of a stopped grain before a change of owner or a restore, or the source of a clone. Names the
    /// operation.
    Final(OperationId),
    /// Requested by an operator under this name. The replication loop never prunes it.
    User(Name),
    /// The last state of an orphan.
    Orphan,
    /// The only state of a template, which is immutable.
    Template,
}

/// Name of a snapshot: `scrap.<epoch>.<seq>[.final.<operation>|.user.<name>|.orphan|.template|.round]`, with numbers as
/// 16 hex digits. `(epoch, seq)` orders the snapshots of one dataset; the guid identifies them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotName {
    /// The epoch in which the snapshot was taken.
    pub epoch: Epoch,
    /// Sequence number within the dataset. Increases with every snapshot, also across epochs.
    pub seq: u64,
    /// Why the snapshot was taken.
    pub purpose: Purpose,
}

/// A snapshot, as the host reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Snapshot {
    /// Name of the snapshot.
    #[schema(value_type = String, example = "scrap.0000000000000002.0000000000000007")]
    pub name: SnapshotName,
    /// Identity of the snapshot.
    pub guid: Guid,
    /// When the snapshot was taken, on the clock of the node that took it. It contains everything that was written
    /// before.
    pub created: Timestamp,
}

impl Snapshot {
    /// Returns the name that a user gave the snapshot.
    #[must_use]
    pub fn user_name(&self) -> Option<&Name> {
        match &self.name.purpose {
            Purpose::User(name) => Some(name),
            Purpose::Replication
            | Purpose::Round
            | Purpose::Final(_)
            | Purpose::Orphan
            | Purpose::Template => None,
        }
    }

    /// Returns the text that selects it in a command: its name, or its guid if the user did not name it.
    #[must_use]
    pub fn name_or_guid(&self) -> String {
        self.user_name().map_or_else(|| self.guid.to_string(), Name::to_string)
    }

    /// Returns whether the snapshot exists only for synchronous replication.
    #[must_use]
    pub fn is_round(&self) -> bool {
        self.name.purpose == Purpose::Round
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Parses exactly 16 hex digits in lower case. Each number has only one text, so names can also be compared as texts.
fn hex(text: &str) -> Option<u64> {
    let digits = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (text.len() == 16 && digits).then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

impl FromStr for Guid {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let reason = "it must have 16 hex digits";
        hex(text).map(Self).ok_or_else(|| InvalidId::new(text, "a guid", reason))
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "scrap.{:016x}.{:016x}", self.epoch.0, self.seq)?;
        match &self.purpose {
            Purpose::Replication => Ok(()),
            Purpose::Final(operation) => write!(f, ".final.{operation}"),
            Purpose::User(name) => write!(f, ".user.{name}"),
            Purpose::Round => f.write_str(".round"),
            Purpose::Orphan => f.write_str(".orphan"),
            Purpose::Template => f.write_str(".template"),
        }
    }
}

impl FromStr for SnapshotName {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let invalid_name = |reason| InvalidId {
            text: text.chars().take(120).collect(),
            what: "a snapshot name of SCRAP",
            reason,
        };
        let mut parts = text.splitn(5, '.');
        if parts.next() != Some("scrap") {
            return Err(invalid_name("it does not begin with `scrap.`"));
        }
        let number = |part: Option<&str>| {
            part.and_then(hex)
                .ok_or_else(|| invalid_name("epoch and number must have 16 hex digits each"))
        };
        let epoch = Epoch(number(parts.next())?);
        let seq = number(parts.next())?;
        let purpose = match (parts.next(), parts.next()) {
            (None, _) => Purpose::Replication,
            (Some("round"), None) => Purpose::Round,
            (Some("orphan"), None) => Purpose::Orphan,
            (Some("template"), None) => Purpose::Template,
            (Some("final"), Some(id)) => {
                Purpose::Final(id.parse().map_err(|_| invalid_name("its operation id is invalid"))?)
            }
            (Some("user"), Some(name)) => Purpose::User(
                name.parse().map_err(|_| invalid_name("its user part is not a name"))?,
            ),
            (Some(_), _) => return Err(invalid_name("its purpose is unknown")),
        };
        Ok(Self { epoch, seq, purpose })
    }
}

serde_as_text!(Guid);
serde_as_text!(SnapshotName);

#[cfg(test)]
mod tests;
