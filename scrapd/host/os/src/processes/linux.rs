//! Reads the processes of this machine in `/proc` without allocating memory, because `scrap-guard` also has to work
//! when the machine has run out of memory. Identifies a process before it sends a signal to it.

use std::ffi::CStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::{Process, Stat, TAG};

mod containers;
mod sockets;

pub use containers::{container_init, find_namespaced_child};
pub use sockets::{listening_ports, listening_sockets, open_sockets};

/// The signal with which some inits are asked to halt.
pub const POWER_FAILURE: Option<Signal> = Some(Signal::POWER);
/// Buffer size for a file of `/proc`.
pub(super) const TEXT: usize = 64 << 10;
/// Buffer size for `/proc/<pid>/stat`. All fields that [`parse`] needs are at its beginning.
const STAT: usize = 2048;
/// Buffer size for directory entries.
const NAMES: usize = 8 << 10;

/// The open directory `/proc`. It remains usable if something else is mounted there later.
#[derive(Debug)]
pub struct ProcessReader {
    folder: OwnedFd,
}

/// Returns whether an error means that the process is gone or belongs to another user. After all other errors, the
/// process may still be alive.
fn is_gone(error: Errno) -> bool {
    [Errno::NOENT, Errno::SRCH, Errno::ACCESS, Errno::PERM].contains(&error)
}

/// Reads until the buffer is full or the file ends. Returns `None` if the process is gone.
fn read_to_buffer(file: &OwnedFd, buffer: &mut [u8]) -> Result<Option<usize>, Errno> {
    let mut length = 0;
    while let Some(rest) = buffer.get_mut(length..).filter(|rest| !rest.is_empty()) {
        match rustix::io::read(file, rest) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(Errno::INTR) => (),
            Err(error) if is_gone(error) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(length))
}

/// Returns the bytes as text. Replaces every byte that is not ASCII with a question mark.
fn to_ascii(bytes: &mut [u8]) -> &str {
    for byte in bytes.iter_mut() {
        if !byte.is_ascii() {
            *byte = b'?';
        }
    }
    std::str::from_utf8(bytes).unwrap_or_default()
}

impl ProcessReader {
    /// Opens `/proc`.
    ///
    /// # Errors
    /// If it does not exist or cannot be read.
    pub fn open() -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self { folder: rustix::fs::open("/proc", flags, Mode::empty())? })
    }

    /// Opens `/proc` for [`Self::for_each_process`], which needs no further memory.
    ///
    /// # Errors
    /// If it does not exist or cannot be read.
    pub(crate) fn for_listing() -> io::Result<Self> {
        Self::open()
    }

    /// Opens a file of a process. Returns `None` if the process is gone or belongs to another user.
    fn file(&self, pid: i32, name: &str) -> Result<Option<OwnedFd>, Errno> {
        let mut path = [0_u8; 64];
        write!(path.as_mut_slice(), "{pid}/{name}\0").map_err(|_| Errno::NAMETOOLONG)?;
        let path = CStr::from_bytes_until_nul(&path).map_err(|_| Errno::INVAL)?;
        match openat(&self.folder, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(file) => Ok(Some(file)),
            Err(error) if is_gone(error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads a file of a process, as far as it fits into the buffer. Returns `None` if the process is gone or belongs
    /// to another user.
    fn text<'a>(
        &self,
        pid: i32,
        name: &str,
        buffer: &'a mut [u8],
    ) -> Result<Option<&'a str>, Errno> {
        let Some(file) = self.file(pid, name)? else { return Ok(None) };
        let Some(length) = read_to_buffer(&file, buffer)? else { return Ok(None) };
        Ok(buffer.get_mut(..length).map(to_ascii))
    }

    /// Returns the state of a process, or `None` if there is none with this pid.
    pub fn stat(&self, pid: i32) -> Result<Option<Stat>, Errno> {
        Ok(self.text(pid, "stat", &mut [0; STAT])?.and_then(parse))
    }

    /// Sends a signal to exactly this process. Does nothing if it is gone.
    pub fn signal(&self, process: Process, signal: Signal) {
        let Some(pid) = Pid::from_raw(process.pid) else { return };
        // Check the process after opening the descriptor: from then on the descriptor cannot refer to another process.
        if let Ok(fd) = pidfd_open(pid, PidfdFlags::empty())
            && self.is_alive(process)
        {
            let _ = pidfd_send_signal(&fd, signal);
        }
    }

    /// Calls `visit` for every process of this machine.
    ///
    /// # Errors
    /// If not all processes could be read. `visit` was called for the others.
    pub(super) fn for_each_process(&self, visit: &mut dyn FnMut(Stat)) -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = openat(&self.folder, c".", flags, Mode::empty())?;
        let mut names = [MaybeUninit::uninit(); NAMES];
        let mut entries = rustix::fs::RawDir::new(&folder, &mut names);
        // `/proc` is an empty folder if it is not mounted, and this process is always listed.
        let (mut result, mut is_mounted) = (Ok(()), false);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let pid = entry.file_name().to_str().ok().and_then(|name| name.parse().ok());
            let Some(pid) = pid else { continue };
            is_mounted = true;
            match self.stat(pid) {
                Ok(Some(stat)) => visit(stat),
                Ok(None) => (),
                Err(error) => result = Err(error),
            }
        }
        if is_mounted { result } else { Err(Errno::NOENT) }
    }

    /// Returns the id of the emulated jail that a process may be in: the inode of its UTS namespace.
    pub(super) fn jail_id(&self, stat: Stat) -> Result<Option<u64>, Errno> {
        let Some(namespace) = self.file(stat.process.pid, "ns/uts")? else { return Ok(None) };
        Ok(Some(rustix::fs::fstat(namespace)?.st_ino))
    }

    /// Returns whether the environment of a process contains a tag. The environment of another user's process cannot
    /// be read. Such a process does not belong to the grain.
    pub(super) fn has_tag(&self, pid: i32, tag: &[u8], text: &mut [u8]) -> Result<bool, Errno> {
        let Some(file) = self.file(pid, "environ")? else { return Ok(false) };
        // The variable can cross the end of the buffer. Keep as many bytes as it can have for the next read.
        let variable_length = TAG.len() + 1 + tag.len();
        let (mut carried_over, mut first) = (0, true);
        loop {
            let Some(free_space) = text.get_mut(carried_over..) else { return Ok(false) };
            let free_length = free_space.len();
            let Some(read_length) = read_to_buffer(&file, free_space)? else {
                return Ok(false);
            };
            let available = text.get(..carried_over + read_length).unwrap_or_default();
            let begins = |at: usize| {
                let value = available.get(at..).and_then(|rest| rest.strip_prefix(TAG.as_bytes()));
                let value = value.and_then(|rest| rest.strip_prefix(b"="));
                value.is_some_and(|value| value.starts_with(tag))
            };
            let mut ends = available.iter().enumerate().filter(|(_, byte)| **byte == 0);
            if (first && begins(0)) || ends.any(|(at, _)| begins(at + 1)) {
                return Ok(!tag.is_empty());
            }
            if read_length < free_length {
                return Ok(false);
            }
            let from = available.len().saturating_sub(variable_length);
            carried_over = available.len() - from;
            text.copy_within(from.., 0);
            first = false;
        }
    }
}

