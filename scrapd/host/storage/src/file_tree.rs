//! Reads files of a grain that are outside of it, such as those of a snapshot: lists folders, packs them into archives,
//! and finds the files that only an orphan has.
//!
//! **Invariant:** names and links come from the grain and are not trusted. Each path is resolved with the files of the
//! grain as the root, so no link leads out of them.
//!
//! **Never:** write, start a program, or open a device or a pipe of a snapshot.

mod changes;
mod resolver;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, readlinkat};
use scrap_archive::{Packer, Packing, look, names, open_folder, safe_mode};
use scrap_host_os::files::if_present;
use scrap_host_os::ids::{IDS_FILE, IdRange};
use scrap_host_os::sys::Mounts;
use scrap_host_os::sys::files::{open_beneath, open_in_root};
use scrap_schema::api::FileKind;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::Deserialize;

use crate::any::AnyDatasets;
use crate::datasets::{self, DatasetId, Datasets as _};

pub use changes::Selection;
pub use resolver::{Resolver, spellings};

/// The folder with the files of a container, within the data of its grain.
pub const CONTAINER_FILES: &str = "rootfs";
/// Flags for a file whose type is unknown. The open neither waits for a pipe nor takes over a terminal.
const READ: OFlags =
    OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);
/// Flags that identify an entry, also a link, and do not open it.
const ENTRY: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The files of a grain.
#[derive(Debug)]
pub struct FileTree {
    root: File,
    ids: FileIds,
    packing: Packing,
}

/// A file or a folder.
#[derive(Debug)]
pub struct FoundFile {
    file: File,
    about: Metadata,
    mode: u32,
    /// Name in an archive.
    name: OsString,
    /// Whether an archive contains only the entry `name` of this folder.
    is_link_in_folder: bool,
    ids: FileIds,
    packing: Packing,
}

/// The ids of this machine that the files have. The data state them, because a snapshot can be older than its grain:
/// that of a clone has the ids of the original.
#[derive(Debug, Clone, Deserialize)]
struct FileIds {
    #[serde(flatten)]
    ids: IdRange,
    /// Further ranges, if the owners were being changed.
    #[serde(default)]
    unfinished: Vec<IdRange>,
}

impl FileIds {
    /// The ids of an ordinary program, a jail or a template.
    const UNMAPPED: Self = Self { ids: IdRange::UNMAPPED, unfinished: Vec::new() };

    fn of_container(data: &Path) -> io::Result<Self> {
        match if_present(fs::read(data.join(IDS_FILE)))? {
            Some(text) => Ok(serde_json::from_slice(&text)?),
            None => Ok(Self::UNMAPPED),
        }
    }

    /// Returns the id that the grain sees for an id of this machine.
    fn inside(&self, id: u32) -> Option<u32> {
        let mut ranges = self.unfinished.iter().chain([&self.ids]);
        ranges.find(|range| range.contains(id)).map(|range| id - range.base)
    }
}

/// An entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderEntry {
    /// The name, as raw bytes.
    pub name: Vec<u8>,
    /// The type.
    pub kind: FileKind,
    /// Size of the content; zero for everything but files.
    pub size: Bytes,
    /// Time of the last change of the content.
    pub modified: Timestamp,
    /// Target of a symbolic link, as raw bytes.
    pub target: Option<Vec<u8>>,
}

/// Returns a view of a snapshot that has all attributes of its files. `Datasets::unmount_views` removes it.
///
/// # Errors
/// Returns an error if the snapshot does not exist, or if the storage fails.
pub async fn exact_view(
    datasets: &AnyDatasets,
    id: DatasetId,
    guid: Guid,
) -> datasets::Result<PathBuf> {
    match datasets {
        AnyDatasets::Dir(dir) => dir.exact_view(id, guid).await,
        _ => datasets.view(id, Some(guid)).await,
    }
}

/// Returns whether data are those of a container or a jail that has run.
#[must_use]
pub fn is_container(data: &Path) -> bool {
    data.join(IDS_FILE).is_file()
}

impl FileTree {
    /// Opens the files in the data of a grain.
    ///
    /// # Errors
    /// Returns an error if the folder does not exist or cannot be read.
    pub fn open(data: &Path, is_container: bool) -> io::Result<Self> {
        let folder = open_folder(CWD, data.as_os_str())?;
        let (root, ids) = match is_container {
            true => (open_folder(folder, CONTAINER_FILES.as_ref())?, FileIds::of_container(data)?),
            false => (folder, FileIds::UNMAPPED),
        };
        Ok(Self { root, ids, packing: Packing::Snapshot })
    }

