//! The leader's attempts to cut the power of unresponsive nodes, and the pauses between them.

use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::Observed;

/// First pause between two attempts to cut the power of a node. It doubles with each failure.
const FENCING_RETRY_FIRST: Span = Span::from_secs(5);
/// Longest pause.
const FENCING_RETRY_MAX: Span = Span::from_secs(60);

/// An attempt to cut the power of an unresponsive node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FencingAttempt {
    /// The start of the node's daemon that is unresponsive.
    pub boot: BootId,
    /// Number of failed attempts in a row.
    pub failed: u32,
    /// Why the attempt failed, and the time of the next one. `None`: the program runs, or its success is not committed
    /// yet.
    pub failure: Option<(String, BootTime)>,
}

impl Observed {
    /// Records that an attempt to cut the power of a node begins.
    pub fn record_fencing_started(&mut self, node: NodeId, boot: BootId) {
        let before = self.attempts.get(&node).filter(|attempt| attempt.boot == boot);
        let failed = before.map_or(0, |attempt| attempt.failed);
        self.attempts.insert(node, FencingAttempt { boot, failed, failure: None });
    }

    /// Records that the attempt failed. Returns whether it is the first one that failed.
    pub fn record_fencing_failed(
        &mut self,
        node: NodeId,
        boot: BootId,
        why: String,
        now: BootTime,
    ) -> bool {
        let Some(attempt) = self.attempts.get_mut(&node).filter(|it| it.boot == boot) else {
            return false;
        };
        let before = attempt.failed;
        let pause = FENCING_RETRY_FIRST.ms().checked_shl(before.min(16)).unwrap_or(u64::MAX);
        let retry_at = now + Span::from_ms(pause.min(FENCING_RETRY_MAX.ms()));
        attempt.failed = before.saturating_add(1);
        attempt.failure = Some((why, retry_at));
        before == 0
    }
}
