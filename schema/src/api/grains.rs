//! The state of a grain, as the API returns it.

use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::{
    BackupStatus, HealthRestartView, MaintenanceView, MetadataView, OrphanView, WaitingView,
};
use crate::codes::{ConditionReason, ConditionType};
use crate::egress::EgressDrops;
use crate::event::Severity;
use crate::id::{Epoch, Name, OperationId};
use crate::node::NodeRestart;
use crate::operation::Loss;
use crate::snapshot::{Guid, Snapshot};
use crate::spec::{Amounts, GrainDocument, GrainSpec};
use crate::time::Timestamp;
use crate::unit::{Bytes, MilliCpu};

/// A grain, as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrainView {
    /// `scrap/v1`.
    pub api_version: String,
    /// `Grain`.
    pub kind: String,
    /// Name, id and labels.
    pub metadata: MetadataView,
    /// Desired state.
    #[schema(value_type = GrainDocument)]
    pub spec: GrainSpec,
    /// Current state.
    pub status: GrainStatus,
}

impl GrainView {
    /// Returns what the grain reserves.
    #[must_use]
    pub fn reserved(&self) -> Amounts {
        self.spec.reserved(self.status.resources.unwrap_or_default().reserved)
    }

    /// Returns what the grain may use. Zero means that there is no limit, or none yet.
    #[must_use]
    pub fn limits(&self) -> Amounts {
        self.spec.amounts_or(self.status.resources.unwrap_or_default().limits)
    }
}

/// What a grain reserves, and what it may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ResourcesView {
    /// The amounts with which placement and forecasts count.
    pub reserved: Amounts,
    /// The amounts that the grain may use. An automatic limit is zero until the grain has a node.
    pub limits: Amounts,
}

/// State of a grain in one word.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum GrainState {
    /// It has no node yet.
    Pending,
    /// Its owner is starting it.
    Starting,
    /// It answers.
    Running,
    /// It runs, but a health check fails, or its program ends again and again.
    Unhealthy,
    /// It is being stopped.
    Stopping,
    /// It is stopped, as it should be.
    Stopped,
    /// It is moving to another node.
    Moving,
    /// Its owner is unresponsive or gone, so its state is unknown.
    Lost,
    /// It is in the trash.
    Trashed,
}

/// Current state of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrainStatus {
    /// State in one word.
    pub state: GrainState,
    /// The owner: the only node that can run the grain.
    pub node: Option<Name>,
    /// Target node of the current move.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub moving_to: Option<Name>,
    /// Fencing token of the grain.
    pub epoch: Epoch,
    /// IPv4 address. It is the same on every node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub address: Option<Ipv4Addr>,
    /// IPv6 address. It is the same on every node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub address6: Option<Ipv6Addr>,
    /// IPv4 address in the second network.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub second_address: Option<Ipv4Addr>,
    /// IPv6 address in the second network.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[schema(value_type = Option<String>)]
    pub second_address6: Option<Ipv6Addr>,
    /// Hardware address of the grain's interface.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub mac: Option<String>,
    /// The first of its user and group ids, which are the same on every node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ids: Option<u32>,
    /// Conditions `Placed`, `Ready`, `Healthy`, `Replicated`, `Protected`.
    pub conditions: Vec<Condition>,
    /// Copies of the grain on other nodes.
    pub copies: Vec<CopyView>,
    /// Data loss if the owner failed now. `null` if there is no copy whose age is known.
    pub lag_ms: Option<u64>,
    /// With `replicate.mode: sync`: the state of the synchronous replication.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sync: Option<super::SyncView>,
    /// Resource usage.
    pub usage: Option<GrainUsage>,
    /// The current reservations and limits. Absent unless a resource in the spec is `auto`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub resources: Option<ResourcesView>,
    /// Packets that its `egress` has dropped. Absent unless it runs with a network on a node that counts them.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub egress_drops: Option<EgressDrops>,
    /// Its names at the proxy.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub routes: Vec<crate::route::RouteView>,
    /// Its tunnel to a VPS.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tunnel: Option<crate::tunnel::TunnelView>,
    /// For a volume: the grains that mount it.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub used_by: Vec<super::VolumeUser>,
    /// For a volume: the volumes that were made of its child datasets.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub children: Vec<crate::spec::ChildVolume>,
    /// The other grains and the volumes that move and fail over with it.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub group: Vec<Name>,
    /// Its devices.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub devices: Vec<super::GrainDeviceView>,
    /// If its node is offline: sentences for people on why it is down, and what happens next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub outlook: Option<String>,
    /// Why the leader has postponed an action for this grain.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub waiting: Option<WaitingView>,
    /// The operation that works on the grain.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub operation: Option<OperationId>,
    /// Snapshots that operators have requested, and those of the state before a restore.
    pub snapshots: Vec<Snapshot>,
    /// The backups on each target.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub backups: Vec<BackupStatus>,
    /// Diverged data that nodes have preserved.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub orphans: Vec<OrphanView>,
    /// The last failover.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_failover: Option<FailoverView>,
    /// The last restart because of failed health checks.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_health_restart: Option<HealthRestartView>,
    /// The last restart by the node, for example after a power failure or the loss of its lease.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_node_restart: Option<NodeRestart>,
    /// Why the limits on memory, CPU time and processes do not apply to the running program.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub limits_error: Option<String>,
    /// The current maintenance of the grain: failed health checks restart nothing.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub maintenance: Option<MaintenanceView>,
    /// The downtime in the current month. Absent until the grain has responded.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub downtime: Option<crate::availability::DowntimeView>,
    /// For an application that was ever updated: its versions.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub updates: Option<super::UpdatesView>,
    /// When the grain first responded after a requested start or a move. Restarts do not change it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub started: Option<Timestamp>,
    /// When the grain will be removed permanently.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub trashed_until: Option<Timestamp>,
}

