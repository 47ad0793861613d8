//! State of the in-memory pool, and the operations that change it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::node::ChildDatasets;
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::stream;
use crate::datasets::{
    Cause, Dataset, DatasetId, DatasetOptions, DatasetRole, ORIGIN_TAG, Space, Written, check,
};

/// File contents by path. Head and snapshots share them until one of them changes.
pub(super) type MemTree = BTreeMap<String, Arc<Vec<u8>>>;

#[derive(Debug)]
pub(super) struct MemPool {
    pub(super) seed: u64,
    pub(super) guids: u64,
    pub(super) space: Space,
    pub(super) stored: BTreeMap<DatasetId, StoredDataset>,
    pub(super) views: BTreeMap<PathBuf, (DatasetId, MemTree)>,
    /// Datasets that an administrator has created below those of grains.
    pub(super) children: BTreeMap<GrainId, ChildDatasets>,
}

#[derive(Debug, Clone)]
pub(super) struct StoredDataset {
    pub(super) role: DatasetRole,
    pub(super) epoch: Epoch,
    pub(super) options: DatasetOptions,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) holds: BTreeMap<String, Guid>,
    pub(super) base: Option<Guid>,
    /// `None` if the dataset is not writable here.
    pub(super) head: Option<MemTree>,
    pub(super) line: Vec<(Snapshot, MemTree)>,
}

impl StoredDataset {
    pub(super) fn new(role: DatasetRole, epoch: Epoch, options: DatasetOptions) -> Self {
        let head = matches!(role, DatasetRole::Owner | DatasetRole::Template).then(MemTree::new);
        let (properties, holds) = (BTreeMap::new(), BTreeMap::new());
        Self { role, epoch, options, properties, holds, base: None, head, line: Vec::new() }
    }

    /// Makes the snapshot of another dataset the first one of this new dataset.
    pub(super) fn set_origin(&mut self, origin: Option<(Snapshot, MemTree)>) {
        let Some((snapshot, tree)) = origin else { return };
        self.holds.insert(ORIGIN_TAG.to_owned(), snapshot.guid);
        if self.head.is_some() {
            self.head = Some(tree.clone());
        }
        self.line.push((snapshot, tree));
    }

    pub(super) fn newest(&self) -> Option<Guid> {
        self.line.last().map(|(snapshot, _)| snapshot.guid)
    }

    pub(super) fn newest_tree(&self) -> MemTree {
        self.line.last().map(|(_, tree)| tree.clone()).unwrap_or_default()
    }

    /// Returns the head, or the newest snapshot of a dataset without one.
    pub(super) fn current_tree(&self) -> MemTree {
        self.head.clone().unwrap_or_else(|| self.newest_tree())
    }

    pub(super) fn position(&self, guid: Guid) -> Result<usize, Cause> {
        let found = self.line.iter().position(|(snapshot, _)| snapshot.guid == guid);
        found.ok_or(Cause::NoSnapshot(guid))
    }

    pub(super) fn tree(&self, guid: Guid) -> Result<&MemTree, Cause> {
        let found = self.line.iter().find(|(snapshot, _)| snapshot.guid == guid);
        found.map(|(_, tree)| tree).ok_or(Cause::NoSnapshot(guid))
    }

    pub(super) fn written(&self) -> Written {
        let newest = self.newest_tree();
        let head = self.head.as_ref().unwrap_or(&newest);
        Written { bytes: Bytes(stream::stream_bound(&newest, head)), head: Bytes(size(head)) }
    }

    pub(super) fn describe(&self, id: DatasetId) -> Dataset {
        let trees = self.line.iter().map(|(_, tree)| tree).chain(self.head.as_ref());
        Dataset {
            id,
            role: self.role,
            epoch: self.epoch,
            snapshots: self.line.iter().map(|(snapshot, _)| snapshot.clone()).collect(),
            bookmarks: Vec::new(),
            properties: self.properties.clone(),
            used: Bytes(used(trees)),
            live: self.written().head,
            quota: self.options.quota,
            base: self.base,
            holds: self.holds.clone(),
        }
    }
}

pub(super) fn size(tree: &MemTree) -> u64 {
    tree.values().map(|contents| contents.len() as u64).sum()
}

/// Returns the total size of the trees. Contents that several trees share count once.
fn used<'a>(trees: impl Iterator<Item = &'a MemTree>) -> u64 {
    let shared: BTreeMap<_, _> = trees
        .flat_map(MemTree::values)
        .map(|contents| (Arc::as_ptr(contents), contents.len() as u64))
        .collect();
    shared.values().sum()
}

