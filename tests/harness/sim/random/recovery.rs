//! Ends all faults of a history, and checks that the cluster recovers.

use anyhow::{Context, Result, ensure};
use scrap_decide::leader::Subject;
use scrap_decide::state::cluster::{EpochRejection, Grain};
use scrap_schema::api::SyncStatus;
use scrap_schema::command::Command;
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::spec::FailoverMode;

use crate::sim::Sim;
use crate::sim::network::NetworkConditions;

/// After this time without faults, everything must run again.
const HEALED_WITHIN_MS: u64 = 150_000;
/// The same after the arrival of the last delayed message, which can be an outdated report of a fault.
const SETTLED_WITHIN_MS: u64 = 20_000;
/// Most snapshots of rounds that a dataset keeps while its copies work.
const ROUNDS_MAX: usize = 48;
/// Longest time without faults until a machine leads.
const LEADS_WITHIN_MS: u64 = 10_000;
/// Until this time without faults, machines that a fence agent switches off are switched on again.
const POWERED_WITHIN_MS: u64 = 30_000;
/// Longest delay of a disk after the end of all faults.
const HEALED_DELAY_MS: u64 = 3_000;
/// Lowest transfer rate after the end of all faults, in bytes per second.
const HEALED_RATE: u64 = 1 << 20;

/// Ends all faults and waits until everything runs again.
pub(super) fn end_all_faults(sim: &mut Sim) -> Result<()> {
    sim.log_line("script", "all faults are ended");
    sim.heal();
    sim.resume_all();
    sim.network_conditions = NetworkConditions::fair();
    for at in 0..sim.machines.len() {
        let machine = &mut sim.machines[at];
        machine.never_ready.clear();
        (machine.wall_offset_ms, machine.foreign_disk) = (0, 0);
        machine.apply_delay = machine.apply_delay.min(HEALED_DELAY_MS);
        sim.start(at);
    }
    sim.rate = sim.rate.max(HEALED_RATE);
    arm_all(sim);
    let last_message = sim.in_transit.iter().map(|it| it.due).max().unwrap_or(0);
    let end = (sim.now + HEALED_WITHIN_MS).max(last_message + SETTLED_WITHIN_MS);
    let healed = sim.now;
    let mut leads_at = healed + LEADS_WITHIN_MS;
    while sim.now < end && sim.judge.violations.is_empty() {
        sim.step();
        // Late messages can make the leader switch off a voter that it needs.
        let is_switched_off = sim.now < healed + POWERED_WITHIN_MS
            && sim.voters().into_iter().any(|at| !sim.machines[at].up);
        if sim.now == leads_at && is_switched_off && sim.leader().is_none() {
            leads_at += LEADS_WITHIN_MS;
        } else if sim.now == leads_at {
            ensure!(sim.leader().is_some(), "there is no leader 10 s after the end of all faults");
            arm_all(sim);
            sim.restore_mains_power();
        }
        // A fence agent that was started before the end of the faults can still cut the power.
        if (sim.now - healed).is_multiple_of(5_000) && sim.now < healed + POWERED_WITHIN_MS {
            (0..sim.machines.len()).for_each(|at| sim.start(at));
        }
    }
    if let Some(violation) = sim.judge.violations.first() {
        anyhow::bail!("{violation}");
    }
    check_recovered(sim)
}

/// Arms the cluster and all nodes.
fn arm_all(sim: &mut Sim) {
    let disarmed = sim.committed.nodes.values().filter(|node| node.disarmed.is_some());
    let nodes: Vec<_> = disarmed.map(|node| Some(node.id)).collect();
    for node in nodes.into_iter().chain([None]) {
        if sim.leader().is_some() {
            sim.request(Command::Arm { node, by: None });
        }
    }
}

