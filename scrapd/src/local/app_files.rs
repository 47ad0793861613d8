//! The folder with the images of this node, the roots of its applications and the logs of its grains.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use scrap_host::image::store::Store;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::sync::lock;
use scrap_schema::id::GrainId;
use tokio::sync::OwnedMutexGuard;

use crate::config::Config;

/// The default folder, in the data folder.
pub(crate) const FOLDER: &str = "images";
const GRAINS: &str = "grains";
const LOGS: &str = "logs";
const ROOTS: &str = "roots";
const STORE: &str = "store";

/// The base URLs that replace each of some registries.
pub type Registries = BTreeMap<String, Vec<String>>;

/// The images and roots of a node.
pub struct AppFiles {
    /// The blobs.
    pub(crate) store: Store,
    /// The program `scrap-keeper`, which also unpacks images and supervises services.
    pub(crate) keeper: PathBuf,
    pub(crate) registries: Registries,
    /// Whether grains can share the unpacked images. It is found out at the first use.
    pub(crate) shares_roots: tokio::sync::OnceCell<bool>,
    /// Held while a grain claims a root, and while the unclaimed ones are selected for removal.
    pub(crate) claims: Arc<Mutex<()>>,
    folder: PathBuf,
    locks: Mutex<BTreeMap<GrainId, Arc<tokio::sync::Mutex<()>>>>,
}

impl AppFiles {
    /// Returns the folder of a node.
    pub(crate) fn folder_of(config: &Config) -> PathBuf {
        config.host.images.clone().unwrap_or_else(|| config.data_dir.join(FOLDER))
    }

    /// Returns the parent of the logs of grains. An encrypted node encrypts them with its images.
    pub(crate) fn logs_of(config: &Config) -> PathBuf {
        Self::folder_of(config).join(LOGS)
    }

    /// Deletes all images, logs and temporary files of a node that runs no grain.
    pub(crate) fn remove_all(folder: &Path) -> io::Result<()> {
        let mut parts = [GRAINS, LOGS, ROOTS, STORE].into_iter();
        parts.try_for_each(|part| ignore_not_found(fs::remove_dir_all(folder.join(part))))
    }

    /// Opens the folder, and creates it if it is missing.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn open(folder: &Path, keeper: PathBuf, registries: Registries) -> io::Result<Self> {
        fs::create_dir_all(folder.join(GRAINS))?;
        // Images contain set-user-id programs, which users of the node must not reach.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder.join(ROOTS))?;
        // The root users of grains must reach their folders.
        for path in [folder, &folder.join(GRAINS)] {
            fs::set_permissions(path, Permissions::from_mode(0o711))?;
        }
        let (store, folder) = (Store::open(&folder.join(STORE))?, folder.to_owned());
        let (shares_roots, claims, locks) = Default::default();
        Ok(Self { store, keeper, registries, shares_roots, claims, folder, locks })
    }

    /// Returns the parent of the folders of all grains.
    pub(crate) fn grains(&self) -> PathBuf {
        self.folder.join(GRAINS)
    }

    /// Returns the parent of the unpacked images.
    pub(crate) fn roots(&self) -> PathBuf {
        self.folder.join(ROOTS)
    }

    /// Returns the folder with the plan, the temporary files and the claims of a grain.
    pub(crate) fn folder(&self, grain: GrainId) -> PathBuf {
        self.grains().join(grain.to_string())
    }

    /// Waits until no other task works in the folder of a grain.
    pub(crate) async fn lock(&self, grain: GrainId) -> OwnedMutexGuard<()> {
        let grain_lock = {
            let mut locks = lock(&self.locks);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(grain).or_default().clone()
        };
        grain_lock.lock_owned().await
    }
}

/// Replaces a file in one step, unless it has this text. Every user can read it. Blocks.
pub(crate) fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::set_permissions(&new, Permissions::from_mode(0o644))?;
    fs::rename(new, path)
}
