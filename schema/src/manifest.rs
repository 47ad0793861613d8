//! Manifests: the YAML 1.2 files in which operators define objects. A file can contain several documents, and can be
//! JSON.
//!
//! All manifests are parsed here. The parser reports as many errors as possible at once, each with file, line, column
//! and a suggestion.
//!
//! **Invariant:** nothing is guessed and nothing is ignored. Unknown keys, duplicate keys and wrong types are errors.
//!
//! **Never:** read a file. The caller provides the text.

use std::collections::{BTreeMap, btree_map};

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use crate::for_each_kind;
use crate::id::Name;
use crate::kind::{Grains, Kind, Networks, Nodes, ObjectSpec, Policies, Targets, Volumes};
use crate::problem::FieldError;
use crate::spec::app::App;
use crate::spec::{
    GrainSpec, Labels, NetworkSpec, NodeSpec, Policy, Stop, TargetSpec, VolumeSpec, bad_key,
    validate_labels,
};
use crate::strict::{
    Decoded, DocumentStream, FAULTS_MAX, Faults, KeyName, PathSegment, SourceTree, SourceValue,
    Validate, documents, elements, list, manifest_pointer, nearest, pointer, read, suggestion,
    truncate,
};

mod error;
mod returned;
pub mod schema;
mod write;

pub use error::ManifestErrors;
pub use returned::parse_returned;
pub use write::ManifestForm;

/// The only version of the format.
pub const API_VERSION: &str = "scrap/v1";

/// A kind of the API that cannot be written as a manifest, because its data has to be imported.
const IMPORTED_KIND: &str = "Template";
const KEYS: [&str; 4] = ["apiVersion", "kind", "metadata", "spec"];
const ANNOTATION_BYTES_MAX: usize = 64 << 10;

/// One document: the definition of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// Name, labels and annotations.
    pub metadata: Metadata,
    /// Kind of the object, with its spec.
    pub kind: ManifestKind,
    /// The line of the text where the document begins, from 1. Not part of the serialized form.
    pub line: u32,
}

/// Kind of a manifest, with its spec.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "most manifests are grains, and few are in memory at a time"
)]
pub enum ManifestKind {
    /// A user's service, or a volume in its stored form.
    Grain(GrainSpec),
    /// Rules for the copies, the failover, the snapshots and the backups of a class of grains.
    Policy(Policy),
    /// Settings of a node.
    Node(NodeSpec),
    /// Address pools for grains.
    Network(NetworkSpec),
    /// Storage for backups.
    Target(TargetSpec),
    /// Any other kind.
    Object(ObjectSpec),
}

/// Name, labels and annotations of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Metadata {
    /// Name, unique among the objects of the same kind.
    pub name: Name,
    /// Short texts by which objects are selected, such as `app: mail`.
    #[schema(value_type = BTreeMap<String, String>)]
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// Longer texts for people, such as notes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl ManifestKind {
    /// Returns the kind as it is written in manifests.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Grain(spec) if spec.is_volume() => Volumes::NAME,
            Self::Grain(_) => Grains::NAME,
            Self::Policy(_) => Policies::NAME,
            Self::Node(_) => Nodes::NAME,
            Self::Network(_) => Networks::NAME,
            Self::Target(_) => Targets::NAME,
            Self::Object(object) => &object.kind,
        }
    }
}

/// Writes the stored names of all keys, as the API does. [`ManifestForm`] writes the names that users read.
impl Serialize for Manifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut document = serializer.serialize_struct("Manifest", KEYS.len())?;
        document.serialize_field("apiVersion", API_VERSION)?;
        document.serialize_field("kind", self.kind.name())?;
        document.serialize_field("metadata", &self.metadata)?;
        match &self.kind {
            ManifestKind::Grain(spec) if spec.is_volume() => {
                document.serialize_field("spec", &VolumeSpec::from(spec))?
            }
            ManifestKind::Grain(spec) => document.serialize_field("spec", spec)?,
            ManifestKind::Policy(spec) => document.serialize_field("spec", spec)?,
            ManifestKind::Node(spec) => document.serialize_field("spec", spec)?,
            ManifestKind::Network(spec) => document.serialize_field("spec", spec)?,
            ManifestKind::Target(spec) => document.serialize_field("spec", spec)?,
            ManifestKind::Object(object) => document.serialize_field("spec", &object.spec)?,
        }
        document.end()
    }
}

impl Manifest {
    /// Returns the application, if the manifest describes one.
    #[must_use]
    pub fn app(&self) -> Option<&App> {
        let ManifestKind::Grain(spec) = &self.kind else { return None };
        spec.app()
    }

    /// Returns the manifest as one YAML document that contains all defaults. [`parse`] reads it back as the same
    /// manifest.
    ///
    /// # Errors
    /// No case is known, but the YAML library can return errors.
    pub fn to_yaml(&self) -> Result<String, serde_saphyr::SerializeError> {
        serde_saphyr::to_string(&ManifestForm(self))
    }
}

