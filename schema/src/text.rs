//! Types that are written as one text: their error, and macros that implement serde and the schema.
//!
//! **Invariant:** texts are checked when they are parsed, so every deserialized value is valid.

/// Error for a text that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {what}: {reason}")]
pub struct InvalidText {
    /// The rejected text, possibly shortened.
    pub text: String,
    /// The expected kind of value with its article: "a size".
    pub what: &'static str,
    /// Why the text was rejected, and what to write instead.
    pub reason: String,
}

impl InvalidText {
    pub(crate) fn new(text: String, what: &'static str, reason: impl Into<String>) -> Self {
        Self { text, what, reason: reason.into() }
    }
}

/// Returns a text as one word of a shell, for the commands in hints. A plain word stays as it is.
#[must_use]
pub fn shell_word(text: impl std::fmt::Display) -> String {
    let word = text.to_string();
    let is_plain = |it: char| it.is_alphanumeric() || "/._-+:,=@%".contains(it);
    // zsh expands a leading `=`.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Implements serde with `Display` and `FromStr`.
macro_rules! serde_as_text {
    ($name:ident) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use serde_as_text;

/// Implements `Display` for enums of words with their serialized form.
macro_rules! display_as_serialized {
    ($($name:ident),+) => {$(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, f)
            }
        }
    )+};
}
pub(crate) use display_as_serialized;

/// Implements serde with `Display` and `FromStr`, and a schema that is a text with a description and an example.
macro_rules! as_text {
    ($name:ident $(as $schema:literal)?, $meaning:literal, $example:literal) => {
        $crate::text::serde_as_text!($name);
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::schema::Type::String)
                    .description(Some($meaning))
                    .examples([$example])
                    .into()
            }
        }
        impl utoipa::ToSchema for $name {
            $(fn name() -> std::borrow::Cow<'static, str> { $schema.into() })?
        }
    };
}
pub(crate) use as_text;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_word_quotes_all_but_plain_words() {
        for (text, expected) in [
            ("web@1:/srv/ä.txt", "web@1:/srv/ä.txt"),
            ("a;echo b", "'a;echo b'"),
            ("$(a)`b`*", "'$(a)`b`*'"),
            ("it's", r"'it'\''s'"),
            ("~a", "'~a'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(text), expected);
        }
    }
}
