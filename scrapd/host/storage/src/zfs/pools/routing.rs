//! Implements [`Datasets`] on several pools. Space, health and scrubs are those of the main pool.

use std::collections::BTreeMap;
use std::path::PathBuf;

use scrap_schema::id::{Epoch, GrainId, Name, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::FoundChild;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{ZfsDatasets, ZfsPools, lock};
use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Frozen,
    Incoming, OtherDatasets, PoolFacts, Result, Space, Written,
};

/// Implements methods in the pool of their first argument.
macro_rules! routed {
    ($(fn $name:ident(&self, $id:ident: $id_type:ty $(, $argument:ident: $kind:ty)*) -> $result:ty;)*) => {$(
        async fn $name(&self, $id: $id_type $(, $argument: $kind)*) -> Result<$result> {
            self.of($id)?.$name($id $(, $argument)*).await
        }
    )*};
}

impl ZfsPools {
    fn available(&self) -> Vec<(&Name, ZfsDatasets)> {
        self.roots().filter_map(|(name, _)| Some((name, self.named(Some(name)).ok()?))).collect()
    }

    /// Returns the other pool that contains a dataset of the operator.
    fn containing(&self, dataset: &str) -> Option<&Name> {
        let is_same = |root: &str| root.split('/').next() == dataset.split('/').next();
        self.roots().find(|(_, root)| is_same(root)).map(|(name, _)| name)
    }

    /// Returns whether a dataset is in the pool of its volume. If not, the next check reports or records it.
    fn belongs(&self, id: DatasetId, found_in: Option<&Name>) -> bool {
        let place = self.place(id);
        if place.as_ref() == found_in {
            return true;
        }
        for slot in place.iter().chain(found_in).filter_map(|name| self.others.slots.get(name)) {
            lock(&slot.state).is_reconciled = false;
        }
        false
    }
}

impl Datasets for ZfsPools {
    async fn list(&self) -> Result<Vec<Dataset>> {
        let mut all = self.main.list().await?;
        all.retain(|it| self.belongs(it.id, None));
        for (name, pool) in self.available() {
            // A caller that misses a dataset reads it with `get`, which returns the error.
            let found = pool.list().await.unwrap_or_default();
            all.extend(found.into_iter().filter(|it| self.belongs(it.id, Some(name))));
        }
        all.sort_by_key(|it| it.id);
        Ok(all)
    }

    async fn other_datasets(&self) -> Result<OtherDatasets> {
        let mut all = self.main.other_datasets().await?;
        for (_, pool) in self.available() {
            let OtherDatasets { children, incomplete } = pool.other_datasets().await?;
            all.children.extend(children);
            all.incomplete.extend(incomplete);
        }
        Ok(all)
    }

    async fn adopt(
        &self,
        grain: GrainId,
        epoch: Epoch,
        dataset: &str,
        above: Option<GrainId>,
        options: DatasetOptions,
    ) -> Result<()> {
        self.prefer(grain, self.containing(dataset)).await?;
        self.of(grain)?.adopt(grain, epoch, dataset, above, options).await
    }

    async fn adoptable_children(&self, grain: GrainId, dataset: &str) -> Result<Vec<FoundChild>> {
        let pool = self.named(self.containing(dataset));
        pool.map_err(DatasetError::of("adopt", grain.into()))?
            .adoptable_children(grain, dataset)
            .await
    }

    #[cfg(target_os = "linux")]
    async fn mount_in(&self, grain: GrainId, parent: GrainId, path: &str) -> Result<()> {
        self.of(grain)?.mount_below(grain, self.path(parent), path).await
    }

    fn path(&self, grain: GrainId) -> PathBuf {
        match self.place(grain.into()).and_then(|name| self.others.slots.get(&name)) {
            Some(slot) => slot.settings.mount_root.join(DatasetId::Grain(grain).to_string()),
            None => self.main.path(grain),
        }
    }

