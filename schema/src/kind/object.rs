//! The spec of an object that the cluster only stores.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Kind, kind_named};
use crate::feature::Feature;
use crate::spec::needs::Needs;

/// A spec of any kind that has no commands of its own. It is JSON, so that the log, the state and the backups need no
/// change for a new kind. The parser of manifests has validated it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectSpec {
    /// The name of its kind in manifests.
    pub kind: String,
    /// The spec.
    pub spec: Value,
}

impl ObjectSpec {
    /// Returns a spec in this form.
    pub fn new<K: Kind>(spec: &K::Spec) -> Self {
        Self { kind: K::NAME.to_owned(), spec: serde_json::to_value(spec).unwrap_or_default() }
    }

    /// Returns the spec if it is one of this kind.
    #[must_use]
    pub fn of<K: Kind>(&self) -> Option<K::Spec> {
        K::Spec::deserialize(&self.spec).ok().filter(|_| self.kind == K::NAME)
    }
}

/// What the leader records about such an object. It is JSON for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectStatus(Value);

impl ObjectStatus {
    /// Returns a status in this form.
    pub fn new(status: &impl Serialize) -> Self {
        Self(serde_json::to_value(status).unwrap_or_default())
    }

    /// Returns the status if it has this type.
    #[must_use]
    pub fn of<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(&self.0).ok()
    }
}

impl Needs for ObjectSpec {
    fn needs(&self) -> Option<Feature> {
        kind_named(&self.kind).and_then(|kind| (kind.needs)(&self.spec))
    }
}

pub(super) fn needs<K: Kind>(spec: &Value) -> Option<Feature> {
    K::Spec::deserialize(spec).ok().needs()
}
