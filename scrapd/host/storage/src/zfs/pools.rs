//! The pools of a node: the main one, and others for volumes. `routing` passes each call on to the pool of its dataset.
//!
//! The main pool records which volumes are in the others. So a volume whose pool is missing is known to exist.
//!
//! **Invariant:** the dataset, the orphans and the incomplete copy of a volume are in one pool. Datasets of it in
//! another pool are reported, and are neither used nor removed.
//!
//! **Never:** run a command for a dataset in a pool that has failed, because it can hang.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::{PoolFacts, PoolMember};
use scrap_schema::unit::Bytes;

use super::{EncryptedRoot, Result, ZfsBackend, ZfsDatasets, ZfsSettings, lock};
use crate::datasets::{self, Cause, DatasetError, DatasetId, Space};

mod routing;

/// Begins the property with the pool of a volume.
const PLACE: &str = "scrap:pool:";
/// The parent that has these properties. Few datasets inherit them from it, so listings stay short.
const RECORDS: &str = "views";

/// Backend that stores its datasets in one or more ZFS pools.
#[derive(Debug, Clone)]
pub struct ZfsPools {
    main: ZfsDatasets,
    others: Arc<OtherPools>,
}

#[derive(Default)]
struct OtherPools {
    slots: BTreeMap<Name, Slot>,
    /// The volumes that are not in the main pool.
    places: Mutex<BTreeMap<GrainId, Name>>,
    /// Held while `places` changes.
    changing: tokio::sync::Mutex<()>,
    /// The disk key of the node.
    key: Option<String>,
}

impl std::fmt::Debug for OtherPools {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.slots.fmt(f)
    }
}

/// A configured pool, which can be missing.
#[derive(Debug)]
struct Slot {
    settings: ZfsSettings,
    state: Mutex<SlotState>,
    checking: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct SlotState {
    /// `None` until the pool is opened, and after it was exported.
    backend: Option<ZfsDatasets>,
    /// A pool that has failed before the start of the daemon is imported, but not opened.
    is_imported: bool,
    is_available: bool,
    /// Whether the records match the datasets.
    is_reconciled: bool,
}

impl From<ZfsDatasets> for ZfsPools {
    fn from(main: ZfsDatasets) -> Self {
        Self { main, others: Arc::default() }
    }
}

impl ZfsPools {
    /// Opens the main pool. `others` contains the root dataset of each other pool, which is not available before its
    /// first [`Self::check`]. With a `key`, these roots are encrypted.
    ///
    /// # Errors
    /// Like [`ZfsDatasets::open`].
    pub async fn open(
        settings: ZfsSettings,
        others: &BTreeMap<Name, String>,
        key: Option<String>,
    ) -> Result<Self> {
        let slot = |(name, root): (&Name, &String)| {
            // With one folder for all, a second dataset of a volume would be mounted over the first.
            let mount_root = settings.mount_root.join("pools").join(name.as_str());
            let settings = ZfsSettings { root: root.clone(), mount_root, ..settings.clone() };
            (name.clone(), Slot { settings, state: Mutex::default(), checking: ().into() })
        };
        let slots = BTreeMap::from_iter(others.iter().map(slot));
        let main = ZfsDatasets::open(settings).await?;
        let mut places = BTreeMap::new();
        let records = main.inner.names.parent(RECORDS);
        let table = main.inner.property_table(&["all", &records]).await?;
        for (property, found) in table.values().flatten() {
            let Some(Ok(volume)) = property.strip_prefix(PLACE).map(str::parse) else { continue };
            match slots.keys().find(|name| name.as_str() == found.value) {
                Some(name) => drop(places.insert(volume, name.clone())),
                // The operator has removed the pool from the configuration.
                None => main.inner.unset(&records, property).await?,
            }
        }
        let others = OtherPools { slots, places: places.into(), changing: ().into(), key };
        Ok(Self { main, others: Arc::new(others) })
    }

