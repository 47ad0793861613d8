//! Packs what the containers have written outside of their volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use scrap_archive::layer::{Changes, is_temporary};
use scrap_compose::docker::Container;

use super::docker;
use crate::failure::{CommandFailure, Result};

/// How a changed path is carried over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// A new file, or a new directory with all below it.
    Tree,
    /// A file, or a directory without its content.
    Entry,
    Removal,
}

/// Writes an archive `SERVICE.tar` for each container with changes into a directory.
pub(super) fn pack(containers: &[Container], directory: &Path) -> Result<()> {
    for container in containers {
        let mounts = Vec::from_iter(container.mounts.iter().map(|it| Path::new(&it.destination)));
        let changes = changes(&docker::run("diff", &[&container.id])?, &mounts);
        if changes.is_empty() {
            continue;
        }
        let archive = directory.join(format!("{}.tar", container.service()));
        write_archive(&container.id, &changes, &archive).map_err(|error| {
            let (name, directory) = (container.name(), directory.display());
            CommandFailure::local_with_hint(
                format!("cannot copy the files of container {name} to {directory}: {error}"),
                "free space there if it is full, and repeat the command",
            )
        })?;
    }
    Ok(())
}

/// Selects the changes in the output of `docker diff` that are data.
fn changes(diff: &str, mounts: &[&Path]) -> BTreeMap<PathBuf, Change> {
    let all = diff.lines().filter_map(|line| line.split_once(' '));
    let all: BTreeMap<&Path, &str> = all.map(|(kind, path)| (Path::new(path), kind)).collect();
    let is_left_out = |path: &Path| {
        let is_cache = path.iter().any(|part| part == "__pycache__");
        let is_mounted =
            path.ends_with("sbin/docker-init") || mounts.iter().any(|it| path.starts_with(it));
        is_cache || is_mounted || is_temporary(path)
    };
    let parents: BTreeSet<&Path> = all.keys().filter_map(|it| it.parent()).collect();
    let leaves = all.keys().filter(|it| !parents.contains(*it) && !is_left_out(it));
    let needed: BTreeSet<&Path> = leaves.flat_map(|it| it.ancestors()).collect();
    let mut changes: BTreeMap<PathBuf, Change> = BTreeMap::new();
    for (path, kind) in all.iter().filter(|(path, _)| needed.contains(*path)) {
        if path.ancestors().any(|it| changes.get(it) == Some(&Change::Tree)) {
            continue;
        }
        // `docker cp` includes the volumes below a directory.
        let change = match *kind {
            "D" => Change::Removal,
            "A" if !mounts.iter().any(|it| it.starts_with(path)) => Change::Tree,
            _ => Change::Entry,
        };
        changes.insert(path.to_path_buf(), change);
    }
    changes
}

fn write_archive(id: &str, changes: &BTreeMap<PathBuf, Change>, archive: &Path) -> io::Result<()> {
    let mut archive = Changes::new(BufWriter::new(File::create_new(archive)?));
    for (path, change) in changes {
        let relative = path.strip_prefix("/").unwrap_or(path);
        let count = match change {
            Change::Removal => {
                archive.remove(relative)?;
                continue;
            }
            Change::Entry => 1,
            Change::Tree => usize::MAX,
        };
        let mut command = Command::new("docker");
        command.args(["cp", &format!("{id}:{}", path.display()), "-"]).process_group(0);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let added = archive.add(relative, &mut output, count);
        if *change == Change::Tree && added.is_ok() {
            io::copy(&mut output, &mut io::sink())?;
        }
        drop(output);
        let (ended, added) = (child.wait_with_output()?, added?);
        // The closed pipe ends a program whose first entry was enough.
        if !ended.status.success() && (added == 0 || *change == Change::Tree) {
            return Err(io::Error::other(String::from_utf8_lossy(&ended.stderr).trim()));
        }
    }
    archive.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_omit_volumes_and_temporary_files() {
        let diff = "C /etc\nD /etc/motd\nC /etc/conf\nA /new\nA /new/a b\nC /tmp\nA /tmp/x\nA /srv\nA /srv/db\n\
                    A /srv/notes\nC /lib\nA /lib/__pycache__\nA /lib/__pycache__/a.pyc\nA /only\nA /only/mount\n";
        let found = changes(diff, &[Path::new("/srv/db"), Path::new("/only/mount")]);
        let expected = [
            ("/etc", Change::Entry),
            ("/etc/conf", Change::Entry),
            ("/etc/motd", Change::Removal),
            ("/new", Change::Tree),
            ("/srv", Change::Entry),
            ("/srv/notes", Change::Tree),
        ];
        assert_eq!(found, expected.map(|(path, change)| (path.into(), change)).into());
    }
}