    /// Returns the files of a running grain, for a process that has its ids. Unlike a snapshot, they include file
    /// systems that are mounted below them.
    pub fn of_running(root: File) -> Self {
        Self { root, ids: FileIds::UNMAPPED, packing: Packing::Live }
    }

    /// Opens a file or a folder. Follows symbolic links as the grain does.
    ///
    /// # Errors
    /// Returns an error if the path does not exist, or leads to something else, such as a device.
    pub fn find(&self, path: &str) -> io::Result<FoundFile> {
        let (path, _) = self.identify(path)?;
        self.find_as(&path, &path)
    }

    /// Opens `path`, with the name that `shown` has in an archive.
    pub fn find_as(&self, path: &Path, shown: &Path) -> io::Result<FoundFile> {
        let checked = |file: File| {
            let about = file.metadata()?;
            if !about.is_file() && !about.is_dir() {
                let why = "it is neither a file nor a folder";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
            Ok((file, about))
        };
        // To open a device or a pipe could have side effects.
        checked(self.open_path(path, OFlags::PATH, Mode::empty())?)?;
        let (file, about) = checked(self.open_path(path, READ, Mode::empty())?)?;
        let name = shown.file_name().unwrap_or(OsStr::new(".")).to_owned();
        let (mode, ids) = (safe_mode(&file)?, self.ids.clone());
        Ok(FoundFile {
            file,
            about,
            mode,
            name,
            is_link_in_folder: false,
            ids,
            packing: self.packing,
        })
    }

    /// Finds a symbolic link in a folder, for an archive that contains the link itself.
    pub fn find_link(&self, folder: &Path, name: &Path) -> io::Result<FoundFile> {
        let found = self.find_as(folder, name)?;
        match look(&found.file, &found.name)?.is_symlink() {
            true => Ok(FoundFile { is_link_in_folder: true, ..found }),
            false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a symbolic link")),
        }
    }

    /// Returns a path and its attributes. If it does not exist, each `\xNN` in it stands for a byte, as in lists.
    ///
    /// # Errors
    /// Returns an error if the path does not exist.
    pub fn identify(&self, path: &str) -> io::Result<(PathBuf, Metadata)> {
        for path in spellings(path) {
            if let Some(file) = if_present(self.open_path(&path, OFlags::PATH, Mode::empty()))? {
                return Ok((path, file.metadata()?));
            }
        }
        Err(rustix::io::Errno::NOENT.into())
    }

    /// Opens a path as the grain does.
    pub fn open_path(&self, path: &Path, flags: OFlags, mode: Mode) -> io::Result<File> {
        Ok(open_in_root(&self.root, path, flags | OFlags::CLOEXEC, mode, self.mounts())?.into())
    }

    /// Opens a relative path that contains no symbolic link.
    pub fn open_plain(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        let path = Path::new(".").join(path);
        Ok(open_beneath(&self.root, &path, flags | OFlags::CLOEXEC, self.mounts())?.into())
    }

    /// Returns the relative path without links to which a path leads. Its last name need not exist.
    pub fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let mut resolver = Resolver::new(path);
        while let Some((parent, name)) = resolver.advance() {
            let parent = self.open_plain(&parent, OFlags::PATH)?;
            // The program of a running grain can remove files at any time.
            match if_present(look(&parent, &name))? {
                Some(about) if about.is_symlink() => {
                    resolver.follow(&link_target(parent, &name)?)?
                }
                about => resolver.accept(about.is_some_and(|about| about.is_dir()))?,
            }
        }
        Ok(resolver.finish())
    }

    fn mounts(&self) -> Mounts {
        if self.packing == Packing::Live { Mounts::Cross } else { Mounts::Reject }
    }
}

impl FoundFile {
    /// Returns whether it is a folder.
    #[must_use]
    pub fn is_folder(&self) -> bool {
        self.about.is_dir()
    }

    /// Returns the permission bits for a copy without an access control list, and without set-user-ID bits.
    #[must_use]
    pub fn mode(&self) -> u32 {
        self.mode
    }

