//! Bodies of requests for actions, and of their responses: previews, placements, applied manifests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fence::{Power, ProgramName};
use crate::id::{Name, OperationId};
use crate::operation::Loss;
use crate::time::Timestamp;
use crate::unit::{Bytes, Span};

/// Body of `POST /v1/grains/{name}/migrate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct MigrateBody {
    /// Target node. The default is the best one.
    pub to: Option<Name>,
    /// Accepts that datasets which an administrator has created below that of the grain stay on its current node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leave_child_datasets: bool,
    /// Reports what would happen, and changes nothing.
    pub dry_run: bool,
}

/// Body of `POST /v1/grains/{name}/failover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct FailoverBody {
    /// Target node. The default is the one with the newest copy.
    pub to: Option<Name>,
    /// Data loss that is accepted, instead of the limit in the policy.
    pub accept_loss: Option<Span>,
    /// Confirms that the old owner is off. Required for grains that run without a lease, such as those whose policy is
    /// `manual`.
    pub owner_is_off: bool,
    /// Reports what would happen, and changes nothing.
    pub dry_run: bool,
}

/// Body of `POST /v1/grains/{name}/rename` and `POST /v1/nodes/{name}/rename`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RenameBody {
    /// The new name.
    pub name: Name,
}

/// Body of `POST /v1/grains/{name}/snapshots`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotBody {
    /// Name of the snapshot.
    pub name: Name,
}

/// Body of `POST /v1/grains/{name}/restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RestoreBody {
    /// Name of the snapshot, its guid or the first digits of it, or a time such as `2026-11-20T13:00:00Z`: the newest
    /// snapshot that was taken until then.
    pub snapshot: String,
    /// Reports what would happen, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Body of `POST /v1/grains/{name}/clone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloneBody {
    /// Name of the new grain.
    pub name: Name,
    /// The snapshot, as for a restore. The default is the current state.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// Environment variables to change in the new grain, such as its port. Its health checks use the new port, too.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Number of user and group ids of the new grain. The default is that of the other one, which is also the minimum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<u32>,
    /// Whether the new grain should run.
    #[serde(default)]
    pub running: bool,
    /// Creates a grain for a test: without a network, copies and backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
}

/// Body of `POST /v1/orphans/{id}/fork`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ForkBody {
    /// Name of the new grain.
    pub name: Name,
    /// The grain whose spec the new grain gets. The default is the grain of the orphan.
    #[serde(default)]
    pub like: Option<Name>,
    /// Environment variables to change in the new grain, such as its port. Its health checks use the new port, too.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Whether the new grain should run.
    #[serde(default)]
    pub running: bool,
    /// Reports what would happen, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Body of `POST /v1/orphans/{id}/promote`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct PromoteBody {
    /// Reports what would happen, and changes nothing.
    pub dry_run: bool,
}

/// Body of `POST /v1/orphans/{id}/discard`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct DiscardBody {
    /// Name of the operator, for the record: at most 100 characters, without control characters.
    pub by: Option<String>,
    /// Reports what would happen, and changes nothing.
    pub dry_run: bool,
}

/// Body of `POST /v1/nodes/{name}/drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct DrainBody {
    /// Reports what would happen, and changes nothing.
    pub dry_run: bool,
}

/// Body of `POST /v1/nodes/{name}/confirm-off`: confirms that an unresponsive node is off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct ConfirmOffBody {
    /// Name of the operator, for the event.
    pub by: Option<String>,
    /// Reports what would happen with each grain of the node, and changes nothing.
    pub dry_run: bool,
}

/// Response of `POST /v1/nodes/{name}/fence-test`: the device that controls the power of the node has responded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FenceTest {
    /// The node whose power the device controls.
    pub node: Name,
    /// The node that has run the program.
    pub from: Name,
    /// The program that queried the device.
    pub program: ProgramName,
    /// Power state of the node.
    pub power: Power,
    /// Duration of the query.
    pub took_ms: u64,
}

