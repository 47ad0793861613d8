//! Changes the owners of a tree's files to the users and groups of a grain on this machine, for the data of a template
//! or of another grain. Opens every name below the tree's root, and follows no link. May be interrupted at any point:
//! the owner of a file shows whether it is done. A change of owner clears setuid bits and file capabilities, so these
//! are recorded before the first change.
//!
//! Files with the ids of [`IdRange::SHARED`] keep them, unless their file system lacks idmapped mounts.

mod mapping;
mod marker;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Uid, XattrFlags, chownat,
    fchmod, fchown, fgetxattr, fgetxattr_query, fsetxattr, open, openat, openat2, statat,
};
use rustix::io::Errno;
use scrap_host_os::files::if_present;
use scrap_host_os::ids::IdRange;
use scrap_schema::id::GrainId;
use scrap_schema::spec::{IDS_DEFAULT, IDS_MAX};
use serde::{Deserialize, Serialize};

use self::mapping::IdMapping;
use self::marker::Marker;
use super::can_map_owners;
use crate::RuntimeCause;
use crate::keepers::io_cause;

/// File beside a tree with the modes and capabilities to restore. Exists until the change of owners is complete. A
/// template has one for its clones.
const NOTES: &str = ".scrap-ids.notes";
/// The tree within a grain's data.
const TREE: &str = "rootfs";
const CAPABILITY: &str = "security.capability";
const ACCESS_LISTS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];
/// Mode of the folder of a grain's data. Its group is that of the grain's root, which can traverse the folder but not
/// list it.
const DATA_MODE: u32 = 0o710;
/// The ids of a template, whatever the number of ids of the grain is.
const TEMPLATE_IDS: IdRange = IdRange { base: 0, count: IDS_DEFAULT };
/// Ids that no grain has. Files can have them for a moment, while their owners change between overlapping ranges.
const INTERMEDIATE_IDS: IdRange = IdRange { base: 4_150_000_000, count: IDS_MAX };
/// Number of threads that walk a tree.
const THREADS: usize = 4;
/// The setuid and setgid bits.
const SETID_BITS: u32 = 0o6000;

/// Mode and capabilities that a file had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedAttributes {
    path: Vec<u8>,
    mode: u32,
    capability: Option<Vec<u8>>,
}

/// Reason why the owners of a tree cannot be changed.
#[derive(Debug)]
enum IdmapError {
    Io {
        path: PathBuf,
        source: io::Error,
    },
    /// The file belongs to an id that is neither of a new tree nor of this grain.
    Foreign {
        path: PathBuf,
        id: u32,
    },
}

type IdmapResult<T> = Result<T, IdmapError>;

fn io_at<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> IdmapError {
    move |error| IdmapError::Io { path: path.to_owned(), source: error.into() }
}

fn open_folder(path: &Path) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::DIRECTORY | OFlags::CLOEXEC;
    open(path, flags, Mode::empty())
}

/// Gets an open folder, and the path, name and status of an entry. An empty name stands for the folder itself.
type Visitor<'a, T> = dyn Fn(&OwnedFd, &Path, &Path, &Stat) -> IdmapResult<Option<T>> + Sync + 'a;

struct IdmapTree {
    root: OwnedFd,
    ids: IdMapping,
}

impl IdmapTree {
    fn open(data: &Path, ids: IdMapping) -> IdmapResult<Self> {
        let path = data.join(TREE);
        Ok(Self { root: open_folder(&path).map_err(io_at(&path))?, ids })
    }

    fn open_below(&self, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let below = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        openat2(&self.root, path, flags, Mode::empty(), below)
    }

