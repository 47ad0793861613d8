//! Converts trees to typed values with a serde deserializer that records the position of every error.
//!
//! After an error the reader removes the faulty value from the tree and reads everything again, until it finds no new
//! error. So one call reports all misspelt keys and wrong types of a text, not only the first.

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Unexpected,
    Visitor,
};

use super::key_names::{KeyName, stored_key};
use super::suggest::list;
use super::tree::{PathSegment, SourceEntry, SourceTree, SourceValue};
use super::type_errors::{MismatchKind, TypeMismatch, truncate};
use super::{FAULTS_MAX, sort_by_position};
use crate::problem::FieldError;

/// Result of reading a tree as a type.
#[derive(Debug)]
pub(crate) struct Decoded<T> {
    /// The value. If there are errors, it lacks the faulty parts, or is `None` if the type needs them.
    pub(crate) value: Option<T>,
    /// The errors, in the order of the text.
    pub(crate) faults: Vec<FieldError>,
    /// Whether all errors are keys that do not exist.
    pub(crate) unknown_only: bool,
}

/// Reads a tree as a type. `prefix` is the path of the tree in its document.
pub(crate) fn read<T: DeserializeOwned>(tree: &SourceTree, prefix: &[PathSegment]) -> Decoded<T> {
    let mut value = None;
    let (faults, unknown_only) = find_errors(tree, prefix, &mut |left| {
        value = Some(T::deserialize(left)?);
        Ok(())
    });
    Decoded { value, faults, unknown_only }
}

/// Calls `decode` with less and less of a tree until it finds no new error. Returns the errors, and whether all are
/// keys that do not exist.
///
/// This function is not generic, because the compiler would translate it again for each type.
fn find_errors(
    tree: &SourceTree,
    prefix: &[PathSegment],
    decode: &mut dyn FnMut(&SourceTree) -> Result<(), TypeMismatch>,
) -> (Vec<FieldError>, bool) {
    let mut left = tree.clone();
    // Keys that are missing because of an error that was already reported.
    let mut explained: Vec<Vec<PathSegment>> = Vec::new();
    let mut faults = Vec::new();
    let mut unknown_only = true;
    while faults.len() < FAULTS_MAX {
        let Err(mismatch) = decode(&left) else { break };
        let mut path = mismatch.steps.clone();
        path.reverse();
        let is_explained = |key: &str| {
            explained.contains(&[path.as_slice(), &[PathSegment::Key(key.to_owned())]].concat())
        };
        let follows = matches!(&mismatch.what, MismatchKind::MissingKey(key) if is_explained(key));
        if !follows {
            unknown_only &= matches!(mismatch.what, MismatchKind::UnknownKey { .. });
            if let (Some(meant), Some((_, parent))) =
                (mismatch.what.suggested_key(), path.split_last())
            {
                explained.push([parent, &[PathSegment::Key(meant.to_owned())]].concat());
            }
            faults.push(mismatch.into_fault(prefix, &path, tree.position));
        }
        if !left.exclude(&path) || path.is_empty() {
            break;
        }
        explained.push(path);
    }
    sort_by_position(&mut faults);
    (faults, unknown_only)
}

impl SourceTree {
    /// Sets the position of an error to the beginning of its value. For null and for missing keys it stays unset,
    /// because the position of the enclosing key is more helpful.
    fn with_position(&self, mismatch: TypeMismatch) -> TypeMismatch {
        match (&self.value, &mismatch.what) {
            (SourceValue::Null, _) | (_, MismatchKind::MissingKey(_)) => mismatch,
            (_, _) => mismatch.with_position(self.position),
        }
    }
}

