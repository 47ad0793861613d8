//! Reads datasets from the pool: one, or all of them with a few commands. Changes nothing.

use std::collections::BTreeMap;

use super::dataset::{PoolSnapshot, PoolSnapshots, ZfsDataset, clones, snapshots};
use super::origin_cache::Origins;
use super::output::{self, PropertyTable, PropertyValue};
use super::{Result, ZfsBackend, if_exists};
use crate::datasets::{Cause, Dataset, DatasetId};

/// Properties that are read for every snapshot.
const OF_SNAPSHOTS: &str = "guid,createtxg,creation,userrefs,referenced,scrap:created";

/// Maximum length of a chain of clones that is followed.
const CHAIN_MAX: usize = 64;

impl ZfsBackend {
    /// Reads a dataset; `None` if it does not exist. A missing root is an error, because that does not prove that the
    /// dataset is gone.
    pub(super) async fn find(&self, id: DatasetId) -> Result<Option<ZfsDataset>> {
        self.find_named(id, &self.names.of(id)).await
    }

    /// Reads a dataset; [`Cause::Missing`] if it does not exist.
    pub(super) async fn get_existing(&self, id: DatasetId) -> Result<ZfsDataset> {
        self.find(id).await?.ok_or(Cause::Missing)
    }

    /// Converts a dataset to the type that the trait returns.
    pub(super) async fn describe_dataset(&self, found: &ZfsDataset) -> Result<Dataset> {
        found.describe(&self.names, &*self.origins().await?)
    }

    /// Like [`Self::get_existing`], for a dataset that is not in the place of its id.
    pub(super) async fn get_named(&self, id: DatasetId, name: &str) -> Result<ZfsDataset> {
        self.find_named(id, name).await?.ok_or(Cause::Missing)
    }

    pub(super) async fn find_named(&self, id: DatasetId, name: &str) -> Result<Option<ZfsDataset>> {
        let Some((properties, snaps)) = if_exists(self.properties_and_snapshots(name).await)?
        else {
            self.check_root_exists().await?;
            return Ok(None);
        };
        let mut found =
            ZfsDataset { id, name: name.to_owned(), properties, before: Vec::new(), snaps };
        found.before = self.inherited_snapshots(found.clone_of().map(str::to_owned)).await?;
        Ok(Some(found))
    }

    async fn properties_and_snapshots(
        &self,
        name: &str,
    ) -> Result<(BTreeMap<String, PropertyValue>, PoolSnapshots)> {
        if self.capabilities.snapshots_in_get_all {
            let mut table = self.property_table(&["-r", "-d", "1", "all", name]).await?;
            let snaps = snapshots(name, &table);
            return Ok((table.remove(name).unwrap_or_default(), snaps));
        }
        let all = ["all", name];
        let (table, snaps) = tokio::join!(self.property_table(&all), self.snapshots_of(name));
        Ok((table?.remove(name).unwrap_or_default(), snaps?))
    }

    /// Runs `zfs get` with these further arguments.
    pub(super) async fn property_table(&self, arguments: &[&str]) -> Result<PropertyTable> {
        let get = [&["get", "-Hp", "-o", "name,property,value,source"], arguments].concat();
        Ok(output::parse_properties(&self.tools.zfs(&get).await?))
    }

    pub(super) async fn check_root_exists(&self) -> Result<()> {
        self.query_root(&["list", "-H", "-o", "name", self.names.root()]).await.map(drop)
    }

    /// Runs a `zfs` command that reads the root. Returns [`Cause::PoolMissing`] if the root does not exist.
    pub(super) async fn query_root(&self, arguments: &[&str]) -> Result<String> {
        match self.tools.zfs(arguments).await {
            Err(Cause::Missing) => Err(Cause::PoolMissing { pool: self.names.root().to_owned() }),
            result => result,
        }
    }

    pub(super) async fn snapshots_of(&self, name: &str) -> Result<PoolSnapshots> {
        let columns = "name,property,value,source";
        let get = ["get", "-Hp", "-r", "-d", "1", "-o", columns, OF_SNAPSHOTS, name];
        let out = self.tools.zfs(&get).await?;
        Ok(snapshots(name, &output::parse_properties(&out)))
    }

