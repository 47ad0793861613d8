//! Reads and writes the configuration file, always as a whole. It contains contexts and the name of the current one.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use scrap_schema::strict::{SAVE_AS_UTF8, decode_text};
use serde::{Deserialize, Serialize};

use crate::failure::{CommandFailure, Result};

/// `~/.config/scrap/config.toml`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigFile {
    /// The context that is used if none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    /// Contexts by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// A cluster that `scrapctl` can connect to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// API addresses of its nodes; any of them can answer.
    pub(crate) servers: Vec<String>,
    /// The connection string, with the certificate to trust and, if there is one, the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pass: Option<String>,
}

/// Reads the file. A missing file counts as empty.
pub(crate) fn load(path: Option<&Path>) -> Result<ConfigFile> {
    let Some(path) = path else { return Ok(ConfigFile::default()) };
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ConfigFile::default()),
        Err(source) => return Err(CommandFailure::unreadable(path, source)),
    };
    let text = decode_text(&bytes).map_err(|error| CommandFailure::Usage {
        message: format!("configuration `{}`, line {}: {error}", path.display(), error.line),
        hint: Some(SAVE_AS_UTF8.to_owned()),
    })?;
    toml::from_str(&text).map_err(|error| CommandFailure::Usage {
        message: format!(
            "invalid configuration `{}`, line {}: {}",
            path.display(),
            // Do not print the line itself: it may contain a token.
            line_of(&text, error.span().map_or(0, |at| at.start)),
            error.message()
        ),
        hint: None,
    })
}

/// Returns the line number of a byte, from 1.
fn line_of(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}

/// Writes the file atomically.
pub(crate) fn save(path: &Path, config: &ConfigFile) -> Result<()> {
    let text = toml::to_string(config).map_err(|error| {
        CommandFailure::local(format!("cannot serialize the configuration: {error}"))
    })?;
    replace(path, &text)
}

/// Replaces a file by a rename. Only its owner can read it, because it may contain a token.
pub(crate) fn replace(path: &Path, text: &str) -> Result<()> {
    let failed = |source| CommandFailure::unwritable(path, source);
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    let beside = path.with_extension(format!("{}.new", std::process::id()));
    let write = || {
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&beside)?.write_all(text.as_bytes())
    };
    write()
        .and_then(|()| std::fs::rename(&beside, path))
        .inspect_err(|_| drop(std::fs::remove_file(&beside)))
        .map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_error_shows_line_number_but_not_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.toml");
        let text = "[contexts.home]\nservers = []\nhunter2 = 5\n";
        std::fs::write(&path, text).unwrap();
        let message = load(Some(&path)).unwrap_err().to_string();
        assert!(message.contains("line 3") && !message.contains("= 5"), "{message}");
    }
}
