//! Bodies of the requests about images and updates.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::image::{Digest, ImageReference};
use crate::snapshot::{Guid, Snapshot};
use crate::time::Timestamp;
use crate::unit::Bytes;

/// Body of `POST /v1/images/pull`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PullBody {
    /// The image.
    pub image: ImageReference,
    /// Architectures as `uname -m` prints them. The node pulls the first one that the image has.
    pub architectures: Vec<String>,
    /// A secret with logins: Docker's `config.json`, or `user:password` for the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Name>,
    /// Whether the application also has images of other registries. The node then sends only a login that names its
    /// host, and never a plain `user:password`.
    #[serde(default, rename = "severalRegistries", skip_serializing_if = "std::ops::Not::not")]
    pub has_several_registries: bool,
}

/// An image that a node has completely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ImageView {
    /// The value for `digest` in a service.
    pub digest: Digest,
    /// The value for `architecture` in the application.
    pub architecture: String,
    /// The value for `architectures` in a service.
    #[serde(default)]
    pub architectures: Vec<String>,
    /// Size of its compressed layers.
    pub size: Bytes,
}

/// An event in the response to a pull. The last one is `pulled` or `failed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PullEvent {
    /// The progress of one layer.
    Layer(LayerProgress),
    /// The node has the image.
    Pulled(ImageView),
    /// The pull has failed, and has left nothing behind but complete layers.
    Failed(PullFailure),
}

/// The progress of one layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LayerProgress {
    /// Its digest.
    pub digest: Digest,
    /// The bytes that have arrived.
    pub done: Bytes,
    /// Its size.
    pub total: Bytes,
}

/// Why a pull has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PullFailure {
    /// The reason.
    pub detail: String,
    /// What helps.
    pub hint: Option<String>,
}

/// The result of `POST /v1/images/prune` on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PrunedView {
    /// The node.
    pub node: Name,
    /// The space that is free again. `null` if the node has failed.
    pub freed: Option<Bytes>,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The versions of an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdatesView {
    /// Whether the current version has not been healthy yet. Its ports are closed until it is.
    pub on_trial: bool,
    /// The snapshot from before the last update, if it still exists. Its restore undoes the update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Snapshot>,
    /// Set if the last update was undone because it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone: Option<UndoneView>,
    /// The images of other versions, which the nodes keep for snapshots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_images: Vec<KeptImageView>,
}

/// The image with which a service has written the data of some snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KeptImageView {
    /// The service.
    pub service: String,
    /// The image.
    pub image: String,
    /// Its digest.
    pub digest: Option<String>,
    /// The snapshots.
    pub snapshots: Vec<Guid>,
}

/// An update that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UndoneView {
    /// When it was undone.
    pub at: Timestamp,
    /// The reason.
    pub why: String,
}

/// What the registry offers for one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewerImagesView {
    /// The service.
    pub service: String,
    /// Its image.
    pub image: String,
    /// The image that its tag has now, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_digest: Option<Digest>,
    /// Tags of the same form with higher numbers: for each position, the highest one that first differs there.
    pub newer_tags: Vec<String>,
    /// Why the registry could not be asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
