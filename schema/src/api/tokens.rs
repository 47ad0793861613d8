//! Bodies about tokens, secrets and the audit log.

use serde::{Deserialize, Serialize};

use crate::access::{Invited, Role};
use crate::audit::AuditEntry;
use crate::id::Name;
use crate::node::NodeRole;
use crate::spec::Labels;
use crate::time::Timestamp;
use crate::unit::Span;

/// Response of `GET /v1/invitation`: what a machine needs to know before it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct InvitationView {
    /// Name of the new node. Absent if every name is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Role of the new node.
    pub role: NodeRole,
    /// Whether the cluster stores its data in ZFS.
    pub zfs: bool,
    /// Whether a node of the cluster runs containers.
    pub containers: bool,
}

/// Response of `GET /v1/audit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AuditView {
    /// Audit entries, oldest first.
    pub entries: Vec<AuditEntry>,
    /// Number of entries in the audit log.
    pub kept: u64,
}

/// A secret, as the API returns it: without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SecretView {
    /// Name of the secret.
    pub name: Name,
    /// The client that has set it.
    pub by: String,
    /// When it was set.
    pub set: Timestamp,
    /// Grains that use it.
    pub grains: Vec<Name>,
}

/// Body of `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    /// Name of the token.
    pub name: Name,
    /// Role of the client that uses the token.
    pub role: Role,
    /// Limits the token to grains with all of these labels. By default it is not limited.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub grains: Labels,
    /// The machine that can join with it. Only for the role `join`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Invited>,
    /// How long the token is valid. The default is a year, or an hour for the role `join`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Span>,
}

/// A token, as the API returns it: without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenView {
    /// Name of the token.
    pub name: Name,
    /// Role of the client that uses the token.
    pub role: Role,
    /// The token is limited to grains with all of these labels. Empty means no limit.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub grains: Labels,
    /// The machine that can join with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Invited>,
    /// The client that has created it.
    pub by: String,
    /// When it was created.
    pub created: Timestamp,
    /// When it expires.
    pub until: Timestamp,
    /// The node that has joined with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<String>,
    /// The name of the device, for the session of a browser and for a passkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// When a browser has last used it, to within an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_use: Option<Timestamp>,
    /// Whether it is a passkey.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passkey: bool,
    /// The nearest token from which it descends. Revoking that token also revokes this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Name>,
}

/// Response of `POST /v1/tokens`. The secret cannot be read again later.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TokenMade {
    /// The new token.
    pub token: TokenView,
    /// The token with its secret, for programs: `Authorization: Bearer …`.
    pub bearer: String,
    /// The connection string for `scrapctl context add` and `scrapd join`: the token, the addresses of nodes, and the
    /// certificates of the cluster's CA.
    pub pass: String,
}

impl std::fmt::Debug for TokenMade {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenMade").field("token", &self.token).finish_non_exhaustive()
    }
}
