//! Parses a JSON body into a tree. `serde_json` checks the syntax. This module adds the position of every value, and
//! finds duplicate keys.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;

use super::FAULTS_MAX;
use super::tree::{PathSegment, SourceEntry, SourceTree, SourceValue, TextPosition, pointer};
use super::type_errors::truncate;
use crate::problem::FieldError;

/// Maximum depth of nested values.
const DEPTH_MAX: u32 = 32;

/// Maximum number of values in one text.
const VALUES_MAX: usize = 200_000;

/// A body that is valid JSON.
#[derive(Debug)]
pub(super) struct ParsedBody {
    pub(super) tree: SourceTree,
    /// Keys that occur more than once in their object.
    pub(super) duplicates: Vec<FieldError>,
}

/// Parses a body.
pub(super) fn parse(bytes: &[u8]) -> Result<ParsedBody, FieldError> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let valid_part = bytes.get(..error.valid_up_to()).unwrap_or_default();
        let mut scanner = Scanner::new(std::str::from_utf8(valid_part).unwrap_or_default());
        scanner.advance(valid_part.len());
        scanner.fault("the body is not UTF-8")
    })?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| {
        let message = error.to_string();
        let what = message.split(" at line ").next().unwrap_or_default();
        let what = if error.is_eof() { "it ends too early" } else { what };
        let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX).max(1);
        let position = TextPosition { line: number(error.line()), column: number(error.column()) };
        position.fault(format!("this is not JSON: {what}"))
    })?;
    let mut scanner = Scanner::new(text);
    let tree = scanner.value(DEPTH_MAX)?;
    Ok(ParsedBody { tree, duplicates: scanner.duplicates })
}

/// Scans a text that is known to be JSON.
struct Scanner<'t> {
    rest: &'t str,
    position: TextPosition,
    path: Vec<PathSegment>,
    values: usize,
    duplicates: Vec<FieldError>,
}

impl<'t> Scanner<'t> {
    fn new(text: &'t str) -> Self {
        let position = TextPosition { line: 1, column: 1 };
        Self { rest: text, position, path: Vec::new(), values: 0, duplicates: Vec::new() }
    }

    fn fault(&self, detail: impl Into<String>) -> FieldError {
        self.position.attach(FieldError::new(pointer(&self.path), detail))
    }

    /// Consumes this number of bytes, which must end between two characters.
    fn advance(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        for character in taken.chars() {
            if character == '\n' {
                self.position =
                    TextPosition { line: self.position.line.saturating_add(1), column: 1 };
            } else {
                self.position.column = self.position.column.saturating_add(1);
            }
        }
        self.rest = rest;
        taken
    }

    /// Skips white space and returns the next character without consuming it.
    fn peek(&mut self) -> Option<char> {
        let blank = self.rest.len() - self.rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
        self.advance(blank);
        self.rest.chars().next()
    }

    /// Consumes a character if it is the next one. Returns whether it was.
    fn take(&mut self, sign: char) -> bool {
        let next = self.peek() == Some(sign);
        if next {
            self.advance(sign.len_utf8());
        }
        next
    }

    fn value(&mut self, depth: u32) -> Result<SourceTree, FieldError> {
        let next = self.peek();
        let position = self.position;
        let Some(depth) = depth.checked_sub(1) else {
            return Err(self.fault(format!("more than {DEPTH_MAX} levels are nested here")));
        };
        self.values = self.values.saturating_add(1);
        if self.values > VALUES_MAX {
            return Err(self.fault(format!("the text contains more than {VALUES_MAX} values")));
        }
        let value = match next {
            Some('{') => self.object(depth)?,
            Some('[') => self.array(depth)?,
            Some('"') => SourceValue::Text(self.string()?),
            Some(_) | None => {
                let end = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '+' | '.'));
                let word = self.advance(self.rest.find(end).unwrap_or(self.rest.len()));
                match word {
                    "null" => SourceValue::Null,
                    "true" | "false" => SourceValue::Bool(word.to_owned()),
                    number => SourceValue::Number(number.to_owned()),
                }
            }
        };
        Ok(SourceTree { position, value })
    }

    fn string(&mut self) -> Result<String, FieldError> {
        let mut escaped = true;
        let end = self.rest.bytes().position(|byte| {
            // The opening quote is skipped as if it were escaped.
            let closing = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            closing
        });
        let began = self.position;
        let raw = self.advance(end.map_or(self.rest.len(), |end| end + 1));
        serde_json::from_str(raw).map_err(|_| {
            self.position = began;
            self.fault("this text contains an invalid escape sequence")
        })
    }

    fn array(&mut self, depth: u32) -> Result<SourceValue, FieldError> {
        self.take('[');
        let mut items = Vec::new();
        while !self.take(']') {
            self.path.push(PathSegment::Index(items.len()));
            items.push(self.value(depth)?);
            self.path.pop();
            self.take(',');
        }
        Ok(SourceValue::List(items))
    }

    fn object(&mut self, depth: u32) -> Result<SourceValue, FieldError> {
        self.take('{');
        let (mut entries, mut seen) = (Vec::new(), BTreeMap::new());
        while !self.take('}') {
            self.peek();
            let position = self.position;
            let key = self.string()?;
            self.take(':');
            self.path.push(PathSegment::Key(key.clone()));
            let value = self.value(depth)?;
            match seen.get(&key) {
                None => {
                    seen.insert(key.clone(), position.line);
                    entries.push(SourceEntry { key, position, value });
                }
                Some(first) if self.duplicates.len() < FAULTS_MAX => {
                    let key = truncate(&key);
                    let detail = format!("the key `{key}` occurs twice, first in line {first}");
                    let fault = self.fault(detail).with_hint("keep one of the two");
                    self.duplicates.push(position.attach(fault));
                }
                Some(_) => (),
            }
            self.path.pop();
            self.take(',');
        }
        Ok(SourceValue::Map(entries))
    }
}
