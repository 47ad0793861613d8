//! Bodies about the lease timeouts, and about disarming for maintenance.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::time::Timestamp;
use crate::timing::{Preset, Timing};
use crate::unit::Span;

/// The lease timeouts of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaseView {
    /// The preset with these timeouts. Absent if they are not those of a preset.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub preset: Option<Preset>,
    /// The timeouts.
    pub timing: Timing,
    /// Time from the last renewal of a node until it counts as fenced, if nothing proves earlier that its grains are
    /// stopped.
    pub fenced_after_ms: u64,
    /// The preset to which the cluster is changing. Meanwhile, the timeouts cover the old and the new lease.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub changing_to: Option<Preset>,
}

impl From<Timing> for LeaseView {
    fn from(timing: Timing) -> Self {
        let fenced_after_ms = timing.fenced_after().ms();
        Self { preset: timing.preset(), timing, fenced_after_ms, changing_to: None }
    }
}

/// Body of `POST /v1/cluster/timing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TimingBody {
    /// The new lease timeouts.
    pub preset: Preset,
}

/// Body of `POST /v1/cluster/disarm`: grains do not fail over automatically, and no lease stops them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct DisarmBody {
    /// Disarms only this node. The default is the whole cluster.
    pub node: Option<Name>,
    /// Time after which it is armed again automatically.
    pub r#for: Option<Span>,
    /// Name of the operator, for the event.
    pub by: Option<String>,
}

/// Body of `POST /v1/cluster/arm`: grains need the lease again, and fail over automatically.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct ArmBody {
    /// Arms only this node. The default is the whole cluster.
    pub node: Option<Name>,
    /// Name of the operator, for the event.
    pub by: Option<String>,
}

/// A disarmed node, or the disarmed cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisarmedView {
    /// The disarmed node. Absent for the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub node: Option<Name>,
    /// When it was disarmed.
    pub since: Timestamp,
    /// When it is armed again automatically. Absent if an operator has to do it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub until: Option<Timestamp>,
    /// Name of the operator.
    pub by: String,
}
