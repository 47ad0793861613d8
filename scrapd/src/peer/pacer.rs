//! Sends the data of one stream no faster than the link and the limits of the operator permit. `peer::link` explains
//! the batches.
//!
//! The sender learns of their arrival with a query on another connection, which the receiver answers when it has read
//! the batch.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use scrap_schema::id::NodeId;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::client::PeerClient;
use super::link::Batch;
use super::traffic::{Direction, StreamId};

/// Maximum number of unacknowledged batches. The second one keeps the link busy while the first is acknowledged.
const IN_FLIGHT: usize = 2;
/// Under a limit of the operator, data are sent in this number of pieces per second.
const PIECES_PER_SECOND: usize = 10;
/// Pause after a query that did not reach the receiver.
const UNANSWERED: Duration = Duration::from_secs(1);

/// The sending end of a stream.
pub struct Pacer {
    peers: PeerClient,
    node: NodeId,
    id: StreamId,
    out: mpsc::Sender<io::Result<Bytes>>,
    /// Limit for each wait for the receiver.
    idle: Duration,
    sent: u64,
    /// The present batch, and the number of bytes that it still takes.
    open: Option<(Batch, usize)>,
    /// The queries for earlier batches. Each one ends when the stream may continue, with the size of its batch and the
    /// time of the answer.
    unacknowledged: VecDeque<JoinHandle<Option<(usize, Instant)>>>,
    /// Whether the present two batches are sent at once.
    is_pair: bool,
}

impl Pacer {
    /// Creates the sending end of a stream to `node`. `out` leads to the body of its request or response.
    #[must_use]
    pub fn new(
        peers: &PeerClient,
        (node, id): (NodeId, StreamId),
        out: mpsc::Sender<io::Result<Bytes>>,
        idle: Duration,
    ) -> Self {
        peers.traffic().add_sending(1);
        let (peers, unacknowledged) = (peers.clone(), VecDeque::new());
        Self { peers, node, id, out, idle, sent: 0, open: None, unacknowledged, is_pair: false }
    }

    /// Sends data. A stream that fits into one batch causes no query, and one that fits into two never waits for one.
    ///
    /// # Errors
    /// Returns an error if the receiver closes the connection, or accepts no data for too long.
    pub async fn send(&mut self, data: Bytes) -> io::Result<()> {
        self.send_counted(data, &AtomicU64::default()).await
    }

    /// Does the same, and adds each piece to a counter when it has left.
    pub(crate) async fn send_counted(
        &mut self,
        mut data: Bytes,
        count: &AtomicU64,
    ) -> io::Result<()> {
        while !data.is_empty() {
            let (mut batch, room) = match self.open.take() {
                Some(open) => open,
                None => self.begin_batch().await?,
            };
            let traffic = self.peers.traffic();
            let limit = traffic.lowest_rate(self.node).map(|rate| rate / PIECES_PER_SECOND + 1);
            let bytes = data.len().min(room).min(limit.unwrap_or(room));
            traffic.wait_for_limits(self.node, Direction::Out, bytes).await;
            self.put(Ok(data.split_to(bytes))).await?;
            traffic.with_peer(self.node, |peer| peer.sent += bytes as u64);
            self.sent += bytes as u64;
            count.fetch_add(bytes as u64, Ordering::Relaxed);
            batch.bytes += bytes;
            match room - bytes {
                0 => self.query(Batch { ended: Instant::now(), ..batch }),
                room => self.open = Some((batch, room)),
            }
        }
        Ok(())
    }

    /// Breaks the connection, so that the receiver does not take the stream for complete.
    pub async fn abort(&self, error: io::Error) {
        // This fails only if the connection is broken already.
        let _ = self.put(Err(error)).await;
    }

    /// Returns the bytes per second that this stream can expect, if it waits for the link or for a limit.
    #[must_use]
    pub fn rate_for_compression(&self) -> Option<usize> {
        let traffic = self.peers.traffic();
        let peer = traffic.with_peer(self.node, |peer| *peer);
        peer.link.slow_rate().into_iter().chain(traffic.lowest_rate(self.node)).min()
    }

    /// Records bytes that compression has saved.
    pub fn record_saved(&self, bytes: usize) {
        self.peers.traffic().with_peer(self.node, |peer| peer.saved += bytes as u64);
    }

    async fn put(&self, piece: io::Result<Bytes>) -> io::Result<()> {
        self.wait(self.out.send(piece)).await?.map_err(|_| closed_error())
    }

    /// Waits for something that depends on the receiver.
    async fn wait<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            done = timeout(self.idle, work) => done.map_err(|_| {
                let text = format!("the receiver accepted no data for {:?}", self.idle);
                io::Error::new(io::ErrorKind::TimedOut, text)
            }),
            () = self.out.closed() => Err(closed_error()),
        }
    }

    async fn begin_batch(&mut self) -> io::Result<(Batch, usize)> {
        let (traffic, node) = (self.peers.traffic().clone(), self.node);
        let link = || traffic.with_peer(node, |peer| peer.link);
        // Only a stream that waits for a slow link needs the round trip.
        if self.unacknowledged.len() >= IN_FLIGHT {
            let first = self.wait_for_batch().await?;
            if self.is_pair
                && let (Some((bytes, last)), Some((_, first))) =
                    (self.wait_for_batch().await?, first)
            {
                traffic.record_pair(node, bytes, last.saturating_duration_since(first));
            }
            self.is_pair = link().needs_pair(Instant::now());
            if self.is_pair {
                self.wait_for_batch().await?;
            }
            if link().slow_rate().is_some() && link().needs_round_trip(Instant::now()) {
                self.wait_for_batch().await?;
                self.measure_round_trip().await?;
            }
        }
        let now = Instant::now();
        Ok((Batch { bytes: 0, began: now, ended: now }, traffic.batch(node, now)))
    }

    /// Waits for the oldest unacknowledged batch. Returns its size and the time of its acknowledgement.
    async fn wait_for_batch(&mut self) -> io::Result<Option<(usize, Instant)>> {
        match self.unacknowledged.pop_front() {
            Some(oldest) => self.wait(oldest).await?.map_err(io::Error::other),
            None => Ok(None),
        }
    }

    async fn measure_round_trip(&self) -> io::Result<()> {
        let began = Instant::now();
        if self.wait(self.peers.received(self.node, self.id, 0)).await?.is_ok() {
            let (traffic, now) = (self.peers.traffic(), Instant::now());
            traffic.with_peer(self.node, |peer| peer.link.record_round_trip(now - began, now));
        }
        Ok(())
    }

    /// Queries the arrival of a batch. The query outlives the stream, so that its connection can be used again.
    fn query(&mut self, batch: Batch) {
        let (peers, node, id, sent) = (self.peers.clone(), self.node, self.id, self.sent);
        self.unacknowledged.push_back(tokio::spawn(async move {
            let has_arrived = peers.received(node, id, sent).await.is_ok();
            let answered = Instant::now();
            let pause = peers.traffic().with_peer(node, |peer| {
                has_arrived.then(|| peer.link.record_acknowledgement(batch, answered))
            });
            // Without an answer, the stream continues slowly until its own connection fails.
            let pause = pause.unwrap_or(UNANSWERED);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            has_arrived.then_some((batch.bytes, answered))
        }));
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.peers.traffic().add_sending(-1);
    }
}

fn closed_error() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the receiver closed the connection")
}
