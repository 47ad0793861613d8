//! Schemas of manifests for the OpenAPI document, and failures for invalid manifests in requests.

pub(super) mod apply;
pub(super) mod merge;

use scrap_decide::cluster::Cluster;
use scrap_decide::refusal::Refusal;
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind, Metadata};
use scrap_schema::problem::FieldError;
use scrap_schema::spec::{GrainSpec, Labels, NetworkSpec, NodeSpec, Policy, TargetSpec};
use scrap_schema::strict::nearest;

use super::error::{ApiError, ApiResult, bad_manifest};

/// A manifest of a grain.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct GrainManifest {
    #[schema(inline)]
    api_version: ApiVersion,
    #[schema(inline)]
    kind: GrainKind,
    metadata: Metadata,
    spec: GrainSpec,
}

/// A merge patch of a grain. Omitted fields keep their value, `null` removes a field.
#[derive(utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used; patches are read as JSON")]
pub(super) struct GrainPatch {
    #[schema(value_type = Option<Object>)]
    metadata: Option<PatchMetadata>,
    /// Fields of the spec that change.
    #[schema(value_type = Option<Object>)]
    spec: Option<serde_json::Value>,
}

#[derive(utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct PatchMetadata {
    labels: Option<Labels>,
    annotations: Option<Labels>,
}

/// A manifest of a policy.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PolicyManifest {
    #[schema(inline)]
    api_version: ApiVersion,
    #[schema(inline)]
    kind: PolicyKind,
    metadata: Metadata,
    spec: Policy,
}

/// A manifest of a node.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeManifest {
    #[schema(inline)]
    api_version: ApiVersion,
    #[schema(inline)]
    kind: NodeKind,
    metadata: Metadata,
    spec: Option<NodeSpec>,
}

/// A manifest of a network.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct NetworkManifest {
    #[schema(inline)]
    api_version: ApiVersion,
    #[schema(inline)]
    kind: NetworkKind,
    metadata: Metadata,
    spec: NetworkSpec,
}

/// A manifest of a backup target.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct TargetManifest {
    #[schema(inline)]
    api_version: ApiVersion,
    #[schema(inline)]
    kind: TargetKind,
    metadata: Metadata,
    spec: TargetSpec,
}

/// A manifest of any kind.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
#[expect(clippy::large_enum_variant, reason = "a response contains one, and most are grains")]
pub(super) enum AnyManifest {
    Grain(GrainManifest),
    Policy(PolicyManifest),
    Node(NodeManifest),
    Network(NetworkManifest),
    Target(TargetManifest),
}

/// A set of manifests in JSON.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, clippy::large_enum_variant, reason = "only its schema is used")]
pub(super) enum OneOrManyManifests {
    One(AnyManifest),
    Many(Vec<AnyManifest>),
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum ApiVersion {
    #[serde(rename = "scrap/v1")]
    V1,
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum GrainKind {
    Grain,
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum PolicyKind {
    Policy,
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum NodeKind {
    Node,
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum NetworkKind {
    Network,
}

#[derive(serde::Serialize, utoipa::ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
enum TargetKind {
    BackupTarget,
}

/// Creates a failure for a manifest of the wrong kind.
pub(super) fn wrong_kind(kind: &ManifestKind, wanted: &str) -> ApiError {
    let detail =
        format!("the manifest is a {}, but this endpoint accepts only a {wanted}", kind.name());
    bad_manifest(vec![
        FieldError::new("/kind", detail).with_hint("send mixed manifests to /v1/apply"),
    ])
}

/// Rejects metadata that would be ignored: labels of policies, networks and targets, and annotations of all objects
/// except grains.
pub(super) fn reject_ignored_metadata(manifest: &Manifest) -> ApiResult<()> {
    let metadata = &manifest.metadata;
    let (kind, labels) = match manifest.kind {
        ManifestKind::Grain(_) => return Ok(()),
        ManifestKind::Policy(_) => ("policy", !metadata.labels.is_empty()),
        ManifestKind::Node(_) => ("node", false),
        ManifestKind::Network(_) => ("network", !metadata.labels.is_empty()),
        ManifestKind::Target(_) => ("target", !metadata.labels.is_empty()),
    };
    let mut errors = Vec::new();
    if labels {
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

/// Returns the name of a policy, a network or a target, which a manifest cannot change.
pub(super) fn fixed_name(kind: &str, name: &str, manifest: &Manifest) -> ApiResult<Name> {
    let name: Name = name.parse()?;
    if manifest.metadata.name == name {
        return Ok(name);
    }
    let detail = format!("{kind} `{name}` cannot be renamed to `{}`", manifest.metadata.name);
    Err(bad_manifest(vec![FieldError::new("/metadata/name", detail)]))
}

/// Converts the refusal of a manifest. An unknown policy is an error in the manifest: `line` returns the line of the
/// manifest that names it.
pub(super) fn invalid_manifest(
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
