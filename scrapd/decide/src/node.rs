//! Decides for one node: which actions its host should perform so that data and processes match the replicated state.
//!
//! The plan contains the actions for datasets, copies, running grains and templates, and the facts to report. The next
//! plan repairs the effects of a crash at any point. An order of an older epoch cannot take effect, because the node
//! reads its orders from the replicated state.
//!
//! **Invariant:** the only inputs are the replicated state and the facts of this host. A grain runs only if this node
//! owns its present epoch and has its writable dataset. An armed grain also needs the lease, so a node that is cut off
//! stops it by itself.
//!
//! **Never:** follow orders of another node. There is no message for that.

mod at_rest;
mod context;
mod data;
mod failed_start;
mod gates;
mod group_snapshots;
mod health;
mod holds;
mod leave;
pub mod network;
mod orphans;
pub mod pace;
mod prefetch;
mod prepare_update;
mod prune_snapshots;
mod reports;
mod rounds;
mod run;
mod streams;
mod sync;
mod templates;
mod undo_update;
mod volumes;
mod without_voter;

use std::collections::BTreeSet;

use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::spec::Workload;
use scrap_schema::time::{BootTime, Now};
use scrap_schema::unit::Span;

use self::context::GrainContext;
use crate::state::cluster::Cluster;

pub use crate::facts::host::{
    ActionFailure, ActionLock, CleanSince, CopyFacts, DataFacts, DatasetRole, Dirty, GateFacts,
    HostAction, HostFacts, OrphanFacts, Pause, RunFacts, StopReason,
};
pub use crate::replication::OrphanAction;
pub use at_rest::{accepts_files_at_rest, has_present_data};
pub use failed_start::has_failed_after_move;
pub use gates::{gate_links, gated_grains, join_gates, release_limit, shorten_backoff};
pub use holds::hold_tag;
pub use leave::{last_states, only_here, unsaved};
pub use streams::copy_of;
pub use templates::needs_template;
pub use volumes::may_mount_volumes;
pub use without_voter::{plan_without_voter, steps_without_voter};

/// Returns what this node should do now.
#[must_use]
pub fn plan_node(me: NodeId, cluster: &Cluster, host: &HostFacts, now: Now) -> Vec<HostAction> {
    let mut actions = Vec::new();
    if !cluster.nodes.contains_key(&me) {
        stop_all(host, &mut actions);
        return startable_actions(host, now, actions);
    }
    let timing = cluster.timing();
    // After a change to a shorter lease, the deadline is earlier than the last one. Grains that start then need it.
    if let Some(deadline) = host.lease.deadline(timing)
        && host.extended != Some(deadline)
        && !host.busy.contains(&ActionLock::Lease)
    {
        actions.push(HostAction::ExtendDeadlines { deadline });
    }
    for grain in cluster.grains.values() {
        let context = GrainContext::new(me, cluster, host, now, grain);
        let orphaned = host.orphans.range((grain.id, Epoch(0))..).next();
        let orphaned = orphaned.is_some_and(|((of, _), _)| *of == grain.id);
        if !context.owns() && context.data.is_none() && context.run.is_none() && !orphaned {
            continue;
        }
        match &grain.spec.workload {
            Workload::Process { .. } | Workload::System { .. } | Workload::Application { .. } => {
                run::decide(context, &mut actions)
            }
            Workload::Volume { .. } => {}
        }
        data::decide(context, &mut actions);
        streams::decide(context, &mut actions);
        prepare_update::decide(context, &mut actions);
        run::postpone_stop_for_migration(context, &mut actions);
        if context.owns() {
            actions.extend(reports::unreported_fact(context).map(HostAction::report));
        }
    }
    plan_removed_grains(cluster, host, &mut actions);
    data::keep_unknown(cluster, host, &mut actions);
    actions.extend(orphans::decide(me, cluster, host));
    templates::decide(me, cluster, host, &mut actions);
    let mut actions = startable_actions(host, now, actions);
    group_snapshots::add_snapshots(me, cluster, host, now, &mut actions);
    actions
}

/// Returns the deadline of a start of this epoch, if the node would begin it now. On a slow machine, the preparation of
/// a start outlasts the deadline with which it was planned.
#[must_use]
pub fn start_deadline(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: Now,
    (grain, epoch): (GrainId, Epoch),
) -> Option<BootTime> {
    let grain = cluster.grains.get(&grain).filter(|grain| grain.epoch == epoch)?;
    let mut actions = Vec::new();
    run::decide(GrainContext::new(me, cluster, host, now, grain), &mut actions);
    let [HostAction::Start { deadline, .. }] = actions[..] else { return None };
    deadline
}

/// Returns the actions that can begin now: the first one for each free lock. The others follow when it is done.
fn startable_actions(host: &HostFacts, now: Now, mut actions: Vec<HostAction>) -> Vec<HostAction> {
    let mut taken = BTreeSet::new();
    actions.retain(|action| {
        let lock = action.lock();
        !host.busy.contains(&lock)
            && host.is_free(action.failure_lock(), now.boot)
            && taken.insert(lock)
    });
    actions
}

/// Stops all grains on a node that is not a member any more. Their data stays unchanged.
fn stop_all(host: &HostFacts, actions: &mut Vec<HostAction>) {
    for (grain, _) in host.runs.iter().filter(|(_, run)| run.alive) {
        let (grain, grace, why) = (*grain, Span::from_secs(5), StopReason::NotOwner);
        actions.push(HostAction::Stop { grain, grace, why });
    }
}

/// Stops grains that are not in the replicated state. Removes everything that is left of purged grains: their data,
/// incomplete copies, logs and records. Keeps the data of unknown grains.
fn plan_removed_grains(cluster: &Cluster, host: &HostFacts, actions: &mut Vec<HostAction>) {
    for (grain, run) in &host.runs {
        if run.alive && !cluster.grains.contains_key(grain) {
            let (grace, why) = (Span::from_secs(5), StopReason::Removed);
            actions.push(HostAction::Stop { grain: *grain, grace, why });
        }
    }
    let here = host.data.keys().chain(&host.incomplete).chain(host.runs.keys());
    let purged: BTreeSet<&GrainId> = here.filter(|grain| cluster.purged.contains(grain)).collect();
    for grain in purged {
        let alive = host.runs.get(grain).is_some_and(|run| run.alive);
        let locks = [ActionLock::Snapshots(*grain), ActionLock::Metadata(*grain)];
        if !alive && !locks.iter().any(|lock| host.busy.contains(lock)) {
            actions.push(HostAction::Destroy { grain: *grain });
        }
    }
}

#[cfg(test)]
mod tests;
