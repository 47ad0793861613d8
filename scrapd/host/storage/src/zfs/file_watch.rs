//! Reports every change below a folder, for pools without a counter of commits, such as those of zfs-fuse.
//!
//! inotify queues an event before the call that has caused it returns. It does not report writes to mapped files. So
//! the modification time of each file that may be open for writing is compared, too.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use scrap_host_os::clock;
use scrap_host_os::ids::IdRange;

/// After this many files were opened, the processes are searched again for those that are still open.
const OPENED_MAX: usize = 64;
/// The clock for modification times can be this many milliseconds behind the wall clock.
const CLOCK_TICK_MS: i64 = 20;

/// Files by their inode: a path, and the latest time of their last write, in milliseconds of the wall clock.
type OpenFiles = BTreeMap<u64, (PathBuf, i64)>;

/// A watch on all files below a folder.
#[derive(Debug)]
pub(super) struct FileWatch {
    root: PathBuf,
    device: u64,
    ids: IdRange,
    changes: Events,
    /// A queue of its own, because its overflow needs no new walk through all folders.
    opens: Events,
    /// The files that may be open for writing.
    open: OpenFiles,
    /// Number of files in `open` that were added since the last search.
    opened: usize,
    /// When the last check began, in milliseconds of the wall clock. `None`: there was none.
    checked: Option<i64>,
}

/// A queue of inotify, with the folders that it watches.
#[derive(Debug)]
struct Events {
    queue: OwnedFd,
    folders: BTreeMap<i32, PathBuf>,
}

impl FileWatch {
    /// Watches all folders below `root`, in which processes with these user ids write.
    pub(super) fn open(root: &Path, ids: IdRange) -> io::Result<Self> {
        let (device, changes, opens) = (root.metadata()?.dev(), Events::new()?, Events::new()?);
        let (root, open) = (root.to_owned(), BTreeMap::new());
        let mut watch = Self { root, device, ids, changes, opens, open, opened: 0, checked: None };
        watch.add_tree(watch.root.clone())?;
        Ok(watch)
    }

