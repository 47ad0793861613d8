//! In-memory datasets: a head is a map from path to contents, and a snapshot is a frozen copy of it. Stores no modes
//! and no links, cannot resume an interrupted stream, and copies templates as a whole. Guids are derived from a seed
//! and a counter, so that a scenario is the same at every run.
//!
//! **Invariant:** it passes the same contract tests as the real backends, so it rejects what they reject.
//!
//! **Never:** access a disk.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use scrap_host_os::sync::lock;
use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::datasets::{
    Cause, Dataset, DatasetError, DatasetId, DatasetOptions, DatasetRole, Datasets, Diff, Incoming,
    ORIGIN_TAG, OtherDatasets, Result, Space, Written, check, template_name, write_error,
};

mod stored;
mod stream;
mod test_access;

use stored::{MemPool, MemTree, StoredDataset, change_role, create_orphan, restore_orphan};

/// In-memory implementation of [`Datasets`]. Clones share the same state, like two handles of one pool.
#[derive(Debug, Clone)]
pub struct MemDatasets {
    state: Arc<Mutex<MemPool>>,
}

impl MemDatasets {
    /// Creates an empty pool of 1 TiB. Two nodes of one test need different seeds, or their guids collide.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let space = Space { total: Bytes(1 << 40), free: Bytes(1 << 40) };
        // Keeps seeds far apart, so that the counters of neighbouring seeds never overlap.
        let seed = seed.wrapping_mul(0xd134_2543_de82_ef95);
        let (stored, views, children) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let state = MemPool { seed, guids: 0, space, stored, views, children };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    fn with<T>(
        &self,
        id: DatasetId,
        work: &'static str,
        action: impl FnOnce(&mut MemPool, DatasetId) -> std::result::Result<T, Cause>,
    ) -> Result<T> {
        let result = action(&mut lock(&self.state), id);
        result.map_err(DatasetError::of(work, id))
    }
}

/// Checks a stream against the existing datasets before anything changes.
fn check_stream(
    state: &MemPool,
    id: DatasetId,
    from: Option<Guid>,
    header: &stream::MemStreamHeader,
) -> std::result::Result<(), Cause> {
    let stored = state.stored.get(&id);
    if stored.is_some_and(|stored| stored.position(header.snapshot.guid).is_ok()) {
        return Err(Cause::Exists);
    }
    check::base(header.from, from)?;
    let Some(stored) = stored else {
        let cloned = from.is_none_or(|from| state.template(from).is_some());
        return if cloned { Ok(()) } else { Err(Cause::Missing) };
    };
    check::increment(stored.role, stored.newest(), from)
}

/// Checks that a stream contains a whole template, and that this template is not sealed here yet.
fn check_template_stream(
    state: &MemPool,
    id: DatasetId,
    header: &stream::MemStreamHeader,
) -> std::result::Result<(), Cause> {
    let is_sealed = state.stored.get(&id).is_some_and(|stored| stored.newest().is_some());
    check::template(is_sealed, header.from, &header.snapshot)
}

impl Datasets for MemDatasets {
    async fn list(&self) -> Result<Vec<Dataset>> {
        let state = lock(&self.state);
        Ok(state.stored.iter().map(|(id, stored)| stored.describe(*id)).collect())
    }

    async fn other_datasets(&self) -> Result<OtherDatasets> {
        let children = lock(&self.state).children.clone();
        Ok(OtherDatasets { children, ..OtherDatasets::default() })
    }

    async fn get(&self, id: DatasetId) -> Result<Option<Dataset>> {
        Ok(lock(&self.state).stored.get(&id).map(|stored| stored.describe(id)))
    }

    async fn create(&self, grain: GrainId, epoch: Epoch, options: DatasetOptions) -> Result<()> {
        self.with(DatasetId::Grain(grain), "create", |state, id| {
            if state.stored.contains_key(&id) {
                return Err(Cause::Exists);
            }
            state.stored.insert(id, StoredDataset::new(DatasetRole::Owner, epoch, options));
            Ok(())
        })
    }

    async fn set_role(&self, grain: GrainId, role: DatasetRole, epoch: Epoch) -> Result<Dataset> {
        self.with(DatasetId::Grain(grain), "change the role of", |state, id| {
            let stored = state.find(id)?;
            change_role(stored, role, epoch)?;
            Ok(stored.describe(id))
        })
    }

    async fn set_options(&self, grain: GrainId, options: DatasetOptions) -> Result<()> {
        self.with(DatasetId::Grain(grain), "set the limits of", |state, id| {
            let stored = state.find(id)?;
            if stored.role == DatasetRole::Owner {
                let live = stored.written().head;
                Cause::check_quota(live, stored.options.quota, options.quota)?;
            }
            stored.options = options;
            Ok(())
        })
    }

