//! Bodies of the requests that bring images into the cluster.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::image::{Digest, ImageReference};
use crate::unit::Bytes;

/// Body of `POST /v1/images/pull`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PullBody {
    /// The image.
    pub image: ImageReference,
    /// Architectures as `uname -m` prints them. The node pulls the first one that the image has.
    pub architectures: Vec<String>,
    /// A secret with `user:password` for the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Name>,
}

/// An image that a node has completely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ImageView {
    /// The value for `digest` in a service.
    pub digest: Digest,
    /// The value for `architecture` in the application.
    pub architecture: String,
    /// Size of its compressed layers.
    pub size: Bytes,
}

/// An event in the response to a pull. The last one is `pulled` or `failed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PullEvent {
    /// The progress of one layer.
    Layer {
        /// Its digest.
        digest: Digest,
        /// The bytes that have arrived.
        done: Bytes,
        /// Its size.
        total: Bytes,
    },
    /// The node has the image.
    Pulled(ImageView),
    /// The pull has failed, and has left nothing behind but complete layers.
    Failed {
        /// The reason.
        detail: String,
        /// What helps.
        hint: Option<String>,
    },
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
