//! Unpacks whole archives: into an empty folder, or over existing files.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use scrap_schema::unit::Bytes;

use crate::read::{Kind, read_entries};
use crate::target::{Existing, Target};
use crate::{ArchiveError, ArchiveLimits, Destination, cannot_write, open_folder};

/// Totals of an unpacked archive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unpacked {
    /// Total size of all files.
    pub bytes: Bytes,
    /// Number of entries, including skipped ones.
    pub entries: u64,
    /// Number of device nodes, which were skipped.
    pub devices: u64,
}

/// The result of [`unpack_over`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copied {
    /// The path of the first entry. Empty if this is the folder itself.
    pub first: Option<PathBuf>,
    /// A message about the files that lack attributes, which the file system cannot store.
    pub warning: Option<String>,
}

/// Returns another folder and name for the file or folder with which an archive begins, given its name.
pub type Top<'a> = &'a dyn Fn(&OsStr) -> Option<(File, OsString)>;

/// Unpacks the archive of a template into `tree`, an existing folder that no other process writes to.
///
/// # Errors
/// Returns an error if the archive is invalid or exceeds a limit, or if the file system fails. The caller must remove
/// the files that were unpacked before the error.
pub fn unpack(
    input: impl Read,
    tree: &Path,
    limits: ArchiveLimits,
) -> Result<Unpacked, ArchiveError> {
    let root = open_folder(rustix::fs::CWD, tree.as_os_str()).map_err(cannot_write(tree))?;
    let mut target = Target::new(root, Destination::Template, Existing::Replace);
    let unpacked = read_entries(input, limits, |item, data| target.write(item, data).map(drop))?;
    target.finish()?;
    if unpacked.entries == 0 { Err(ArchiveError::Empty) } else { Ok(unpacked) }
}

/// Unpacks an archive into a folder. Replaces each file with the same name when the new one is complete. `top` applies
/// only to archives that describe their files completely.
///
/// # Errors
/// Returns an error if the archive is invalid, or if the file system fails. The files that were unpacked before the
/// error stay.
pub fn unpack_over(
    input: impl Read,
    folder: File,
    destination: Destination,
    top: Top<'_>,
) -> Result<Copied, ArchiveError> {
    let mut target = Target::new(folder, destination, Existing::Replace);
    let (mut first, mut moved) = (None, None::<(PathBuf, Target, PathBuf)>);
    read_entries(input, ArchiveLimits::NONE, |mut item, data| {
        let can_move = item.attributes.access.is_some() && !matches!(item.kind, Kind::Symlink(_));
        if first.is_none() && can_move && item.path.iter().count() == 1 {
            moved = top(item.path.as_os_str()).map(|(folder, name)| {
                let other = Target::new(folder, destination, Existing::Replace);
                (item.path.clone(), other, name.into())
            });
        }
        first.get_or_insert_with(|| item.path.clone());
        match moved.as_mut().filter(|(old, ..)| item.path.starts_with(old)) {
            Some((old, other, new)) => {
                let rename = |path: &mut PathBuf| {
                    if let Ok(rest) = path.strip_prefix(&*old) {
                        *path = new.iter().chain(rest).collect();
                    }
                };
                rename(&mut item.path);
                if let Kind::Link(path) = &mut item.kind {
                    rename(path);
                }
                other.write(item, data).map(drop)
            }
            None => target.write(item, data).map(drop),
        }
    })?;
    let warning = moved.map(|(_, other, _)| other.finish()).transpose()?.flatten();
    Ok(Copied { first, warning: target.finish()?.or(warning) })
}

/// Calls `visit` with the name of each entry, and with whether it is a folder. Returns the number of entries.
///
/// # Errors
/// Returns an error if the archive is invalid or has too many entries, or if `visit` fails.
pub fn visit_names(
    input: impl Read,
    limits: ArchiveLimits,
    mut visit: impl FnMut(&Path, bool) -> io::Result<()>,
) -> Result<u64, ArchiveError> {
    let visited = read_entries(input, limits, |item, _| {
        visit(&item.path, matches!(item.kind, Kind::Folder)).map_err(cannot_write(&item.path))
    });
    Ok(visited?.entries)
}
