//! Sends and receives streams between this pool and another one. A receive writes to a staging folder and takes effect
//! with one rename or one replaced `meta.json`. It holds the dataset's lock only for that last step, so that a stalled
//! sender never blocks a promotion.

use std::path::PathBuf;

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

use super::files::{self, Result, Staging};
use super::folder::{Folder, Meta, SnapshotRecord, StoredRole};
use super::manifest::SnapshotManifest;
use super::pack::{PackWriter, Packs};
use super::stream::{self, Assembly, DirStreamHeader, DirStreamPlan, MAGIC, MissingChunks, Tag};
use super::{DirBackend, head, ready};
use crate::datasets::{Cause, DatasetId, DatasetOptions, check, invalid_stream, read_error};

/// Plans the stream of a snapshot. The caller must hold the dataset's lock.
pub(super) fn plan(folder: &Folder, from: Option<Guid>, to: Guid) -> Result<DirStreamPlan> {
    let meta = folder.existing_meta()?;
    let row = meta.snapshot_record(to)?;
    if let Some(guid) = from {
        meta.snapshot_record(guid)?;
        let at = |guid| meta.line.iter().position(|row| row.snapshot.guid == guid);
        if at(guid) >= at(to) {
            return Err(Cause::Diverged { newest: Some(to), from });
        }
    }
    let old = from.map(|from| folder.manifest(meta.snapshot_record(from)?)).transpose()?;
    DirStreamPlan::new(old.as_ref(), &folder.manifest(row)?, row.manifest)
}

/// Writes a planned stream in pieces. `emit` returns false once the receiver is gone. Needs no lock: packs never
/// change, and if one was rewritten meanwhile, its chunks are looked up again.
pub(super) fn write_stream(
    folder: &Folder,
    plan: DirStreamPlan,
    mut emit: impl FnMut(Vec<u8>) -> bool,
) -> Result<()> {
    let mut hasher = blake3::Hasher::new();
    let mut packs = folder.packs()?;
    let mut send = |bytes: Vec<u8>| {
        hasher.update(&bytes);
        emit(bytes).then_some(()).ok_or_else(|| invalid_stream("its reader has closed it"))
    };
    send(MAGIC.to_vec())?;
    for frame in plan.frames {
        send(frame)?;
    }
    for (hash, _) in plan.chunks {
        let chunk = match packs.read(&hash) {
            Ok(chunk) => chunk,
            Err(_) => {
                packs = folder.packs()?;
                packs.read(&hash)?
            }
        };
        send(stream::frame(Tag::Chunk, &chunk)?)?;
    }
    let hash = *hasher.finalize().as_bytes();
    let end = stream::frame(Tag::End, &hash)?;
    emit(end).then_some(()).ok_or_else(|| invalid_stream("its reader has closed it"))
}

/// A frame that the reader passes to the worker.
pub(super) type StreamFrame = (Tag, Vec<u8>);

/// Reads the frames of a stream until it ends or the worker stops accepting them.
pub(super) async fn read_frames(
    input: &mut (dyn AsyncRead + Send + Unpin),
    frames: mpsc::Sender<StreamFrame>,
) -> Result<()> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).await.map_err(read_error)?;
    if magic != *MAGIC {
        return Err(Cause::other_backend("dir"));
    }
    loop {
        let tag = input.read_u8().await.map_err(read_error)?;
        let tag = Tag::from_byte(tag).ok_or_else(|| {
            invalid_stream(format!("it contains a frame of the unknown type {tag}"))
        })?;
        let length = input.read_u32().await.map_err(read_error)?;
        if length > tag.limit() {
            return Err(invalid_stream(format!("a frame of {length} bytes is too long")));
        }
        let mut payload = Vec::new();
        let mut limited = (&mut *input).take(u64::from(length));
        limited.read_to_end(&mut payload).await.map_err(read_error)?;
        if payload.len() as u64 != u64::from(length) {
            return Err(invalid_stream("it ends too early"));
        }
        if frames.send((tag, payload)).await.is_err() || tag == Tag::End {
            return Ok(());
        }
    }
}

/// A receive into a grain's dataset or a new template.
pub(super) struct Receive {
    pub(super) id: DatasetId,
    pub(super) epoch: Epoch,
    pub(super) from: Option<Guid>,
}

/// Base of an incremental stream: the common snapshot, and the folder that has its packs.
struct Base {
    folder: Folder,
    row: SnapshotRecord,
}

