//! Resolves paths below a folder, like `openat2` of Linux.
//!
//! The kernel gets only one name at a time, never `..`, and follows no link. So a program that renames or replaces
//! entries meanwhile can cause an error, but cannot lead the resolution out of the folder.

use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path};

use rustix::fs::{Mode, OFlags, fstat, openat, readlinkat};
use rustix::io::{Errno, Result};

use crate::sys::Mounts;

/// Maximum number of symbolic links in one path, as on Linux.
const LINKS_MAX: u32 = 40;
/// Maximum number of nested folders. Each one takes a descriptor.
const DEPTH_MAX: usize = 512;
/// Flags for a folder on the way. They need no permission to read it.
const FOLDER: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Opens a path with the folder `root` as the root.
pub(in crate::sys) fn open_in_root(
    root: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
    mode: Mode,
    mounts: Mounts,
) -> Result<OwnedFd> {
    let follows_last =
        !flags.contains(OFlags::NOFOLLOW) && !flags.contains(OFlags::CREATE | OFlags::EXCL);
    let (mut todo, mut parents, mut links) = (Vec::new(), Vec::<OwnedFd>::new(), 0);
    push_names(&mut todo, path.as_os_str().as_bytes())?;
    while let Some(name) = todo.pop() {
        let folder = parents.last().map_or(root, OwnedFd::as_fd);
        let is_last = todo.is_empty();
        if name == b"." {
            continue;
        } else if name == b".." {
            parents.pop();
        } else if (follows_last || !is_last)
            && let Ok(target) = readlinkat(folder, &name, Vec::new())
        {
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::LOOP);
            }
            if target.as_bytes().starts_with(b"/") {
                parents.clear();
            }
            push_names(&mut todo, target.as_bytes())?;
        } else if is_last {
            return open_entry(folder, &name, flags, mode, mounts);
        } else if parents.len() < DEPTH_MAX {
            parents.push(open_entry(folder, &name, FOLDER, Mode::empty(), mounts)?);
        } else {
            return Err(Errno::NAMETOOLONG);
        }
    }
    open_entry(parents.last().map_or(root, OwnedFd::as_fd), b".", flags, mode, mounts)
}

/// Adds the names of a path to a stack, the first one last.
fn push_names(todo: &mut Vec<Vec<u8>>, path: &[u8]) -> Result<()> {
    if path.is_empty() {
        return Err(Errno::NOENT);
    }
    // A slash at the end requires a folder.
    if path.ends_with(b"/") {
        todo.push(b".".to_vec());
    }
    let names = path.rsplit(|byte| *byte == b'/').filter(|name| !name.is_empty());
    todo.extend(names.map(<[u8]>::to_vec));
    Ok(())
}

/// Opens a relative path that contains neither a symbolic link nor `..`.
pub(in crate::sys) fn open_beneath(
    folder: BorrowedFd<'_>,
    path: &Path,
    flags: OFlags,
    mounts: Mounts,
) -> Result<OwnedFd> {
    let mut opened: Option<OwnedFd> = None;
    let mut parts = path.components().peekable();
    while let Some(part) = parts.next() {
        if !matches!(part, Component::Normal(_) | Component::CurDir) {
            return Err(Errno::XDEV);
        }
        let parent = opened.as_ref().map_or(folder, OwnedFd::as_fd);
        let flags = if parts.peek().is_some() { FOLDER } else { flags };
        let name = part.as_os_str().as_bytes();
        opened = Some(open_entry(parent, name, flags, Mode::empty(), mounts)?);
    }
    opened.ok_or(Errno::NOENT)
}

