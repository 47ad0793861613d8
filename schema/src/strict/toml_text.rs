//! Converts TOML to a tree. Numbers and dates become texts, so `100` and `"100"` mean the same.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::decode::read;
use super::tree::{SourceEntry, SourceTree, SourceValue, TextPosition};
use crate::problem::FieldError;

/// A parsed TOML text. It contains the position of each value.
#[derive(Debug)]
pub struct TomlText(SourceTree);

impl TomlText {
    /// Parses a text.
    ///
    /// # Errors
    /// Returns all syntax errors.
    pub fn parse(text: &str) -> Result<Self, Vec<FieldError>> {
        let (table, errors) = DeTable::parse_recoverable(text);
        let fault = |error: &toml::de::Error| FieldError {
            line: error.span().map(|span| position(text, span).line),
            ..FieldError::new("", format!("this is not TOML: {}", error.message().trim()))
        };
        let root = Spanned::new(0..0, DeValue::Table(table.into_inner()));
        match errors.is_empty() {
            true => Ok(Self(tree(text, &root))),
            false => Err(errors.iter().map(fault).collect()),
        }
    }

    /// Reads the text as a type. The value lacks the parts that have errors, and is `None` if its type needs them.
    #[must_use]
    pub fn read<T: DeserializeOwned>(&self) -> (Option<T>, Vec<FieldError>) {
        let decoded = read(&self.0, &[]);
        (decoded.value, decoded.faults)
    }

    /// Returns whether a JSON pointer leads to a value.
    #[must_use]
    pub fn has(&self, pointer: &str) -> bool {
        self.0.has(pointer)
    }

    /// Sets the position of an error to that of its pointer, or of the nearest enclosing section.
    pub fn locate(&self, error: &mut FieldError) {
        self.0.locate(error);
    }
}

fn position(text: &str, span: Range<usize>) -> TextPosition {
    let before = text.get(..span.start).unwrap_or(text);
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
    TextPosition { line: count(before.split('\n').count()), column: count(column) }
}

fn tree(text: &str, written: &Spanned<DeValue<'_>>) -> SourceTree {
    let value = match written.get_ref() {
        DeValue::String(value) => SourceValue::Text(value.to_string()),
        DeValue::Integer(value) => SourceValue::Text(value.to_string()),
        DeValue::Float(value) => SourceValue::Text(value.to_string()),
        DeValue::Datetime(value) => SourceValue::Text(value.to_string()),
        DeValue::Boolean(value) => SourceValue::Bool(value.to_string()),
        DeValue::Array(items) => SourceValue::List(items.iter().map(|it| tree(text, it)).collect()),
        DeValue::Table(table) => {
            let entries = table.iter().map(|(key, value)| SourceEntry {
                key: key.get_ref().to_string(),
                position: position(text, key.span()),
                value: tree(text, value),
            });
            SourceValue::Map(entries.collect())
        }
    };
    SourceTree { position: position(text, written.span()), value }
}
