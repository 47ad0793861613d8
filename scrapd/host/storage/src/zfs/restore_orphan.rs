//! Restores an orphan as the dataset of its grain: removes the standby there, gives the orphan all snapshots of its
//! line, and renames it. Each step reads from the pool whether it is done already.

use std::collections::BTreeSet;

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;

use super::dataset::ZfsDataset;
use super::names::{BASE, RESERVED};
use super::role::role_properties;
use super::{Result, ZfsBackend};
use crate::datasets::{Cause, Dataset, DatasetId, DatasetRole, check};

/// The last step to run. Only a test that interrupts the operation uses another one than `Done`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ZfsRestoreStep {
    /// The standby in the grain's place was removed.
    Cleared,
    /// The orphan owns every snapshot of its line.
    Whole,
    /// The dataset is in the grain's place.
    Moved,
    /// Its properties state the role Standby.
    Done,
}

/// Maximum length of a chain of clones. SCRAP creates no longer ones.
const CHAIN_MAX: usize = 64;

impl ZfsBackend {
    /// See `Datasets::restore_orphan`. Runs every step that is not done yet, up to `last`.
    pub(super) async fn restore_orphan(
        &self,
        grain: GrainId,
        epoch: Epoch,
        last: ZfsRestoreStep,
    ) -> Result<Option<Dataset>> {
        let (id, orphan_id) = (DatasetId::Grain(grain), DatasetId::Orphan(grain, epoch));
        let orphan = self.get_existing(orphan_id).await?;
        self.stop_receives(id).await?;
        if let Some(standby) = self.find(id).await? {
            self.remove_standby(&standby, &orphan).await?;
        }
        self.finish_or_discard_incoming(id).await?;
        if last == ZfsRestoreStep::Cleared {
            return Ok(None);
        }
        self.unmount_views_of(&self.get_existing(orphan_id).await?).await?;
        self.promote_until_independent(orphan_id).await?;
        if last == ZfsRestoreStep::Whole {
            return Ok(None);
        }
        let (from, to) = (self.names.of(orphan_id), self.names.of(id));
        self.rename(&from, &to).await?;
        if last == ZfsRestoreStep::Moved {
            return Ok(None);
        }
        self.set(&to, &role_properties(DatasetRole::Standby, epoch)).await?;
        self.unset(&to, BASE).await?;
        if let Some(reserved) = orphan.value(RESERVED) {
            let wish = ("reservation".to_owned(), reserved.to_owned());
            match self.set(&to, &[wish]).await {
                // A dataset without a reservation is better than none.
                Err(Cause::NoSpace) => {
                    tracing::warn!(
                        dataset = to,
                        "not enough space for its reservation; continuing without it"
                    );
                }
                set => set?,
            }
            self.unset(&to, RESERVED).await?;
        }
        let back = self.get_existing(id).await?;
        self.describe_dataset(&back).await.map(Some)
    }

    /// Removes the dataset in the grain's place if the orphan has all its snapshots.
    async fn remove_standby(&self, standby: &ZfsDataset, orphan: &ZfsDataset) -> Result<()> {
        check::role(standby.role()?, DatasetRole::Standby)?;
        let guids: BTreeSet<Guid> = orphan.all_snapshots().map(|snap| snap.snapshot.guid).collect();
        if standby.all_snapshots().any(|snap| !guids.contains(&snap.snapshot.guid)) {
            return Err(Cause::Diverged {
                newest: standby.newest_guid(),
                from: orphan.newest_guid(),
            });
        }
        self.discard_unfinished(standby).await?;
        self.unmount_views_of(standby).await?;
        // Datasets that share its snapshots get them first.
        self.remove(standby.id).await
    }

    /// Gives a dataset the snapshots of its line that belong to other datasets of its grain. Snapshots of a template
    /// stay there.
    async fn promote_until_independent(&self, id: DatasetId) -> Result<()> {
        for _ in 0..CHAIN_MAX {
            let found = self.get_existing(id).await?;
            match found.clone_of() {
                Some(of) if !self.is_template_snapshot(of) => {
                    self.tools.zfs(&["promote", &found.name]).await?;
                }
                Some(_) | None => break,
            }
        }
        Ok(())
    }
}
