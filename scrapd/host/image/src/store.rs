//! Keeps the blobs of images by digest: indexes, manifests, configurations and layers. The modification time of a blob
//! is the time of its last use.
//!
//! **Invariant:** a file in `blobs/sha256` is complete, matches its name, and is on the disk. All others are in
//! `partial`, and are removed after a failure, a cancellation or a restart.
//!
//! **Never:** keep a layer in memory, or trust a size or a digest that a source states.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use ring::digest::{Context, SHA256};
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use scrap_schema::image::Digest;

pub use crate::error::ImageError;
use crate::manifest::{Descriptor, Document, digest_of, parse};
use crate::paths::{children, remove};

mod fetch;
mod import;
mod save;

pub(crate) use fetch::STALL;

const BLOBS: &str = "blobs/sha256";
const PARTIAL: &str = "partial";
/// Number of bytes that are hashed and written at once.
const CHUNK: u64 = 256 << 10;

/// The blobs of a node. Open a folder only once, and clone the store.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

struct Shared {
    folder: PathBuf,
    next_partial: AtomicU64,
    /// The blobs that running fetches need. Its lock also orders each use of a blob with its removal.
    claims: Mutex<BTreeMap<Digest, Weak<Claim>>>,
}

/// Protects a blob from [`Store::prune`] while it exists, and is locked during the download.
type Claim = tokio::sync::Mutex<()>;

/// An image whose blobs for one architecture are in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The digest that was asked for: that of the index, if the image has one.
    pub digest: Digest,
    /// The layers, the lowest first.
    pub layers: Vec<Digest>,
    /// Number of bytes of the layers as they are stored.
    pub size: u64,
    /// The whole configuration.
    pub config: serde_json::Value,
    /// The digest of the configuration, which Docker shows as the id of the image.
    pub config_digest: Digest,
}

/// The content of a blob.
pub type Reader = Pin<Box<dyn tokio::io::AsyncRead + Send>>;

/// A registry or another node. The store verifies its blobs, and limits the time of each read.
pub trait Source: Sync {
    /// Starts to read a blob. `is_manifest` is also true for an index.
    fn open(
        &self,
        digest: &Digest,
        is_manifest: bool,
    ) -> impl Future<Output = Result<Reader, ImageError>> + Send;

    /// Continues a blob that broke off after `offset` bytes. `failures` counts the attempts since the last progress.
    /// Returns the offset at which the reader begins, which is `offset` or 0, or `None` if the source gives up.
    fn resume(
        &self,
        _digest: &Digest,
        _offset: u64,
        _failures: usize,
    ) -> impl Future<Output = Result<Option<(u64, Reader)>, ImageError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Records that the content from the last [`Source::open`] of a blob was incomplete or wrong.
    ///
    /// # Errors
    /// Returns the error unless the next call reads from another place.
    fn reject(&self, _digest: &Digest, error: ImageError) -> Result<(), ImageError> {
        Err(error)
    }
}

