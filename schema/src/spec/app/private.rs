//! The content of the secret of an application: what viewers of its spec must not see.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The variables and files of an application. Its secret contains them as JSON.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrivateValues {
    /// The values for `${NAME}` in the spec.
    pub variables: BTreeMap<String, String>,
    /// Files by their relative path.
    pub files: BTreeMap<String, ProjectFile>,
    /// The empty directories in bound directories, by their relative path.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub directories: BTreeSet<String>,
    /// The directories among `files` that no service writes to. Their files in the grain follow those of the project.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub followed: Vec<String>,
}

/// A file that services read.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectFile {
    /// Its permission bits.
    pub mode: u32,
    /// Its content in standard Base64.
    pub base64: String,
}

impl PrivateValues {
    /// Returns whether a path is in one of the directories of `followed`.
    #[must_use]
    pub fn is_followed(&self, path: &str) -> bool {
        self.followed.iter().any(|it| Path::new(path).starts_with(it))
    }

    /// Replaces each `${NAME}` by its value and each `$$` by `$`. Any other `$` stays.
    ///
    /// # Errors
    /// Returns the name of a variable that does not exist.
    pub fn expand(&self, mut text: &str) -> Result<String, String> {
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            expanded.push_str(before);
            text = match after.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
                Some((name, rest)) => {
                    expanded.push_str(self.variables.get(name).ok_or_else(|| name.to_owned())?);
                    rest
                }
                None => {
                    expanded.push('$');
                    after.strip_prefix('$').unwrap_or(after)
                }
            };
        }
        Ok(expanded + text)
    }
}

/// Returns the form of a text that [`PrivateValues::expand`] turns into this text.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_replaced_once() {
        let variables = [("A".to_owned(), "${B}$$".to_owned())].into();
        let values = PrivateValues { variables, ..PrivateValues::default() };
        assert_eq!(values.expand("x${A}y $$ $1 $${A} $").unwrap(), "x${B}$$y $ $1 ${A} $");
        assert_eq!(values.expand("${B}"), Err("B".to_owned()));
        assert_eq!(values.expand(&escape("$${A}$")).unwrap(), "$${A}$");
    }
}