impl MemPool {
    pub(super) fn guid(&mut self) -> Guid {
        self.guids += 1;
        // splitmix64: spreads the counter over all 64 bits, so that the guids of two seeds do not collide.
        let mut z = self.seed.wrapping_add(self.guids.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Guid(z ^ (z >> 31))
    }

    pub(super) fn find(&mut self, id: DatasetId) -> Result<&mut StoredDataset, Cause> {
        self.stored.get_mut(&id).ok_or(Cause::Missing)
    }

    /// Returns the snapshot of the sealed template with this guid.
    pub(super) fn template(&self, guid: Guid) -> Option<&(Snapshot, MemTree)> {
        let templates = self.stored.iter().filter(|(id, _)| matches!(id, DatasetId::Template(_)));
        let mut sealed = templates.filter_map(|(_, stored)| stored.line.last());
        sealed.find(|(snapshot, _)| snapshot.guid == guid)
    }

    pub(super) fn space(&self) -> Space {
        let used = self.stored.iter().map(|(id, stored)| stored.describe(*id).used.0).sum();
        let free = self.space.free.0.saturating_sub(used);
        Space { total: self.space.total, free: Bytes(free) }
    }

    pub(super) fn snapshot(
        &mut self,
        id: DatasetId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Snapshot, Cause> {
        let guid = self.guid();
        let stored = self.find(id)?;
        if let Some((existing, _)) = stored.line.iter().find(|(snapshot, _)| snapshot.name == *name)
        {
            return Ok(existing.clone());
        }
        let tree = stored.current_tree();
        let snapshot = Snapshot { name: name.clone(), guid, created: now };
        stored.line.push((snapshot.clone(), tree));
        Ok(snapshot)
    }
}

/// Changes the role of a dataset; see `Datasets::set_role`.
pub(super) fn change_role(
    stored: &mut StoredDataset,
    role: DatasetRole,
    epoch: Epoch,
) -> Result<(), Cause> {
    match role {
        DatasetRole::Owner => stored.head = Some(stored.current_tree()),
        DatasetRole::Standby => {
            if stored.written().bytes.0 > 0 {
                return Err(Cause::changed_since(stored.newest()));
            }
            stored.head = None;
        }
        DatasetRole::Orphan | DatasetRole::Template => {
            return Err(Cause::WrongRole { is: stored.role });
        }
    }
    stored.role = role;
    stored.epoch = epoch;
    Ok(())
}

/// Returns the orphan of this grain whose last snapshot has this name: an earlier call created it.
fn find_orphan(state: &MemPool, grain: GrainId, name: &SnapshotName) -> Option<DatasetId> {
    let orphans = state.stored.iter().filter(|(id, stored)| {
        matches!(id, DatasetId::Orphan(of, _) if *of == grain)
            && stored.line.last().is_some_and(|(snapshot, _)| snapshot.name == *name)
    });
    orphans.map(|(id, _)| *id).next()
}

pub(super) fn create_orphan(
    state: &mut MemPool,
    grain: GrainId,
    base: Option<Guid>,
    name: &SnapshotName,
    now: Timestamp,
) -> Result<Dataset, Cause> {
    if let Some(done) = find_orphan(state, grain, name) {
        return Ok(state.find(done)?.describe(done));
    }
    let id = DatasetId::Grain(grain);
    let stored = state.find(id)?;
    let keep = base.map(|base| stored.position(base)).transpose()?;
    let orphan_id = DatasetId::Orphan(grain, stored.epoch);
    if state.stored.contains_key(&orphan_id) {
        return Err(Cause::Exists);
    }
    state.snapshot(id, name, now)?;
    let mut orphan = state.stored.remove(&id).ok_or(Cause::Missing)?;
    if let Some(keep) = keep {
        let mut standby = orphan.clone();
        standby.line.truncate(keep + 1);
        standby.head = None;
        standby.role = DatasetRole::Standby;
        let remaining: Vec<Guid> = standby.line.iter().map(|(snapshot, _)| snapshot.guid).collect();
        standby.holds.retain(|_, guid| remaining.contains(guid));
        state.stored.insert(id, standby);
    }
    orphan.role = DatasetRole::Orphan;
    orphan.head = None;
    orphan.base = base;
    orphan.holds.clear();
    let described = orphan.describe(orphan_id);
    state.stored.insert(orphan_id, orphan);
    Ok(described)
}

/// See `Datasets::restore_orphan`.
pub(super) fn restore_orphan(
    state: &mut MemPool,
    grain: GrainId,
    epoch: Epoch,
) -> Result<Dataset, Cause> {
    let (id, orphan_id) = (DatasetId::Grain(grain), DatasetId::Orphan(grain, epoch));
    let line: Vec<Guid> =
        state.find(orphan_id)?.line.iter().map(|(snapshot, _)| snapshot.guid).collect();
    if let Some(current) = state.stored.get(&id) {
        check::role(current.role, DatasetRole::Standby)?;
        if current.line.iter().any(|(snapshot, _)| !line.contains(&snapshot.guid)) {
            return Err(Cause::Diverged { newest: current.newest(), from: line.last().copied() });
        }
    }
    let mut orphan = state.stored.remove(&orphan_id).ok_or(Cause::Missing)?;
    state.views.retain(|_, (of, _)| *of != orphan_id && *of != id);
    orphan.role = DatasetRole::Standby;
    orphan.epoch = epoch;
    orphan.base = None;
    let described = orphan.describe(id);
    state.stored.insert(id, orphan);
    Ok(described)
}
