//! The folder with the images of this node and with the roots of its applications.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use scrap_host::image::store::Store;
use scrap_schema::id::GrainId;
use tokio::sync::OwnedMutexGuard;

/// The default folder, in the data folder.
pub(crate) const FOLDER: &str = "images";
const GRAINS: &str = "grains";

/// The base URLs that replace each of some registries.
pub type Registries = BTreeMap<String, Vec<String>>;

/// The images and roots of a node.
pub struct AppFiles {
    /// The blobs.
    pub(crate) store: Store,
    /// The program `scrap-keeper`, which also unpacks images and supervises services.
    pub(crate) keeper: PathBuf,
    pub(crate) registries: Registries,
    folder: PathBuf,
    locks: Mutex<BTreeMap<GrainId, Arc<tokio::sync::Mutex<()>>>>,
}

impl AppFiles {
    /// Opens the folder, and creates it if it is missing.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn open(folder: &Path, keeper: PathBuf, registries: Registries) -> io::Result<Self> {
        fs::create_dir_all(folder.join(GRAINS))?;
        // The root users of grains must reach their folders.
        for path in [folder, &folder.join(GRAINS)] {
            fs::set_permissions(path, Permissions::from_mode(0o711))?;
        }
        let (store, folder) = (Store::open(&folder.join("store"))?, folder.to_owned());
        Ok(Self { store, keeper, registries, folder, locks: Mutex::default() })
    }

    /// Returns the parent of the folders of all grains.
    pub(crate) fn grains(&self) -> PathBuf {
        self.folder.join(GRAINS)
    }

    /// Returns the folder with the roots of a grain.
    pub(crate) fn folder(&self, grain: GrainId) -> PathBuf {
        self.grains().join(grain.to_string())
    }

    /// Waits until no other task works in the folder of a grain.
    pub(crate) async fn lock(&self, grain: GrainId) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(grain).or_default().clone()
        };
        lock.lock_owned().await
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
