//! Errors about values that do not match their type, in terms of the text that the user has written, never of Rust.

use std::fmt;

use serde::de::{self, Unexpected};

use super::key_names::{KeyName, manifest_key, nearest_key};
use super::suggest::{list, nearest, yaml_list};
use super::tree::{PathSegment, SourceValue, TextPosition, pointer};
use crate::problem::FieldError;

/// Length up to which a text of the user is repeated in a hint, in bytes.
const HINT_TEXT_MAX: usize = 1_000;

/// A value that does not match its type. Outside this module it is a [`FieldError`].
#[derive(Debug)]
pub(crate) struct TypeMismatch {
    /// Path from the value to the root.
    pub(super) steps: Vec<PathSegment>,
    position: Option<TextPosition>,
    pub(super) what: MismatchKind,
}

/// Kind of the mismatch.
#[derive(Debug)]
pub(crate) enum MismatchKind {
    UnknownKey {
        key: String,
        /// The stored names of the allowed keys.
        allowed: &'static [&'static str],
        /// Name of the type that has these keys.
        owner: &'static str,
    },
    /// Both names of the key are used.
    BothNames(&'static KeyName),
    UnknownWord {
        word: String,
        allowed: &'static [&'static str],
    },
    MissingKey(&'static str),
    Type {
        found: String,
        /// The value, if it is a text of ordinary length.
        text: Option<String>,
        number: bool,
        expected: String,
    },
    Message(String),
}

impl TypeMismatch {
    pub(super) fn at(what: MismatchKind) -> Self {
        Self { steps: Vec::new(), position: None, what }
    }

    /// Sets the position, unless an inner value has set it already.
    pub(super) fn with_position(mut self, position: TextPosition) -> Self {
        self.position.get_or_insert(position);
        self
    }

    /// Sets the type in which a key is unknown.
    pub(super) fn in_type(mut self, name: &'static str) -> Self {
        if let MismatchKind::UnknownKey { owner, .. } = &mut self.what {
            *owner = name;
        }
        self
    }

    /// Makes an error about a number or a boolean show the written form, because serde only has the converted value.
    pub(super) fn with_spelling(mut self, value: &SourceValue) -> Self {
        match (&mut self.what, value) {
            (MismatchKind::Type { found, .. }, SourceValue::Number(written)) => {
                *found = format!("the number {}", truncate(written));
            }
            (MismatchKind::Type { found, .. }, SourceValue::Bool(written)) => {
                *found = format!("`{written}`");
            }
            (MismatchKind::Message(text), SourceValue::Number(_)) => {
                super::spelling::restore(text, value);
            }
            (_, _) => {}
        }
        self
    }

    pub(super) fn in_value(mut self, step: PathSegment) -> Self {
        self.steps.push(step);
        self
    }

    pub(super) fn into_fault(
        self,
        prefix: &[PathSegment],
        path: &[PathSegment],
        root: TextPosition,
    ) -> FieldError {
        let (detail, hint) = self.what.detail_and_hint();
        let fault = FieldError::new(pointer(prefix.iter().chain(path)), detail);
        self.position.unwrap_or(root).attach(FieldError { hint, ..fault })
    }
}

impl MismatchKind {
    /// Returns the existing key that a misspelt one probably means.
    pub(super) fn suggested_key(&self) -> Option<&'static str> {
        let Self::UnknownKey { key, allowed, owner } = self else { return None };
        nearest_key(owner, key, allowed)
    }

    fn detail_and_hint(self) -> (String, Option<String>) {
        match self {
            Self::UnknownKey { key, allowed, owner } => {
                let near = nearest_key(owner, &key, allowed);
                let names = allowed.iter().map(|stored| manifest_key(owner, stored));
                (format!("there is no key `{key}` here"), Some(suggestion(near, names, "keys")))
            }
            Self::UnknownWord { word, allowed } => {
                let words = allowed.iter().copied();
                let near = nearest(&word, words.clone());
                (format!("`{word}` is not allowed here"), Some(suggestion(near, words, "values")))
            }
            Self::BothNames(KeyName { stored, manifest, .. }) => {
                let detail = format!("`{manifest}` and `{stored}` are two names of the same key");
                (detail, Some(format!("keep `{manifest}` and remove `{stored}`")))
            }
            Self::MissingKey(key) => (format!("the key `{key}` is missing here"), None),
            Self::Type { found, text, number, expected } => {
                let expected = user_type_name(&expected);
                let hint = type_hint(text.as_deref(), number, expected);
                (format!("expected {expected}, found {found}"), hint)
            }
            Self::Message(text) => (text, None),
        }
    }
}