/// Parses `/proc/<pid>/stat`. The process name in it can contain any character, including `)` and newlines. Allocates
/// no memory.
fn parse(text: &str) -> Option<Stat> {
    let pid = text.split(' ').next()?.parse().ok()?;
    let rest = text.rsplit_once(')')?.1;
    let field = |at: usize| rest.split_ascii_whitespace().nth(at);
    let number = |at: usize| field(at)?.parse::<u64>().ok();
    let sum = |a: u64, b: u64| a.saturating_add(b);
    Some(Stat {
        process: Process { pid, started: number(19)? },
        parent: field(1)?.parse().ok()?,
        session: field(3)?.parse().ok()?,
        ended: matches!(field(0)?, "Z" | "X" | "x"),
        own_ticks: sum(number(11)?, number(12)?),
        waited_ticks: sum(number(13)?, number(14)?),
        resident_pages: number(21)?,
        jail: None,
    })
}

/// Reads a whole file of a process. Returns `None` if the process is gone or belongs to another user.
fn read(pid: i32, name: &str) -> io::Result<Option<String>> {
    let Some(file) = ProcessReader::open()?.file(pid, name)? else { return Ok(None) };
    let mut text = Vec::new();
    match File::from(file).read_to_end(&mut text) {
        Ok(_) => Ok(Some(String::from_utf8_lossy(&text).into_owned())),
        Err(error) if Errno::from_io_error(&error).is_some_and(is_gone) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the highest possible pid.
pub(super) fn pid_max() -> io::Result<usize> {
    fs::read_to_string("/proc/sys/kernel/pid_max")?.trim().parse().map_err(io::Error::other)
}

/// Returns the id of the current boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Makes this process the parent of its descendants whose parents end.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// Returns the path of the program of this process. It remains valid after an upgrade has replaced the file.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Returns the file that a process executes.
pub fn executable(pid: i32) -> io::Result<Metadata> {
    fs::metadata(format!("/proc/{pid}/exe"))
}

/// Keeps the kernel from killing this process when the memory is exhausted.
pub fn protect_from_oom_kill() -> io::Result<()> {
    fs::write("/proc/self/oom_score_adj", "-1000")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_parser_accepts_any_process_name() {
        let text =
            "42 (a) R 1 (b\n) S 7 42 42 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 99 1000 55 1";
        let stat = parse(text).unwrap();
        assert_eq!(stat.process, Process { pid: 42, started: 99 });
        assert_eq!((stat.parent, stat.session, stat.ended), (7, 42, false));
        assert_eq!((stat.own_ticks, stat.waited_ticks, stat.resident_pages), (30, 70, 55));
        assert_eq!(parse("42 (x) S 7"), None);
        assert!(parse(&text.replace(") S", ") Z")).unwrap().ended);
    }

    #[test]
    fn file_rejects_names_that_are_too_long() {
        let reader = ProcessReader::open().unwrap();
        assert_eq!(reader.file(7, &"x".repeat(80)).unwrap_err(), Errno::NAMETOOLONG);
    }

    #[test]
    fn listing_fails_if_proc_is_not_mounted() {
        let empty = tempfile::tempdir().unwrap();
        let reader = ProcessReader { folder: File::open(empty.path()).unwrap().into() };
        assert_eq!(reader.for_each_process(&mut |_| ()), Err(Errno::NOENT));
    }
}
