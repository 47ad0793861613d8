//! File lock in the folder of a grain. The keeper holds it until it ends, so that a grain never has two keepers. A free
//! lock proves that there is no live keeper, because the kernel releases the lock however the keeper ends.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use scrap_host_os::files::if_present;
use scrap_schema::unit::Span;

use scrap_host_os::clock;

/// Time to wait for the lock. A keeper that has written its final record ends within this time, and [`is_held`] holds
/// the lock only for a moment.
const LOCK_TIMEOUT: Span = Span::from_secs(2);
const NAME: &str = "lock";

/// The lock. It is released when this is dropped.
#[derive(Debug)]
pub(crate) struct Lock {
    _file: File,
}

impl Lock {
    /// Takes the lock for this process.
    ///
    /// # Errors
    /// `WouldBlock` if another keeper is alive, otherwise the error of the operating system.
    pub(super) fn acquire(folder: &Path) -> io::Result<Self> {
        let until = clock::boot_time() + LOCK_TIMEOUT;
        loop {
            match Self::try_acquire(folder) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if clock::boot_time() >= until {
                        return Err(error);
                    }
                    sleep(Duration::from_millis(10));
                }
                taken => return taken,
            }
        }
    }

    fn try_acquire(folder: &Path) -> io::Result<Self> {
        let path = folder.join(NAME);
        let file = File::options().create(true).append(true).mode(0o600).open(&path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        // If the folder was removed and created again meanwhile, it has another lock file.
        let (locked, current) = (file.metadata()?, std::fs::metadata(&path)?);
        if (locked.dev(), locked.ino()) != (current.dev(), current.ino()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Self { _file: file })
    }
}

/// Returns whether a keeper holds the lock.
pub(crate) fn is_held(folder: &Path) -> io::Result<bool> {
    let Some(file) = if_present(File::open(folder.join(NAME)))? else { return Ok(false) };
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(false),
        Err(Errno::WOULDBLOCK) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_exclusive_and_is_held_reports_it() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_held(folder.path()).unwrap());
        let lock = Lock::try_acquire(folder.path()).unwrap();
        assert!(is_held(folder.path()).unwrap());
        let second = Lock::try_acquire(folder.path()).unwrap_err();
        assert_eq!(second.kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        assert!(!is_held(folder.path()).unwrap());
        Lock::try_acquire(folder.path()).unwrap();
    }
}
