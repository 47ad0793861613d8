//! Finds files in an unpacked archive without leaving it. No other process writes to the tree, so a path stays valid
//! after it was checked.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};

/// Maximum number of symbolic links in one path.
const LINKS_MAX: usize = 32;

/// Returns whether a path is a folder, and not a link to one.
pub(super) fn is_folder(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

/// Returns the full path of a name in a tree if all its parents are folders. The last component can be anything.
pub(super) fn below(tree: &Path, name: impl AsRef<Path>) -> Option<PathBuf> {
    let mut path = tree.to_owned();
    for part in name.as_ref().components() {
        let Component::Normal(part) = part else { return None };
        is_folder(&path).then(|| path.push(part))?;
    }
    Some(path)
}

/// Opens a regular file. Resolves symbolic links as if the tree were the root of the file system.
pub(super) fn open_file(tree: &Path, name: impl AsRef<Path>) -> Option<File> {
    let path = tree.join(resolve(tree, name.as_ref(), false)?);
    fs::symlink_metadata(&path).ok()?.is_file().then(|| File::open(path).ok())?
}

/// Returns a name relative to the tree and without symbolic links. Returns `None` if it has too many of them.
pub(super) fn resolve(tree: &Path, name: &Path, may_be_missing: bool) -> Option<PathBuf> {
    let reversed = |path: &Path| -> Vec<OsString> {
        path.components().rev().map(|part| part.as_os_str().to_owned()).collect()
    };
    let (mut rest, mut inside, mut links) = (reversed(name), PathBuf::new(), 0);
    while let Some(part) = rest.pop() {
        match part.to_str() {
            Some("/") => inside.clear(),
            Some(".") => (),
            Some("..") => drop(inside.pop()),
            Some(_) | None => {
                inside.push(part);
                let is_link = fs::symlink_metadata(tree.join(&inside)).map(|it| it.is_symlink());
                if is_link.ok().or(may_be_missing.then_some(false))? {
                    links += 1;
                    let target =
                        fs::read_link(tree.join(&inside)).ok().filter(|_| links <= LINKS_MAX)?;
                    rest.extend(reversed(&target));
                    inside.pop();
                }
            }
        }
    }
    Some(inside)
}

/// Returns the entries of a folder, sorted by name. Returns none for anything else, also for a link to a folder.
pub(super) fn children(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if !is_folder(folder) {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut all = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    all.sort();
    Ok(all)
}

/// Removes a file, a link, or a folder with its contents. Ignores a missing one.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let removed = if is_folder(path) { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
