//! The commands about backups.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::GrainDefinition;
use crate::backup::{Backup, BackupError, Keep, Origin};
use crate::id::{Epoch, GrainId, Name, NodeId, OperationId};
use crate::snapshot::{Guid, Snapshot};
use crate::spec::{GrainNetwork, TargetSpec};

/// A change of backup targets, of their catalogs, or of the work on them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum BackupCommand {
    // --- requests of operators
    /// Creates or changes a target.
    PutTarget { name: Name, if_index: Option<u64>, spec: TargetSpec },
    /// Removes a target that no policy uses, with its catalog. Its data stays.
    DeleteTarget { name: Name, if_index: Option<u64> },
    /// Adds a target of an earlier cluster with its catalog. Nothing is written to it until a backup is due.
    ImportTarget { name: Name, spec: TargetSpec, series: Vec<SeriesRecord> },
    /// Replaces the recovery key. `sealed` is encrypted like a secret.
    SetRecoveryKey { sealed: String },
    /// Requests backups or restore tests of these grains, on one target or on all of their policies.
    Request {
        grains: Vec<GrainId>,
        target: Option<Name>,
        test: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keep: Option<Keep>,
    },
    /// Exempts backups from pruning, or ends this.
    Keep { backups: Vec<Guid>, keep: Option<Keep> },
    /// Requests that all data on a target are verified.
    Verify { target: Name },
    /// Permits the next job to create the repository of a target again.
    Initialize { target: Name },
    /// Records from which cluster this one is recovered.
    SetOrigin { origin: Origin },
    /// Requests that all locks of a repository are removed.
    Unlock { target: Name },
    /// Requests that backups are deleted from their targets.
    Discard { backups: Vec<Guid> },
    /// Restores a backup: into the grain `grain`, or into a new grain with this id if `definition` is set.
    Restore {
        operation: OperationId,
        backup: Guid,
        grain: GrainId,
        #[serde(rename = "text")]
        definition: Option<GrainDefinition>,
    },
    /// Creates a grain from its data on `node`, which an earlier cluster has left. `epoch` is the highest one of its
    /// datasets. `base` is the newest snapshot of a copy; `None`: the node has the writable dataset.
    Adopt {
        operation: OperationId,
        grain: GrainId,
        record: SeriesRecord,
        node: NodeId,
        epoch: Epoch,
        base: Option<Snapshot>,
    },
    // --- decisions of the leader
    /// Begins a job on a target that has none. The log index of this entry identifies the job.
    BeginJob { target: Name, job: NewJob },
    /// Chooses the node that reads the snapshot of a backup.
    AssignJob { target: Name, job: u64, node: NodeId },
    /// Ends a job. With `error` it has failed. Otherwise it is repeated later, or is a restore test that has passed.
    EndJob { target: Name, job: u64, error: Option<BackupError> },
    // --- reports of nodes
    /// Reports the result of the part of a job that a node has performed.
    ReportJob { target: Name, job: u64, node: NodeId, result: JobResult },
    /// Reports which removable disk is plugged in.
    ReportDisk { target: Name, node: NodeId, disk: Option<Name> },
    /// Reports that a node has read damaged data from a target.
    ReportDamage { target: Name, node: NodeId, disk: Option<Name>, error: BackupError },
}

/// The work of a new job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum NewJob {
    /// Backs up a grain.
    Backup { grain: GrainId },
    /// Tests the restore of a backup.
    Test { backup: Guid },
    /// Prunes the target, and stores the configuration of the cluster on it.
    Maintain { node: NodeId },
    /// Compares stored data with their checksums.
    Verify { node: NodeId },
}

