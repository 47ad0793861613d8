//! Bodies of the HTTP API `/v1`, for `scrapctl` and other programs.
//!
//! **Invariant:** new versions only add to the bodies. Requests with unknown fields are rejected. Clients ignore
//! unknown fields in responses.
//!
//! **Never:** expose internal data by accident. The API returns views, which are types of their own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::codes::Finding;
use crate::event::Event;
use crate::id::{Epoch, GrainId, Name, OperationId};
use crate::operation::{OperationBlocker, OperationState, Phase, Summary};
use crate::snapshot::{Guid, Snapshot};
use crate::spec::{Labels, Policy};
use crate::text::display_as_serialized;
use crate::time::Timestamp;
use crate::unit::Bytes;

mod backups;
mod bodies;
mod checks;
mod file_mode;
mod forecast;
mod git;
mod grains;
mod images;
mod join;
mod lease;
mod login;
mod logs;
mod maintenance;
mod nodes;
mod power;
mod prepare;
mod prune;
mod quorum;
mod session;
mod snapshots;
mod source;
mod sync;
mod systems;
mod tokens;
mod trash;
mod upgrade;
mod usage;
mod volumes;

pub use backups::{
    BackupBody, BackupDiscardBody, BackupKeepBody, BackupRestoreBody, BackupSeriesView,
    BackupStatus, BackupSummary, GrainTime, KeptBackup, RecoverBody, RecoverPoolsBody,
    RecoveredGrain, RecoveryKeyBody, RecoveryView, SimulationView, TargetStatus, TargetView,
};
pub use bodies::{
    ApplyAction, ApplyResult, ApplyView, CandidateView, CloneBody, ConfirmOffBody, DiscardBody,
    DrainBody, DryRun, FailoverBody, FenceTest, FieldChange, ForkBody, LayerUsage, MigrateBody,
    PlacementView, PromoteBody, RenameBody, RestoreBody, ServiceActivity, ServiceRestarts,
    ServiceView, ServicesView, SnapshotBody,
};

pub use checks::{CheckResult, CheckView, NodeChecks};
pub use file_mode::{PACKED_FILE, file_mode, file_type};
pub use forecast::{
    FailureView, ForecastOutcome, ForecastStart, ForecastView, GrainForecastView, MoveView,
    RebalanceView,
};
pub use git::GitReport;
pub use grains::{
    Condition, CopyView, FailoverView, GrainState, GrainStatus, GrainUsage, GrainView,
    ResourcesView,
};

pub use images::{
    ImageView, KeptImageView, LayerProgress, NewerImagesView, PrunedView, PullBody, PullEvent,
    PullFailure, UndoneView, UpdatesView,
};
pub use join::{JoinBody, Joined};
pub use lease::{ArmBody, DisarmBody, DisarmedView, LeaseView, TimingBody};
pub use login::{LOGIN_PREFIX, LoginBody, LoginCompletion, LoginStarted, LoginView, is_login};
pub use logs::ServiceFilter;
pub use maintenance::{HealthRestartView, MaintenanceBody, MaintenanceView};
pub use nodes::{NodeState, NodeStatus, NodeView, VolumePoolView};
pub use power::{PowerBody, WakeBody, WakeView};
pub use prepare::{PrepareBody, PreparedSecret, PreparedView};
pub use prune::{CLONE_OF, check_prune};
pub use quorum::{MemberView, QuorumView};
pub use session::{
    ChallengeBody, ChallengeView, LinkBody, LinkView, PasskeyBody, PasskeyResponse, SessionBody,
    SessionUser, SessionView,
};
pub use source::{
    AppliedProject, FileRole, MergeBody, MergeMode, MergedView, ProjectSource, SourceContent,
    SourceEdit, SourceFile, SourceFileView, SourceVariable, SourceView, source_secret,
};
pub use usage::UsageView;
pub use volumes::{GrainDeviceView, NodeDeviceView, VolumeUser, VolumeView};

pub use snapshots::{FileKind, FileView, FolderView, SnapshotPurpose, SnapshotView, SnapshotsView};

pub use sync::{SyncStatus, SyncView};
pub use systems::{
    AddressView, ChangeKind, ConsoleBody, MissingFiles, NetworkStatus, NetworkView, OrphanChange,
    OrphanCopyBody, OrphanDiff, OrphanMount, TemplateStatus, TemplateView, Window, terminal,
};

pub use tokens::{AuditView, InvitationView, SecretView, TokenBody, TokenMade, TokenView};
pub use trash::{TRASH_KEPT, data_in_trash};
pub use upgrade::{UpgradeView, is_older, missing_upgrades};

/// Default port of the API.
pub const API_PORT: u16 = 7272;
/// Default port for connections between nodes.
pub const PEER_PORT: u16 = 7273;

