//! Bodies of `POST /v1/apply/prepare`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::Name;

/// Manifests, or a compose project.
#[derive(Clone, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PrepareBody {
    /// Manifests in YAML, or the content of `compose.yaml`.
    pub text: String,
    /// The name of a compose project that states none.
    #[serde(default)]
    pub name: Option<Name>,
    /// The other files of a compose project by their relative path, such as `.env`.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
}

/// What a client sends to apply a text. It first pulls the image of each service that has no digest.
#[derive(Clone, Serialize, utoipa::ToSchema)]
pub struct PreparedView {
    /// The body of `POST /v1/apply`. A service has the digest that it has now, unless it names another image.
    #[schema(value_type = Vec<Object>)]
    pub manifests: Vec<crate::manifest::Manifest>,
    /// The secret that the manifest of a compose project needs. Absent if the grain has it already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<PreparedSecret>,
    /// The body of `PUT /v1/grains/{name}/source` after the change, with which the project can be edited later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<super::ProjectSource>,
    /// What behaves differently from Docker.
    pub notices: Vec<String>,
}

/// A secret to store. It contains only values of the request.
#[derive(Clone, Serialize, utoipa::ToSchema)]
pub struct PreparedSecret {
    /// Its name.
    pub name: Name,
    /// Its value.
    pub value: String,
}
