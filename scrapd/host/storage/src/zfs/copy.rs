//! Makes a head equal to a snapshot, file by file. ZFS can only go back by destroying newer snapshots, and none may be
//! lost. Skips unchanged files, so the cost depends on what changed. After an interruption it starts again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, Dev, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, chmodat, chownat,
    linkat, mkdirat, openat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use scrap_host_os::sys::{files, xattr};
use scrap_schema::snapshot::Guid;

use super::role::role_properties;
use super::walk::{
    Descend, MountedTree, MtimeCutoff, RelativePath, Step, is_same_entry, is_unchanged, kind,
};
use super::{Result, ZfsBackend, blocking, path_error};
use crate::datasets::{DatasetId, DatasetRole, check};

impl ZfsBackend {
    /// See `Datasets::restore`.
    pub(super) async fn restore(&self, id: DatasetId, guid: Guid) -> Result<()> {
        let found = self.get_existing(id).await?;
        check::role(found.role()?, DatasetRole::Owner)?;
        let cutoff = MtimeCutoff::of(found.find_snapshot(guid)?.taken);
        self.mount_writable(&found).await?;
        let shown = self.view(id, Some(guid)).await?;
        let head = self.names.mountpoint(id);
        let restored = blocking(move || restore_tree(&shown, &head, cutoff, |_, _, _| false)).await;
        let (view, _) = self.names.view(id, &guid.to_string());
        self.destroy_view(&view).await?;
        restored?;
        let found = self.get_existing(id).await?;
        self.flush(&found).await?;
        // Any change of a property syncs everything that was written before to the pool.
        self.set(&found.name, &role_properties(DatasetRole::Owner, found.epoch())).await
    }
}

/// Makes the tree at `to` equal to the one at `from`, by comparing and copying files. The trees can be on any file
/// systems.
pub async fn copy_tree(from: PathBuf, to: PathBuf) -> Result<()> {
    blocking(move || restore_tree(&from, &to, MtimeCutoff::of(i64::MIN), has_same_content)).await
}

/// Decides whether a file of the source, whose times prove nothing, need not be copied to the head.
type Comparison = fn(&RelativePath, (&mut MountedTree, &Stat), (&mut MountedTree, &Stat)) -> bool;

/// Compares contents and attributes. A rewritten file would take space in the pool, and be sent to all copies. Files
/// with several names, and those that cannot be read, count as different.
fn has_same_content(
    path: &RelativePath,
    (from, old): (&mut MountedTree, &Stat),
    (to, new): (&mut MountedTree, &Stat),
) -> bool {
    let mut compare = || -> Result<bool> {
        Ok(is_same_entry(path, (from, old), (to, new), MtimeCutoff::of(i64::MIN))?
            && read_xattrs(from, path)? == read_xattrs(to, path)?)
    };
    old.st_nlink == 1 && new.st_nlink == 1 && compare().unwrap_or(false)
}

/// Returns whether a path is `folder`, or below it.
fn is_within(path: &[u8], folder: &[u8]) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Makes the tree at `head` equal to the tree at `shown`, except for other datasets that are mounted in it. Of the
/// files, it keeps only those with several names in memory.
fn restore_tree(shown: &Path, head: &Path, cutoff: MtimeCutoff, compare: Comparison) -> Result<()> {
    let (mut from, mut to) = (MountedTree::open(shown)?, MountedTree::open(head)?);
    let mut restore =
        Restore { cutoff, compare, device: None, mounts: vec![], links: Links::new() };
    to.visit(&mut |to, step, path, stat| restore.remove_changed(&mut from, to, step, path, stat))?;
    from.visit(&mut |from, step, path, stat| restore.add_missing(from, &mut to, step, path, stat))
}

/// For each inode of the source that has several names, one of these names that exists in the head.
type Links = BTreeMap<u64, RelativePath>;

fn has_several_names(stat: &Stat) -> bool {
    kind(stat) != FileType::Directory && stat.st_nlink > 1
}

/// The state of [`restore_tree`].
struct Restore {
    cutoff: MtimeCutoff,
    compare: Comparison,
    /// The device of the head.
    device: Option<Dev>,
    /// Datasets that an administrator has mounted in the head. They stay, because their data is nowhere else.
    mounts: Vec<RelativePath>,
    links: Links,
}