impl Receive {
    /// Checks a stream against the existing datasets before anything changes.
    fn check_stream(
        &self,
        inner: &DirBackend,
        meta: Option<&Meta>,
        header: &DirStreamHeader,
    ) -> Result<()> {
        if meta.is_some_and(|meta| meta.snapshot_record(header.snapshot.guid).is_ok()) {
            return Err(Cause::Exists);
        }
        check::base(header.from, self.from)?;
        if matches!(self.id, DatasetId::Template(_)) {
            let is_sealed = meta.is_some_and(|meta| meta.newest().is_some());
            return check::template(is_sealed, header.from, &header.snapshot);
        }
        let Some(meta) = meta else {
            let Some(from) = self.from else { return Ok(()) };
            return inner.template(from)?.map(|_| ()).ok_or(Cause::Missing);
        };
        check::increment(meta.role_of(self.id), meta.newest(), self.from)
    }

    /// Returns the base of the stream: the dataset's own newest snapshot, or the template that it is a clone of.
    fn base(&self, inner: &DirBackend, meta: Option<&Meta>) -> Result<Option<Base>> {
        let Some(from) = self.from else { return Ok(None) };
        let Some(meta) = meta else {
            let found = inner.template(from)?;
            return Ok(found.map(|(folder, row)| Base { folder, row }));
        };
        Ok(Some(Base { folder: inner.folder(self.id), row: meta.snapshot_record(from)?.clone() }))
    }

    /// Receives the frames. Must run on a thread that may block.
    pub(super) fn run(
        &self,
        inner: &DirBackend,
        frames: mpsc::Receiver<StreamFrame>,
    ) -> Result<Snapshot> {
        let folder = inner.folder(self.id);
        let generation = inner.generation(self.id);
        let mut frames = FrameReceiver::new(frames);
        let (tag, payload) = frames.next()?;
        if tag != Tag::Header {
            return Err(invalid_stream("it does not begin with a header"));
        }
        let header: DirStreamHeader = serde_json::from_slice(&payload).map_err(invalid_stream)?;
        let meta = folder.meta()?;
        self.check_stream(inner, meta.as_ref(), &header)?;
        inner.check_space(header.bytes)?;
        let base = self.base(inner, meta.as_ref())?;
        let (_staging, new) = inner.stage("receive")?;
        let manifest = Self::receive_contents(&mut frames, &new, &header, base.as_ref())?;
        let checksum = new.store_manifest(&manifest)?;
        let row = SnapshotRecord { snapshot: header.snapshot.clone(), manifest: checksum };
        let _guard = inner.dataset_lock(self.id).blocking_lock_owned();
        if inner.generation(self.id) != generation {
            return Err(invalid_stream("another operation changed the dataset during the receive"));
        }
        self.commit(inner, &new, row, &manifest, &header)?;
        Ok(header.snapshot)
    }

    /// Receives everything after the header: first all lines, then all chunks, then the end.
    fn receive_contents(
        frames: &mut FrameReceiver,
        new: &Folder,
        header: &DirStreamHeader,
        base: Option<&Base>,
    ) -> Result<SnapshotManifest> {
        let base_manifest = base.map(|base| base.folder.manifest(&base.row)).transpose()?;
        let mut assembly = Assembly::new(header.clone(), base_manifest);
        let mut frame = frames.next()?;
        loop {
            match frame.0 {
                Tag::Header => return Err(invalid_stream("it has two headers")),
                Tag::Removed => assembly.remove(&frame.1)?,
                Tag::Entries => assembly.add(&frame.1)?,
                Tag::Chunk | Tag::End => break,
            }
            frame = frames.next()?;
        }
        let manifest = assembly.finish()?;
        let here = base.map_or(new, |base| &base.folder).packs()?;
        // The closure takes the packs, so that they are closed before the long receive.
        let mut needed = MissingChunks::new(&manifest, header, move |hash| here.length(hash))?;
        let mut pack = PackWriter::new(&new.packs_dir())?;
        loop {
            match frame.0 {
                Tag::Chunk => {
                    if let Some(hash) = needed.take(&frame.1)? {
                        pack.add(hash, &frame.1)?;
                    }
                }
                Tag::End => break,
                Tag::Header | Tag::Removed | Tag::Entries => {
                    return Err(invalid_stream("its frames are out of order"));
                }
            }
            frame = frames.next()?;
        }
        if frame.1 != frames.before_last {
            return Err(invalid_stream("it does not match its checksum"));
        }
        needed.finish()?;
        pack.finish()?;
        Ok(manifest)
    }

