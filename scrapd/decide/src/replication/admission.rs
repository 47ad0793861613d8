//! Decides which streams a node accepts, and what it has to do first.

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::{POOL_FULL_PERCENT, POOL_SYNC_PERCENT, PoolState};
use scrap_schema::snapshot::Guid;
use thiserror::Error;

use super::divergence::OrphanAction;
use crate::facts::host::{DatasetRole, HostFacts};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain};

/// The offer of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The sending node.
    pub sender: NodeId,
    /// The epoch in which the sender considers itself the owner.
    pub epoch: Epoch,
    /// The snapshot at which the stream starts; `None`: it is a full stream.
    pub from: Option<Guid>,
    /// The newest snapshots of the sender, and the base of the stream.
    pub line: Vec<Guid>,
}

/// Why a node rejects a stream.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NotAdmitted {
    /// The grain is not in the replicated state of this node.
    #[error("the receiving node does not have this grain")]
    UnknownGrain,
    /// The sender does not own the grain.
    #[error("node {sender} does not own the grain{}", owner_details(*owner))]
    NotOwner { sender: NodeId, owner: Option<NodeId> },
    /// The sender is in another epoch.
    #[error("the stream is from epoch {offered}, but the grain is in epoch {held}")]
    WrongEpoch { offered: Epoch, held: Epoch },
    /// This node should not have a copy.
    #[error("the receiving node keeps no copy of the grain")]
    NotWanted,
    /// The grain runs here, or its dataset is still writable.
    #[error("the dataset on the receiving node is still writable")]
    WritableHere,
    /// The storage is full.
    #[error(
        "the storage of the receiving node is {percent} % full: it takes copies up to {limit} %"
    )]
    Full { percent: u64, limit: u64 },
    /// The storage is not writable.
    #[error("the storage of the receiving node is {state}{}", pool_details(what.as_deref()))]
    CannotWrite { state: PoolState, what: Option<String> },
    /// Data here would have to become an orphan first, and there is no free epoch for it.
    #[error(
        "data on the receiving node must first become an orphan, but there already is an orphan of epoch {epoch}: see `scrapctl orphan ls`"
    )]
    OrphanInTheWay { epoch: Epoch },
    /// The stream does not continue the data that is here.
    #[error(
        "the stream begins at {}, but the copy ends at {}", snapshot_details(*from), snapshot_details(*newest)
    )]
    DoesNotContinue { from: Option<Guid>, newest: Option<Guid> },
}

/// The steps with which a node accepts a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admitted {
    /// Receive the stream.
    Receive,
    /// Preserve all data here, or the part after a common snapshot, as an orphan. Then receive the stream.
    OrphanFirst(OrphanAction),
}

/// Checks whether node `me` still needs this stream. The receiver checks this before it receives, and again after every
/// change of the state while it receives.
///
/// # Errors
/// Returns why the stream is not wanted.
pub fn still_wanted<'a>(
    me: NodeId,
    grain: Option<&'a Grain>,
    offer: &Offer,
) -> Result<&'a Grain, NotAdmitted> {
    let grain = grain.ok_or(NotAdmitted::UnknownGrain)?;
    if mutant::is(Mutant::AcceptsAnySender) {
        return Ok(grain);
    }
    if grain.owner != Some(offer.sender) {
        return Err(NotAdmitted::NotOwner { sender: offer.sender, owner: grain.owner });
    }
    if grain.epoch != offer.epoch {
        return Err(NotAdmitted::WrongEpoch { offered: offer.epoch, held: grain.epoch });
    }
    if !grain.receives(me) {
        return Err(NotAdmitted::NotWanted);
    }
    Ok(grain)
}

/// Returns whether node `me` can be the synchronous copy of a grain in the epoch of a stream. It then does not wait
/// until it has applied the same log entries as the sender, because answers would wait for every entry of the cluster.
/// Every copy of a synchronous grain counts, because a node that applies the log late may not know its role yet.
#[must_use]
pub fn expects_rounds(me: NodeId, grain: Option<&Grain>, epoch: Epoch) -> bool {
    grain.is_some_and(|grain| {
        let is_candidate = grain.sync.copy.is_some() && grain.standbys.contains(&me);
        grain.epoch == epoch && (is_candidate || grain.sync.requires(me))
    })
}

