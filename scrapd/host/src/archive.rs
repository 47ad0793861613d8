//! Reads the archive of a template, which contains the base system of grains and can be compressed.

mod compression;

pub use compression::decompress;
pub use scrap_archive::{ArchiveError, ArchiveLimits, Unpacked, unpack, visit_names};

#[cfg(test)]
mod tests;
