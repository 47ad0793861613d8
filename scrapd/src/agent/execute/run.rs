//! Starts and stops grains. Collects everything that a start needs from the replicated state.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use scrap_decide::node::pace::may_have_keepers;
use scrap_decide::node::{StopReason, start_deadline};
use scrap_decide::state::cluster::Grain;
use scrap_host::os::clock;
use scrap_host::runtime::secrets::INSIDE;
use scrap_host::runtime::{Mount, Runtime, RuntimeError, Start, StopOutcome, System};
use scrap_host::storage::datasets::Datasets;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::{Limits, Workload};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use crate::grains::{apps, names, shared};
use crate::local::agent_state::update::{ActionResult, Update};
use crate::local::datasets::id_range;
use crate::local::grain_network::{after_start, before_start};
use crate::local::host_alerts::report_problem;
use crate::local::{Host, LocalNode};
use crate::logging::{BoxError, chain};
use crate::peer::secrets;

/// Sets a deadline for a running grain.
pub(super) async fn arm(host: &Host, grain: GrainId, deadline: BootTime) -> ActionResult {
    host.runtime.arm(grain, deadline).await?;
    Ok(vec![Update::Armed(grain)])
}

/// Removes the deadline of a running grain.
pub(super) async fn disarm(host: &Host, grain: GrainId) -> ActionResult {
    host.runtime.disarm(grain).await?;
    Ok(vec![Update::Disarmed(grain)])
}

/// Extends the deadlines of all running grains that have one.
pub(super) async fn extend_deadlines(local: &LocalNode, deadline: BootTime) -> ActionResult {
    let silent = match local.agent.with(|state| may_have_keepers(&state.facts)) {
        true => local.host.runtime.extend(deadline).await?,
        false => Vec::new(),
    };
    let silent = silent.iter().map(|error| (error.grain, chain(error))).collect();
    Ok(vec![Update::Extended(deadline, silent)])
}

/// Changes the limits of a running grain.
pub(super) async fn set_limits(host: &Host, grain: GrainId, limits: Limits) -> ActionResult {
    host.runtime.set_limits(grain, limits).await?;
    Ok(vec![Update::Limits(grain, Some(limits))])
}

/// Restarts a service in a grain. If this fails, the health checks continue to fail, and the whole grain is restarted.
pub(super) async fn restart_service(
    local: &LocalNode,
    grain: GrainId,
    service: String,
) -> Vec<Update> {
    let restarted = local.host.runtime.restart_service(grain, &service).await;
    let restarted = restarted.map_err(|error| chain(&error.cause));
    if let Err(why) = &restarted {
        let grain = local.grain_name(grain);
        tracing::warn!(grain, service, why, "cannot restart the service");
    }
    vec![Update::ServiceRestarted(grain, service, restarted)]
}

