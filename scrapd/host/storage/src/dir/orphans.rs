//! Operations on whole datasets, by rename and hard link: orphans a diverged head, restores orphans and heads, creates
//! clones. Copies only the files of heads. Deletes nothing before its replacement is on stable storage.

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::files::{self, Result, Staging};
use super::folder::{Folder, Meta, StoredRole};
use super::manifest::SnapshotManifest;
use super::{DirBackend, head, ready};
use crate::datasets::{
    Cause, Dataset, DatasetId, DatasetOptions, DatasetRole, OrphanRequest, check,
};

/// The last step to run. Only a test that interrupts the operation uses another one than `Done`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DirOrphanStep {
    /// The newest snapshot contains the head.
    Frozen,
    /// The dataset is among the orphans.
    Moved,
    /// Its metadata has the role Orphan and the base.
    Marked,
    /// The standby that ends at the base exists.
    Rebuilt,
    /// The orphan's head exists only as a snapshot.
    Done,
}

impl DirBackend {
    /// Preserves a diverged head as an orphan. Runs every step that is not done yet, up to `last`.
    pub(super) fn preserve_head(
        &self,
        request: &OrphanRequest,
        last: DirOrphanStep,
    ) -> Result<Option<Dataset>> {
        let id = match self.find_orphan(request)? {
            Some(id) => id,
            None => {
                let id = self.snapshot_and_move(request)?;
                if last == DirOrphanStep::Frozen {
                    return Ok(None);
                }
                files::rename(&self.folder(request.dataset()).path, &self.folder(id).path)?;
                id
            }
        };
        if last == DirOrphanStep::Moved {
            return Ok(None);
        }
        let orphan = self.folder(id);
        let mut meta = orphan.existing_meta()?;
        if meta.role != StoredRole::Orphan {
            meta.role = StoredRole::Orphan;
            meta.base = request.base;
            // The holds are kept until the standby has copied them.
            orphan.save(&meta)?;
        }
        if last == DirOrphanStep::Marked {
            return Ok(None);
        }
        if let Some(base) = meta.base
            && self.folder(request.dataset()).meta()?.is_none()
        {
            self.create_standby(request, &orphan, &meta, base)?;
        }
        if last == DirOrphanStep::Rebuilt {
            return Ok(None);
        }
        if !meta.holds.is_empty() {
            meta.holds.clear();
            orphan.save(&meta)?;
        }
        self.discard(&orphan.head())?;
        ready::discard(self, &orphan)?;
        Ok(Some(meta.describe(id)))
    }

