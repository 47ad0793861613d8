//! ZFS targets: pools on removable disks, and datasets on other machines.
//!
//! A backup is a snapshot `KIND.ID.CLUSTER.CHAIN@TIME_GUID` below the dataset of the target. The snapshots of one chain
//! are increments. If the node cannot continue the newest chain, it begins another one. So nothing is ever overwritten.
//! The backups of a chain share their blocks, so a damaged chain is not continued.

use std::collections::BTreeMap;
use std::os::unix::fs::DirEntryExt as _;
use std::path::PathBuf;

use scrap_host_storage::any::AnyDatasets;
use scrap_host_storage::datasets::{Cause, DatasetId};
use scrap_host_storage::zfs::{Destination, Encryption, Sent, ZfsDatasets, ZfsStore};
use scrap_schema::id::ClusterId;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::spec::{RemovableDisk, RemovableTarget, TargetSpec};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::error::{Result, TargetError, TargetErrorKind};
use super::item::{Label, Saved, Source, Stored, Subject};
use super::scratch::Scratch;
use super::ssh::SshCommand;
use super::{BackupDirs, Progress, TargetAccess};

/// The age at which the part of a first backup is discarded. Its grain has probably been removed.
const ABANDONED_AFTER: Span = Span::from_secs(90 * 86_400);

/// An open ZFS target.
pub(super) struct PoolTarget {
    store: ZfsStore,
    base_key: String,
    /// Keeps the files with the keys.
    _keys: SshCommand,
}

fn zfs_backend(datasets: &AnyDatasets) -> Result<&ZfsDatasets> {
    let why = "this node does not store its grains on ZFS, so it can only use restic targets";
    Ok(datasets.pools().ok_or_else(|| TargetErrorKind::Other.error(why))?.main())
}

/// Returns the word that names the bookmarks of a ZFS target, or of one of its removable disks.
#[must_use]
pub fn base_key(spec: &TargetSpec, disk: Option<&RemovableDisk>) -> String {
    let identity = disk.map_or_else(|| spec.location(), |disk| disk.guid.clone());
    blake3::hash(identity.as_bytes()).to_hex().chars().take(12).collect()
}

/// Returns the folder of the devices. The default of the specification stands for the folder of this system.
fn device_folder(target: &RemovableTarget) -> &str {
    if target.devices == "/dev/disk/by-id" {
        scrap_host_os::sys::paths::DISKS
    } else {
        &target.devices
    }
}

/// Returns the names and inodes in the folder of the devices. They change when a disk is plugged in or unplugged.
/// Reading them wakes no disk.
#[must_use]
pub fn device_list(target: &RemovableTarget) -> BTreeMap<PathBuf, u64> {
    let entries = std::fs::read_dir(device_folder(target)).into_iter().flatten().flatten();
    entries.map(|entry| (entry.path(), entry.ino())).collect()
}

/// Returns the disks of a target that are plugged in.
///
/// # Errors
/// Returns an error if ZFS cannot list the pools.
pub async fn find_disks<'a>(
    datasets: &AnyDatasets,
    target: &'a RemovableTarget,
) -> Result<Vec<&'a RemovableDisk>> {
    let wanted: Vec<&str> = target.disks.iter().map(|disk| disk.guid.as_str()).collect();
    let guids = zfs_backend(datasets)?.available_pools(device_folder(target), &wanted).await?;
    Ok(target.disks.iter().filter(|disk| guids.contains(&disk.guid)).collect())
}

fn unplugged() -> TargetError {
    TargetErrorKind::Unreachable.error("the disk was unplugged or has failed while it was in use")
}

fn import_error(disk: &RemovableDisk, cause: Cause) -> TargetError {
    let is_newer =
        |it: &str| it.contains("unsupported version") || it.contains("newer ZFS version");
    match cause {
        Cause::Suspended(_) => unplugged(),
        Cause::Program { message, .. } if is_newer(&message) => {
            TargetErrorKind::NewerPool.error(format!(
                "the pool of disk {} has features of a newer ZFS than that of this node: {message}",
                disk.name
            ))
        }
        cause => cause.into(),
    }
}

