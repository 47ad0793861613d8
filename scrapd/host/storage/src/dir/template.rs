//! Templates: created with an empty head, sealed into one snapshot, and found by its guid. This module does not unpack
//! archives.

use std::path::PathBuf;

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;

use super::files::Result;
use super::folder::{Folder, SnapshotRecord, StoredRole};
use super::{DirBackend, head};
use crate::datasets::{Cause, DatasetId, DatasetOptions, template_name};

impl DirBackend {
    /// See `Datasets::begin_template`.
    pub(super) fn begin_template(&self, id: DatasetId) -> Result<PathBuf> {
        let folder = self.folder(id);
        if folder.meta()?.is_some_and(|meta| meta.newest().is_some()) {
            return Err(Cause::Exists);
        }
        self.discard(&folder.path)?;
        self.create(id, StoredRole::Template, Epoch(0), DatasetOptions::default())?;
        Ok(folder.head())
    }

    /// See `Datasets::seal_template`.
    pub(super) fn seal_template(&self, id: DatasetId, now: Timestamp) -> Result<Snapshot> {
        let folder = self.folder(id);
        let mut meta = folder.existing_meta()?;
        let sealed = meta.line.last().map(|row| row.snapshot.clone());
        let snapshot = match sealed {
            Some(snapshot) => snapshot,
            None => head::create_snapshot(&folder, &mut meta, &template_name(), now)?,
        };
        self.discard(&folder.head())?;
        Ok(snapshot)
    }

    /// Returns the sealed template whose snapshot has this guid, if there is one.
    pub(super) fn template(&self, guid: Guid) -> Result<Option<(Folder, SnapshotRecord)>> {
        for id in self.ids()?.into_iter().filter(|id| matches!(id, DatasetId::Template(_))) {
            let folder = self.folder(id);
            let Some(meta) = folder.meta()? else { continue };
            if let Ok(row) = meta.snapshot_record(guid) {
                return Ok(Some((folder, row.clone())));
            }
        }
        Ok(None)
    }
}
