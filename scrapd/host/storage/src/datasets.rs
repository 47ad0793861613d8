//! Defines the trait [`Datasets`], with which a node stores the data of grains: one tree of files per grain, with
//! snapshots, incremental streams, roles and properties.
//!
//! A dataset has a live *head*, where the grain writes, and a line of snapshots, oldest first. The head of an owner is
//! writable. The head of a standby is not mounted, and only [`Datasets::receive`] moves it forward. A snapshot is
//! identified by its guid. No operation but [`Datasets::restore`] overwrites a head that has writes of its own.
//!
//! **Invariant:** when a method returns `Ok`, its effect is on stable storage. A crash during a method leaves the last
//! valid state. Incomplete data never counts as complete.
//!
//! **Never:** receive a stream into a copy that it does not continue.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;

use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::spec::FoundChild;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) mod check;
mod dataset;
mod diff;
mod error;
mod orphan_request;
mod other;
mod pool;
pub mod system;

pub(crate) use dataset::template_name;
pub use dataset::{CLONE_TAG, Dataset, DatasetId, DatasetOptions, Frozen, ORIGIN_TAG, Written};
pub use diff::{Change, Diff, FileChangeKind};
pub use error::{Cause, DatasetError, Result};
pub(crate) use error::{invalid_stream, read_error, write_error};
pub(crate) use orphan_request::OrphanRequest;
pub use other::OtherDatasets;
pub use pool::Space;
pub use scrap_schema::node::{DatasetRole, PoolFacts, PoolState};

/// Parameters of a stream to receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Incoming {
    /// Minimum epoch of the dataset after the receive.
    pub epoch: Epoch,
    /// Snapshot at which the stream begins; `None` for a full stream.
    pub from: Option<Guid>,
    /// Whether the stream resumes the receive that [`Datasets::resume_token`] describes. If not, the data of an
    /// unfinished receive is discarded first.
    pub resumed: bool,
    /// Whether a stopped grain waits for this stream. The backend then relies on its cached description of the dataset
    /// and does not read it again.
    pub is_final_increment: bool,
}

impl Incoming {
    /// Returns the parameters of a stream that resumes nothing.
    #[must_use]
    pub fn new(epoch: Epoch, from: Option<Guid>) -> Self {
        Self { epoch, from, resumed: false, is_final_increment: false }
    }
}

