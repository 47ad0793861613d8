//! Unpacks the archives with files of the first release.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use anyhow::Context;
use tar::Archive;
use zstd::stream::read::Decoder;

const DATA: &[u8] = include_bytes!("v1.tar.zst");
const INTERFACE: &[u8] = include_bytes!("interface.tar.zst");

/// Unpacks the directory of the demo cluster, `scrap-v1`, into a directory.
pub(crate) fn unpack_data(into: &Path) -> anyhow::Result<()> {
    let unpacked = Archive::new(Decoder::new(DATA)?).unpack(into);
    unpacked.with_context(|| format!("cannot unpack the data into `{}`", into.display()))
}

/// Returns the files that describe the interface, by their path in the repository.
pub(crate) fn interface() -> anyhow::Result<BTreeMap<String, String>> {
    let mut archive = Archive::new(Decoder::new(INTERFACE)?);
    let mut files = BTreeMap::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            let path = entry.path()?.display().to_string();
            let mut text = String::new();
            entry.read_to_string(&mut text)?;
            files.insert(path, text);
        }
    }
    Ok(files)
}