fn open_entry(
    folder: BorrowedFd<'_>,
    name: &[u8],
    flags: OFlags,
    mode: Mode,
    mounts: Mounts,
) -> Result<OwnedFd> {
    let entry = openat(folder, name, flags | OFlags::NOFOLLOW, mode)?;
    if mounts == Mounts::Reject && fstat(&entry)?.st_dev != fstat(folder)?.st_dev {
        return Err(Errno::XDEV);
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::symlink;

    use proptest::prelude::*;

    use super::*;
    use crate::sys::files;

    const READ: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC);
    const LINKS: [(&str, &str); 9] = [
        ("absolute", "/a/b"),
        ("a/up", "../../../file"),
        ("a/b/parent", ".."),
        ("a/root", "/"),
        ("a/b/slash", "file/"),
        ("chain", "absolute/parent/up"),
        ("loop", "loop"),
        ("dangling", "/../a/new"),
        ("a/b/out", "../../../outside"),
    ];

    /// Creates a tree beside the files `file` and `outside`, which do not belong to it.
    fn tree() -> (tempfile::TempDir, File) {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root");
        fs::create_dir_all(root.join("a/b")).unwrap();
        for file in ["file", "outside", "root/file", "root/a/file", "root/a/b/file"] {
            fs::write(folder.path().join(file), file).unwrap();
        }
        for (link, target) in LINKS {
            symlink(target, root.join(link)).unwrap();
        }
        let root = File::open(root).unwrap();
        (folder, root)
    }

    fn open(root: &File, path: &str, flags: OFlags) -> Result<OwnedFd> {
        let mode = if flags.contains(OFlags::CREATE) { Mode::RWXU } else { Mode::empty() };
        open_in_root(root.as_fd(), Path::new(path), flags, mode, Mounts::Reject)
    }

    #[test]
    fn path_is_resolved_inside_the_root() {
        let (_folder, root) = tree();
        for (path, expected) in [
            ("/absolute/file", Ok("root/a/b/file")),
            ("absolute/../file", Ok("root/a/file")),
            ("../file", Ok("root/file")),
            ("chain", Ok("root/file")),
            ("a/b/out", Err(Errno::NOENT)),
            ("a/b/slash", Err(Errno::NOTDIR)),
            ("loop", Err(Errno::LOOP)),
            ("", Err(Errno::NOENT)),
        ] {
            let read = |file| std::io::read_to_string(File::from(file)).unwrap();
            assert_eq!(open(&root, path, READ).map(read), expected.map(str::to_owned), "{path}");
        }
    }

    #[test]
    fn file_behind_a_link_is_created_inside_the_root() {
        let (folder, root) = tree();
        let create = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
        assert_eq!(open(&root, "dangling", create | OFlags::EXCL).err(), Some(Errno::EXIST));
        open(&root, "dangling", create).unwrap();
        assert!(folder.path().join("root/a/new").exists());
    }

    #[test]
    fn mount_point_is_entered_only_if_allowed() {
        let (root, path) = (File::open("/").unwrap(), Path::new("dev/null"));
        for (mounts, expected) in [(Mounts::Cross, None), (Mounts::Reject, Some(Errno::XDEV))] {
            let opened = open_in_root(root.as_fd(), path, READ, Mode::empty(), mounts);
            assert_eq!(opened.err(), expected);
            assert_eq!(open_beneath(root.as_fd(), path, READ, mounts).err(), expected);
        }
    }

    #[test]
    fn path_beneath_a_folder_has_no_links() {
        let (_folder, root) = tree();
        for (path, opens) in [
            (".", true),
            ("a/b/file", true),
            ("a/b/parent/file", false),
            ("a/b/parent", false),
            ("../outside", false),
            ("/a", false),
        ] {
            let opened = open_beneath(root.as_fd(), Path::new(path), READ, Mounts::Reject);
            assert_eq!(opened.is_ok(), opens, "{path}");
        }
    }

    proptest! {
        #[test]
        #[cfg_attr(not(target_os = "linux"), ignore = "the reference is openat2 of Linux")]
        fn resolution_equals_that_of_the_kernel(
            paths in prop::collection::vec(
                "/?((a|a|a|b|b|file|\\.|\\.\\.|absolute|up|parent|root|slash|chain|loop|dangling|out)/{1,2}){0,3}\
                 (a|b|file|\\.|\\.\\.|absolute|up|parent|root|slash|chain|loop|dangling|out)/?",
                50,
            ),
            flags in prop::sample::select(vec![READ, READ | OFlags::NOFOLLOW, READ | OFlags::DIRECTORY]),
        ) {
            let (_folder, root) = tree();
            let inode = |opened: Result<OwnedFd>| opened.map(|file| fstat(file).unwrap().st_ino);
            for path in paths {
                let kernel = files::open_in_root(&root, &path, flags, Mode::empty(), Mounts::Reject);
                prop_assert_eq!(inode(open(&root, &path, flags)), inode(kernel), "{}", path);
            }
        }
    }
}