impl PoolTarget {
    pub(super) async fn open(
        datasets: &AnyDatasets,
        TargetAccess { spec, secrets, disk, create }: TargetAccess<'_>,
        keys: SshCommand,
        dirs: &BackupDirs,
    ) -> Result<Self> {
        let local = zfs_backend(datasets)?;
        let disk = spec.disks().iter().find(|known| Some(&known.name) == disk);
        let store = match (&spec.zfs, spec.removable.as_ref().zip(disk)) {
            (Some(zfs), _) => {
                local.remote_store(keys.to(&zfs.host), zfs.program.as_deref(), &zfs.dataset)
            }
            (None, Some((removable, disk))) => {
                let mounts = dirs.run.join("pools").join(&disk.guid);
                let imported = local.import_store(&disk.guid, device_folder(removable), &mounts);
                imported.await.map_err(|cause| import_error(disk, cause))?
            }
            (None, None) => return Err(TargetErrorKind::Absent.error("no disk is plugged in")),
        };
        let target = Self { store, base_key: base_key(spec, disk), _keys: keys };
        let unlock = async {
            Ok(target.store.unlock(&secrets.password, spec.allow_plaintext, create).await?)
        };
        let error = match target.watch(unlock).await {
            Ok(Encryption::On) => return Ok(target),
            Ok(Encryption::Off) if spec.allow_plaintext => return Ok(target),
            Ok(Encryption::Off) => TargetErrorKind::Unencrypted.error(format!(
                "dataset {} is not encrypted, or its pool cannot encrypt",
                target.store.root()
            )),
            Ok(Encryption::NoDataset) => TargetErrorKind::Absent
                .error(format!("there is no dataset {}", target.store.root())),
            Ok(Encryption::NoParent) => TargetErrorKind::Absent
                .error(format!("the parent of dataset {} does not exist", target.store.root())),
            // A second connection would wait as long as the first one.
            Err(error) if spec.zfs.is_some() && error.kind == TargetErrorKind::Unreachable => {
                return Err(error);
            }
            Err(error) => error,
        };
        if let Err(error) = target.close().await {
            tracing::warn!(%error, "cannot close a backup target");
        }
        Err(error)
    }

