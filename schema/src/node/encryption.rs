//! The encryption of a node at rest.

use serde::{Deserialize, Serialize};

/// The encryption of a node that has a disk key. It is part of every renewal, and never in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeEncryption {
    /// What unlocks the node: `tpm`, `tang=URL`, `passphrase` and `recovery key`.
    pub sources: Vec<String>,
    /// The data that the disk key does not protect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub plain: Vec<PlainData>,
    /// Why neither its TPM nor a Tang server has provided the disk key at the last test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlock_failure: Option<String>,
}

/// Data in plain text on a node that has a disk key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlainData {
    /// Why it is not encrypted.
    pub kind: PlainKind,
    /// The name of the dataset or the directory.
    pub name: String,
}

/// Why data is not encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PlainKind {
    /// The node stores its grains in ordinary directories.
    Directories,
    /// `scrapd encrypt` was interrupted before it replaced the root dataset.
    Unconverted,
    /// It is the root dataset that `scrapd encrypt` has replaced.
    Replaced,
    /// It is an adopted dataset.
    Adopted,
}
