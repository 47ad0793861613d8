//! The data that the leader keeps in memory: the reports of the nodes, and its blocked work.

use std::sync::{Arc, Mutex};

use scrap_decide::explain::health::Outlooks;
use scrap_decide::facts::observed::Observed;
use scrap_decide::leader::Blocked;
use scrap_host::os::fence::FenceDirs;
use scrap_host::os::sync::lock;
use scrap_schema::id::NodeId;
use tokio::sync::Notify;

use crate::consensus::Consensus;

/// The reports that the leader has received, and its blocked work. Empty on a node that does not lead.
#[derive(Clone, Default)]
pub struct LeaderState {
    memory: Arc<Mutex<LeaderMemory>>,
    pub(super) news: Arc<Notify>,
}

/// The handles that the tasks of the leader share.
#[derive(Clone)]
pub(super) struct Leader {
    pub(super) consensus: Consensus,
    pub(super) memory: LeaderState,
    pub(super) me: NodeId,
    pub(super) fence_dirs: Arc<FenceDirs>,
}

#[derive(Default)]
pub(super) struct LeaderMemory {
    pub(super) observed: Observed,
    pub(super) waiting: Vec<Blocked>,
    pub(super) outlooks: Outlooks,
}

impl LeaderState {
    /// Reads the received reports and the blocked work. Keep `f` short, because renewals wait meanwhile.
    pub fn with<R>(&self, f: impl FnOnce(&Observed, &[Blocked]) -> R) -> R {
        let leader_memory = lock(&self.memory);
        f(&leader_memory.observed, &leader_memory.waiting)
    }

    pub(super) fn change<R>(&self, f: impl FnOnce(&mut LeaderMemory) -> R) -> R {
        f(&mut lock(&self.memory))
    }
}