impl Validate for Metadata {
    fn find_faults(&self, faults: &mut Faults) {
        faults.add_below("/labels", validate_labels(&self.labels));
        for (key, value) in &self.annotations {
            let at = pointer(&[
                PathSegment::Key("annotations".to_owned()),
                PathSegment::Key(key.clone()),
            ]);
            if let Some(reason) = bad_key(key) {
                let detail = format!("this is not a key for an annotation: {reason}");
                faults.add(&at, detail);
            }
            if value.contains('\0') {
                faults.add(at, "the text contains a NUL character");
            }
        }
        let size: usize = self.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        faults.limit_count("/annotations", size, "bytes of annotations", ANNOTATION_BYTES_MAX);
    }
}

/// Parses all manifests of a text. `source_name` is the name of the text in errors: a path, or `-`.
///
/// # Errors
/// Returns all errors in the text. If there are any, no manifest is returned.
pub fn parse(source_name: &str, text: &str) -> Result<Vec<Manifest>, ManifestErrors> {
    parse_all(source_name, documents(text), false)
}

/// Parses a JSON array whose elements are manifests. The pointers of errors begin with the index of the element.
///
/// # Errors
/// As in [`parse`].
pub fn parse_array(source_name: &str, text: &str) -> Result<Vec<Manifest>, ManifestErrors> {
    parse_all(source_name, elements(text), true)
}

/// Parses documents. With `is_array`, they are the elements of an array.
fn parse_all(
    source_name: &str,
    DocumentStream { documents, flaws }: DocumentStream,
    is_array: bool,
) -> Result<Vec<Manifest>, ManifestErrors> {
    let in_document = |number: u32, mut fault: FieldError| {
        if is_array {
            fault.pointer = format!("/{}{}", number.saturating_sub(1), fault.pointer);
        }
        fault
    };
    let mut errors = Vec::from_iter(flaws.into_iter().map(|it| in_document(it.document, it.fault)));
    if documents.is_empty() && errors.is_empty() {
        let hint = format!("a manifest begins with `apiVersion: {API_VERSION}`");
        let fault = FieldError::new("", "the text contains no manifest").with_hint(hint);
        errors.push(FieldError { line: Some(1), column: Some(1), ..fault });
    }
    let mut manifests = Vec::new();
    let mut names = BTreeMap::new();
    for (number, tree) in documents {
        if errors.len() >= FAULTS_MAX {
            break;
        }
        let (manifest, faults) = document(&tree);
        errors.extend(faults.into_iter().map(|fault| in_document(number, fault)));
        let Some(manifest) = manifest else { continue };
        match names.entry((manifest.kind.name().to_owned(), manifest.metadata.name.clone())) {
            btree_map::Entry::Vacant(entry) => _ = entry.insert(manifest.line),
            btree_map::Entry::Occupied(first) => {
                let (kind, name) = first.key();
                let detail =
                    format!("{kind} `{name}` is defined twice, first in line {}", first.get());
                let mut fault = FieldError::new("/metadata/name", detail);
                tree.locate(&mut fault);
                errors.push(in_document(number, fault));
            }
        }
        manifests.push(manifest);
    }
    if errors.is_empty() { Ok(manifests) } else { Err(ManifestErrors::new(source_name, errors)) }
}

/// Parses one document. Returns the manifest, if metadata and spec are readable, and all errors.
fn document(tree: &SourceTree) -> (Option<Manifest>, Vec<FieldError>) {
    let mut faults = header(tree);
    let metadata = parse_part::<Metadata>(tree, "metadata", |_| (), &mut faults);
    let specs = for_each_kind!(|K| parse_spec::<K>(tree, &mut faults));
    let mut kind = specs.into_iter().flatten().next();
    // The default of the stop timeout depends on the template. Stored specs always contain a timeout, so this default
    // can change without an effect on existing grains.
    if let Some(ManifestKind::Grain(spec)) = &mut kind
        && !tree.has("/spec/stop/timeout")
    {
        let timeout = Stop::default_for(spec).timeout;
        spec.program_mut().into_iter().for_each(|it| it.stop.timeout = timeout);
    }
    faults.truncate(FAULTS_MAX);
    for fault in faults.iter_mut().filter(|fault| fault.line.is_none()) {
        tree.locate(fault);
    }
    let line = tree.position.line;
    (metadata.zip(kind).map(|(metadata, kind)| Manifest { metadata, kind, line }), faults)
}

/// Parses the spec of a document if it has this kind.
fn parse_spec<K: Kind>(tree: &SourceTree, faults: &mut Vec<FieldError>) -> Option<ManifestKind> {
    if !matches!(&tree.entry("kind")?.value.value, SourceValue::Text(kind) if kind == K::NAME) {
        return None;
    }
    let spec = match K::SPEC_IS_OPTIONAL && tree.entry("spec").is_none() {
        true => serde_json::from_str("{}").ok(),
        false => parse_part(tree, "spec", K::complete, faults),
    };
    spec.map(K::wrap)
}

