//! What the streams of this node share: the measurements of its links, the limits of the operator, and the byte counts
//! of incoming streams, which their senders query.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use scrap_decide::placement::zones::{RateScope, stream_rates};
use scrap_host::os::sync::lock;
use scrap_schema::id::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use super::link::Link;
use crate::consensus::Consensus;

/// Streams below a limit can use the rate of this time at once, so that small ones do not wait.
const BURST: Duration = Duration::from_millis(250);
/// Number of streams whose count is kept although they have ended or have not begun. A query uses another connection
/// than its stream, so it can arrive at any time.
const COUNTS_KEPT: usize = 256;
/// Longest time for which the query of a count waits. The sender gives up earlier.
const QUERY_LIMIT: Duration = Duration::from_secs(90);

/// Identifies a stream in the queries of its sender.
pub type StreamId = u64;

/// Returns a number that no other stream has.
#[must_use]
pub fn new_stream_id() -> StreamId {
    // This half is random.
    uuid::Uuid::now_v7().as_u64_pair().1
}

/// The streams of this node.
#[derive(Clone)]
pub struct Traffic {
    consensus: Consensus,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    /// For each limit, the time at which the data so far have passed at its rate.
    due: BTreeMap<(Direction, RateScope), Instant>,
    /// Number of streams that this node sends.
    sending: usize,
    counts: VecDeque<(StreamId, watch::Sender<u64>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    In,
    Out,
}

/// The streams to one other node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Peer {
    pub(super) link: Link,
    /// Bytes that were sent, after compression.
    pub sent: u64,
    /// Bytes that compression has saved.
    pub saved: u64,
    /// Time for which streams from and to the node have waited for a limit of the operator.
    pub limited: Duration,
}

impl Peer {
    /// Returns the time that the last batch took until its acknowledgement.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.link.delay
    }
}

/// The count of an incoming stream. At the end it answers all queries.
struct Count(watch::Sender<u64>);

impl Drop for Count {
    fn drop(&mut self) {
        self.0.send_replace(u64::MAX);
    }
}

impl Traffic {
    pub(super) fn new(consensus: Consensus) -> Self {
        Self { consensus, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn with_peer<T>(&self, node: NodeId, work: impl FnOnce(&mut Peer) -> T) -> T {
        work(self.state().peers.entry(node).or_default())
    }

    /// Changes the number of streams that this node sends.
    pub(super) fn add_sending(&self, change: isize) {
        let sending = &mut self.state().sending;
        *sending = sending.saturating_add_signed(change);
    }

    /// Returns the size of the next batch to a node.
    pub(super) fn batch(&self, node: NodeId, now: Instant) -> usize {
        let sending = self.state().sending;
        self.with_peer(node, |peer| peer.link.batch(sending, now))
    }

    /// Records the time between the acknowledgements of two batches that were sent to a node at once.
    pub(super) fn record_pair(&self, node: NodeId, bytes: usize, gap: Duration) {
        let sending = self.state().sending;
        self.with_peer(node, |peer| peer.link.record_pair(bytes, gap, sending, Instant::now()));
    }

    /// Returns the nodes with which this one has communicated.
    #[must_use]
    pub fn peers(&self) -> BTreeMap<NodeId, Peer> {
        self.state().peers.clone()
    }

    fn rates(&self, node: NodeId) -> Vec<(RateScope, scrap_schema::unit::Bytes)> {
        self.consensus.read(|cluster| stream_rates(cluster, self.consensus.node(), node))
    }

    /// Returns the lowest limit of the operator for streams from and to a node, in bytes per second.
    pub(super) fn lowest_rate(&self, node: NodeId) -> Option<usize> {
        let lowest = self.rates(node).into_iter().map(|(_, rate)| rate.0).min()?;
        usize::try_from(lowest).ok()
    }

    /// Waits until the limits of the operator permit these bytes.
    pub(super) async fn wait_for_limits(&self, node: NodeId, direction: Direction, bytes: usize) {
        let (now, mut wait) = (Instant::now(), Duration::ZERO);
        for (scope, rate) in self.rates(node) {
            let mut state = self.state();
            let due = state.due.entry((direction, scope)).or_insert(now);
            wait = wait.max(reserve(due, now, bytes as u64, rate.0));
        }
        if !wait.is_zero() {
            self.with_peer(node, |peer| peer.limited += wait);
            tokio::time::sleep(wait).await;
        }
    }

    fn count(&self, id: StreamId) -> watch::Sender<u64> {
        let counts = &mut self.state().counts;
        if let Some((_, count)) = counts.iter().rfind(|(known, _)| *known == id) {
            return count.clone();
        }
        if counts.len() >= COUNTS_KEPT
            && let Some(unused) = counts.iter().position(|(_, count)| count.sender_count() == 1)
        {
            counts.remove(unused);
        }
        let count = watch::Sender::new(0);
        counts.push_back((id, count.clone()));
        count
    }

    /// Returns the data of an incoming stream within the limits of the operator, and counts them for its sender.
    pub fn receive<S, E>(
        &self,
        sender: NodeId,
        id: StreamId,
        wire: S,
    ) -> impl Stream<Item = Result<Bytes, E>> + Send + Unpin + use<S, E>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Send,
    {
        let state = (wire, self.clone(), Count(self.count(id)));
        let pieces = stream::unfold(state, move |(mut wire, traffic, count)| async move {
            let piece = wire.next().await?;
            let bytes = piece.as_ref().map_or(0, Bytes::len);
            traffic.wait_for_limits(sender, Direction::In, bytes).await;
            count.0.send_modify(|count| *count = count.saturating_add(bytes as u64));
            Some((piece, (wire, traffic, count)))
        });
        Box::pin(pieces.fuse())
    }

    /// Waits until a stream has delivered this number of bytes or has ended. Returns `false` if this takes too long.
    pub async fn has_received(&self, id: StreamId, bytes: u64) -> bool {
        let count = self.count(id);
        let mut changes = count.subscribe();
        let reached = changes.wait_for(|count| *count >= bytes);
        tokio::time::timeout(QUERY_LIMIT, reached).await.is_ok()
    }
}

/// Adds bytes to a limit, and returns for how long they have to wait.
fn reserve(due: &mut Instant, now: Instant, bytes: u64, rate: u64) -> Duration {
    *due = now.max(*due) + Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
    (*due - now).saturating_sub(BURST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_delays_only_what_exceeds_its_burst() {
        let start = Instant::now();
        let mut due = start;
        for (at_ms, bytes, wait_ms) in
            [(0, 200, 0), (0, 1000, 950), (950, 500, 500), (9000, 250, 0), (9000, 10, 10)]
        {
            let wait = reserve(&mut due, start + Duration::from_millis(at_ms), bytes, 1000);
            assert_eq!(wait, Duration::from_millis(wait_ms), "{bytes} bytes at {at_ms} ms");
        }
    }
}
