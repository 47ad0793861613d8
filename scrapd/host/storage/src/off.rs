//! The backend of a witness.
//!
//! **Invariant:** it has no datasets, and rejects new ones.
//!
//! **Never:** access a disk.

use std::collections::BTreeMap;
use std::path::PathBuf;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Incoming,
    Result, Space, Written,
};

/// The size of the empty storage. With zero, the disk of a witness would count as used up.
const SIZE: Bytes = Bytes(1 << 40);

/// Implementation of [`Datasets`] without storage.
#[derive(Debug, Clone, Copy)]
pub struct NoDatasets;

fn missing<T>(work: &'static str, id: DatasetId) -> Result<T> {
    Err(DatasetError::of(work, id)(Cause::Missing))
}

fn no_storage<T>(work: &'static str, id: DatasetId) -> Result<T> {
    let what = "a witness has no storage".to_owned();
    let source = std::io::ErrorKind::Unsupported.into();
    Err(DatasetError::of(work, id)(Cause::Io { what, source }))
}

impl Datasets for NoDatasets {
    async fn list(&self) -> Result<Vec<Dataset>> {
        Ok(Vec::new())
    }

    async fn get(&self, _: DatasetId) -> Result<Option<Dataset>> {
        Ok(None)
    }

    async fn create(&self, grain: GrainId, _: Epoch, _: DatasetOptions) -> Result<()> {
        no_storage("create", DatasetId::Grain(grain))
    }

    async fn set_role(&self, grain: GrainId, _: DatasetRole, _: Epoch) -> Result<Dataset> {
        missing("change the role of", DatasetId::Grain(grain))
    }

    async fn set_options(&self, grain: GrainId, _: DatasetOptions) -> Result<()> {
        missing("set the limits of", DatasetId::Grain(grain))
    }

    async fn set_properties(&self, id: DatasetId, _: BTreeMap<String, String>) -> Result<()> {
        missing("set properties of", id)
    }

    fn path(&self, _: GrainId) -> PathBuf {
        // No file can be opened or created below this path.
        PathBuf::from("/dev/null")
    }

    async fn ensure_head_mounted(&self, grain: GrainId) -> Result<()> {
        missing("open", DatasetId::Grain(grain))
    }

    async fn written(&self, id: DatasetId) -> Result<Written> {
        missing("measure", id)
    }

    async fn snapshot(&self, grain: GrainId, _: &SnapshotName, _: Timestamp) -> Result<Snapshot> {
        missing("snapshot", DatasetId::Grain(grain))
    }

    async fn prune(&self, grain: GrainId, _: &[Guid]) -> Result<Dataset> {
        missing("prune", DatasetId::Grain(grain))
    }

    async fn hold(&self, grain: GrainId, _: Guid, _: &str) -> Result<Dataset> {
        missing("hold a snapshot of", DatasetId::Grain(grain))
    }

    async fn release(&self, grain: GrainId, _: &str) -> Result<()> {
        missing("release a snapshot of", DatasetId::Grain(grain))
    }

    async fn send(
        &self,
        id: DatasetId,
        _: Option<Guid>,
        _: Guid,
        _: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        missing("send", id)
    }

    async fn estimate(&self, id: DatasetId, _: Option<Guid>, _: Guid) -> Result<u64> {
        missing("estimate the stream of", id)
    }

    async fn receive(
        &self,
        grain: GrainId,
        _: Incoming,
        _: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Dataset> {
        no_storage("receive into", DatasetId::Grain(grain))
    }

    async fn orphan_head(
        &self,
        grain: GrainId,
        _: Option<Guid>,
        _: &SnapshotName,
        _: Timestamp,
    ) -> Result<Dataset> {
        missing("create an orphan of", DatasetId::Grain(grain))
    }

    async fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> Result<Dataset> {
        missing("restore", DatasetId::Orphan(grain, epoch))
    }

    async fn restore(&self, grain: GrainId, _: Guid) -> Result<()> {
        missing("restore", DatasetId::Grain(grain))
    }

    async fn clone_from(
        &self,
        from: DatasetId,
        _: Guid,
        _: GrainId,
        _: Epoch,
        _: DatasetOptions,
    ) -> Result<()> {
        missing("clone", from)
    }

    async fn begin_template(&self, template: TemplateId) -> Result<PathBuf> {
        no_storage("create", DatasetId::Template(template))
    }

    async fn seal_template(&self, template: TemplateId, _: Timestamp) -> Result<Snapshot> {
        missing("seal", DatasetId::Template(template))
    }

    async fn receive_template(
        &self,
        template: TemplateId,
        _: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Snapshot> {
        no_storage("receive", DatasetId::Template(template))
    }

    async fn view(&self, id: DatasetId, _: Option<Guid>) -> Result<PathBuf> {
        missing("create a view of", id)
    }

    async fn unmount_views(&self, _: DatasetId) -> Result<()> {
        Ok(())
    }

    async fn diff(&self, id: DatasetId, _: Guid, _: usize) -> Result<Diff> {
        missing("compare", id)
    }

    async fn destroy(&self, _: DatasetId) -> Result<()> {
        Ok(())
    }

    async fn space(&self) -> Result<Space> {
        Ok(Space { total: SIZE, free: SIZE })
    }
}
