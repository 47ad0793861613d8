//! The errors of a configuration, as operators read them. Each one contains the line and a hint.

use std::path::PathBuf;
use std::{fmt, io};

use scrap_schema::problem::FieldError;
use scrap_schema::strict::{InvalidEncoding, SAVE_AS_UTF8, TomlText};
use thiserror::Error;

/// One error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigFault {
    /// The line in the file, from 1. `None`: the error concerns a missing key.
    pub line: Option<usize>,
    /// The key with its section, such as `listen.api`. Empty for errors of the whole file.
    pub key: String,
    /// The problem, in one sentence.
    pub message: String,
    /// How to correct it.
    pub hint: Option<String>,
}

impl fmt::Display for ConfigFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        if !self.key.is_empty() {
            write!(f, "`{}`: ", self.key)?;
        }
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n    hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<FieldError> for ConfigFault {
    fn from(FieldError { pointer, line, detail, hint, .. }: FieldError) -> Self {
        let parts: Vec<&str> = pointer.split('/').skip(1).collect();
        let key = parts.join(".").replace("~1", "/").replace("~0", "~");
        Self { line: line.and_then(|line| line.try_into().ok()), key, message: detail, hint }
    }
}

/// Collects the errors of a text. Keys are JSON pointers, such as `/listen/api`.
pub(super) struct Faults<'a> {
    pub(super) text: &'a TomlText,
    pub(super) found: Vec<FieldError>,
}

impl Faults<'_> {
    /// Records an error. The hint can be empty.
    pub(super) fn add(&mut self, key: &str, message: impl Into<String>, hint: &str) {
        let hint = (!hint.is_empty()).then(|| hint.to_owned());
        let mut error = FieldError { hint, ..FieldError::new(key, message) };
        self.text.locate(&mut error);
        self.found.push(error);
    }

    /// Returns the value of a required key. Records an error if the text does not have the key.
    pub(super) fn require<T>(&mut self, key: &str, value: Option<T>, hint: &str) -> Option<T> {
        if value.is_none() && !self.text.has(key) {
            self.found.push(FieldError::new(key, "it is missing").with_hint(hint));
        }
        value
    }

    /// Records an error if a path is not absolute.
    pub(super) fn require_absolute(&mut self, key: &str, path: Option<&PathBuf>) {
        if let Some(path) = path.filter(|path| !path.is_absolute()) {
            let message = format!("`{}` is not an absolute path", path.display());
            self.add(key, message, "begin the path with `/`");
        }
    }
}

/// Returns the pointer to a key that the operator has chosen.
pub(super) fn key_in(section: &str, key: &str) -> String {
    format!("/{section}/{}", key.replace('~', "~0").replace('/', "~1"))
}

/// All errors of a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct BadConfig {
    /// The file.
    pub path: PathBuf,
    /// The errors, in the order of the file.
    pub faults: Vec<ConfigFault>,
}

impl fmt::Display for BadConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = match self.faults.len() {
            1 => "1 problem".to_owned(),
            several => format!("{several} problems"),
        };
        write!(f, "{count} in the configuration `{}`", self.path.display())?;
        for fault in &self.faults {
            write!(f, "\n  {fault}")?;
        }
        Ok(())
    }
}

/// Returns the error for a file that cannot be read.
pub(super) fn unreadable_file(error: &io::Error) -> ConfigFault {
    let hint = match error.kind() {
        io::ErrorKind::NotFound => &format!(
            "`scrapd init` and `scrapd join` create `{}`; for another file, pass its path",
            scrap_host::os::sys::paths::CONFIG
        ),
        _ => "the user that runs `scrapd` must be able to read it",
    };
    let message = format!("the file cannot be read: {error}");
    ConfigFault { line: None, key: String::new(), message, hint: Some(hint.to_owned()) }
}

/// Returns the error for a file that is not UTF-8 or UTF-16.
pub(super) fn wrong_encoding(error: &InvalidEncoding) -> ConfigFault {
    let (message, hint) = (error.to_string(), Some(SAVE_AS_UTF8.to_owned()));
    let line = usize::try_from(error.line).ok();
    ConfigFault { line, key: String::new(), message, hint }
}
