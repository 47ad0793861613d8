//! The state of the copies on other nodes, as their owner has last received it.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use super::facts::DataFacts;
use crate::state::cluster::Cluster;

/// Two identical answers count as consecutive only within this interval. A copy that gets no streams is queried less
/// often.
const CONSECUTIVE_WITHIN: Span = Span::from_secs(10);

/// The state of a copy on another node, as its owner has last received it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyFacts {
    /// Its snapshots, oldest first; `None`: unknown.
    pub snapshots: Option<Vec<Guid>>,
    /// Its last known snapshots, if they have become uncertain, for example because a stream failed. They may still be
    /// correct.
    pub before: Option<Vec<Guid>>,
    /// When it last answered a query; `None`: its snapshots are only known from sent streams.
    pub last_answer: Option<BootTime>,
    /// Number of consecutive identical answers.
    pub identical_answers: u32,
    /// When it last answered a query or received a stream.
    pub last_contact: Option<BootTime>,
    /// Since when all queries and streams have failed. The copy has no snapshot that was taken later.
    pub missed: Option<Timestamp>,
    /// Log index at which the daemon of its node had registered when this was recorded.
    pub registered: u64,
}

impl CopyFacts {
    /// Records the answer of the copy to a query.
    pub fn record_answer(&mut self, snapshots: Vec<Guid>, now: BootTime) {
        let same = self.snapshots.as_ref() == Some(&snapshots)
            && self
                .last_answer
                .is_none_or(|last_answer| now.since(last_answer) < CONSECUTIVE_WITHIN);
        self.identical_answers = if same { self.identical_answers.saturating_add(1) } else { 1 };
        self.snapshots = Some(snapshots);
        self.last_answer = Some(now);
        self.last_contact = Some(now);
        self.missed = None;
    }

    /// Marks the snapshots as uncertain, because a wrong list may be the reason for a failed stream. The copy is
    /// queried again.
    pub fn invalidate(&mut self) {
        let before = self.snapshots.take().or_else(|| self.before.take());
        let (missed, registered) = (self.missed, self.registered);
        *self = Self { before, missed, registered, ..Self::default() };
    }

    /// Records that a stream to the copy failed, or that the copy did not answer.
    pub fn record_failure(&mut self, now: Timestamp) {
        self.invalidate();
        self.missed.get_or_insert(now);
    }

    /// Updates this record from the replicated state. Returns whether to keep it, which is the case while this node
    /// owns the grain and its node should have a copy. The snapshots become uncertain if the node of the copy is
    /// offline, or if its daemon has started again, perhaps with a new disk.
    pub fn refresh(
        &mut self,
        me: NodeId,
        cluster: &Cluster,
        (grain, node): (GrainId, NodeId),
    ) -> bool {
        let known = cluster.nodes.get(&node);
        let registered = known.map_or(0, |node| node.registered);
        let again = self.registered != 0 && self.registered != registered;
        if again || !known.is_some_and(|node| node.liveness.is_online()) {
            self.invalidate();
        }
        self.registered = registered;
        let grain = cluster.grains.get(&grain);
        grain.is_some_and(|it| it.owner == Some(me) && it.receives(node))
    }

    /// Returns the last known snapshots of the copy; `None`: they were never known.
    #[must_use]
    pub fn last_known(&self) -> Option<&[Guid]> {
        self.snapshots.as_deref().or(self.before.as_deref())
    }

    /// Records that the copy received a stream. Forgets the snapshots that the owner's `data` no longer has, so that
    /// the list does not grow with every round.
    pub fn record_stream(&mut self, guid: Guid, data: Option<&DataFacts>, now: BootTime) {
        self.identical_answers = 0;
        self.last_contact = Some(now);
        self.missed = None;
        let known = self.snapshots.get_or_insert_default();
        if !known.contains(&guid) {
            known.push(guid);
        }
        let Some(data) = data else { return };
        let own = || data.snapshots.iter().chain(&data.bookmarks);
        if known.len() > own().count().saturating_mul(2) {
            let newest = known.last().copied();
            known.retain(|guid| Some(*guid) == newest || own().any(|it| it.guid == *guid));
        }
    }
}