    /// Two pools cannot be snapshotted at one moment. The main pool comes first, so that a database there lists no new
    /// file that its volume lacks.
    async fn snapshot_all(
        &self,
        snapshots: &[(GrainId, SnapshotName)],
        now: Timestamp,
    ) -> Vec<(GrainId, Result<Frozen>)> {
        let mut by_pool = BTreeMap::<Option<Name>, Vec<_>>::new();
        for request in snapshots {
            by_pool.entry(self.place(request.0.into())).or_default().push(request.clone());
        }
        let mut all = Vec::new();
        for (name, requests) in by_pool {
            match self.named(name.as_ref()) {
                Ok(pool) => all.extend(pool.snapshot_all(&requests, now).await),
                Err(_) => all.extend(requests.into_iter().map(|(grain, _)| {
                    (grain, Err(DatasetError::of("snapshot", grain.into())(Cause::PoolUnavailable)))
                })),
            }
        }
        all.sort_by_key(|(grain, _)| snapshots.iter().position(|(it, _)| it == grain));
        all
    }

    async fn clone_from(
        &self,
        from: DatasetId,
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        self.of(to)?.clone_from_pool((self.of(from)?, from), guid, to, epoch, options).await
    }

    async fn destroy(&self, id: DatasetId) -> Result<()> {
        self.of(id)?.destroy(id).await?;
        match id.grain() {
            Some(volume) => self.prefer(volume, None).await,
            None => Ok(()),
        }
    }

    async fn space(&self) -> Result<Space> {
        self.main.space().await
    }

    async fn health(&self) -> Result<PoolFacts> {
        self.main.health().await
    }

    async fn scrub(&self, before: Timestamp) -> Result<bool> {
        self.main.scrub(before).await
    }

    routed! {
        fn get(&self, id: DatasetId) -> Option<Dataset>;
        fn ensure_head_mounted(&self, grain: GrainId) -> ();
        fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> ();
        fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> Dataset;
        fn expect_promotion(&self, grain: GrainId, expected: bool) -> ();
        fn set_options(&self, grain: GrainId, options: DatasetOptions) -> ();
        fn set_properties(&self, id: DatasetId, properties: BTreeMap<String, String>) -> ();
        fn written(&self, id: DatasetId) -> Written;
        fn snapshot(&self, grain: GrainId, name: &SnapshotName, now: Timestamp) -> Snapshot;
        fn snapshot_sizes(&self, grain: GrainId) -> BTreeMap<Guid, Bytes>;
        fn prune(&self, grain: GrainId, guids: &[Guid]) -> Dataset;
        fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> Dataset;
        fn release(&self, grain: GrainId, tag: &str) -> ();
        fn send(
            &self, id: DatasetId, from: Option<Guid>, to: Guid, out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> u64;
        fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> u64;
        fn estimate_cheaply(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> Option<u64>;
        fn receive(
            &self, grain: GrainId, incoming: Incoming, input: &mut (dyn AsyncRead + Send + Unpin)
        ) -> Dataset;
        fn resume_token(&self, grain: GrainId) -> Option<String>;
        fn resume_send(
            &self, id: DatasetId, token: &str, to: Guid, out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> u64;
        fn orphan_head(&self, grain: GrainId, base: Option<Guid>, name: &SnapshotName, now: Timestamp) -> Dataset;
        fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> Dataset;
        fn restore(&self, grain: GrainId, guid: Guid) -> ();
        fn begin_template(&self, template: TemplateId) -> PathBuf;
        fn seal_template(&self, template: TemplateId, now: Timestamp) -> Snapshot;
        fn receive_template(&self, template: TemplateId, input: &mut (dyn AsyncRead + Send + Unpin)) -> Snapshot;
        fn view(&self, id: DatasetId, guid: Option<Guid>) -> PathBuf;
        fn unmount_views(&self, id: DatasetId) -> ();
        fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Diff;
    }
}