pub(super) async fn start(
    local: &Arc<LocalNode>,
    grain: GrainId,
    epoch: Epoch,
    deadline: Option<BootTime>,
) -> ActionResult {
    let host = &*local.host;
    let (index, desired) =
        local.consensus.read(|cluster| (cluster.index, cluster.grains.get(&grain).cloned()));
    let Some(desired) = desired else { return Ok(Vec::new()) };
    begin_start(local, &desired, index).await;
    host.datasets.ensure_head_mounted(grain).await?;
    let attached = shared::attach(local, &desired).await?;
    let (command, mut mounts) = match &desired.spec.workload {
        Workload::Process { command, .. } | Workload::System { command, .. } => {
            (command.to_vec(), Vec::new())
        }
        Workload::Application { .. } => apps::stage(local, &desired, &attached.devices).await?,
        Workload::Volume { .. } => return Err("a volume has no program".into()),
    };
    prepare(local, grain).await?;
    names::write(local, grain).await;
    let users = local.consensus.read(|cluster| id_range(cluster, grain));
    let secrets = deliver_secrets(local, &desired).await?;
    mounts.extend(secrets.iter().map(|folder| Mount::read_only(folder, INSIDE)));
    mounts.extend(attached.mounts);
    // The firewall rules must exist before the interface does.
    let interface = before_start(local, grain).await?;
    let system = users.map(|ids| System {
        hostname: desired.name.to_string(),
        ids,
        pids: desired.spec.pids(),
        interface,
        mounts,
        devices: attached.devices,
    });
    let data = host.datasets.path(grain);
    // The agent sets weight and score when the container runs.
    let limits = local.consensus.read(|cluster| cluster.limits_of(&desired));
    let limits = limits.map(|it| Limits { has_low_cpu_weight: false, oom_score: 0, ..it });
    let limits = if system.is_some() { limits.map(Limits::during_start) } else { limits };
    let Limits { cpu, memory, pids, .. } = limits.unwrap_or_default();
    let mut env = environment(local, &desired, epoch, secrets);
    env.extend(attached.env);
    let order = Start {
        grain,
        epoch,
        command,
        env,
        data,
        memory,
        cpu,
        pids,
        deadline: deadline.map(|planned| current_deadline(local, grain, epoch).unwrap_or(planned)),
        grace: desired.spec.stop_timeout(),
        system,
    };
    local.agent.gates().reset(grain, true);
    host.runtime.start(order).await?;
    record_start(local, &desired);
    after_start(local, grain).await?;
    local.agent.grain_started.notify_waiters();
    // A program also starts if its limits cannot be set. The agent sets them again, and reports the error.
    let limits = limits.filter(|_| users.is_some());
    Ok(vec![Update::Started(grain, epoch, deadline.is_some()), Update::Limits(grain, limits)])
}

fn current_deadline(local: &LocalNode, grain: GrainId, epoch: Epoch) -> Option<BootTime> {
    let (me, now) = (local.me, clock::now());
    local.with_states(|cluster, it| start_deadline(me, cluster, &it.facts, now, (grain, epoch)))
}

/// Writes the secrets of a grain to memory, and returns their folder. An application always has one, because an update
/// can add secrets while its container runs.
pub(super) async fn deliver_secrets(
    local: &LocalNode,
    grain: &Grain,
) -> Result<Option<PathBuf>, BoxError> {
    let place = &local.host.secrets;
    let root = local.consensus.read(|cluster| id_range(cluster, grain.id)).map(|ids| ids.base);
    Ok(match (grain.program().secrets.is_empty(), grain.spec.app()) {
        (true, None) => None,
        (true, Some(_)) => Some(place.write_grain(grain.id, root, &BTreeMap::new())?),
        (false, _) => Some(secrets::deliver(&local.certificates, place, grain.id, root).await?),
    })
}

/// Returns the environment of a grain. `secrets` is the folder with its secrets on this node.
fn environment(
    local: &LocalNode,
    desired: &Grain,
    epoch: Epoch,
    secrets: Option<PathBuf>,
) -> BTreeMap<String, String> {
    let (grain, is_isolated) = (desired.id, desired.spec.is_isolated());
    let data = local.host.datasets.path(grain);
    let mut env = desired.spec.program().env.clone();
    let instance_env = [
        ("SCRAP_GRAIN", desired.name.to_string()),
        ("SCRAP_GRAIN_ID", grain.to_string()),
        ("SCRAP_EPOCH", epoch.to_string()),
        ("SCRAP_NODE", local.consensus.read(|cluster| cluster.node_name(local.me))),
        // A container does not see the path of its data on the node.
        ("SCRAP_DATA", if is_isolated { "/".into() } else { data.display().to_string() }),
    ];
    env.extend(instance_env.map(|(key, value)| (key.to_owned(), value)));
    if let Some(folder) = secrets {
        let folder = if is_isolated { INSIDE.to_owned() } else { folder.display().to_string() };
        env.insert("SCRAP_SECRETS".to_owned(), folder);
    }
    env
}

