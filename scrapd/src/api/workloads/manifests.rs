//! Schemas of manifests for the OpenAPI document, and failures for invalid manifests in requests.

pub(crate) mod apply;
pub(crate) mod history;
pub(crate) mod merge;
pub(crate) mod prepare;
pub(crate) mod project;
pub(crate) mod source;

use std::borrow::Cow;
use std::marker::PhantomData;

use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::refusal::Refusal;
use scrap_schema::for_each_kind;
use scrap_schema::kind::{Grains, Kind, Nodes, words_of};
use scrap_schema::manifest::schema::add_schema;
use scrap_schema::manifest::{API_VERSION, Manifest, ManifestKind, Metadata};
use scrap_schema::problem::FieldError;
use scrap_schema::strict::nearest;
use utoipa::openapi::{ObjectBuilder, OneOfBuilder, Ref, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::settings::kinds::capitalized;

/// The schema of the manifests of a kind.
pub(crate) struct ManifestSchema<K>(PhantomData<K>);
pub(crate) type GrainManifest = ManifestSchema<Grains>;
pub(crate) type NodeManifest = ManifestSchema<Nodes>;

impl<K: Kind> PartialSchema for ManifestSchema<K> {
    fn schema() -> RefOr<Schema> {
        let word = |word| ObjectBuilder::new().schema_type(Type::String).enum_values(Some([word]));
        let spec = Ref::from_schema_name(K::Spec::name());
        let manifest = ObjectBuilder::new()
            .description(Some(format!("A manifest of a {}.", K::TITLE)))
            .property("apiVersion", word(API_VERSION))
            .property("kind", word(K::NAME))
            .property("metadata", Ref::from_schema_name(Metadata::name()));
        let manifest = manifest.required("apiVersion").required("kind").required("metadata");
        let null = ObjectBuilder::new().schema_type(Type::Null);
        match K::SPEC_IS_OPTIONAL {
            true => manifest.property("spec", OneOfBuilder::new().item(spec).item(null)).into(),
            false => manifest.property("spec", spec).required("spec").into(),
        }
    }
}

impl<K: Kind> ToSchema for ManifestSchema<K> {
    fn name() -> Cow<'static, str> {
        format!("{}Manifest", capitalized(K::NOUN.word)).into()
    }

    fn schemas(all: &mut Vec<(String, RefOr<Schema>)>) {
        add_schema::<Metadata>(all);
        add_schema::<K::Spec>(all);
    }
}

/// A merge patch of a grain. Omitted fields keep their value, `null` removes a field.
#[derive(utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used; patches are read as JSON")]
pub(crate) struct GrainPatch {
    #[schema(value_type = Option<Object>)]
    metadata: Option<serde_json::Value>,
    /// Fields of the spec that change.
    #[schema(value_type = Option<Object>)]
    spec: Option<serde_json::Value>,
}

/// The schema of a manifest of any kind.
pub(crate) struct AnyManifest;

impl PartialSchema for AnyManifest {
    fn schema() -> RefOr<Schema> {
        let all = for_each_kind!(|K| Ref::from_schema_name(ManifestSchema::<K>::name()));
        let any = OneOfBuilder::new().description(Some("A manifest of any kind."));
        all.into_iter().fold(any, OneOfBuilder::item).into()
    }
}

impl ToSchema for AnyManifest {
    fn schemas(all: &mut Vec<(String, RefOr<Schema>)>) {
        for_each_kind!(|K| add_schema::<ManifestSchema<K>>(all));
    }
}

/// A set of manifests in JSON.
#[derive(utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) enum OneOrManyManifests {
    One(AnyManifest),
    Many(Vec<AnyManifest>),
}

/// Creates a failure for a manifest of the wrong kind.
pub(crate) fn wrong_kind(kind: &ManifestKind, wanted: &str) -> ApiError {
    let detail =
        format!("the manifest is a {}, but this endpoint accepts only a {wanted}", kind.name());
    bad_manifest(vec![
        FieldError::new("/kind", detail).with_hint("send mixed manifests to /v1/apply"),
    ])
}

/// Rejects metadata that would be ignored. Only grains and nodes have labels, and only grains have annotations.
pub(crate) fn reject_ignored_metadata(manifest: &Manifest) -> ApiResult<()> {
    let metadata = &manifest.metadata;
    if matches!(manifest.kind, ManifestKind::Grain(_)) {
        return Ok(());
    }
    let (kind, mut errors) = (words_of(manifest.kind.name()).0, Vec::new());
    if !metadata.labels.is_empty() && !matches!(manifest.kind, ManifestKind::Node(_)) {
        errors.push(FieldError::new("/metadata/labels", format!("a {kind} cannot have labels")));
    }
    if !metadata.annotations.is_empty() {
        let detail = format!("a {kind} cannot have annotations");
        errors.push(FieldError::new("/metadata/annotations", detail));
    }
    for error in &mut errors {
        error.line = Some(manifest.line);
        error.hint = Some("remove them".to_owned());
    }
    if errors.is_empty() { Ok(()) } else { Err(bad_manifest(errors)) }
}

/// Converts the refusal of a manifest. An unknown policy is an error in the manifest: `line` returns the line of the
/// manifest that names it.
pub(crate) fn invalid_manifest(
    cluster: &Cluster,
    refusal: Refusal,
    line: impl FnOnce(&str) -> Option<u32>,
) -> ApiError {
    let Refusal::NotFound { what, name } = &refusal else { return refusal.into() };
    if what == "node" {
        let fault = FieldError::new("/metadata/name", refusal.to_string());
        return ApiError::from(refusal).errors(vec![fault]);
    }
    if what != "policy" {
        return refusal.into();
    }
    let known = cluster.policies.keys().map(|name| name.as_str());
    let hint = match nearest(name, known.clone()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("there are {}", scrap_schema::strict::list(known)),
    };
    let fault = FieldError::new("/spec/protect", refusal.to_string()).with_hint(hint);
    bad_manifest(vec![FieldError { line: line(name), ..fault }])
}
