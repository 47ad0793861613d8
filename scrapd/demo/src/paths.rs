//! Gives a directory one path, however the user has written it. Processes of a demo are found by the paths in their
//! command lines and environments. Also reads the JSON files of a demo.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;
use serde::de::DeserializeOwned;

/// Returns the absolute path without symbolic links, `.` and `..`. The file need not exist.
pub(crate) fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let missing = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => error,
        result => return result,
    };
    let mut components = path.components();
    let last = components.next_back().ok_or(missing)?;
    let mut parent = resolve(components.as_path())?;
    if last == Component::ParentDir {
        parent.pop();
        return Ok(parent);
    }
    // A link can lead to a directory that does not exist yet.
    match std::fs::read_link(parent.join(last)) {
        Ok(target) => resolve(&parent.join(target)),
        Err(_) => Ok(parent.join(last)),
    }
}

/// Returns whether two paths lead to the same file, also through different mounts.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Reads a JSON file. Returns `None` if it does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.with_context(|| format!("cannot read `{}`", path.display()))?,
    };
    let value = serde_json::from_slice::<T>(&bytes);
    value.map(Some).with_context(|| format!("`{}` is damaged", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn directory_has_the_same_path_before_and_after_it_is_created() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        symlink("a/b", root.join("deep")).unwrap();
        symlink("a/demo", root.join("link")).unwrap();
        for _ in ["missing", "created"] {
            for path in ["a/demo/", "a/./demo", "a/b/../demo", "deep/../demo", "link", "no/../link"]
            {
                assert_eq!(resolve(&root.join(path)).unwrap(), root.join("a/demo"), "{path}");
            }
            std::fs::create_dir_all(root.join("a/demo")).unwrap();
        }
    }
}