    /// Returns the pool with the grains and the templates.
    #[must_use]
    pub fn main(&self) -> &ZfsDatasets {
        &self.main
    }

    /// Returns the names of the other pools, with their root datasets.
    pub fn roots(&self) -> impl Iterator<Item = (&Name, &str)> {
        self.others.slots.iter().map(|(name, slot)| (name, slot.settings.root.as_str()))
    }

    /// Returns the devices of all imported pools, including those that have failed. Does not access them.
    ///
    /// # Errors
    /// If `zpool` fails, or a device is added or removed meanwhile.
    pub async fn members(&self) -> Result<Vec<PoolMember>> {
        let main = &self.main.inner;
        let mut members = main.members(main.names.pool()).await?;
        for slot in self.others.slots.values().filter(|slot| lock(&slot.state).is_imported) {
            let root = slot.settings.root.as_str();
            members.extend(main.members(root.split_once('/').map_or(root, |it| it.0)).await?);
        }
        Ok(members)
    }

    /// Returns a pool by its name. `None` is the main pool.
    ///
    /// # Errors
    /// Returns an error if the pool is missing or has failed.
    pub fn named(&self, name: Option<&Name>) -> Result<ZfsDatasets> {
        let Some(name) = name else { return Ok(self.main.clone()) };
        let state = self.others.slots.get(name).map(|slot| lock(&slot.state));
        let backend = state.filter(|it| it.is_available).and_then(|it| it.backend.clone());
        backend.ok_or(Cause::PoolUnavailable)
    }

    /// Returns the pool that has a dataset, or would get it.
    ///
    /// # Errors
    /// Returns an error if the pool is missing or has failed.
    pub fn of(&self, id: impl Into<DatasetId>) -> datasets::Result<ZfsDatasets> {
        let id = id.into();
        self.named(self.place(id).as_ref()).map_err(DatasetError::of("use", id))
    }

    /// Returns the volumes in a pool, also if it is not available.
    #[must_use]
    pub fn volumes(&self, pool: &Name) -> BTreeSet<GrainId> {
        let places = lock(&self.others.places);
        places.iter().filter(|(_, name)| *name == pool).map(|(volume, _)| *volume).collect()
    }

    /// Chooses the pool for the first dataset of a volume: the preferred one if this node has it, otherwise the main
    /// pool. Has no effect while a pool has data of the volume.
    ///
    /// # Errors
    /// Returns an error if the present or the preferred pool is not available.
    pub async fn prefer(&self, volume: GrainId, pool: Option<&Name>) -> datasets::Result<()> {
        let pool = pool.filter(|name| self.others.slots.contains_key(name));
        if self.place(volume.into()).as_ref() == pool {
            return Ok(());
        }
        let choose = async {
            let _alone = self.others.changing.lock().await;
            let present = self.named(self.place(volume.into()).as_ref())?;
            if present.inner.stored_grains().await?.contains(&volume) {
                return Ok(());
            }
            self.named(pool)?;
            self.record(volume, pool).await
        };
        choose.await.map_err(DatasetError::of("choose the pool of", volume.into()))
    }

    /// Reads the state of a pool. Opens it if it has appeared, and stops using it if it has failed.
    ///
    /// # Errors
    /// Returns an error if the pool is missing, or cannot be opened or read.
    pub async fn check(&self, name: &Name) -> Result<PoolFacts> {
        let slot = self.others.slots.get(name).ok_or(Cause::PoolUnavailable)?;
        let _alone = slot.checking.lock().await;
        let result = self.read(name, slot).await;
        let mut state = lock(&slot.state);
        match &result {
            Ok(facts) => state.is_available = !facts.state.has_failed(),
            Err(Cause::PoolMissing { .. } | Cause::KeyNotLoaded { .. }) => {
                *state = SlotState::default();
            }
            Err(Cause::Program { .. } | Cause::Suspended(_)) => state.is_available = false,
            // A program that has not started, or has not answered, proves nothing about the pool.
            Err(_) => (),
        }
        result
    }

