//! Calls `plan_node` with changed facts and checks the planned actions: as if the data were missing, a stopped program
//! were running, the lease were over, or the cluster wanted something else. Never executes these actions. A random
//! history would need several rare faults to reach the same situations.

use scrap_decide::node::{ActionLock, DatasetRole, Dirty, HostFacts, RunFacts, plan_node};
use scrap_decide::state::cluster::{Cluster, EpochRejection, Grain, OwnerEpoch, Stage};
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::{BootTime, Now};
use scrap_schema::unit::Bytes;

use super::Sim;
use super::node_action_rules::PlanInput;
use crate::random::Random;

/// One of this many decisions is checked.
const ONE_IN: u64 = 8;
/// Largest number of facts that are changed at once.
const AT_ONCE: u64 = 3;

impl Sim {
    /// Checks what a machine would do if some facts were different.
    pub(super) fn check_counterfactuals(&mut self, at: usize, mut host: HostFacts) {
        let machine_index = u64::try_from(at).unwrap_or_default();
        let mut random = Random::new(self.seed ^ (self.now * 16 + machine_index));
        if random.below(ONE_IN) != 0 {
            return;
        }
        let machine = &self.machines[at];
        let local_node = machine.id;
        let grains: Vec<_> = machine
            .cluster
            .grains
            .values()
            .filter(|grain| {
                grain.owner == Some(local_node)
                    || host.data.contains_key(&grain.id)
                    || host.runs.contains_key(&grain.id)
            })
            .map(|grain| grain.id)
            .collect();
        let Some(grain) = random.pick(&grains).copied() else { return };
        let now = machine.now(self.now);
        // Only the state of this grain changes. A copy of the whole cluster would take longer than the plan.
        let mut cluster = std::mem::take(&mut self.machines[at].cluster);
        let original = cluster.grains.get(&grain).cloned();
        let mut changes = Vec::new();
        for _ in 0..=random.below(AT_ONCE) {
            changes.extend(match random.below(3) {
                0 => change_grain_state(&mut cluster, grain, local_node, &mut random),
                1 => change_data_facts(&mut host, grain, now, &mut random),
                _ => change_run_facts(&mut host, &cluster, grain, now, &mut random),
            });
        }
        let actions = plan_node(local_node, &cluster, &host, now);
        let input = PlanInput { local_node, cluster: &cluster, host: &host, now };
        let violation = actions.iter().find_map(|action| input.violation(action));
        let violation = violation.or_else(|| input.missing_stop(&actions));
        cluster.grains.extend(original.map(|original| (grain, original)));
        self.machines[at].cluster = cluster;
        if let Some((grain, description)) = violation {
            let (node, name) = (self.machines[at].name.clone(), self.name(grain));
            self.report_violation(format!(
                "node {node} {description}: grain {name}, if {}",
                changes.join(" and ")
            ));
        }
    }
}

/// Changes the data of a grain. Returns a description of the change.
fn change_data_facts(
    host: &mut HostFacts,
    id: GrainId,
    now: Now,
    random: &mut Random,
) -> Option<&'static str> {
    let data = host.data.get_mut(&id)?;
    Some(match random.below(7) {
        0 => {
            host.data.remove(&id);
            "its dataset is missing"
        }
        1 => {
            data.role = match data.role {
                DatasetRole::Owner => DatasetRole::Standby,
                DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => {
                    DatasetRole::Owner
                }
            };
            "its dataset has the opposite role"
        }
        2 => {
            data.epoch = Epoch(data.epoch.0.saturating_sub(1));
            "its dataset has an earlier epoch"
        }
        3 => {
            data.snapshots.pop();
            "its last snapshot is missing"
        }
        4 => {
            data.dirty = None;
            "its new writes were not measured"
        }
        5 => {
            let probed = now.boot;
            data.dirty = Some(Dirty { bytes: Bytes(0), at: now.wall, probed });
            "it has no new writes"
        }
        _ => {
            let probed = now.boot;
            data.dirty = Some(Dirty { bytes: Bytes(4096), at: now.wall, probed });
            "it has new writes"
        }
    })
}

