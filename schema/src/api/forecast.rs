//! Bodies about the future: the effects of the loss of a node or a zone, and the moves that would balance the cluster.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::text::display_as_serialized;

/// `GET /v1/forecast`: what would happen if nodes failed now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ForecastView {
    /// The requested failure. Without a request, those of each online node and each zone, the worst one first.
    pub failures: Vec<FailureView>,
}

/// The effects of one failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailureView {
    /// The zone that fails. Absent if a single node fails.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub zone: Option<String>,
    /// The nodes that fail.
    pub nodes: Vec<Name>,
    /// Whether more than half of the voters are left.
    pub keeps_quorum: bool,
    /// The effects in one sentence.
    pub summary: String,
    /// The grains that should run and would be interrupted, by name.
    pub grains: Vec<GrainForecastView>,
}

/// What a failure does to one grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrainForecastView {
    /// Name of the grain.
    pub name: Name,
    /// Its current node.
    pub node: Name,
    /// What happens to it.
    pub outcome: ForecastOutcome,
    /// Whether its policy requires an automatic failover, which would not happen or is not certain.
    pub breaks_policy: bool,
    /// Its start on another node. Absent unless the outcome is `starts`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub start: Option<ForecastStart>,
    /// Why it does not run. Absent if the outcome is `starts`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reason: Option<String>,
    /// What an operator could do after the failure.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
    /// Conditions and limits of this forecast.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notes: Vec<String>,
}

/// What happens to a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ForecastOutcome {
    /// It starts on another node automatically.
    Starts,
    /// It has a copy on a node that can run it, and waits for an operator.
    Waits,
    /// It is down until its node returns, or until another node has room for it.
    Down,
    /// Its node does not fail, but it stops when its lease expires, because the quorum is lost.
    Stops,
    /// It runs, but its answers wait for a synchronous copy, and none is left.
    Silent,
}

display_as_serialized!(ForecastOutcome);

/// The start of a grain on another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ForecastStart {
    /// The new node.
    pub node: Name,
    /// Upper limit for the time of the lost writes. It also holds for a later failure while the copies are on schedule.
    pub loss_ms: u64,
    /// The same for a failure at this moment.
    pub loss_now_ms: u64,
    /// Expected downtime, from the failure until the grain responds.
    pub answers_after_ms: u64,
    /// Whether a start of the grain was measured. If not, its duration comes in addition to `answersAfterMs`.
    pub is_measured: bool,
}

/// `GET /v1/rebalance`: the migrations that would balance the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceView {
    /// The migrations. Each one can need the room that an earlier one frees.
    pub moves: Vec<MoveView>,
    /// Why further grains do not move.
    pub notes: Vec<String>,
}

/// A suggested migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveView {
    /// Name of the grain.
    pub grain: Name,
    /// Its node before the migration.
    pub from: Name,
    /// Its node afterwards.
    pub to: Name,
    /// What the migration improves.
    pub reason: String,
    /// Expected downtime of the grain. Absent if it does not run.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expected_downtime_ms: Option<u64>,
}
