//! Detects that the disk for a directory is not mounted, so that no repository is created on the disk below it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Returns a mountpoint of `/etc/fstab` that contains the directory, and on which nothing is mounted.
pub(super) fn unmounted(directory: &Path) -> Option<PathBuf> {
    let table = std::fs::read_to_string("/etc/fstab").ok()?;
    let device = |path: &Path| Some(std::fs::metadata(path).ok()?.dev());
    let is_mounted =
        |point: &Path| device(point).is_some_and(|own| device(&point.join("..")) != Some(own));
    mountpoints(&table).find(|point| is_below(directory, point) && !is_mounted(point))
}

/// Returns whether a directory, which need not exist, is below a mountpoint. Both paths can contain links.
fn is_below(directory: &Path, point: &Path) -> bool {
    let existing = directory.ancestors().find_map(|path| path.canonicalize().ok());
    let resolved = existing.zip(point.canonicalize().ok());
    directory.starts_with(point) || resolved.is_some_and(|(path, point)| path.starts_with(point))
}

/// Returns the mountpoints that have another device than their parents when they are mounted.
fn mountpoints(table: &str) -> impl Iterator<Item = PathBuf> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (point, options) = (fields.nth(1)?, fields.nth(1).unwrap_or_default());
        let is_bind = options.split(',').any(|option| ["bind", "rbind"].contains(&option));
        (point != "/" && !is_bind).then(|| PathBuf::from(point.replace("\\040", " ")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_do_not_hide_a_mountpoint() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::create_dir(at("disk")).unwrap();
        std::os::unix::fs::symlink("disk", at("link")).unwrap();
        for (directory, point, expected) in [
            ("link/new/repository", "disk", true),
            ("disk/repository", "link", true),
            ("gone/repository", "gone", true),
            ("disk2/repository", "disk", false),
        ] {
            assert_eq!(is_below(&at(directory), &at(point)), expected, "{directory}");
        }
    }

    #[test]
    fn mountpoints_are_read_without_the_root_and_without_binds() {
        let table = "# /dev/sdc1 /old ext4 defaults\nUUID=1 / ext4 defaults 0 1\n\n\
            LABEL=b\t/mnt/my\\040disk/ ext4 nofail\r\n/srv /mnt/bound none ro,bind\nnas:/b /mnt/nas nfs\n";
        let found: Vec<PathBuf> = mountpoints(table).collect();
        assert_eq!(found, [Path::new("/mnt/my disk"), Path::new("/mnt/nas")]);
    }
}
