//! Implements [`Datasets`] on a pool: each method takes the dataset's lock if it needs it, and names the operation in
//! errors.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::FoundChild;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use super::orphans::ZfsOrphanStep;
use super::restore_orphan::ZfsRestoreStep;
use super::role::is_mountpoint;
use super::{ZfsDatasets, names, task_error};
use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Frozen,
    Incoming, OrphanRequest, OtherDatasets, PoolFacts, Result, Space, Written,
};

impl ZfsDatasets {
    /// Works like [`Datasets::mount_in`], for a parent in any pool. `outer` is its path.
    #[cfg(target_os = "linux")]
    pub(super) async fn mount_below(
        &self,
        grain: GrainId,
        outer: PathBuf,
        path: &str,
    ) -> Result<()> {
        self.ensure_head_mounted(grain).await?;
        let (inner, path) = (self.path(grain), PathBuf::from(path));
        let mount = move || {
            super::nested::mount(&inner, &outer, &path)
                .map_err(super::path_error("use", &outer.join(&path)))
        };
        self.locked(DatasetId::Grain(grain), "mount", move |_| super::blocking(mount)).await
    }

    /// Works like [`Datasets::clone_from`], for a source in any pool.
    pub(super) async fn clone_from_pool(
        &self,
        (pool, from): (Self, DatasetId),
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        // Runs to its end even if the caller stops waiting for it. Takes the locks itself.
        let inner = Arc::clone(&self.inner);
        let work = tokio::spawn(async move {
            inner.make_clone((&pool.inner, from), guid, to.into(), epoch, options).await
        });
        let result = work.await.unwrap_or_else(|error| Err(task_error(error)));
        result.map_err(DatasetError::of("clone", from))
    }
}

impl Datasets for ZfsDatasets {
    async fn list(&self) -> Result<Vec<Dataset>> {
        self.inner.remove_released_datasets().await;
        let failed = DatasetError::of_storage("list the datasets");
        let found = self.inner.read_all_datasets().await.map_err(failed)?;
        let origins = self.inner.origins().await.map_err(failed)?;
        let mut all = Vec::new();
        for found in found {
            match found.describe(&self.inner.names, &origins) {
                Ok(dataset) => all.push(dataset),
                Err(cause) => tracing::warn!(dataset = found.name, %cause, "cannot list a dataset"),
            }
        }
        Ok(all)
    }

    async fn other_datasets(&self) -> Result<OtherDatasets> {
        self.inner.other_datasets().await.map_err(DatasetError::of_storage("list the datasets"))
    }

    async fn get(&self, id: DatasetId) -> Result<Option<Dataset>> {
        let failed = DatasetError::of("read", id);
        let Some(found) = self.inner.find(id).await.map_err(failed)? else { return Ok(None) };
        self.inner.describe_dataset(&found).await.map(Some).map_err(failed)
    }

    async fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> Result<()> {
        let id = DatasetId::Grain(grain);
        self.locked(id, "create", async move |inner| inner.create(id, epoch, options).await).await
    }

    async fn adopt(
        &self,
        grain: GrainId,
        epoch: Epoch,
        dataset: &str,
        above: Option<GrainId>,
        options: DatasetOptions,
    ) -> Result<()> {
        let (id, dataset) = (DatasetId::Grain(grain), dataset.to_owned());
        self.locked(id, "adopt", async move |inner| {
            inner.adopt(id, epoch, &dataset, above, options).await
        })
        .await
    }

    async fn adoptable_children(&self, grain: GrainId, dataset: &str) -> Result<Vec<FoundChild>> {
        let id = DatasetId::Grain(grain);
        self.inner.adoptable_children(id, dataset).await.map_err(DatasetError::of("adopt", id))
    }

    #[cfg(target_os = "linux")]
    async fn mount_in(&self, grain: GrainId, parent: GrainId, path: &str) -> Result<()> {
        self.mount_below(grain, self.path(parent), path).await
    }

