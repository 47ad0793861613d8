//! Nodes whose daemon runs but has not registered, because their storage or their runtime cannot be opened.

use scrap_schema::id::NodeId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::Observed;
use crate::state::cluster::Node;

/// How long a report is valid. Nodes repeat it every few seconds.
const VALID_FOR: Span = Span::from_secs(30);

/// The report of a node that is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReadyReport {
    /// The reason, for the operator.
    pub why: String,
    /// When this leader received the report, by its boot clock.
    pub at: BootTime,
}

impl Observed {
    /// Records that the daemon of a node runs but is not ready.
    pub fn record_not_ready(&mut self, node: NodeId, why: String, now: BootTime) {
        self.not_ready.insert(node, NotReadyReport { why, at: now });
    }

    /// Returns why a node is not ready although its daemon runs. `None`: it is online, or its daemon has not reported a
    /// reason lately.
    #[must_use]
    pub fn not_ready_reason(&self, node: &Node, now: BootTime) -> Option<&str> {
        let report = self.not_ready.get(&node.id).filter(|_| !node.liveness.is_online())?;
        (now.since(report.at) <= VALID_FOR).then_some(report.why.as_str())
    }
}