impl Store {
    /// Opens or creates a store, and removes its partial files.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let folder = std::path::absolute(folder)?;
        remove(&folder.join(PARTIAL))?;
        for path in ["", "blobs", BLOBS, PARTIAL].map(|name| folder.join(name)) {
            fs::create_dir_all(&path)?;
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
            File::open(path.join(".."))?.sync_all()?;
        }
        Ok(Self(Arc::new(Shared { folder, next_partial: 0.into(), claims: Mutex::default() })))
    }

    /// Opens a blob, which counts as a use.
    ///
    /// # Errors
    /// Returns the error of the file system, with the kind `NotFound` if the store lacks the blob.
    pub fn blob(&self, digest: &Digest) -> io::Result<File> {
        let _claims = self.claims();
        let file = File::open(self.path(digest))?;
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        // A full or read-only disk must not prevent reading.
        let _is_marked = futimens(&file, &Timestamps { last_access: now, last_modification: now });
        Ok(file)
    }

    /// Removes every blob that none of these images needs for any architecture, and that was not stored or used within
    /// `spare`. Keeps the blobs of running fetches. Returns the number of freed bytes. Blocks.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn prune(&self, keep: &[Digest], spare: Duration) -> io::Result<u64> {
        let mut needed = BTreeSet::new();
        for digest in keep {
            needed.extend(reachable(digest, |digest| self.path(digest))?.0);
        }
        let mut freed = 0;
        for path in children(&self.0.folder.join(BLOBS))? {
            let name = format!("sha256:{}", path.file_name().unwrap_or_default().display());
            let Some(digest) = name.parse().ok().filter(|it| !needed.contains(it)) else {
                continue;
            };
            let claims = self.claims();
            let Some(about) = if_present(fs::metadata(&path))? else { continue };
            let is_claimed = claims.get(&digest).is_some_and(|claim| claim.strong_count() > 0);
            if !is_claimed && about.modified()?.elapsed().unwrap_or_default() >= spare {
                fs::remove_file(&path)?;
                freed += about.len();
            }
        }
        Ok(freed)
    }

    /// Copies the blobs that the store has of an image into a folder. Their names are the digits of their digests. Blocks.
    ///
    /// # Errors
    /// Returns the error of the file system, with the kind `NotFound` if the image is complete for no architecture.
    pub fn export(&self, image: &Digest, folder: &Path) -> io::Result<()> {
        for digest in reachable(image, |digest| self.path(digest))?.0 {
            if let Some(mut blob) = if_present(self.blob(&digest))? {
                io::copy(&mut blob, &mut File::create(folder.join(digest.hex()))?)?;
            }
        }
        let (_, is_complete) = reachable(image, |digest| folder.join(digest.hex()))?;
        is_complete.then_some(()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(crate) fn path(&self, digest: &Digest) -> PathBuf {
        self.0.folder.join(BLOBS).join(digest.hex())
    }

    fn claims(&self) -> MutexGuard<'_, BTreeMap<Digest, Weak<Claim>>> {
        self.0.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn claim(&self, digest: &Digest) -> Arc<Claim> {
        let mut claims = self.claims();
        claims.retain(|_, claim| claim.strong_count() > 0);
        let claim = claims.get(digest).and_then(Weak::upgrade).unwrap_or_default();
        claims.insert(digest.clone(), Arc::downgrade(&claim));
        claim
    }

    fn partial(&self) -> io::Result<(Partial, File)> {
        let number = self.0.next_partial.fetch_add(1, Ordering::Relaxed);
        let path = self.0.folder.join(PARTIAL).join(number.to_string());
        let file = File::create_new(&path)?;
        Ok((Partial { path, hash: Context::new(&SHA256), size: 0 }, file))
    }

    /// Turns a partial file into the blob with the digest of its content.
    fn commit(&self, partial: &Partial) -> io::Result<()> {
        File::open(&partial.path)?.sync_all()?;
        fs::rename(&partial.path, self.path(&partial.digest()))?;
        File::open(self.0.folder.join(BLOBS))?.sync_all()
    }
}

/// A file that is not yet a blob. It is removed when this value is dropped.
struct Partial {
    path: PathBuf,
    hash: Context,
    size: u64,
}

impl Partial {
    fn append(&mut self, mut file: &File, data: &[u8]) -> io::Result<()> {
        self.hash.update(data);
        self.size += data.len() as u64;
        file.write_all(data)
    }

    fn digest(&self) -> Digest {
        digest_of(&self.hash.clone().finish())
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let _is_left_for_the_next_start = fs::remove_file(&self.path);
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Returns the blobs that an image refers to, and whether all blobs of at least one of its manifests exist.
fn reachable(
    image: &Digest,
    path: impl Fn(&Digest) -> PathBuf,
) -> io::Result<(BTreeSet<Digest>, bool)> {
    let digest = |it: &Descriptor| it.digest.parse::<Digest>().ok();
    let (mut documents, mut blobs) = (BTreeSet::new(), BTreeSet::new());
    let (mut rest, mut is_complete) = (vec![image.clone()], false);
    while let Some(next) = rest.pop() {
        let file = if_present(File::open(path(&next)))?;
        let Some(file) = file.filter(|_| documents.insert(next.clone())) else { continue };
        // An error of the disk must not make the layers of an image look unused.
        let mut text = Vec::new();
        io::copy(&mut io::Read::take(file, crate::manifest::JSON_MAX), &mut text)?;
        let Ok(document) = parse::<Document>(text.as_slice(), next) else { continue };
        let manifests = document.manifests.iter().flatten();
        rest.extend(manifests.filter(|it| !it.is_attestation()).filter_map(digest));
        if let Ok((config, layers)) = document.into_parts() {
            let parts: Vec<_> = layers.iter().chain([&config]).map(digest).collect();
            is_complete |= parts.iter().all(|it| it.as_ref().is_some_and(|it| path(it).exists()));
            blobs.extend(parts.into_iter().flatten());
        }
    }
    blobs.append(&mut documents);
    Ok((blobs, is_complete))
}

#[cfg(test)]
pub(crate) mod tests;
