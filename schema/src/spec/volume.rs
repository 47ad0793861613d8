//! Volumes, and their mounts in grains.
//!
//! The cluster stores a volume as a grain without a program, so that copies, snapshots, backups, moves and failovers
//! have one implementation.

use serde::{Deserialize, Serialize};

use super::{GrainSpec, Placement, Resources, Workload, default_policy};
use crate::id::{GrainId, Name};
use crate::unit::{Bytes, MilliCpu};

/// Desired state of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct VolumeSpec {
    /// Limit for its files, which placement reserves on each node that has them. By default there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// Name of the policy for its copies, failover, snapshots and backups.
    #[serde(default = "default_policy")]
    pub policy: Name,
    /// Requirements and preferences for its node.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub placement: Placement,
    /// Name of a pool under `[pools]` in the configuration of nodes. A node without it uses its main pool. Data that a
    /// node already has stays in its pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// An existing ZFS dataset that becomes the volume. Only an admin can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopt: Option<Adoption>,
}

/// The dataset that a volume was made of. It returns to its name when the volume is released or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Adoption {
    /// The node that has the dataset.
    pub node: Name,
    /// Name of the dataset, such as `tank/photos`. It must be in one of the pools that SCRAP uses on the node.
    pub dataset: String,
}

/// Maximum number of the child datasets that are adopted with a dataset.
pub const CHILDREN_MAX: usize = 64;

/// A dataset at any depth below one that is about to be adopted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundChild {
    /// Its name below the adopted dataset, such as `kids/old`.
    pub dataset: String,
    /// As in [`ChildVolume`].
    pub path: Option<String>,
}

/// A volume that was made of a child dataset. Grains get it with its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ChildVolume {
    /// Name of the volume.
    pub name: Name,
    /// The id that it had at first, which its backups keep.
    #[schema(value_type = String)]
    pub series: GrainId,
    /// Its relative path in the parent. Absent if the dataset was not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// A volume, or a directory of the node, in a grain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct VolumeMount {
    /// Name of the volume. The grain runs on its node, and moves and fails over with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Instead of `name`: a name under `[directories]` in the configuration of nodes. Only an admin can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Name>,
    /// Absolute path in the grain, or in all services of an application.
    /// Without it, services need a mount of the kind `shared`, and a program of the template `process` finds the path
    /// in the variable `SCRAP_VOLUME_<NAME>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether the grain cannot change the files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The user id that the owner of the top directory has in this grain. By default all grains have the same ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<u32>,
    /// The group id that the group of the top directory has in this grain. The default is the number of `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
}

impl VolumeMount {
    /// Returns the name of the volume or of the directory.
    #[must_use]
    pub fn source(&self) -> &str {
        self.name.as_ref().or(self.directory.as_ref()).map_or("", Name::as_str)
    }

    /// Returns whether the node has to convert the owners of files.
    #[must_use]
    pub fn needs_idmap(&self) -> bool {
        self.user.or(self.group).is_some() || self.name.is_some() && !self.read_only
    }
}

impl GrainSpec {
    /// Returns the names of the volumes that the grain mounts.
    pub fn volume_names(&self) -> impl Iterator<Item = &Name> {
        self.program().volumes.iter().filter_map(|mount| mount.name.as_ref())
    }

    /// Returns the names of the volumes that the grain can change.
    pub fn written_volumes(&self) -> impl Iterator<Item = &Name> {
        self.program()
            .volumes
            .iter()
            .filter(|mount| !mount.read_only)
            .filter_map(|mount| mount.name.as_ref())
    }

    /// Returns the names of the directories that the node of the grain must offer.
    pub fn directories(&self) -> impl Iterator<Item = &Name> {
        self.program().volumes.iter().filter_map(|mount| mount.directory.as_ref())
    }

    /// Changes the spec of a copy of a grain, so that it takes nothing from the original and cannot change shared files.
    pub fn share_nothing_writable(&mut self) {
        match &mut self.workload {
            Workload::Process { program, .. } => {
                (program.devices, program.volumes) = (vec![], vec![])
            }
            Workload::System { program, .. } | Workload::Application { program, .. } => {
                program.devices.clear();
                program.volumes.iter_mut().for_each(|mount| mount.read_only = true);
            }
            Workload::Volume { adopt, .. } => *adopt = None,
        }
    }
}

impl From<VolumeSpec> for GrainSpec {
    fn from(VolumeSpec { size, policy, placement, pool, adopt }: VolumeSpec) -> Self {
        let (cpu, memory, disk) = (MilliCpu(0), Bytes(0), size.unwrap_or_default());
        let resources = Resources { cpu, memory, disk, ..Resources::default() };
        Self { workload: Workload::Volume { pool, adopt }, resources, policy, placement }
    }
}

impl From<&GrainSpec> for VolumeSpec {
    fn from(spec: &GrainSpec) -> Self {
        Self {
            size: Some(spec.resources.disk).filter(|size| size.0 > 0),
            policy: spec.policy.clone(),
            placement: spec.placement.clone(),
            pool: spec.pool().cloned(),
            adopt: spec.adoption().cloned(),
        }
    }
}
