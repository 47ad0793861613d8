//! Backups and their targets, as the API accepts and returns them.

use serde::{Deserialize, Serialize};

use super::MetadataView;
use crate::backup::{Backup, BackupError, BackupFailure, Keep, RestoreTest, Verification};
use crate::codes::Finding;
use crate::id::{GrainId, Name, OperationId};
use crate::snapshot::Guid;
use crate::spec::{KeepRule, TargetSpec};
use crate::time::Timestamp;

/// A backup target, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TargetView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `BackupTarget`.
    pub kind: String,
    /// Name of the target.
    pub metadata: MetadataView,
    /// Where the target is.
    pub spec: TargetSpec,
    /// Current state.
    pub status: TargetStatus,
}

/// Current state of a backup target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TargetStatus {
    /// Whether a job runs, or is about to begin. A removable disk must not be unplugged meanwhile.
    pub busy: bool,
    /// Description of the job that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The removable disk that is plugged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// When the target was last pruned and received the configuration of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintained: Option<Timestamp>,
    /// Why this fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<BackupFailure>,
    /// Grains whose backups on this target fail.
    pub failing: Vec<Name>,
    /// Number of backups of grains.
    pub backups: u32,
    /// Time of the newest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<Timestamp>,
    /// The results of its verifications. Each removable disk has its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verifications: Vec<Verification>,
    /// Why the target protects less than it seems to: `target-unused` and `target-on-own-disk`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Finding>,
}

/// The backups of one grain on one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Name of the grain.
    pub grain: Name,
    /// Whether the grain was removed.
    pub removed: bool,
    /// Name of the target.
    pub target: Name,
    /// Time of the last backup without a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_good: Option<Timestamp>,
    /// When the next backup is due. Absent if the policy of the grain does not use the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Timestamp>,
    /// Whether a backup or a restore test is requested and has not ended.
    pub pending: bool,
    /// Whether the last good backup is older than the policy permits.
    pub overdue: bool,
    /// The warning of the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Why backups fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<BackupFailure>,
    /// The last successful restore test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_test: Option<RestoreTest>,
    /// Why restore tests fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test_failure: Option<BackupFailure>,
    /// Why the target cannot be pruned, or cannot receive the configuration that a recovery needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_failure: Option<BackupError>,
    /// The damage that was found on the target. It may affect any of its backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<BackupError>,
    /// Whether the target gets no new backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The node whose own disk contains the target. These backups would be lost with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_disk_of: Option<Name>,
    /// The grain's data that has no current backup, such as `volume photos` or `directory films`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// The grain's volumes that have not passed a restore test.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untested: Vec<Name>,
}

/// An element of `GET /v1/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSeriesView {
    /// Identifies the grain, because several removed grains can have one name. It is the same on all targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<GrainId>,
    /// Whether the grain is in the trash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trashed: bool,
    /// The grain, the target, and the results of the last jobs.
    pub status: BackupStatus,
    /// The backups, oldest first.
    pub backups: Vec<Backup>,
}

/// The backups of all grains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    /// The grain whose last good backup is the oldest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_backup: Option<GrainTime>,
    /// The grain whose last successful restore test is the oldest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_test: Option<GrainTime>,
    /// Grains without any backup.
    pub without_backup: Vec<Name>,
    /// Grains with a backup that have passed no restore test.
    pub without_test: Vec<Name>,
}

/// A grain, and when something was last done for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GrainTime {
    /// Name of the grain.
    pub grain: Name,
    /// The time.
    pub at: Timestamp,
}

/// `POST /v1/backups`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct BackupBody {
    /// The grains. The default is all grains whose policies make backups.
    pub grains: Vec<Name>,
    /// The target. The default is all targets of their policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Name>,
    /// Test the restore of the newest backups instead of making new ones.
    pub test: bool,
    /// How long the new backups are exempt from pruning. The default is 7d, unless their policy sets `keep-last`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
}

/// `POST /v1/backups/keep`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupKeepBody {
    /// The backups.
    pub backups: Vec<Guid>,
    /// How long they are exempt from pruning. Without it, only their policy decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
}

/// `POST /v1/backups/{id}/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct BackupRestoreBody {
    /// Name of a new grain that gets the data. By default the grain of the backup gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Whether the new grain with this name is started.
    pub running: bool,
    /// Only return what would happen.
    pub dry_run: bool,
}

/// `POST /v1/backups/discard`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupDiscardBody {
    /// The backups to delete.
    pub backups: Vec<Guid>,
}

/// `GET /v1/policies/{name}/simulation`: the backups that a policy keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SimulationView {
    /// Number of backups that are made in the simulated time.
    pub made: u32,
    /// End of the simulated time.
    pub until: Timestamp,
    /// The backups that exist then, oldest first.
    pub kept: Vec<KeptBackup>,
}

/// A backup in a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KeptBackup {
    /// When it is made.
    pub time: Timestamp,
    /// The rule that keeps it.
    pub rule: KeepRule,
}

/// The recovery key of the cluster.
#[derive(Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryKeyBody {
    /// The key. The part before the dot is the password of the targets.
    pub key: String,
}

/// `POST /v1/recover/target`.
#[derive(Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RecoverBody {
    /// The target with the backups of the earlier cluster.
    pub target: TargetSpec,
    /// The recovery key of the earlier cluster.
    pub key: String,
    /// Use the newest backups until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// Only return what would happen.
    #[serde(default)]
    pub dry_run: bool,
    /// Only try the recovery: the targets are read-only, and the grains have no network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rehearse: bool,
    /// Id of the earlier cluster. It is required if several have written to the target at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

/// `POST /v1/recover/pools`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct RecoverPoolsBody {
    /// Only return what would happen.
    pub dry_run: bool,
}

/// The result of a recovery, or its preview.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryView {
    /// Description of the source.
    pub source: String,
    /// The objects other than grains that are created, such as `policy mail`.
    pub objects: Vec<String>,
    /// The grains that are created.
    pub grains: Vec<RecoveredGrain>,
    /// What is not recovered, with the reasons.
    pub missing: Vec<String>,
    /// Warnings for the operator, such as grains for which no node has room.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A grain that a recovery creates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoveredGrain {
    /// Its name.
    pub name: Name,
    /// The origin and the time of its data.
    pub data: String,
    /// The operation that ends when it runs. Absent in a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
}
