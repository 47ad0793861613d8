//! Streams between the pool of the node and a store, and the bookmarks at which the next streams begin.

use std::sync::atomic::{AtomicU64, Ordering};

use scrap_host_os::sys::files::ZFS_ACL_TYPE;
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::ZfsStore;
use crate::datasets::system::random;
use crate::datasets::{Cause, DatasetId, Datasets as _};
use crate::zfs::Result;
use crate::zfs::command::ZfsCommand;
use crate::zfs::stream::PIECE;
use crate::zfs::temporary::{RESTRICTED, TemporaryDataset};

/// Begins the name of a bookmark, and of the tag of a hold where there are no bookmarks.
const BASE: &str = "backup.";
/// The clone through which a backup in a removable pool is read.
const VIEW: &str = "view";

/// Where a stream is received.
pub struct Destination {
    /// The dataset that a full stream creates.
    pub chain: String,
    /// Name of the new snapshot.
    pub snapshot: String,
    /// The dataset with the newest backup, and the guid of this backup.
    pub previous: Option<(String, Guid)>,
    /// A name for people, which a new dataset gets as the property `scrap:name`.
    pub name: String,
    /// Whether the store keeps the received part if the stream is interrupted.
    pub resumable: bool,
}

/// The name of a new backup relative to the root, the size of its files, and the length of its stream.
pub type Sent = (String, Bytes, Bytes);

/// Passes the stream of one command to another one, and counts its bytes.
async fn pipe(
    (sender, send): (&ZfsCommand, &[&str]),
    (receiver, receive): (&ZfsCommand, &[&str]),
    progress: &AtomicU64,
) -> Result<()> {
    let mut sending = sender.start_output_stream(send)?;
    let mut receiving = receiver.start_input_stream(receive)?;
    let mut piece = vec![0; PIECE];
    loop {
        let read = sending.read(&mut piece).await?;
        if read == 0 {
            let (sent, received) = tokio::join!(sending.end(), receiving.end());
            return sent.and(received);
        }
        if !receiving.write(piece.get(..read).unwrap_or_default()).await? {
            let ((), received) = tokio::join!(sending.kill(), receiving.end());
            return received;
        }
        progress.fetch_add(u64::try_from(read).unwrap_or_default(), Ordering::Relaxed);
    }
}

impl ZfsStore {
    /// Sends a snapshot of a dataset of this node: as an increment if the node has the previous backup.
    pub async fn save_snapshot(&self, id: DatasetId, guid: Guid, to: &Destination) -> Result<Sent> {
        let found = self.local.inner.get_existing(id).await?;
        let snapshot = found.find_snapshot(guid)?;
        let size = Bytes(snapshot.referenced);
        if let Some((chain, previous)) = &to.previous {
            let bookmark = || format!(".{previous}");
            let mut bookmarks = self.bookmarks(&found.name).await?.into_iter();
            let base = found.base(*previous).ok().map(|base| base.full.clone());
            if let Some(base) = base.or_else(|| bookmarks.find(|name| name.ends_with(&bookmark())))
            {
                match self.send(Some(&base), &snapshot.full, chain, to).await {
                    Ok((name, length)) => return Ok((name, size, length)),
                    // One of the two has gone back to an earlier state.
                    Err(Cause::Diverged { .. } | Cause::Missing | Cause::Exists) => (),
                    Err(Cause::Program { message, .. }) if message.contains("not an earlier") => (),
                    Err(cause) => return Err(cause),
                }
            }
        }
        let (name, length) = self.send(None, &snapshot.full, &to.chain, to).await?;
        Ok((name, size, length))
    }

    /// Sends the present files of a temporary dataset.
    pub async fn save_temporary(
        &self,
        dataset: &TemporaryDataset,
        to: &Destination,
    ) -> Result<Sent> {
        let snapshot = format!("{}@backup", dataset.name);
        // Some versions write cached files only when they are unmounted.
        self.local.inner.unmount(&dataset.name).await?;
        dataset.tools.zfs(&["snapshot", &snapshot]).await?;
        let (name, length) = self.send(None, &snapshot, &to.chain, to).await?;
        Ok((name, length, length))
    }

    async fn send(
        &self,
        base: Option<&str>,
        snapshot: &str,
        chain: &str,
        to: &Destination,
    ) -> Result<(String, Bytes)> {
        let send = self.local.inner.send_arguments(base, snapshot);
        self.receive(&send, chain, base.is_none(), to).await
    }

