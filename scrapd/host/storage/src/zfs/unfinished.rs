//! Finds and removes the incomplete data of interrupted receives.

use super::dataset::{TOKEN, ZfsDataset};
use super::receive::READY;
use super::{Result, ZfsBackend, if_exists};
use crate::datasets::{Cause, DatasetId};

impl ZfsBackend {
    /// See `Datasets::resume_token`.
    pub(super) async fn resume_token(&self, id: DatasetId) -> Result<Option<String>> {
        match self.read_resume_token(&self.names.of(id)).await? {
            Some(token) => Ok(Some(token)),
            None => self.read_resume_token(&self.names.incoming(id)).await,
        }
    }

    pub(super) async fn read_resume_token(&self, name: &str) -> Result<Option<String>> {
        if !self.capabilities.resume {
            return Ok(None);
        }
        self.read_property(TOKEN, name).await
    }

    /// Discards an interrupted receive into a dataset.
    pub(super) async fn discard_unfinished(&self, found: &ZfsDataset) -> Result<()> {
        if !found.is_unfinished() {
            return Ok(());
        }
        match self.tools.zfs(&["receive", "-A", &found.name]).await {
            // The receive may have ended since the dataset was read.
            Err(_) if self.read_resume_token(&found.name).await?.is_none() => Ok(()),
            thrown_away => thrown_away.map(|_| ()),
        }
    }

    /// Removes the dataset in `incoming` that was created for this id, so that a new operation can begin. If the dataset
    /// was complete and only had to be moved to its place, this is done instead.
    ///
    /// # Errors
    /// [`Cause::Busy`] after an interrupted operation was completed in this way. The caller can try again.
    pub(super) async fn finish_or_discard_incoming(&self, id: DatasetId) -> Result<()> {
        let name = self.names.incoming(id);
        if !self.dataset_exists(&name).await? {
            return Ok(());
        }
        if self.read_resume_token(&name).await?.is_some() {
            self.tools.zfs(&["receive", "-A", &name]).await?;
        }
        if self.is_ready(&name).await? && self.find(id).await?.is_none() {
            // It was about to replace the old dataset and contains its data.
            self.move_into_place(id).await?;
            return Err(Cause::Busy(
                "an interrupted operation had to be completed first".to_owned(),
            ));
        }
        self.remove_named(&name).await
    }

    /// Returns true if a dataset is complete and only has to be moved to its place.
    pub(super) async fn is_ready(&self, name: &str) -> Result<bool> {
        Ok(self.read_property(READY, name).await?.as_deref() == Some("yes"))
    }

    /// Returns a property of a dataset; `None`: the property has no value, or the dataset does not exist.
    async fn read_property(&self, property: &str, name: &str) -> Result<Option<String>> {
        let value = if_exists(self.tools.get(property, name).await)?;
        // `zfs get` prints `-` for a property without a value.
        Ok(value.filter(|value| !matches!(value.as_str(), "" | "-")))
    }
}
