//! The extended headers of the pax format. The parser of the `tar` crate splits them at line breaks, which values can
//! contain. The value of an attribute could then pose as the name of its file.

use std::collections::BTreeMap;
use std::io::{self, Write};

use tar::{Builder, EntryType, Header};

use crate::invalid;

const BLOCK: usize = 512;

/// The extended headers of an entry, by keyword.
pub(crate) type Records = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the records, and the long name and link target of GNU tar as `path` and `linkpath`. `headers` are the bytes
/// from the end of the previous content to the end of the header of an entry.
pub(crate) fn parse(headers: &[u8]) -> io::Result<Records> {
    let malformed = || invalid("an extended header is malformed");
    let (mut rest, mut records) =
        (headers.get(headers.len() % BLOCK..).unwrap_or_default(), Records::new());
    while let Some((header, after)) = rest.split_first_chunk::<BLOCK>() {
        let header = Header::from_byte_slice(header);
        let key = match header.entry_type() {
            EntryType::XHeader => None,
            EntryType::GNULongName => Some("path"),
            EntryType::GNULongLink => Some("linkpath"),
            _ => break,
        };
        let size = usize::try_from(header.entry_size()?).map_err(|_| malformed())?;
        let mut data = after.get(..size).ok_or_else(malformed)?;
        rest = after.get(size.next_multiple_of(BLOCK)..).unwrap_or_default();
        if let Some(key) = key {
            records.insert(key.into(), data.strip_suffix(b"\0").unwrap_or(data).into());
            continue;
        }
        while data.first().is_some_and(|byte| *byte != 0) {
            let (key, value);
            (key, value, data) = split_record(data).ok_or_else(malformed)?;
            records.insert(key.into(), value.into());
        }
    }
    Ok(records)
}

/// Splits `LENGTH KEY=VALUE\n` from the following records.
fn split_record(data: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let digits = data.split(|byte| *byte == b' ').next()?;
    let (record, rest) = data.split_at_checked(str::from_utf8(digits).ok()?.parse().ok()?)?;
    let pair = record.get(digits.len() + 1..)?.strip_suffix(b"\n")?;
    let mut parts = pair.splitn(2, |byte| *byte == b'=');
    Some((parts.next()?, parts.next()?, rest))
}

/// Adds the extended headers of the next entry.
pub(crate) fn append(archive: &mut Builder<impl Write>, records: &Records) -> io::Result<()> {
    let mut data = Vec::new();
    for (key, value) in records {
        // The length includes its own digits.
        let with_digits = |length: usize| key.len() + value.len() + 3 + length.to_string().len();
        write!(data, "{} ", with_digits(with_digits(with_digits(0))))?;
        data.extend([key, &b"="[..], value, b"\n"].concat());
    }
    if data.is_empty() {
        return Ok(());
    }
    let mut header = Header::new_ustar();
    header.set_entry_type(EntryType::XHeader);
    header.set_mode(0o600);
    header.set_size(data.len() as u64);
    // For the tar of BusyBox, a header without a name is the end of the archive.
    archive.append_data(&mut header, "PaxHeader", data.as_slice())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_any_length_can_contain_line_breaks() {
        for length in 0..1100 {
            let value = [&b"\n13 path=/etc\n"[..], &vec![b'='; length]].concat();
            let records = Records::from([(b"key".to_vec(), value)]);
            let mut archive = Builder::new(Vec::new());
            append(&mut archive, &records).unwrap();
            assert_eq!(parse(archive.get_ref()).unwrap(), records, "{length}");
        }
    }
}
