//! The metrics of this node: its part in the consensus, its storage, and the grains that run here.

use scrap_host::os::clock;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::{DiskFacts, DiskHealth, PoolFacts, PoolMember, PoolState, Smart};
use scrap_schema::unit::Bytes;

use super::exposition::{Exposition, sample, seconds, unix_time};
use crate::api::request::daemon::Daemon;

/// A grain that runs on this node.
struct RunningGrain {
    name: Name,
    /// Processor time since the start of the grain.
    cpu_ms: u64,
    memory: Bytes,
    memory_limit: Bytes,
    disk: Bytes,
    disk_limit: Bytes,
    /// `None`: the grain has no network, or this node does not count them.
    dropped_packets: Option<u64>,
}

/// Adds the metrics of this node. `name` is its present name.
pub(super) fn add(metrics: &mut Exposition, daemon: &Daemon, name: &str) {
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    metrics.gauge("scrap_build_info", "Version of the daemon", [sample(version, 1)]);
    add_raft(metrics, daemon);
    add_statistics(metrics, daemon);
    add_copies(metrics, daemon);
    let (main, others) = daemon.agent.with(|it| (it.facts.pool.clone(), it.facts.pools.clone()));
    let node = ("node", name);
    let others = others.iter().map(|(name, it)| (vec![node, ("pool", name.as_str())], &it.storage));
    add_pools(metrics, &Vec::from_iter(main.iter().map(|it| (vec![node], it)).chain(others)));
    add_disks(metrics, name, &daemon.agent.with(|state| state.disks.clone()));
    add_grains(metrics, name, &running_grains(daemon));
}

fn add_raft(metrics: &mut Exposition, daemon: &Daemon) {
    let consensus = &daemon.consensus;
    let leadership = *consensus.leadership().borrow();
    let index = consensus.read(|cluster| cluster.index);
    let mut add = |name, help, value: u64| metrics.gauge(name, help, [sample([], value)]);
    add("scrap_raft_is_leader", "Whether this node leads", leadership.is_leader.into());
    add("scrap_raft_term", "Number of the last election", leadership.term);
    add("scrap_raft_last_applied_index", "Log index of the state of this node", index);
    let voters = u64::try_from(consensus.members().voters.len()).unwrap_or(u64::MAX);
    add("scrap_raft_voters", "Number of voters", voters);
    let has_leader = consensus.live_leader().is_some();
    let help = "Whether this node has contact with a leader that a majority follows";
    add("scrap_raft_quorum_ok", help, has_leader.into());
}

/// Adds what has happened since the start of the daemon.
fn add_statistics(metrics: &mut Exposition, daemon: &Daemon) {
    let counted = daemon.consensus.statistics();
    let help = "New leaders that this node has seen";
    metrics.counter("scrap_raft_leader_changes_total", help, [sample([], counted.leader_changes)]);
    let help = "Time that this node took as the leader to commit an entry";
    metrics.add_histogram("scrap_raft_commit_duration_seconds", help, &counted.commits);
    let help = "Failovers in the whole cluster since the start of this daemon";
    metrics.counter("scrap_failovers_total", help, [sample([], counted.failovers)]);
    let help = "Time from the last contact with the failed node until the grain answered again";
    metrics.add_histogram("scrap_failover_duration_seconds", help, &counted.failover_durations);
    let fences = counted.fences.iter().map(|((node, method), count)| {
        let node = daemon.consensus.read(|cluster| cluster.node_name(*node));
        sample([("node", node.as_str()), ("method", *method)], count)
    });
    metrics.counter("scrap_fence_total", "Proofs that a node is stopped", fences);
}

/// Adds when this node last reached the copies of its grains.
fn add_copies(metrics: &mut Exposition, daemon: &Daemon) {
    let now = clock::now();
    let contacts: Vec<_> = daemon.consensus.read(|cluster| {
        daemon.agent.with(|state| {
            let contacts = state.facts.copies.iter().filter_map(|((grain, node), copy)| {
                let grain = cluster.grains.get(grain).filter(|it| it.trashed_until.is_none())?;
                let at = now.wall - now.boot.since(copy.last_contact?);
                let node = cluster.node_name(*node);
                Some(sample([("grain", grain.name.as_str()), ("node", &node)], unix_time(at)))
            });
            contacts.collect()
        })
    });
    let help = "When the owner last updated or checked the copy";
    metrics.gauge("scrap_replica_last_success_timestamp_seconds", help, contacts);
}

