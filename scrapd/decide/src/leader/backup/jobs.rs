//! Plans the jobs of all targets: begins them, chooses the nodes that read snapshots, and ends those that cannot go on.

use scrap_schema::backup::BackupError;
use scrap_schema::command::BackupCommand;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::OperationState;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Span;

use super::schedule::{is_job_requested, must_yield, next_job};
use crate::apply::proposal_policy::require_platform_at_target;
use crate::leader::plan::{ClusterPlan, PlannerInput};
use crate::state::cluster::{Grain, Job, Stage, TargetState, Task};
use crate::state::refusal::Refusal;
use crate::state::rules::{node_of_target, series_id};

/// How long the leader waits until all copies have the snapshot, before it chooses among the nodes that have it.
const COPIES_WITHIN: Span = Span::from_secs(20);
/// How long the leader waits until any node that can reach the target has the snapshot.
const READER_WITHIN: Span = Span::from_secs(10 * 60);
/// Loads that differ by less than this share of the processors count as equal.
const LOAD_STEPS: u64 = 5;

/// The next step of a job.
enum Step {
    Wait,
    Assign(NodeId),
    /// Ends the job without a failure.
    End,
    Fail(BackupError),
}

/// Adds at most one command for each target to the plan.
pub(crate) fn plan_jobs(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    for (name, state) in &view.cluster.targets {
        let target = name.clone();
        let command = match &state.job {
            None if must_yield(view.cluster, view.now.wall) => continue,
            None => match next_job(view.cluster, name, view.now.wall) {
                Some(job) => BackupCommand::BeginJob { target, job },
                None => continue,
            },
            Some(job) => match step(view, name, state, job) {
                Step::Wait => continue,
                Step::Assign(node) => BackupCommand::AssignJob { target, job: job.id, node },
                Step::End => BackupCommand::EndJob { target, job: job.id, error: None },
                Step::Fail(error) => {
                    BackupCommand::EndJob { target, job: job.id, error: Some(error) }
                }
            },
        };
        plan.commands.push(command.into());
    }
}

fn step(view: PlannerInput<'_>, name: &Name, target: &TargetState, job: &Job) -> Step {
    if let Task::Test { backup, copy, operation, .. } = job.task {
        return test_step(view, backup, copy, operation);
    }
    if let Some(error) = target_error(view, name, target).or_else(|| worker_error(view, job)) {
        return Step::Fail(error);
    }
    let in_epoch = |grain: &GrainId, epoch: &Epoch| {
        let grain = view.cluster.grains.get(grain)?;
        (grain.epoch == *epoch && grain.trashed_until.is_none()).then_some(grain)
    };
    match &job.task {
        Task::Snapshot { grain, epoch } => match in_epoch(grain, epoch) {
            Some(grain) if grain.stage == Stage::Stable => Step::Wait,
            Some(_) | None => Step::End,
        },
        Task::Save { grain, epoch, snapshot, .. } => match in_epoch(grain, epoch) {
            // An open view of a snapshot would delay the change of owner.
            Some(grain) if grain.stage.is_migrating() => Step::End,
            Some(grain) if job.worker.is_none() => {
                let waited = view.now.wall.since(job.task_began);
                choose_reader(view, (name, target), grain, snapshot, waited)
            }
            Some(_) => Step::Wait,
            None => Step::End,
        },
        // A verification can take hours. It is repeated later.
        Task::Verify { .. } if is_job_requested(view.cluster, name, view.now.wall) => Step::End,
        Task::Test { .. } | Task::Maintain | Task::Verify { .. } => Step::Wait,
    }
}

/// Returns why no node can reach a target.
fn target_error(view: PlannerInput<'_>, name: &Name, target: &TargetState) -> Option<BackupError> {
    let wanted = target.spec.node.as_ref()?;
    let is = match view.cluster.node_named(wanted) {
        None => "is not a member of the cluster",
        Some(node) if node.role == NodeRole::Witness => "is a witness, which has no data",
        Some(node) if !node.liveness.is_online() => "is offline",
        Some(_) if target.lacks_disk() => {
            let error = BackupError::new("the disk was unplugged");
            return Some(error.with_hint("plug it in again"));
        }
        Some(_) => return None,
    };
    let error = BackupError::new(format!("node {wanted}, which reaches the target, {is}"));
    Some(error.with_hint(format!("to use another node: scrapctl edit target {name}")))
}

