//! Collects the input of the health rules and of the views of the API.

use scrap_decide::explain::health::{RaftStatus, ViewInput, by_subject};
use scrap_host::os::clock;

use super::{LeaderMemory, LeaderState};
use crate::consensus::Consensus;

impl LeaderState {
    /// Calls `f` with the state of the cluster as this node sees it. `f` must be short, because it blocks changes.
    ///
    /// The replicated state is locked before the leader's data. Code that needs both locks must keep this order.
    pub(crate) fn with_view_input<R>(
        &self,
        consensus: &Consensus,
        f: impl FnOnce(&ViewInput<'_>) -> R,
    ) -> R {
        let leadership = *consensus.leadership().borrow();
        let raft = RaftStatus {
            leads: leadership.is_leader,
            leader: consensus.live_leader(),
            voters: consensus.members().voters,
            unreachable: consensus.unreachable_nodes(),
            locked: consensus.locked_nodes(),
        };
        let now = clock::now();
        consensus.read(|cluster| {
            self.change(|LeaderMemory { observed, waiting, outlooks }| {
                let held = by_subject(waiting);
                f(&ViewInput { cluster, observed, held: &held, outlooks, raft: &raft, now })
            })
        })
    }
}