    /// Lists a folder by name, at most `limit` entries. Also returns whether there are more.
    ///
    /// # Errors
    /// Returns an error if it is not a folder, or if the file system fails.
    pub fn list(&self, limit: usize) -> io::Result<(Vec<FolderEntry>, bool)> {
        let mut names = names(&self.file)?;
        let more = names.len() > limit;
        names.truncate(limit);
        let entries = names.iter().map(|name| folder_entry(&self.file, name));
        Ok((entries.collect::<io::Result<_>>()?, more))
    }

    /// Writes the content of a file, or a folder as a tar archive. The archive contains the ids that the grain uses,
    /// and neither sockets nor devices. Blocks: call it on a thread of its own.
    ///
    /// # Errors
    /// Returns an error if the file system fails, or the error of `out`.
    pub fn write_to(mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.is_folder() {
            return self.write_archive(out);
        }
        io::copy(&mut self.file, out)?;
        out.flush()
    }

    /// Calls [`Self::write_archive`] if `packed` is set, and otherwise [`Self::write_to`].
    ///
    /// # Errors
    /// Returns an error if the file system fails, or the error of `out`.
    pub fn write(self, packed: bool, out: &mut dyn Write) -> io::Result<()> {
        if packed { self.write_archive(out) } else { self.write_to(out) }
    }

    /// Writes a tar archive with the folder, or with the file and its attributes. Blocks like
    /// [`Self::write_to`].
    ///
    /// # Errors
    /// Returns an error if the file system fails, or the error of `out`.
    pub fn write_archive(&self, out: &mut dyn Write) -> io::Result<()> {
        let (ids, name) = (|id| self.ids.inside(id), Path::new(&self.name));
        let mut archive = Packer::new(out, Some(&ids), self.packing);
        if self.is_link_in_folder {
            archive.add_entry(&self.file, &self.name, name)?;
            return archive.finish();
        }
        archive.add_file(&self.file, name)?;
        if self.is_folder() {
            archive.add_content(&self.file, name)?;
        }
        archive.finish()
    }
}

fn link_target(folder: impl AsFd, name: &OsStr) -> io::Result<Vec<u8>> {
    Ok(readlinkat(folder, name, Vec::new())?.into_bytes())
}

