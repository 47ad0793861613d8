//! Limits the number of concurrent streams. Each one needs some MiB of memory and a share of the disk's bandwidth, and
//! a node can have copies of hundreds of grains. Full streams and increments have separate limits, so that a long full
//! stream does not delay increments.
//!
//! **Invariant:** in each direction, a node handles at most two full streams and four increments at the same time. Only
//! the last state of a stopped grain does not wait for others. Templates that a node fetches before it needs them do
//! not count, because the node limits their transfer rate.

use std::sync::Arc;

use scrap_decide::replication::{StreamPriority, stream_priority};
use scrap_decide::state::cluster::Cluster;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::Guid;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::consensus::Consensus;

/// Maximum number of concurrent full streams in each direction.
pub const FULL_MAX: usize = 2;
/// Maximum number of concurrent increments in each direction.
pub const INCREMENTS_MAX: usize = 4;

/// The limits for the streams of one node.
#[derive(Clone, Default)]
pub struct StreamLimiter {
    /// The limits for streams that this node sends.
    pub outgoing: DirectionLimits,
    /// The limits for streams that this node receives.
    pub incoming: DirectionLimits,
}

/// The limits for one direction.
#[derive(Clone)]
pub struct DirectionLimits {
    full: Arc<Semaphore>,
    increments: Arc<Semaphore>,
}

/// The permission for a stream. It ends when this is dropped. The final increment of a migration needs none.
pub type StreamPermit = Option<OwnedSemaphorePermit>;

impl Default for DirectionLimits {
    fn default() -> Self {
        Self {
            full: Arc::new(Semaphore::new(FULL_MAX)),
            increments: Arc::new(Semaphore::new(INCREMENTS_MAX)),
        }
    }
}

impl DirectionLimits {
    /// Returns why a stream of this kind would have to wait at present.
    #[must_use]
    pub fn wait_reason(&self, traffic: StreamPriority) -> Option<String> {
        let (semaphore, limit) = match traffic {
            StreamPriority::FinalIncrement => return None,
            StreamPriority::Full => (&self.full, format!("{FULL_MAX} full streams")),
            StreamPriority::Increment => (&self.increments, format!("{INCREMENTS_MAX} increments")),
        };
        let full = semaphore.available_permits() == 0;
        full.then(|| format!("waiting for other streams: the limit is {limit} at a time"))
    }

    /// Waits until another stream of this kind is permitted, in the order of the calls.
    pub async fn acquire(&self, traffic: StreamPriority) -> StreamPermit {
        let semaphore = match traffic {
            StreamPriority::FinalIncrement => return None,
            StreamPriority::Full => &self.full,
            StreamPriority::Increment => &self.increments,
        };
        // This cannot fail, because the semaphore is never closed.
        Arc::clone(semaphore).acquire_owned().await.ok()
    }
}

/// Waits until a stream to `receiver` is permitted. If it becomes the final increment of a migration meanwhile, it does
/// not wait any longer.
pub(crate) async fn wait_for_permit(
    consensus: &Consensus,
    limits: &DirectionLimits,
    grain: GrainId,
    receiver: NodeId,
    from: Option<Guid>,
) -> StreamPermit {
    let kind = |cluster: &Cluster| stream_priority(cluster.grains.get(&grain), receiver, from);
    let is_final_increment =
        consensus.wait_for(|it| (kind(it) == StreamPriority::FinalIncrement).then_some(()));
    tokio::select! {
        turn = limits.acquire(consensus.read(kind)) => turn,
        () = is_final_increment => None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn stream_above_the_limit_waits_with_a_reason() {
        let direction = DirectionLimits::default();
        let mut taken = Vec::new();
        for _ in 0..FULL_MAX {
            assert_eq!(direction.wait_reason(StreamPriority::Full), None);
            taken.push(direction.acquire(StreamPriority::Full).await);
        }
        let why = "waiting for other streams: the limit is 2 full streams at a time";
        assert_eq!(direction.wait_reason(StreamPriority::Full).as_deref(), Some(why));
        let mut next = Box::pin(direction.acquire(StreamPriority::Full));
        assert!((&mut next).now_or_never().is_none());
        // They delay neither an increment nor a grain that is stopped for its migration.
        assert!(direction.acquire(StreamPriority::Increment).now_or_never().is_some());
        assert!(direction.acquire(StreamPriority::FinalIncrement).now_or_never().is_some());
        taken.pop();
        assert!(next.now_or_never().is_some());
    }
}
