//! Visits and exchanges trees of files.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, fstat, openat, rename, statat};
use rustix::io::{Errno, Result};

use crate::sys::files::IS_SYMLINK;

/// Passes a folder, and all files and folders below it, to `call`. Follows no link, enters no other file system, and
/// skips entries that vanish or that this user cannot open.
pub(in crate::sys) fn for_each_file(
    root: BorrowedFd<'_>,
    call: &mut dyn FnMut(BorrowedFd<'_>) -> Result<()>,
) -> Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let device = fstat(root)?.st_dev;
    call(root)?;
    let mut folders = vec![Dir::read_from(root)?];
    while let Some(folder) = folders.last_mut() {
        let Some(entry) = folder.next().transpose()? else {
            folders.pop();
            continue;
        };
        let (parent, name) = (folder.fd()?, entry.file_name());
        if name == c"." || name == c".." {
            continue;
        }
        let opened = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).and_then(|stat| {
            let kind = FileType::from_raw_mode(stat.st_mode);
            let is_wanted = stat.st_dev == device && (kind.is_dir() || kind.is_file());
            let open = || Ok((openat(parent, name, flags, Mode::empty())?, kind));
            is_wanted.then(open).transpose()
        });
        let (file, kind) = match opened {
            Ok(Some(opened)) => opened,
            Ok(None) | Err(Errno::NOENT | Errno::ACCESS | IS_SYMLINK) => continue,
            Err(error) => return Err(error),
        };
        call(file.as_fd())?;
        if kind.is_dir() {
            folders.push(Dir::new(file)?);
        }
    }
    Ok(())
}

/// Exchanges two folders with three renames. Uses a temporary name beside `from`.
pub(in crate::sys) fn exchange(from: &Path, to: &Path) -> Result<()> {
    let old = from.with_added_extension("old");
    rename(to, &old)?;
    if let Err(error) = rename(from, to) {
        rename(&old, to)?;
        return Err(error);
    }
    rename(&old, from)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn files_and_folders_are_visited_without_following_links() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root");
        fs::create_dir_all(root.join("a/b")).unwrap();
        for file in ["outside", "root/file", "root/a/b/file"] {
            fs::write(folder.path().join(file), "").unwrap();
        }
        symlink("../outside", root.join("link")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();
        let mut visited = Vec::new();
        let mut note = |file: BorrowedFd<'_>| fstat(file).map(|stat| visited.push(stat.st_ino));
        for_each_file(File::open(&root).unwrap().as_fd(), &mut note).unwrap();
        let paths = ["", "a", "a/b", "a/b/file", "file"];
        let mut expected = paths.map(|path| fs::metadata(root.join(path)).unwrap().ino());
        expected.sort_unstable();
        visited.sort_unstable();
        assert_eq!(visited, expected);
    }

    #[test]
    fn folders_are_exchanged_or_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let (new, head) = (folder.path().join("new"), folder.path().join("head"));
        fs::create_dir_all(head.join("first")).unwrap();
        assert_eq!(exchange(&new, &head), Err(Errno::NOENT));
        assert!(head.join("first").exists());
        fs::create_dir_all(new.join("second")).unwrap();
        exchange(&new, &head).unwrap();
        assert!(head.join("second").exists() && new.join("first").exists());
    }
}
