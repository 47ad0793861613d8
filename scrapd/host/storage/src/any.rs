//! An enum over all dataset backends, because the backend is chosen at startup and the async trait cannot be a trait
//! object.
//!
//! **Never:** do more than forward a call.

use std::collections::BTreeMap;
use std::path::PathBuf;

use scrap_host_os::{pass_on, whichever};
use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::FoundChild;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::datasets::{
    self, Dataset, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Frozen, Incoming,
    OtherDatasets, PoolFacts, Space, Written,
};
use crate::dir::DirDatasets;
#[cfg(feature = "testing")]
use crate::mem::MemDatasets;
use crate::off::NoDatasets;
use crate::zfs::ZfsPools;

/// A dataset backend.
#[derive(Debug, Clone)]
pub enum AnyDatasets {
    /// In ordinary directories.
    Dir(DirDatasets),
    /// In ZFS pools.
    Zfs(ZfsPools),
    /// Nowhere, for a witness.
    Off(NoDatasets),
    /// In memory, for tests.
    #[cfg(feature = "testing")]
    Mem(MemDatasets),
}

impl AnyDatasets {
    /// Returns why containers cannot write to volumes in this storage, as a predicate for the node.
    #[must_use]
    pub fn lacks_idmap(&self) -> Option<String> {
        self.pools()?.main().lacks_idmap()
    }

    /// Returns the pools, if the backend is ZFS.
    #[must_use]
    pub fn pools(&self) -> Option<&ZfsPools> {
        match self {
            Self::Zfs(pools) => Some(pools),
            Self::Dir(_) | Self::Off(_) => None,
            #[cfg(feature = "testing")]
            Self::Mem(_) => None,
        }
    }

    /// Returns the part of the storage that has the data of a grain. Temporary datasets for this data fit only there.
    ///
    /// # Errors
    /// Returns an error if that pool is not available.
    pub fn beside(&self, grain: GrainId) -> datasets::Result<Self> {
        let pool = self.pools().map(|pools| pools.of(grain)).transpose()?;
        Ok(pool.map_or_else(|| self.clone(), |pool| Self::Zfs(pool.into())))
    }

    /// Returns the name of the backend in the configuration. `None` if the configuration cannot select it.
    #[must_use]
    pub fn backend(&self) -> Option<&'static str> {
        match self {
            Self::Dir(_) => Some("dir"),
            Self::Zfs(_) => Some("zfs"),
            Self::Off(_) => None,
            #[cfg(feature = "testing")]
            Self::Mem(_) => None,
        }
    }
}

impl Datasets for AnyDatasets {
    fn path(&self, grain: GrainId) -> PathBuf {
        whichever!(AnyDatasets [Dir Zfs Off #[cfg(feature = "testing")] Mem] self,
            backend => backend.path(grain))
    }

    fn prepares_copies(&self) -> bool {
        whichever!(AnyDatasets [Dir Zfs Off #[cfg(feature = "testing")] Mem] self,
            backend => backend.prepares_copies())
    }

    pass_on! { AnyDatasets: [Dir Zfs Off #[cfg(feature = "testing")] Mem];
        fn list(&self) -> datasets::Result<Vec<Dataset>>;
        fn other_datasets(&self) -> datasets::Result<OtherDatasets>;
        fn get(&self, id: DatasetId) -> datasets::Result<Option<Dataset>>;
        fn ensure_head_mounted(&self, grain: GrainId) -> datasets::Result<()>;
        fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> datasets::Result<()>;
        fn adopt(
            &self, grain: GrainId, epoch: Epoch, dataset: &str, above: Option<GrainId>, options: DatasetOptions
        ) -> datasets::Result<()>;
        fn adoptable_children(&self, grain: GrainId, dataset: &str) -> datasets::Result<Vec<FoundChild>>;
        fn mount_in(&self, grain: GrainId, parent: GrainId, path: &str) -> datasets::Result<()>;
        fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> datasets::Result<Dataset>;
        fn set_prepared(&self, grain: GrainId, prepared: bool) -> datasets::Result<()>;
        fn expect_promotion(&self, grain: GrainId, expected: bool) -> datasets::Result<()>;
        fn set_options(&self, grain: GrainId, options: DatasetOptions) -> datasets::Result<()>;
        fn set_properties(
            &self, id: DatasetId, properties: BTreeMap<String, String>
        ) -> datasets::Result<()>;
        fn written(&self, id: DatasetId) -> datasets::Result<Written>;
        fn left_out(&self, grain: GrainId) -> datasets::Result<Vec<String>>;
        fn snapshot(
            &self, grain: GrainId, name: &SnapshotName, now: Timestamp
        ) -> datasets::Result<Snapshot>;
        fn snapshot_all(
            &self, snapshots: &[(GrainId, SnapshotName)], now: Timestamp
        ) -> Vec<(GrainId, datasets::Result<Frozen>)>;
        fn snapshot_sizes(&self, grain: GrainId) -> datasets::Result<BTreeMap<Guid, Bytes>>;
        fn prune(&self, grain: GrainId, guids: &[Guid]) -> datasets::Result<Dataset>;
        fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> datasets::Result<Dataset>;
        fn release(&self, grain: GrainId, tag: &str) -> datasets::Result<()>;
        fn send(
            &self, id: DatasetId, from: Option<Guid>, to: Guid,
            out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> datasets::Result<u64>;
        fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> datasets::Result<u64>;
        fn estimate_cheaply(
            &self, id: DatasetId, from: Option<Guid>, to: Guid
        ) -> datasets::Result<Option<u64>>;
        fn receive(
            &self, grain: GrainId, incoming: Incoming,
            input: &mut (dyn AsyncRead + Send + Unpin)
        ) -> datasets::Result<Dataset>;
        fn resume_token(&self, grain: GrainId) -> datasets::Result<Option<String>>;
        fn resume_send(
            &self, id: DatasetId, token: &str, to: Guid,
            out: &mut (dyn AsyncWrite + Send + Unpin)
        ) -> datasets::Result<u64>;
        fn orphan_head(
            &self, grain: GrainId, base: Option<Guid>, orphan_name: &SnapshotName, now: Timestamp
        ) -> datasets::Result<Dataset>;
        fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> datasets::Result<Dataset>;
        fn restore(&self, grain: GrainId, guid: Guid) -> datasets::Result<()>;
        fn clone_from(
            &self, from: DatasetId, guid: Guid, to: GrainId, epoch: Epoch, options: DatasetOptions
        ) -> datasets::Result<()>;
        fn begin_template(&self, template: TemplateId) -> datasets::Result<PathBuf>;
        fn seal_template(
            &self, template: TemplateId, now: Timestamp
        ) -> datasets::Result<Snapshot>;
        fn receive_template(
            &self, template: TemplateId, input: &mut (dyn AsyncRead + Send + Unpin)
        ) -> datasets::Result<Snapshot>;
        fn view(&self, id: DatasetId, guid: Option<Guid>) -> datasets::Result<PathBuf>;
        fn unmount_views(&self, id: DatasetId) -> datasets::Result<()>;
        fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> datasets::Result<Diff>;
        fn destroy(&self, id: DatasetId) -> datasets::Result<()>;
        fn space(&self) -> datasets::Result<Space>;
        fn health(&self) -> datasets::Result<PoolFacts>;
        fn scrub(&self, before: Timestamp) -> datasets::Result<bool>;
    }
}