impl Restore {
    /// Removes an entry of the head unless the source has the same one.
    fn remove_changed(
        &mut self,
        from: &mut MountedTree,
        to: &mut MountedTree,
        step: Step,
        path: &RelativePath,
        stat: &Stat,
    ) -> Result<Descend> {
        if *self.device.get_or_insert(stat.st_dev) != stat.st_dev {
            self.mounts.push(path.clone());
            return Ok(Descend::No);
        }
        let is_folder = kind(stat) == FileType::Directory;
        if is_folder && step == Step::Found {
            return Ok(Descend::Yes);
        }
        let same = from.stat(path)?.filter(|source| match is_folder {
            true => kind(source) == FileType::Directory,
            false => {
                is_unchanged(source, stat, self.cutoff)
                    || (self.compare)(path, (from, source), (to, stat))
            }
        });
        if let Some(source) = same.filter(has_several_names) {
            self.links.entry(source.st_ino).or_insert_with(|| path.clone());
        }
        if same.is_none() && !self.mounts.iter().any(|mount| is_within(mount, path)) {
            let flags = if is_folder { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            let removed = to.with_parent(path, |dir, name| unlinkat(dir, name, flags));
            removed.map_err(to.failed("remove", path))?;
        }
        Ok(Descend::Yes)
    }

    /// Creates an entry of the source if the head lacks it. A folder gets its attributes last, because its times change
    /// with every name in it.
    fn add_missing(
        &mut self,
        from: &mut MountedTree,
        to: &mut MountedTree,
        step: Step,
        path: &RelativePath,
        source: &Stat,
    ) -> Result<Descend> {
        if self.mounts.contains(path) {
            return Ok(Descend::No);
        }
        match (step, to.stat(path)?) {
            (Step::Found, None) => create_entry(from, to, path, source, &mut self.links)?,
            (Step::Found, Some(_)) => (),
            (Step::FolderDone, Some(stat)) if is_unchanged(source, &stat, self.cutoff) => (),
            (Step::FolderDone, _) => copy_attributes(from, to, path, source)?,
        }
        Ok(Descend::Yes)
    }
}

/// Creates a path. Restores hard links between the names of one file.
fn create_entry(
    from: &mut MountedTree,
    to: &mut MountedTree,
    path: &RelativePath,
    source_stat: &Stat,
    first: &mut Links,
) -> Result<()> {
    let many = has_several_names(source_stat);
    if let Some(other) = first.get(&source_stat.st_ino).filter(|_| many) {
        let (parent, name) = super::walk::split(other);
        let linked = to.dir(parent).and_then(|dir| {
            to.with_parent(path, |into, new| linkat(&dir, name, into, new, AtFlags::empty()))
        });
        return linked.map_err(to.failed("link", path));
    }
    let mode = Mode::RUSR | Mode::WUSR;
    match kind(source_stat) {
        FileType::Directory => {
            let created = to.with_parent(path, |dir, name| mkdirat(dir, name, Mode::RWXU));
            return created.map_err(to.failed("create", path));
        }
        FileType::RegularFile => copy_contents(from, to, path, source_stat)?,
        FileType::Symlink => {
            let target = from.link(path)?;
            let created = to.with_parent(path, |dir, name| symlinkat(target, dir, name));
            created.map_err(to.failed("create", path))?;
        }
        other => {
            #[allow(clippy::useless_conversion, reason = "the type differs by system")]
            let device = Dev::from(source_stat.st_rdev);
            let created = to.with_parent(path, |dir, name| {
                files::create_special(dir, name, other, mode, device)
            });
            created.map_err(to.failed("create", path))?;
        }
    }
    if many {
        first.insert(source_stat.st_ino, path.clone());
    }
    copy_attributes(from, to, path, source_stat)
}

fn copy_contents(
    from: &mut MountedTree,
    to: &mut MountedTree,
    path: &RelativePath,
    source_stat: &Stat,
) -> Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mode = Mode::RUSR | Mode::WUSR;
    let created = to.with_parent(path, |dir, name| openat(dir, name, flags, mode));
    let mut new = File::from(created.map_err(to.failed("create", path))?);
    let shown = Path::new("head").join(String::from_utf8_lossy(path).as_ref());
    let (mut old, mut piece) = (from.file(path)?, Vec::new());
    loop {
        from.read_piece(path, &mut old, &mut piece)?;
        if piece.is_empty() {
            break;
        }
        if piece.iter().all(|byte| *byte == 0) {
            // Writes no zeros, so that holes are preserved.
            let length = i64::try_from(piece.len()).unwrap_or(0);
            new.seek(SeekFrom::Current(length)).map_err(path_error("seek in", &shown))?;
        } else {
            new.write_all(&piece).map_err(path_error("write", &shown))?;
        }
    }
    new.set_len(u64::try_from(source_stat.st_size).unwrap_or(0))
        .map_err(path_error("set the length of", &shown))
}