/// Storage backend of a node.
///
/// - Every method is idempotent or returns [`Cause::Exists`] or [`Cause::Missing`].
/// - When a method returns `Ok`, its effect is on stable storage.
/// - A crash during a method leaves the last valid state.
/// - A dataset that a method returns may report the space used before the call.
pub trait Datasets: Send + Sync + 'static {
    /// Lists all datasets in the order of their ids, including orphans and templates. Reads stored metadata and does
    /// not walk the data.
    fn list(&self) -> impl Future<Output = Result<Vec<Dataset>>> + Send;

    /// Lists what else the storage contains. Only ZFS has anything else.
    fn other_datasets(&self) -> impl Future<Output = Result<OtherDatasets>> + Send {
        std::future::ready(Ok(OtherDatasets::default()))
    }

    /// Returns a dataset, or `None` if it does not exist.
    fn get(&self, id: DatasetId) -> impl Future<Output = Result<Option<Dataset>>> + Send;

    /// Returns a dataset, or [`Cause::Missing`] if it does not exist.
    fn get_existing(&self, id: DatasetId) -> impl Future<Output = Result<Dataset>> + Send {
        async move { self.get(id).await?.ok_or(Cause::Missing).map_err(DatasetError::of("read", id)) }
    }

    /// Creates an empty dataset with the role Owner.
    fn create(
        &self,
        grain: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Makes an existing ZFS dataset the Owner of a volume, by renaming it. [`Datasets::destroy`] gives it back, with its
    /// name and its properties. If this fails before the rename, the dataset is unchanged. `above` is the volume that
    /// has adopted its parent.
    fn adopt(
        &self,
        grain: GrainId,
        _epoch: Epoch,
        _dataset: &str,
        _above: Option<GrainId>,
        _options: DatasetOptions,
    ) -> impl Future<Output = Result<()>> + Send {
        let why = "the node does not store its grains in ZFS; offer the files as a directory (docs/volumes.md#directories-of-a-node)";
        std::future::ready(Err(DatasetError::of("adopt", DatasetId::Grain(grain))(
            Cause::Adoption(why.to_owned()),
        )))
    }

    /// Lists the datasets that can be adopted together with one, each after its parent.
    fn adoptable_children(
        &self,
        _grain: GrainId,
        _dataset: &str,
    ) -> impl Future<Output = Result<Vec<FoundChild>>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Mounts the head of a volume at a relative path in that of another one, until either is unmounted.
    fn mount_in(
        &self,
        grain: GrainId,
        _parent: GrainId,
        _path: &str,
    ) -> impl Future<Output = Result<()>> + Send {
        let why = "the children of a volume need ZFS on Linux; move the volume to such a node, or clone it without them";
        std::future::ready(Err(DatasetError::of("mount", DatasetId::Grain(grain))(
            Cause::Adoption(why.to_owned()),
        )))
    }

    /// Changes role and epoch.
    ///
    /// - Owner to Owner: changes only the epoch.
    /// - Standby to Owner: makes the head writable, with the state of the newest snapshot. Discards an unfinished
    ///   receive.
    /// - To Standby: returns [`Cause::Diverged`] if the head has writes after its newest snapshot.
    fn set_role(
        &self,
        grain: GrainId,
        role: DatasetRole,
        epoch: Epoch,
    ) -> impl Future<Output = Result<Dataset>> + Send;

    /// Returns whether [`Datasets::set_prepared`] has an effect.
    fn prepares_copies(&self) -> bool {
        false
    }

    /// Prepares a Standby for its promotion, or removes what was prepared. [`Datasets::set_role`] is then faster. The
    /// caller repeats this after each receive. Changes neither the role nor the snapshots, and has no effect on an
    /// Owner or a missing dataset. It can take minutes. An interrupted preparation has no effect.
    fn set_prepared(
        &self,
        _grain: GrainId,
        _prepared: bool,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Gives a Standby the properties of an Owner shortly before its promotion, or reverts this. The dataset stays an
    /// unmounted Standby and still receives streams. Has no effect on an Owner or a missing dataset. Opening the
    /// backend reverts the properties, too.
    fn expect_promotion(
        &self,
        _grain: GrainId,
        _expected: bool,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Changes quota, reservation and record size. A new record size applies to data written from then on. Only an
    /// owner is limited by its quota. A backend that enforces quotas returns [`Cause::TooMuch`] and keeps the old one
    /// if the new one is lower and the owner's files are larger. Otherwise it accepts a quota that the files exceed,
    /// and enforces it when they fit: after a failover, the same files can take more space.
    fn set_options(
        &self,
        grain: GrainId,
        options: DatasetOptions,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Sets properties and keeps the others.
    fn set_properties(
        &self,
        id: DatasetId,
        properties: BTreeMap<String, String>,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Returns the path of an owner's head in the file system, for the runtime.
    fn path(&self, grain: GrainId) -> PathBuf;

    /// Makes sure that the owner's head is at its [`path`](Self::path), in case an operator has unmounted or renamed
    /// it. Cheap if it is there. A grain must never start without its head: its writes would end up below the
    /// mountpoint.
    ///
    /// # Errors
    /// Returns an error if the head is gone or cannot be mounted.
    fn ensure_head_mounted(&self, grain: GrainId) -> impl Future<Output = Result<()>> + Send;

    /// Measures what was written since the newest snapshot, or everything if there is none.
    fn written(&self, id: DatasetId) -> impl Future<Output = Result<Written>> + Send;

    /// Describes what snapshots of a grain do not contain, such as ``the special file `dev/null` and 2 more``. Only
    /// snapshots of ordinary directories leave anything out.
    fn left_out(&self, _grain: GrainId) -> impl Future<Output = Result<Vec<String>>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Creates a snapshot of the head. Returns the existing snapshot if there is one with this name. Requires the role
    /// Owner.
    ///
    /// `created` of the result is a moment before the first byte was read, so the snapshot contains everything written
    /// before it. `now` is the wall clock of the caller.
    fn snapshot(
        &self,
        grain: GrainId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> impl Future<Output = Result<Snapshot>> + Send;

    /// Creates snapshots of several heads: at the same moment if the backend can, otherwise one after the other. Each
    /// works like [`Datasets::snapshot`], and a failure does not affect the others. Returns the results in the order of
    /// `snapshots`, each with its dataset.
    fn snapshot_all(
        &self,
        snapshots: &[(GrainId, SnapshotName)],
        now: Timestamp,
    ) -> impl Future<Output = Vec<(GrainId, Result<Frozen>)>> + Send {
        async move {
            let mut all = Vec::new();
            for (grain, name) in snapshots {
                let frozen = async {
                    let snapshot = self.snapshot(*grain, name, now).await?;
                    let dataset = self.get_existing(DatasetId::Grain(*grain)).await?;
                    Ok(Frozen { snapshot, dataset })
                };
                all.push((*grain, frozen.await));
            }
            all
        }
    }

    /// Returns for each snapshot of a grain how many bytes were written since the one before. Returns nothing if the
    /// backend does not measure this.
    fn snapshot_sizes(
        &self,
        _grain: GrainId,
    ) -> impl Future<Output = Result<BTreeMap<Guid, Bytes>>> + Send {
        async { Ok(BTreeMap::new()) }
    }

    /// Removes snapshots by guid and ignores missing ones. Returns an error and removes nothing if one of them is held
    /// or is the newest.
    fn prune(&self, grain: GrainId, guids: &[Guid])
    -> impl Future<Output = Result<Dataset>> + Send;

    /// Holds a snapshot under a tag, for example `last:3` for the last snapshot in common with node 3. A tag holds one
    /// snapshot at a time. Returns [`Cause::Held`] for the tag [`ORIGIN_TAG`].
    fn hold(
        &self,
        grain: GrainId,
        guid: Guid,
        tag: &str,
    ) -> impl Future<Output = Result<Dataset>> + Send;

    /// Releases a tag. Ignores a missing tag and [`ORIGIN_TAG`].
    fn release(&self, grain: GrainId, tag: &str) -> impl Future<Output = Result<()>> + Send;

    /// Writes the stream of a snapshot: all data, or the changes since `from`. Returns its length in bytes. `from` may
    /// be one of [`Dataset::bookmarks`]. Returns [`Cause::Diverged`] if `from` does not come before `to`.
    fn send(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> impl Future<Output = Result<u64>> + Send;

    /// Estimates the length of that stream in bytes.
    fn estimate(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
    ) -> impl Future<Output = Result<u64>> + Send;

    /// Like [`Datasets::estimate`], but only if that is cheap. Returns `None` if the stream would have to be generated
    /// for it.
    fn estimate_cheaply(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
    ) -> impl Future<Output = Result<Option<u64>>> + Send {
        async move { self.estimate(id, from, to).await.map(Some) }
    }

    /// Receives a stream.
    ///
    /// - A full stream creates the dataset as Standby. The dataset must not exist.
    /// - An incremental stream requires the role Standby, and `from` must be the newest snapshot here.
    /// - If the dataset does not exist and `from` is the guid of a sealed template here, the dataset is created as a
    ///   clone of that template, like by [`Datasets::clone_from`], but as Standby.
    ///
    /// Returns [`Cause::Exists`] if the snapshot is here already; this is checked first. The epoch of the dataset
    /// becomes that of `incoming` unless it is higher already. The snapshot appears only once the whole stream is
    /// received, verified and on stable storage. It is then the newest one of the returned dataset.
    fn receive(
        &self,
        grain: GrainId,
        incoming: Incoming,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> impl Future<Output = Result<Dataset>> + Send;

    /// Returns the resume token of an interrupted receive, for the sender. Returns `None` if there is nothing to
    /// resume, which is always the case for a backend that cannot resume a stream.
    fn resume_token(&self, _grain: GrainId) -> impl Future<Output = Result<Option<String>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Writes the rest of a snapshot's stream, given the resume token of another pool. Returns its length in bytes.
    /// Returns [`Cause::NoSnapshot`] if the token belongs to another snapshot or another backend.
    fn resume_send(
        &self,
        id: DatasetId,
        _token: &str,
        to: Guid,
        _out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> impl Future<Output = Result<u64>> + Send {
        async move {
            let found = self.get(id).await?.ok_or(Cause::Missing);
            let refused = found.and(Err(Cause::NoSnapshot(to)));
            refused.map_err(DatasetError::of("resume the stream of", id))
        }
    }

    /// Preserves a diverged head as an orphan, and returns the orphan.
    ///
    /// The whole dataset becomes `Orphan(grain, epoch it had)`, with a last snapshot named `orphan_name`.
    /// `grains/<grain_id>` becomes a Standby that ends at `base`, or does not exist any more if `base` is `None`.
    /// Properties, quota and the holds up to `base` stay with the Standby. No data is lost or sent over the network.
    ///
    /// Restartable at every step: an orphan of this grain that ends with `orphan_name` was created by an earlier call,
    /// and is completed.
    fn orphan_head(
        &self,
        grain: GrainId,
        base: Option<Guid>,
        orphan_name: &SnapshotName,
        now: Timestamp,
    ) -> impl Future<Output = Result<Dataset>> + Send;

    /// Makes an orphan the dataset of its grain again: a Standby with all its snapshots and the epoch in which it was
    /// written.
    ///
    /// A Standby in its place is removed if all its snapshots also belong to the orphan and nothing was written since.
    /// Otherwise both stay, and the result is [`Cause::Diverged`]. An Owner in its place is [`Cause::WrongRole`].
    /// Copies no data.
    ///
    /// Restartable at every step: an orphan that is in its grain's place already is [`Cause::Missing`].
    fn restore_orphan(
        &self,
        grain: GrainId,
        epoch: Epoch,
    ) -> impl Future<Output = Result<Dataset>> + Send;

    /// Makes the head of an Owner equal to one of its snapshots. Removes no snapshot. The caller must have taken a
    /// snapshot of the head, and the grain must not run.
    fn restore(&self, grain: GrainId, guid: Guid) -> impl Future<Output = Result<()>> + Send;

    /// Creates a dataset with the role Owner from a snapshot of another dataset. That snapshot, with the same guid, is
    /// the first one of the new dataset. It is held under [`ORIGIN_TAG`] as long as the dataset exists.
    ///
    /// A clone of a template shares its data if the backend can. A clone of a clone shares the data of their template,
    /// whose snapshot then comes before the given one.
    fn clone_from(
        &self,
        from: DatasetId,
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Creates an empty, writable folder to unpack a new template into. Removes what an earlier call left unsealed.
    /// Returns [`Cause::Exists`] if the template is sealed.
    fn begin_template(&self, template: TemplateId) -> impl Future<Output = Result<PathBuf>> + Send;

    /// Creates the snapshot of an unpacked template, which never changes after that. Returns the existing snapshot if
    /// the template is sealed already.
    fn seal_template(
        &self,
        template: TemplateId,
        now: Timestamp,
    ) -> impl Future<Output = Result<Snapshot>> + Send;

    /// Receives the full stream of a sealed template. Replaces a template that was begun here and not sealed.
    fn receive_template(
        &self,
        template: TemplateId,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> impl Future<Output = Result<Snapshot>> + Send;

    /// Creates a view of a head or snapshot, which must only be read. The files of a grain keep their modes. Programs
    /// cannot be run from an orphan. Returns the same path for the same arguments. Without a guid, shows the head, or
    /// the newest snapshot of a dataset without a head.
    fn view(
        &self,
        id: DatasetId,
        guid: Option<Guid>,
    ) -> impl Future<Output = Result<PathBuf>> + Send;

    /// Removes all views of a dataset, if there are any. Views also end with the daemon.
    fn unmount_views(&self, id: DatasetId) -> impl Future<Output = Result<()>> + Send;

    /// Returns what changed in the head since a snapshot, at most `limit` changes.
    fn diff(
        &self,
        id: DatasetId,
        from: Guid,
        limit: usize,
    ) -> impl Future<Output = Result<Diff>> + Send;

    /// Removes a dataset with all its snapshots and views. Ignores a missing one. Returns [`Cause::Held`] for a
    /// template whose data is still shared by grains here. Snapshots of other programs keep their data, as do datasets
    /// that administrators have created below this one, and [`Datasets::health`] reports them.
    fn destroy(&self, id: DatasetId) -> impl Future<Output = Result<()>> + Send;

    /// Returns the space of the storage that holds the datasets.
    fn space(&self) -> impl Future<Output = Result<Space>> + Send;

    /// Returns the health of the storage that holds the datasets. Only ZFS can detect problems. `used` and `free` are
    /// zero, because [`Datasets::space`] can fail on its own.
    fn health(&self) -> impl Future<Output = Result<PoolFacts>> + Send {
        std::future::ready(Ok(PoolFacts::default()))
    }

    /// Starts a scrub, which reads and verifies all data in the background. Does nothing if the last scrub ended after
    /// `before`, one is running, or the pool is younger than `before`. Returns whether it started one, which is never
    /// the case for a backend that cannot scrub.
    fn scrub(&self, _before: Timestamp) -> impl Future<Output = Result<bool>> + Send {
        std::future::ready(Ok(false))
    }
}
