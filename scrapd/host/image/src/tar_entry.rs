//! Reads and writes the headers of tar entries. The `tar` crate reads extended headers of any size into memory, splits
//! their values at line breaks, and cannot pass them on.
//!
//! **Invariant:** the headers of an entry take a limited amount of memory.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use tar::{EntryType, Header};

const BLOCK: u64 = 512;
/// Maximum size of the extended headers of an entry.
const EXTENSIONS_MAX: u64 = 1 << 20;
const NAME_MAX: usize = 4096;

/// The headers of an entry.
pub(crate) struct Entry {
    pub(crate) header: Header,
    pub(crate) path: PathBuf,
    pub(crate) link: PathBuf,
    /// The user and the group.
    pub(crate) owner: [u64; 2],
    /// Number of bytes of content that follow, without their padding.
    pub(crate) size: u64,
    /// The pax records that have no field here.
    records: Vec<u8>,
}

pub(crate) fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Returns the number of zeros that follow content of this size.
pub(crate) fn padding(size: u64) -> u64 {
    size.wrapping_neg() % BLOCK
}

/// Reads this many bytes, or fewer at the end of the input.
fn read_up_to(input: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    input.take(length).read_to_end(&mut data).map(|_| data)
}

fn read_header(input: &mut impl Read) -> io::Result<Option<Header>> {
    let block = read_up_to(input, BLOCK)?;
    if block.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let mut header = Header::new_old();
    *header.as_mut_bytes() = block.try_into().map_err(|_| invalid("it ends within a header"))?;
    let stated = header.cksum().ok();
    header.set_cksum();
    let is_valid = header.cksum().ok() == stated;
    is_valid.then_some(Some(header)).ok_or_else(|| invalid("it is not a valid tar archive"))
}

fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

impl Entry {
    /// Reads the next entry. The caller has read the content of the `previous` one, which has this size.
    pub(crate) fn read(input: &mut impl Read, previous: u64) -> io::Result<Option<Self>> {
        // Some programs end an archive directly after the last content.
        read_up_to(input, padding(previous))?;
        let (mut path, mut link, mut records, mut left) = (None, None, None, EXTENSIONS_MAX);
        let header = loop {
            let Some(header) = read_header(input)? else { return Ok(None) };
            let extension = match header.entry_type() {
                EntryType::GNULongName => &mut path,
                EntryType::GNULongLink => &mut link,
                EntryType::XHeader => &mut records,
                _ => break header,
            };
            let size = header.entry_size()?;
            let rest = left.checked_sub(size.max(BLOCK));
            left = rest.ok_or_else(|| invalid("a header is too large"))?;
            *extension = Some(read_up_to(input, size)?);
            read_up_to(input, padding(size))?;
        };
        let name = |bytes: &[u8]| {
            PathBuf::from(OsStr::from_bytes(bytes.strip_suffix(b"\0").unwrap_or(bytes)))
        };
        let mut entry = Self {
            path: name(&path.unwrap_or_else(|| header.path_bytes().into())),
            link: name(
                &link.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into()),
            ),
            // Some programs leave the ids empty.
            owner: [header.uid().unwrap_or(0), header.gid().unwrap_or(0)],
            size: header.entry_size()?,
            records: Vec::new(),
            header,
        };
        let applied = entry.apply(&records.unwrap_or_default());
        applied.ok_or_else(|| invalid("an extended header is malformed"))?;
        if entry.path.as_os_str().len().max(entry.link.as_os_str().len()) > NAME_MAX {
            return Err(invalid("a name is too long"));
        } else if entry.header.entry_type().is_gnu_sparse() {
            return Err(invalid("it has a sparse file in the old format of GNU tar"));
        }
        Ok(Some(entry))
    }

    /// Applies pax records, which have the form `LENGTH KEY=VALUE\n`.
    fn apply(&mut self, mut records: &[u8]) -> Option<()> {
        while records.first().is_some_and(|byte| *byte != 0) {
            let digits = records.split(|byte| *byte == b' ').next()?;
            let record;
            (record, records) = records.split_at_checked(number(digits)?.try_into().ok()?)?;
            let pair = record.get(digits.len() + 1..)?.strip_suffix(b"\n")?;
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            match (parts.next()?, parts.next()?) {
                (b"path", value) => self.path = OsStr::from_bytes(value).into(),
                (b"linkpath", value) => self.link = OsStr::from_bytes(value).into(),
                (b"uid", value) => self.owner[0] = number(value)?,
                (b"gid", value) => self.owner[1] = number(value)?,
                (b"size", value) => self.size = number(value)?,
                _ => self.records.extend(record),
            }
        }
        Some(())
    }

    /// Appends the headers with the present values of the fields.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux unpacks images"))]
    pub(crate) fn write(mut self, output: &mut Vec<u8>) -> io::Result<()> {
        let extensions = [
            (EntryType::XHeader, self.records.as_slice()),
            (EntryType::GNULongName, self.path.as_os_str().as_bytes()),
            (EntryType::GNULongLink, self.link.as_os_str().as_bytes()),
        ];
        for (kind, data) in extensions.into_iter().filter(|(_, data)| !data.is_empty()) {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(data.len() as u64);
            header.set_cksum();
            output.extend(header.as_bytes().iter().chain(data));
            io::repeat(0).take(padding(data.len() as u64)).read_to_end(output)?;
        }
        self.header.set_uid(self.owner[0]);
        self.header.set_gid(self.owner[1]);
        self.header.set_size(self.size);
        self.header.set_cksum();
        output.extend(self.header.as_bytes());
        Ok(())
    }
}
