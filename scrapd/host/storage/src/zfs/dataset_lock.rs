//! The lock of one dataset, with a cached description of the dataset, so that the next task that takes the lock need
//! not read it again.
//!
//! The cache is valid for a limited time. It is invalid if another task held the lock since and did not store it again,
//! or if a command of SCRAP has changed the topology. A manual change can therefore be missed for half a minute at
//! most, and the tools reject what does not fit then. Nothing is stored after a failure, so the next attempt reads the
//! dataset.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::OwnedMutexGuard;

use super::dataset::ZfsDataset;
use super::{Result, ZfsBackend, lock};
use crate::datasets::{Cause, DatasetId};

/// How long a cached dataset is valid. Listing all datasets finds manual changes within half a minute, too.
const CACHE_TTL: Duration = Duration::from_secs(30);

/// A dataset as it was read, with the changes recorded since.
#[derive(Debug)]
struct CachedDataset {
    found: ZfsDataset,
    read_at: Instant,
    /// Topology version when it was read.
    topology_version: u64,
}

/// Data that a lock protects.
#[derive(Debug, Default)]
pub(super) struct DatasetLockData {
    /// How often the lock was taken.
    taken: u64,
    cached: Option<CachedDataset>,
}

pub(super) type ZfsDatasetLock = Arc<tokio::sync::Mutex<DatasetLockData>>;

/// The lock while it is held. The cache is lost unless [`DatasetLockGuard::cache`] stores it again.
#[derive(Debug)]
pub(super) struct DatasetLockGuard {
    id: DatasetId,
    guard: OwnedMutexGuard<DatasetLockData>,
    cached: Option<CachedDataset>,
    /// When the dataset was read that [`DatasetLockGuard::find`] returned, and at which topology version.
    read_at: (Instant, u64),
}

/// A cached dataset that is kept while the lock is free.
#[derive(Debug)]
pub(super) struct DetachedCache {
    cached: CachedDataset,
    taken: u64,
}

impl ZfsBackend {
    /// Takes the lock of a dataset.
    pub(super) async fn lock(&self, id: DatasetId) -> DatasetLockGuard {
        let mutex = Arc::clone(lock(&self.locks).entry(id).or_default());
        let mut guard = mutex.lock_owned().await;
        guard.taken += 1;
        let cached = guard.cached.take();
        let read_at = (Instant::now(), self.tools.topology_version());
        DatasetLockGuard { id, guard, cached, read_at }
    }
}

impl DatasetLockGuard {
    /// Returns the dataset, from the cache if that is valid; `None` if it does not exist.
    pub(super) async fn find(&mut self, inner: &ZfsBackend) -> Result<Option<ZfsDataset>> {
        let present = (Instant::now(), inner.tools.topology_version());
        let is_valid = |cached: &CachedDataset| {
            cached.topology_version == present.1
                && present.0.saturating_duration_since(cached.read_at) < CACHE_TTL
        };
        if let Some(cached) = self.guard.cached.take().or(self.cached.take()).filter(is_valid) {
            self.read_at = (cached.read_at, cached.topology_version);
            return Ok(Some(cached.found));
        }
        self.read_at = present;
        inner.find(self.id).await
    }

    /// Returns the dataset like [`DatasetLockGuard::find`]; [`Cause::Missing`] if it does not exist.
    pub(super) async fn get_existing(&mut self, inner: &ZfsBackend) -> Result<ZfsDataset> {
        self.find(inner).await?.ok_or(Cause::Missing)
    }

    /// Makes the next [`DatasetLockGuard::find`] read the dataset again.
    pub(super) fn invalidate(&mut self) {
        (self.cached, self.guard.cached) = (None, None);
    }

    /// Invalidates the cache that the last holder of the lock has left, unless its dataset passes a test.
    pub(super) fn invalidate_unless(&mut self, is_sufficient: impl FnOnce(&ZfsDataset) -> bool) {
        self.cached.take_if(|cached| !is_sufficient(&cached.found));
    }

