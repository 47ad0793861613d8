//! Templates: created as an empty mounted dataset, and sealed into one snapshot.

use std::path::PathBuf;

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::time::Timestamp;

use super::role::{option_properties, role_properties};
use super::{Result, ZfsBackend};
use crate::datasets::{Cause, DatasetId, DatasetOptions, DatasetRole, template_name};

impl ZfsBackend {
    /// See `Datasets::begin_template`.
    pub(super) async fn begin_template(&self, id: DatasetId) -> Result<PathBuf> {
        self.stop_receives(id).await?;
        self.finish_or_discard_incoming(id).await?;
        if let Some(found) = self.find(id).await? {
            if found.newest().is_some() {
                return Err(Cause::Exists);
            }
            self.remove(id).await?;
        }
        let mut properties = self.writable_properties(id, "on");
        properties.extend(option_properties(DatasetOptions::default())?);
        properties.extend(role_properties(DatasetRole::Template, Epoch(0)));
        self.create_in_place(&["create"], &properties, id).await?;
        self.mount(&self.names.of(id)).await?;
        Ok(self.names.mountpoint(id))
    }

    /// See `Datasets::seal_template`.
    pub(super) async fn seal_template(&self, id: DatasetId, now: Timestamp) -> Result<Snapshot> {
        let found = self.get_existing(id).await?;
        let sealed = found.newest().map(|snap| snap.snapshot.clone());
        let snapshot = match sealed {
            Some(snapshot) => snapshot,
            None => self.create_snapshot(&found, &template_name(), now).await?,
        };
        self.unmount_readonly(&found).await?;
        Ok(snapshot)
    }
}