/// Returns advice for a value of the wrong type.
fn type_hint(text: Option<&str>, number: bool, expected: &str) -> Option<String> {
    if number && expected == "a text" {
        return Some("put it in quotes".to_owned());
    }
    let text = text?;
    if expected.starts_with("a whole number") && text.parse::<i64>().is_ok() {
        return Some("remove the quotes".to_owned());
    }
    if expected == "a list" && !text.trim().is_empty() {
        return Some(format!("write it as a list: {}", yaml_list(text)));
    }
    let colon = expected == "a block of keys and values" && text.contains(':');
    colon.then(|| "a space must follow the colon after a key".to_owned())
}

/// Returns advice for a word that is not allowed. `near` is the most similar allowed word.
pub(crate) fn suggestion(
    near: Option<&str>,
    allowed: impl ExactSizeIterator<Item = &'static str>,
    kind: &str,
) -> String {
    match near {
        Some(near) => format!("did you mean `{near}`?"),
        None if allowed.len() == 0 => format!("no {kind} are allowed here"),
        None => format!("allowed {kind}: {}", list(allowed)),
    }
}

/// Converts serde's name of a type to words for users.
fn user_type_name(expected: &str) -> &str {
    match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" | "u64" | "usize" => "a whole number",
        "i8" | "i16" | "i32" | "i64" => "a whole number, which may be negative",
        "f32" | "f64" => "a number",
        "a boolean" => "`true` or `false`",
        "a string" | "str" | "a borrowed string" | "path string" => "a text",
        "a sequence" => "a list",
        "a map" => "a block of keys and values",
        other if other.starts_with("struct ") => "a block of keys and values",
        other => other,
    }
}

impl fmt::Display for TypeMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.what, pointer(self.steps.iter().rev()))
    }
}

impl std::error::Error for TypeMismatch {}

impl de::Error for TypeMismatch {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self::at(MismatchKind::Message(text.to_string()))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        let number = matches!(
            found,
            Unexpected::Unsigned(_)
                | Unexpected::Signed(_)
                | Unexpected::Float(_)
                | Unexpected::Bool(_)
        );
        let text = match found {
            Unexpected::Str(text) if text.len() <= HINT_TEXT_MAX => Some(text.to_owned()),
            _ => None,
        };
        Self::at(MismatchKind::Type {
            found: describe(found),
            text,
            number,
            expected: expected.to_string(),
        })
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(word: &str, allowed: &'static [&'static str]) -> Self {
        Self::at(MismatchKind::UnknownWord { word: truncate(word), allowed })
    }

    fn unknown_field(key: &str, allowed: &'static [&'static str]) -> Self {
        Self::at(MismatchKind::UnknownKey { key: truncate(key), allowed, owner: "" })
    }

    fn missing_field(key: &'static str) -> Self {
        Self::at(MismatchKind::MissingKey(key))
    }
}

/// Shortens a text from the user, so that it can be part of an error message. Marks the end of a shortened one.
pub(crate) fn truncate(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

/// Describes the value that was found, in words for users.
fn describe(found: Unexpected<'_>) -> String {
    match found {
        Unexpected::Bool(value) => format!("`{value}`"),
        Unexpected::Unsigned(value) => format!("the number {value}"),
        Unexpected::Signed(value) => format!("the number {value}"),
        Unexpected::Float(value) => format!("the number {value}"),
        Unexpected::Str(text) => format!("{:?}", truncate(text)),
        Unexpected::Unit | Unexpected::Option => "nothing (null)".to_owned(),
        Unexpected::Seq => "a list".to_owned(),
        Unexpected::Map => "a block of keys and values".to_owned(),
        other => other.to_string(),
    }
}
