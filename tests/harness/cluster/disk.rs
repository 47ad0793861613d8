//! Mounts small file systems for tests with a full disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

/// Runs a program with a path as its last argument. Returns an error with its output if it fails.
fn run(program: &str, arguments: &[&str], path: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    let output = command.args(arguments).arg(path).output();
    let output = output.with_context(|| format!("cannot run `{program}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`{program}` failed for {}: {}", path.display(), stderr.trim());
    }
    Ok(())
}

/// Mounts an empty file system in memory at a new folder, with this size in MiB.
///
/// # Errors
/// This user may not mount file systems.
pub fn mount(path: &Path, mib: u32) -> anyhow::Result<()> {
    fs::create_dir_all(path)?;
    run("mount", &["-t", "tmpfs", "-o", &format!("size={mib}m"), "scrap-test"], path)
}

/// Unmounts every file system below a folder.
///
/// # Errors
/// A file system is in use.
pub fn unmount_below(folder: &Path) -> anyhow::Result<()> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let paths = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from);
    for path in paths.filter(|path| path.starts_with(folder)) {
        run("umount", &[], &path)?;
    }
    Ok(())
}
