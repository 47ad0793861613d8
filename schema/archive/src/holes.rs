//! Writes files with holes. Archives contain zeros in the place of holes, because not every tar reads sparse files.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};

/// The smallest hole of most file systems.
const BLOCK: usize = 4096;
const ZEROS: [u8; BLOCK] = [0; BLOCK];
const BUFFER: u64 = 256 << 10;

/// Appends data to a file, and leaves a hole for each block of zeros. Returns the number of bytes.
///
/// # Errors
/// Returns the error of `from` or of the file system.
pub fn copy_with_holes(from: &mut dyn Read, to: &mut File) -> io::Result<u64> {
    copy(from, to, |error| error, |error| error)
}

/// Like [`copy_with_holes`], with different errors for reading and writing.
pub(crate) fn copy<E>(
    from: &mut dyn Read,
    to: &mut File,
    unreadable: impl Fn(io::Error) -> E,
    unwritable: impl Fn(io::Error) -> E,
) -> Result<u64, E> {
    let (mut buffer, mut bytes) = (Vec::new(), 0_u64);
    loop {
        buffer.clear();
        if from.take(BUFFER).read_to_end(&mut buffer).map_err(&unreadable)? == 0 {
            return Ok(bytes);
        }
        write(&buffer, to).map_err(&unwritable)?;
        bytes = bytes.saturating_add(buffer.len() as u64);
    }
}

fn write(mut data: &[u8], to: &mut File) -> io::Result<()> {
    let is_hole = |block: &[u8]| block == ZEROS;
    while !data.is_empty() {
        let begins_with_hole = data.get(..BLOCK).is_some_and(is_hole);
        let alike = data.chunks(BLOCK).take_while(|block| is_hole(block) == begins_with_hole);
        let (run, rest) = data.split_at(alike.map(<[u8]>::len).sum());
        if begins_with_hole {
            to.seek_relative(i64::try_from(run.len()).map_err(io::Error::other)?)?;
            if rest.is_empty() {
                let end = to.stream_position()?;
                to.set_len(end)?;
            }
        } else {
            to.write_all(run)?;
        }
        data = rest;
    }
    Ok(())
}