    /// Runs `zfs send` on this node, and receives its stream. `is_first`: the chain has no backup yet.
    pub(super) async fn receive(
        &self,
        send: &[&str],
        chain: &str,
        is_first: bool,
        to: &Destination,
    ) -> Result<(String, Bytes)> {
        let (name, length) = (format!("{chain}@{}", to.snapshot), AtomicU64::new(0));
        let receive = ["receive", if to.resumable { "-su" } else { "-u" }, &self.below(&name)];
        match pipe((&self.local.inner.tools, send), (&self.tools, &receive), &length).await {
            // The part would leave no space for other backups.
            Err(Cause::NoSpace) if to.resumable => {
                return self.discard_part(chain).await.and(Err(Cause::NoSpace));
            }
            piped => piped?,
        }
        if is_first {
            self.tools
                .zfs(&["set", &format!("scrap:name={}", to.name), &self.below(chain)])
                .await?;
        }
        Ok((name, Bytes(length.into_inner())))
    }

    /// Returns the full names of the bookmarks for backups.
    async fn bookmarks(&self, dataset: &str) -> Result<Vec<String>> {
        let local = &self.local.inner;
        if !local.capabilities.bookmarks {
            return Ok(Vec::new());
        }
        let out = local
            .tools
            .zfs(&["list", "-H", "-d", "1", "-t", "bookmark", "-o", "name", dataset])
            .await?;
        let prefix = format!("{dataset}#{BASE}");
        Ok(out.lines().filter(|name| name.starts_with(&prefix)).map(str::to_owned).collect())
    }

    /// Keeps a snapshot of a grain as the base of the next stream to this store. A bookmark needs no space, however long
    /// a disk is away. Removes the previous base, and those of stores that are not among `keys`.
    pub async fn keep_base(
        &self,
        id: DatasetId,
        guid: Guid,
        key: &str,
        keys: &[String],
    ) -> Result<()> {
        let (DatasetId::Grain(grain), local) = (id, &self.local.inner) else { return Ok(()) };
        let found = local.get_existing(id).await?;
        let is_of_other_store = |name: &str| {
            keys.iter().any(|other| other != key && name.contains(&format!("{BASE}{other}")))
        };
        if !local.capabilities.bookmarks {
            let tag = format!("{BASE}{key}");
            self.local.hold(grain, guid, &tag).await.map_err(|error| error.cause)?;
            let held = found.holds().into_keys().filter(|other| other.starts_with(BASE));
            for old in held.filter(|other| *other != tag && !is_of_other_store(other)) {
                self.local.release(grain, &old).await.map_err(|error| error.cause)?;
            }
            return Ok(());
        }
        let (before, new) =
            (self.bookmarks(&found.name).await?, format!("{}#{BASE}{key}.{guid}", found.name));
        local.tools.zfs(&["bookmark", &found.find_snapshot(guid)?.full, &new]).await?;
        for old in before.iter().filter(|name| !is_of_other_store(name)) {
            local.tools.zfs(&["destroy", old]).await?;
        }
        Ok(())
    }

    /// Removes the clone that remains in a removable pool if its disk is unplugged, or the daemon ends, during a restore.
    pub async fn remove_view(&self) -> Result<()> {
        match self.imported {
            Some(_) => self.destroy(VIEW).await,
            None => Ok(()),
        }
    }

    /// Mounts a backup read-only on this node: as a clone in a removable pool, or as a copy of that on another machine.
    pub async fn mount(&self, name: &str, progress: &AtomicU64) -> Result<TemporaryDataset> {
        let snapshot = self.below(name);
        let (dataset, mountpoint) = match &self.imported {
            Some((_, mounts)) => {
                self.remove_view().await?;
                let (tools, name) = (self.tools.clone(), self.below(VIEW));
                tools.zfs(&["clone", &snapshot, &name]).await?;
                (TemporaryDataset { tools, name, path: mounts.join(VIEW) }, format!("/{VIEW}"))
            }
            None => {
                let dataset = self.local.temporary(&format!("scratch-{:016x}", random()?));
                let (send, receive) = (["send", &snapshot], ["receive", "-u", &dataset.name]);
                pipe((&self.tools, &send), (&dataset.tools, &receive), progress).await?;
                let mountpoint = dataset.path.display().to_string();
                (dataset, mountpoint)
            }
        };
        let mountpoint = format!("mountpoint={mountpoint}");
        // Streams contain no properties. Without these two, ZFS hides the ACLs and the attributes of the files.
        let acls = format!("acltype={ZFS_ACL_TYPE}");
        let is_modern = self.local.inner.capabilities.modern_properties;
        let attributes = ["xattr=sa", &acls].into_iter().filter(|_| is_modern);
        let properties: Vec<&str> =
            RESTRICTED.into_iter().chain(attributes).chain(["readonly=on", &mountpoint]).collect();
        let mounted = async {
            for property in properties {
                dataset.tools.zfs(&["set", property, &dataset.name]).await?;
            }
            self.local.inner.mount(&dataset.name).await
        };
        match mounted.await {
            Ok(()) => Ok(dataset),
            Err(cause) => dataset.destroy().await.and(Err(cause)),
        }
    }
}
