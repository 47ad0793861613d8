//! Cleans up after a test process that it outlives. Reads a folder from its standard input and waits for the end of the
//! input, which occurs however the test ends. Then it kills all processes that belong to this folder.
#![forbid(unsafe_code)]

use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};

use scrap_host::runtime::guard::remove_shared_state;
use scrap_host::runtime::secrets::{DiskKeyCache, SecretsDir};
use scrap_tests::cluster::{disk, processes};

fn main() -> std::io::Result<()> {
    let mut input = std::io::stdin().lock();
    let mut folder = String::new();
    input.read_line(&mut folder)?;
    let folder = PathBuf::from(folder.trim_end());
    if !folder.is_absolute() || folder.components().count() < 3 {
        return Err(std::io::Error::other(
            "expected the directory of a test cluster as an argument",
        ));
    }
    input.read_to_end(&mut Vec::new())?;
    processes::kill_all(&folder)?;
    remove_memory_files(&folder)?;
    disk::unmount_below(&folder).map_err(std::io::Error::other)
}

/// A node that was killed leaves files in memory, outside of the folder.
fn remove_memory_files(folder: &Path) -> std::io::Result<()> {
    for node in std::fs::read_dir(folder)? {
        let run_dir = node?.path().join("run");
        let _ = remove_shared_state(&run_dir);
        let _ = SecretsDir::of(&run_dir).remove_all();
        let _ = DiskKeyCache::of(&run_dir).remove();
    }
    Ok(())
}
