//! Preserves a diverged head as an orphan without copying data: takes a snapshot, renames the dataset, clones its base
//! to the old place, and gives the clone the common snapshots. Each step reads from the pool whether it is done
//! already.

use scrap_schema::snapshot::Guid;

use super::dataset::ZfsDataset;
use super::names::{self, BASE, RESERVED};
use super::role::{STANDBY_PROPERTIES, pairs, role_properties, role_text};
use super::{Result, ZfsBackend};
use crate::datasets::{Cause, Dataset, DatasetId, DatasetRole, OrphanRequest};

/// The last step to run. Only a test that interrupts the operation uses another one than `Done`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ZfsOrphanStep {
    /// The head is unmounted.
    Closed,
    /// The newest snapshot contains the head.
    Frozen,
    /// The dataset is among the orphans.
    Moved,
    /// Its properties state the role Orphan.
    Marked,
    /// A clone of the base is in the grain's place.
    Cloned,
    /// The clone owns the common snapshots.
    Promoted,
    /// The orphan has no holds any more.
    Done,
}

impl ZfsBackend {
    /// Preserves a diverged head as an orphan. Runs every step that is not done yet, up to `last`.
    pub(super) async fn preserve_head(
        &self,
        request: &OrphanRequest,
        last: ZfsOrphanStep,
    ) -> Result<Option<Dataset>> {
        // The orphan is listed from its rename on. Its lock blocks readers until the promotion has moved its snapshots.
        let (id, _readers) = match self.find_orphan(request).await? {
            Some(id) => (id, self.lock(id).await),
            None => {
                let Some(id) = self.close_and_snapshot(request, last).await? else {
                    return Ok(None);
                };
                let (from, to) = (self.names.of(request.dataset()), self.names.of(id));
                let readers = self.lock(id).await;
                self.rename(&from, &to).await?;
                (id, readers)
            }
        };
        if last == ZfsOrphanStep::Moved {
            return Ok(None);
        }
        let orphan = self.get_existing(id).await?;
        self.unmount_readonly(&orphan).await?;
        self.set(&orphan.name, &role_properties(DatasetRole::Orphan, orphan.epoch())).await?;
        // A read-only dataset does not grow, so the clone gets its reservation. If both had it, there might be no space
        // for the clone.
        if let Some(reserved) = orphan.value("reservation").filter(|bytes| *bytes != "0") {
            let wish = (RESERVED.to_owned(), reserved.to_owned());
            self.set(&orphan.name, &[wish]).await?;
            self.set(&orphan.name, &pairs(&[("reservation", "none")])).await?;
        }
        let orphan = self.get_existing(id).await?;
        if last == ZfsOrphanStep::Marked {
            return Ok(None);
        }
        let base = orphan.value(BASE).and_then(|text| text.parse::<Guid>().ok());
        if let Some(base) = base {
            if self.find(request.dataset()).await?.is_none() {
                self.create_standby(request, &orphan, base).await?;
            }
            if last == ZfsOrphanStep::Cloned {
                return Ok(None);
            }
            self.promote_over_orphan(request.dataset()).await?;
        }
        if last == ZfsOrphanStep::Cloned || last == ZfsOrphanStep::Promoted {
            return Ok(None);
        }
        self.release_orphan_holds(id).await?;
        let origins = self.origins().await?;
        self.get_existing(id).await?.describe(&self.names, &origins).map(Some)
    }

