//! Part of the replicated state: backup targets, their jobs, and the catalog of their backups.

use std::collections::BTreeSet;

use scrap_schema::backup::{Backup, BackupError, BackupFailure, Keep, RestoreTest, Verification};
use scrap_schema::command::SeriesRecord;
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::TargetSpec;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A backup target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetState {
    /// Where the target is.
    pub spec: TargetSpec,
    /// Log index of the last change by a user.
    pub modified: u64,
    /// Whether a job has reached the target. From then on no node creates a repository there, because a missing one
    /// means that its disk is not mounted.
    pub initialized: bool,
    /// The job that runs. There is at most one, so the jobs of the cluster never wait for each other's locks.
    pub job: Option<Job>,
    /// The removable disk that is plugged in.
    pub disk: Option<AttachedDisk>,
    /// Whether the target has to be pruned and to receive the configuration of the cluster.
    pub needs_maintenance: bool,
    /// Whether an operator has requested that all locks are removed.
    pub unlock: bool,
    /// When the maintenance last succeeded.
    pub maintained: Option<Timestamp>,
    /// Why the maintenance fails.
    pub failure: Option<BackupFailure>,
    /// The results of verifications: one entry, or one for each removable disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verifications: Vec<Verification>,
    /// Log index of a request to verify all data that has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_requested: Option<u64>,
    /// The node that has found the target on a disk with its own system or data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_disk_of: Option<NodeId>,
}

impl TargetState {
    /// Returns the results of the verifications of the target, or of its disk that is plugged in.
    #[must_use]
    pub fn verification(&self) -> Option<&Verification> {
        self.verifications.iter().find(|it| it.disk.as_ref() == self.disk_name())
    }

    /// Returns the damage that was found on the target, or on its disk that is plugged in.
    #[must_use]
    pub fn damage(&self) -> Option<&BackupError> {
        self.verification()?.damage.as_ref()
    }

    /// Returns whether anything may be deleted on the target. On a damaged one, an old backup can be the last intact
    /// one, and a prune can destroy what a repair needs.
    #[must_use]
    pub fn may_prune(&self) -> bool {
        self.spec.permits_deletion() && self.damage().is_none()
    }

    /// Returns whether it is a repository that all nodes can reach, and that has to be created. Only the maintenance
    /// does this, because two nodes at once would leave a key that does not fit the repository.
    #[must_use]
    pub fn awaits_creation(&self) -> bool {
        let spec = &self.spec;
        !self.initialized && spec.restic.is_some() && spec.node.is_none() && !spec.read_only
    }

    /// Returns the name of the removable disk that is plugged in.
    #[must_use]
    pub fn disk_name(&self) -> Option<&Name> {
        self.disk.as_ref().map(|disk| &disk.name)
    }

    /// Returns whether the target consists of removable disks, none of which is plugged in.
    #[must_use]
    pub fn lacks_disk(&self) -> bool {
        self.spec.removable.is_some() && self.disk.is_none()
    }
}

/// A removable disk that is plugged in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedDisk {
    /// Its name.
    pub name: Name,
    /// When it was plugged in.
    pub since: Timestamp,
    /// When an event last stated that it can be unplugged. Only a request or the schedule begins another job.
    pub released: Option<Timestamp>,
}

/// Work on a target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// Log index of the entry that began it.
    pub id: u64,
    /// When it began.
    pub began: Timestamp,
    /// When the present task began.
    pub task_began: Timestamp,
    /// The present task.
    pub task: Task,
    /// The node that performs the task, and the start of its daemon. `None`: the leader has the next step.
    pub worker: Option<(NodeId, BootId)>,
}

/// A part of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Task {
    /// The owner takes the snapshot for a backup.
    Snapshot { grain: GrainId, epoch: Epoch },
    /// A node that has the snapshot writes it to the target.
    Save { grain: GrainId, epoch: Epoch, snapshot: Snapshot, warning: Option<String> },
    /// The temporary grain `copy` is restored from a backup and started.
    Test { series: GrainId, backup: Guid, copy: GrainId, operation: OperationId },
    /// A node prunes the target, and writes the configuration of the cluster to it.
    Maintain,
    /// A node compares stored data with their checksums: the part with this number, or all of them.
    Verify { part: Option<u32> },
}

/// Identifies a series: the name of its target and its id.
pub type SeriesKey = (Name, GrainId);

/// The backups of one grain on one target, and the results of the last jobs. It stays when the grain is removed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Series {
    /// The grain and its backups.
    pub record: SeriesRecord,
    /// Log index of a request for a backup that has not ended.
    pub requested: Option<u64>,
    /// The same for a restore test.
    pub test_requested: Option<u64>,
    /// Why backups fail.
    pub failure: Option<BackupFailure>,
    /// The last successful restore test.
    pub last_test: Option<RestoreTest>,
    /// Why restore tests fail.
    pub test_failure: Option<BackupFailure>,
    /// Backups that an operator has deleted, and that the target still has.
    pub discarded: BTreeSet<Guid>,
    /// The node that made the last backup.
    pub reader: Option<NodeId>,
    /// How long requested backups are kept, with the log index of the first request. It stays until they have succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_requested: Option<(u64, Keep)>,
    /// The next backup, whose snapshot was taken together with that of another member of the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepared: Option<Job>,
}

impl Series {
    /// Creates a series on which no job has worked.
    #[must_use]
    pub fn new(record: SeriesRecord) -> Self {
        Self {
            record,
            requested: None,
            test_requested: None,
            failure: None,
            last_test: None,
            test_failure: None,
            discarded: BTreeSet::new(),
            reader: None,
            keep_requested: None,
            prepared: None,
        }
    }

    /// Returns the backups that can be restored, oldest first.
    pub fn backups(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.record.backups.iter().filter(|backup| !self.discarded.contains(&backup.id))
    }

    /// Returns the newest backup without a warning.
    #[must_use]
    pub fn last_good(&self) -> Option<&Backup> {
        self.backups().rfind(|backup| backup.warning.is_none())
    }
}

/// The backup from which a grain gets its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSource {
    /// The operation that began the restore.
    pub operation: OperationId,
    /// The target.
    pub target: Name,
    /// The backup.
    pub backup: Backup,
}

/// The relations of a grain to backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GrainBackups {
    /// The series that the grain continues, because it was restored in the place of a removed grain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub series: Option<GrainId>,
    /// The backup that is being restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<BackupSource>,
    /// Whether the grain exists only for a restore test.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_test: bool,
}
