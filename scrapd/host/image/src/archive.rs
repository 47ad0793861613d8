//! Reads the archive of a template, which contains the base system of grains and can be compressed. Decompresses it for
//! `scrap-archive`.
//!
//! **Invariant:** the compression is detected from the content, not from a name.
//!
//! **Never:** start a program.

mod compression;

pub use compression::decompress;
pub use scrap_archive::{ArchiveError, ArchiveLimits, Unpacked, unpack, visit_names};

#[cfg(test)]
mod tests;
