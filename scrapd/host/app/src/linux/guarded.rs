//! Keeps the last complete version of a JSON file that a service overwrites in place. A snapshot can contain such a file
//! in part, and then the service could not read it after a failover.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::de::IgnoredAny;

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

fn is_complete(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// Replaces a file in one step. Only its owner can read it.
fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let new = with_ending(path, ".new");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(text)?;
    file.sync_all()?;
    fs::rename(new, path)
}

/// Copies the file, if it is complete and has changed.
pub(super) fn save(path: &Path) -> io::Result<()> {
    let (text, copy) = (fs::read(path).unwrap_or_default(), with_ending(path, ".good"));
    let is_new = is_complete(&text) && fs::read(&copy).ok().as_ref() != Some(&text);
    if is_new { replace(&copy, &text) } else { Ok(()) }
}

/// Replaces an incomplete file by its copy, or empties it. Returns whether it was changed.
pub(super) fn restore(path: &Path) -> io::Result<bool> {
    // A user who has removed the file wants to begin again.
    let Ok(text) = fs::read(path) else { return Ok(false) };
    let copy = fs::read(with_ending(path, ".good")).unwrap_or_default();
    if is_complete(&text) || text == copy {
        return save(path).map(|()| false);
    }
    replace(path, &copy).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_file_gets_its_last_complete_version() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("acme.json");
        for (written, is_restored, expected) in [
            ("", false, ""),
            ("{\"a\":", true, ""),
            ("{\"a\": 1}", false, "{\"a\": 1}"),
            ("{\"a\": 1, \"b", true, "{\"a\": 1}"),
            ("", true, "{\"a\": 1}"),
        ] {
            fs::write(&path, written).unwrap();
            save(&path).unwrap();
            assert_eq!(restore(&path).unwrap(), is_restored, "{written}");
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
    }
}