    /// Returns the orphan of this grain whose last snapshot has this name: an earlier call created it.
    async fn find_orphan(&self, request: &OrphanRequest) -> Result<Option<DatasetId>> {
        let out = self.tools.list_with_children(&self.names.parent("orphans")).await?;
        for id in out.lines().filter_map(|name| self.names.parse(name)) {
            if !request.is_orphan(id) {
                continue;
            }
            let snaps = self.snapshots_of(&self.names.of(id)).await?;
            if snaps.permanent.last().is_some_and(|snap| snap.snapshot.name == request.name) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    async fn close_and_snapshot(
        &self,
        request: &OrphanRequest,
        last: ZfsOrphanStep,
    ) -> Result<Option<DatasetId>> {
        self.stop_receives(request.dataset()).await?;
        let found = self.get_existing(request.dataset()).await?;
        let role = found.role()?;
        if let Some(base) = request.base {
            found.find_snapshot(base)?;
        }
        let id = DatasetId::Orphan(request.grain, found.epoch());
        if self.find(id).await?.is_some() {
            return Err(Cause::Exists);
        }
        self.discard_unfinished(&found).await?;
        self.finish_or_discard_incoming(request.dataset()).await?;
        self.unmount_views_of(&found).await?;
        let begun = found.newest().is_some_and(|snap| snap.snapshot.name == request.name);
        if begun && role == DatasetRole::Owner && self.increment_bound(&found).await? > 0 {
            // An earlier call created this snapshot. Writes since then would be lost with the head.
            return Err(Cause::changed_since(found.newest_guid()));
        }
        self.flush(&found).await?;
        self.unmount(&found.name).await?;
        if last == ZfsOrphanStep::Closed {
            return Ok(None);
        }
        if !begun {
            let unmounted = self.get_existing(request.dataset()).await?;
            self.create_snapshot(&unmounted, &request.name, request.now).await?;
        }
        let base = request.base.map_or("none".to_owned(), |base| base.to_string());
        self.set(&found.name, &[(BASE.to_owned(), base)]).await?;
        Ok((last != ZfsOrphanStep::Frozen).then_some(id))
    }

    /// Creates the standby that ends at the base, as a clone of the base.
    async fn create_standby(
        &self,
        request: &OrphanRequest,
        orphan: &ZfsDataset,
        base: Guid,
    ) -> Result<()> {
        let end = orphan.find_snapshot(base)?;
        let mut shared: Vec<Guid> = orphan.all_snapshots().map(|snap| snap.snapshot.guid).collect();
        shared.truncate(shared.iter().position(|guid| *guid == base).map_or(0, |at| at + 1));
        let mut properties = pairs(&STANDBY_PROPERTIES);
        properties.extend(self.preserved_properties(orphan, |guid| shared.contains(&guid)));
        if let Some(reserved) = orphan.value(RESERVED) {
            properties.extend(pairs(&[("reservation", reserved)]));
        }
        properties.extend(role_properties(DatasetRole::Standby, orphan.epoch()));
        // An earlier call may have been interrupted while it created the clone.
        self.finish_or_discard_incoming(request.dataset()).await?;
        match self.create_in_place(&["clone", &end.full], &properties, request.dataset()).await {
            Err(Cause::NoSpace) if orphan.value(RESERVED).is_some() => {
                // The orphan uses space that was reserved. A standby without a reservation is better than none.
                tracing::warn!(dataset = %request.dataset(), "not enough space for its reservation; continuing without it");
                properties.retain(|(property, _)| property != "reservation");
                self.create_in_place(&["clone", &end.full], &properties, request.dataset()).await
            }
            made => made,
        }
    }

    /// Releases the holds of the orphan, because the standby has their tags. Orphans are never pruned, so their
    /// snapshots need no holds.
    async fn release_orphan_holds(&self, id: DatasetId) -> Result<()> {
        let orphan = self.get_existing(id).await?;
        for snap in orphan.snaps.permanent.iter().filter(|snap| snap.userrefs > 0) {
            self.release_in_pool(&snap.full).await?;
        }
        for tag in orphan.properties.keys().filter_map(|name| names::hold_tag(name)) {
            self.unset(&orphan.name, &names::hold_property(&tag)).await?;
        }
        Ok(())
    }

    /// Returns true if a snapshot, given by its full name, belongs to an orphan.
    pub(super) fn is_orphan_snapshot(&self, full: &str) -> bool {
        full.starts_with(&self.names.parent("orphans/"))
    }

    /// Promotes a grain's dataset that is a clone of its own orphan, so that it owns the common snapshots.
    pub(super) async fn promote_over_orphan(&self, id: DatasetId) -> Result<()> {
        let Some(found) = self.find(id).await? else { return Ok(()) };
        if found.clone_of().is_some_and(|of| self.is_orphan_snapshot(of)) {
            tracing::debug!(dataset = %id, role = role_text(DatasetRole::Standby), "promoting the clone of its orphan");
            self.take_over_children(&found).await?;
            self.tools.zfs(&["promote", &found.name]).await?;
        }
        Ok(())
    }
}
