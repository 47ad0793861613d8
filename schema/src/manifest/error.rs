//! Errors in manifests, in the format that people and editors read: `file:line:column: sentence`.

use std::fmt;

use crate::problem::FieldError;

/// All errors in a text, in the order of the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ManifestErrors {
    /// Name of the text: a path, or `-`.
    file: String,
    /// The errors, each with its line and its column; at least one.
    pub errors: Vec<FieldError>,
}

impl fmt::Display for ManifestErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            let (line, column) = (error.line.unwrap_or(1), error.column.unwrap_or(1));
            write!(f, "{separator}{}:{line}:{column}: {}", self.file, error.detail)?;
            if !error.pointer.is_empty() {
                write!(f, " (at {})", error.pointer)?;
            }
            error.hint.iter().try_for_each(|hint| write!(f, "\n  hint: {hint}"))?;
        }
        Ok(())
    }
}

impl ManifestErrors {
    pub(super) fn new(file: &str, mut errors: Vec<FieldError>) -> Self {
        errors.sort_by_key(|error| (error.line, error.column));
        Self { file: file.to_owned(), errors }
    }

    /// Returns the errors as the body of a problem contains them.
    #[must_use]
    pub fn field_errors(&self) -> Vec<FieldError> {
        self.errors.clone()
    }
}