/// Response to every `dryRun`: a plan that was not executed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// The steps that would be executed, in one sentence each.
    pub steps: Vec<String>,
    /// Upper limit of the data loss. If several grains start elsewhere, it applies to each of them.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub loss: Option<Loss>,
    /// Expected downtime of the grain.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expected_downtime_ms: Option<u64>,
    /// Why the action is not possible now.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub refused: Option<String>,
    /// Whether the request would be accepted nevertheless. Its operation then waits until the reason is gone.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub waits: bool,
    /// Advice, if the action is not possible.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

impl DryRun {
    /// Returns a plan without steps for an action that is not possible.
    #[must_use]
    pub fn refused(why: impl ToString) -> Self {
        Self { refused: Some(why.to_string()), ..Self::default() }
    }
}

/// `GET /v1/grains/{name}/services`: the services that the init of a grain reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServicesView {
    /// Services by name. Empty if the init has no list of services.
    pub services: Vec<ServiceView>,
    /// The caches and temporary files of an application, which stay on its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writable_layers: Option<LayerUsage>,
}

/// The size of the caches and temporary files of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LayerUsage {
    /// The space that they use together.
    pub used: Bytes,
    /// The space that they can use together.
    pub limit: Bytes,
}

/// A service inside a grain. All texts come from the grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceView {
    /// Name that the init uses: `ssh.service`, `nginx`.
    pub name: String,
    /// State of the service.
    pub activity: ServiceActivity,
    /// State in the words of the init.
    pub words: String,
    /// Present if a service of an application has ended or failed its check since the start of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<ServiceRestarts>,
}

/// The restarts of a service that no user has requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServiceRestarts {
    /// Their number since the start of the grain.
    pub count: u32,
    /// When the service last ended or became unhealthy.
    pub at: Timestamp,
    /// The reason for the last one, such as `exit status 1` or `out of memory`.
    pub reason: String,
}

/// State of a service inside a grain.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceActivity {
    /// It runs, or has completed its task.
    Active,
    /// It is starting or stopping.
    Changing,
    /// It does not run, and does not have to.
    Inactive,
    /// It should run, but does not.
    Failed,
}

/// `GET /v1/grains/{name}/placement` and `POST /v1/place`: every node with its score, or with what it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacementView {
    /// Suitable nodes, best first, then the others by name.
    pub nodes: Vec<CandidateView>,
}

/// A node as a candidate for a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidateView {
    /// Name of the node.
    pub node: Name,
    /// Score of the node; higher is better. `null` if the node cannot run the grain.
    pub score: Option<i64>,
    /// The parts of the score, or everything that the node lacks.
    pub reasons: Vec<String>,
    /// Whether this node owns the grain now.
    pub current: bool,
}

/// What `apply` did, or would do, with one object.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ApplyAction {
    /// The object was created.
    Created,
    /// The object was changed.
    Updated,
    /// The object already had this state.
    Unchanged,
    /// The grain has the label of `prune` and is not in the manifests, so it was moved to the trash.
    Pruned,
}

/// Result of an `apply` for one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ApplyResult {
    /// `Grain`, `Policy`, `Node`, `Network`.
    pub kind: String,
    /// Name of the object.
    pub name: Name,
    /// Change of the object.
    pub action: ApplyAction,
    /// The operation that places or starts the grain, if it does not run yet.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub operation: Option<OperationId>,
    /// Changed fields, with the values before and after.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub changes: Vec<FieldChange>,
    /// JSON pointers to the changed fields that restart the grain. All other changes apply while it runs.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub restart: Vec<String>,
}

/// A changed field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FieldChange {
    /// JSON pointer to the field.
    pub pointer: String,
    /// Value before the change, as JSON. Absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub before: Option<serde_json::Value>,
    /// Value after the change, as JSON. Absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub after: Option<serde_json::Value>,
}

/// Response of `POST /v1/apply`. The request has manifests as its body (YAML or JSON) and `dryRun`, `prune=key=value`
/// or `checkIndex` in its query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ApplyView {
    /// Whether anything has changed.
    pub changed: bool,
    /// Log index of the state from which the result was calculated (`dryRun`), or of the new state.
    pub index: u64,
    /// Results by object.
    pub items: Vec<ApplyResult>,
    /// Warnings about what was applied, such as too few nodes for the copies that a policy requires.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notes: Vec<String>,
}
