//! Checks that a file can have been written only by root or the user of this daemon. This includes every directory in
//! its path.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use super::FenceError;

const OTHERS_WRITE: u32 = 0o022;
const OTHERS_ACCESS: u32 = 0o077;
const EXECUTE: u32 = 0o100;
const STICKY: u32 = 0o1000;
/// Maximum number of symbolic links in a path, as in Linux.
const LINKS_MAX: u32 = 40;
/// Maximum size of a settings file.
const SETTINGS_MAX: u64 = 64 << 10;

/// Returns the real path of a program, if it may be started.
pub(super) fn check_program(path: &Path) -> Result<PathBuf, FenceError> {
    let (real, found) = check_file(path)?;
    if found.mode() & EXECUTE == 0 {
        return Err(untrusted_file(path, "it is not executable"));
    }
    Ok(real)
}

/// Returns the contents of a settings file, which contains secrets.
pub(super) fn read_settings(path: &Path) -> Result<String, FenceError> {
    let (real, found) = check_file(path)?;
    if found.mode() & OTHERS_ACCESS != 0 {
        return Err(untrusted_file(path, "it contains secrets, and other users can access it"));
    }
    if found.len() > SETTINGS_MAX {
        return Err(untrusted_file(path, "it is too large"));
    }
    fs::read_to_string(&real).map_err(|source| io(path, source))
}

fn check_file(path: &Path) -> Result<(PathBuf, Metadata), FenceError> {
    if !path.is_absolute() {
        return Err(untrusted_file(path, "its path is not absolute"));
    }
    let real = resolve(path)?;
    let found = fs::metadata(&real).map_err(|source| io(path, source))?;
    if !found.is_file() {
        return Err(untrusted_file(path, "it is not a regular file"));
    }
    Ok((real, found))
}

/// Returns the real path of a file. Checks every directory, symbolic link and file on the way to it, because a user who
/// can replace one of them can replace the file.
fn resolve(path: &Path) -> Result<PathBuf, FenceError> {
    let mut real = PathBuf::from("/");
    check_entry(&real, path)?;
    // The names that remain, in reverse order.
    let mut names = reversed_names(path);
    let mut links = 0;
    while let Some(name) = names.pop() {
        if name == ".." {
            real.pop();
            continue;
        }
        let entry = real.join(name);
        if !check_entry(&entry, path)?.is_symlink() {
            real = entry;
            continue;
        }
        links += 1;
        if links > LINKS_MAX {
            return Err(untrusted_file(path, "it has too many symbolic links"));
        }
        let target = fs::read_link(&entry).map_err(|source| io(&entry, source))?;
        if target.is_absolute() {
            real = PathBuf::from("/");
        }
        names.extend(reversed_names(&target));
    }
    Ok(real)
}

/// Returns the names in a path, the last one first.
fn reversed_names(path: &Path) -> Vec<OsString> {
    let names = path.components().rev().filter(|name| {
        !matches!(name, Component::RootDir | Component::CurDir | Component::Prefix(_))
    });
    names.map(|name| name.as_os_str().to_owned()).collect()
}

/// Checks one directory, symbolic link or file on the way to `path`.
fn check_entry(entry: &Path, path: &Path) -> Result<Metadata, FenceError> {
    let found = fs::symlink_metadata(entry).map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => FenceError::Missing { path: path.to_owned() },
        _ => io(entry, source),
    })?;
    match untrusted_reason(&found) {
        Some(why) => Err(untrusted_file(entry, why)),
        None => Ok(found),
    }
}

/// Returns the reason why another user could have written the file, if there is one.
fn untrusted_reason(found: &Metadata) -> Option<&'static str> {
    let me = rustix::process::geteuid().as_raw();
    if found.uid() != 0 && found.uid() != me {
        return Some("it belongs to another user");
    }
    // In a sticky directory such as `/tmp` every user can create files, but change only their own. The mode of a symbolic
    // link has no meaning.
    let sticky = found.is_dir() && found.mode() & STICKY != 0;
    (found.mode() & OTHERS_WRITE != 0 && !sticky && !found.is_symlink())
        .then_some("other users can write to it")
}

fn untrusted_file(path: &Path, why: &str) -> FenceError {
    FenceError::Untrusted { path: path.to_owned(), why: why.to_owned() }
}

fn io(path: &Path, source: std::io::Error) -> FenceError {
    FenceError::Io { what: format!("read `{}`", path.display()), source }
}
