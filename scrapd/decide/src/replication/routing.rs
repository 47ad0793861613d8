//! Chooses the stream that updates a copy, and its priority.

use scrap_schema::id::NodeId;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};

use crate::state::cluster::Grain;

/// How to update a copy to the newest snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendPlan {
    /// The copy has the newest snapshot.
    UpToDate,
    /// The copy has no data, or nothing in common with this dataset. In the second case its node has to preserve all of
    /// it as an orphan first.
    Full {
        /// The snapshot to send.
        to: Guid,
    },
    /// The copy ends at an older snapshot of this dataset.
    Incremental {
        /// The newest snapshot that both have.
        from: Guid,
        /// The snapshot to send.
        to: Guid,
    },
    /// After the newest common snapshot the copy has snapshots that are not in this dataset, or not any more. Its node
    /// has to preserve them as an orphan first.
    Diverged {
        /// The newest snapshot that both have.
        common: Guid,
        /// The snapshot to send after that; `None`: there is none after `common` yet.
        to: Option<Guid>,
    },
    /// There is no snapshot to send yet.
    Nothing,
}

/// Returns how to update a copy that has the snapshots `copy_guids`. All lists begin with the oldest snapshot.
///
/// - An increment skips only snapshots that `may_skip` permits. It never skips a snapshot of a user or a last state,
///   because these have to exist on the copy.
/// - A full stream sends the oldest snapshot that has to exist on the copy, or the newest one of all.
/// - A stream can start at one of the `bookmarks`, but not end there: the snapshots of bookmarks do not exist here any
///   more.
#[must_use]
pub fn route(
    own_snapshots: &[Snapshot],
    bookmarks: &[Snapshot],
    copy_guids: &[Guid],
    may_skip: impl Fn(Guid) -> bool,
) -> SendPlan {
    // The oldest snapshot that has to exist on the copy, or the newest one of all.
    let first = |later: &[Snapshot], skips: &dyn Fn(Guid) -> bool| {
        let must = |snapshot: &&Snapshot| must_replicate(snapshot) || !skips(snapshot.guid);
        later.iter().find(must).or(later.last()).map(|snapshot| snapshot.guid)
    };
    let next = |later: &[Snapshot]| first(later, &may_skip);
    if let Some(base) = bookmarks.iter().rfind(|it| copy_guids.last() == Some(&it.guid)) {
        let after = own_snapshots.partition_point(|snapshot| snapshot.name.seq <= base.name.seq);
        let to = next(own_snapshots.get(after..).unwrap_or_default());
        return to.map_or(SendPlan::Nothing, |to| SendPlan::Incremental { from: base.guid, to });
    }
    let Some(at) = own_snapshots.iter().rposition(|snapshot| copy_guids.contains(&snapshot.guid))
    else {
        return first(own_snapshots, &|_| true)
            .map_or(SendPlan::Nothing, |to| SendPlan::Full { to });
    };
    let (until, later) = own_snapshots.split_at(at.saturating_add(1));
    let Some(common) = until.last().map(|snapshot| snapshot.guid) else { return SendPlan::Nothing };
    match (copy_guids.last() == Some(&common), next(later)) {
        (true, Some(to)) => SendPlan::Incremental { from: common, to },
        (true, None) => SendPlan::UpToDate,
        (false, to) => SendPlan::Diverged { common, to },
    }
}

fn must_replicate(snapshot: &Snapshot) -> bool {
    match snapshot.name.purpose {
        Purpose::User(_) | Purpose::Final(_) => true,
        Purpose::Replication | Purpose::Round | Purpose::Orphan | Purpose::Template => false,
    }
}

/// The priority of a stream if many are in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamPriority {
    /// The grain is stopped until this stream is complete, or its answers wait. So the stream does not wait for others.
    FinalIncrement,
    /// The stream contains a whole dataset.
    Full,
    /// The stream contains what was written since the last one.
    Increment,
}

impl StreamPriority {
    /// Returns whether both sides hold the transferred snapshot as part of the transfer. Otherwise [`crate::node`]
    /// orders the hold later.
    #[must_use]
    pub fn is_held_at_once(self) -> bool {
        match self {
            Self::FinalIncrement => false,
            Self::Full | Self::Increment => true,
        }
    }
}

/// Returns the priority of a stream of this grain to a node.
#[must_use]
pub fn stream_priority(
    grain: Option<&Grain>,
    receiver: NodeId,
    from: Option<Guid>,
) -> StreamPriority {
    let awaited = grain.is_some_and(|grain| {
        grain.stage.final_increment_to() == Some(receiver) || grain.sync.requires(receiver)
    });
    match (awaited, from) {
        (true, _) => StreamPriority::FinalIncrement,
        (false, None) => StreamPriority::Full,
        (false, Some(_)) => StreamPriority::Increment,
    }
}