/// A condition of a grain, and the reason for its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Type of the condition: `Ready`, `Placed`, `Healthy`, `Replicated`, `Protected`.
    #[schema(value_type = String)]
    pub r#type: ConditionType,
    /// Whether the condition is met. `null` if this is unknown.
    pub status: Option<bool>,
    /// Reason in one word.
    #[schema(value_type = String)]
    pub reason: ConditionReason,
    /// Reason in one sentence.
    pub message: String,
    /// How important the reason is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// Since when the reason holds, if the cluster has recorded this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The suggested action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// A copy of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyView {
    /// The node that has the copy.
    pub node: Name,
    /// Age of the newest state of the copy: the data loss if the copy were promoted now. `null` if the copy has no data
    /// yet, or if the owner has not checked it since its return.
    pub lag_ms: Option<u64>,
    /// The newest snapshot of the copy.
    pub snapshot: Option<Guid>,
    /// Bytes that the copy lacked at the last measurement. Writes within `lagMs` can be missing as well. `null` if
    /// there is no recent measurement.
    pub pending: Option<Bytes>,
    /// Whether the node of the copy is reachable.
    pub reachable: bool,
    /// Why the copy makes no progress.
    #[serde(rename = "trouble", skip_serializing_if = "Option::is_none", default)]
    pub problem: Option<String>,
    /// Why the node cannot run the grain and only stores the copy, for example `is freebsd, but the template is for
    /// linux`. Absent if the grain can fail over to this copy.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub stores_only: Option<String>,
}

/// Resource usage of a grain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrainUsage {
    /// CPU usage.
    pub cpu: MilliCpu,
    /// Memory.
    pub memory: Bytes,
    /// Disk space of the files. The limit of the grain applies to this value.
    pub disk: Bytes,
    /// Disk space that only the snapshots need.
    #[serde(default)]
    pub snapshots: Bytes,
    /// Number of restarts because the program ended by itself, or because its node was off or had no lease.
    pub restarts: u32,
}

/// A failover that has happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverView {
    /// When it happened.
    pub at: Timestamp,
    /// The old owner.
    pub from: Name,
    /// The new owner.
    pub to: Name,
    /// The epoch that began with it.
    pub epoch: Epoch,
    /// Upper limit of the data loss. `null` if the old owner itself continued, without data loss.
    pub loss: Option<Loss>,
}
