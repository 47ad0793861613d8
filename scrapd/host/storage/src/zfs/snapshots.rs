//! Creates, holds and prunes snapshots. Never changes a snapshot that SCRAP did not create.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scrap_schema::id::GrainId;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::text::shell_word;
use scrap_schema::time::Timestamp;
use scrap_zfs::ZfsRequest;

use super::dataset::{PoolSnapshot, ZfsDataset};
use super::names::{self, CREATED};
use super::{DatasetLockGuard, Result, ZfsBackend, if_exists, output};
use crate::datasets::{
    self, CLONE_TAG, Cause, Dataset, DatasetError, DatasetId, DatasetRole, Frozen, ORIGIN_TAG,
    check,
};

/// How long a snapshot of several grains waits for grains that are locked.
const GROUP_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the snapshot of a dataset with this name.
fn find_by_name<'a>(found: &'a ZfsDataset, name: &SnapshotName) -> Option<&'a PoolSnapshot> {
    found.all_snapshots().find(|snap| snap.snapshot.name == *name)
}

impl ZfsBackend {
    /// Creates a snapshot of a dataset in any role.
    pub(super) async fn create_snapshot(
        &self,
        found: &ZfsDataset,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Snapshot> {
        self.flush_for(found, name).await?;
        let full = format!("{}@{name}", found.name);
        self.make_snapshots(vec![full.clone()], (CREATED, now.0.to_string())).await?;
        Ok(Snapshot { name: name.clone(), guid: self.guid_of(&full).await?, created: now })
    }

    /// Writes the mapped files to the pool, except for a round. A round needs only what the grain has made durable, and
    /// the flush would count as a new write.
    async fn flush_for(&self, found: &ZfsDataset, name: &SnapshotName) -> Result<()> {
        if name.purpose == Purpose::Round { Ok(()) } else { self.flush(found).await }
    }

    async fn guid_of(&self, full: &str) -> Result<Guid> {
        let out = self.tools.get("guid", full).await?;
        output::parse_value(&format!("zfs get guid {full}"), &out, "a guid").map(Guid)
    }

    /// See `Datasets::snapshot_all`. Creates all snapshots that are possible now with one command. The others return an
    /// error each.
    pub(super) async fn snapshot_all(
        &self,
        snapshots: &[(GrainId, SnapshotName)],
        now: Timestamp,
    ) -> Vec<(GrainId, datasets::Result<Frozen>)> {
        let order: BTreeSet<GrainId> = snapshots.iter().map(|(grain, _)| *grain).collect();
        // Takes the locks in one order, and only those that are free soon, so that long work on one grain delays no
        // other grain. A single grain waits, or its streams could keep it from ever getting a snapshot.
        let mut locks = BTreeMap::new();
        let soon = tokio::time::Instant::now() + GROUP_LOCK_TIMEOUT;
        for grain in order {
            let lock = self.lock(DatasetId::Grain(grain));
            if snapshots.len() == 1 {
                locks.insert(grain, lock.await);
            } else if let Ok(held) = tokio::time::timeout_at(soon, lock).await {
                locks.insert(grain, held);
            }
        }
        // A single snapshot needs no common command.
        if self.capabilities.batches && snapshots.len() > 1 {
            let together = self.snapshot_together(&mut locks, snapshots, now).await;
            if let Err(cause) = together {
                tracing::debug!(%cause, "cannot create the snapshots together; creating them one by one");
            }
        }
        let mut all = Vec::new();
        for (grain, name) in snapshots {
            let result = match locks.get_mut(grain) {
                Some(held) => self.snapshot_and_describe(held, name, now).await,
                None => Err(Cause::Busy("another operation on it is running".to_owned())),
            };
            let failed = DatasetError::of("snapshot", DatasetId::Grain(*grain));
            all.push((*grain, result.map_err(failed)));
        }
        all
    }

    /// See `Datasets::snapshot`. Also returns the dataset.
    pub(super) async fn snapshot_and_describe(
        &self,
        held: &mut DatasetLockGuard,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Frozen> {
        let mut found = held.get_existing(self).await?;
        let snapshot = match find_by_name(&found, name) {
            Some(snap) => snap.snapshot.clone(),
            None => {
                check::role(found.role()?, DatasetRole::Owner)?;
                let snapshot = self.create_snapshot(&found, name, now).await?;
                found.record_snapshot(snapshot.clone());
                snapshot
            }
        };
        let dataset = self.describe_dataset(&found).await?;
        held.cache(found);
        Ok(Frozen { snapshot, dataset })
    }

    /// Creates several snapshots with one command. The caller then handles the grains that are left out here one by
    /// one.
    async fn snapshot_together(
        &self,
        locks: &mut BTreeMap<GrainId, DatasetLockGuard>,
        snapshots: &[(GrainId, SnapshotName)],
        now: Timestamp,
    ) -> Result<()> {
        let mut all = BTreeMap::new();
        for (grain, name) in snapshots {
            let Some(held) = locks.get_mut(grain) else { continue };
            let Some(found) = held.find(self).await? else { continue };
            if found.role()? == DatasetRole::Owner && find_by_name(&found, name).is_none() {
                self.flush_for(&found, name).await?;
                all.entry(*grain).or_insert((format!("{}@{name}", found.name), name, found));
            }
        }
        if all.is_empty() {
            return Ok(());
        }
        let full = all.values().map(|(full, ..)| full.clone()).collect();
        self.make_snapshots(full, (CREATED, now.0.to_string())).await?;
        for (grain, held) in locks {
            let Some((full, name, mut found)) = all.remove(grain) else { continue };
            let guid = self.guid_of(&full).await?;
            found.record_snapshot(Snapshot { name: name.clone(), guid, created: now });
            held.cache(found);
        }
        Ok(())
    }

    /// See `Datasets::hold`.
    pub(super) async fn hold(
        &self,
        held: &mut DatasetLockGuard,
        guid: Guid,
        tag: &str,
    ) -> Result<Dataset> {
        let mut found = held.get_existing(self).await?;
        let snap = found.find_snapshot(guid)?;
        if tag == ORIGIN_TAG || tag.starts_with(CLONE_TAG) {
            return Err(Cause::Held(format!("the tag `{tag}` is reserved")));
        }
        let before = found.holds().get(tag).copied().filter(|before| *before != guid);
        let (hold, bookmarked) =
            tokio::join!(self.hold_own_snapshot(&found, snap), self.bookmark(&found, snap));
        hold?;
        let hold = [(names::hold_property(tag), guid.to_string())];
        self.set(&found.name, &hold).await?;
        let release = async {
            match before {
                Some(before) => self.release_own_snapshot(&found, before, tag).await,
                None => Ok(()),
            }
        };
        let held_now = found.hold_entries().filter(|(other, _)| other != tag).map(|(_, guid)| guid);
        let needed: BTreeSet<Guid> = held_now.chain([guid]).collect();
        let (released, bookmarks) =
            tokio::join!(release, self.destroy_unneeded_bookmarks(&found, &needed));
        released?;
        found.record_properties(&hold);
        found.snaps.bookmarks = bookmarks;
        found.snaps.bookmarks.extend(bookmarked);
        let dataset = self.describe_dataset(&found).await?;
        held.cache(found);
        Ok(dataset)
    }

    /// See `Datasets::release`.
    pub(super) async fn release(&self, id: DatasetId, tag: &str) -> Result<()> {
        let found = self.get_existing(id).await?;
        let Some((_, guid)) = found.hold_entries().find(|(held, _)| held == tag) else {
            return Ok(());
        };
        self.unset(&found.name, &names::hold_property(tag)).await?;
        let needed = found.hold_entries().filter(|(other, _)| other != tag).map(|(_, guid)| guid);
        self.destroy_unneeded_bookmarks(&found, &needed.collect()).await;
        self.release_own_snapshot(&found, guid, tag).await
    }

    /// Creates a bookmark of a held snapshot, if the pool supports that. If an operator destroys the snapshot in spite
    /// of its hold, the next stream can begin at the bookmark. Returns a new bookmark. The hold succeeds even if this
    /// fails.
    async fn bookmark(&self, found: &ZfsDataset, snap: &PoolSnapshot) -> Option<PoolSnapshot> {
        if !self.capabilities.bookmarks || !found.snaps.permanent.contains(snap) {
            return None;
        }
        let mut bookmark = snap.clone();
        bookmark.full = format!("{}#{}", found.name, snap.snapshot.name);
        if found.snaps.bookmarks.iter().any(|known| known.full == bookmark.full) {
            return None;
        }
        match self.bookmark_in_pool(&snap.full, &bookmark.full).await {
            Ok(()) => Some(bookmark),
            Err(cause) => {
                tracing::debug!(%cause, bookmark = bookmark.full, "cannot create a bookmark");
                None
            }
        }
    }

    /// Destroys the bookmarks of snapshots that no tag holds. Returns the others.
    async fn destroy_unneeded_bookmarks(
        &self,
        found: &ZfsDataset,
        needed: &BTreeSet<Guid>,
    ) -> Vec<PoolSnapshot> {
        let mut left = Vec::new();
        for bookmark in &found.snaps.bookmarks {
            if needed.contains(&bookmark.snapshot.guid) {
                left.push(bookmark.clone());
            } else if let Err(cause) = self.destroy_bookmark(&bookmark.full).await {
                tracing::debug!(%cause, bookmark = bookmark.full, "cannot destroy a bookmark");
                left.push(bookmark.clone());
            }
        }
        left
    }

    /// Puts a `zfs hold` on a snapshot. A snapshot of another dataset needs none, because the clone protects it.
    async fn hold_own_snapshot(&self, found: &ZfsDataset, snap: &PoolSnapshot) -> Result<()> {
        if !found.snaps.permanent.contains(snap) {
            return Ok(());
        }
        self.hold_in_pool(&snap.full).await
    }

    /// Releases the `zfs hold` on a snapshot unless another tag holds it. Ignores a missing snapshot.
    async fn release_own_snapshot(&self, found: &ZfsDataset, guid: Guid, tag: &str) -> Result<()> {
        let Ok(snap) = found.find_snapshot(guid) else { return Ok(()) };
        let mut others = found.holds().into_iter();
        if !found.snaps.permanent.contains(snap)
            || others.any(|(other, of)| of == guid && other != tag)
        {
            return Ok(());
        }
        self.release_in_pool(&snap.full).await
    }

    /// Releases SCRAP's `zfs hold` on snapshots that will be destroyed. Returns an error if another hold is left.
    pub(super) async fn release_before_destroy(&self, snaps: &[&PoolSnapshot]) -> Result<()> {
        for snap in snaps.iter().filter(|snap| snap.userrefs > 0) {
            self.release_in_pool(&snap.full).await?;
            if self.tools.get("userrefs", &snap.full).await? != "0" {
                let what = format!(
                    "snapshot {0} has a `zfs hold` that SCRAP did not create: find its tag with `zfs holds {0}`, and run `zfs release TAG {0}`",
                    shell_word(&snap.full)
                );
                return Err(Cause::Held(what));
            }
        }
        Ok(())
    }

    /// See `Datasets::prune`.
    pub(super) async fn prune(
        &self,
        held: &mut DatasetLockGuard,
        guids: &[Guid],
    ) -> Result<Dataset> {
        // Rounds use the cache, because answers wait for them. For other snapshots, the dataset is read before the
        // removal for its holds, and afterwards for its size.
        let are_rounds = |found: &ZfsDataset| {
            guids.iter().all(|it| found.find_snapshot(*it).is_ok_and(|it| it.snapshot.is_round()))
        };
        held.invalidate_unless(are_rounds);
        let mut found = held.get_existing(self).await?;
        let holds = found.all_holds(&self.names, &*self.origins().await?);
        let doomed: Vec<&PoolSnapshot> =
            guids.iter().filter_map(|guid| found.find_snapshot(*guid).ok()).collect();
        for snap in &doomed {
            let guid = snap.snapshot.guid;
            check::prunable(guid, &holds, found.newest_guid())?;
            if !found.snaps.permanent.contains(snap) {
                return Err(Cause::Held(format!(
                    "snapshot {guid} belongs to another dataset: {}",
                    snap.full
                )));
            }
        }
        // The hold of another program keeps only its own snapshot.
        let (mut released, mut kept) = (Vec::new(), Ok(()));
        for snap in doomed {
            match self.release_before_destroy(&[snap]).await {
                Ok(()) => released.push(snap.full.clone()),
                Err(held @ Cause::Held(_)) => kept = Err(held),
                Err(other) => return Err(other),
            }
        }
        self.destroy_snapshots(&found.name, &released).await?;
        kept?;
        if !are_rounds(&found) {
            return self.describe_dataset(&self.get_existing(found.id).await?).await;
        }
        found.snaps.permanent.retain(|snap| !released.contains(&snap.full));
        let dataset = self.describe_dataset(&found).await?;
        held.cache(found);
        Ok(dataset)
    }

    /// Destroys snapshots of one dataset. Ignores missing ones.
    pub(super) async fn destroy_snapshots(&self, dataset: &str, full: &[String]) -> Result<()> {
        let short = |full: &String| full.rsplit('@').next().unwrap_or_default().to_owned();
        let at_once = if self.capabilities.batches { 64 } else { 1 };
        for some in full.chunks(at_once) {
            let names: Vec<String> = some.iter().map(short).collect();
            let target = format!("{dataset}@{}", names.join(","));
            let request = ZfsRequest::Destroy(some.to_vec());
            if_exists(self.request(request, &["destroy", &target]).await)?;
        }
        Ok(())
    }
}
