//! Caches which datasets are clones, and the snapshots of sealed templates. Only SCRAP's own commands change that, and
//! each of them invalidates the cache. Manual changes are found when all datasets are listed. Nothing is destroyed
//! based on the cache: the pool is read again before that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use super::dataset::PoolSnapshot;
use super::{Result, ZfsBackend, lock};

/// Maps each dataset below the root to the full name of the snapshot that it is a clone of, or to `-`.
pub(super) type Origins = BTreeMap<String, String>;

#[derive(Debug, Default)]
struct CachedOrigins {
    /// Topology version at which this was read. It is invalid if there is a newer one.
    topology_version: u64,
    origins: Option<Arc<Origins>>,
    /// Snapshots of a template up to a certain one, by the full name of that one.
    sealed: BTreeMap<String, Vec<PoolSnapshot>>,
    /// Names of datasets that do not exist.
    absent: BTreeSet<String>,
}

/// The cache that the module describes.
#[derive(Debug, Default)]
pub(super) struct OriginCache(Mutex<CachedOrigins>);

impl OriginCache {
    /// Passes what was read at this topology version to `work`. Returns `None` if the cache has a newer one.
    fn with<R>(
        &self,
        topology_version: u64,
        work: impl FnOnce(&mut CachedOrigins) -> R,
    ) -> Option<R> {
        let mut cached = lock(&self.0);
        if cached.topology_version < topology_version {
            *cached = CachedOrigins { topology_version, ..CachedOrigins::default() };
        }
        (cached.topology_version == topology_version).then(|| work(&mut cached))
    }

    /// Invalidates everything.
    pub(super) fn invalidate(&self) {
        let mut cached = lock(&self.0);
        *cached =
            CachedOrigins { topology_version: cached.topology_version, ..CachedOrigins::default() };
    }
}

impl ZfsBackend {
    /// Returns which datasets are clones, and of which snapshots.
    pub(super) async fn origins(&self) -> Result<Arc<Origins>> {
        let topology_version = self.tools.topology_version();
        if let Some(origins) =
            self.origin_cache.with(topology_version, |cached| cached.origins.clone()).flatten()
        {
            return Ok(origins);
        }
        self.read_origins().await
    }

    /// Like [`Self::origins`], but always reads the pool.
    pub(super) async fn read_origins(&self) -> Result<Arc<Origins>> {
        let topology_version = self.tools.topology_version();
        let root = self.names.root();
        let list = ["list", "-H", "-t", "filesystem", "-r", "-o", "name,origin", root];
        let out = self.tools.zfs(&list).await?;
        let rows = out.lines().filter_map(|line| line.split_once('\t'));
        let origins: Origins =
            rows.map(|(name, origin)| (name.to_owned(), origin.to_owned())).collect();
        let origins = Arc::new(origins);
        self.origin_cache
            .with(topology_version, |cached| cached.origins = Some(Arc::clone(&origins)));
        Ok(origins)
    }

    /// Returns the snapshots up to the one with this full name; `None` if that does not exist.
    pub(super) async fn snapshots_up_to(&self, full: &str) -> Result<Option<Vec<PoolSnapshot>>> {
        let topology_version = self.tools.topology_version();
        let cached = self
            .origin_cache
            .with(topology_version, |cached| cached.sealed.get(full).cloned())
            .flatten();
        if cached.is_some() {
            return Ok(cached);
        }
        let Some((dataset, _)) = full.split_once('@') else { return Ok(None) };
        let mut part = self.snapshots_of(dataset).await?.permanent;
        let Some(at) = part.iter().position(|snap| snap.full == full) else { return Ok(None) };
        part.truncate(at + 1);
        if self.is_template_snapshot(full) {
            self.origin_cache.with(topology_version, |cached| {
                cached.sealed.insert(full.to_owned(), part.clone())
            });
        }
        Ok(Some(part))
    }

    /// Returns true if there is a dataset with this name. Only for names that SCRAP alone creates.
    pub(super) async fn dataset_exists(&self, name: &str) -> Result<bool> {
        let topology_version = self.tools.topology_version();
        let absent = self.origin_cache.with(topology_version, |it| it.absent.contains(name));
        if absent == Some(true) {
            return Ok(false);
        }
        let exists = self.tools.exists(name).await?;
        if !exists {
            self.origin_cache.with(topology_version, |it| it.absent.insert(name.to_owned()));
        }
        Ok(exists)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topology_change_invalidates_cache() {
        let cache = OriginCache::default();
        let origins =
            |text: &str| Some(Arc::new(Origins::from([("r/g".to_owned(), text.to_owned())])));
        let cached = |topology_version| {
            cache.with(topology_version, |cached| cached.origins.clone()).flatten()
        };
        assert_eq!(cached(0), None);
        cache.with(0, |cached| cached.origins = origins("-"));
        assert_eq!(cached(0), origins("-"));
        assert_eq!(cached(1), None, "the topology has changed");
        // Read before the change, and stored after it.
        cache.with(0, |cached| cached.origins = origins("old"));
        assert_eq!(cached(1), None);
        cache.with(1, |cached| cached.origins = origins("new"));
        assert_eq!(cached(1), origins("new"));
        cache.invalidate();
        assert_eq!(cached(1), None);
    }
}
