//! Views for people: temporary clones of snapshots, mounted so that nothing can be written or run. A view of a head is
//! based on a temporary snapshot, so it shows the head as it was at the first request.

use std::path::{Path, PathBuf};

use scrap_schema::snapshot::Guid;

use super::dataset::ZfsDataset;
use super::names::{TEMPORARY, VIEW_OF};
use super::role::{STANDBY_PROPERTIES, pairs};
use super::{Result, ZfsBackend, remove_mountpoint};
use crate::datasets::DatasetId;

/// Suffix of the temporary snapshot for the view of a head.
const HEAD: &str = "view";

impl ZfsBackend {
    /// See `Datasets::view`.
    pub(super) async fn view(&self, id: DatasetId, guid: Option<Guid>) -> Result<PathBuf> {
        let found = self.get_existing(id).await?;
        let guid = match guid {
            None if !found.is_mounted() => found.newest_guid(),
            guid => guid,
        };
        let state_name = guid.map_or("head".to_owned(), |guid| guid.to_string());
        let (name, path) = self.names.view(id, &state_name);
        if !self.tools.exists(&name).await? {
            let full = self.snapshot_for_view(&found, guid).await?;
            self.make_view(id, &full, &name, &path).await?;
        }
        self.mount(&name).await?;
        Ok(path)
    }

    /// Returns the snapshot for a view. Creates a temporary one for a head.
    async fn snapshot_for_view(&self, found: &ZfsDataset, guid: Option<Guid>) -> Result<String> {
        if let Some(guid) = guid {
            return Ok(found.find_snapshot(guid)?.full.clone());
        }
        let full = format!("{}@{TEMPORARY}{HEAD}", found.name);
        self.flush(found).await?;
        self.destroy_snapshots(&found.name, std::slice::from_ref(&full)).await?;
        self.tools.zfs(&["snapshot", &full]).await?;
        Ok(full)
    }

    async fn make_view(&self, id: DatasetId, full: &str, name: &str, path: &Path) -> Result<()> {
        let mut properties = pairs(&STANDBY_PROPERTIES);
        for (property, value) in &mut properties {
            if property == "mountpoint" {
                *value = path.display().to_string();
            }
        }
        properties.push((VIEW_OF.to_owned(), id.to_string()));
        self.create_dataset(&["clone", full], &properties, name).await
    }

    /// See `Datasets::unmount_views`.
    pub(super) async fn unmount_views(&self, id: DatasetId) -> Result<()> {
        match self.find(id).await? {
            Some(found) => self.unmount_views_of(&found).await,
            None => self.destroy_views(id).await,
        }
    }

    /// Like [`Self::unmount_views`], for a dataset that was already read.
    pub(super) async fn unmount_views_of(&self, found: &ZfsDataset) -> Result<()> {
        self.destroy_views(found.id).await?;
        // The view of the head is based on a temporary snapshot.
        let full = format!("{}@{TEMPORARY}{HEAD}", found.name);
        if !found.snaps.temporary.contains(&full) {
            return Ok(());
        }
        self.destroy_snapshots(&found.name, &[full]).await
    }

    async fn destroy_views(&self, id: DatasetId) -> Result<()> {
        let (view_prefix, _) = self.names.view(id, "");
        let origins = self.origins().await?;
        for name in origins.keys().filter(|name| name.starts_with(&view_prefix)) {
            self.destroy_view(name).await?;
        }
        Ok(())
    }

    pub(super) async fn destroy_view(&self, name: &str) -> Result<()> {
        self.remove_named(name).await?;
        let folder = name.rsplit('/').next().unwrap_or_default();
        let path = self.names.mounts().join("views").join(folder);
        remove_mountpoint(path).await
    }
}
