//! File operations for the other modules: after a crash every change is either complete or absent, and every error
//! names its path. Does not interpret the content of datasets.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use scrap_host_os::files::{if_present, ignore_not_found};
use scrap_schema::unit::Bytes;

pub(super) use crate::datasets::system::{io_error, make_dir, path_error, random};
use crate::datasets::{Cause, Space};

/// Result inside this backend. The caller adds the dataset to the error.
pub(super) type Result<T> = std::result::Result<T, Cause>;

/// Returns the error for stored data that is invalid.
pub(super) fn damaged_file(path: &Path, why: &str) -> Cause {
    let what = format!("{} is damaged: {why}", path.display());
    Cause::Io { what, source: io::ErrorKind::InvalidData.into() }
}

/// Creates an empty file that only this user may read.
pub(super) fn create_file(path: &Path) -> Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(path_error("create", path))
}

/// A file that is written under a temporary name. Dropping it removes the file unless [`Self::persist`] has renamed it,
/// because a partial file would keep a full disk full.
#[derive(Debug)]
pub(super) struct Temporary {
    path: PathBuf,
    persisted: bool,
}

impl Temporary {
    /// Creates the file, empty.
    pub(super) fn create(path: PathBuf) -> Result<(Self, File)> {
        let file = create_file(&path)?;
        Ok((Self { path, persisted: false }, file))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to its final path and syncs the rename.
    pub(super) fn persist(mut self, to: &Path) -> Result<()> {
        rename(&self.path, to)?;
        self.persisted = true;
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.persisted {
            // If this fails, the file is removed when the pool is opened next.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the size of the file system that contains a path, and its free space for this user.
pub(super) fn space(path: &Path) -> Result<Space> {
    let stat = rustix::fs::statvfs(path).map_err(path_error("measure", path))?;
    let bytes = |blocks: u64| Bytes(blocks.saturating_mul(stat.f_frsize));
    Ok(Space { total: bytes(stat.f_blocks), free: bytes(stat.f_bavail) })
}

/// Puts the names in a folder on stable storage.
pub(super) fn sync_dir(path: &Path) -> Result<()> {
    File::open(path).and_then(|dir| dir.sync_all()).map_err(path_error("sync", path))
}

/// Returns the parent folder of a path.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}

/// Replaces a file atomically: after a crash it has the old contents or the new ones. They are on stable storage when
/// this returns.
pub(super) fn replace(path: &Path, contents: &[u8]) -> Result<()> {
    let (temporary, mut file) = Temporary::create(path.with_extension("tmp"))?;
    file.write_all(contents).map_err(path_error("write", temporary.path()))?;
    file.sync_all().map_err(path_error("sync", temporary.path()))?;
    temporary.persist(path)
}

/// Renames a file or folder and syncs both parent folders.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(path_error("rename", from))?;
    sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { sync_dir(parent(from)) }
}

/// Lists the names in a folder, sorted. Returns no names if the folder does not exist.
pub(super) fn names(path: &Path) -> Result<Vec<String>> {
    let entries = if_present(fs::read_dir(path)).map_err(path_error("list", path))?;
    let mut names = Vec::new();
    for entry in entries.into_iter().flatten() {
        let entry = entry.map_err(path_error("list", path))?;
        // This backend creates only UTF-8 names. Others are not its own and are skipped.
        if let Ok(name) = entry.file_name().into_string() {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Removes a file. Ignores a missing one.
pub(super) fn remove_file(path: &Path) -> Result<()> {
    ignore_not_found(fs::remove_file(path)).map_err(path_error("remove", path))
}

/// Removes a folder with its contents. Ignores a missing one. Never follows a link out of it.
pub(super) fn remove_tree(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            // A grain may have removed the write permissions of its own folders.
            make_writable(path);
            fs::remove_dir_all(path).map_err(path_error("remove", path))
        }
        removed => ignore_not_found(removed).map_err(path_error("remove", path)),
    }
}

/// Gives this user write permission for all folders below a path. Ignores errors: the removal that follows reports
/// them.
fn make_writable(path: &Path) {
    let mut todo = vec![path.to_owned()];
    while let Some(dir) = todo.pop() {
        let _ = fs::set_permissions(&dir, fs::Permissions::from_mode(0o700));
        let below = fs::read_dir(&dir).into_iter().flatten().flatten();
        // `file_type` does not follow links.
        let dirs = below.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        todo.extend(dirs.map(|entry| entry.path()));
    }
}

/// A folder for unfinished work. Dropping it removes everything in it that was not renamed to its place.
pub(super) struct Staging {
    path: PathBuf,
}

impl Staging {
    /// Creates an empty folder below `tmp`.
    pub(super) fn new(tmp: &Path, purpose: &str) -> Result<Self> {
        let path = tmp.join(format!("{purpose}-{:016x}", random()?));
        make_dir(&path, 0o711)?;
        Ok(Self { path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(cause) = remove_tree(&self.path) {
            // The next start removes it.
            tracing::warn!(path = %self.path.display(), %cause, "cannot remove a temporary folder; the next start removes it");
        }
    }
}

/// Exchanges two folders, on Linux atomically. On other systems, a crash in between can leave no folder at `to`, which
/// the next start repairs.
pub(super) fn exchange(from: &Path, to: &Path) -> Result<()> {
    scrap_host_os::sys::files::exchange(from, to).map_err(path_error("rename", from))?;
    sync_dir(parent(to))?;
    sync_dir(parent(from))
}