/// Returns the errors in the top-level keys.
fn header(tree: &SourceTree) -> Vec<FieldError> {
    let mut faults = Vec::new();
    let SourceValue::Map(entries) = &tree.value else {
        let fault = FieldError::new("", "a manifest must be a block of keys and values");
        return vec![fault.with_hint(format!("it begins with `apiVersion: {API_VERSION}`"))];
    };
    for entry in entries.iter().filter(|entry| !KEYS.contains(&entry.key.as_str())) {
        let at = pointer(&[PathSegment::Key(entry.key.clone())]);
        let fault = if entry.key == "status" {
            let fault =
                FieldError::new(at, "`status` is set by SCRAP and cannot be part of a manifest");
            fault.with_hint("remove it; the desired state belongs in `spec`")
        } else {
            let hint = suggestion(nearest(&entry.key, KEYS), KEYS.into_iter(), "keys");
            let detail = format!("there is no key `{}` here", truncate(&entry.key));
            FieldError::new(at, detail).with_hint(hint)
        };
        faults.push(entry.position.attach(fault));
    }
    faults.extend(check_word(tree, "apiVersion", &[API_VERSION]));
    faults.extend(check_word(tree, "kind", &for_each_kind!(|K| K::NAME)));
    faults
}

/// Returns the error in a key whose value must be one of these words.
fn check_word(tree: &SourceTree, key: &str, allowed: &[&str]) -> Option<FieldError> {
    let (first, words) = (allowed.first().copied().unwrap_or_default(), allowed.iter().copied());
    let Some(entry) = tree.entry(key) else {
        let fault = FieldError::new("", format!("the key `{key}` is missing here"));
        return Some(match allowed {
            [_] => fault.with_hint(format!("write `{key}: {first}`")),
            _ => fault.with_hint(format!("add `{key}:` with one of {}", list(words))),
        });
    };
    let at = format!("/{key}");
    let SourceValue::Text(written) = &entry.value.value else {
        return Some(FieldError::new(
            at,
            format!("`{key}` has an invalid value; allowed: {}", list(words)),
        ));
    };
    if allowed.contains(&written.as_str()) {
        return None;
    }
    if key == "kind" && written == IMPORTED_KIND {
        let fault = FieldError::new(at, "a template cannot be defined in a manifest");
        return Some(fault.with_hint("import it: `scrapctl template import NAME FILE.tar`"));
    }
    let fault = FieldError::new(at, format!("`{}` is not a known `{key}`", truncate(written)));
    Some(match (nearest(written, words.clone()), allowed) {
        (_, [_]) => fault.with_hint(format!("this version supports `{first}`")),
        (Some(near), _) => fault.with_hint(format!("did you mean `{near}`?")),
        (None, _) => fault.with_hint(format!("supported: {}", list(words))),
    })
}

/// Parses `metadata` or `spec` of a document. The values are validated only if their structure has no errors.
fn parse_part<T>(
    tree: &SourceTree,
    key: &str,
    complete: fn(&mut T),
    faults: &mut Vec<FieldError>,
) -> Option<T>
where
    T: serde::de::DeserializeOwned + Validate,
{
    let Some(entry) = tree.entry(key) else {
        let misspelt =
            |fault: &FieldError| fault.hint.as_deref() == Some(&format!("did you mean `{key}`?"));
        if !faults.iter().any(misspelt) && matches!(tree.value, SourceValue::Map(_)) {
            let fault = FieldError::new("", format!("the key `{key}` is missing here"));
            faults.push(match key {
                "metadata" => fault.with_hint("add the name of the object: `metadata: {name: …}`"),
                _ => {
                    fault.with_hint("list its keys, for example with `scrapctl explain grain.spec`")
                }
            });
        }
        return None;
    };
    let Decoded { mut value, faults: mut found, unknown_only: _ } =
        read::<T>(&entry.value, &[PathSegment::Key(key.to_owned())]);
    if let (Some(value), true) = (&mut value, found.is_empty()) {
        complete(value);
        found = Faults::collect(|faults| faults.part(&format!("/{key}"), &*value));
        for fault in &mut found {
            fault.pointer = document_pointer(tree, &fault.pointer);
        }
    }
    faults.extend(found);
    value
}

/// Returns a pointer with the key names that the document uses. A key that it omits gets its name in manifests.
fn document_pointer(tree: &SourceTree, pointer: &str) -> String {
    match KeyName::split(pointer) {
        Some((name, _)) if tree.has(&format!("{}/{}", name.block, name.stored)) => {
            pointer.to_owned()
        }
        Some(_) | None => manifest_pointer(pointer),
    }
}

#[cfg(test)]
mod tests;
