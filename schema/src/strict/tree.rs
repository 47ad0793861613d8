//! A parsed text as a tree that contains the position of every value.
//!
//! Scalars keep their written form. A number is converted only when its type is known, so it loses no digits.

use crate::problem::FieldError;

/// Line and column, from 1. Columns count characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TextPosition {
    pub(crate) line: u32,
    pub(crate) column: u32,
}

impl TextPosition {
    /// Returns an error with this position.
    pub(crate) fn attach(self, fault: FieldError) -> FieldError {
        FieldError { line: Some(self.line), column: Some(self.column), ..fault }
    }

    /// Creates an error at this position. Its pointer is empty.
    pub(super) fn fault(self, detail: impl Into<String>) -> FieldError {
        self.attach(FieldError::new("", detail))
    }
}

/// A value, and the position where it begins.
#[derive(Debug, Clone)]
pub(crate) struct SourceTree {
    pub(crate) position: TextPosition,
    pub(crate) value: SourceValue,
}

/// A value as it was written.
#[derive(Debug, Clone)]
pub(crate) enum SourceValue {
    Null,
    /// The written form of `true` or `false`, in any case.
    Bool(String),
    /// The written form of the number.
    Number(String),
    Text(String),
    List(Vec<SourceTree>),
    /// In the order of the text. Each key occurs once.
    Map(Vec<SourceEntry>),
    /// A value with an error that was already reported. Readers treat it as missing.
    Dropped,
}

/// A key with its value.
#[derive(Debug, Clone)]
pub(crate) struct SourceEntry {
    pub(crate) key: String,
    pub(crate) position: TextPosition,
    pub(crate) value: SourceTree,
}

/// One step from a value to a value inside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PathSegment {
    Key(String),
    Index(usize),
}

/// Maximum length of a key in a pointer. All keys that exist are shorter.
const KEY_SHOWN: usize = 256;

/// Splits the pointer to a part of a list into the index of the item and the pointer inside this item.
pub(super) fn first_index(pointer: &str) -> (u32, &str) {
    let inside = pointer.strip_prefix('/').unwrap_or_default();
    let end = inside.find('/').unwrap_or(inside.len());
    let (index, rest) = inside.split_at(end);
    (index.parse().unwrap_or_default(), rest)
}

/// Returns the JSON pointer (RFC 6901) of a path.
pub(crate) fn pointer<'a>(steps: impl IntoIterator<Item = &'a PathSegment>) -> String {
    let mut text = String::new();
    for step in steps {
        text.push('/');
        match step {
            PathSegment::Key(key) => {
                let end = key.floor_char_boundary(KEY_SHOWN);
                let key = key.get(..end).unwrap_or_default();
                text.push_str(&key.replace('~', "~0").replace('/', "~1"));
            }
            PathSegment::Index(index) => text.push_str(&index.to_string()),
        }
    }
    text
}

impl SourceTree {
    /// Returns the total length of all texts in the tree.
    pub(crate) fn text_bytes(&self) -> usize {
        match &self.value {
            SourceValue::Null | SourceValue::Bool(_) | SourceValue::Dropped => 0,
            SourceValue::Number(text) | SourceValue::Text(text) => text.len(),
            SourceValue::List(items) => items.iter().map(Self::text_bytes).sum(),
            SourceValue::Map(entries) => {
                entries.iter().map(|entry| entry.key.len() + entry.value.text_bytes()).sum()
            }
        }
    }

    /// Returns the entry of a key, if this is a map that contains it.
    pub(crate) fn entry(&self, key: &str) -> Option<&SourceEntry> {
        let SourceValue::Map(entries) = &self.value else { return None };
        entries.iter().find(|entry| entry.key == key)
    }

    /// Returns the value of one part of a JSON pointer, with the position for error messages: that of the key if the
    /// value is a map, a list or null, otherwise that of the value.
    fn child(&self, part: &str) -> Option<(&SourceTree, TextPosition)> {
        let step = part.replace("~1", "/").replace("~0", "~");
        match &self.value {
            SourceValue::Map(_) => self.entry(&step).map(|entry| match entry.value.value {
                SourceValue::List(_)
                | SourceValue::Map(_)
                | SourceValue::Null
                | SourceValue::Dropped => (&entry.value, entry.position),
                SourceValue::Bool(_) | SourceValue::Number(_) | SourceValue::Text(_) => {
                    (&entry.value, entry.value.position)
                }
            }),
            SourceValue::List(items) => {
                items.get(step.parse::<usize>().ok()?).map(|item| (item, item.position))
            }
            SourceValue::Null
            | SourceValue::Bool(_)
            | SourceValue::Number(_)
            | SourceValue::Text(_)
            | SourceValue::Dropped => None,
        }
    }

    /// Returns whether a JSON pointer leads to a value.
    pub(crate) fn has(&self, pointer: &str) -> bool {
        let mut parts = pointer.split('/').skip(1);
        parts.try_fold(self, |tree, part| tree.child(part).map(|(child, _)| child)).is_some()
    }

    /// Sets the position of an error to that of its pointer, or of the nearest enclosing value that exists. If the
    /// error quotes the value, it then has the form of the text.
    pub(crate) fn locate(&self, error: &mut FieldError) {
        let (mut tree, mut position) = (self, self.position);
        let is_exact = error.pointer.split('/').skip(1).all(|part| {
            tree.child(part).map(|(child, at)| (tree, position) = (child, at)).is_some()
        });
        if is_exact {
            super::spelling::restore(&mut error.detail, &tree.value);
        }
        (error.line, error.column) = (Some(position.line), Some(position.column));
    }

    /// Excludes a value from further reading. Returns false if it does not exist.
    pub(crate) fn exclude(&mut self, path: &[PathSegment]) -> bool {
        let Some((step, rest)) = path.split_first() else {
            let has_value = !matches!(self.value, SourceValue::Dropped);
            self.value = SourceValue::Dropped;
            return has_value;
        };
        match (&mut self.value, step) {
            (SourceValue::Map(entries), PathSegment::Key(key)) => {
                let entry = entries.iter_mut().find(|entry| entry.key == *key);
                entry.is_some_and(|entry| entry.value.exclude(rest))
            }
            (SourceValue::List(items), PathSegment::Index(index)) => {
                items.get_mut(*index).is_some_and(|item| item.exclude(rest))
            }
            (_, PathSegment::Key(_) | PathSegment::Index(_)) => false,
        }
    }
}