    /// Adds the received snapshot to the dataset. Repeats all checks, because the datasets may have changed while the
    /// stream was received.
    fn commit(
        &self,
        inner: &DirBackend,
        new: &Folder,
        row: SnapshotRecord,
        manifest: &SnapshotManifest,
        header: &DirStreamHeader,
    ) -> Result<()> {
        let folder = inner.folder(self.id);
        let meta = folder.meta()?;
        self.check_stream(inner, meta.as_ref(), header)?;
        let is_template = matches!(self.id, DatasetId::Template(_));
        let Some(mut meta) = meta.filter(|_| !is_template) else {
            self.create_dataset(inner, new, row, manifest)?;
            // Removes a template that was begun and never sealed.
            inner.discard(&folder.path)?;
            return files::rename(&new.path, &folder.path);
        };
        let moved = move_packs(new, &folder)?;
        let packs = folder.packs()?;
        if let Err(why) = check_chunks(manifest, &packs) {
            // A prune removed a chunk that this stream relied on. The next attempt sends it.
            moved.iter().try_for_each(|path| files::remove_file(path))?;
            return Err(why);
        }
        let guid = row.snapshot.guid;
        files::rename(&new.manifest_path(guid), &folder.manifest_path(guid))?;
        meta.line.push(row);
        meta.epoch = meta.epoch.max(self.epoch);
        meta.packed = Bytes(packs.size());
        folder.save(&meta)
    }

    /// Completes a new dataset from the received data. It is still in the staging folder.
    fn create_dataset(
        &self,
        inner: &DirBackend,
        new: &Folder,
        row: SnapshotRecord,
        manifest: &SnapshotManifest,
    ) -> Result<()> {
        let role = match self.id {
            DatasetId::Grain(_) | DatasetId::Orphan(..) => StoredRole::Standby,
            DatasetId::Template(_) => StoredRole::Template,
        };
        let mut meta = Meta::new(role, self.epoch, DatasetOptions::default());
        if let Some(base) = self.base(inner, None)? {
            new.link_from(&base.folder, std::slice::from_ref(&base.row))?;
            meta.set_origin(base.row);
            check_chunks(manifest, &new.packs()?)?;
        }
        meta.line.push(row);
        // Removes the packs that only the template needs.
        new.collect_garbage(&mut meta)?;
        new.save(&meta)
    }
}

/// The frames of a stream as they arrive, and the hash of everything before the last one.
struct FrameReceiver {
    channel: mpsc::Receiver<StreamFrame>,
    hasher: blake3::Hasher,
    before_last: [u8; 32],
}

impl FrameReceiver {
    fn new(channel: mpsc::Receiver<StreamFrame>) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(MAGIC);
        Self { channel, hasher, before_last: [0; 32] }
    }

    fn next(&mut self) -> Result<StreamFrame> {
        let (tag, payload) =
            self.channel.blocking_recv().ok_or_else(|| invalid_stream("it ends too early"))?;
        if tag == Tag::End {
            self.before_last = *self.hasher.finalize().as_bytes();
        }
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        self.hasher.update(&[tag as u8]).update(&length.to_be_bytes()).update(&payload);
        Ok((tag, payload))
    }
}

fn move_packs(new: &Folder, folder: &Folder) -> Result<Vec<PathBuf>> {
    let mut moved = Vec::new();
    for name in files::names(&new.packs_dir())? {
        let to = folder.packs_dir().join(&name);
        files::rename(&new.packs_dir().join(&name), &to)?;
        moved.push(to);
    }
    Ok(moved)
}

/// Checks that the packs contain all chunks of a manifest.
fn check_chunks(manifest: &SnapshotManifest, packs: &Packs) -> Result<()> {
    let missing = manifest.chunks().keys().filter(|hash| packs.length(hash).is_none()).count();
    let why = format!("{missing} chunks that it depends on were pruned during the receive");
    if missing == 0 { Ok(()) } else { Err(invalid_stream(why)) }
}

/// Makes a dataset an Owner, with its newest snapshot as the head.
pub(super) fn promote(inner: &DirBackend, folder: &Folder, meta: &mut Meta) -> Result<()> {
    let newest = meta.line.last();
    let prepared = newest.map(|newest| ready::become_head(inner, folder, newest)).transpose()?;
    match prepared.flatten() {
        Some(size) => meta.head = size,
        None => create_head(inner, folder, meta)?,
    }
    meta.role = StoredRole::Owner;
    folder.save(meta)
}

/// Creates the head from the newest snapshot.
fn create_head(inner: &DirBackend, folder: &Folder, meta: &mut Meta) -> Result<()> {
    let staging = Staging::new(&inner.tmp(), "promote")?;
    let head_path = staging.path().join("head");
    match meta.line.last() {
        Some(row) => {
            let index = head::create_head(folder, row, &head_path)?;
            index.save(&folder.index_path(), row.snapshot.guid)?;
            meta.head = Bytes(folder.manifest(row)?.size());
        }
        None => files::make_dir(&head_path, 0o755)?,
    }
    // Left by an unfinished demotion. The newest snapshot contains it.
    inner.discard(&folder.head())?;
    files::rename(&head_path, &folder.head())
}
