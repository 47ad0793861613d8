//! Strict parser for texts of users and clients. Converts YAML, JSON and TOML to typed values, or returns errors with
//! their line and their JSON pointer.
//!
//! The parser reports as many errors as possible at once. Types implement [`Validate`] to check the meaning of their
//! values.
//!
//! **Invariant:** nothing is guessed and nothing is ignored. Unknown keys, duplicate keys and wrong types are errors.
//!
//! **Never:** read a file. The caller provides the text.

mod decode;
mod encoding;
mod json;
mod key_names;
mod spelling;
mod suggest;
mod toml_text;
mod tree;
mod type_errors;
mod validate;
mod yaml;

use serde::de::DeserializeOwned;

use self::yaml::SyntaxError;
use crate::problem::{Code, FieldError};

pub(crate) use decode::{Decoded, read};
pub use encoding::{InvalidEncoding, SAVE_AS_UTF8, decode_text};
pub(crate) use key_names::manifest_key;
pub use key_names::{KEY_NAMES, KeyName, adopt_key_names, manifest_pointer};
pub use suggest::{list, nearest};
pub use toml_text::TomlText;
pub(crate) use tree::{PathSegment, SourceTree, SourceValue, pointer};
pub(crate) use type_errors::{suggestion, truncate};
pub use validate::{Faults, Validate};
pub(crate) use yaml::DocumentStream;

/// Maximum number of errors that one call reports. A longer list helps no user, and a small text must not cause a large
/// response.
pub(crate) const FAULTS_MAX: usize = 40;

/// Parses all documents of a text: one JSON object, or any number of YAML documents. JSON has its own parser, because
/// the YAML parser rejects a few characters that JSON allows.
pub(crate) fn documents(text: &str) -> DocumentStream {
    let is_object = text.len() <= yaml::BYTES_MAX && text.trim_start().starts_with('{');
    match is_object.then(|| json::parse(text.as_bytes())) {
        Some(Ok(json::ParsedBody { tree, duplicates })) => {
            let flaws =
                duplicates.into_iter().map(|fault| SyntaxError { document: 1, fault }).collect();
            DocumentStream { documents: vec![(1, tree)], flaws }
        }
        Some(Err(_)) | None => yaml::stream(text),
    }
}

/// Parses a JSON array. Returns each element as a document. Parses any other text as YAML.
pub(crate) fn elements(text: &str) -> DocumentStream {
    let is_array = text.len() <= yaml::BYTES_MAX && text.trim_start().starts_with('[');
    match is_array.then(|| json::parse(text.as_bytes())) {
        Some(Ok(json::ParsedBody {
            tree: SourceTree { value: SourceValue::List(items), .. },
            duplicates,
        })) => {
            let flaws = duplicates.into_iter().map(|fault| {
                let (element, rest) = tree::first_index(&fault.pointer);
                let document = element.saturating_add(1);
                SyntaxError { document, fault: FieldError { pointer: rest.to_owned(), ..fault } }
            });
            DocumentStream { flaws: flaws.collect(), documents: (1..).zip(items).collect() }
        }
        Some(_) | None => yaml::stream(text),
    }
}

/// Error for a rejected JSON text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", summary(errors))]
pub struct InvalidBody {
    /// `bad-json` if the text is not JSON, `unknown-field` if all errors are unknown keys, otherwise `bad-request`.
    pub code: Code,
    /// The errors, in the order of the text.
    pub errors: Vec<FieldError>,
}

fn summary(errors: &[FieldError]) -> String {
    match errors {
        [] => "the body is invalid".to_owned(),
        [only] => only.detail.clone(),
        [first, rest @ ..] => format!("{} (and {} more)", first.detail, rest.len()),
    }
}

/// Parses a JSON body strictly. Unknown and duplicate keys are errors, each with line, column and advice.
///
/// # Errors
/// Returns all errors that can be found at once.
pub fn strict_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, InvalidBody> {
    let syntax_error = |fault| InvalidBody { code: Code::BadJson, errors: vec![fault] };
    let json::ParsedBody { tree, duplicates } = json::parse(bytes).map_err(syntax_error)?;
    let Decoded { value, faults, unknown_only } = read::<T>(&tree, &[]);
    let only_unknown_keys = duplicates.is_empty() && unknown_only;
    let code = if only_unknown_keys { Code::UnknownField } else { Code::BadRequest };
    let mut errors = [duplicates, faults].concat();
    sort_by_position(&mut errors);
    match value {
        Some(value) if errors.is_empty() => Ok(value),
        Some(_) | None => Err(InvalidBody { code, errors }),
    }
}

/// Sorts errors in the order of the text.
fn sort_by_position(errors: &mut [FieldError]) {
    errors.sort_by_key(|error| (error.line, error.column));
}

#[cfg(test)]
mod tests;