/// Changes the instance of a grain, the lease, or the running actions. Returns a description of the change.
fn change_run_facts(
    host: &mut HostFacts,
    cluster: &Cluster,
    id: GrainId,
    now: Now,
    random: &mut Random,
) -> Option<&'static str> {
    let timing = cluster.timing();
    let epoch = cluster.grains.get(&id).map_or(Epoch(0), |grain| grain.epoch);
    let existing = host.runs.get(&id).cloned();
    let mut run = existing.unwrap_or(RunFacts { epoch, since: now.boot, ..RunFacts::default() });
    let description = match random.below(8) {
        0 => {
            (run.alive, run.up) = (!run.alive, !run.alive);
            "its running state is inverted"
        }
        1 => {
            run.armed = !run.armed;
            "its deadline state is inverted"
        }
        2 => {
            run.epoch = Epoch(run.epoch.0.saturating_sub(1));
            "it runs in an earlier epoch"
        }
        3 => {
            run.stopped = Some(now.boot);
            "it has just been stopped"
        }
        4 => {
            host.lease.granted = None;
            "the node was never granted a lease"
        }
        5 => {
            // The lease has just ended, or is about to end.
            let elapsed_ms = timing.stop.ms() + random.below(2_000);
            let granted_ms = now.boot.0.saturating_sub(elapsed_ms.saturating_sub(1_000));
            host.lease.granted = host.lease.granted.map(|_| BootTime(granted_ms));
            "the lease of the node is about to expire or has just expired"
        }
        6 => {
            host.busy.insert(ActionLock::Run(id));
            "it is being started or stopped"
        }
        _ => {
            host.busy.insert(ActionLock::Dataset(id));
            "its dataset is being changed"
        }
    };
    if cluster.grains.get(&id).is_none_or(|it| !it.spec.is_volume()) {
        host.runs.insert(id, run);
    }
    Some(description)
}

/// Changes the requested state of a grain. Returns a description of the change.
fn change_grain_state(
    cluster: &mut Cluster,
    id: GrainId,
    local_node: NodeId,
    random: &mut Random,
) -> Option<&'static str> {
    let others: Vec<_> = cluster.nodes.keys().copied().filter(|node| *node != local_node).collect();
    let other = random.pick(&others).copied()?;
    let grain = cluster.grains.get_mut(&id)?;
    let operation = grain.operation.unwrap_or(OperationId(1));
    let last = grain.epoch_history.last().and_then(|owner_epoch| owner_epoch.base.clone());
    let (description, stage) = match random.below(9) {
        0 => (
            "it should be restored",
            Stage::Restoring { operation, snapshot: last.map_or(Guid(1), |it| it.guid) },
        ),
        1 => ("it should be quiesced", Stage::Quiescing { to: other, operation, ordered: 0 }),
        2 => ("it should be restarted", Stage::Restarting { operation: None }),
        3 => ("its stage is stable", Stage::Stable),
        4 => return Some(assign_to_node(grain, other)),
        5 => {
            grain.has_dataset = true;
            return Some("its dataset was created");
        }
        6 => {
            grain.armed = !grain.armed;
            return Some("its lease setting is inverted");
        }
        7 => {
            grain.epoch_rejection = EpochRejection::Reported;
            return Some("its epoch was rejected");
        }
        _ => {
            grain.spec.set_running(!grain.spec.program().running);
            return Some("its desired state is inverted");
        }
    };
    grain.stage = stage;
    Some(description)
}

/// Assigns the grain to another node.
fn assign_to_node(grain: &mut Grain, other: NodeId) -> &'static str {
    grain.epoch = grain.epoch.next();
    grain.standbys.extend(grain.owner);
    grain.standbys.remove(&other);
    grain.owner = Some(other);
    let base = grain.epoch_history.last().and_then(|owner_epoch| owner_epoch.base.clone());
    grain.epoch_history.push(OwnerEpoch::new(grain.epoch, other, base));
    "another node owns it"
}
