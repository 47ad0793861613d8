//! Reads sparse files in the pax format 1.0, which bsdtar writes by default. On ZFS with compression, every file with
//! a block of zeros is sparse. The data of such an entry begins with a list of the parts that are not holes.

use std::io::{self, Read};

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
