//! Bodies about networks, templates, terminals, and the files of orphans.

use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::MetadataView;
use crate::id::Name;
use crate::snapshot::Guid;
use crate::spec::NetworkSpec;
use crate::unit::Bytes;

/// A network, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Network`.
    pub kind: String,
    /// Name of the network.
    pub metadata: MetadataView,
    /// Address pools.
    pub spec: NetworkSpec,
    /// Current state.
    pub status: NetworkStatus,
}

/// Current state of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkStatus {
    /// Addresses of the grains, by grain name. Grains in the trash keep their addresses.
    pub grains: Vec<AddressView>,
}

/// The addresses of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AddressView {
    /// Name of the grain.
    pub grain: Name,
    /// IPv4 address.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub address: Option<Ipv4Addr>,
    /// IPv6 address.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub address6: Option<Ipv6Addr>,
}

/// A template, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TemplateView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Template`.
    pub kind: String,
    /// Name and id.
    pub metadata: MetadataView,
    /// Current state.
    pub status: TemplateStatus,
}

/// Current state of a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TemplateStatus {
    /// The sealed snapshot that every copy of the template has.
    pub guid: Guid,
    /// Used space.
    pub size: Bytes,
    /// CPU architecture.
    pub arch: String,
    /// Operating system.
    pub os: String,
    /// Description by an operator.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub description: Option<String>,
    /// The node that has imported it, if this node is still a member.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub origin: Option<Name>,
    /// Nodes that have a copy of it.
    pub nodes: Vec<Name>,
    /// Grains that were created from it, including those in the trash.
    pub grains: Vec<Name>,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Window {
    /// Number of lines.
    pub rows: u16,
    /// Number of characters in a line.
    pub columns: u16,
}

impl Default for Window {
    fn default() -> Self {
        Self { rows: 24, columns: 80 }
    }
}

/// Body of `POST /v1/grains/{name}/console`, as the first line of the request. The frames of the terminal follow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleBody {
    /// Size of the client's terminal.
    pub window: Window,
}

/// Kinds of frames that a client sends to a terminal. A frame consists of kind (1 byte), length (4 bytes, big endian)
/// and payload.
pub mod terminal {
    /// Input for the program.
    pub const INPUT: u8 = 1;
    /// New size of the window: rows and columns, 2 bytes each, big endian.
    pub const RESIZE: u8 = 2;
    /// End of the input.
    pub const END: u8 = 3;
    /// Maximum length of a payload.
    pub const PAYLOAD_MAX: usize = 64 << 10;

    /// Encodes a frame. The output of a program has the same form, with other kinds.
    #[must_use]
    pub fn encode_frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
        [&[kind][..], &length, payload].concat()
    }
}

/// Differences between an orphan and the last state that it has in common with its grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrphanDiff {
    /// Id of the orphan.
    pub id: String,
    /// Snapshot of the common state.
    pub base: Guid,
    /// Changes since this snapshot, by path.
    pub changes: Vec<OrphanChange>,
    /// Whether there are more changes than this list contains.
    pub more: bool,
}

/// A change of one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrphanChange {
    /// Path below the grain's data. Bytes that are not text are written as `\xNN`.
    pub path: String,
    /// Kind of the change.
    pub kind: ChangeKind,
    /// Previous path, if the file was renamed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub from: Option<String>,
}

/// Kind of a change.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ChangeKind {
    /// The file is new.
    Added,
    /// The file was removed.
    Removed,
    /// Content or attributes of the file have changed.
    Modified,
    /// The file has another name.
    Renamed,
}

/// Where the files of an orphan can be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrphanMount {
    /// Id of the orphan.
    pub id: String,
    /// The node that has the orphan.
    pub node: Name,
    /// Read-only directory on this node.
    pub path: String,
}

/// Body of `POST /v1/orphans/{id}/copy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct OrphanCopyBody {
    /// The file or directory, as the grain sees it. By default all files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Names of files and directories to leave out. `*` stands for any characters.
    pub exclude: Vec<String>,
    /// Also copy the files of the common state, which the grain has deleted or renamed since.
    pub all: bool,
    /// Only list the files.
    pub dry_run: bool,
}

/// The result of a copy that replaces nothing. Bytes of paths that are not text are written as `\xNN`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingFiles {
    /// The paths that the grain has lacked. Those of directories end with `/`.
    pub copied: Vec<String>,
    /// The paths that are not copied, because the grain has another version.
    pub different: Vec<String>,
    /// Whether there are more paths than these lists contain.
    pub more: bool,
    /// States which attributes the file system of the grain could not store.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub warning: Option<String>,
}
