//! Roles of clients, and the permissions of tokens. The API defines the role that each endpoint requires.
//!
//! **Invariant:** tokens are identified by their name.
//!
//! **Never:** check whether a change is allowed in the present state. `apply` does that.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::node::NodeRole;
use crate::spec::Labels;
use crate::time::Timestamp;

/// Role of a client. `join` only permits a machine to join. Each of the other roles includes the permissions of those
/// before it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Add one machine to the cluster, once.
    Join,
    /// Read where grains run and whether the cluster is healthy. For programs outside the cluster.
    Integration,
    /// Read everything except the data inside grains.
    Viewer,
    /// Use grains: start and stop them, work inside them, take snapshots and restore them.
    Owner,
    /// Create, change, move and remove grains.
    Operator,
    /// Everything, including nodes, networks, policies, templates and tokens.
    Admin,
}

impl Role {
    /// All roles, from the least to the most permissions.
    pub const ALL: [Self; 6] =
        [Self::Join, Self::Integration, Self::Viewer, Self::Owner, Self::Operator, Self::Admin];

    /// Returns the name of the role.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Integration => "integration",
            Self::Viewer => "viewer",
            Self::Owner => "owner",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.word() == text);
        found.ok_or_else(|| {
            let words = Self::ALL.map(Self::word).join(", ");
            let text: String = text.chars().take(40).collect();
            format!("`{text}` is not a role: use one of {words}")
        })
    }
}

/// Permissions of a token. Never contains the secret of the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Role of the client that uses the token.
    pub role: Role,
    /// The token is limited to grains with all of these labels. Empty means no limit.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub grains: Labels,
    /// The machine that can join with the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Invited>,
    /// When the token expires.
    pub until: Timestamp,
}

/// What the token of a browser, or a passkey, has in addition to its permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Its name for people.
    pub name: String,
    /// The tokens from which it descends, oldest first: a passkey from the session that has added it, and a session
    /// from its passkey.
    pub ancestors: Vec<Name>,
    /// When the passkeys expire that descend from it.
    pub passkeys_until: Timestamp,
    /// The credential, if this is a passkey. Such a token has no secret.
    pub passkey: Option<Passkey>,
}

/// The public part of a WebAuthn credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passkey {
    /// The host name for which it is valid.
    pub host: String,
    /// Its id, key and counter, in the JSON of `webauthn-rs`.
    pub credential: String,
}

/// The machine that an invitation is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Invited {
    /// Role of the new node.
    #[serde(default)]
    pub role: NodeRole,
    /// Name of the new node. By default every name is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Whether the node is a worker, which runs grains and never votes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
}

impl Grant {
    /// Checks that role, grains and node are consistent.
    ///
    /// # Errors
    /// Returns what is inconsistent, and what to write instead.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let bound = !self.grains.is_empty();
        match (self.role, &self.node) {
            (Role::Join | Role::Admin, _) if bound => {
                Err(("a token with this role cannot be limited to some grains", "remove `grains`"))
            }
            (Role::Join, None) => Err((
                "a token with the role `join` needs `node`",
                "add `node`: `{}` permits a data node with any name",
            )),
            (Role::Join, Some(Invited { role: NodeRole::Witness, worker: true, .. })) => {
                Err(("a witness cannot be a worker, because it only votes", "remove `worker`"))
            }
            (Role::Join, Some(_)) => Ok(()),
            (_, Some(_)) => Err(("`node` is only allowed with the role `join`", "remove `node`")),
            (Role::Owner, None) if !bound => Err((
                "a token with the role `owner` needs `grains`",
                "set `grains` to the labels of the grains, such as owner=ana",
            )),
            (_, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_round_trip() {
        for role in Role::ALL {
            assert_eq!(role.word().parse(), Ok(role));
            assert_eq!(serde_json::to_string(&role).unwrap(), format!("\"{role}\""));
        }
        assert!("root".parse::<Role>().unwrap_err().contains("viewer"));
        assert!(Role::ALL.is_sorted());
    }

    #[test]
    fn invalid_grants_are_rejected() {
        let grains = Labels::from([("owner".to_owned(), "ana".to_owned())]);
        let node = Some(Invited { role: NodeRole::Data, name: None, worker: true });
        let check = |role, grains: &Labels, node: &Option<Invited>| {
            let (grains, node) = (grains.clone(), node.clone());
            Grant { role, grains, node, until: Timestamp(1) }.check().is_ok()
        };
        let none = Labels::new();
        for role in Role::ALL {
            let may_be_unlimited = ![Role::Join, Role::Owner].contains(&role);
            assert_eq!(check(role, &none, &None), may_be_unlimited, "{role} for everything");
            let some = ![Role::Join, Role::Admin].contains(&role);
            assert_eq!(check(role, &grains, &None), some, "{role} for some grains");
            assert_eq!(check(role, &none, &node), role == Role::Join, "{role} for a machine");
            assert!(!check(role, &grains, &node), "{role} for both");
        }
    }
}