fn folder_entry(folder: &File, name: &OsStr) -> io::Result<FolderEntry> {
    let about = look(folder, name)?;
    let kind = match (about.is_file(), about.is_dir(), about.is_symlink()) {
        (true, _, _) => FileKind::File,
        (_, true, _) => FileKind::Folder,
        (_, _, true) => FileKind::Link,
        (false, false, false) => FileKind::Other,
    };
    let size = Bytes(if about.is_file() { about.len() } else { 0 });
    let target = about.is_symlink().then(|| link_target(folder, name)).transpose()?;
    let ms = about.mtime().saturating_mul(1000).saturating_add(about.mtime_nsec() / 1_000_000);
    Ok(FolderEntry { name: name.as_bytes().to_vec(), kind, size, modified: Timestamp(ms), target })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::Read as _;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// Creates the data of a container next to a file that does not belong to it.
    fn container() -> (tempfile::TempDir, FileTree) {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data/rootfs");
        fs::create_dir_all(root.join("var/mail/ana/new")).unwrap();
        fs::write(dir.path().join("secret"), "of the node").unwrap();
        fs::write(dir.path().join("data/secret"), "of the runtime").unwrap();
        fs::write(root.join("var/mail/ana/new/1"), "hello").unwrap();
        fs::write(root.join("secret"), "of the grain").unwrap();
        fs::set_permissions(root.join("secret"), fs::Permissions::from_mode(0o640)).unwrap();
        let node = dir.path().join("secret");
        for (link, target) in [
            ("mail", "/var/mail"),
            ("up", "../../secret"),
            ("deep", "/../../../secret"),
            ("node", node.to_str().unwrap()),
            ("process", "/proc/self/root/secret"),
            ("loop", "loop"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }
        let tree = with_ids(&dir, &format!(r#"{{"base": {}, "count": 1}}"#, own_id()));
        (dir, tree)
    }

    fn own_id() -> u32 {
        rustix::process::getuid().as_raw()
    }

    fn with_ids(dir: &tempfile::TempDir, ids: &str) -> FileTree {
        let data = dir.path().join("data");
        fs::write(data.join(IDS_FILE), ids).unwrap();
        FileTree::open(&data, true).unwrap()
    }

    fn content(tree: &FileTree, path: &str) -> io::Result<String> {
        let mut out = Vec::new();
        tree.find(path)?.write_to(&mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn links_never_lead_out_of_the_tree() {
        let (_dir, tree) = container();
        for (path, expected) in [
            ("/mail/ana/new/1", "hello"),
            ("var/mail/ana/new/1", "hello"),
            ("/secret", "of the grain"),
            ("/../secret", "of the grain"),
            ("/up", "of the grain"),
            ("/deep", "of the grain"),
        ] {
            assert_eq!(content(&tree, path).unwrap(), expected, "{path}");
        }
        for path in ["/node", "/process", "/loop", "/missing", "", "/secret/x"] {
            assert!(content(&tree, path).is_err(), "{path}");
        }
    }

    #[test]
    fn pipe_is_not_opened_as_file() {
        let (dir, tree) = container();
        let pipe = dir.path().join("data/rootfs/pipe");
        let mode = Mode::from(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        let error = tree.find("/pipe").unwrap_err();
        assert_eq!(error.to_string(), "it is neither a file nor a folder");
    }

    #[test]
    fn folder_is_listed_by_name() {
        let (_dir, tree) = container();
        let (entries, more) = tree.find("/").unwrap().list(100).unwrap();
        let found = entries.iter().map(|entry| {
            let target = entry.target.clone().map(|target| String::from_utf8(target).unwrap());
            (std::str::from_utf8(&entry.name).unwrap(), entry.kind, entry.size.0, target)
        });
        let found: Vec<_> =
            found.filter(|(name, ..)| ["mail", "secret", "var"].contains(name)).collect();
        let mail = Some("/var/mail".to_owned());
        let expected = [
            ("mail", FileKind::Link, 0, mail),
            ("secret", FileKind::File, 12, None),
            ("var", FileKind::Folder, 0, None),
        ];
        assert_eq!((found.as_slice(), more), (&expected[..], false));
        let (first, more) = tree.find("/").unwrap().list(1).unwrap();
        assert_eq!((first.len(), more), (1, true));
        assert!(tree.find("/secret").unwrap().list(1).is_err());
    }

    #[test]
    fn folder_is_packed_with_ids_of_the_grain() {
        let (_dir, tree) = container();
        let mut out = Vec::new();
        tree.find("/mail/ana/").unwrap().write_to(&mut out).unwrap();
        let mut archive = tar::Archive::new(out.as_slice());
        let mut found = BTreeMap::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            let path = entry.path().unwrap().display().to_string();
            assert_eq!(entry.header().uid().unwrap(), 0, "{path}");
            found.insert(path.trim_end_matches('/').to_owned(), text);
        }
        let expected = [("ana", ""), ("ana/new", ""), ("ana/new/1", "hello")];
        let expected = expected.map(|(path, text)| (path.to_owned(), text.to_owned()));
        assert_eq!(found, BTreeMap::from(expected));
    }

    #[test]
    fn owners_are_those_that_the_data_state() {
        let (dir, _) = container();
        let range = |base: u32| format!(r#""base": {base}, "count": 1"#);
        let (own, other) = (range(own_id()), range(own_id() + 1));
        for (ids, expected) in [
            (format!("{{{other}}}"), 65_534),
            (format!(r#"{{{other}, "unfinished": [{{{own}}}]}}"#), 0),
        ] {
            let mut out = Vec::new();
            with_ids(&dir, &ids).find("/mail").unwrap().write_to(&mut out).unwrap();
            let mut archive = tar::Archive::new(out.as_slice());
            for entry in archive.entries().unwrap() {
                assert_eq!(entry.unwrap().header().uid().unwrap(), expected, "{ids}");
            }
        }
    }

    #[test]
    fn packed_links_keep_their_targets() {
        let (_dir, tree) = container();
        let mut out = Vec::new();
        tree.find("/").unwrap().write_to(&mut out).unwrap();
        let mut archive = tar::Archive::new(out.as_slice());
        let mut links = archive.entries().unwrap().filter_map(|entry| {
            let entry = entry.unwrap();
            let target = entry.link_name().unwrap()?.display().to_string();
            Some((entry.path().unwrap().display().to_string(), target))
        });
        assert!(links.any(|link| link == ("mail".to_owned(), "/var/mail".to_owned())));
    }
}