/// Header with the log index of the state from which a response was made.
pub const HEADER_INDEX: &str = "x-scrap-index";
/// Header of a stale response: milliseconds since the responding node was last known to be up to date.
pub const HEADER_AGE: &str = "x-scrap-age-ms";
/// Header with the epoch of a grain, in which it ran when a response with its log began.
pub const HEADER_EPOCH: &str = "x-scrap-epoch";
/// Header with the names of the nodes whose part is missing in a response.
pub const HEADER_MISSING: &str = "x-scrap-missing";
/// Header that identifies the repetitions of one request, so that it takes effect once.
pub const HEADER_IDEMPOTENCY_KEY: &str = "idempotency-key";

/// `GET /v1`: the responding node, and the features of its API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiInfo {
    /// Version of the daemon.
    pub version: String,
    /// Version of the API: `v1`.
    pub api: String,
    /// Additions to the API since its first release.
    pub extensions: Vec<String>,
    /// Name of the cluster.
    pub cluster: Name,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Name of the responding node.
    pub node: Name,
}

/// Health of the cluster in one word.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterHealth {
    /// All grains that should run are running, and their copies are as many and as new as the nodes allow.
    Healthy,
    /// All grains that should run are running, but something needs attention.
    Degraded,
    /// A grain that should run does not, or there is no leader.
    Critical,
}

display_as_serialized!(ClusterHealth, GrainState, NodeState);

/// `GET /v1/cluster`: whether the cluster is healthy, and the reasons if it is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Name of the cluster.
    pub name: Name,
    /// Health in one word.
    pub health: ClusterHealth,
    /// Why the cluster is not `healthy`, most important reason first.
    pub reasons: Vec<String>,
    /// Properties of the cluster that its operator may have chosen, such as too few nodes for copies or for automatic
    /// failover, or the maintenance of a grain. They do not affect `health`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notices: Vec<String>,
    /// The reasons and then the notices, with codes.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub findings: Vec<Finding>,
    /// The leader, if one is known.
    pub leader: Option<Name>,
    /// Log index of this response.
    pub index: u64,
    /// Names of the voters.
    pub voters: Vec<Name>,
    /// Number of nodes whose lease is renewed. `null` if no leader is known here.
    pub nodes_online: Option<u32>,
    /// Number of all nodes.
    pub nodes: u32,
    /// Number of grains that respond. `null` if no leader is known here.
    pub grains_running: Option<u32>,
    /// Number of grains that should run.
    pub grains_wanted: u32,
    /// Number of grains outside the trash.
    pub grains: u32,
    /// Largest data loss that the failure of one node could cause now, in milliseconds.
    pub worst_lag_ms: Option<u64>,
    /// The grain with this data loss.
    pub worst_lag_grain: Option<Name>,
    /// Actions that the leader has postponed, with the reasons.
    pub waiting: Vec<WaitingView>,
    /// Number of orphans.
    pub orphans: u32,
    /// The lease timeouts.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub lease: Option<LeaseView>,
    /// Nodes that are disarmed for maintenance, or the whole cluster. Their grains do not fail over automatically.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub disarmed: Vec<DisarmedView>,
    /// Grains that still run under a lease which they do not need any more. The maintenance must not begin until this
    /// list is empty.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub disarming: Vec<Name>,
    /// Grains that need a lease and do not run under it yet. They do not fail over automatically.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub arming: Vec<Name>,
    /// Age of the backups and restore tests.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub backups: Option<BackupSummary>,
}

/// An action that the leader has postponed, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitingView {
    /// The object that it is about: `grain web`, `node ada`.
    pub subject: String,
    /// Why the leader waits.
    pub reason: String,
    /// Advice for the operator.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

/// `GET /v1/cluster/hash`: a hash of the replicated state. It must be the same on all nodes at the same index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StateHash {
    /// Name of the responding node.
    pub node: Name,
    /// Log index of the state.
    pub index: u64,
    /// Hash of the state at this index.
    pub hash: String,
}

/// Metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetadataView {
    /// Name of the object.
    pub name: Name,
    /// Id of the object. Absent for objects without an id, such as policies.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub id: Option<String>,
    /// Labels.
    #[serde(skip_serializing_if = "Labels::is_empty", default)]
    pub labels: Labels,
    /// Annotations.
    #[serde(skip_serializing_if = "Labels::is_empty", default)]
    pub annotations: Labels,
    /// When the object was created.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub created: Option<Timestamp>,
    /// Log index of the last change. It is also the ETag of the object.
    pub modify_index: u64,
    /// Number of changes of the spec.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub generation: Option<u64>,
}