    /// Returns whether anything was changed since the last call. The first call returns `true`.
    pub(super) fn has_changed(&mut self) -> io::Result<bool> {
        let checked = self.checked.replace(clock::wall().0);
        let changes = self.changes.read()?;
        for (flags, path) in &changes {
            let is_new = flags.intersects(ReadFlags::CREATE | ReadFlags::MOVED_TO);
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                self.add_tree(self.root.clone())?;
            } else if is_new && flags.contains(ReadFlags::ISDIR) {
                self.add_tree(path.clone())?;
            }
        }
        // A file in a new folder can have been opened before the folder was watched.
        let has_new_folder = changes
            .iter()
            .any(|(flags, _)| flags.intersects(ReadFlags::ISDIR | ReadFlags::QUEUE_OVERFLOW));
        let is_written =
            self.check_open_files(checked.unwrap_or(0), checked.is_none() || has_new_folder)?;
        Ok(is_written || checked.is_none() || !changes.is_empty())
    }

    /// Returns whether a file that may be open was modified after the last check, which began at `checked`.
    fn check_open_files(&mut self, checked: i64, mut searches: bool) -> io::Result<bool> {
        let mut found = OpenFiles::new();
        for (inode, (path, _)) in &self.open {
            match self.file(path.clone()).filter(|(present, _)| present == inode) {
                Some((inode, file)) => drop(found.insert(inode, file)),
                // It can be open under another name.
                None => searches = true,
            }
        }
        let opens = self.opens.read()?;
        searches |= opens.iter().any(|(flags, _)| flags.contains(ReadFlags::QUEUE_OVERFLOW));
        let opened = opens.into_iter().filter(|(flags, _)| *flags == ReadFlags::OPEN);
        for path in opened.map(|(_, path)| path).collect::<BTreeSet<_>>() {
            let Some((inode, file)) = self.file(path).filter(|_| self.opened < OPENED_MAX) else {
                searches = true;
                break;
            };
            self.opened += usize::from(!found.contains_key(&inode));
            found.entry(inode).or_insert(file);
        }
        let is_written = |files: &OpenFiles| {
            files.iter().any(|(inode, (_, modified))| {
                *modified >= checked
                    || self.open.get(inode).is_some_and(|(_, before)| before != modified)
            })
        };
        let mut has_writes = is_written(&found);
        if searches {
            (found, self.opened) = (self.search_processes()?, 0);
            has_writes |= is_written(&found);
        }
        self.open = found;
        Ok(has_writes)
    }

    /// Returns the files that the processes of the grain have opened or mapped for writing.
    fn search_processes(&self) -> io::Result<OpenFiles> {
        let is_of_grain =
            |entry: &DirEntry| entry.metadata().is_ok_and(|it| self.ids.contains(it.uid()));
        let processes = fs::read_dir("/proc")?.flatten().filter(is_of_grain);
        let lists =
            processes.flat_map(|process| ["map_files", "fd"].map(|it| process.path().join(it)));
        // The mode of such a link shows how its file was opened.
        let is_writable =
            |link: &DirEntry| link.metadata().is_ok_and(|it| it.mode() & 0o600 == 0o600);
        let links = lists.flat_map(fs::read_dir).flatten().flatten().filter(is_writable);
        Ok(links.filter_map(|link| self.file(link.path())).collect())
    }

    /// Returns the entry for [`OpenFiles`], if a path leads to a file below the root.
    fn file(&self, path: PathBuf) -> Option<(u64, (PathBuf, i64))> {
        let file = path.metadata().ok().filter(|file| file.dev() == self.device)?;
        // zfs-fuse reports whole seconds.
        let ms = if file.mtime_nsec() == 0 { 999 } else { file.mtime_nsec() / 1_000_000 };
        Some((
            file.ino(),
            (path, file.mtime().saturating_mul(1000).saturating_add(ms + CLOCK_TICK_MS)),
        ))
    }

    /// Watches a folder and all below it. Each is watched before it is listed, so that no new one is missed.
    fn add_tree(&mut self, top: PathBuf) -> io::Result<()> {
        let changes = WatchFlags::MODIFY
            | WatchFlags::ATTRIB
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE;
        let mut folders = vec![top];
        while let Some(folder) = folders.pop() {
            if self.changes.add(&folder, changes)? && self.opens.add(&folder, WatchFlags::OPEN)? {
                let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
                let below = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
                folders.extend(below.map(|entry| entry.path()));
            }
        }
        Ok(())
    }
}

impl Events {
    fn new() -> io::Result<Self> {
        let queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        Ok(Self { queue, folders: BTreeMap::new() })
    }

    /// Watches a folder. Returns `false` if it is gone, which an event of its parent reports.
    fn add(&mut self, folder: &Path, events: WatchFlags) -> io::Result<bool> {
        match inotify::add_watch(
            &self.queue,
            folder,
            events | WatchFlags::ONLYDIR | WatchFlags::DONT_FOLLOW,
        ) {
            Ok(watch) => {
                self.folders.insert(watch, folder.to_owned());
                Ok(true)
            }
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns the events that were queued before the call, and perhaps some later ones.
    fn read(&mut self) -> io::Result<Vec<(ReadFlags, PathBuf)>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let (mut reader, mut events) = (inotify::Reader::new(&self.queue, &mut buffer), Vec::new());
        // An event has at least 16 bytes. Without this limit, a grain that writes all the time would keep the loop busy.
        let queued =
            usize::try_from(rustix::io::ioctl_fionread(&self.queue)? / 16).unwrap_or(usize::MAX);
        while events.len() < queued || !reader.is_buffer_empty() {
            let event = match reader.next() {
                Err(Errno::AGAIN) => break,
                event => event?,
            };
            if event.events().contains(ReadFlags::UNMOUNT) {
                return Err(io::Error::other("the dataset was unmounted"));
            }
            let name = OsStr::from_bytes(event.file_name().unwrap_or_default().to_bytes());
            let path = self.folders.get(&event.wd()).map(|folder| folder.join(name));
            if event.events().contains(ReadFlags::IGNORED) {
                self.folders.remove(&event.wd());
            }
            events.push((event.events(), path.unwrap_or_default()));
        }
        Ok(events)
    }
}
