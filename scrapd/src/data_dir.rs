//! The data folder of a node: locks it, lists its content, and writes files.
//!
//! **Invariant:** files are written atomically.
//!
//! **Never:** remove anything that `scrapd` has not created.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::sync;
use thiserror::Error;

/// Name of the file that is locked while a daemon or a setup command uses the folder.
const LOCK: &str = "lock";
/// Folder that file systems create in their top directory.
const FSCK: &str = "lost+found";

/// The exclusive right to use a data folder. Ends when it is dropped or when the process ends for any reason.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Keeps the kernel's lock.
    lock: File,
}

/// Why a data folder cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// Another process uses the folder.
    #[error("the data folder `{path}` is in use by {}", describe_holder(*pid))]
    InUse {
        /// The folder.
        path: PathBuf,
        /// The id of that process, if it is known.
        pid: Option<u32>,
    },
    /// A file operation failed.
    #[error("cannot {what} `{path}`")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

fn describe_holder(pid: Option<u32>) -> String {
    pid.map_or_else(|| "another process".to_owned(), |pid| format!("process {pid}"))
}

impl DataDir {
    /// Creates the folder if it is missing, and locks it for this process.
    ///
    /// # Errors
    /// Returns an error if another process has locked it, or if a file operation fails.
    pub fn lock(path: &Path) -> Result<Self, DataDirError> {
        let failed = |what, path: &Path| {
            let path = path.to_owned();
            move |source| DataDirError::Io { what, path, source }
        };
        std::fs::create_dir_all(path).map_err(failed("create the folder", path))?;
        let file = path.join(LOCK);
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&file)
            .map_err(failed("open", &file))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => (),
            Err(Errno::WOULDBLOCK) => {
                let mut text = String::new();
                // The id is only extra information for the error. It is left out if it cannot be read.
                let pid =
                    lock.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
                return Err(DataDirError::InUse { path: path.to_owned(), pid });
            }
            Err(errno) => return Err(failed("lock", &file)(errno.into())),
        }
        let write = |lock: &mut File| {
            lock.set_len(0)?;
            lock.rewind()?;
            writeln!(lock, "{}", std::process::id())
        };
        write(&mut lock).map_err(failed("write", &file))?;
        Ok(Self { path: path.to_owned(), lock })
    }

    /// Returns the path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the sorted names of everything in the folder, except the lock file and `lost+found`.
    ///
    /// # Errors
    /// Returns an error if the folder cannot be read.
    pub fn entries(&self) -> Result<Vec<String>, DataDirError> {
        let list = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in std::fs::read_dir(&self.path)? {
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.retain(|name| name != LOCK && name != FSCK);
            names.sort();
            Ok(names)
        };
        list().map_err(|source| DataDirError::Io {
            what: "list the folder",
            path: self.path.clone(),
            source,
        })
    }

    /// Writes a small file atomically: after a power failure it is either complete or unchanged.
    ///
    /// # Errors
    /// Returns an error if a file operation fails.
    pub fn write(&self, name: &str, text: &str) -> Result<(), DataDirError> {
        write_whole(&self.path, name, text)
    }
}

/// Writes a small file in a folder atomically: after a power failure it is either complete or unchanged. Only the user
/// of the daemon can read it.
///
/// # Errors
/// Returns an error if a file operation fails.
pub fn write_whole(folder: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    // Writers share the temporary file. Without this lock, one could rename it while another writes it.
    static WRITER: Mutex<()> = Mutex::new(());
    let _alone = sync::lock(&WRITER);
    let (new, path) = (folder.join(format!("{name}.new")), folder.join(name));
    let write = || -> io::Result<()> {
        // A temporary file from before a power failure may be readable for other users.
        ignore_not_found(std::fs::remove_file(&new))?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&new, &path)?;
        File::open(folder)?.sync_all()
    };
    write().map_err(|source| DataDirError::Io { what: "write", path: path.clone(), source })
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // The kernel releases the lock when the file is closed. The id of this process must not remain in it.
        if let Err(error) = self.lock.set_len(0) {
            tracing::debug!(%error, "cannot remove the pid from the lock file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_stays_whole_with_two_writers() {
        let folder = tempfile::tempdir().unwrap();
        let write = || {
            for _ in 0..20 {
                write_whole(folder.path(), "key", "whole").unwrap();
                assert_eq!(std::fs::read(folder.path().join("key")).unwrap(), b"whole");
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(write);
            write();
        });
    }

    #[test]
    fn data_dir_in_use_names_the_owning_process() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::lock(dir.path()).unwrap();
        let refused = DataDir::lock(dir.path()).unwrap_err().to_string();
        assert!(
            refused.ends_with(&format!("in use by process {}", std::process::id())),
            "{refused}"
        );
        drop(first);
        assert!(DataDir::lock(dir.path()).is_ok());
    }

    #[test]
    fn entries_do_not_contain_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(&dir.path().join("new/folder")).unwrap();
        assert!(data_dir.entries().unwrap().is_empty());
        data_dir.write("b", "text").unwrap();
        data_dir.write("a", "old").unwrap();
        data_dir.write("a", "new").unwrap();
        assert_eq!(data_dir.entries().unwrap(), ["a", "b"]);
        assert_eq!(std::fs::read_to_string(data_dir.path().join("a")).unwrap(), "new");
    }
}
