//! Part of `agent`: connects the gates of grains with the replicated state, the network and the storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use scrap_decide::node::{
    Dirty, gate_links, gated_grains, join_gates, release_limit, shorten_backoff,
};
use scrap_decide::state::cluster::Cluster;
use scrap_host::net::AnyNet;
use scrap_host::os::run::find_program;
use scrap_host::os::sync::lock;
use scrap_host::storage::any::AnyDatasets;
use scrap_schema::id::GrainId;
use scrap_schema::time::Now;
use scrap_schema::unit::Bytes;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::local::LocalNode;
use crate::local::agent_state::AgentState;
use crate::local::agent_state::update::Update;
use crate::local::datasets::id_range;
use crate::local::gates::GateInput;
use crate::logging::chain;

/// Interval in which the rules of the queue are checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Releases the answers that may leave, and updates the facts about the gates.
pub(super) fn update(local: &LocalNode, cluster: &Cluster, state: &mut AgentState, now: Now) {
    let mut grains: Vec<GrainId> = gated_grains(local.me, cluster).map(|it| it.id).collect();
    // The gate of a grain that needs none any more stays open until the network does not lead there.
    let is_opening = |grain: &GrainId| {
        let owned = cluster.grains.get(grain).filter(|it| it.owner == Some(local.me));
        owned.is_some_and(|it| !cluster.is_gated(it))
            && !matches!(local.host.net, AnyNet::Off)
            && local.host.net.holds(*grain)
    };
    grains.extend(state.facts.gates.keys().copied().filter(is_opening));
    state.facts.gates.retain(|grain, _| grains.contains(grain));
    state.gates.retain(&grains);
    for grain in grains {
        let Some(found) = cluster.grains.get(&grain) else { continue };
        let copies =
            cluster.awaited_by(found).flat_map(|it| it.sync.required().map(|node| (it.id, node)));
        let streams = copies.filter_map(|copy| state.streams.get(&copy)?.sending.as_ref());
        let input = GateInput {
            links: gate_links(cluster, found),
            sent: streams.map(|stream| stream.on_wire.load(Ordering::Relaxed)).sum(),
            limit: release_limit(cluster, &state.facts, grain, now),
            is_enforced: found.is_volume() || local.host.net.holds(grain),
        };
        let facts = state.facts.gates.entry(grain).or_insert_with(|| {
            local.agent.gates_changed.notify_one();
            Default::default()
        });
        facts.problem.clone_from(&state.gate_problem);
        let waited_since = facts.waiting_since;
        state.gates.update(grain, input, facts);
        if let Some(since) = waited_since.filter(|since| facts.waiting_since != Some(*since)) {
            state.outages.record_wait(cluster, grain, now.boot.since(since), now.wall);
        }
    }
    join_gates(cluster, &mut state.facts, now);
    shorten_backoff(&state.facts.gates, &mut state.facts.failed, now);
}

/// Returns the tickets of the snapshots of grains with a gate.
pub(super) async fn begin_snapshots(
    local: &LocalNode,
    grains: impl Iterator<Item = GrainId>,
) -> BTreeMap<GrainId, u64> {
    let gates = local.agent.gates();
    let grains: Vec<GrainId> = grains.filter(|grain| gates.watch(*grain).is_some()).collect();
    if grains.is_empty() {
        return BTreeMap::new();
    }
    let begin = move || {
        let ticket = gates.begin_snapshots(&grains);
        grains.into_iter().map(|grain| (grain, ticket)).collect()
    };
    tokio::task::spawn_blocking(begin).await.unwrap_or_default()
}

/// Keeps the flush before a snapshot from counting as a write after it. Otherwise it would cause another round.
pub(super) async fn cover_flush(local: &LocalNode, grain: GrainId, ticket: u64) {
    let AnyDatasets::Zfs(zfs) = &local.host.datasets else { return };
    if let Some(flush) = zfs.of(grain).ok().and_then(|pool| pool.take_flush(grain)) {
        let gates = local.agent.gates();
        tokio::task::spawn_blocking(move || gates.cover(grain, flush, ticket)).await.ok();
    }
}