    async fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        self.locked_with_cache(id, "change the role of", async move |inner, mut held| {
            inner.set_role(&mut held, id, role, epoch).await
        })
        .await
    }

    async fn expect_promotion(&self, grain: GrainId, expected: bool) -> Result<()> {
        let (id, work) = (DatasetId::Grain(grain), "prepare the promotion of");
        self.locked_with_cache(id, work, async move |inner, mut held| {
            inner.expect_promotion(&mut held, expected).await
        })
        .await
    }

    async fn set_options(&self, grain: GrainId, options: DatasetOptions) -> Result<()> {
        let id = DatasetId::Grain(grain);
        self.locked(id, "set the limits of", async move |inner| {
            inner.set_options(id, options).await
        })
        .await
    }

    async fn set_properties(
        &self,
        id: DatasetId,
        properties: BTreeMap<String, String>,
    ) -> Result<()> {
        self.locked(id, "set properties of", async move |inner| {
            let found = inner.get_existing(id).await?;
            let existing = found.custom_properties();
            let new = properties.iter().filter(|(key, value)| existing.get(*key) != Some(*value));
            let pieces: Vec<_> =
                new.flat_map(|(key, value)| names::encode_text(key, value)).collect();
            inner.set(&found.name, &pieces).await
        })
        .await
    }

    fn path(&self, grain: GrainId) -> PathBuf {
        self.inner.names.mountpoint(DatasetId::Grain(grain))
    }

    async fn ensure_head_mounted(&self, grain: GrainId) -> Result<()> {
        let id = DatasetId::Grain(grain);
        // A separate file system at this path is sufficient proof, and checking it runs no program.
        if is_mountpoint(&self.inner.names.mountpoint(id)).await {
            return Ok(());
        }
        self.locked(id, "open", async move |inner| inner.open_owner_head(id).await).await
    }

    async fn written(&self, id: DatasetId) -> Result<Written> {
        self.locked_with_cache(id, "measure", async move |inner, mut held| {
            inner.written(&mut held).await
        })
        .await
    }

    async fn snapshot(
        &self,
        grain: GrainId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Snapshot> {
        let (id, name) = (DatasetId::Grain(grain), name.clone());
        self.locked_with_cache(id, "snapshot", async move |inner, mut held| {
            inner.snapshot_and_describe(&mut held, &name, now).await.map(|frozen| frozen.snapshot)
        })
        .await
    }

    async fn snapshot_all(
        &self,
        snapshots: &[(GrainId, SnapshotName)],
        now: Timestamp,
    ) -> Vec<(GrainId, Result<Frozen>)> {
        self.inner.snapshot_all(snapshots, now).await
    }

    async fn snapshot_sizes(&self, grain: GrainId) -> Result<BTreeMap<Guid, Bytes>> {
        let id = DatasetId::Grain(grain);
        let sizes = self.inner.snapshot_sizes(id).await;
        sizes.map_err(DatasetError::of("measure the snapshots of", id))
    }

    async fn prune(&self, grain: GrainId, guids: &[Guid]) -> Result<Dataset> {
        let (id, guids) = (DatasetId::Grain(grain), guids.to_vec());
        self.locked_with_cache(id, "prune", async move |inner, mut held| {
            inner.prune(&mut held, &guids).await
        })
        .await
    }

    async fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> Result<Dataset> {
        let (id, tag) = (DatasetId::Grain(grain), tag.to_owned());
        self.locked_with_cache(id, "hold a snapshot of", async move |inner, mut held| {
            inner.hold(&mut held, guid, &tag).await
        })
        .await
    }

    async fn release(&self, grain: GrainId, tag: &str) -> Result<()> {
        let (id, tag) = (DatasetId::Grain(grain), tag.to_owned());
        self.locked(id, "release a snapshot of", async move |inner| inner.release(id, &tag).await)
            .await
    }

    async fn send(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        self.send_to_pool(id, (from, to), None, out).await
    }

    async fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> Result<u64> {
        let plan = self.plan(id, from, to, "estimate the stream of").await?;
        let estimated = self.inner.estimate(&plan).await;
        estimated.map_err(DatasetError::of("estimate the stream of", id))
    }

    async fn estimate_cheaply(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
    ) -> Result<Option<u64>> {
        if from.is_some() && !self.inner.capabilities.estimate {
            return Ok(None);
        }
        let plan = self.plan(id, from, to, "estimate the stream of").await?;
        let estimated = self.inner.estimate_cheaply(&plan).await;
        estimated.map_err(DatasetError::of("estimate the stream of", id))
    }

    async fn receive(
        &self,
        grain: GrainId,
        incoming: Incoming,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Dataset> {
        let dataset = DatasetId::Grain(grain);
        let received = self.inner.receive(dataset, incoming, input).await;
        let described = async { self.inner.describe_dataset(&received?).await };
        described.await.map_err(DatasetError::of("receive into", dataset))
    }

    async fn resume_token(&self, grain: GrainId) -> Result<Option<String>> {
        let dataset = DatasetId::Grain(grain);
        let token = self.inner.resume_token(dataset).await;
        token.map_err(DatasetError::of("read the resume token of", dataset))
    }

    async fn resume_send(
        &self,
        id: DatasetId,
        token: &str,
        to: Guid,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        let failed = DatasetError::of("resume the stream of", id);
        let plan = self.inner.plan_resume(id, token, to).await.map_err(failed)?;
        self.inner.write_stream(&plan, None, out).await.map_err(failed)
    }

    async fn orphan_head(
        &self,
        grain: GrainId,
        base: Option<Guid>,
        orphan_name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        let request = OrphanRequest { grain, base, name: orphan_name.clone(), now };
        let done = self.locked(id, "create an orphan of", async move |inner| {
            inner.preserve_head(&request, ZfsOrphanStep::Done).await?.ok_or(Cause::Missing)
        });
        done.await
    }

    async fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> Result<Dataset> {
        let guard = self.inner.lock(DatasetId::Grain(grain)).await;
        let id = DatasetId::Orphan(grain, epoch);
        self.locked(id, "restore", async move |inner| {
            let _guard = guard;
            inner.restore_orphan(grain, epoch, ZfsRestoreStep::Done).await?.ok_or(Cause::Missing)
        })
        .await
    }

    async fn restore(&self, grain: GrainId, guid: Guid) -> Result<()> {
        let id = DatasetId::Grain(grain);
        self.locked(id, "restore", async move |inner| inner.restore(id, guid).await).await
    }

    async fn clone_from(
        &self,
        from: DatasetId,
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        self.clone_from_pool((self.clone(), from), guid, to, epoch, options).await
    }

    async fn begin_template(&self, template: TemplateId) -> Result<PathBuf> {
        let id = DatasetId::Template(template);
        self.locked(id, "create", async move |inner| inner.begin_template(id).await).await
    }

    async fn seal_template(&self, template: TemplateId, now: Timestamp) -> Result<Snapshot> {
        let id = DatasetId::Template(template);
        self.locked(id, "seal", async move |inner| inner.seal_template(id, now).await).await
    }

    async fn receive_template(
        &self,
        template: TemplateId,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Snapshot> {
        let dataset = DatasetId::Template(template);
        let incoming = Incoming::new(Epoch(0), None);
        let received = self.inner.receive(dataset, incoming, input).await;
        let sealed = received.and_then(|found| {
            found.newest().map(|snap| snap.snapshot.clone()).ok_or(Cause::Missing)
        });
        sealed.map_err(DatasetError::of("receive", dataset))
    }

    async fn view(&self, id: DatasetId, guid: Option<Guid>) -> Result<PathBuf> {
        self.locked(id, "create a view of", async move |inner| inner.view(id, guid).await).await
    }

    async fn unmount_views(&self, id: DatasetId) -> Result<()> {
        self.locked(id, "remove the views of", async move |inner| inner.unmount_views(id).await)
            .await
    }

    async fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Result<Diff> {
        self.locked(id, "compare", async move |inner| inner.diff(id, from, limit).await).await
    }

    async fn destroy(&self, id: DatasetId) -> Result<()> {
        self.locked(id, "destroy", async move |inner| inner.destroy(id).await).await
    }

    async fn space(&self) -> Result<Space> {
        self.inner.space().await.map_err(DatasetError::of_storage("measure the pool"))
    }

    async fn health(&self) -> Result<PoolFacts> {
        self.inner.health().await.map_err(|cause| {
            let work = match cause {
                Cause::KeyNotLoaded { .. } => "use the pool",
                _ => "read the health of the pool",
            };
            DatasetError::of_storage(work)(cause)
        })
    }

    async fn scrub(&self, before: Timestamp) -> Result<bool> {
        self.inner.scrub(before).await.map_err(DatasetError::of_storage("scrub the pool"))
    }
}
