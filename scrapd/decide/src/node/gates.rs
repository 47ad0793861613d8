//! Decides which answers may leave a node (`docs/decisions/0047`).
//!
//! **Invariant:** an answer leaves only when every copy that the log names has its ticket: those of its grain, and those
//! of the volumes to which the grain writes. Without such a copy, it leaves only after the log contains the interruption.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::SyncStatus;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::facts::host::{ActionFailure, ActionLock, CopyFacts, GateFacts, HostFacts};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain};

/// When answers have waited this long without progress, the owner tries another copy.
pub(super) const SWITCH_AFTER: Span = Span::from_secs(2);

/// Returns the grains and volumes that have a gate on this node. Volumes come last: their gates must be updated after
/// those of their writers.
pub fn gated_grains(me: NodeId, cluster: &Cluster) -> impl Iterator<Item = &Grain> {
    let owned = cluster.grains.values().filter(move |grain| grain.owner == Some(me));
    let mut gated: Vec<&Grain> = owned.filter(|grain| cluster.is_gated(grain)).collect();
    gated.sort_by_key(|it| it.is_volume());
    gated.into_iter()
}

/// Returns what the answers of a grain wait for, or whose answers wait for a volume. When this changes, the gate has to
/// treat all earlier writes as acknowledged and not copied.
#[must_use]
pub fn gate_links(cluster: &Cluster, grain: &Grain) -> BTreeSet<GrainId> {
    let writers = cluster.writers_of(grain).filter(|it| cluster.writes_to(it, &grain.name));
    cluster.awaited_by(grain).chain(writers).map(|it| it.id).collect()
}

/// Returns the highest ticket with which an answer may leave now.
#[must_use]
pub fn release_limit(cluster: &Cluster, host: &HostFacts, grain: GrainId, now: Now) -> u64 {
    let Some(grain) = cluster.grains.get(&grain) else { return 0 };
    let counts = |it: &&Grain| it.id == grain.id || !mutant::is(Mutant::IgnoresSyncVolume);
    let limits =
        cluster.awaited_by(grain).filter(counts).map(|it| limit_of(cluster, host, it, now));
    limits.min().unwrap_or(u64::MAX)
}

/// Returns the highest ticket that the copies of one dataset permit.
fn limit_of(cluster: &Cluster, host: &HostFacts, grain: &Grain, now: Now) -> u64 {
    let Some(gate) = host.gates.get(&grain.id) else { return 0 };
    if mutant::is(Mutant::ReleasesUncopied) {
        return gate.tickets.values().copied().max().unwrap_or(0);
    }
    let timeout = cluster.policy_of(grain).replicate.sync_timeout();
    if mutant::is(Mutant::ReleasesBeforeLog) && stalled_for(gate, now) >= timeout {
        return u64::MAX;
    }
    let copied = grain.sync.required().map(|node| ticket_of(host, gate, grain.id, node)).min();
    copied.unwrap_or(match cluster.sync_status(grain) {
        None | Some(SyncStatus::Suspended) => u64::MAX,
        Some(SyncStatus::Starting | SyncStatus::Active | SyncStatus::Silent) => 0,
    })
}

/// Adds the answers at the gates of grains to the facts about the gates of their volumes. Afterwards, a gate is stalled
/// only if the copy of its own dataset delays an answer. Call this once after each update of the gates.
pub fn join_gates(cluster: &Cluster, host: &mut HostFacts, now: Now) {
    let gated = host.gates.keys().filter_map(|id| cluster.grains.get(id));
    for grain in gated.filter(|it| !it.is_volume()).collect::<Vec<_>>() {
        let Some(&GateFacts { awaited, released, stalled_since, first_held, .. }) =
            host.gates.get(&grain.id)
        else {
            continue;
        };
        for member in cluster.written_volumes(grain).chain([grain]) {
            let stalled =
                stalled_since.filter(|_| limit_of(cluster, host, member, now) < first_held);
            let Some(gate) = host.gates.get_mut(&member.id) else { continue };
            let others = gate.stalled_since.filter(|_| member.is_volume());
            gate.stalled_since = others.into_iter().chain(stalled).min();
            gate.awaited = gate.awaited.max(awaited);
            gate.released = gate.released.zip(released).map(|(one, other)| one.max(other));
        }
    }
}

/// Shortens the pauses after the failed snapshots and streams of grains whose answers make no progress.
pub fn shorten_backoff(
    gates: &BTreeMap<GrainId, GateFacts>,
    failed: &mut BTreeMap<ActionLock, ActionFailure>,
    now: Now,
) {
    for (lock, failure) in failed {
        if let ActionLock::Snapshots(grain) | ActionLock::Copy(grain, _) = lock
            && gates.get(grain).is_some_and(|gate| stalled_for(gate, now) >= SWITCH_AFTER)
        {
            failure.retry_at = failure.retry_at.min(now.boot + SWITCH_AFTER);
        }
    }
}

/// Returns the ticket of the newest snapshot that a copy has confirmed.
pub(super) fn ticket_of(host: &HostFacts, gate: &GateFacts, grain: GrainId, node: NodeId) -> u64 {
    let known = host.copies.get(&(grain, node)).and_then(CopyFacts::last_known);
    let mut newest_first = known.unwrap_or_default().iter().rev();
    newest_first.find_map(|guid| gate.tickets.get(guid)).copied().unwrap_or(0)
}

pub(super) fn stalled_for(gate: &GateFacts, now: Now) -> Span {
    gate.stalled_since.map_or(Span::ZERO, |since| now.boot.since(since))
}
