//! Parameters of `Datasets::orphan_head`, for backends that preserve a head in several steps.

use scrap_schema::id::GrainId;
use scrap_schema::snapshot::{Guid, SnapshotName};
use scrap_schema::time::Timestamp;

use super::DatasetId;

/// A request to preserve a diverged head as an orphan.
#[derive(Debug, Clone)]
pub(crate) struct OrphanRequest {
    pub(crate) grain: GrainId,
    /// The newest snapshot that the grain keeps, if there is one.
    pub(crate) base: Option<Guid>,
    /// Name of the last snapshot of the orphan. It identifies the request after an interruption.
    pub(crate) name: SnapshotName,
    pub(crate) now: Timestamp,
}

impl OrphanRequest {
    /// Returns the dataset with the head.
    pub(crate) fn dataset(&self) -> DatasetId {
        DatasetId::Grain(self.grain)
    }

    /// Returns whether a dataset is an orphan of the grain.
    pub(crate) fn is_orphan(&self, id: DatasetId) -> bool {
        matches!(id, DatasetId::Orphan(grain, _) if grain == self.grain)
    }
}
