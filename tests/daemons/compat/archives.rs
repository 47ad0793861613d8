//! Unpacks the archive with the data of the first release.

use std::path::Path;

use anyhow::Context;
use tar::Archive;
use zstd::stream::read::Decoder;

const DATA: &[u8] = include_bytes!("v1.tar.zst");

/// Unpacks the directory of the demo cluster, `scrap-v1`, into a directory.
pub(crate) fn unpack_data(into: &Path) -> anyhow::Result<()> {
    let unpacked = Archive::new(Decoder::new(DATA)?).unpack(into);
    unpacked.with_context(|| format!("cannot unpack the data into `{}`", into.display()))
}
