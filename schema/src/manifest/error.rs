//! Errors in manifests, in the format that people and editors read: `file:line:column: sentence`.

use std::fmt;

use crate::problem::FieldError;

/// One error in a text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ManifestError {
    /// Name of the text: a path, or `-`.
    pub file: String,
    /// Number of the document in the text, from 1.
    pub document: u32,
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
    /// JSON pointer to the error within the document.
    pub pointer: String,
    /// Description of the error in one sentence.
    pub detail: String,
    /// Suggested correction.
    pub hint: Option<String>,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: {}", self.file, self.line, self.column, self.detail)?;
        if !self.pointer.is_empty() {
            write!(f, " (at {})", self.pointer)?;
        }
        self.hint.iter().try_for_each(|hint| write!(f, "\n  hint: {hint}"))
    }
}

/// All errors in a text, in the order of the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ManifestErrors {
    file: String,
    /// The errors; at least one.
    pub errors: Vec<ManifestError>,
}

impl fmt::Display for ManifestErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let errors: Vec<String> = self.errors.iter().map(ToString::to_string).collect();
        f.write_str(&errors.join("\n"))
    }
}

impl ManifestErrors {
    pub(super) fn new(file: &str) -> Self {
        Self { file: file.to_owned(), errors: Vec::new() }
    }

    pub(super) fn add(&mut self, document: u32, fault: FieldError) {
        let FieldError { pointer, line, column, detail, hint } = fault;
        let (line, column) = (line.unwrap_or(1), column.unwrap_or(1));
        let file = self.file.clone();
        self.errors.push(ManifestError { file, document, line, column, pointer, detail, hint });
    }

    /// Returns the value if there are no errors.
    pub(super) fn or<T>(mut self, value: T) -> Result<T, Self> {
        self.errors.sort_by_key(|error| (error.line, error.column));
        if self.errors.is_empty() { Ok(value) } else { Err(self) }
    }

    /// Returns the errors as the body of a problem contains them.
    #[must_use]
    pub fn field_errors(&self) -> Vec<FieldError> {
        let field_error = |error: &ManifestError| FieldError {
            pointer: error.pointer.clone(),
            line: Some(error.line),
            column: Some(error.column),
            detail: error.detail.clone(),
            hint: error.hint.clone(),
        };
        self.errors.iter().map(field_error).collect()
    }
}
