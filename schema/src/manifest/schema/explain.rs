//! `scrapctl explain grain.spec.policy`: describes a part of a manifest, from the same schema that editors use.

use std::fmt;

use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

use super::json_schema;
use crate::kind::{KINDS, KindInfo};
use crate::strict::{KEY_NAMES, list, nearest};

/// Description of a part of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// Path of the part.
    pub path: String,
    /// Type of the value: "a size", "a list of texts".
    #[serde(rename = "type")]
    pub type_name: String,
    /// Description of the key, then that of its type.
    pub description: Vec<String>,
    /// The default value, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// Example of a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
    /// The keys inside.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<Field>,
}

/// A key inside a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Field {
    /// Name of the key.
    pub name: String,
    /// Type of the value.
    #[serde(rename = "type")]
    pub type_name: String,
    /// Whether the key is required.
    pub required: bool,
    /// Description in complete sentences.
    pub description: String,
}

/// Error for a path that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{detail}")]
pub struct NoSuchPath {
    /// The part of the path that does not exist.
    pub detail: String,
    /// The most similar path that exists, or the existing keys.
    pub hint: String,
}

/// Describes a part of a manifest, such as `grain.spec.policy`. The path contains no indices of list items:
/// `grain.spec.placement.apartFrom`.
///
/// # Errors
/// Returns the first segment that does not exist, with the most similar one that does.
pub fn explain(path: &str) -> Result<Explanation, NoSuchPath> {
    let schema = json_schema();
    let mut segments = path.split('.').filter(|segment| !segment.is_empty());
    let kind = segments.next().unwrap_or_default();
    let known = KINDS.iter().find(|KindInfo { name, .. }| name.eq_ignore_ascii_case(kind));
    let Some(KindInfo { name, .. }) = known else {
        let kinds: Vec<String> =
            KINDS.iter().map(|KindInfo { name, .. }| name.to_lowercase()).collect();
        let kinds = kinds.iter().map(String::as_str);
        let near = nearest(kind, kinds.clone());
        return Err(path_error(format!("there is no kind `{kind}`"), near, kinds));
    };
    let mut node =
        SchemaNode::new(&schema, value_at(&schema, &["$defs", &format!("{name}Manifest")]));
    let mut walked = name.to_lowercase();
    for segment in segments {
        node = node.child(segment).ok_or_else(|| {
            let detail = format!("`{walked}` has no key `{segment}`");
            path_error(detail, node.nearest_key(segment), node.keys())
        })?;
        walked = format!("{walked}.{segment}");
    }
    Ok(Explanation {
        path: walked,
        type_name: node.type_name(),
        description: node.descriptions(),
        default: node.schema_value("default").map(ToString::to_string),
        example: node.examples(),
        fields: node.fields(),
    })
}

fn path_error<'a>(
    detail: String,
    near: Option<&str>,
    known: impl Iterator<Item = &'a str> + Clone,
) -> NoSuchPath {
    let hint = match (near, known.clone().next()) {
        (Some(near), _) => format!("did you mean `{near}`?"),
        (None, Some(_)) => format!("use one of {}", list(known)),
        (None, None) => "this value has no keys".to_owned(),
    };
    NoSuchPath { detail, hint }
}

const NOTHING: Value = Value::Null;

fn value_at<'s>(value: &'s Value, path: &[&str]) -> &'s Value {
    path.iter().try_fold(value, |value, key| value.get(*key)).unwrap_or(&NOTHING)
}

/// Returns whether the schema of a key belongs to its name in the API.
fn is_api_name(property: &Value) -> bool {
    property.get("deprecated").is_some()
}

/// A part of the schema: the schema of a key, and that of its type.
#[derive(Clone, Copy)]
struct SchemaNode<'s> {
    schema: &'s Value,
    /// Schema of the key. A description next to a reference belongs to the key.
    key: &'s Value,
    kind: &'s Value,
}

impl<'s> SchemaNode<'s> {
    fn new(schema: &'s Value, key: &'s Value) -> Self {
        // The schema of an optional value is `oneOf`: the value, or null.
        let some = value_at(key, &["oneOf"]).as_array().and_then(|options| options.first());
        let holder = some.unwrap_or(key);
        let target = holder.get("$ref").and_then(Value::as_str);
        let target = target.and_then(|target| target.strip_prefix("#/$defs/"));
        let kind = target.map_or(holder, |name| value_at(schema, &["$defs", name]));
        let key = if key.get("description").is_some() { key } else { holder };
        Self { schema, key, kind }
    }

