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
pub enum FencingAttempt {
    /// The program runs, or its success is not committed yet.
    Running {
        /// The start of the node's daemon that is unresponsive.
        boot: BootId,
        /// Number of failed attempts before this one.
        failed: u32,
    },
    /// The attempt failed.
    Failed {
        /// The start of the node's daemon that is unresponsive.
        boot: BootId,
        /// Number of failed attempts in a row.
        failed: u32,
        /// The reason.
        why: String,
        /// Time of the next attempt.
        retry_at: BootTime,
    },
}

impl FencingAttempt {
    /// Returns the start of the node's daemon for which the attempt was made.
    #[must_use]
    pub fn boot(&self) -> BootId {
        match self {
            Self::Running { boot, .. } | Self::Failed { boot, .. } => *boot,
        }
    }

    fn failed(&self) -> u32 {
        match self {
            Self::Running { failed, .. } | Self::Failed { failed, .. } => *failed,
        }
    }
}

impl Observed {
    /// Records that an attempt to cut the power of a node begins.
    pub fn record_fencing_started(&mut self, node: NodeId, boot: BootId) {
        let before = self.attempts.get(&node).filter(|attempt| attempt.boot() == boot);
        let failed = before.map_or(0, FencingAttempt::failed);
        self.attempts.insert(node, FencingAttempt::Running { boot, failed });
    }

    /// Records that the attempt failed. Returns whether it is the first one that failed.
    pub fn record_fencing_failed(
        &mut self,
        node: NodeId,
        boot: BootId,
        why: String,
        now: BootTime,
    ) -> bool {
        let Some(attempt) = self.attempts.get_mut(&node).filter(|it| it.boot() == boot) else {
            return false;
        };
        let before = attempt.failed();
        let pause = FENCING_RETRY_FIRST.ms().checked_shl(before.min(16)).unwrap_or(u64::MAX);
        let retry_at = now + Span::from_ms(pause.min(FENCING_RETRY_MAX.ms()));
        *attempt = FencingAttempt::Failed { boot, failed: before.saturating_add(1), why, retry_at };
        before == 0
    }
}
