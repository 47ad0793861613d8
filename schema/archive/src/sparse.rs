//! Sparse files in the pax format 1.0, which bsdtar writes by default. On ZFS with compression, every file with
//! a block of zeros is sparse. The data of such an entry begins with a list of the parts that are not holes.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::invalid;
use crate::pax::Records;

const PREFIX: &str = "GNU.sparse.";
/// The list is padded to a multiple of this size.
const BLOCK: u64 = 512;
/// Maximum number of parts of a file.
const PARTS_MAX: u64 = 1 << 20;
/// Number of digits of the largest offset.
const DIGITS_MAX: usize = 20;

/// The pax headers of a sparse file.
pub(crate) struct Sparse {
    /// Its real name. The entry has another one.
    pub(crate) name: Vec<u8>,
    /// Its size, including holes.
    pub(crate) size: u64,
}

impl Sparse {
    /// Returns the headers of an entry, or `None` if it is not a sparse file of the pax format.
    pub(crate) fn of(records: &Records) -> io::Result<Option<Self>> {
        let get = |key: &str| records.get(format!("{PREFIX}{key}").as_bytes());
        let number = |key| str::from_utf8(get(key)?).ok()?.parse::<u64>().ok();
        let is_sparse = records.keys().any(|key| key.starts_with(PREFIX.as_bytes()));
        match (number("major"), get("name").cloned(), number("realsize")) {
            (Some(1), Some(name), Some(size)) => Ok(Some(Self { name, size })),
            _ if is_sparse => {
                Err(invalid("a sparse file has an old format: pack it without `--sparse`"))
            }
            _ => Ok(None),
        }
    }

    /// Reads the list at the beginning of the data. Returns the offset and the length of each part.
    pub(crate) fn read_parts(&self, data: &mut impl Read) -> io::Result<Vec<(u64, u64)>> {
        let mut length = 0_u64;
        let mut number = || {
            let mut digits = String::new();
            while digits.len() <= DIGITS_MAX {
                let mut byte = [0];
                data.read_exact(&mut byte)?;
                length += 1;
                match byte {
                    [b'\n'] => break,
                    [digit] => digits.push(char::from(digit)),
                }
            }
            digits.parse::<u64>().map_err(|_| invalid("the list of a sparse file is invalid"))
        };
        let count = number()?;
        if count > PARTS_MAX {
            return Err(invalid("a sparse file has too many parts"));
        }
        let parts =
            (0..count).map(|_| Ok((number()?, number()?))).collect::<io::Result<Vec<_>>>()?;
        if parts.iter().any(|(offset, length)| offset.saturating_add(*length) > self.size) {
            return Err(invalid("a part of a sparse file is beyond its end"));
        }
        io::copy(&mut data.take(length.next_multiple_of(BLOCK) - length), &mut io::sink())?;
        Ok(parts)
    }
}

/// Returns whether a file has too few holes to search for them.
pub(crate) fn is_dense(size: u64, blocks: u64) -> bool {
    size < blocks.saturating_mul(BLOCK).saturating_add(1 << 20)
}

/// Returns the parts of a file that are not holes. What the file system cannot examine counts as data.
pub(crate) fn parts(file: &File, size: u64) -> VecDeque<Range<u64>> {
    let (mut parts, mut end) = (VecDeque::new(), 0);
    while end < size {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            found => found.unwrap_or(end).clamp(end, size),
        };
        let hole = seek(file, SeekFrom::Hole(start)).ok();
        let hole = hole.filter(|it| *it > start && (parts.len() as u64) < PARTS_MAX - 1);
        end = hole.unwrap_or(size).min(size);
        parts.push_back(start..end);
    }
    parts
}

/// Adds the headers of a sparse file. Returns the size and the data of its entry.
pub(crate) fn pack<'a>(
    file: &'a File,
    size: u64,
    path: &Path,
    records: &mut Records,
) -> (u64, impl Read + use<'a>) {
    let (name, total) = (path.as_os_str().as_bytes(), size.to_string());
    for (key, value) in [("name", name), ("realsize", total.as_bytes()), ("major", b"1")] {
        records.insert(format!("{PREFIX}{key}").into(), value.into());
    }
    let parts = parts(file, size);
    let numbers = parts.iter().flat_map(|it| [it.start, it.end - it.start]);
    let numbers = [parts.len() as u64].into_iter().chain(numbers);
    let list: String = numbers.map(|it| format!("{it}\n")).collect();
    let padded = (list.len() as u64).next_multiple_of(BLOCK);
    let size = padded + parts.iter().map(|it| it.end - it.start).sum::<u64>();
    let list = Cursor::new(list).chain(io::repeat(0)).take(padded);
    // A program can make the file shorter meanwhile.
    (size, list.chain(Parts(file, parts)).chain(io::repeat(0)).take(size))
}

struct Parts<'a>(&'a File, VecDeque<Range<u64>>);

impl Read for Parts<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(part) = self.1.front_mut() else { return Ok(0) };
        let rest = usize::try_from(part.end - part.start).unwrap_or(usize::MAX).min(buffer.len());
        let length = self.0.read_at(buffer.split_at_mut(rest).0, part.start)?;
        part.start += length as u64;
        if part.is_empty() {
            self.1.pop_front();
        }
        Ok(length)
    }
}