    /// Stores what [`DatasetLockGuard::find`] returned in the cache. All changes since then must be recorded in it.
    pub(super) fn cache(&mut self, found: ZfsDataset) {
        let (read_at, topology_version) = self.read_at;
        self.guard.cached = Some(CachedDataset { found, read_at, topology_version });
    }

    /// Releases the lock but keeps what [`DatasetLockGuard::find`] returned. It becomes valid again if no other task
    /// takes the lock meanwhile.
    pub(super) fn release_with_cache(self, found: ZfsDataset) -> DetachedCache {
        let (read_at, topology_version) = self.read_at;
        DetachedCache {
            cached: CachedDataset { found, read_at, topology_version },
            taken: self.guard.taken,
        }
    }

    /// Puts the kept dataset back into the cache if it is still valid.
    pub(super) fn reuse_cache(&mut self, detached: DetachedCache) {
        if self.guard.taken == detached.taken + 1 {
            self.cached = Some(detached.cached);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use scrap_schema::id::GrainId;
    use scrap_schema::snapshot::{Guid, Snapshot};
    use scrap_schema::time::Timestamp;

    use super::super::ZfsSettings;
    use super::super::dataset::PoolSnapshots;
    use super::*;

    fn without_tools() -> (ZfsBackend, DatasetId) {
        let mut settings = ZfsSettings::new("tank/scrap", "/nowhere");
        settings.zfs = "/nowhere/zfs".into();
        (ZfsBackend::new(&settings).unwrap(), DatasetId::Grain(GrainId(1)))
    }

    fn zfs_dataset(id: DatasetId) -> ZfsDataset {
        let (name, snaps) = ("tank/scrap/grains/1".to_owned(), PoolSnapshots::default());
        ZfsDataset { id, name, properties: BTreeMap::new(), before: Vec::new(), snaps }
    }

    #[tokio::test]
    async fn cache_is_valid_until_lock_or_topology_changes() {
        let (inner, id) = without_tools();
        let again = async || inner.lock(id).await.find(&inner).await.is_ok_and(|it| it.is_some());
        assert!(!again().await, "the cache is empty, and the tools are missing");
        for (case, spoil, is_cached) in [
            ("nothing happens", 0, true),
            ("another task takes the lock", 1, false),
            ("a dataset is created or destroyed", 2, false),
            ("the cache is too old", 3, false),
        ] {
            let mut held = inner.lock(id).await;
            held.cache(zfs_dataset(id));
            drop(held);
            match spoil {
                1 => drop(inner.lock(id).await),
                2 => drop(inner.tools.begin_topology_change()),
                3 => {
                    let mut held = inner.lock(id).await;
                    if let Some(old) = Instant::now().checked_sub(CACHE_TTL) {
                        held.read_at.0 = old;
                    }
                    held.cache(zfs_dataset(id));
                }
                _ => (),
            }
            assert_eq!(again().await, is_cached, "{case}");
        }
    }

    #[test]
    fn received_dataset_is_not_unfinished() {
        let mut found = zfs_dataset(DatasetId::Grain(GrainId(1)));
        found.record_properties(&[("receive_resume_token".to_owned(), "1-c740b4779".to_owned())]);
        assert!(found.is_unfinished());
        let name = "scrap.0000000000000001.0000000000000001".parse().unwrap();
        found.record_received_snapshot(Snapshot { name, guid: Guid(1), created: Timestamp(1) });
        assert!(!found.is_unfinished());
        assert_eq!(found.newest_guid(), Some(Guid(1)));
    }

    #[tokio::test]
    async fn kept_cache_is_valid_if_lock_was_not_taken() {
        let (inner, id) = without_tools();
        for disturbed in [false, true] {
            let detached = inner.lock(id).await.release_with_cache(zfs_dataset(id));
            if disturbed {
                drop(inner.lock(id).await);
            }
            let mut held = inner.lock(id).await;
            held.reuse_cache(detached);
            let found = held.find(&inner).await;
            assert_eq!(found.is_ok_and(|it| it.is_some()), !disturbed);
        }
    }
}