    /// Runs work on the pool, and ends it if its disk is lost. Commands of ZFS would wait for the disk.
    async fn watch<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = tokio::select! {
            result = work => result,
            () = self.store.wait_for_loss() => return Err(unplugged()),
        };
        if result.is_err() && self.store.is_lost().await {
            return Err(unplugged());
        }
        result
    }

    pub(super) async fn close(self) -> Result<()> {
        match self.store.close().await {
            Err(Cause::Suspended(_)) => Err(unplugged()),
            closed => Ok(closed?),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Stored>> {
        let names = self.watch(async { Ok(self.store.snapshots().await?) }).await?;
        Ok(names.iter().filter_map(|name| parse_name(name)).collect())
    }

    pub(super) async fn save(&self, source: Source<'_>, label: &Label) -> Result<Saved> {
        let save = async {
            match source {
                Source::Scratch(folder) => {
                    let not_zfs =
                        || TargetErrorKind::Other.error("the temporary folder is not on ZFS");
                    let dataset = folder.dataset().ok_or_else(not_zfs)?;
                    Ok(self.store.save_temporary(dataset, &destination(label)).await?)
                }
                Source::Snapshot { id, previous, bases } => {
                    self.save_snapshot(id, previous, bases, label).await
                }
            }
        };
        let (location, size, added) = self.watch(Box::pin(save)).await?;
        Ok(Saved { location, size, added, warning: None })
    }

    async fn save_snapshot(
        &self,
        id: DatasetId,
        previous: Option<&str>,
        bases: &[String],
        label: &Label,
    ) -> Result<Sent> {
        let (key, parts) = (&self.base_key, self.store.parts().await?);
        let mut to = Destination { resumable: parts.is_some(), ..destination(label) };
        for part in parts.iter().flatten() {
            let Some((subject, cluster, began)) = parse_chain(&part.chain) else { continue };
            if (subject, cluster) != (label.subject, label.cluster) {
                if cluster == label.cluster && label.time.since(began) > ABANDONED_AFTER {
                    self.store.discard_first_part(&part.chain).await?;
                }
                continue;
            }
            // The interrupted backup is completed first, and the new one is an increment of it.
            let earlier = |snapshot: &Snapshot| {
                let time = if snapshot.guid == label.id { label.time } else { snapshot.created };
                let label = Label { id: snapshot.guid, time, ..label.clone() };
                Destination { resumable: true, ..destination(&label) }
            };
            let Some((guid, sent)) = self.store.resume(id, part, earlier).await? else { continue };
            self.store.keep_base(id, guid, key, bases).await?;
            if guid == label.id {
                self.store.release_source(id, key).await?;
                return Ok(sent);
            }
            to.previous = Some((part.chain.clone(), guid));
        }
        if to.previous.is_none() {
            let all = self.list().await?.into_iter();
            let own = all.filter(|it| it.subject == label.subject && it.cluster == label.cluster);
            // The last backup has an earlier time than others if a clock was wrong.
            let newest = own.max_by_key(|it| (Some(it.location.as_str()) == previous, it.time));
            to.previous = newest.map(|stored| (chain_of(&stored).to_owned(), stored.id));
        }
        let damaged = self.store.damaged_chains().await?;
        to.previous.take_if(|(chain, _)| damaged.contains(chain));
        if to.resumable {
            self.store.hold_source(id, label.id, key).await?;
        }
        let sent = self.store.save_snapshot(id, label.id, &to).await?;
        self.store.keep_base(id, label.id, key, bases).await?;
        self.store.release_source(id, key).await?;
        Ok(sent)
    }

    pub(super) async fn delete(&self, backups: &[&Stored]) -> Result<()> {
        self.watch(async {
            self.store.remove_view().await?;
            let all = self.store.snapshots().await?;
            for part in self.store.parts().await?.iter().flatten() {
                // A received part is a clone of the last backup of its chain.
                let mut of_chain = all.iter().filter(|name| is_in_chain(name, &part.chain));
                let last = of_chain.next_back();
                if backups.iter().any(|backup| Some(&backup.location) == last) {
                    self.store.discard_part(&part.chain).await?;
                }
            }
            for backup in backups {
                self.store.destroy(&backup.location).await?;
            }
            let left = self.store.snapshots().await?;
            for chain in backups.iter().map(|backup| chain_of(backup)) {
                if !left.iter().any(|name| is_in_chain(name, chain)) {
                    self.store.destroy(chain).await?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Mounts a backup on this node. That of another machine is transferred first.
    pub(super) async fn mount(&self, location: &str, progress: &Progress) -> Result<Scratch> {
        let mounted = self.watch(async { Ok(self.store.mount(location, progress).await?) }).await;
        Ok(Scratch::of(self.examine(location, mounted).await?))
    }

    /// Returns the result of reading a backup, with the true reason if the disk is lost or its data are damaged.
    pub(super) async fn examine<T>(&self, location: &str, read: Result<T>) -> Result<T> {
        let error = match read {
            Err(error) if is_read_error(&error.what) => error,
            read => return read,
        };
        let is_damaged = async { Ok(self.store.confirm_damage(location, &error.what).await?) };
        if self.store.is_lost().await {
            Err(unplugged())
        } else if self.watch(is_damaged).await? {
            Err(TargetErrorKind::Damaged.error(format!("the backup is damaged: {error}")))
        } else {
            Err(error)
        }
    }

    /// Scrubs a removable pool, and waits for the result. If this is interrupted, the scrub continues whenever the pool is
    /// imported. On another machine, only reads what its own scrubs have found.
    pub(super) async fn verify(&self) -> Result<()> {
        match self.watch(async { Ok(self.store.verify().await?) }).await? {
            None => Ok(()),
            Some(damage) => Err(TargetErrorKind::Damaged.error(damage)),
        }
    }
}

/// Returns whether a message contains EIO, or one of the codes that ZFS uses for a wrong checksum.
fn is_read_error(message: &str) -> bool {
    ["Input/output error", "I/O error", "Invalid exchange", "Integrity check failed"]
        .iter()
        .any(|code| message.contains(code))
}

/// Returns the names for a backup that begins a new chain.
fn destination(label: &Label) -> Destination {
    let (kind, subject) = label.subject.words();
    let chain = format!("{kind}.{subject}.{}.{}", label.cluster, label.time.0);
    let snapshot = format!("{}_{}", label.time, label.id);
    Destination { chain, snapshot, previous: None, name: label.name.to_string(), resumable: false }
}

fn is_in_chain(snapshot: &str, chain: &str) -> bool {
    snapshot.split_once('@').is_some_and(|(of, _)| of == chain)
}

fn chain_of(stored: &Stored) -> &str {
    stored.location.split('@').next().unwrap_or_default()
}

/// Returns the subject of a chain, its cluster and its beginning. Returns `None` for a dataset that SCRAP did not create.
fn parse_chain(chain: &str) -> Option<(Subject, ClusterId, Timestamp)> {
    let [kind, subject, cluster, began] = chain.split('.').collect::<Vec<_>>().try_into().ok()?;
    Some((Subject::parse(kind, subject)?, cluster.parse().ok()?, Timestamp(began.parse().ok()?)))
}

/// Returns `None` for a snapshot that SCRAP did not create.
fn parse_name(name: &str) -> Option<Stored> {
    let (chain, snapshot) = name.split_once('@')?;
    let ((subject, cluster, _), (time, id)) = (parse_chain(chain)?, snapshot.split_once('_')?);
    let (id, time) = (id.parse().ok()?, time.parse().ok()?);
    Some(Stored { subject, cluster, id, time, location: name.to_owned() })
}