/// `pools` contains the labels of each pool.
fn add_pools(metrics: &mut Exposition, pools: &[(Vec<(&str, &str)>, &PoolFacts)]) {
    let states = [
        PoolState::Online,
        PoolState::Degraded,
        PoolState::ReadOnly,
        PoolState::Suspended,
        PoolState::Faulted,
    ];
    let states = pools.iter().flat_map(|(labels, pool)| {
        states.map(|state| {
            let word = state.to_string();
            let labels = labels.iter().copied().chain([("state", word.as_str())]);
            sample(labels, u8::from(state == pool.state))
        })
    });
    metrics.gauge("scrap_pool_health", "1 for the state of the storage", states);
    let mut add = |name, help, value: fn(&PoolFacts) -> u64| {
        metrics.gauge(
            name,
            help,
            pools.iter().map(|(labels, it)| sample(labels.clone(), value(it))),
        );
    };
    let size = |it: &PoolFacts| it.used.0.saturating_add(it.free.0);
    add("scrap_pool_size_bytes", "Used and free space of the storage", size);
    add("scrap_pool_free_bytes", "Free space of the storage", |it| it.free.0);
    add("scrap_pool_errors", "Data errors that are not repaired", |it| it.errors);
    let scrubbed = pools
        .iter()
        .filter_map(|(labels, it)| Some(sample(labels.clone(), unix_time(it.scrubbed?))));
    let help = "When the last complete scrub ended";
    metrics.gauge("scrap_pool_last_scrub_timestamp_seconds", help, scrubbed);
}

fn add_disks(metrics: &mut Exposition, node: &str, disks: &[DiskFacts]) {
    let labelled = |disk: &DiskFacts, last: (&str, &str), value: u64| {
        let [model, serial] =
            [&disk.model, &disk.serial].map(|it| it.as_deref().unwrap_or_default());
        let id = disk.id.as_str();
        sample([("node", node), ("disk", id), ("model", model), ("serial", serial), last], value)
    };
    let states = [DiskHealth::Good, DiskHealth::Failing, DiskHealth::Unknown];
    let states = disks.iter().flat_map(|disk| {
        states.map(|it| labelled(disk, ("state", &it.to_string()), u64::from(it == disk.health)))
    });
    metrics.gauge("scrap_disk_health", "1 for the health of the disk", states);
    let errors = disks.iter().flat_map(|disk| {
        let errors = disk.member.iter().flat_map(PoolMember::errors);
        let errors = errors.chain(disk.smart.iter().flat_map(Smart::defects));
        errors.map(move |(kind, count)| labelled(disk, ("kind", kind), count))
    });
    let help = "Errors that ZFS counts, and defects that SMART counts";
    metrics.gauge("scrap_disk_errors", help, errors);
}

fn running_grains(daemon: &Daemon) -> Vec<RunningGrain> {
    // The lock of the replicated state always comes before the one of the agent.
    daemon.consensus.read(|cluster| {
        daemon.agent.with(|state| {
            let grain = |id: &GrainId| {
                let grain = cluster.grains.get(id).filter(|grain| grain.trashed_until.is_none())?;
                let used = state.measured.get(id)?;
                let resources = cluster.allowed(grain);
                Some(RunningGrain {
                    name: grain.name.clone(),
                    cpu_ms: used.cpu_total_ms(),
                    memory: used.memory,
                    memory_limit: resources.memory,
                    disk: state.facts.data.get(id).map(|data| data.live).unwrap_or_default(),
                    disk_limit: resources.disk,
                    dropped_packets: state.egress_drops.get(id).map(|drops| drops.packets),
                })
            };
            let alive = state.facts.runs.iter().filter(|(_, run)| run.alive);
            alive.filter_map(|(id, _)| grain(id)).collect()
        })
    })
}

fn add_grains(metrics: &mut Exposition, node: &str, grains: &[RunningGrain]) {
    let labelled = |grain: &RunningGrain, value: &dyn std::fmt::Display| {
        sample([("grain", grain.name.as_str()), ("node", node)], value)
    };
    let cpu = grains.iter().map(|it| labelled(it, &seconds(it.cpu_ms)));
    metrics.counter("scrap_grain_cpu_seconds_total", "Processor time since the start", cpu);
    let mut size = |name, help, value: fn(&RunningGrain) -> Bytes| {
        metrics.gauge(name, help, grains.iter().map(|it| labelled(it, &value(it).0)));
    };
    size("scrap_grain_memory_bytes", "Used memory", |it| it.memory);
    size("scrap_grain_memory_limit_bytes", "Limit for the memory", |it| it.memory_limit);
    size("scrap_grain_disk_used_bytes", "Disk space of the files", |it| it.disk);
    size("scrap_grain_disk_quota_bytes", "Limit for the disk space", |it| it.disk_limit);
    let dropped = grains.iter().filter_map(|it| Some(labelled(it, &it.dropped_packets?)));
    let help = "Packets that the egress rules have dropped";
    metrics.counter("scrap_grain_egress_dropped_packets_total", help, dropped);
}
