//! Part of the replicated state: policies, networks, templates, tokens, secrets and other objects.

use std::collections::BTreeSet;

use scrap_schema::access::{Device, Grant, Passkey};
use scrap_schema::api::GitReport;
use scrap_schema::codes::Finding;
use scrap_schema::id::{Name, NodeId, TemplateId};
use scrap_schema::kind::{
    Kind as _, NotifierSpec, NotifierStatus, Notifiers, ObjectSpec, ObjectStatus,
};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{NetworkSpec, Policy};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

use super::Cluster;

/// A policy and when it was changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PolicyState {
    /// The policy.
    pub policy: Policy,
    /// Log index of its last change.
    pub modified: u64,
}

/// A network and when it was changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NetworkState {
    /// Its address pools.
    pub network: NetworkSpec,
    /// Log index of its last change.
    pub modified: u64,
}

/// Identifies an object by the name of its kind in manifests, and by its own name.
pub type ObjectKey = (String, Name);

/// An object of a kind that the cluster only stores, and when it was changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ObjectState {
    /// Its kind and its spec.
    pub object: ObjectSpec,
    /// Log index of its last change.
    pub modified: u64,
    /// What the leader records about it, with the log index of this record. Its kind defines the format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<(u64, ObjectStatus)>,
}

impl Cluster {
    /// Returns an object of a kind that the cluster only stores.
    #[must_use]
    pub fn object(&self, kind: &str, name: &Name) -> Option<&ObjectState> {
        self.objects.get(&(kind.to_owned(), name.clone()))
    }

    /// Returns the last report about the git branch or an empty one, and about when it was last sent.
    #[must_use]
    pub fn git_report(&self) -> (GitReport, Option<Timestamp>) {
        let state = self.objects.values().find(|it| it.object.kind == GitReport::KIND);
        let report = state.and_then(|it| GitReport::deserialize(&it.object.spec).ok());
        (report.unwrap_or_default(), state.and_then(|it| it.status.as_ref()?.1.of()))
    }
}

/// A template.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TemplateState {
    /// Template id.
    pub id: TemplateId,
    /// Name, for display and look-up.
    pub name: Name,
    /// The snapshot of the template. Every replica has it, and every grain from the template starts with it.
    pub guid: Guid,
    /// Space that it uses.
    pub size: Bytes,
    /// Processor architecture, as reported by `uname -m`.
    pub arch: String,
    /// Operating system: `linux`, `freebsd`.
    pub os: String,
    /// Description by the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// When it was imported.
    pub imported: Timestamp,
    /// The node on which it was imported.
    pub origin: NodeId,
    /// Nodes that have a replica.
    pub holders: BTreeSet<NodeId>,
    /// Log index of the last change by a user.
    pub modified: u64,
}

/// An API token. The state contains only a hash of its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenState {
    /// Hash of the secret.
    pub digest: String,
    /// Permissions of the token, and when it expires.
    pub grant: Grant,
    /// The user who created it.
    pub by: String,
    /// When it was created.
    pub created: Timestamp,
    /// The node that joined with this invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<NodeId>,
    /// How many times the invitation was used with a wrong secret.
    #[serde(default)]
    pub wrong: u32,
    /// The device, if this is the session of a browser or a passkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Box<Device>>,
    /// When a browser has last used it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_use: Option<Timestamp>,
}

impl TokenState {
    /// Returns the tokens from which it descends, oldest first.
    #[must_use]
    pub fn ancestors(&self) -> &[Name] {
        self.device.as_ref().map_or(&[], |it| &it.ancestors)
    }

    /// Returns whether it ends when another token is revoked.
    #[must_use]
    pub fn descends_from(&self, other: &Name) -> bool {
        self.ancestors().contains(other)
    }

    /// Returns its credential, if it is a passkey.
    #[must_use]
    pub fn passkey(&self) -> Option<&Passkey> {
        self.device.as_ref()?.passkey.as_ref()
    }

    /// Returns whether the token has expired at this time.
    #[must_use]
    pub fn has_ended(&self, now: Timestamp) -> bool {
        self.grant.until <= now
    }
}

/// An encrypted secret. Only nodes that can sign certificates can decrypt it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretState {
    /// The encrypted value.
    pub sealed: String,
    /// Identifies the key that decrypts the value.
    pub key: String,
    /// The user who set it.
    pub by: String,
    /// When it was set.
    pub set: Timestamp,
}

/// What a notifier has reported, and what it has to deliver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotifierRecord {
    /// The events up to this log index are reported.
    pub cursor: u64,
    /// The problems whose begin is reported, and when each was reported last.
    pub open: Vec<(Finding, Timestamp)>,
    /// The deliveries.
    pub status: NotifierStatus,
}

impl Cluster {
    /// Returns a notifier. A new one reports no events from before its creation.
    #[must_use]
    pub fn notifier(&self, name: &Name) -> Option<(NotifierSpec, NotifierRecord)> {
        let state = self.object(Notifiers::NAME, name)?;
        let record = state.status.as_ref().and_then(|(_, status)| status.of());
        let new = || NotifierRecord { cursor: state.modified, ..NotifierRecord::default() };
        Some((state.object.of::<Notifiers>()?, record.unwrap_or_else(new)))
    }

    /// Returns the names of all notifiers.
    pub fn notifier_names(&self) -> impl Iterator<Item = &Name> {
        self.objects.keys().filter(|(kind, _)| kind == Notifiers::NAME).map(|(_, name)| name)
    }
}