/// Formats the owner of a grain as the end of a sentence.
fn owner_details(owner: Option<NodeId>) -> String {
    owner.map_or_else(String::new, |owner| format!("; the owner is node {owner}"))
}

/// Formats a snapshot as a part of a sentence.
fn snapshot_details(snapshot: Option<Guid>) -> String {
    snapshot.map_or_else(|| "no snapshot".to_owned(), |snapshot| format!("snapshot {snapshot}"))
}

/// Formats the details that follow the state of a pool.
fn pool_details(what: Option<&str>) -> String {
    what.map_or_else(String::new, |what| format!(": {what}"))
}

/// Returns the usage of a pool in per cent up to which it takes streams of a grain.
pub(crate) fn pool_limit(cluster: &Cluster, grain: &Grain, has_copy: bool) -> u64 {
    let is_sync = cluster.sync_status(grain).is_some();
    if has_copy && is_sync { POOL_SYNC_PERCENT } else { POOL_FULL_PERCENT }
}

/// Checks whether the storage of this node accepts a stream. The last state of a stopped grain is accepted as long as
/// the storage is writable.
fn has_room(
    me: NodeId,
    cluster: &Cluster,
    grain: &Grain,
    host: &HostFacts,
) -> Result<(), NotAdmitted> {
    let Some(pool) = host.pool_of(grain) else { return Ok(()) };
    if !pool.state.takes_writes() {
        return Err(NotAdmitted::CannotWrite { state: pool.state, what: pool.what.clone() });
    }
    let is_last_state = grain.stage.final_increment_to() == Some(me);
    let limit = pool_limit(cluster, grain, host.data.contains_key(&grain.id));
    match pool.percent().filter(|percent| *percent > limit && !is_last_state) {
        Some(percent) => Err(NotAdmitted::Full { percent, limit }),
        None => Ok(()),
    }
}

/// Checks whether a node accepts a stream, and returns what it has to do first.
///
/// # Errors
/// Returns why the node rejects it.
pub fn admit(
    me: NodeId,
    cluster: &Cluster,
    grain: Option<&Grain>,
    offer: &Offer,
    host: &HostFacts,
) -> Result<Admitted, NotAdmitted> {
    let grain = still_wanted(me, grain, offer)?;
    if host.runs.get(&grain.id).is_some_and(|run| run.alive) {
        return Err(NotAdmitted::WritableHere);
    }
    has_room(me, cluster, grain, host)?;
    let Some(data) = host.data.get(&grain.id) else {
        let template = grain.template.and_then(|template| host.templates.get(&template)).copied();
        return match offer.from {
            None => Ok(Admitted::Receive),
            // The stream continues the template, which is here. The copy becomes a clone of it.
            Some(from) if Some(from) == template => Ok(Admitted::Receive),
            Some(_) => Err(NotAdmitted::DoesNotContinue { from: offer.from, newest: None }),
        };
    };
    match data.role {
        DatasetRole::Owner => return Err(NotAdmitted::WritableHere),
        DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => (),
    }
    let newest = data.snapshots.last().map(|snapshot| snapshot.guid);
    let continues = offer.from.is_some() && offer.from == newest;
    if continues || mutant::is(Mutant::AdmitsAnything) {
        return Ok(Admitted::Receive);
    }
    let has = |guid: &Guid| data.snapshots.iter().any(|snapshot| snapshot.guid == *guid);
    let needs_orphan = match offer.from {
        None => !offer.line.iter().any(has),
        // The stream starts at a common snapshot, and the newest snapshot here is not one of the sender's.
        Some(from) => {
            let on_line = |guid: &Guid| offer.line.contains(guid);
            has(&from) && on_line(&from) && newest.is_some_and(|newest| !on_line(&newest))
        }
    };
    if !needs_orphan {
        return Err(NotAdmitted::DoesNotContinue { from: offer.from, newest });
    }
    match OrphanAction::plan(me, host, grain, data, offer.from) {
        Some(plan) => Ok(Admitted::OrphanFirst(plan)),
        None => Err(NotAdmitted::OrphanInTheWay { epoch: data.epoch }),
    }
}
