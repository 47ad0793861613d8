//! What a target stores, and how it is labelled.

use scrap_host_storage::datasets::DatasetId;
use scrap_schema::id::{ClusterId, GrainId, Name, TemplateId};
use scrap_schema::image::Digest;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::scratch::Scratch;

/// What a backup contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The data of a grain, with the id of its series.
    Grain(GrainId),
    /// The files of a template.
    Template(TemplateId),
    /// The configuration of a cluster.
    Configuration,
    /// The blobs of an image, with the first half of its digest.
    Image(u128),
}

impl Subject {
    /// Returns the subject for the image with this digest.
    #[must_use]
    pub fn image(digest: &Digest) -> Self {
        let half = digest.hex().get(..32).and_then(|half| u128::from_str_radix(half, 16).ok());
        Self::Image(half.unwrap_or_default())
    }

    /// Returns the kind and the id, as targets store them.
    pub(super) fn words(self) -> (&'static str, String) {
        match self {
            Self::Grain(series) => ("grain", series.to_string()),
            Self::Template(template) => ("template", template.to_string()),
            Self::Configuration => ("configuration", "0".to_owned()),
            Self::Image(digest) => ("image", format!("{digest:032x}")),
        }
    }

    /// Parses the result of [`Self::words`].
    pub(super) fn parse(kind: &str, id: &str) -> Option<Self> {
        match kind {
            "grain" => id.parse().ok().map(Self::Grain),
            "template" => id.parse().ok().map(Self::Template),
            "configuration" => Some(Self::Configuration),
            "image" => u128::from_str_radix(id, 16).ok().map(Self::Image),
            _ => None,
        }
    }
}

/// The description of a new backup. The target stores it with the data.
#[derive(Debug, Clone)]
pub struct Label {
    /// What it contains.
    pub subject: Subject,
    /// Name of the grain, the template or the cluster, for people who read the target without SCRAP.
    pub name: Name,
    /// The cluster that makes it.
    pub cluster: ClusterId,
    /// Whether this cluster runs beside the one from which it was recovered. People must not find its backups by the
    /// name of the original.
    pub is_trial: bool,
    /// Its identity. For a snapshot, this is its guid.
    pub id: Guid,
    /// Its time.
    pub time: Timestamp,
}

/// The data of a new backup.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// The snapshot whose guid the label contains. The caller has to remove the views of the dataset afterwards.
    Snapshot {
        /// The dataset.
        id: DatasetId,
        /// Location of the previous backup. restic reads only the files that have changed since.
        previous: Option<&'a str>,
        /// The [`base_key`](super::base_key) of every ZFS target and removable disk. Bookmarks for others are removed.
        bases: &'a [String],
    },
    /// A temporary folder.
    Scratch(&'a Scratch),
}

/// A new backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// Its name on the target.
    pub location: String,
    /// Size of its files.
    pub size: Bytes,
    /// Amount of data that was new to the target.
    pub added: Bytes,
    /// Why it is incomplete.
    pub warning: Option<String>,
}

/// A backup on a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// What it contains.
    pub subject: Subject,
    /// The cluster that has made it.
    pub cluster: ClusterId,
    /// Its identity.
    pub id: Guid,
    /// Its time.
    pub time: Timestamp,
    /// Its name on the target.
    pub location: String,
}
