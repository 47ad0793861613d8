//! The jails of the FreeBSD kernel: jail(2), and the programs of the base system.
#![expect(unsafe_code, reason = "rustix has no functions for these system calls")]

use std::ffi::{CStr, OsStr};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;

use rustix::io::Errno;

use super::Jail;

pub const IS_EMULATED: bool = false;
/// `MAXHOSTNAMELEN`, the size of a name with its NUL.
const NAME_SIZE: usize = 256;
/// `MAXPATHLEN`, the size of a path with its NUL.
const PATH_SIZE: usize = 1024;

pub fn run(command: &[String]) -> io::Result<String> {
    super::output(command)
}

pub fn attach(name: &str) -> io::Result<()> {
    let id = find(name)?.ok_or(Errno::NOENT)?;
    // SAFETY: the call has no pointers.
    match check(unsafe { libc::jail_attach(id) }) {
        Err(Errno::INVAL) => Err(Errno::NOENT.into()),
        attached => Ok(attached.map(drop)?),
    }
}

pub fn remove(name: &str) -> Result<(), Errno> {
    let Some(id) = find(name)? else { return Ok(()) };
    deny_forks(name);
    // SAFETY: the call has no pointers.
    match check(unsafe { libc::jail_remove(id) }) {
        // Another process has removed it meanwhile.
        Ok(_) | Err(Errno::INVAL) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Limits a jail to no processes. Otherwise a chain of processes that fork and exit could escape every search. If this
/// fails, the jail still has to be removed.
fn deny_forks(name: &str) {
    unsafe extern "C" {
        fn rctl_add_rule(rule: *const u8, length: usize, output: *mut u8, room: usize) -> i32;
    }
    let mut rule = [0; NAME_SIZE + 32];
    if write!(rule.as_mut_slice(), "jail:{name}:maxproc:deny=0\0").is_ok() {
        // SAFETY: the kernel reads the rule up to its NUL, within the length. This call has no output.
        unsafe { rctl_add_rule(rule.as_ptr(), rule.len(), std::ptr::null_mut(), 0) };
    }
}

pub fn has_name(id: u64, name: &str) -> Result<bool, Errno> {
    let mut id = i32::try_from(id).map_err(|_| Errno::INVAL)?.to_ne_bytes();
    let mut found = [0; NAME_SIZE];
    let mut parameters = [key(c"jid"), value(&mut id), key(c"name"), value(&mut found)];
    let exists = get(&mut parameters, libc::JAIL_DYING)?.is_some();
    Ok(exists && found.split(|byte| *byte == 0).next() == Some(name.as_bytes()))
}

pub fn list() -> io::Result<Vec<Jail>> {
    let (mut jails, mut last) = (Vec::new(), 0_i32.to_ne_bytes());
    loop {
        let (mut path, mut dying) = ([0; PATH_SIZE], 0_i32.to_ne_bytes());
        let mut parameters = [
            [key(c"lastjid"), value(&mut last)],
            [key(c"path"), value(&mut path)],
            [key(c"dying"), value(&mut dying)],
        ];
        let Some(id) = get(parameters.as_flattened_mut(), libc::JAIL_DYING)? else {
            return Ok(jails);
        };
        let root = OsStr::from_bytes(path.split(|byte| *byte == 0).next().unwrap_or_default());
        jails.push(Jail { root: root.into(), is_dying: i32::from_ne_bytes(dying) != 0 });
        last = id.to_ne_bytes();
    }
}

/// Returns the id of the jail with this name that is not dying.
fn find(name: &str) -> Result<Option<i32>, Errno> {
    let mut text = [0; NAME_SIZE];
    let terminated = text.get_mut(..=name.len()).ok_or(Errno::NAMETOOLONG)?;
    terminated.iter_mut().zip(name.bytes()).for_each(|(place, byte)| *place = byte);
    get(&mut [key(c"name"), value(terminated)], 0)
}

/// Reads parameters of a jail, and returns its id. The buffers of the parameters must still exist.
fn get(parameters: &mut [libc::iovec], flags: i32) -> Result<Option<i32>, Errno> {
    let count = u32::try_from(parameters.len()).map_err(|_| Errno::INVAL)?;
    // SAFETY: each element describes a buffer of the caller. The kernel writes only to values, within their lengths.
    match check(unsafe { libc::jail_get(parameters.as_mut_ptr(), count, flags) }) {
        Err(Errno::NOENT) => Ok(None),
        found => found.map(Some),
    }
}

fn key(name: &'static CStr) -> libc::iovec {
    libc::iovec { iov_base: name.as_ptr().cast_mut().cast(), iov_len: name.count_bytes() + 1 }
}

fn value(buffer: &mut [u8]) -> libc::iovec {
    libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() }
}

fn check(result: i32) -> Result<i32, Errno> {
    match result {
        -1 => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
        result => Ok(result),
    }
}
