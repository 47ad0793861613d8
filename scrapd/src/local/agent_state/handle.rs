//! The handle with which the agent, the listeners and the streams share the facts about this host.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use scrap_decide::node::{ActionLock, HostFacts};
use scrap_decide::state::cluster::OrphanKey;
use scrap_host::os::sync::lock;
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::Guid;
use tokio::sync::{Notify, RwLock};

use super::AgentState;
use super::update::Update;
use crate::local::gates::Gates;
use crate::local::stream_limiter::StreamLimiter;

/// Whether a user has mounted an orphan. Readers share the lock. Only its exclusive holder may remove the views.
type OrphanViews = Arc<RwLock<AtomicBool>>;

/// The facts of the agent, shared with the listeners.
#[derive(Clone, Default)]
pub struct Handle {
    state: Arc<Mutex<AgentState>>,
    pub(crate) news: Arc<Notify>,
    /// Wakes the renewals after the reports for the leader were updated.
    pub(crate) reports_updated: Arc<Notify>,
    /// Wakes the task that stores the restarts of grains.
    pub(crate) restarted: Arc<Notify>,
    /// Wakes the tasks that connect tunnels.
    pub(crate) grain_started: Arc<Notify>,
    /// Wakes the task that opens the gates of grains.
    pub(crate) gates_changed: Arc<Notify>,
    /// Wakes the task that reports outages when a shutdown stops a grain.
    pub(crate) shuts_down: Arc<Notify>,
    /// Limits the number of streams in both directions.
    pub stream_limiter: StreamLimiter,
    /// The views of the grains whose snapshots were read a short time ago.
    views: Arc<Mutex<BTreeMap<GrainId, Arc<Views>>>>,
    /// The views of the orphans that were read.
    orphan_views: Arc<Mutex<BTreeMap<OrphanKey, OrphanViews>>>,
    /// The locks of [`Self::turn`] that are in use.
    turns: Arc<Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>>,
}

impl Handle {
    /// Reads or changes the facts. Keep `f` short, because all other users wait meanwhile.
    pub fn with<R>(&self, f: impl FnOnce(&mut AgentState) -> R) -> R {
        f(&mut lock(&self.state))
    }

    /// Returns a copy of the facts.
    #[must_use]
    pub fn facts(&self) -> HostFacts {
        self.with(|state| state.facts.clone())
    }

    /// Returns the gates of the grains with synchronous replication.
    pub(crate) fn gates(&self) -> Arc<Gates> {
        self.with(|state| state.gates.clone())
    }

    /// Takes a lock for work that does not come from the agent's loop, such as a stream from another node. Returns
    /// `None` if the lock is taken.
    #[must_use]
    pub fn reserve(&self, lock: ActionLock) -> Option<Reserved> {
        let free = self.with(|state| state.facts.busy.insert(lock));
        free.then(|| Reserved { agent: self.clone(), lock })
    }

    /// Keeps a snapshot on this node from being pruned until the result is dropped. A removal that has already begun
    /// continues.
    #[must_use]
    pub fn use_snapshot(&self, grain: GrainId, guid: Guid) -> UsedSnapshot {
        let key = (grain, guid);
        self.with(|state| {
            let uses = state.facts.used_snapshots.entry(key).or_default();
            *uses = uses.saturating_add(1);
        });
        UsedSnapshot { agent: self.clone(), key }
    }

    /// Returns the views of a grain's snapshots.
    pub(crate) fn views(&self, grain: GrainId) -> Arc<Views> {
        let mut all = lock(&self.views);
        all.retain(|_, views| Arc::strong_count(views) > 1);
        all.entry(grain).or_default().clone()
    }

    /// Returns the lock of the views of an orphan.
    pub(crate) fn orphan_views(&self, key: OrphanKey) -> OrphanViews {
        lock(&self.orphan_views).entry(key).or_default().clone()
    }

    /// Returns the lock with this name, for long work that waits for its turn.
    pub(crate) fn turn(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = lock(&self.turns);
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        all.entry(name.to_owned()).or_default().clone()
    }

    /// Applies updates to the facts, and wakes the loop.
    pub fn update(&self, updates: Vec<Update>) {
        self.with(|state| updates.into_iter().for_each(|update| state.apply_update(update)));
        self.wake();
    }

    /// Starts the next round of the loop immediately.
    pub fn wake(&self) {
        self.news.notify_one();
    }
}

/// A lock that is taken until this is dropped.
pub struct Reserved {
    agent: Handle,
    lock: ActionLock,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.agent.with(|state| state.facts.busy.remove(&self.lock));
        self.agent.wake();
    }
}

/// A snapshot that is not pruned until this is dropped.
pub struct UsedSnapshot {
    agent: Handle,
    key: (GrainId, Guid),
}

impl Drop for UsedSnapshot {
    fn drop(&mut self) {
        self.agent.with(|state| {
            let used = &mut state.facts.used_snapshots;
            if let Some(uses) = used.get_mut(&self.key) {
                *uses = uses.saturating_sub(1);
            }
            used.retain(|_, uses| *uses > 0);
        });
    }
}

/// The views of a grain's snapshots on this node.
#[derive(Default)]
pub(crate) struct Views {
    /// Readers share this lock. Only its exclusive holder may remove the views.
    pub(crate) lock: RwLock<()>,
    /// The snapshots with a view. They cannot be pruned.
    shown: Mutex<BTreeMap<Guid, UsedSnapshot>>,
}

impl Views {
    /// Keeps a snapshot until [`Self::release`]. Returns whether it is the first one. Then the caller has to remove the
    /// views later.
    #[must_use]
    pub(crate) fn keep(&self, used: UsedSnapshot) -> bool {
        let mut shown = lock(&self.shown);
        let is_first = shown.is_empty();
        shown.insert(used.key.1, used);
        is_first
    }

    /// Releases all snapshots, after their views were removed.
    pub(crate) fn release(&self) {
        let shown = std::mem::take(&mut *lock(&self.shown));
        drop(shown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_are_kept_until_their_views_are_removed() {
        let (agent, grain) = (Handle::default(), GrainId(7));
        let used = |agent: &Handle| agent.with(|state| state.facts.used_snapshots.len());
        let views = agent.views(grain);
        assert!(views.keep(agent.use_snapshot(grain, Guid(1))));
        // One task removes the views of all reads.
        assert!(!views.keep(agent.use_snapshot(grain, Guid(1))));
        assert!(!views.keep(agent.use_snapshot(grain, Guid(2))));
        assert_eq!(used(&agent), 2);
        views.release();
        assert_eq!(used(&agent), 0);
        drop(views);
        drop(agent.views(GrainId(8)));
        assert_eq!(agent.views.lock().unwrap().len(), 1, "unused views are forgotten");
    }
}
