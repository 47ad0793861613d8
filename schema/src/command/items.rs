//! The objects of manifests, as commands contain them.

use serde::{Deserialize, Serialize};

use crate::id::{GrainId, Name, OperationId};
use crate::kind::ObjectSpec;
use crate::spec::{GrainSpec, Labels, NetworkSpec, NodeSpec, Policy, TargetSpec};

/// Definition of a grain, as in its manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrainDefinition {
    /// Name of the grain.
    pub name: Name,
    /// Labels of the grain.
    pub labels: Labels,
    /// Annotations of the grain.
    pub annotations: Labels,
    /// Spec of the grain.
    pub spec: GrainSpec,
}

/// One object of an `apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[expect(clippy::large_enum_variant, reason = "an apply is rare and mostly of grains")]
pub enum ApplyItem {
    /// Creates or changes a grain.
    Grain {
        /// Id of the grain if it does not exist yet.
        new_id: GrainId,
        /// Id of the operation that creates the grain if it does not exist yet.
        operation: OperationId,
        /// New definition of the grain.
        #[serde(rename = "text")]
        definition: GrainDefinition,
    },
    /// Creates or changes a policy.
    Policy {
        /// Name of the policy.
        name: Name,
        /// The new policy.
        policy: Policy,
    },
    /// Changes labels and spec of a node.
    Node {
        /// Name of the node.
        name: Name,
        /// New labels.
        labels: Labels,
        /// New spec.
        spec: NodeSpec,
    },
    /// Creates or changes a network.
    Network {
        /// Name of the network.
        name: Name,
        /// The new network.
        network: NetworkSpec,
    },
    /// Creates or changes a backup target.
    Target {
        /// Name of the target.
        name: Name,
        /// The new target.
        spec: TargetSpec,
    },
    /// Creates or changes an object of another kind.
    Object {
        /// Name of the object.
        name: Name,
        /// Its kind and its new spec.
        object: ObjectSpec,
    },
}

impl ApplyItem {
    /// Returns the kind and the name of the object, as a manifest contains them.
    #[must_use]
    pub fn kind_and_name(&self) -> (&str, &Name) {
        match self {
            Self::Grain { definition, .. } => (definition.kind(), &definition.name),
            Self::Policy { name, .. } => ("Policy", name),
            Self::Node { name, .. } => ("Node", name),
            Self::Network { name, .. } => ("Network", name),
            Self::Target { name, .. } => ("BackupTarget", name),
            Self::Object { name, object } => (&object.kind, name),
        }
    }
}

impl GrainDefinition {
    /// Returns its kind in manifests: `Grain` or `Volume`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        if self.spec.is_volume() { "Volume" } else { "Grain" }
    }
}