    /// Visits every entry, in any order, and returns the results that are not `None`. The folders of one level are
    /// divided among threads, because each call can wait for the disk.
    fn walk<T: Send>(&self, visit: &Visitor<'_, T>) -> IdmapResult<Vec<T>> {
        let (mut level, mut results) = (vec![PathBuf::new()], Vec::new());
        while !level.is_empty() {
            let (folders, next) = (std::mem::take(&mut level), AtomicUsize::new(0));
            let work = || {
                let own = std::iter::from_fn(|| folders.get(next.fetch_add(1, Ordering::Relaxed)));
                own.map(|path| self.visit_folder(path, visit)).collect::<IdmapResult<Vec<_>>>()
            };
            let visited = std::thread::scope(|scope| {
                // This thread does the work of those that cannot be started.
                let start = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
                let others = Vec::from_iter((1..THREADS.min(folders.len())).filter_map(start));
                let ends = others.into_iter().map(|other| other.join());
                let ends = ends.map(|end| end.unwrap_or_else(|panic| resume_unwind(panic)));
                [work()].into_iter().chain(ends).collect::<IdmapResult<Vec<_>>>()
            })?;
            for (below, found) in visited.into_iter().flatten() {
                level.extend(below);
                results.extend(found);
            }
        }
        Ok(results)
    }

    /// Visits a folder and its files. Returns its subfolders, and the results.
    fn visit_folder<T>(
        &self,
        path: &Path,
        visit: &Visitor<'_, T>,
    ) -> IdmapResult<(Vec<PathBuf>, Vec<T>)> {
        let (mut below, mut results) = (Vec::new(), Vec::new());
        let opened = self.open_below(path, OFlags::RDONLY | OFlags::DIRECTORY);
        let folder = opened.map_err(io_at(path))?;
        for entry in Dir::read_from(&folder).map_err(io_at(path))? {
            let entry = entry.map_err(io_at(path))?;
            let name = Path::new(std::ffi::OsStr::from_bytes(entry.file_name().to_bytes()));
            if name == Path::new(".") || name == Path::new("..") {
                continue;
            }
            let path = path.join(name);
            let stat = statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW).map_err(io_at(&path))?;
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                below.push(path);
            } else {
                results.extend(visit(&folder, &path, name, &stat)?);
            }
        }
        let stat = rustix::fs::fstat(&folder).map_err(io_at(path))?;
        results.extend(visit(&folder, path, Path::new(""), &stat)?);
        Ok((below, results))
    }

    fn owner(&self, path: &Path, stat: &Stat) -> IdmapResult<(u32, u32)> {
        let foreign = |id| IdmapError::Foreign { path: path.to_owned(), id };
        let user = self.ids.map(stat.st_uid).ok_or_else(|| foreign(stat.st_uid))?;
        let group = self.ids.map(stat.st_gid).ok_or_else(|| foreign(stat.st_gid))?;
        Ok((user, group))
    }

    /// Returns the modes and capabilities to restore. Returns an error if anything belongs to an id that `is_known`
    /// rejects.
    fn collect_attributes(
        &self,
        is_known: impl Fn(u32) -> bool + Sync,
    ) -> IdmapResult<Vec<SavedAttributes>> {
        self.walk(&|folder, path, name, stat| {
            if let Some(id) = [stat.st_uid, stat.st_gid].into_iter().find(|id| !is_known(*id)) {
                return Err(IdmapError::Foreign { path: path.to_owned(), id });
            }
            if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
                return Ok(None);
            }
            let capability = match stat.st_mode & 0o111 {
                0 => None,
                _ => open_entry(folder, name)
                    .and_then(|file| attribute(&file, CAPABILITY))
                    .map_err(io_at(path))?,
            };
            Ok((stat.st_mode & SETID_BITS != 0 || capability.is_some()).then(|| {
                let (path, mode) = (path.as_os_str().as_bytes().to_vec(), stat.st_mode & 0o7777);
                SavedAttributes { path, mode, capability }
            }))
        })
    }

    /// Changes the owners of all files. Access control lists are searched only with `has_access_lists`, because this
    /// needs two more system calls for each file.
    fn change_owners(&self, has_access_lists: bool) -> IdmapResult<()> {
        self.walk::<()>(&|folder, path, name, stat| {
            let (user, group) = self.owner(path, stat)?;
            if (user, group) == (stat.st_uid, stat.st_gid) {
                return Ok(None);
            }
            // The owner is changed last, because it shows that the file is done.
            if has_access_lists {
                self.map_access_lists(folder, name, stat).map_err(io_at(path))?;
            }
            let (user, group) = (Uid::from_raw(user), Gid::from_raw(group));
            let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
            chownat(folder, name, Some(user), Some(group), flags).map_err(io_at(path))?;
            Ok(None)
        })?;
        Ok(())
    }

    /// Maps the ids in the access control lists of a file or folder.
    fn map_access_lists(
        &self,
        folder: &OwnedFd,
        name: &Path,
        stat: &Stat,
    ) -> rustix::io::Result<()> {
        let kind = FileType::from_raw_mode(stat.st_mode);
        if ![FileType::RegularFile, FileType::Directory].contains(&kind) {
            return Ok(());
        }
        let file = open_entry(folder, name)?;
        for list in ACCESS_LISTS {
            let Some(old) = attribute(&file, list)? else { continue };
            let new = self.ids.map_access_list(&old);
            if new != old {
                fsetxattr(&file, list, &new, XattrFlags::empty())?;
            }
        }
        Ok(())
    }

    fn restore_attributes(&self, notes: &[SavedAttributes]) -> IdmapResult<()> {
        for note in notes {
            let path = Path::new(std::ffi::OsStr::from_bytes(&note.path));
            let file =
                self.open_below(path, OFlags::RDONLY | OFlags::NONBLOCK).map_err(io_at(path))?;
            fchmod(&file, Mode::from_raw_mode(note.mode)).map_err(io_at(path))?;
            if let Some(new) = note.capability.as_ref().and_then(|old| self.ids.map_capability(old))
            {
                fsetxattr(&file, CAPABILITY, &new, XattrFlags::empty()).map_err(io_at(path))?;
            }
        }
        Ok(())
    }
}