/// Records when the start of a grain begins, and where its output begins in the log. `index` is the log index of the
/// replicated state with which it is started.
pub(super) async fn begin_start(local: &LocalNode, desired: &Grain, index: u64) {
    let began = clock::boot_time();
    // A grain that has not run on this node has no log yet.
    let log = local.host.runtime.logs(desired.id, u64::MAX, None, 0).await;
    let end = log.map_or(0, |log| log.next);
    local.agent.with(|state| {
        state.durations.begin_start(desired.id, began);
        state.start_indexes.insert(desired.id, index);
        state.record_log_start(desired.id, desired.epoch, desired.operation, end);
    });
}

/// Logs the start of a grain, and records it if it is a restart that no operator has requested.
fn record_start(local: &Arc<LocalNode>, desired: &Grain) {
    let (stop, restart) = local.agent.with(|state| {
        let is_first = !state.starts.contains_key(&desired.id);
        let stop = state.node_restarts.record_start(desired, is_first, clock::wall());
        (stop, state.node_restarts.last_of(desired).cloned())
    });
    let (grain, epoch) = (desired.name.as_str(), desired.epoch.0);
    let Some(restart) = restart else { return tracing::info!(grain, epoch, "grain started") };
    tracing::info!(grain, epoch, why = restart.why, "grain started again");
    local.agent.restarted.notify_one();
    // The leader has no record of this if it has not suspected the node, for example while there was no majority.
    if stop == Some(StopReason::LeaseEnds) {
        let message = "it had lost its lease, so its grains were stopped and are started again";
        let local = local.clone();
        tokio::spawn(async move { report_problem(&local, "lease", message.to_owned()).await });
    }
}

/// Changes the owner of a container's files to the user ids of the grain. Does nothing if this is already done.
pub(super) async fn prepare(local: &LocalNode, grain: GrainId) -> Result<(), BoxError> {
    let ids = local.consensus.read(|cluster| id_range(cluster, grain));
    let Some(ids) = ids else { return Ok(()) };
    let data = local.host.datasets.path(grain);
    Ok(local.host.runtime.prepare(grain, &data, ids).await?)
}

pub(super) async fn stop(
    local: &LocalNode,
    grain: GrainId,
    grace: Span,
    why: StopReason,
) -> ActionResult {
    let is_up = local.agent.with(|state| {
        state.apply_update(Update::Stopping(grain, clock::wall()));
        state.outages.record_stop(grain, Some(why), clock::wall());
        state.facts.runs.get(&grain).is_some_and(|run| run.up)
    });
    let began = clock::boot_time();
    let outcome = stop_and_verify(local, grain, grace).await?;
    let took = clock::boot_time().since(began);
    tracing::info!(grain = local.grain_name(grain), why = why.to_string(), "grain stopped");
    // Without a running program, this does not show how long a stop takes.
    if is_up {
        local.agent.with(|state| state.durations.of_mut(grain).stop = Some(took));
    }
    Ok(vec![Update::Stopped(grain, why, outcome)])
}

/// Stops a grain, and verifies that it has stopped. Then removes its secrets from memory.
pub(crate) async fn stop_and_verify(
    local: &LocalNode,
    grain: GrainId,
    grace: Span,
) -> Result<StopOutcome, RuntimeError> {
    let outcome = local.host.runtime.stop(grain, grace).await?;
    local.agent.gates().reset(grain, false);
    if outcome == StopOutcome::Killed {
        let grain = local.grain_name(grain);
        tracing::warn!(grain, %grace, "the grain did not stop in time and was killed");
    }
    if let Err(error) = local.host.secrets.remove(grain) {
        // The storage scan retries this.
        let grain = local.grain_name(grain);
        tracing::warn!(grain, %error, "cannot remove the secrets of the grain from memory; retrying");
    }
    Ok(outcome)
}
