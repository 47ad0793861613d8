//! The kinds that placement, fencing or failover must know. Each has commands and rows of its own.

use super::{Kind, Noun};
use crate::api::{GrainView, NetworkView, NodeView, PolicyView, TargetView, VolumeView};
use crate::manifest::ManifestKind;
use crate::spec::{
    GrainDocument, NetworkSpec, NodeSpec, Policy, TargetSpec, Template, VolumeSpec, app,
};

/// The kind `Grain`.
#[derive(Debug)]
pub struct Grains;

impl Kind for Grains {
    const NAME: &str = "Grain";
    const NOUN: Noun = Noun { word: "grain", plural: "grains" };
    const DESCRIPTION: &str = "A service of a user: a program or a container with its data. It runs on one node at a time.";
    type Spec = GrainDocument;
    type View = GrainView;

    fn complete(spec: &mut GrainDocument) {
        if spec.app.is_some() && matches!(spec.template, Template::Process | Template::Oci) {
            spec.template = Template::Oci;
            spec.health.get_or_insert_with(app::default_health);
            let of_proxy = spec.proxy.iter().flat_map(|proxy| proxy.secrets());
            for secret in spec.app.iter().flat_map(|app| &app.secret).chain(of_proxy) {
                if !spec.secrets.contains(secret) {
                    spec.secrets.push(secret.clone());
                }
            }
        }
    }

    fn wrap(spec: GrainDocument) -> ManifestKind {
        ManifestKind::Grain(spec.into())
    }
}

/// The kind `Volume`.
#[derive(Debug)]
pub struct Volumes;

impl Kind for Volumes {
    const NAME: &str = "Volume";
    const NOUN: Noun = Noun { word: "volume", plural: "volumes" };
    const DESCRIPTION: &str =
        "Files that several grains share. They run on its node, and move and fail over with it.";
    const SPEC_IS_OPTIONAL: bool = true;
    type Spec = VolumeSpec;
    type View = VolumeView;

    fn wrap(spec: VolumeSpec) -> ManifestKind {
        ManifestKind::Grain(spec.into())
    }
}

/// The kind `Policy`.
#[derive(Debug)]
pub struct Policies;

impl Kind for Policies {
    const NAME: &str = "Policy";
    const NOUN: Noun = Noun { word: "policy", plural: "policies" };
    const DESCRIPTION: &str =
        "Rules for a class of grains: its copies, its failover, its snapshots and its backups.";
    type Spec = Policy;
    type View = PolicyView;

    fn wrap(spec: Policy) -> ManifestKind {
        ManifestKind::Policy(spec)
    }
}

/// The kind `Node`.
#[derive(Debug)]
pub struct Nodes;

impl Kind for Nodes {
    const NAME: &str = "Node";
    const NOUN: Noun = Noun { word: "node", plural: "nodes" };
    const DESCRIPTION: &str =
        "Settings of a node. Facts about the machine are measured and cannot be set.";
    const SPEC_IS_OPTIONAL: bool = true;
    type Spec = NodeSpec;
    type View = NodeView;

    fn wrap(spec: NodeSpec) -> ManifestKind {
        ManifestKind::Node(spec)
    }
}

/// The kind `Network`.
#[derive(Debug)]
pub struct Networks;

impl Kind for Networks {
    const NAME: &str = "Network";
    const NOUN: Noun = Noun { word: "network", plural: "networks" };
    const DESCRIPTION: &str =
        "Address pools for grains. A grain keeps its addresses on every node.";
    type Spec = NetworkSpec;
    type View = NetworkView;

    fn wrap(spec: NetworkSpec) -> ManifestKind {
        ManifestKind::Network(spec)
    }
}

/// The kind `BackupTarget`.
#[derive(Debug)]
pub struct Targets;

impl Kind for Targets {
    const NAME: &str = "BackupTarget";
    const NOUN: Noun = Noun { word: "target", plural: "targets" };
    const TITLE: &str = "backup target";
    const DESCRIPTION: &str =
        "Storage for backups outside of the cluster. Policies name the targets of their grains.";
    type Spec = TargetSpec;
    type View = TargetView;

    fn wrap(spec: TargetSpec) -> ManifestKind {
        ManifestKind::Target(spec)
    }
}
