//! Implements [`Datasets`] on directories: each method takes the dataset's lock and does its work on a thread that may
//! block.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::folder::{Folder, Meta, StoredRole};
use super::orphans::{self, DirOrphanStep, DirRestoreStep};
use super::transfer::{self, Receive};
use super::{DirBackend, DirDatasets, files, scan};
use crate::datasets::system::{blocking, detached, task_error};
use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Incoming,
    ORIGIN_TAG, OrphanRequest, Result, Space, Written, check, invalid_stream, write_error,
};

/// Maximum number of stream pieces that wait between disk and network.
const QUEUE: usize = 4;

impl Datasets for DirDatasets {
    async fn list(&self) -> Result<Vec<Dataset>> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.list()).await.map_err(DatasetError::of_storage("list the datasets"))
    }

    async fn get(&self, id: DatasetId) -> Result<Option<Dataset>> {
        let folder = self.inner.folder(id);
        let read = blocking(move || Ok(folder.meta()?.map(|meta| meta.describe(id))));
        read.await.map_err(DatasetError::of("read", id))
    }

    async fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> Result<()> {
        let id = DatasetId::Grain(grain);
        let create = move |inner: &DirBackend| inner.create(id, StoredRole::Owner, epoch, options);
        self.locked(id, "create", create).await
    }

    async fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        let change = move |inner: &DirBackend| {
            inner.set_role(id, role, epoch)?;
            inner.describe_dataset(id)
        };
        self.locked(id, "change the role of", change).await
    }

    fn prepares_copies(&self) -> bool {
        true
    }

    async fn set_prepared(&self, grain: GrainId, prepared: bool) -> Result<()> {
        let (id, inner) = (DatasetId::Grain(grain), Arc::clone(&self.inner));
        let work = detached(move || super::ready::set_prepared(&inner, id, prepared));
        work.await.map_err(DatasetError::of("prepare", id))
    }

    async fn set_options(&self, grain: GrainId, options: DatasetOptions) -> Result<()> {
        let id = DatasetId::Grain(grain);
        let change = move |meta: &mut Meta| {
            meta.quota = options.quota;
            meta.reservation = options.reservation;
            meta.record_size = options.record_size;
            Ok(())
        };
        let set = move |inner: &DirBackend| {
            inner.change(id, change)?;
            inner.folder(id).restrict(options)
        };
        self.locked(id, "set the limits of", set).await
    }

    async fn set_properties(
        &self,
        id: DatasetId,
        properties: BTreeMap<String, String>,
    ) -> Result<()> {
        let change = move |meta: &mut Meta| {
            meta.properties.extend(properties);
            Ok(())
        };
        self.locked(id, "set properties of", move |inner| inner.change(id, change)).await
    }

    fn path(&self, grain: GrainId) -> PathBuf {
        self.inner.folder(DatasetId::Grain(grain)).head()
    }

    async fn ensure_head_mounted(&self, grain: GrainId) -> Result<()> {
        let id = DatasetId::Grain(grain);
        let check_role = move |inner: &DirBackend| {
            check::role(inner.folder(id).existing_meta()?.role_of(id), DatasetRole::Owner)
        };
        self.locked(id, "open", check_role).await
    }

    async fn left_out(&self, grain: GrainId) -> Result<Vec<String>> {
        let head = self.path(grain);
        let listed = blocking(move || scan::left_out(&head)).await;
        listed.map_err(DatasetError::of("list the files of", DatasetId::Grain(grain)))
    }

    async fn written(&self, id: DatasetId) -> Result<Written> {
        self.locked(id, "measure", move |inner| inner.written(id)).await
    }

    async fn snapshot(
        &self,
        grain: GrainId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Snapshot> {
        let (id, name) = (DatasetId::Grain(grain), name.clone());
        self.locked(id, "snapshot", move |inner| inner.snapshot(id, &name, now)).await
    }

    async fn prune(&self, grain: GrainId, guids: &[Guid]) -> Result<Dataset> {
        let (id, guids) = (DatasetId::Grain(grain), guids.to_vec());
        self.locked(id, "prune", move |inner| {
            inner.prune(id, &guids)?;
            inner.describe_dataset(id)
        })
        .await
    }

    async fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> Result<Dataset> {
        let (id, tag) = (DatasetId::Grain(grain), tag.to_owned());
        let change = move |meta: &mut Meta| {
            meta.snapshot_record(guid)?;
            if tag == ORIGIN_TAG {
                return Err(Cause::Held(format!("the tag `{tag}` is reserved")));
            }
            meta.holds.insert(tag, guid);
            Ok(())
        };
        self.locked(id, "hold a snapshot of", move |inner| {
            inner.change(id, change)?;
            inner.describe_dataset(id)
        })
        .await
    }

    async fn release(&self, grain: GrainId, tag: &str) -> Result<()> {
        let (id, tag) = (DatasetId::Grain(grain), tag.to_owned());
        let change = move |meta: &mut Meta| {
            if tag != ORIGIN_TAG {
                meta.holds.remove(&tag);
            }
            Ok(())
        };
        self.locked(id, "release a snapshot of", move |inner| inner.change(id, change)).await
    }

    async fn send(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        let failed = DatasetError::of("send", id);
        let plan = self
            .locked(id, "send", move |inner| transfer::plan(&inner.folder(id), from, to))
            .await?;
        let folder = self.inner.folder(id);
        let (pieces, mut taken) = mpsc::channel(QUEUE);
        let producer = tokio::spawn(blocking(move || {
            transfer::write_stream(&folder, plan, |piece| pieces.blocking_send(piece).is_ok())
        }));
        let mut length = 0;
        while let Some(piece) = taken.recv().await {
            out.write_all(&piece).await.map_err(write_error).map_err(failed)?;
            length += piece.len() as u64;
        }
        let produced = producer.await.unwrap_or_else(|error| Err(task_error(error)));
        produced.map_err(failed)?;
        out.flush().await.map_err(write_error).map_err(failed)?;
        Ok(length)
    }

    async fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> Result<u64> {
        let plan = move |inner: &DirBackend| transfer::plan(&inner.folder(id), from, to);
        Ok(self.locked(id, "estimate the stream of", plan).await?.length())
    }

    async fn receive(
        &self,
        grain: GrainId,
        incoming: Incoming,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        if incoming.resumed {
            let cause = invalid_stream("there is no interrupted receive to resume");
            return Err(DatasetError::of("receive into", id)(cause));
        }
        let receive = Receive { id, epoch: incoming.epoch, from: incoming.from };
        self.receive_stream(receive, "receive into", input).await?;
        self.get_existing(id).await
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
        let done = self.locked(id, "create an orphan of", move |inner| {
            inner.stop_receives(id);
            inner.preserve_head(&request, DirOrphanStep::Done)?.ok_or(Cause::Missing)
        });
        done.await
    }

    async fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        let guard = self.inner.dataset_lock(id).lock_owned().await;
        self.locked(DatasetId::Orphan(grain, epoch), "restore", move |inner| {
            let _guard = guard;
            inner.stop_receives(id);
            orphans::restore_orphan(inner, grain, epoch, DirRestoreStep::Done)?
                .ok_or(Cause::Missing)
        })
        .await
    }

    async fn restore(&self, grain: GrainId, guid: Guid) -> Result<()> {
        let id = DatasetId::Grain(grain);
        self.locked(id, "restore", move |inner| orphans::restore(inner, id, guid)).await
    }

    async fn clone_from(
        &self,
        from: DatasetId,
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        let id = DatasetId::Grain(to);
        let stage = move |inner: &DirBackend| {
            if inner.folder(from).meta()?.is_some() && inner.folder(id).meta()?.is_some() {
                inner.folder(from).existing_meta()?.snapshot_record(guid)?;
                return Err(Cause::Exists);
            }
            orphans::stage_clone(inner, from, guid, epoch, options)
        };
        let staging = self.locked(from, "clone", stage).await?;
        let appear = move |inner: &DirBackend| {
            inner.move_into_place(id, &Folder { path: staging.path().join("dataset") })
        };
        self.locked(id, "create", appear).await
    }

    async fn begin_template(&self, template: TemplateId) -> Result<PathBuf> {
        let id = DatasetId::Template(template);
        self.locked(id, "create", move |inner| inner.begin_template(id)).await
    }

    async fn seal_template(&self, template: TemplateId, now: Timestamp) -> Result<Snapshot> {
        let id = DatasetId::Template(template);
        self.locked(id, "seal", move |inner| inner.seal_template(id, now)).await
    }

    async fn receive_template(
        &self,
        template: TemplateId,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Snapshot> {
        let id = DatasetId::Template(template);
        self.receive_stream(Receive { id, epoch: Epoch(0), from: None }, "receive", input).await
    }

    async fn view(&self, id: DatasetId, guid: Option<Guid>) -> Result<PathBuf> {
        self.locked(id, "create a view of", move |inner| inner.view(id, guid)).await
    }

    async fn unmount_views(&self, id: DatasetId) -> Result<()> {
        self.locked(id, "remove the views of", move |inner| inner.remove_views(id)).await
    }

    async fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Result<Diff> {
        self.locked(id, "compare", move |inner| inner.diff(id, from, limit)).await
    }

    async fn destroy(&self, id: DatasetId) -> Result<()> {
        let discard = move |inner: &DirBackend| {
            inner.stop_receives(id);
            inner.remove_views(id)?;
            inner.discard(&inner.folder(id).path)
        };
        self.locked(id, "destroy", discard).await
    }

    async fn space(&self) -> Result<Space> {
        let inner = Arc::clone(&self.inner);
        let space = blocking(move || files::space(&inner.root)).await;
        space.map_err(DatasetError::of_storage("measure the file system"))
    }
}

impl DirDatasets {
    /// Receives a stream into a grain's dataset or a template.
    async fn receive_stream(
        &self,
        receive: Receive,
        work: &'static str,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Snapshot> {
        let (frames, taken) = mpsc::channel(QUEUE);
        let (inner, id) = (Arc::clone(&self.inner), receive.id);
        let worker = tokio::spawn(blocking(move || receive.run(&inner, taken)));
        // Returns when the stream ends or the worker stops reading; the worker has the result in both cases. If the
        // caller stops waiting, the worker finds the stream truncated.
        let read = transfer::read_frames(input, frames).await;
        let result = worker.await.unwrap_or_else(|error| Err(task_error(error)));
        let result = match (result, read) {
            (Ok(snapshot), _) => Ok(snapshot),
            // An error in the stream itself is more precise than the worker's report that it is truncated.
            (Err(Cause::BadStream(_)), Err(cause)) | (Err(cause), _) => Err(cause),
        };
        result.map_err(DatasetError::of(work, id))
    }
}
