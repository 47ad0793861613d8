//! Volumes and devices, as the API returns them.

use serde::{Deserialize, Serialize};

use super::{GrainStatus, GrainView, MetadataView};
use crate::id::Name;
use crate::kind::{Kind as _, Volumes};
use crate::node::NodeDevice;
use crate::spec::{DeviceSource, VolumeSpec};

/// A volume, as the API returns it. The routes below `/v1/grains/{name}` also accept its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Volume`.
    pub kind: String,
    /// Name, id and labels.
    pub metadata: MetadataView,
    /// Desired state.
    pub spec: VolumeSpec,
    /// Current state. A volume has no program, so `stopped` means that its data is available.
    pub status: GrainStatus,
}

impl From<VolumeView> for GrainView {
    fn from(VolumeView { api_version, kind, metadata, spec, status }: VolumeView) -> Self {
        Self { api_version, kind, metadata, spec: spec.into(), status }
    }
}

impl From<GrainView> for VolumeView {
    fn from(GrainView { api_version, metadata, spec, status, .. }: GrainView) -> Self {
        Self { api_version, kind: Volumes::NAME.to_owned(), metadata, spec: (&spec).into(), status }
    }
}

/// A grain that mounts a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeUser {
    /// Name of the grain.
    pub grain: Name,
    /// Whether it cannot change the files.
    pub read_only: bool,
}

/// A device that a grain requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrainDeviceView {
    /// The request.
    pub source: DeviceSource,
    /// Its path in the grain.
    pub path: String,
    /// Whether the grain also runs without it.
    pub optional: bool,
    /// Why the grain does not have it on its node. Absent if it does.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub problem: Option<String>,
}

/// A device of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDeviceView {
    /// The text for `source` in the manifest of a grain.
    pub source: String,
    /// What the node has reported.
    #[serde(flatten)]
    pub device: NodeDevice,
    /// The grains that have it.
    pub grains: Vec<Name>,
}