/// Opens a file or folder to read its attributes. An empty name stands for `folder` itself.
fn open_entry(folder: &OwnedFd, name: &Path) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let name = if name.as_os_str().is_empty() { Path::new(".") } else { name };
    openat(folder, name, flags, Mode::empty())
}

/// Returns an extended attribute; `None` if the file has none or the file system does not support it.
fn attribute(file: &OwnedFd, name: &str) -> rustix::io::Result<Option<Vec<u8>>> {
    let read = fgetxattr_query(file, name).and_then(|size| {
        let mut value = vec![0_u8; size];
        let length = fgetxattr(file, name, value.as_mut_slice())?;
        value.truncate(length);
        Ok(value)
    });
    match read {
        Ok(value) => Ok(Some(value)),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Gives the grain's root access to the folder of its data, and no other user of this machine. Otherwise a setuid file
/// that the grain creates would give its rights to every user who can reach it.
fn restrict_access(data: &Path, ids: IdRange) -> rustix::io::Result<()> {
    let folder = open_folder(data)?;
    let stat = rustix::fs::fstat(&folder)?;
    if (stat.st_uid, stat.st_gid, stat.st_mode & 0o7777) == (0, ids.base, DATA_MODE) {
        return Ok(());
    }
    // Removes all access first, because the folder may still belong to another group.
    fchmod(&folder, Mode::RWXU)?;
    let (user, group) = (Uid::from_raw(0), Gid::from_raw(ids.base));
    fchown(&folder, Some(user), Some(group))?;
    fchmod(&folder, Mode::from_raw_mode(DATA_MODE))
}

/// Gives only root access to the folder of a grain's data.
fn deny_access(data: &Path) -> IdmapResult<()> {
    open_folder(data).and_then(|folder| fchmod(&folder, Mode::RWXU)).map_err(io_at(data))
}

/// Writes a file atomically, and puts it on stable storage.
fn write(path: &Path, text: &[u8]) -> IdmapResult<()> {
    let temporary = path.with_extension("new");
    let wrote = File::create(&temporary).and_then(|mut file| {
        file.write_all(text)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    });
    wrote.map_err(io_at(path))
}

fn write_as_json(path: &Path, what: &impl Serialize) -> IdmapResult<()> {
    let text = serde_json::to_vec(what).map_err(io_at(path))?;
    write(path, &text)
}

fn read(path: &Path) -> IdmapResult<Option<Vec<u8>>> {
    if_present(fs::read(path)).map_err(io_at(path))
}

/// Changes the owners of a tree to the ids of a grain, or to the shared ones. `marker` describes the present ids;
/// `None`: those of a template.
fn map_tree(
    data: &Path,
    grain: Option<GrainId>,
    ids: IdRange,
    marker: Option<Marker>,
) -> IdmapResult<()> {
    // The data can be a copy, to whose folder the root of the other grain has access.
    deny_access(data)?;
    let notes_path = data.join(NOTES);
    // The notes of a complete change are obsolete. They still exist if the change ended before it removed them.
    let has_notes = marker.as_ref().is_none_or(|marker| !marker.unfinished.is_empty());
    let notes = if has_notes { read(&notes_path)? } else { None };
    let mut marker = marker.unwrap_or_else(Marker::of_template);
    let tree = IdmapTree::open(data, IdMapping::new(marker.ranges(), ids))?;
    let notes = match notes {
        // From the template, or from an interrupted attempt. The files that were changed by then have lost what is
        // recorded here.
        Some(text) => serde_json::from_slice(&text).map_err(io_at(&notes_path))?,
        None => {
            let notes = tree.collect_attributes(|id| tree.ids.map(id).is_some())?;
            write_as_json(&notes_path, &notes)?;
            notes
        }
    };
    if !marker.unfinished.contains(&ids) {
        // A copy of the data that is made from now on can contain files with new ids.
        marker.unfinished.push(ids);
        marker.write(data)?;
    }
    // Archives of templates contain no access control lists. Programs in a grain can create some.
    tree.change_owners(marker.ids.base != 0)?;
    tree.restore_attributes(&notes)?;
    rustix::fs::syncfs(&tree.root).map_err(io_at(data))?;
    // Only now the grain's root gets access.
    restrict_access(data, ids).map_err(io_at(data))?;
    Marker { ids, grain, unfinished: Vec::new() }.write(data)?;
    fs::remove_file(&notes_path).map_err(io_at(&notes_path))
}

/// Records beside the tree of a template what each of its clones must restore, so that no clone has to search for it.
///
/// # Errors
/// Returns an error if a file belongs to a user that no grain has, or a system call fails.
pub(super) fn record_attributes(data: &Path, count: u32) -> Result<(), RuntimeCause> {
    let ids = IdMapping::new([], IdRange { base: 0, count });
    let noted = IdmapTree::open(data, ids).and_then(|tree| {
        write_as_json(&data.join(NOTES), &tree.collect_attributes(|id| id < count)?)
    });
    noted.map_err(|problem| match problem {
        IdmapError::Foreign { path, id } => RuntimeCause::NotReady {
            what: format!("{} belongs to user or group id {id}", path.display()),
            hint: format!("ids in a template must be below {count}"),
        },
        problem @ IdmapError::Io { .. } => to_runtime_cause(data, problem),
    })
}

/// Gives the files of a template the shared ids, if this node can map them. Then its clones need no change.
pub(super) fn share(data: &Path) -> Result<(), RuntimeCause> {
    if !is_mappable(data)? {
        return Ok(());
    }
    let ids = IdRange { count: IDS_DEFAULT, ..IdRange::SHARED };
    map_tree(data, None, ids, None).map_err(|problem| to_runtime_cause(data, problem))
}

fn is_mappable(data: &Path) -> Result<bool, RuntimeCause> {
    let what = || format!("cannot test idmapped mounts of {}", data.display());
    can_map_owners(data).map_err(|error| io_cause(what(), error))
}

fn to_runtime_cause(data: &Path, problem: IdmapError) -> RuntimeCause {
    match problem {
        IdmapError::Io { path, source } => {
            let path = data.join(TREE).join(path);
            io_cause(format!("cannot change the owners of {}", path.display()), source)
        }
        IdmapError::Foreign { path, id } => RuntimeCause::NotReady {
            what: format!(
                "{} belongs to id {id}, which is neither an id of a template nor of this grain",
                data.join(TREE).join(path).display()
            ),
            hint: "change its owner, or create the grain again: from a template, or with a larger `resources.ids`"
                .to_owned(),
        },
    }
}

fn wrong_ids_error(data: &Path, held: IdRange, ids: IdRange, hint: &str) -> RuntimeCause {
    RuntimeCause::NotReady {
        what: format!(
            "the files in {} use {} ids from {}, but the grain has {} ids from {}",
            data.display(),
            held.count,
            held.base,
            ids.count,
            ids.base
        ),
        hint: hint.to_owned(),
    }
}

/// Restricts access to the folder of a tree with changed owners, whatever its mode is.
fn ensure_restricted_access(data: &Path, ids: IdRange) -> Result<(), RuntimeCause> {
    let what = format!("cannot restrict access to {}", data.display());
    restrict_access(data, ids).map_err(|error| io_cause(what, error.into()))
}

/// Changes the owners of the tree in a grain's data to these ids. The data comes from a template, or is a copy of the
/// data of another grain. If that grain was purged, its ids can overlap the new ones. Then all files get other ids
/// first.
///
/// # Errors
/// Returns an error if the ids overlap those of a template or other ids of the same grain, a file belongs to a foreign
/// user, or a system call fails. The call can be repeated.
pub(super) fn map_owners(data: &Path, grain: GrainId, ids: IdRange) -> Result<(), RuntimeCause> {
    if ids.overlaps(TEMPLATE_IDS) || ids.base.checked_add(ids.count).is_none() {
        return Err(RuntimeCause::NotReady {
            what: format!(
                "the range of {} ids from {} overlaps the ids of a template",
                ids.count, ids.base
            ),
            hint: format!("the first id must be at least {IDS_DEFAULT}"),
        });
    }
    let failed = |problem| to_runtime_cause(data, problem);
    match Marker::read(data).map_err(failed)? {
        Some(marker) if marker.is_complete(grain, ids) => ensure_restricted_access(data, ids),
        Some(marker) if marker.is_shared() && is_mappable(data)? => {
            let ids = IdRange { count: ids.count, ..marker.ids };
            if ids == marker.ids {
                Ok(())
            } else {
                Marker { ids, ..marker }.write(data).map_err(failed)
            }
        }
        Some(marker) if marker.is_ambiguous(ids) && marker.grain != Some(grain) => {
            map_tree(data, Some(grain), INTERMEDIATE_IDS, Some(marker)).map_err(failed)?;
            map_owners(data, grain, ids)
        }
        Some(marker) if marker.is_ambiguous(ids) => {
            let hint = "two ranges of ids must be equal or have no id in common";
            Err(wrong_ids_error(data, marker.ids, ids, hint))
        }
        marker => map_tree(data, Some(grain), ids, marker).map_err(failed),
    }
}

/// Checks that the tree has the ids of this grain or the shared ones, and returns them. Also restricts access to its
/// folder to the first of these ids.
pub(super) fn check(data: &Path, grain: GrainId, ids: IdRange) -> Result<IdRange, RuntimeCause> {
    match Marker::read(data).map_err(|problem| to_runtime_cause(data, problem))? {
        Some(marker) if marker.is_complete(grain, ids) || marker.is_shared() => {
            ensure_restricted_access(data, marker.ids).map(|()| marker.ids)
        }
        Some(marker) if marker.ids != ids => {
            Err(wrong_ids_error(data, marker.ids, ids, "stop the grain and start it again"))
        }
        Some(_) | None => Err(RuntimeCause::NotReady {
            what: format!(
                "the files in {} do not belong to the ids of the grain yet",
                data.display()
            ),
            hint: "prepare the data first".to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests;