    async fn read(&self, name: &Name, slot: &Slot) -> Result<PoolFacts> {
        let opened = lock(&slot.state).backend.clone();
        let health = match &opened {
            Some(backend) => backend.inner.health().await?,
            None => ZfsBackend::new(&slot.settings)?.health().await?,
        };
        lock(&slot.state).is_imported = true;
        if health.state.has_failed() {
            return Ok(health);
        }
        let backend = match opened {
            Some(backend) => backend,
            None => self.open_slot(slot).await?,
        };
        let Space { total, free } = backend.inner.space().await?;
        let mut facts = PoolFacts { used: Bytes(total.0.saturating_sub(free.0)), free, ..health };
        if !lock(&slot.state).is_reconciled {
            let conflicts = self.reconcile(name, &backend).await?;
            lock(&slot.state).is_reconciled = conflicts.is_empty();
            let all = facts.what.into_iter().chain(conflicts);
            facts.what = all.reduce(|all, next| format!("{all}; {next}"));
        }
        Ok(facts)
    }

    async fn open_slot(&self, slot: &Slot) -> Result<ZfsDatasets> {
        if let Some(key) = &self.others.key {
            EncryptedRoot::new(&slot.settings.root).unlock(key).await?;
        }
        let backend = ZfsDatasets::open(slot.settings.clone()).await?;
        lock(&slot.state).backend = Some(backend.clone());
        Ok(backend)
    }

    /// Makes the records of a pool match its datasets. Describes the volumes that another pool has, too.
    async fn reconcile(&self, name: &Name, pool: &ZfsDatasets) -> Result<Vec<String>> {
        let found = pool.inner.stored_grains().await?;
        let _alone = self.others.changing.lock().await;
        let in_main = self.main.inner.stored_grains().await?;
        for gone in self.volumes(name).difference(&found) {
            self.record(*gone, None).await?;
        }
        let (own, main) = (pool.inner.names.root(), self.main.inner.names.root());
        let mut conflicts = Vec::new();
        for volume in found {
            let place = self.place(volume.into());
            let root = place.as_ref().and_then(|name| self.others.slots.get(name));
            let (used, unused) = match root.map(|slot| slot.settings.root.as_str()) {
                None if in_main.contains(&volume) => (main, own),
                Some(root) if root != own => (root, own),
                Some(_) if in_main.contains(&volume) => (own, main),
                Some(_) => continue,
                None => {
                    self.record(volume, Some(name)).await?;
                    continue;
                }
            };
            conflicts.push(format!(
                "{unused} has a second copy of {used}/grains/{volume}, which is not used: see docs/pools.md#a-volume-in-two-pools"
            ));
        }
        Ok(conflicts)
    }

    fn place(&self, id: DatasetId) -> Option<Name> {
        lock(&self.others.places).get(&id.grain()?).cloned()
    }

    async fn record(&self, volume: GrainId, pool: Option<&Name>) -> Result<()> {
        let main = &self.main.inner;
        let (records, property) = (main.names.parent(RECORDS), format!("{PLACE}{volume}"));
        if let Some(name) = pool {
            main.set(&records, &[(property, name.to_string())]).await?;
            lock(&self.others.places).insert(volume, name.clone());
        } else {
            main.unset(&records, &property).await?;
            lock(&self.others.places).remove(&volume);
        }
        Ok(())
    }
}

impl ZfsBackend {
    /// Returns the grains that have a dataset, an orphan or an incomplete copy here.
    async fn stored_grains(&self) -> Result<BTreeSet<GrainId>> {
        let list = ["list", "-H", "-t", "filesystem", "-r", "-o", "name", self.names.root()];
        let grain = |name| {
            self.names.parse_incoming(name).or(self.names.parse(name).and_then(DatasetId::grain))
        };
        Ok(self.query_root(&list).await?.lines().filter_map(grain).collect())
    }
}
