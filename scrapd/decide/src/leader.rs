//! Decides for the cluster: which commands the leader should commit next, and why it does not commit others yet. The
//! plan also contains the requests to cut the power of a node.
//!
//! The order is: unresponsive nodes, then operations, then each grain. A grain gets at most one command per round,
//! besides a change of its automatic size.
//!
//! **Invariant:** after the commands are applied, the next plan contains no commands unless something else has changed.
//!
//! **Never:** store a plan. What has to last longer than one round is in the replicated state or in `observed`.

mod arming;
pub mod backup;
pub(crate) mod battery;
pub(crate) mod copies;
pub(crate) mod drain;
pub(crate) mod failover;
mod follow;
pub mod lease;
pub mod migration;
pub mod nightly;
mod operations;
mod orphans;
pub mod pace;
pub(crate) mod plan;
pub mod power_fencing;
mod resize;
mod snapshots;
mod update_progress;
pub mod voters;

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::time::Now;

use self::operations::stalled;
use crate::facts::observed::Observed;
use crate::placement::Loads;
use crate::state::cluster::{Cluster, EpochRejection, Grain, Stage};
use crate::state::rules::{may_run, start_obstacle};

pub use self::plan::{Blocked, BlockedReason, ClusterPlan, PlannerInput, Subject};

/// Returns the plan for the cluster.
#[must_use]
pub fn plan_cluster(cluster: &Cluster, observed: &Observed, now: Now) -> ClusterPlan {
    let mut plan = ClusterPlan::default();
    if cluster.identity.is_none() {
        return plan;
    }
    let view = PlannerInput { cluster, observed, now };
    plan.commands = power_fencing::withdraw_confirmations(view);
    if !plan.commands.is_empty() {
        // The other planners would rely on these confirmations.
        return plan;
    }
    plan.commands.extend(lease::finish_timing_change(view));
    lease::plan_fencing(view, &mut plan);
    plan.commands.extend(crate::facts::availability::backdate_outages(cluster, observed));
    power_fencing::decide(view, &mut plan);
    arming::decide(view, &mut plan);
    battery::decide(view, &mut plan);
    operations::finish(view, &mut plan);
    orphans::plan_discards(view, &mut plan);
    let mut loads = Loads::of(cluster, observed, None);
    plan.commands.extend(cluster.members().filter_map(|node| drain::undo_if_stable(view, node)));
    drain::finish(view, &mut plan);
    let mut moving = drain::moving(cluster);
    for grain in cluster.grains.values() {
        plan_grain(view, grain, &mut loads, &mut moving, &mut plan);
    }
    resize::decide(view, &mut plan);
    backup::plan_jobs(view, &mut plan);
    stalled::state(view, &mut plan);
    plan
}

fn plan_grain(
    view: PlannerInput<'_>,
    grain: &Grain,
    loads: &mut Loads,
    moving: &mut BTreeMap<OperationId, BTreeSet<GrainId>>,
    plan: &mut ClusterPlan,
) {
    let is_expired = grain.trashed_until.is_some_and(|until| view.now.wall >= until);
    if is_expired && !grain.stage.is_migrating() {
        return empty_trash(view, grain, plan);
    }
    // This runs in every stage, because the owner prunes as soon as a migration is over.
    copies::pin_copy_bases(view, grain, plan);
    if grain.stage == Stage::Unplaced {
        return place_new(view, grain, loads, plan);
    }
    if grain.stage.is_migrating() {
        return migration::step(view, grain, plan);
    }
    let Some(owner) = grain.owner else { return };
    if grain.epoch_rejection == EpochRejection::Confirmed || !view.is_online(owner) {
        if !orphans::begin(view, grain, plan) {
            failover::decide(view, grain, loads, plan);
        }
    } else if grain.epoch_rejection == EpochRejection::Reported {
        let owner = view.cluster.node_name(owner);
        plan.wait(Subject::Grain(grain.id), BlockedReason::EpochRejected { owner });
    } else if arming::disable_unneeded_lease(view, grain, plan) {
        // The owner has to apply this before anything else changes.
    } else if grain.stage == Stage::Stable {
        plan_stable_grain(view, grain, owner, loads, moving, plan);
    }
}

/// Plans for a grain with a stable owner: a requested migration or promotion, a drain, otherwise its copies.
fn plan_stable_grain(
    view: PlannerInput<'_>,
    grain: &Grain,
    owner: NodeId,
    loads: &mut Loads,
    moving: &mut BTreeMap<OperationId, BTreeSet<GrainId>>,
    plan: &mut ClusterPlan,
) {
    if migration::begin(view, grain, loads, plan)
        || orphans::begin(view, grain, plan)
        || drain::begin(view, grain, owner, loads, moving, plan)
    {
        return;
    }
    follow::begin(view, grain, loads, plan);
    if let Some(health_error) = &grain.health_error
        && grain.maintenance.is_none()
        && grain.should_run()
    {
        let (owner, why) = (view.cluster.node_name(owner), health_error.why.clone());
        plan.wait(Subject::Grain(grain.id), BlockedReason::Unhealthy { owner, why });
    } else if grain.should_run() && (grain.started.is_none() || is_held_back(view, grain, owner)) {
        plan.wait(Subject::Grain(grain.id), operations::starting(view, grain));
    }
    copies::choose_standbys(view, grain, loads, plan);
    copies::keep_sync_copy(grain, plan);
    copies::report_stalled_copies(view, grain, plan);
    snapshots::expire(view, grain, plan);
}

/// Returns whether a grain that has answered does not run now, and its owner cannot start it again.
fn is_held_back(view: PlannerInput<'_>, grain: &Grain, owner: NodeId) -> bool {
    start_obstacle(view.cluster, grain).is_some()
        && view.observed.report(owner, grain.id).is_none_or(|it| it.run.is_none())
}

/// Purges the grain when its time in the trash is over.
fn empty_trash(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) {
    if grain.operation.is_none()
        && !may_run(view.cluster, grain)
        && view.cluster.parent_of(grain).is_none()
    {
        plan.commands.push(Command::PurgeGrain { grain: grain.id, if_index: None });
    }
}

fn place_new(view: PlannerInput<'_>, grain: &Grain, loads: &mut Loads, plan: &mut ClusterPlan) {
    if grain.trashed_until.is_some() {
        return;
    }
    match loads.place_new(view.cluster, grain) {
        Ok(to) => {
            plan.commands.push(Command::AssignGrain {
                grain: grain.id,
                epoch: grain.epoch,
                to,
                base: None,
                cause: AssignCause::Place,
            });
        }
        Err(refusals) => {
            let reason = BlockedReason::NoPlace { refusals };
            plan.commands.extend(operations::fail_without_place(view, grain, &reason));
            plan.wait(Subject::Grain(grain.id), reason);
        }
    }
}