/// Checks that every grain that should run is running, and that every unfinished operation has a reason to wait.
fn check_recovered(sim: &Sim) -> Result<()> {
    let leader = sim.leader().context("there is no leader")?;
    let reasons =
        sim.machines[leader].leader_state.as_ref().context("the leader has not begun to plan")?;
    let has_reason =
        |subject: Subject| reasons.waiting.keys().any(|(waiting, _)| *waiting == subject);
    for grain in sim.committed.grains.values() {
        let is_forgotten = grain.suspended.is_some() && !has_reason(Subject::Grain(grain.id));
        ensure!(!is_forgotten, "grain {} is still suspended without a reason", grain.name);
        if !grain.should_run() {
            continue;
        }
        let Some(owner) = grain.owner else {
            ensure!(
                has_reason(Subject::Grain(grain.id)),
                "grain {} has no owner, and the leader reports no reason",
                grain.name
            );
            continue;
        };
        // Its data was on a replaced disk, and no copy may be promoted without an operator.
        if grain.epoch_rejection == EpochRejection::Confirmed
            && has_reason(Subject::Grain(grain.id))
        {
            continue;
        }
        // Its machine was wiped, or is stale after a recovery of the cluster.
        let Some(at) = sim.machine_of(owner) else {
            ensure!(
                has_reason(Subject::Grain(grain.id)),
                "the owner of grain {} is not a member any more, and the leader reports no reason",
                grain.name
            );
            continue;
        };
        if waits_for_shared(sim, grain, |id| has_reason(Subject::Grain(id))) {
            continue;
        }
        if sim.versions.has_only_broken(grain) && has_reason(Subject::Grain(grain.id)) {
            continue;
        }
        let runs = sim.machines[at].instances.get(&grain.id);
        let auto = sim.committed.policy_of(grain).failover.mode == FailoverMode::Auto;
        ensure!(
            runs.is_some_and(|instance| instance.epoch == grain.epoch) && grain.started.is_some(),
            "grain {} (failover: {}) does not run on node {}: {:?}",
            grain.name,
            if auto { "auto" } else { "manual" },
            sim.committed.node_name(owner),
            grain.stage
        );
        check_sync(sim, grain)?;
    }
    for operation in sim.committed.operations.values().filter(|it| !it.state.is_final()) {
        let grain = operation.work.grain().map(Subject::Grain);
        let output = has_reason(Subject::Operation(operation.id)) || grain.is_some_and(has_reason);
        ensure!(
            output,
            "operation {} {} has not ended, and the leader reports no reason",
            operation.work.word(),
            operation.target
        );
    }
    Ok(())
}

/// Returns whether a grain lacks a volume or the device, and the leader reports this.
fn waits_for_shared(sim: &Sim, grain: &Grain, has_reason: impl Fn(GrainId) -> bool) -> bool {
    let cluster = &sim.committed;
    let is_away = |it: &Grain| {
        it.owner != grain.owner
            || it.epoch_rejection != EpochRejection::No
            || !it.stage.allows_running()
    };
    let mut volumes = crate::sim::volumes::mounted(cluster, grain);
    let lacks_device =
        grain.owner.is_some_and(|owner| cluster.nodes[&owner].offer.devices.is_empty());
    volumes.any(|it| is_away(it) && (has_reason(it.id) || has_reason(grain.id)))
        || !grain.spec.program().devices.is_empty() && lacks_device && has_reason(grain.id)
}

/// Checks that a grain with a copy in step has a synchronous one, and that the snapshots of its rounds are pruned.
fn check_sync(sim: &Sim, grain: &Grain) -> Result<()> {
    let Some(status) = sim.committed.sync_status(grain) else { return Ok(()) };
    let has_copy = grain.standbys.iter().any(|node| !grain.pinned_copy_bases.contains_key(node));
    ensure!(
        status == SyncStatus::Active || !has_copy,
        "the synchronous replication of grain {} is {status}: {:?}",
        grain.name,
        grain.sync
    );
    for machine in
        sim.machines.iter().filter(|it| grain.owner == Some(it.id) || grain.sync.requires(it.id))
    {
        let snapshots = machine.datasets.get(&grain.id).into_iter().flat_map(|it| &it.snapshots);
        // After a restart, an owner keeps its earlier rounds until it has reached all copies.
        let copies = machine.copies.iter().filter(|((of, _), _)| *of == grain.id);
        let unknown = copies.map(|(_, it)| &it.facts).filter(|it| it.last_known().is_none());
        let missed = unknown.filter_map(|it| it.missed).max();
        let is_kept = |it: &Snapshot| it.name.epoch == grain.epoch && Some(it.created) <= missed;
        let rounds =
            snapshots.filter(|it| it.metadata.is_round() && !is_kept(&it.metadata)).count();
        ensure!(
            rounds <= ROUNDS_MAX,
            "node {} keeps {rounds} rounds of grain {}",
            machine.name,
            grain.name
        );
    }
    Ok(())
}
