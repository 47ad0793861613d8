//! Packs files into tar archives and unpacks them, for nodes and clients. Preserves owners, modes, times, access
//! control lists, extended attributes, links, pipes and holes. Skips sockets and devices, but packs the whiteouts of a snapshot.
//!
//! An archive is unpacked into a template, over the files of a grain, only where a grain lacks them, or on the machine
//! of a user (`docs/decisions/0046-one-package-copies-files.md`). All functions block.
//!
//! **Invariant:** an archive is not trusted. Each name is resolved from the descriptor of the target folder, component
//! by component, and no component may be a symbolic link. A file that loses its ACL gives no user more access than
//! before.
//!
//! **Never:** follow a symbolic link, or start a program.

mod acl;
mod attributes;
mod holes;
pub mod layer;
#[allow(clippy::unnecessary_cast, reason = "the fields of `stat` differ between platforms")]
pub mod mirror;
mod missing;
mod pack;
mod pax;
mod read;
mod sparse;
mod target;
mod unpack;
pub mod xattr;

use std::io;
use std::path::Path;

use scrap_schema::unit::Bytes;
use thiserror::Error;

pub use attributes::{Destination, IdMap, safe_mode};
pub use holes::copy_with_holes;
pub use missing::{Outcome, unpack_missing};
pub use pack::{Packer, Packing, look, names, open_folder, walk};
pub use unpack::{Copied, Top, Unpacked, unpack, unpack_over, visit_names};

/// Limits for the contents of an archive.
#[derive(Debug, Clone, Copy)]
pub struct ArchiveLimits {
    /// Maximum total size of all files.
    pub bytes: Bytes,
    /// Maximum number of entries, including skipped ones.
    pub entries: u64,
}

impl ArchiveLimits {
    /// No limits but those of the file system.
    const NONE: Self = Self { bytes: Bytes(u64::MAX), entries: u64::MAX };
}

impl Default for ArchiveLimits {
    fn default() -> Self {
        Self { bytes: Bytes(64 << 30), entries: 4_000_000 }
    }
}

/// Reason why an archive cannot be unpacked.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The input is not an archive, is damaged, or is truncated.
    #[error("the archive cannot be read")]
    Damaged(#[source] io::Error),
    /// The archive has no entries.
    #[error("the archive is empty")]
    Empty,
    /// An entry has a forbidden name or link target, for example one that leaves the tree or goes through a link.
    #[error("`{path}` in the archive {why}")]
    BadEntry {
        /// The entry's name in the archive, escaped for a terminal.
        path: String,
        /// Reason why the entry is rejected.
        why: &'static str,
    },
    /// The files are larger than [`ArchiveLimits::bytes`] in total.
    #[error("the archive holds more than {0}")]
    TooLarge(Bytes),
    /// The archive has more than [`ArchiveLimits::entries`] entries.
    #[error("the archive has more than {0} entries")]
    TooMany(u64),
    /// The file system returned an error.
    #[error("cannot write `{path}`")]
    Write {
        /// The entry's name in the archive, escaped for a terminal.
        path: String,
        /// The error that the system returned.
        #[source]
        source: io::Error,
    },
}

/// Formats a name from an archive for a terminal: escapes control characters and truncates after 120 characters.
fn escaped_name(path: &Path) -> String {
    let text = path.to_string_lossy();
    let mut escaped: String = text.chars().take(120).flat_map(char::escape_debug).collect();
    if text.chars().count() > 120 {
        escaped.push('…');
    }
    escaped
}

fn cannot_write<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> ArchiveError + '_ {
    move |source| ArchiveError::Write { path: escaped_name(path), source: source.into() }
}

fn bad_entry(path: &Path, why: &'static str) -> ArchiveError {
    ArchiveError::BadEntry { path: escaped_name(path), why }
}

fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Converts the error to one whose message includes the cause.
impl From<ArchiveError> for io::Error {
    fn from(error: ArchiveError) -> Self {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
        Self::other(format!("{error}{}", cause.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests;
