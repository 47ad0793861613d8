//! Reads and writes backup targets: repositories of restic, and ZFS datasets on removable disks or on other machines
//! behind ssh.
//!
//! **Invariant:** a backup on a target states its grain, cluster and time, so the catalog can be rebuilt from the
//! target. Data stream between programs or through a buffer of fixed size. No secret is in a command line.
//!
//! **Never:** force an import or a receive, accept an unknown host key, or delete what SCRAP did not write.

mod error;
mod files;
mod item;
mod pool;
mod restic;
mod scratch;
mod ssh;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use scrap_host_os::disks::backing::{Storage, of_path, of_pool};
use scrap_host_storage::any::AnyDatasets;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::spec::TargetSpec;
use serde::{Deserialize, Serialize};

use self::pool::PoolTarget;
use self::restic::Restic;

pub use error::{Result, TargetError, TargetErrorKind};
pub use item::{Label, Saved, Source, Stored, Subject};
pub use pool::{base_key, device_list, find_disks};
pub use restic::{RepositoryLock, is_lock_owner_gone};
pub use scratch::{RestoreLock, Scratch};

/// Number of bytes that a transfer has moved.
pub type Progress = Arc<AtomicU64>;

/// The folders that work on targets needs.
#[derive(Debug, Clone)]
pub struct BackupDirs {
    /// For keys, locks and mountpoints.
    run: PathBuf,
    /// For the cache of restic.
    cache: PathBuf,
    /// Whether the node runs containers, whose cgroups a nice value of restic does not yield to.
    has_containers: bool,
    /// The ZFS dataset that contains the grains.
    datasets: Vec<String>,
}

impl BackupDirs {
    /// Name of the cache in the data folder of a node.
    pub const CACHE: &str = "backup-cache";

    /// Returns the folders of a node. They are created when they are needed.
    #[must_use]
    pub fn of(run_dir: &Path, data_dir: &Path) -> Self {
        Self {
            run: run_dir.join("backup"),
            cache: data_dir.join(Self::CACHE),
            has_containers: false,
            datasets: Vec::new(),
        }
    }

    /// States whether the node runs containers. Then restic gets a cgroup beside theirs.
    #[must_use]
    pub fn beside_containers(self, has_containers: bool) -> Self {
        Self { has_containers, ..self }
    }

    /// Names the ZFS datasets that contain the grains and volumes of the node.
    #[must_use]
    pub fn beside_datasets(self, datasets: Vec<String>) -> Self {
        Self { datasets, ..self }
    }

    /// Returns whether a directory is in memory, or shares a file system, a pool or a disk with the system, the data
    /// folder or the grains of the node. What cannot be found out counts as separate.
    pub async fn is_on_own_disk(&self, directory: &str) -> bool {
        let data = self.cache.ancestors().find(|path| path.exists()).unwrap_or(&self.cache);
        let data = data.to_string_lossy();
        let mut own = Storage::from(["tmpfs".to_owned()]);
        own.extend(of_path("/").await);
        own.extend(of_path(&data).await);
        for dataset in &self.datasets {
            own.extend(of_pool(dataset).await);
        }
        !of_path(directory).await.is_disjoint(&own)
    }

    /// Removes the keys that an earlier daemon has left.
    pub fn remove_keys(&self) {
        ssh::remove_all_keys(&self.run);
    }

    /// Waits until no program of an earlier daemon restores into the data of this grain.
    ///
    /// # Errors
    /// Returns an error if the lock file cannot be created.
    pub async fn lock_restore(&self, grain: GrainId) -> Result<RestoreLock> {
        RestoreLock::wait(self.run.join(format!("{grain}.lock"))).await
    }
}

/// The secrets with which a target is opened. Must never be printed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TargetSecrets {
    /// The password that encrypts the target.
    pub password: String,
    /// The private key for ssh.
    pub ssh_key: Option<Vec<u8>>,
    /// The password or the secret key for an S3 or REST server.
    pub credential: Option<Vec<u8>>,
}

/// Parameters of [`Target::open`].
pub struct TargetAccess<'a> {
    /// The target.
    pub spec: &'a TargetSpec,
    /// Its secrets.
    pub secrets: &'a TargetSecrets,
    /// The removable disk that is plugged in.
    pub disk: Option<&'a Name>,
    /// Whether the repository or the dataset is created if it does not exist.
    pub create: bool,
}

/// An open target. The caller must end with [`Target::close`].
pub struct Target(Kind);

enum Kind {
    Restic(Restic),
    Pool(PoolTarget),
}

impl Target {
    /// Opens a target. Imports a removable pool, and loads the key of a ZFS dataset.
    ///
    /// # Errors
    /// Returns an error if the target cannot be reached, or would store data without encryption.
    pub async fn open(
        datasets: &AnyDatasets,
        dirs: &BackupDirs,
        access: TargetAccess<'_>,
    ) -> Result<Self> {
        let TargetAccess { spec, secrets, create, .. } = access;
        let ssh =
            ssh::SshCommand::prepare(&dirs.run, spec.ssh.as_ref(), secrets.ssh_key.as_deref())?;
        Ok(Self(match &spec.restic {
            Some(settings) => {
                Kind::Restic(Restic::open(settings, secrets, ssh, dirs, create).await?)
            }
            None => Kind::Pool(PoolTarget::open(datasets, access, ssh, dirs).await?),
        }))
    }

    /// Closes the target. A removable pool is exported, so that its disk can be unplugged.
    ///
    /// # Errors
    /// Returns an error if the pool cannot be exported.
    pub async fn close(self) -> Result<()> {
        match self.0 {
            Kind::Restic(_) => Ok(()),
            Kind::Pool(pool) => pool.close().await,
        }
    }

