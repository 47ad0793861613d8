//! A dataset: its identifier, its options, and its description.

use std::collections::BTreeMap;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::node::DatasetRole;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::unit::Bytes;

/// Identifies a dataset: a grain's own, an orphan, or a template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DatasetId {
    /// `grains/<grain_id>`.
    Grain(GrainId),
    /// `orphans/<grain_id>.<epoch>`: a diverged head that was preserved. The epoch is the one in which it was written.
    Orphan(GrainId, Epoch),
    /// `templates/<template_id>`: a tree that never changes once it is sealed.
    Template(TemplateId),
}

impl From<GrainId> for DatasetId {
    fn from(grain: GrainId) -> Self {
        Self::Grain(grain)
    }
}

impl From<TemplateId> for DatasetId {
    fn from(template: TemplateId) -> Self {
        Self::Template(template)
    }
}

impl DatasetId {
    /// Returns the grain whose data this is.
    pub(crate) fn grain(self) -> Option<GrainId> {
        match self {
            Self::Grain(grain) | Self::Orphan(grain, _) => Some(grain),
            Self::Template(_) => None,
        }
    }

    /// Parses the two parts of the displayed name of a dataset.
    pub(crate) fn parse(parent: &str, name: &str) -> Option<Self> {
        match parent {
            "grains" => Some(Self::Grain(name.parse().ok()?)),
            "templates" => Some(Self::Template(name.parse().ok()?)),
            "orphans" => {
                let (grain, epoch) = name.split_once('.')?;
                Some(Self::Orphan(grain.parse().ok()?, Epoch(epoch.parse().ok()?)))
            }
            _ => None,
        }
    }
}

impl std::fmt::Display for DatasetId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Grain(grain) => write!(f, "grains/{grain}"),
            Self::Orphan(grain, epoch) => write!(f, "orphans/{grain}.{epoch}"),
            Self::Template(template) => write!(f, "templates/{template}"),
        }
    }
}

/// Limits and layout of a grain's dataset. Zero means no limit, or the backend's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DatasetOptions {
    /// Maximum size of the files in the owner's head. Snapshots do not count, nor does data that a clone shares with
    /// its template.
    pub quota: Bytes,
    /// Space reserved for the dataset.
    pub reservation: Bytes,
    /// Maximum size of the records in which files are stored: a power of two from 512 B to 128 KiB.
    pub record_size: Bytes,
    /// Whether it is a volume. Grains write to it with the ids of the node, so set-user-id programs must have no effect.
    pub is_shared: bool,
}

impl DatasetOptions {
    /// Returns options with this quota and defaults for the rest.
    #[must_use]
    pub fn of(quota: Bytes) -> Self {
        Self { quota, reservation: Bytes(0), record_size: Bytes(0), is_shared: false }
    }
}

/// A dataset as its backend reports it. All of this is stored with the data, so a pool describes itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dataset {
    /// Identifier of the dataset.
    pub id: DatasetId,
    /// Role on this node.
    pub role: DatasetRole,
    /// Epoch in which the dataset was last created, promoted, demoted or received into on this node.
    pub epoch: Epoch,
    /// Snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Held snapshots that were destroyed from outside SCRAP, oldest first. An incremental stream can still begin at
    /// one of these. Empty if the backend has no bookmarks.
    pub bookmarks: Vec<Snapshot>,
    /// Free texts by key, such as the grain's name and its manifest.
    pub properties: BTreeMap<String, String>,
    /// Space used by head and snapshots, as last measured.
    pub used: Bytes,
    /// Part of `used` that the files of the head take.
    pub live: Bytes,
    /// Quota of the head; zero means none.
    pub quota: Bytes,
    /// For an orphan: the newest snapshot that it has in common with the grain's own line.
    pub base: Option<Guid>,
    /// Tags and the snapshots that they hold, including [`ORIGIN_TAG`] and tags that begin with [`CLONE_TAG`]. Also
    /// lists a destroyed snapshot if its bookmark is left.
    pub holds: BTreeMap<String, Guid>,
}

/// A snapshot together with its dataset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frozen {
    /// The new snapshot, or the existing one with the same name.
    pub snapshot: Snapshot,
    /// The dataset, including that snapshot.
    pub dataset: Dataset,
}

/// Amount of data written to a head since its newest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Upper bound for the size of an incremental stream; zero if and only if nothing changed.
    pub bytes: Bytes,
    /// Size of the head.
    pub head: Bytes,
}

/// Tag that holds the first snapshot of a clone. The backend sets it itself; see
/// [`Datasets::clone_from`](super::Datasets::clone_from).
pub const ORIGIN_TAG: &str = "origin";

/// Prefix of the tags that hold a snapshot because another dataset on this node shares it. The rest of the tag names
/// that dataset. The backend sets these tags itself and releases them when that dataset is gone.
pub const CLONE_TAG: &str = "clone:";

/// Returns the name of the only snapshot of every template.
pub(crate) fn template_name() -> SnapshotName {
    SnapshotName { epoch: Epoch(0), seq: 1, purpose: Purpose::Template }
}