/// Copies owner, mode, extended attributes and times, in this order: a change of owner clears setuid bits and
/// capabilities.
#[allow(clippy::unnecessary_cast, reason = "the fields have other types on other systems")]
fn copy_attributes(
    from: &mut MountedTree,
    to: &mut MountedTree,
    path: &RelativePath,
    source_stat: &Stat,
) -> Result<()> {
    let nofollow = AtFlags::SYMLINK_NOFOLLOW;
    let attributes = read_xattrs(from, path)?;
    let time = |seconds, nanoseconds: i64| Timespec { tv_sec: seconds, tv_nsec: nanoseconds };
    let times = Timestamps {
        last_access: time(source_stat.st_atime, source_stat.st_atime_nsec as i64),
        last_modification: time(source_stat.st_mtime, source_stat.st_mtime_nsec as i64),
    };
    let result = to.with_parent(path, |dir, name| {
        chownat(
            dir,
            name,
            Some(Uid::from_raw(source_stat.st_uid)),
            Some(Gid::from_raw(source_stat.st_gid)),
            nofollow,
        )?;
        if kind(source_stat) != FileType::Symlink {
            // This process created the name in a tree that no grain runs on, so it is not a link.
            chmodat(dir, name, Mode::from_raw_mode(source_stat.st_mode), AtFlags::empty())?;
        }
        set_xattrs(dir, name, &attributes)?;
        utimensat(dir, name, &times, nofollow)
    });
    result.map_err(to.failed("set the attributes of", path))
}

type ExtendedAttributes = BTreeMap<Vec<u8>, Vec<u8>>;

fn list_xattrs(dir: &OwnedFd, name: &[u8]) -> rustix::io::Result<Vec<Vec<u8>>> {
    match xattr::list(dir, name) {
        // A file system without support for attributes has none.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(Vec::new()),
        listed => listed,
    }
}

fn read_xattrs(from: &mut MountedTree, path: &RelativePath) -> Result<ExtendedAttributes> {
    let read = from.with_parent(path, |dir, name| {
        let mut all = ExtendedAttributes::new();
        for attribute in list_xattrs(dir, name)? {
            let value = xattr::get(dir, name, &attribute)?;
            all.insert(attribute, value);
        }
        Ok(all)
    });
    read.map_err(from.failed("read the attributes of", path))
}

fn set_xattrs(
    dir: &OwnedFd,
    name: &[u8],
    attributes: &ExtendedAttributes,
) -> rustix::io::Result<()> {
    for attribute in list_xattrs(dir, name)? {
        if !attributes.contains_key(&attribute) {
            xattr::remove(dir, name, &attribute)?;
        }
    }
    for (attribute, value) in attributes {
        xattr::set(dir, name, attribute, value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn copy_rewrites_only_files_whose_content_differs() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |folder: &Path, name: &str, text: &str| {
            let mut file = File::create(folder.join(name)).unwrap();
            file.write_all(text.as_bytes()).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
            file
        };
        write(from.path(), "same", "photo");
        write(from.path(), "damaged", "letter");
        let open = [write(to.path(), "same", "photo"), write(to.path(), "damaged", "lXtter")];
        copy_tree(from.path().to_owned(), to.path().to_owned()).await.unwrap();
        assert_eq!(open.map(|file| rustix::fs::fstat(file).unwrap().st_nlink), [1, 0]);
        assert_eq!(std::fs::read_to_string(to.path().join("damaged")).unwrap(), "letter");
    }

    #[tokio::test]
    async fn copy_replaces_entries_of_another_kind_and_restores_hard_links() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let create = |root: &Path, files: &[&str]| {
            for file in files.iter().map(|file| root.join(file)) {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "text").unwrap();
            }
        };
        create(from.path(), &["a/b/file", "c", "d/e"]);
        std::fs::hard_link(from.path().join("c"), from.path().join("a/link")).unwrap();
        create(to.path(), &["a/b", "c/old/file", "gone/deep/file"]);
        std::os::unix::fs::symlink("gone", to.path().join("d")).unwrap();
        copy_tree(from.path().to_owned(), to.path().to_owned()).await.unwrap();
        let list = |root: &Path| {
            let entries = MountedTree::open(root).unwrap().walk().unwrap().into_iter();
            let describe = |(path, stat): (_, Stat)| {
                (path, stat.st_mode, stat.st_nlink, stat.st_mtime, stat.st_mtime_nsec)
            };
            entries.map(describe).collect::<Vec<_>>()
        };
        assert_eq!(list(to.path()), list(from.path()));
    }

    #[test]
    fn mounted_dataset_and_its_parents_stay() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir_all(to.path().join("srv/db")).unwrap();
        let open = |root: &Path| MountedTree::open(root).unwrap();
        let (mut source, mut head) = (open(from.path()), open(to.path()));
        let (cutoff, links) = (MtimeCutoff::of(0), Links::new());
        let mut restore =
            Restore { cutoff, compare: |_, _, _| false, device: None, mounts: vec![], links };
        let visited = head.visit(&mut |head, step, path, stat| {
            let mut stat = *stat;
            stat.st_dev += Dev::from(path == b"srv/db");
            restore.remove_changed(&mut source, head, step, path, &stat)
        });
        visited.unwrap();
        assert_eq!(restore.mounts, [b"srv/db".to_vec()]);
        assert!(to.path().join("srv/db").exists());
        assert!(is_within(b"srv/db", b"srv") && !is_within(b"srv/db2", b"srv/db"));
    }
}