impl MetadataView {
    /// Returns the metadata of an object that has only a name.
    #[must_use]
    pub fn plain(name: &Name, modify_index: u64) -> Self {
        let (name, labels, annotations) = (name.clone(), Labels::new(), Labels::new());
        Self { name, id: None, labels, annotations, created: None, modify_index, generation: None }
    }
}

/// A policy, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Policy`.
    pub kind: String,
    /// Name of the policy.
    pub metadata: MetadataView,
    /// The rules of the policy.
    pub spec: Policy,
}

/// An operation, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationView {
    /// Id of the operation.
    pub id: OperationId,
    /// `create`, `migrate`, `drain`, …
    pub kind: String,
    /// The object that it works on: `grains/web`, `nodes/ada`.
    pub target: String,
    /// State of the operation.
    pub state: OperationState,
    /// The phase in progress.
    pub phase: Option<Phase>,
    /// Phases that have started.
    pub phases: Vec<PhaseView>,
    /// Progress of the phase.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub progress: Option<Progress>,
    /// Why the operation waits.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub waiting: Option<WaitingView>,
    /// The missing condition, if the operation has made no progress for 15 minutes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub needs: Option<OperationBlocker>,
    /// Whether `DELETE` can still cancel it.
    pub cancellable: bool,
    /// When it was requested.
    pub created: Timestamp,
    /// Log index of the request.
    pub created_index: u64,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub finished: Option<Timestamp>,
    /// Result of the operation.
    pub summary: Summary,
}

/// A phase of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PhaseView {
    /// The phase.
    pub phase: Phase,
    /// When it began.
    pub began: Timestamp,
    /// Duration of the phase. `null` while it is in progress.
    pub took_ms: Option<u64>,
}

/// Progress of a phase: a sample from the leader's memory, which is never in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Description of the progress in one sentence.
    pub text: String,
    /// Transferred bytes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub bytes: Option<Bytes>,
    /// Total number of bytes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub total_bytes: Option<Bytes>,
    /// Bytes per second.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub rate: Option<Bytes>,
    /// Expected downtime when the grain changes its node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expected_downtime_ms: Option<u64>,
}

/// An orphan: diverged data that a node has preserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrphanView {
    /// Id of the orphan: `<grain id>.<epoch>@<node>`.
    pub id: String,
    /// The grain to which it belongs.
    pub grain: GrainId,
    /// Name of that grain, if it still exists.
    pub grain_name: Option<Name>,
    /// The node that has the orphan.
    pub node: Name,
    /// Epoch of the orphan. The name of `head` contains the epoch of the data, which can be another one.
    pub epoch: Epoch,
    /// Snapshot of its last state. It was taken when the node was back, which may be long after the last write.
    pub head: Snapshot,
    /// Nothing was written to the orphan after this moment.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub written_until: Option<Timestamp>,
    /// The newest snapshot that it has in common with the current state of the grain.
    pub base: Option<Guid>,
    /// Approximate number of bytes that were written since `base`. Other orphans can contain the same data.
    pub newer: Bytes,
    /// Used space.
    pub used: Bytes,
    /// When its node reported it.
    pub kept: Timestamp,
    /// Whether its node reports that it does not have the data any more, for example because its disk was replaced.
    /// Then a discard only removes the entry.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub missing: bool,
    /// The operation that works with it: a fork, a promotion or a discard.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub operation: Option<OperationId>,
}

/// Body of `POST /v1/grains/{name}/exec`, as the first line of the request. The standard input of the program follows.
/// With `tty` the input consists of frames, see [`terminal`], and all output of the program is stdout.
///
/// The response is a stream of frames: kind (1 byte: 1 stdout, 2 stderr, 3 end), length (4 bytes, big endian), payload.
/// The payload of the end is an [`ExecEnd`] as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ExecBody {
    /// Program and arguments, never run by a shell.
    pub command: Vec<String>,
    /// Environment variables, in addition to those of the grain.
    pub env: BTreeMap<String, String>,
    /// Whether the program gets a terminal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Size of the terminal. The default is 24 lines of 80 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// The user inside the grain that runs the program. The default is root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The service of an application in which the program runs. It can be left out if there is only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// If the service is down, runs the program in its place, with its image, volumes and network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rescue: bool,
}

/// How a program ended that was started by `exec`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ExecEnd {
    /// Exit status of the program: 128 + signal if a signal ended it, 127 if the program does not exist, 126 if it
    /// cannot be executed.
    pub status: Option<i32>,
    /// Why there is no exit status, or why the program did not run.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

/// `GET /v1/events` without a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EventsView {
    /// Events, oldest first.
    pub events: Vec<Event>,
    /// Index for the next request (`?since=`).
    pub index: u64,
    /// The oldest index that can still be requested.
    pub oldest: u64,
}