    /// Lists everything that SCRAP has stored on the target, oldest first.
    ///
    /// # Errors
    /// Returns an error if the target cannot be read.
    pub async fn list(&self) -> Result<Vec<Stored>> {
        let mut all = match &self.0 {
            Kind::Restic(restic) => restic.list().await?,
            Kind::Pool(pool) => pool.list().await?,
        };
        all.sort_by_key(|stored| stored.time);
        Ok(all)
    }

    /// Stores a snapshot or a folder. A failure leaves no incomplete backup in the list.
    ///
    /// # Errors
    /// Returns an error if the source cannot be read, or the target cannot be written.
    pub async fn save(
        &self,
        datasets: &AnyDatasets,
        source: Source<'_>,
        label: &Label,
    ) -> Result<Saved> {
        match (&self.0, source) {
            (Kind::Pool(pool), source) => pool.save(source, label).await,
            (Kind::Restic(restic), Source::Scratch(folder)) => {
                restic.save(folder.path(), label, None).await
            }
            (Kind::Restic(restic), Source::Snapshot { id, previous, .. }) => {
                let view = scratch::exact_view(datasets, id, label.id).await?;
                restic.save(&view, label, previous).await
            }
        }
    }

    /// Deletes backups, and frees their space.
    ///
    /// # Errors
    /// Returns an error if the target cannot be written, or is locked. Some of the backups may be deleted then.
    pub async fn delete(&self, backups: &[&Stored]) -> Result<()> {
        match &self.0 {
            Kind::Restic(restic) => restic.delete(backups).await,
            Kind::Pool(pool) => pool.delete(backups).await,
        }
    }

    /// Compares stored data with their checksums. Of a repository it reads the part with this number, or all parts.
    ///
    /// # Errors
    /// Returns an error of the kind [`TargetErrorKind::Damaged`] if data are damaged, or why they cannot be read.
    pub async fn verify(&self, part: Option<u32>, may_write: bool) -> Result<()> {
        match &self.0 {
            Kind::Restic(restic) => restic.verify(part, may_write).await,
            Kind::Pool(pool) if may_write => pool.verify().await,
            Kind::Pool(_) => Err(TargetErrorKind::Other.error(
                "the verification of a ZFS target writes to it, and it has `readOnly: true`",
            )),
        }
    }

    /// Returns whether the server of a repository has deleted a test snapshot. ZFS targets are not tested.
    ///
    /// # Errors
    /// Returns an error if the test cannot run.
    pub async fn permits_deletion(&self) -> Result<bool> {
        match &self.0 {
            Kind::Restic(restic) => restic.permits_deletion().await,
            Kind::Pool(_) => Ok(false),
        }
    }

    /// Writes the files of a backup into an empty folder.
    ///
    /// # Errors
    /// Returns an error if the backup cannot be read completely, or the folder cannot be written.
    pub async fn restore(
        &self,
        location: &str,
        folder: &Path,
        lock: Option<&RestoreLock>,
        progress: &Progress,
    ) -> Result<()> {
        scratch::deny_access(folder)?;
        match &self.0 {
            Kind::Restic(restic) => restic.restore(location, folder, None, lock, progress).await?,
            Kind::Pool(pool) => {
                let files = pool.mount(location, progress).await?;
                self.copy_out(location, files, folder).await?;
            }
        }
        scratch::sync(folder).await
    }

    /// Gives a restored folder the owner and the mode that it had. Without this, it may be closed to all other users.
    ///
    /// # Errors
    /// Returns an error if the target cannot be read, or the folder cannot be changed.
    pub async fn restore_top(&self, location: &str, folder: &Path) -> Result<()> {
        match &self.0 {
            Kind::Restic(restic) => restic.restore_top(location, folder).await,
            // It was copied like all other folders.
            Kind::Pool(_) => Ok(()),
        }
    }

    /// Makes a folder equal to the files that [`Self::check_out`] has provided, and removes those.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or written.
    pub async fn copy_out(&self, location: &str, files: Scratch, folder: &Path) -> Result<()> {
        let copied = scratch::replace_files(files.path(), folder).await;
        let copied = match &self.0 {
            Kind::Restic(_) => copied,
            Kind::Pool(pool) => pool.examine(location, copied).await,
        };
        copied.and(files.remove().await)
    }

    /// Provides the files of a backup in a temporary folder. With `only`, the folder may lack all other paths.
    ///
    /// # Errors
    /// Returns an error if the backup cannot be read completely, or if the storage of this node is full.
    pub async fn check_out(
        &self,
        datasets: &AnyDatasets,
        location: &str,
        only: Option<&str>,
        progress: &Progress,
    ) -> Result<Scratch> {
        match &self.0 {
            Kind::Pool(pool) => pool.mount(location, progress).await,
            Kind::Restic(restic) => {
                let folder = Scratch::create(datasets).await?;
                restic.restore(location, folder.path(), only, None, progress).await?;
                Ok(folder)
            }
        }
    }

    /// Returns the locks of a repository. ZFS targets have none.
    ///
    /// # Errors
    /// Returns an error if the target cannot be read.
    pub async fn locks(&self) -> Result<Vec<RepositoryLock>> {
        match &self.0 {
            Kind::Restic(restic) => restic.locks().await,
            Kind::Pool(_) => Ok(Vec::new()),
        }
    }

    /// Removes all locks of a repository. The caller must have verified that their owners are gone.
    ///
    /// # Errors
    /// Returns an error if the target cannot be written.
    pub async fn remove_locks(&self) -> Result<()> {
        match &self.0 {
            Kind::Restic(restic) => restic.remove_locks().await,
            Kind::Pool(_) => Ok(()),
        }
    }
}