    fn schema_value(self, key: &str) -> Option<&'s Value> {
        self.key.get(key).or_else(|| self.kind.get(key))
    }

    /// Returns the keys inside with their schemas, including their names in the API.
    fn properties(self) -> impl Iterator<Item = (&'s str, &'s Value)> + Clone {
        let inside = self.item().unwrap_or(self);
        let properties = value_at(inside.kind, &["properties"]).as_object().into_iter().flatten();
        properties.map(|(name, property)| (name.as_str(), property))
    }

    /// Returns the keys inside, by their names in manifests.
    fn keys(self) -> impl Iterator<Item = &'s str> + Clone {
        self.properties().filter(|(_, property)| !is_api_name(property)).map(|(name, _)| name)
    }

    /// Returns the key that a misspelt one probably means, by its name in manifests.
    fn nearest_key(self, segment: &str) -> Option<&'s str> {
        let near = nearest(segment, self.properties().map(|(name, _)| name))?;
        Some(KEY_NAMES.iter().find(|name| name.stored == near).map_or(near, |name| name.manifest))
    }

    /// Returns the items of a list.
    fn item(self) -> Option<Self> {
        self.kind.get("items").map(|items| Self::new(self.schema, items))
    }

    /// Returns the values of a map with any keys.
    fn entry(self) -> Option<Self> {
        let values = self.kind.get("additionalProperties").filter(|values| values.is_object());
        values.map(|values| Self::new(self.schema, values))
    }

    fn child(self, segment: &str) -> Option<Self> {
        let inside = self.item().unwrap_or(self);
        let property = inside.kind.get("properties").and_then(|properties| properties.get(segment));
        property.map(|property| Self::new(self.schema, property)).or_else(|| inside.entry())
    }

    fn type_name(self) -> String {
        let defined = |name: &str| std::ptr::eq(self.kind, value_at(self.schema, &["$defs", name]));
        let named = [
            ("Bytes", "a size"),
            ("Span", "a time span"),
            ("MilliCpu", "a number of cores"),
            ("Name", "a name"),
        ];
        if let Some((_, words)) = named.into_iter().find(|(name, _)| defined(name)) {
            return words.to_owned();
        }
        if let Some(words) = self.kind.get("enum").and_then(Value::as_array) {
            return format!("one of {}", list(words.iter().filter_map(Value::as_str)));
        }
        if let Some(word) = self.kind.get("const").and_then(Value::as_str) {
            return format!("`{word}`");
        }
        let first = self.kind.get("type").and_then(|kind| kind.get(0).or(Some(kind)));
        match first.and_then(Value::as_str) {
            Some("boolean") => "`true` or `false`".to_owned(),
            Some("integer") => "a whole number".to_owned(),
            Some("array") => match self.item().map(Self::type_name).as_deref() {
                Some("a text") => "a list of texts".to_owned(),
                Some(other) => format!("a list; each item is {other}"),
                None => "a list".to_owned(),
            },
            Some("object") if self.entry().is_some() => "a block of texts with any keys".to_owned(),
            Some("object") => "a block".to_owned(),
            _ => "a text".to_owned(),
        }
    }

    fn descriptions(self) -> Vec<String> {
        let description = |holder| value_at(holder, &["description"]).as_str().map(str::to_owned);
        let mut texts: Vec<String> =
            [self.key, self.kind].into_iter().filter_map(description).collect();
        texts.dedup();
        texts
    }

    fn examples(self) -> Option<String> {
        let example = self.schema_value("examples").and_then(|examples| examples.get(0))?;
        Some(example.as_str().map_or_else(|| example.to_string(), str::to_owned))
    }

    fn fields(self) -> Vec<Field> {
        let inside = self.item().unwrap_or(self);
        let required = value_at(inside.kind, &["required"]).as_array();
        let required =
            |key: &str| required.is_some_and(|keys| keys.iter().any(|needed| needed == key));
        let field = |(name, property): (&'s str, &'s Value)| {
            let node = Self::new(self.schema, property);
            let description = node.descriptions().into_iter().next().unwrap_or_default();
            Field {
                name: name.to_owned(),
                type_name: node.type_name(),
                required: required(name),
                description: first_sentences(&description),
            }
        };
        self.properties().filter(|(_, property)| !is_api_name(property)).map(field).collect()
    }
}

/// Returns the first line of a description. If a sentence continues on the next line, returns all of it.
fn first_sentences(description: &str) -> String {
    let mut lines: Vec<&str> = Vec::new();
    for line in description.lines() {
        lines.push(line);
        if line.ends_with('.') {
            break;
        }
    }
    lines.join(" ")
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.type_name)?;
        for line in
            self.description.iter().flat_map(|text| text.lines()).filter(|line| !line.is_empty())
        {
            write!(f, "\n  {line}")?;
        }
        if let Some(example) = &self.example {
            write!(f, "\n  example: {example}")?;
        }
        if let Some(default) = &self.default {
            write!(f, "\n  default: {}", default.trim_matches('"'))?;
        }
        let width = self.fields.iter().map(|field| field.name.len()).max().unwrap_or(0);
        for field in &self.fields {
            let needed = if field.required { ", required" } else { "" };
            write!(f, "\n\n  {:width$}  {}{needed}\n", field.name, field.type_name)?;
            write!(f, "  {:width$}    {}", "", field.description)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_fields(path: &str) -> usize {
        let fields = explain(path).unwrap().fields;
        let check = |field: &Field| {
            assert!(field.description.ends_with('.'), "{path}: {field:?}");
            check_fields(&format!("{path}.{}", field.name)).saturating_add(1)
        };
        fields.iter().map(check).sum()
    }

    #[test]
    fn keys_are_described_in_complete_sentences() {
        let wrapped = "One. A sentence that\ncontinues here.\nMore.";
        assert_eq!(first_sentences(wrapped), "One. A sentence that continues here.");
        let checked: usize =
            KINDS.iter().map(|KindInfo { name, .. }| check_fields(&name.to_lowercase())).sum();
        assert!(checked > 50, "{checked}");
    }
}