/// Returns why the node of a job does not perform it any more.
fn worker_error(view: PlannerInput<'_>, job: &Job) -> Option<BackupError> {
    let (id, boot) = job.worker?;
    let node = view.cluster.nodes.get(&id).filter(|node| node.liveness.is_online());
    let name = view.cluster.node_name(id);
    match node {
        Some(node) if node.boot == Some(boot) => None,
        Some(_) => Some(BackupError::new(format!("scrapd on node {name} was restarted"))),
        None => Some(BackupError::new(format!("node {name} is offline"))),
    }
}

/// Chooses among the nodes that have the snapshot. Of those with the least load, a copy is preferred to the owner.
fn choose_reader(
    view: PlannerInput<'_>,
    (name, target): (&Name, &TargetState),
    grain: &Grain,
    snapshot: &Snapshot,
    waited: Span,
) -> Step {
    let only = node_of_target(view.cluster, target);
    let holders = grain.owner.into_iter().chain(grain.each_receiver());
    let possible =
        holders.filter(|node| view.is_online(*node) && only.is_none_or(|it| it == *node));
    let (ready, behind): (Vec<NodeId>, Vec<NodeId>) =
        possible.partition(|node| has_snapshot(view, grain, *node, snapshot));
    // Only the node that sent the last stream to a ZFS target has its bookmark.
    let series = view.cluster.series.get(&(name.clone(), series_id(grain)));
    let last = series.and_then(|series| series.reader).filter(|_| target.spec.zfs.is_some());
    // Only the node that began an interrupted stream can resume it, so the choice must not vary with the load.
    let load = |node: NodeId| target.spec.zfs.is_none().then(|| load(view, node));
    let order = |node: &NodeId| (last != Some(*node), load(*node), grain.owner == Some(*node));
    match ready.into_iter().min_by_key(order) {
        Some(node) if behind.is_empty() || waited >= COPIES_WITHIN => Step::Assign(node),
        None if waited >= READER_WITHIN => {
            let error = BackupError::new("no node that can reach the target has a recent copy");
            Step::Fail(error.with_hint(format!("`scrapctl info {}` shows its copies", grain.name)))
        }
        Some(_) | None => Step::Wait,
    }
}

fn has_snapshot(view: PlannerInput<'_>, grain: &Grain, node: NodeId, snapshot: &Snapshot) -> bool {
    let data = view.observed.data(node, grain.id);
    let newest = data.and_then(|data| data.head.as_ref()).map(|head| &head.name);
    // A copy receives all snapshots of an epoch in their order.
    grain.owner == Some(node)
        || newest.is_some_and(|it| it.epoch == snapshot.name.epoch && it.seq >= snapshot.name.seq)
}

fn load(view: PlannerInput<'_>, node: NodeId) -> u64 {
    let used = view.observed.nodes.get(&node).map_or(0, |report| report.usage.cpu.0);
    let all = view.cluster.nodes.get(&node).map_or(0, |node| node.facts.cpu.0);
    used.saturating_mul(LOAD_STEPS) / all.max(1)
}

/// Ends a restore test with the operation that creates its copy.
fn test_step(view: PlannerInput<'_>, backup: Guid, copy: GrainId, operation: OperationId) -> Step {
    let copy = view.cluster.grains.get(&copy);
    // The copy cannot be removed while an operator works on it.
    if copy.and_then(|copy| copy.operation).is_some_and(|other| other != operation) {
        return Step::Wait;
    }
    if let Err(Refusal::Impossible { why, hint }) = require_platform_at_target(view.cluster, backup)
    {
        return Step::Fail(BackupError::new(why).with_hint(hint));
    }
    let fail = |why: &str| Step::Fail(BackupError::new(why));
    let Some(operation) = view.cluster.operations.get(&operation) else {
        return fail("its result is unknown");
    };
    let offline = copy.and_then(|copy| copy.owner).filter(|owner| !view.is_online(*owner));
    let is_stopped = copy.is_some_and(|copy| copy.suspended.is_some());
    match (operation.state, offline) {
        (OperationState::Succeeded, _) => Step::End,
        (OperationState::Failed | OperationState::Cancelled, _) => fail(&operation.summary.message),
        (OperationState::Running, Some(owner)) => {
            fail(&format!("node {} is offline", view.cluster.node_name(owner)))
        }
        (OperationState::Running, None) if is_stopped => fail("the power has failed"),
        (OperationState::Running, None) => match &operation.needs {
            Some(need) => fail(&format!("the copy makes no progress: {}", need.what)),
            None => Step::Wait,
        },
    }
}