/// The result of a node's part of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum JobResult {
    /// The owner has taken the snapshot for a backup.
    Snapshot {
        snapshot: Snapshot,
        warning: Option<String>,
        /// The same for the other members of its group, from the same moment.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        group: Vec<(GrainId, Snapshot, Option<String>)>,
    },
    /// The target has the backup.
    Saved { backup: Backup },
    /// The catalog was compared with the target. `error` states which further step has failed.
    Maintained {
        changes: CatalogChanges,
        error: Option<BackupError>,
        /// Whether the target is a directory on a disk with the system or the data of the reporting node.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        on_own_disk: bool,
    },
    /// The verification has ended, and has found this damage.
    Verified {
        damage: Option<BackupError>,
        /// Whether the server of an append-only target has deleted a test snapshot.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        erasable: bool,
    },
    /// The work has failed.
    Failed { error: BackupError },
}

/// The differences between the catalog of a target and its content.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogChanges {
    /// Backups that the catalog lacks or describes wrongly, each with its series.
    pub found: Vec<(GrainId, Backup)>,
    /// The series of removed grains that the catalog lacks. `found` contains their backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub series: Vec<SeriesRecord>,
    /// Backups that the target has lost.
    pub missing: Vec<Guid>,
    /// Backups that are pruned.
    pub pruned: Vec<Guid>,
}

/// The backups of one grain on one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesRecord {
    /// Id of the grain with which the series began. A grain that is restored in its place continues the series.
    pub id: GrainId,
    /// The grain at the time of its last backup.
    pub definition: GrainDefinition,
    /// Its networks at that time, with the addresses that it had.
    pub networks: Vec<GrainNetwork>,
    /// The children of a volume at that time. Each has a series of its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<crate::spec::ChildVolume>,
    /// The backups, oldest first.
    pub backups: Vec<Backup>,
}

impl fmt::Display for BackupCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PutTarget { name, .. } => write!(f, "put target {name}"),
            Self::DeleteTarget { name, .. } => write!(f, "delete target {name}"),
            Self::ImportTarget { name, .. } => write!(f, "import target {name}"),
            Self::SetRecoveryKey { .. } => f.write_str("set the recovery key"),
            Self::Request { grains, test, .. } => {
                f.write_str(if *test { "test the restore of" } else { "back up" })?;
                grains.iter().try_for_each(|grain| write!(f, " {grain}"))
            }
            Self::Keep { backups, keep } => {
                f.write_str(if keep.is_some() {
                    "keep the backups"
                } else {
                    "release the backups"
                })?;
                backups.iter().try_for_each(|backup| write!(f, " {backup}"))
            }
            Self::Verify { target } => write!(f, "verify target {target}"),
            Self::Initialize { target } => write!(f, "create the repository of target {target}"),
            Self::SetOrigin { origin } => write!(f, "recover from cluster {}", origin.cluster),
            Self::ReportDamage { target, node, .. } => {
                write!(f, "node {node} reports damage on target {target}")
            }
            Self::Unlock { target } => write!(f, "remove the locks of target {target}"),
            Self::Discard { backups } => {
                f.write_str("delete the backups")?;
                backups.iter().try_for_each(|backup| write!(f, " {backup}"))
            }
            Self::Restore { backup, definition: Some(definition), .. } => {
                write!(f, "create grain {} from backup {backup}", definition.name)
            }
            Self::Restore { backup, grain, .. } => {
                write!(f, "restore grain {grain} from backup {backup}")
            }
            Self::Adopt { record, node, .. } => {
                write!(f, "create grain {} from its data on node {node}", record.definition.name)
            }
            Self::BeginJob { target, .. } => write!(f, "begin a job on target {target}"),
            Self::AssignJob { target, node, .. } => {
                write!(f, "assign the job on target {target} to node {node}")
            }
            Self::EndJob { target, .. } => write!(f, "end the job on target {target}"),
            Self::ReportJob { target, node, .. } => {
                write!(f, "node {node} reports its job on target {target}")
            }
            Self::ReportDisk { target, node, .. } => {
                write!(f, "node {node} reports the disks of target {target}")
            }
        }
    }
}
