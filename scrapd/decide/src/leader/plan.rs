//! The types of the leader's plan: commands to propose, reasons to wait, and power cuts. Each reason has a text and a
//! hint for the operator. Also contains the input of its planners.
//!
//! **Invariant:** a reason contains names instead of ids, so that it can be shown without the state.
//!
//! **Never:** decide what is blocked. The planners do that.

use scrap_schema::command::Command;
use scrap_schema::fence::FenceSpec;
use scrap_schema::id::{BootId, Name, NodeId};
use scrap_schema::node::GrainReport;
use scrap_schema::operation::Summary;
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::facts::observed::{Observed, TimerKey};
use crate::state::cluster::{Cluster, Grain};

mod blocked;
mod hints;
mod texts;

pub use blocked::{Blocked, BlockedReason, Subject};
pub(crate) use hints::{FailoverOptions, place_hint};

/// The leader's plan: the commands to propose, and the blocked decisions with their reasons.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterPlan {
    /// The commands to propose, in this order.
    pub commands: Vec<Command>,
    /// Everything that is blocked, with the reasons.
    pub waiting: Vec<Blocked>,
    /// Nodes whose power should be cut.
    pub cuts: Vec<FencingRequest>,
}

impl ClusterPlan {
    pub(crate) fn wait(&mut self, subject: Subject, reason: BlockedReason) {
        self.waiting.push(Blocked { subject, reason });
    }
}

/// The next step of an operation, its result, or why it waits.
pub(crate) enum Next {
    Step(Box<Command>),
    Done(Summary),
    Failed(String),
    Cancelled(String),
    Waits(BlockedReason),
    /// Another planner advances it, or reports why it waits.
    Elsewhere,
}

/// Requests to cut the power of a node now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencingRequest {
    /// The node.
    pub node: NodeId,
    /// The start of its daemon that is unresponsive.
    pub boot: BootId,
    /// Its name, which selects its settings and is passed to the program.
    pub name: Name,
    /// The program and its protocol.
    pub how: FenceSpec,
}

/// The read-only input of the functions that plan for one grain, and of their previews.
#[derive(Clone, Copy)]
pub struct PlannerInput<'a> {
    /// The replicated state.
    pub cluster: &'a Cluster,
    pub(crate) observed: &'a Observed,
    pub(crate) now: Now,
}

impl<'a> PlannerInput<'a> {
    pub(crate) fn elapsed(self, key: TimerKey) -> Span {
        self.observed.elapsed(key, self.now.boot)
    }

    pub(crate) fn owner_report(self, grain: &Grain) -> Option<&'a GrainReport> {
        self.observed.report(grain.owner?, grain.id)
    }

    pub(crate) fn is_online(self, node: NodeId) -> bool {
        self.cluster.is_online(node)
    }

    /// Returns whether a node can run grains without the knowledge of this leader. An operator can permit this while the
    /// only voter is off, so what the node has reported to an earlier leader proves nothing.
    pub(crate) fn may_run_alone(self, node: NodeId) -> bool {
        let observed = self.observed;
        observed.voters.len() == 1
            && observed.me != Some(node)
            && !observed.nodes.contains_key(&node)
    }
}
