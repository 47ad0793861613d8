//! Packs the files that an orphan has got since the state that it has in common with its grain. The grain has had all
//! other files: if it lacks one of them, then it has deleted or renamed the file.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;
use scrap_archive::{Packer, Packing, look, open_folder, walk};
use scrap_host_os::sys::files::IS_SYMLINK;

use super::{ENTRY, FileTree, READ};

/// The files to pack.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The file or folder, as the grain sees it.
    pub path: String,
    /// Names of files and folders to leave out. `*` stands for any characters.
    pub exclude: Vec<String>,
    /// Whether the files in the archive are empty.
    pub names_only: bool,
}

/// Size and time of a file. A rename changes neither.
type Version = (u64, i64, i64);

fn version(about: &Metadata) -> Version {
    (about.len(), about.mtime(), about.mtime_nsec())
}

/// The state that an orphan and its grain have in common.
struct Base<'a> {
    tree: &'a FileTree,
    /// Its files that the orphan lacks.
    gone: BTreeMap<Version, Vec<PathBuf>>,
}

impl FileTree {
    /// Writes an archive for [`scrap_archive::unpack_missing`] with the files that are new or changed since `base`, and
    /// with the folders above them. Without `base`, all files are new. Blocks: call it on a thread of its own.
    ///
    /// # Errors
    /// Returns an error if the path does not exist or the file system fails, or the error of `out`.
    pub fn pack_changes(
        &self,
        base: Option<&Self>,
        selection: &Selection,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let only = self.resolve(&self.identify(&selection.path)?.0)?;
        let base = base.map(|tree| Base::compare(tree, self, &only)).transpose()?;
        let ids = |id| self.ids.inside(id);
        let packing = if selection.names_only { Packing::Names } else { Packing::Candidates };
        let mut archive = Packer::new(out, Some(&ids), packing);
        // The folders above the present entry that are not in the archive yet.
        let mut unpacked: Vec<PathBuf> = Vec::new();
        walk(&self.root, Path::new(""), |parent, name, path| {
            let is_excluded = |pattern: &String| matches(pattern.as_bytes(), name.as_bytes());
            let is_inside = path.starts_with(&only);
            if !only.starts_with(path) && (!is_inside || selection.exclude.iter().any(is_excluded))
            {
                return Ok(None);
            }
            unpacked.retain(|folder| path.starts_with(folder));
            let about = look(parent, name)?;
            let is_old = |base: &Base<'_>| base.contains(self, path, &about);
            if is_inside && !base.as_ref().map_or(Ok(false), is_old)? {
                for folder in unpacked.drain(..) {
                    archive.add_file(&self.open_plain(&folder, READ)?, &folder)?;
                }
                return archive.add_entry(parent, name, path);
            }
            unpacked.extend(about.is_dir().then(|| path.to_owned()));
            about.is_dir().then(|| open_folder(parent, name)).transpose()
        })?;
        archive.finish()
    }

    /// Returns the attributes of the entry at a path without links, if there is one.
    fn entry(&self, path: &Path) -> io::Result<Option<Metadata>> {
        match self.open_plain(path, ENTRY) {
            Err(error) if is_absent(&error) => Ok(None),
            entry => entry?.metadata().map(Some),
        }
    }
}

fn is_absent(error: &io::Error) -> bool {
    let reasons = [Errno::NOENT, Errno::NOTDIR, IS_SYMLINK];
    Errno::from_io_error(error).is_some_and(|error| reasons.contains(&error))
}

impl<'a> Base<'a> {
    fn compare(tree: &'a FileTree, orphan: &FileTree, only: &Path) -> io::Result<Self> {
        let mut gone = BTreeMap::<_, Vec<_>>::new();
        let folder = match tree.open_plain(only, READ | OFlags::DIRECTORY | OFlags::NOFOLLOW) {
            Err(error) if is_absent(&error) => return Ok(Self { tree, gone }),
            folder => folder?,
        };
        walk(&folder, only, |parent, name, path| {
            let about = look(parent, name)?;
            if about.is_file() && about.len() > 0 && orphan.entry(path)?.is_none() {
                gone.entry(version(&about)).or_default().push(path.to_owned());
            }
            about.is_dir().then(|| open_folder(parent, name)).transpose()
        })?;
        Ok(Self { tree, gone })
    }

    /// Returns whether an entry of the orphan is unchanged, or was only renamed.
    fn contains(&self, orphan: &FileTree, path: &Path, about: &Metadata) -> io::Result<bool> {
        let old = self.tree.entry(path)?.filter(|old| old.file_type() == about.file_type());
        if let Some(old) = old {
            return Ok(about.is_dir() || version(&old) == version(about));
        }
        let hash =
            |file: File| io::Result::Ok(blake3::Hasher::new().update_reader(file)?.finalize());
        for old in self.gone.get(&version(about)).into_iter().flatten().filter(|_| about.is_file())
        {
            if hash(self.tree.open_plain(old, READ)?)? == hash(orphan.open_plain(path, READ)?)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether a name matches a pattern in which `*` stands for any bytes.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let mut parts = pattern.split(|byte| *byte == b'*');
    let Some(rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let after = |rest: &'_ [u8], part: &[u8]| {
        rest.windows(part.len()).position(|it| it == part).map(|at| at + part.len())
    };
    let mut middle = parts.filter(|part| !part.is_empty());
    let rest = middle.try_fold(rest, |rest, part| rest.get(after(rest, part)?..));
    rest.is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests;