    /// Returns the orphan of this grain whose last snapshot has this name: an earlier call created it.
    fn find_orphan(&self, request: &OrphanRequest) -> Result<Option<DatasetId>> {
        for id in self.ids()?.into_iter().filter(|id| request.is_orphan(*id)) {
            let Some(meta) = self.folder(id).meta()? else { continue };
            if meta.line.last().is_some_and(|row| row.snapshot.name == request.name) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    fn snapshot_and_move(&self, request: &OrphanRequest) -> Result<DatasetId> {
        let folder = self.folder(request.dataset());
        let mut meta = folder.existing_meta()?;
        if let Some(base) = request.base {
            meta.snapshot_record(base)?;
        }
        let id = DatasetId::Orphan(request.grain, meta.epoch);
        if self.folder(id).path.exists() {
            return Err(Cause::Exists);
        }
        if meta.line.last().is_some_and(|row| row.snapshot.name == request.name) {
            // An earlier call created this snapshot. Writes since then would be lost with the head.
            let written = self.written(request.dataset())?.bytes.0 > 0;
            return if written { Err(Cause::changed_since(meta.newest())) } else { Ok(id) };
        }
        match (meta.role, meta.line.last().cloned()) {
            (StoredRole::Owner, _) => {
                head::create_snapshot(&folder, &mut meta, &request.name, request.now)?;
            }
            (StoredRole::Standby | StoredRole::Orphan | StoredRole::Template, Some(row)) => {
                let mut manifest: SnapshotManifest = folder.manifest(&row)?;
                manifest.snapshot.guid = Guid(files::random()?);
                manifest.snapshot.name = request.name.clone();
                manifest.snapshot.created = request.now;
                // The prepared files of the copy are removed with the last step.
                meta.head = Bytes(0);
                head::add_snapshot(&folder, &mut meta, &manifest)?;
            }
            (StoredRole::Standby | StoredRole::Orphan | StoredRole::Template, None) => {
                files::make_dir(&folder.head(), 0o755)?;
                head::create_snapshot(&folder, &mut meta, &request.name, request.now)?;
            }
        }
        Ok(id)
    }

    /// Creates the standby that ends at the base from the orphan's packs.
    fn create_standby(
        &self,
        request: &OrphanRequest,
        orphan: &Folder,
        of: &Meta,
        base: Guid,
    ) -> Result<()> {
        let end = of.line.iter().position(|row| row.snapshot.guid == base);
        let end = end.ok_or(Cause::NoSnapshot(base))?;
        let (_staging, new) = self.stage("aside")?;
        let mut meta = Meta { role: StoredRole::Standby, base: None, ..of.clone() };
        meta.line.truncate(end + 1);
        let remaining: Vec<Guid> = meta.line.iter().map(|row| row.snapshot.guid).collect();
        meta.holds.retain(|_, guid| remaining.contains(guid));
        new.link_from(orphan, &meta.line)?;
        // Removes the packs that only the orphan needs.
        new.collect_garbage(&mut meta)?;
        meta.head = Bytes(0);
        new.save(&meta)?;
        files::rename(&new.path, &self.folder(request.dataset()).path)
    }
}

/// The last step to run. Only a test that interrupts the operation uses another one than `Done`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DirRestoreStep {
    /// The standby in the grain's place was removed.
    Cleared,
    /// The orphan's metadata has the role Standby, but it is still among the orphans.
    Marked,
    /// The orphan is in the grain's place.
    Done,
}

/// Moves an orphan with all its snapshots to the place of its grain. It keeps the packs that it shared with the dataset
/// there, because they are hard links.
pub(super) fn restore_orphan(
    inner: &DirBackend,
    grain: GrainId,
    epoch: Epoch,
    last: DirRestoreStep,
) -> Result<Option<Dataset>> {
    let (id, orphan_id) = (DatasetId::Grain(grain), DatasetId::Orphan(grain, epoch));
    let (folder, orphan) = (inner.folder(id), inner.folder(orphan_id));
    let mut meta = orphan.existing_meta()?;
    if let Some(current) = folder.meta()? {
        check::role(current.role_of(id), DatasetRole::Standby)?;
        let mut guids = current.line.iter().map(|row| row.snapshot.guid);
        if guids.any(|guid| meta.snapshot_record(guid).is_err()) {
            return Err(Cause::Diverged { newest: current.newest(), from: meta.newest() });
        }
        inner.remove_views(id)?;
        inner.discard(&folder.path)?;
    }
    if last == DirRestoreStep::Cleared {
        return Ok(None);
    }
    inner.remove_views(orphan_id)?;
    // The newest snapshot contains its head. A head folder is only left after a crash.
    inner.discard(&orphan.head())?;
    meta.role = StoredRole::Standby;
    meta.epoch = epoch;
    meta.base = None;
    meta.head = Bytes(0);
    orphan.save(&meta)?;
    if last == DirRestoreStep::Marked {
        return Ok(None);
    }
    files::rename(&orphan.path, &folder.path)?;
    Ok(Some(meta.describe(id)))
}

/// Creates a new Owner from one snapshot of another dataset. The caller renames it to its place.
pub(super) fn stage_clone(
    inner: &DirBackend,
    from: DatasetId,
    guid: Guid,
    epoch: Epoch,
    options: DatasetOptions,
) -> Result<Staging> {
    let source = inner.folder(from);
    let row = source.existing_meta()?.snapshot_record(guid)?.clone();
    let (staging, new) = inner.stage("clone")?;
    new.restrict(options)?;
    new.link_from(&source, std::slice::from_ref(&row))?;
    let mut meta = Meta::new(StoredRole::Owner, epoch, options);
    meta.set_origin(row.clone());
    new.collect_garbage(&mut meta)?;
    let index = head::create_head(&new, &row, &new.head())?;
    index.save(&new.index_path(), guid)?;
    meta.head = Bytes(new.manifest(&row)?.size());
    new.save(&meta)?;
    Ok(staging)
}

/// Makes a head equal to a snapshot. The old head is deleted with the staging folder.
pub(super) fn restore(inner: &DirBackend, id: DatasetId, guid: Guid) -> Result<()> {
    let folder = inner.folder(id);
    let meta = folder.existing_meta()?;
    check::role(meta.role_of(id), DatasetRole::Owner)?;
    let row = meta.snapshot_record(guid)?;
    let staging = Staging::new(&inner.tmp(), "restore")?;
    let new = staging.path().join("head");
    head::create_head(&folder, row, &new)?;
    files::exchange(&new, &folder.head())
}