    async fn set_properties(
        &self,
        id: DatasetId,
        properties: BTreeMap<String, String>,
    ) -> Result<()> {
        self.with(id, "set properties of", |state, id| {
            state.find(id)?.properties.extend(properties);
            Ok(())
        })
    }

    fn path(&self, grain: GrainId) -> PathBuf {
        PathBuf::from(format!("/mem/grains/{grain}"))
    }

    async fn ensure_head_mounted(&self, grain: GrainId) -> Result<()> {
        self.with(DatasetId::Grain(grain), "open", |state, id| {
            check::role(state.find(id)?.role, DatasetRole::Owner)
        })
    }

    async fn written(&self, id: DatasetId) -> Result<Written> {
        self.with(id, "measure", |state, id| Ok(state.find(id)?.written()))
    }

    async fn snapshot(
        &self,
        grain: GrainId,
        name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Snapshot> {
        self.with(DatasetId::Grain(grain), "snapshot", |state, id| {
            let stored = state.find(id)?;
            let exists = stored.line.iter().any(|(snapshot, _)| snapshot.name == *name);
            if stored.role != DatasetRole::Owner && !exists {
                return Err(Cause::WrongRole { is: stored.role });
            }
            state.snapshot(id, name, now)
        })
    }

    async fn prune(&self, grain: GrainId, guids: &[Guid]) -> Result<Dataset> {
        self.with(DatasetId::Grain(grain), "prune", |state, id| {
            let stored = state.find(id)?;
            for guid in guids {
                check::prunable(*guid, &stored.holds, stored.newest())?;
            }
            stored.line.retain(|(snapshot, _)| !guids.contains(&snapshot.guid));
            Ok(stored.describe(id))
        })
    }

    async fn hold(&self, grain: GrainId, guid: Guid, tag: &str) -> Result<Dataset> {
        self.with(DatasetId::Grain(grain), "hold a snapshot of", |state, id| {
            let stored = state.find(id)?;
            stored.position(guid)?;
            if tag == ORIGIN_TAG {
                return Err(Cause::Held(format!("the tag `{tag}` is reserved")));
            }
            stored.holds.insert(tag.to_owned(), guid);
            Ok(stored.describe(id))
        })
    }

    async fn release(&self, grain: GrainId, tag: &str) -> Result<()> {
        self.with(DatasetId::Grain(grain), "release a snapshot of", |state, id| {
            let stored = state.find(id)?;
            if tag != ORIGIN_TAG {
                stored.holds.remove(tag);
            }
            Ok(())
        })
    }

    async fn send(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        let bytes = self.with(id, "send", |state, id| encode(state.find(id)?, from, to))?;
        let written = async { out.write_all(&bytes).await.and(out.flush().await) };
        written.await.map_err(write_error).map_err(DatasetError::of("send", id))?;
        Ok(bytes.len() as u64)
    }

    async fn estimate(&self, id: DatasetId, from: Option<Guid>, to: Guid) -> Result<u64> {
        self.with(id, "estimate the stream of", |state, id| {
            Ok(encode(state.find(id)?, from, to)?.len() as u64)
        })
    }

    async fn receive(
        &self,
        grain: GrainId,
        incoming: Incoming,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Dataset> {
        let id = DatasetId::Grain(grain);
        let Incoming { epoch, from, resumed, is_final_increment: _ } = incoming;
        let failed = DatasetError::of("receive into", id);
        if resumed {
            let why = "there is no interrupted receive to resume";
            return Err(failed(Cause::BadStream(why.to_owned())));
        }
        let header = stream::read_header(input).await.map_err(failed)?;
        check_stream(&lock(&self.state), id, from, &header).map_err(failed)?;
        if header.length() > lock(&self.state).space().free.0 {
            return Err(failed(Cause::NoSpace));
        }
        let changes = stream::read_body(&header, input).await.map_err(failed)?;
        self.with(id, "receive into", |state, id| {
            // Checked again: the datasets may have changed while the stream was received.
            check_stream(state, id, from, &header)?;
            let origin = from.and_then(|from| state.template(from)).cloned();
            let stored = state.stored.entry(id).or_insert_with(|| {
                let mut stored =
                    StoredDataset::new(DatasetRole::Standby, epoch, DatasetOptions::default());
                stored.set_origin(origin);
                stored
            });
            let mut tree = stored.newest_tree();
            tree.retain(|path, _| !header.removed.contains(path));
            tree.extend(changes);
            stored.line.push((header.snapshot, tree));
            stored.epoch = stored.epoch.max(epoch);
            Ok(stored.describe(id))
        })
    }

    async fn orphan_head(
        &self,
        grain: GrainId,
        base: Option<Guid>,
        orphan_name: &SnapshotName,
        now: Timestamp,
    ) -> Result<Dataset> {
        self.with(DatasetId::Grain(grain), "create an orphan of", |state, _| {
            create_orphan(state, grain, base, orphan_name, now)
        })
    }

    async fn restore_orphan(&self, grain: GrainId, epoch: Epoch) -> Result<Dataset> {
        self.with(DatasetId::Orphan(grain, epoch), "restore", |state, _| {
            restore_orphan(state, grain, epoch)
        })
    }

    async fn restore(&self, grain: GrainId, guid: Guid) -> Result<()> {
        self.with(DatasetId::Grain(grain), "restore", |state, id| {
            let stored = state.find(id)?;
            check::role(stored.role, DatasetRole::Owner)?;
            stored.head = Some(stored.tree(guid)?.clone());
            Ok(())
        })
    }

    async fn clone_from(
        &self,
        from: DatasetId,
        guid: Guid,
        to: GrainId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        self.with(from, "clone", |state, from| {
            let source = state.find(from)?;
            let origin =
                source.line.get(source.position(guid)?).cloned().ok_or(Cause::NoSnapshot(guid))?;
            let id = DatasetId::Grain(to);
            if state.stored.contains_key(&id) {
                return Err(Cause::Exists);
            }
            let mut stored = StoredDataset::new(DatasetRole::Owner, epoch, options);
            stored.set_origin(Some(origin));
            state.stored.insert(id, stored);
            Ok(())
        })
    }

    async fn begin_template(&self, template: TemplateId) -> Result<PathBuf> {
        self.with(DatasetId::Template(template), "create", |state, id| {
            if state.stored.get(&id).is_some_and(|stored| stored.newest().is_some()) {
                return Err(Cause::Exists);
            }
            state.stored.insert(
                id,
                StoredDataset::new(DatasetRole::Template, Epoch(0), DatasetOptions::default()),
            );
            Ok(PathBuf::from(format!("/mem/{id}")))
        })
    }

    async fn seal_template(&self, template: TemplateId, now: Timestamp) -> Result<Snapshot> {
        self.with(DatasetId::Template(template), "seal", |state, id| {
            let snapshot = state.snapshot(id, &template_name(), now)?;
            state.find(id)?.head = None;
            Ok(snapshot)
        })
    }

    async fn receive_template(
        &self,
        template: TemplateId,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Snapshot> {
        let id = DatasetId::Template(template);
        let failed = DatasetError::of("receive", id);
        let header = stream::read_header(input).await.map_err(failed)?;
        check_template_stream(&lock(&self.state), id, &header).map_err(failed)?;
        let tree = stream::read_body(&header, input).await.map_err(failed)?;
        self.with(id, "receive", |state, id| {
            check_template_stream(state, id, &header)?;
            let mut stored =
                StoredDataset::new(DatasetRole::Template, Epoch(0), DatasetOptions::default());
            stored.head = None;
            stored.line.push((header.snapshot.clone(), tree));
            state.stored.insert(id, stored);
            Ok(header.snapshot)
        })
    }

    async fn view(&self, id: DatasetId, guid: Option<Guid>) -> Result<PathBuf> {
        self.with(id, "create a view of", |state, id| {
            let stored = state.find(id)?;
            let tree = match guid {
                Some(guid) => stored.tree(guid)?.clone(),
                None => stored.current_tree(),
            };
            let state_name = guid.map_or("head".to_owned(), |guid| guid.to_string());
            let path = PathBuf::from(format!("/mem/views/{id}/{state_name}"));
            state.views.insert(path.clone(), (id, tree));
            Ok(path)
        })
    }

    async fn unmount_views(&self, id: DatasetId) -> Result<()> {
        lock(&self.state).views.retain(|_, (of, _)| *of != id);
        Ok(())
    }

    async fn diff(&self, id: DatasetId, from: Guid, limit: usize) -> Result<Diff> {
        self.with(id, "compare", |state, id| {
            let stored = state.find(id)?;
            Ok(Diff::between(stored.tree(from)?, &stored.current_tree(), String::as_bytes, limit))
        })
    }

    async fn destroy(&self, id: DatasetId) -> Result<()> {
        let mut state = lock(&self.state);
        state.stored.remove(&id);
        state.views.retain(|_, (of, _)| *of != id);
        Ok(())
    }

    async fn space(&self) -> Result<Space> {
        Ok(lock(&self.state).space())
    }
}

fn encode(
    stored: &StoredDataset,
    from: Option<Guid>,
    to: Guid,
) -> std::result::Result<Vec<u8>, Cause> {
    let empty = MemTree::new();
    let at = stored.position(to)?;
    let (snapshot, new) = stored.line.get(at).ok_or(Cause::NoSnapshot(to))?;
    let old = match from {
        Some(guid) if stored.position(guid)? >= at => {
            return Err(Cause::Diverged { newest: Some(to), from });
        }
        Some(guid) => stored.tree(guid)?,
        None => &empty,
    };
    stream::encode(from, snapshot, old, new)
}
