//! Removes datasets. First gives dependent clones the snapshots that they need. Never removes what SCRAP did not
//! create, except for snapshots of its temporary datasets, which contain no data of their own.

use super::adopt::Adopted;
use super::{Result, ZfsBackend, if_exists, random};
use crate::datasets::{Cause, DatasetId};

/// Maximum number of dependents. SCRAP never creates more.
const DEPENDENTS_MAX: usize = 10_000;

impl ZfsBackend {
    /// See `Datasets::destroy`.
    pub(super) async fn destroy(&self, id: DatasetId) -> Result<()> {
        self.stop_receives(id).await?;
        self.finish_or_discard_incoming(id).await?;
        let Some(found) = self.find(id).await? else {
            self.empty_trash(id).await?;
            super::remove_mountpoint(self.names.mountpoint(id)).await?;
            return self.unmount_views(id).await;
        };
        self.discard_unfinished(&found).await?;
        self.unmount_views_of(&found).await?;
        if matches!(id, DatasetId::Template(_))
            && let Some((clone, _)) = self.dependents(&found.name).await?.first()
        {
            return Err(Cause::Held(format!("{} is a clone of it", self.names.short(clone))));
        }
        if let Some(record) = Adopted::of(&found).filter(|_| matches!(id, DatasetId::Grain(_))) {
            return self.give_back(&found, &record).await;
        }
        self.remove(id).await
    }

    /// Removes what an earlier call could not remove because it was in use.
    async fn empty_trash(&self, id: DatasetId) -> Result<()> {
        let trash_prefix = self.names.trash_of(id);
        let out = self.tools.list_with_children(&self.names.parent("trash")).await?;
        for name in out.lines().filter(|name| name.starts_with(&trash_prefix)) {
            self.remove_named(name).await?;
        }
        Ok(())
    }

    /// Moves a dataset to `trash` with one rename, then destroys it.
    pub(super) async fn remove(&self, id: DatasetId) -> Result<()> {
        let (name, trash) = (self.names.of(id), self.names.trash(id, random()?));
        self.unmount(&name).await?;
        self.rename(&name, &trash).await?;
        super::remove_mountpoint(self.names.mountpoint(id)).await?;
        self.remove_named(&trash).await
    }

    /// Renames a dataset. Meanwhile ZFS unmounts the datasets that depend on it. If one of them cannot be mounted
    /// again, ZFS reports a failure although the rename has succeeded. The retry then fails because the old name is
    /// missing, so this checks the new name.
    pub(super) async fn rename(&self, from: &str, to: &str) -> Result<()> {
        match self.tools.zfs(&["rename", from, to]).await {
            Err(Cause::Missing) => {
                self.tools.zfs(&["list", "-H", "-o", "name", to]).await.map(drop)
            }
            done => done.map(drop),
        }
    }

    /// Destroys a dataset with its snapshots, by its name. Ignores a missing one. Promotes its clones first, so that
    /// they keep the snapshots that they need. If it has snapshots or child datasets that SCRAP did not create, it
    /// stays in `trash`.
    pub(super) async fn remove_named(&self, name: &str) -> Result<()> {
        let Some(snaps) = if_exists(self.snapshots_of(name).await)? else { return Ok(()) };
        self.release_before_destroy(&snaps.permanent.iter().collect::<Vec<_>>()).await?;
        for _ in 0..DEPENDENTS_MAX {
            let dependents = self.dependents(name).await?;
            let Some((clone, _)) = dependents.first() else { break };
            self.tools.zfs(&["promote", clone]).await?;
        }
        self.unmount(name).await?;
        let snaps = self.snapshots_of(name).await?;
        let permanent = snaps.permanent.iter().map(|snap| snap.full.clone());
        let mut doomed: Vec<String> = permanent.chain(snaps.temporary).collect();
        let mut foreign: Vec<String> = snaps.foreign.into_iter().map(|(full, _)| full).collect();
        if !name.starts_with(&self.names.parent("trash/")) {
            // Views and incomplete datasets only contain data of other datasets.
            doomed.append(&mut foreign);
        }
        self.destroy_snapshots(name, &doomed).await?;
        if let Some(snapshot) = foreign.first() {
            return self.keep_removed(name, &format!("its snapshot {snapshot}")).await;
        }
        match self.tools.zfs(&["destroy", name]).await {
            Ok(_) | Err(Cause::Missing) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("has children") => {
                self.keep_with_children(name).await
            }
            Err(cause) => Err(cause),
        }
    }
}
