//! Reads and writes values of the kernel with sysctl(3).

use std::ffi::{CStr, c_int};
use std::io;
use std::ptr::{null, null_mut};

use rustix::io::Errno;

use super::checked;

/// Number of attempts to read a table that grows meanwhile.
const ATTEMPTS: u32 = 10;

/// Returns the value with this numeric name.
pub(super) fn read(name: &[c_int]) -> io::Result<Vec<u8>> {
    for _ in 0..ATTEMPTS {
        let size = read_into::<u8>(name, None)?;
        // Some values are cut without an error, so only a buffer with space left is known to be complete.
        let mut value = vec![0; size.saturating_add(size / 4).saturating_add(64)];
        match read_into(name, Some(value.as_mut_slice())) {
            Ok(length) if length < value.len() => {
                value.truncate(length);
                return Ok(value);
            }
            Ok(_) | Err(Errno::NOMEM) => (),
            Err(error) => return Err(error.into()),
        }
    }
    Err(Errno::NOMEM.into())
}

/// A type for which every pattern of bits is a valid value.
pub(crate) trait Plain: Copy {
    #[expect(unsafe_code, reason = "the structures of C have no default")]
    fn zeroed() -> Self {
        // SAFETY: every pattern of bits is valid.
        unsafe { std::mem::zeroed() }
    }
}

impl Plain for u8 {}
impl Plain for libc::timeval {}
impl Plain for libc::kinfo_proc {}

/// Returns the number of items in the value, or `ENOMEM` if they do not fit. Without a buffer, this is an estimate.
/// Allocates no memory.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub(crate) fn read_into<T: Plain>(
    name: &[c_int],
    buffer: Option<&mut [T]>,
) -> rustix::io::Result<usize> {
    let (data, mut length) =
        buffer.map_or((null_mut(), 0), |it| (it.as_mut_ptr(), size_of_val(it)));
    let parts = u32::try_from(name.len()).map_err(|_| Errno::INVAL)?;
    // SAFETY: `name` has `parts` numbers, and `data` is null or has `length` writable bytes.
    checked(unsafe {
        libc::sysctl(name.as_ptr(), parts, data.cast(), &raw mut length, null(), 0)
    })?;
    Ok(length / size_of::<T>())
}

/// Returns a value that has exactly `N` bytes.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub(crate) fn read_named<const N: usize>(name: &CStr) -> io::Result<[u8; N]> {
    let (mut value, mut length) = ([0; N], N);
    // SAFETY: `name` ends with a zero, and `value` has `length` writable bytes.
    let result = checked(unsafe {
        libc::sysctlbyname(name.as_ptr(), value.as_mut_ptr().cast(), &raw mut length, null(), 0)
    });
    result.map_err(|error| failed("read", name, error.into()))?;
    let wrong_size = || failed("read", name, io::Error::other("it has an unexpected size"));
    (length == N).then_some(value).ok_or_else(wrong_size)
}

/// Sets a value of the type `int`.
#[expect(unsafe_code, reason = "rustix and nix have no function for this system call")]
pub(super) fn write_named(name: &CStr, value: c_int) -> io::Result<()> {
    let (new, size) = ((&raw const value).cast(), size_of::<c_int>());
    // SAFETY: `name` ends with a zero, and `new` has `size` readable bytes.
    let result =
        checked(unsafe { libc::sysctlbyname(name.as_ptr(), null_mut(), null_mut(), new, size) });
    result.map(drop).map_err(|error| failed("set", name, error.into()))
}

fn failed(call: &str, name: &CStr, error: io::Error) -> io::Error {
    let name = name.to_string_lossy();
    io::Error::new(error.kind(), format!("cannot {call} the sysctl {name}: {error}"))
}
