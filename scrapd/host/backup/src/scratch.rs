//! The local side of backups: temporary folders in the storage of the node, and the files in the data of grains.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use scrap_host_storage::any::AnyDatasets;
use scrap_host_storage::datasets::system::random;

use super::error::{Result, TargetError, TargetErrorKind};
pub(super) use scrap_host_storage::file_tree::exact_view;
use scrap_host_storage::file_tree::{CONTAINER_FILES, FileTree};
use scrap_host_storage::zfs::{self, TemporaryDataset};

/// A temporary folder in the storage of this node or on a removable disk. It is removed when it is dropped, or at the
/// next start of the daemon.
pub struct Scratch {
    path: PathBuf,
    storage: Option<Storage>,
}

enum Storage {
    Folder,
    Dataset(TemporaryDataset),
}

impl Scratch {
    /// Creates an empty folder that only the user of the daemon can read.
    ///
    /// # Errors
    /// Returns an error if the storage fails, or if this node has none.
    pub async fn create(datasets: &AnyDatasets) -> Result<Self> {
        let name = format!("scratch-{:016x}", random()?);
        match datasets {
            AnyDatasets::Zfs(pools) => Ok(Self::of(pools.main().create_temporary(&name).await?)),
            AnyDatasets::Dir(dir) => {
                let path = dir.temporary_path(&name);
                let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
                created.map_err(TargetError::local("cannot create a temporary folder"))?;
                Ok(Self { path, storage: Some(Storage::Folder) })
            }
            _ => Err(TargetErrorKind::Other.error("this node has no storage")),
        }
    }

    pub(super) fn of(dataset: TemporaryDataset) -> Self {
        Self { path: dataset.path().to_owned(), storage: Some(Storage::Dataset(dataset)) }
    }

    /// Returns the path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn dataset(&self) -> Option<&TemporaryDataset> {
        match &self.storage {
            Some(Storage::Dataset(dataset)) => Some(dataset),
            Some(Storage::Folder) | None => None,
        }
    }

    /// Opens the files of the grain whose backup the folder contains.
    pub(super) fn file_tree(&self, is_container: bool) -> io::Result<FileTree> {
        FileTree::open(&self.path, is_container)
    }

    /// Removes the folder now.
    ///
    /// # Errors
    /// Returns an error if the storage fails.
    pub async fn remove(mut self) -> Result<()> {
        match self.storage.take() {
            Some(storage) => storage.remove(self.path.clone()).await,
            None => Ok(()),
        }
    }
}

impl Storage {
    async fn remove(self, path: PathBuf) -> Result<()> {
        match self {
            Self::Folder => Ok(scrap_host_storage::dir::remove_temporary(path).await?),
            Self::Dataset(dataset) => Ok(dataset.destroy().await?),
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let Some((storage, runtime)) =
            self.storage.take().zip(tokio::runtime::Handle::try_current().ok())
        else {
            return;
        };
        let path = std::mem::take(&mut self.path);
        runtime.spawn(async move {
            if let Err(error) = storage.remove(path).await {
                tracing::warn!(%error, "cannot remove a temporary folder");
            }
        });
    }
}

/// Converts a path in a grain to the path in its data, without `.` and `..`.
#[must_use]
pub(super) fn path_in_data(path: &str, is_container: bool) -> String {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        match name {
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    let root = is_container.then_some(CONTAINER_FILES);
    format!("/{}", root.into_iter().chain(names).collect::<Vec<_>>().join("/"))
}

/// Makes the folder `to` equal to the folder `from`, and puts it on stable storage. Datasets that are mounted in `to`
/// stay. Can be interrupted and repeated.
///
/// # Errors
/// Returns an error if a file cannot be read or written.
pub(super) async fn replace_files(from: &Path, to: &Path) -> Result<()> {
    zfs::copy_tree(from.to_owned(), to.to_owned()).await?;
    sync(to).await
}

/// Gives only the user of the daemon access to a folder, because restored files can have setuid bits.
pub(super) fn deny_access(folder: &Path) -> Result<()> {
    let denied = fs::set_permissions(folder, fs::Permissions::from_mode(0o700));
    denied.map_err(TargetError::local("cannot restrict access to the restored files"))
}

pub(super) async fn sync(folder: &Path) -> Result<()> {
    let folder = folder.to_owned();
    blocking(move || Ok(scrap_host_os::sys::files::sync_tree(File::open(folder)?)?)).await
}

/// Runs work on files on a thread that may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            TargetErrorKind::NoSuchPath.error(error.to_string())
        }
        _ => TargetErrorKind::Other.error(error.to_string()),
    })
}

/// A lock that restic inherits while it writes into the data of a grain. restic continues if its daemon is killed, and
/// must have ended before the next daemon begins again.
pub struct RestoreLock {
    file: File,
}

impl RestoreLock {
    pub(super) async fn wait(path: PathBuf) -> Result<Self> {
        let failed = || TargetError::local("cannot lock the restore");
        let folder = path.parent().unwrap_or(&path);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed())?;
        let file = File::create(&path).map_err(failed())?;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self { file }),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_secs(1)).await,
                Err(TryLockError::Error(error)) => return Err(failed()(error)),
            }
        }
    }

    pub(super) fn share(&self) -> Result<File> {
        self.file.try_clone().map_err(TargetError::local("cannot lock the restore"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_stays_inside_the_files_of_the_grain() {
        for (path, is_container, expected) in [
            ("/srv/mail", true, "/rootfs/srv/mail"),
            ("srv//./mail/", false, "/srv/mail"),
            ("/../.scrap-ids", true, "/rootfs/.scrap-ids"),
            ("/a/../..", true, "/rootfs"),
            ("", false, "/"),
        ] {
            assert_eq!(path_in_data(path, is_container), expected, "{path}");
        }
    }
}
