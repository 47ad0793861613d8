//! Reads files of a container from the host, but never leaves its root: names are resolved as in the container.

use std::fs;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, open, openat2};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use scrap_host_os::processes::Process;
use scrap_host_os::sys::Mounts;
use scrap_host_os::sys::files::{is_in_memory, open_in_root};

/// Maximum number of bytes that are read of a file.
const TEXT_MAX: u64 = 4 << 20;
/// Folders that are searched for programs without a path.
const FOLDERS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Returns true if the first process of a container runs a program of the container. Until then it runs `lxc-start`. A
/// process without a program is ending.
pub(super) fn has_executed_init(init: Process, maker: &Path) -> bool {
    let runs = match fs::metadata(format!("/proc/{}/exe", init.pid)) {
        Ok(runs) => runs,
        // A process that hides its program from this one does run a program.
        Err(error) => return error.kind() == io::ErrorKind::PermissionDenied,
    };
    fs::metadata(maker).map_or(true, |maker| (runs.dev(), runs.ino()) != (maker.dev(), maker.ino()))
}

/// Returns whether a program in the root of a container that does not run is systemd, or a link to it.
pub(super) fn is_systemd(root: &Path, program: &str) -> bool {
    let resolve = || {
        let (root, flags) = (fs::File::open(root).ok()?, OFlags::PATH | OFlags::CLOEXEC);
        let file = open_in_root(root, program, flags, Mode::empty(), Mounts::Reject).ok()?;
        fs::read_link(path_of(&file)).ok()
    };
    resolve().is_some_and(|path| path.ends_with("systemd"))
}

/// Opens a path as the container would, only to identify the file.
fn open_path(init: Process, path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = open(format!("/proc/{}/root", init.pid), flags, Mode::empty())?;
    // Symbolic links are resolved inside the container.
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    openat2(&root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Returns whether a process holds a POSIX lock on a file of the container. A missing file is not locked.
///
/// # Errors
/// Returns the error of the system.
pub(super) fn is_locked(init: Process, path: &str) -> io::Result<bool> {
    let Some(file) = open_file(init, path)? else { return Ok(false) };
    Ok(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?.is_some())
}

/// Returns the beginning of a file of the container. A missing file is empty.
///
/// # Errors
/// Returns the error of the system.
pub(super) fn read_text(init: Process, path: &str) -> io::Result<String> {
    let mut text = Vec::new();
    // A link could lead to a file of the kernel, which this process would read with its own rights.
    let device = fstat(open_path(init, "/")?)?.st_dev;
    if let Some(file) = open_file(init, path)?
        && fstat(&file)?.st_dev == device
    {
        fs::File::from(file).take(TEXT_MAX).read_to_end(&mut text)?;
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Does the same for a file in a memory file system.
///
/// # Errors
/// Returns the error of the system.
pub(super) fn read_text_in_memory(init: Process, path: &str) -> io::Result<String> {
    let mut text = Vec::new();
    // The check comes before the file is opened for reading, which can have effects for files of the kernel.
    let is_in_memory = |file: &OwnedFd| is_in_memory(Path::new(&path_of(file))).unwrap_or(false);
    let found = open_path(init, path).ok().filter(is_in_memory);
    if let Some(file) = found.map(open_regular).transpose()?.flatten() {
        fs::File::from(file).take(TEXT_MAX).read_to_end(&mut text)?;
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Opens a regular file of the container for reading, if there is one.
fn open_file(init: Process, path: &str) -> io::Result<Option<OwnedFd>> {
    match open_path(init, path) {
        Err(Errno::NOENT) => Ok(None),
        found => open_regular(found?),
    }
}

fn open_regular(found: OwnedFd) -> io::Result<Option<OwnedFd>> {
    // To open a device or a pipe could have side effects.
    if FileType::from_raw_mode(fstat(&found)?.st_mode) != FileType::RegularFile {
        return Ok(None);
    }
    let same = path_of(&found);
    Ok(Some(open(same, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?))
}

/// Looks up a program as the container would.
///
/// # Errors
/// Returns `NotFound`, `PermissionDenied` if the file may not be executed, or another error of the system.
pub(super) fn find_program(init: Process, program: &str) -> io::Result<()> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    let candidates: Vec<String> = if program.contains('/') {
        vec![program.to_owned()]
    } else {
        FOLDERS.map(|folder| format!("{folder}/{program}")).into()
    };
    for candidate in candidates {
        match open_path(init, &candidate).and_then(fstat) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile => {
                last = io::ErrorKind::PermissionDenied.into();
            }
            Ok(stat) if stat.st_mode & 0o111 == 0 => last = io::ErrorKind::PermissionDenied.into(),
            Ok(_) => return Ok(()),
            Err(Errno::NOENT) => (),
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn systemd_is_found_through_links_of_the_container() {
        let root = tempfile::tempdir().unwrap();
        for (program, link) in [("systemd", "init"), ("runit", "other")] {
            fs::write(root.path().join(program), "").unwrap();
            std::os::unix::fs::symlink(format!("/{program}"), root.path().join(link)).unwrap();
        }
        let found = ["/init", "/other", "/missing"].map(|it| is_systemd(root.path(), it));
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test needs a process that exits")]
    fn exiting_process_is_not_a_running_init() {
        let mine = std::env::current_exe().unwrap();
        assert!(!has_executed_init(Process::current(), &mine));
        assert!(has_executed_init(Process::current(), Path::new("/bin/sh")));
        assert!(has_executed_init(Process::current(), Path::new("/nothing/makes/systems")));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let process = Process { pid: i32::try_from(child.id()).unwrap(), started: 0 };
        // The process has ended, but was not waited for yet.
        let flags = rustix::process::WaitIdOptions::EXITED | rustix::process::WaitIdOptions::NOWAIT;
        let pid = rustix::process::Pid::from_raw(process.pid).unwrap();
        rustix::process::waitid(rustix::process::WaitId::Pid(pid), flags).unwrap();
        assert!(!has_executed_init(process, &mine));
        child.wait().unwrap();
    }
}