impl<'de> de::Deserializer<'de> for &'de SourceTree {
    type Error = TypeMismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeMismatch> {
        let result = match &self.value {
            SourceValue::Null | SourceValue::Dropped => visitor.visit_unit(),
            SourceValue::Bool(value) => visitor.visit_bool(is_true(value)),
            SourceValue::Number(text) => number(text, visitor),
            SourceValue::Text(text) => visitor.visit_borrowed_str(text),
            SourceValue::List(items) => visitor.visit_seq(Items { items, next: 0 }),
            SourceValue::Map(entries) => visitor.visit_map(MapReader::new("", remaining(entries))),
        };
        result.map_err(|mismatch| self.with_position(mismatch.with_spelling(&self.value)))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeMismatch> {
        match &self.value {
            SourceValue::Null | SourceValue::Dropped => visitor.visit_none(),
            SourceValue::Bool(_)
            | SourceValue::Number(_)
            | SourceValue::Text(_)
            | SourceValue::List(_)
            | SourceValue::Map(_) => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TypeMismatch> {
        visitor.visit_newtype_struct(self)
    }

    /// Rejects lists, because the order of the fields is not part of the format. Accepts both names of a key, but not
    /// together.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TypeMismatch> {
        match &self.value {
            SourceValue::List(_) => {
                let words = "a block of keys and values";
                let mismatch: TypeMismatch =
                    de::Error::invalid_type(describe_unexpected(&self.value), &words);
                Err(self.with_position(mismatch))
            }
            SourceValue::Map(entries) => {
                let result = match both_names(name, entries) {
                    Some(mismatch) => Err(mismatch),
                    None => visitor.visit_map(MapReader::new(name, remaining(entries))),
                };
                result.map_err(|mismatch| self.with_position(mismatch))
            }
            SourceValue::Null
            | SourceValue::Bool(_)
            | SourceValue::Number(_)
            | SourceValue::Text(_)
            | SourceValue::Dropped => self.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TypeMismatch> {
        let result = match &self.value {
            SourceValue::Text(word) => visitor.visit_enum(word.as_str().into_deserializer()),
            SourceValue::Map(entries) => match entries.as_slice() {
                [entry] => {
                    visitor.visit_enum(MapAccessDeserializer::new(MapReader::new("", vec![entry])))
                }
                _ => Err(message("exactly one key is expected here")),
            },
            SourceValue::Null
            | SourceValue::Bool(_)
            | SourceValue::Number(_)
            | SourceValue::List(_)
            | SourceValue::Dropped => {
                let words = format!("one of {}", list(variants.iter().copied()));
                let mismatch: TypeMismatch =
                    de::Error::invalid_type(describe_unexpected(&self.value), &words.as_str());
                Err(mismatch.with_spelling(&self.value))
            }
        };
        result.map_err(|mismatch| self.with_position(mismatch))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map identifier ignored_any
    }
}

fn message(text: impl Into<String>) -> TypeMismatch {
    TypeMismatch::at(MismatchKind::Message(text.into()))
}

fn is_true(written: &str) -> bool {
    written.eq_ignore_ascii_case("true")
}

/// Passes a number to the visitor in the narrowest type that can hold it.
fn number<'de, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value, TypeMismatch> {
    let plus = text.strip_prefix('+').unwrap_or(text);
    let radix = text.strip_prefix("0x").map(|digits| (digits, 16));
    if let Some((digits, radix)) =
        radix.or_else(|| text.strip_prefix("0o").map(|digits| (digits, 8)))
    {
        return match u64::from_str_radix(digits, radix) {
            Ok(value) => visitor.visit_u64(value),
            Err(_) => Err(message(format!("the number {} is too large", truncate(text)))),
        };
    }
    if let Ok(value) = plus.parse() {
        return visitor.visit_u64(value);
    }
    if let Ok(value) = plus.parse() {
        return visitor.visit_i64(value);
    }
    match plus.to_lowercase().replace(".inf", "inf").replace(".nan", "nan").parse() {
        Ok(value) => visitor.visit_f64(value),
        Err(_) => Err(message(format!("{} is not a number", truncate(text)))),
    }
}

/// Describes a value in the terms of serde.
fn describe_unexpected(value: &SourceValue) -> Unexpected<'_> {
    match value {
        SourceValue::Null | SourceValue::Dropped => Unexpected::Unit,
        SourceValue::Bool(value) => Unexpected::Bool(is_true(value)),
        SourceValue::Number(_) => Unexpected::Other("a number"),
        SourceValue::Text(text) => Unexpected::Str(text),
        SourceValue::List(_) => Unexpected::Seq,
        SourceValue::Map(_) => Unexpected::Map,
    }
}

/// The items of a list that have not been read yet.
struct Items<'t> {
    items: &'t [SourceTree],
    next: usize,
}

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = TypeMismatch;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TypeMismatch> {
        while let Some(item) = self.items.get(self.next) {
            let index = self.next;
            self.next += 1;
            if matches!(item.value, SourceValue::Dropped) {
                continue;
            }
            let inside = |mismatch: TypeMismatch| {
                mismatch.with_position(item.position).in_value(PathSegment::Index(index))
            };
            return seed.deserialize(item).map(Some).map_err(inside);
        }
        Ok(None)
    }
}

/// Returns the entries without those whose error was already reported.
fn remaining(entries: &[SourceEntry]) -> Vec<&SourceEntry> {
    entries.iter().filter(|entry| !matches!(entry.value.value, SourceValue::Dropped)).collect()
}

/// Returns the error for a key that occurs with both of its names.
fn both_names(owner: &str, entries: &[SourceEntry]) -> Option<TypeMismatch> {
    let find = |key: &str| remaining(entries).into_iter().find(|entry| entry.key == key);
    KeyName::of(owner).find_map(|name| {
        find(name.manifest)?;
        Some(add_key(find(name.stored)?, TypeMismatch::at(MismatchKind::BothNames(name))))
    })
}

/// The entries of a map that have not been read yet, and the entry whose key was read last.
struct MapReader<'t> {
    /// Name of the type that is read, if it has fixed keys.
    owner: &'static str,
    entries: std::vec::IntoIter<&'t SourceEntry>,
    value: Option<&'t SourceEntry>,
}

impl<'t> MapReader<'t> {
    fn new(owner: &'static str, entries: Vec<&'t SourceEntry>) -> Self {
        Self { owner, entries: entries.into_iter(), value: None }
    }
}

impl<'de> MapAccess<'de> for MapReader<'de> {
    type Error = TypeMismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TypeMismatch> {
        let Some(entry) = self.entries.next() else { return Ok(None) };
        self.value = Some(entry);
        let key = stored_key(self.owner, &entry.key);
        let key = BorrowedStrDeserializer::<TypeMismatch>::new(key);
        let result = seed.deserialize(key).map(Some);
        result.map_err(|mismatch| add_key(entry, mismatch.in_type(self.owner)))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, TypeMismatch> {
        match self.value.take() {
            Some(entry) => {
                let value = seed.deserialize(&entry.value);
                value.map_err(|mismatch| add_key(entry, entry.value.with_position(mismatch)))
            }
            None => Err(message("a value was read before its key")),
        }
    }
}

fn add_key(entry: &SourceEntry, mismatch: TypeMismatch) -> TypeMismatch {
    mismatch.with_position(entry.position).in_value(PathSegment::Key(entry.key.clone()))
}
