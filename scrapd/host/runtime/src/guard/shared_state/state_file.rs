//! Places the shared state in a memory file system. The kernel periodically writes the changed pages of a file on a
//! disk, and a process that changes such a page can block until the disk has responded.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use scrap_host_os::files::ignore_not_found;
use scrap_host_os::tmpfs::{HOMES, is_tmpfs, random_name};

/// Creates an empty file for the state at `path`. Returns it with its actual path. [`install`] makes it available at
/// `path`.
pub(super) fn create(path: &Path) -> io::Result<(File, PathBuf)> {
    let create = |at: PathBuf| {
        let mut options = File::options();
        // Never open an existing file, because other users can write to these directories.
        let file = options.create_new(true).read(true).write(true).mode(0o600).open(&at)?;
        Ok((file, at))
    };
    if !path.parent().is_some_and(is_tmpfs) {
        let name = random_name()?;
        let homes = HOMES.iter().map(Path::new).filter(|home| is_tmpfs(home));
        let mut made = homes.map(|home| create(home.join(format!("scrap-guard.{name}"))));
        if let Some(made) = made.find(Result::is_ok) {
            return made;
        }
    }
    let new_path = path.with_extension("new");
    ignore_not_found(fs::remove_file(&new_path))?;
    create(new_path)
}

/// Makes a file of [`create`] available at `path`.
pub(super) fn install(file: &Path, path: &Path) -> io::Result<()> {
    let before = fs::read_link(path).ok();
    let new_path = path.with_extension("new");
    if file != new_path {
        ignore_not_found(fs::remove_file(&new_path))?;
        symlink(file, &new_path)?;
    }
    fs::rename(&new_path, path)?;
    match before {
        // Processes that have the previous file open continue to use it.
        Some(before) => ignore_not_found(fs::remove_file(before)),
        None => Ok(()),
    }
}

/// Removes the state at `path`, including a file in another directory.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    if let Ok(file) = fs::read_link(path) {
        ignore_not_found(fs::remove_file(file))?;
    }
    ignore_not_found(fs::remove_file(path))
}

/// Returns whether the file belongs to this user, and no other user can access it. In a directory that every user can
/// write to, another user could have created it.
pub(super) fn is_owned_and_private(file: &File) -> io::Result<bool> {
    let about = file.metadata()?;
    Ok(about.uid() == rustix::process::geteuid().as_raw() && about.mode() & 0o077 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_state_is_always_in_memory() {
        let memory = HOMES.iter().map(Path::new).find(|home| is_tmpfs(home));
        for folder in [Some(Path::new("/var/tmp")), memory].into_iter().flatten() {
            let folder = tempfile::tempdir_in(folder).unwrap();
            let path = folder.path().join("guard");
            for _ in 0..2 {
                let (file, at) = create(&path).unwrap();
                install(&at, &path).unwrap();
                assert_eq!(fs::metadata(&path).unwrap().ino(), file.metadata().unwrap().ino());
                assert!(is_owned_and_private(&file).unwrap());
                let real = fs::canonicalize(&path).unwrap();
                assert!(memory.is_none() || is_tmpfs(real.parent().unwrap()), "{real:?}");
            }
            let first = fs::canonicalize(&path).unwrap();
            let (_, at) = create(&path).unwrap();
            install(&at, &path).unwrap();
            let second = fs::canonicalize(&path).unwrap();
            assert!(first == second || !first.exists(), "the replaced file must be deleted");
            remove(&path).unwrap();
            assert!(!second.exists() && !path.exists());
            remove(&path).unwrap();
        }
    }

    #[test]
    fn is_ours_rejects_files_that_others_can_write() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let (file, at) = create(&folder.path().join("guard")).unwrap();
        file.set_permissions(fs::Permissions::from_mode(0o622)).unwrap();
        assert!(!is_owned_and_private(&file).unwrap());
        fs::remove_file(at).unwrap();
    }
}