/// Does the same after a measurement that has found no writes since the newest snapshot.
pub(super) async fn after_measurement(local: &LocalNode, grain: GrainId, updates: &[Update]) {
    let ticket = local.agent.with(|state| {
        let newest = state.facts.newest(grain)?;
        state.facts.gates.get(&grain)?.tickets.get(&newest.guid).copied()
    });
    if let (Some(ticket), [Update::Dirty(_, Dirty { bytes: Bytes(0), .. })]) = (ticket, updates) {
        cover_flush(local, grain, ticket).await;
    }
}

/// Keeps the queue of packets and the watches of running grains open, while any grain has a gate.
pub(super) async fn maintain(local: Arc<LocalNode>, shutdown: CancellationToken) {
    while !shutdown.is_cancelled() {
        let (has_gates, running): (bool, Vec<GrainId>) = local.agent.with(|state| {
            let running = state.facts.gates.keys().copied().filter(|it| state.is_alive(*it));
            (!state.facts.gates.is_empty(), running.collect())
        });
        if has_gates {
            let problem = open_queue(&local).await.err();
            let problem = problem.map(|why| {
                let node = local.consensus.read(|cluster| cluster.node_name(local.me));
                format!("node {node} {why}")
            });
            if local.agent.with(|state| {
                std::mem::replace(&mut state.gate_problem, problem.clone()) != problem
            }) {
                local.agent.wake();
            }
        }
        for grain in running {
            open_watch(&local, grain).await;
        }
        tokio::select! {
            () = tokio::time::sleep(CHECK_EVERY), if has_gates => (),
            () = local.agent.gates_changed.notified() => (),
            () = shutdown.cancelled() => (),
        }
    }
}

/// Returns why this node cannot run grains with synchronous replication, as the end of a sentence about the node.
pub(super) fn obstacle(local: &LocalNode) -> Option<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let why = if !cfg!(target_os = "linux") {
        "does not run Linux, which `mode: sync` needs"
    } else if matches!(local.host.datasets, AnyDatasets::Dir(_)) {
        "stores grains in directories, but `mode: sync` needs ZFS"
    } else if matches!(local.host.net, AnyNet::Host(_))
        && find_program("iptables".as_ref(), &path).is_none()
    {
        "needs iptables for `mode: sync`: run `apt install iptables` there"
    } else {
        return None;
    };
    Some(why.to_owned())
}

async fn open_queue(local: &LocalNode) -> Result<(), String> {
    if let Some(why) = obstacle(local) {
        return Err(why);
    }
    if !matches!(local.host.net, AnyNet::Off) {
        let opened = local.agent.gates().read_packets(local.agent.news.clone());
        opened.map_err(|error| {
            format!("cannot hold packets, because its kernel has no free NFQUEUE: {error}")
        })?;
    }
    let added = local.host.net.add_queue_rules().await;
    added.map_err(|error| format!("cannot hold packets: {}", chain(&error)))
}

/// Begins to watch the writes of a running grain. Until then, each of its answers waits for a round.
async fn open_watch(local: &LocalNode, grain: GrainId) {
    let ids = local.consensus.read(|cluster| id_range(cluster, grain));
    let unopened = local.agent.gates().unopened_watch(grain);
    let (AnyDatasets::Zfs(zfs), Some(ids), Some((watch, datasets))) =
        (&local.host.datasets, ids, unopened)
    else {
        return;
    };
    let mut all = BTreeMap::new();
    for dataset in datasets {
        let opening = async { zfs.of(dataset)?.watch_writes(dataset, ids).await };
        let opened = opening.await.unwrap_or_else(|error| {
            let (grain, error) = (local.grain_name(grain), chain(&error));
            warn!(grain, error, "each answer of the grain waits for a round");
            Default::default()
        });
        all.insert(dataset, opened);
    }
    *lock(&watch) = all;
}