    /// Returns the snapshots that the line of a clone begins with, up to and including its origin.
    async fn inherited_snapshots(&self, mut origin: Option<String>) -> Result<Vec<PoolSnapshot>> {
        let mut parts: Vec<Vec<PoolSnapshot>> = Vec::new();
        while let Some(full) = origin.take() {
            let Some(part) =
                self.snapshots_up_to(&full).await?.filter(|_| parts.len() <= CHAIN_MAX)
            else {
                break;
            };
            parts.push(part);
            let dataset = full.split('@').next().unwrap_or_default();
            origin = self.origins().await?.get(dataset).filter(|name| name.contains('@')).cloned();
        }
        Ok(parts.into_iter().rev().flatten().collect())
    }

    /// Reads all datasets with a few commands: one for every 200 datasets, and two more.
    pub(super) async fn read_all_datasets(&self) -> Result<Vec<ZfsDataset>> {
        self.origin_cache.invalidate();
        let root = self.names.root();
        let list = ["list", "-H", "-t", "filesystem", "-r", "-o", "name", root];
        let listing = self.query_root(&list).await?;
        let listed: Vec<(DatasetId, &str)> =
            listing.lines().filter_map(|name| Some((self.names.parse(name)?, name))).collect();
        let mut property_table = match self.properties_of_all(&listed).await {
            // A dataset was removed after it was listed.
            Err(Cause::Missing) => return self.read_one_by_one(&listed).await,
            result => result?,
        };
        let get = ["get", "-Hp", "-r", "-o", "name,property,value,source", OF_SNAPSHOTS, root];
        let snapshot_table = output::parse_properties(&self.tools.zfs(&get).await?);
        let origins: Origins = property_table
            .iter()
            .filter_map(|(name, found)| Some((name.clone(), found.get("origin")?.value.clone())))
            .collect();
        let mut datasets = Vec::new();
        for (id, name) in listed {
            let Some(properties) = property_table.remove(name) else { continue };
            let snaps = snapshots(name, &snapshot_table);
            let before = inherited_from_table(name, &origins, &snapshot_table);
            datasets.push(ZfsDataset { id, name: name.to_owned(), properties, before, snaps });
        }
        datasets.sort_by_key(|dataset| dataset.id);
        Ok(datasets)
    }

    /// Reads the properties of these datasets, 200 with each command. [`Cause::Missing`] if one of them does not exist.
    async fn properties_of_all(&self, listed: &[(DatasetId, &str)]) -> Result<PropertyTable> {
        let mut table = PropertyTable::new();
        for chunk in listed.chunks(200) {
            let mut arguments = vec!["all"];
            arguments.extend(chunk.iter().map(|(_, name)| *name));
            table.extend(self.property_table(&arguments).await?);
        }
        Ok(table)
    }

    async fn read_one_by_one(&self, listed: &[(DatasetId, &str)]) -> Result<Vec<ZfsDataset>> {
        let mut datasets = Vec::new();
        for (id, _) in listed {
            datasets.extend(self.find(*id).await?);
        }
        datasets.sort_by_key(|dataset| dataset.id);
        Ok(datasets)
    }

    /// Returns the clones of a dataset's snapshots, as read from the pool now: the full names of each clone and its
    /// snapshot.
    pub(super) async fn dependents(&self, name: &str) -> Result<Vec<(String, String)>> {
        Ok(clones(&*self.read_origins().await?, name))
    }
}

/// Like [`ZfsBackend::inherited_snapshots`], from tables that were already read.
fn inherited_from_table(name: &str, origins: &Origins, table: &PropertyTable) -> Vec<PoolSnapshot> {
    let mut parts: Vec<Vec<PoolSnapshot>> = Vec::new();
    let mut at = name;
    while let Some((origin, (dataset, _))) =
        origins.get(at).and_then(|origin| Some((origin, origin.split_once('@')?)))
    {
        let mut part = snapshots(dataset, table).permanent;
        match part.iter().position(|snap| snap.full == *origin) {
            Some(end) if parts.len() <= CHAIN_MAX => part.truncate(end + 1),
            Some(_) | None => break,
        }
        parts.push(part);
        at = dataset;
    }
    parts.into_iter().rev().flatten().collect()
}
