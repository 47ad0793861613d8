//! Records the outages that the replicated state shows, and those that nodes report.

use std::sync::Arc;

use scrap_schema::availability::{OutageCause, OutageReport};
use scrap_schema::command::{AssignCause, Command};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::Loss;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::change::StateChange;
use crate::state::cluster::{Cluster, Grain, Key, Liveness, Outage, OutageHistory, Outcome, Stage};
use crate::state::rules::LONG_PAUSE;

/// Records the outages of the grains that a node runs or has run. Ignores other grains.
pub(super) fn record(
    change: &mut StateChange<'_>,
    node: NodeId,
    reports: &[OutageReport],
) -> Outcome {
    let now = change.at;
    for report in reports {
        let has_owned = |grain: &&Grain| {
            grain.epoch_history.iter().any(|it| it.epoch == report.epoch && it.node == node)
        };
        let grain = change.cluster.grains.get(&report.grain).filter(has_owned);
        let Some((grain, history)) = grain.zip(change.cluster.outages.get(&report.grain)) else {
            continue;
        };
        let mut history = OutageHistory::clone(history);
        history.record(report, grain.epoch, now);
        end_report_of_stopped(&mut history, grain, now);
        store(change, report.grain, history);
    }
    if change.changed_rows.is_empty() { Outcome::Unchanged } else { Outcome::Done }
}

/// Begins and ends outages after a command has changed grains or nodes.
pub(super) fn follow(change: &mut StateChange<'_>, command: &Command) {
    let mut grains = change.changed_grains();
    if change.changed_rows.iter().any(|key| matches!(key, Key::Node(_) | Key::Policy(_))) {
        // This also begins the records in a state that was stored without them.
        grains.extend(change.cluster.grains.keys());
        grains.sort();
        grains.dedup();
    }
    for id in grains {
        let history = change.cluster.outages.get(&id).map(|it| OutageHistory::clone(it));
        let Some(grain) = change.cluster.grains.get(&id) else {
            if change.cluster.outages.remove(&id).is_some() {
                change.touch(Key::Outages(id));
            }
            continue;
        };
        let begins = !grain.is_new() && !grain.backups.is_test;
        if let Some(mut history) = history.or_else(|| begins.then(|| OutageHistory::new(change.at)))
        {
            advance(&mut history, change.cluster, grain, command, change.at);
            store(change, id, history);
        }
    }
}

fn advance(
    history: &mut OutageHistory,
    cluster: &Cluster,
    grain: &Grain,
    command: &Command,
    now: Timestamp,
) {
    end_report_of_stopped(history, grain, now);
    let present = present_outage(cluster, grain, now);
    if history.open.map(|it| it.is_stop()) != present.map(|it| it.is_stop()) {
        let answered = if let Command::GrainStarted { at, .. } = command { *at } else { now };
        history.close(answered.min(now));
        history.open = present;
    }
    let Some(open) = &mut history.open else { return };
    open.epoch = grain.epoch;
    if let Command::AssignGrain { grain: id, cause: AssignCause::Failover { loss }, .. } = command
        && *id == grain.id
    {
        open.loss = open.loss + Span::from_ms(loss.as_ref().map_or(0, Loss::acknowledged_ms));
        if !open.is_stop() {
            open.cause = OutageCause::Failover;
        }
    }
}

/// Ends the outage that the owner has reported, if the replicated state shows from now on when the grain answers.
fn end_report_of_stopped(history: &mut OutageHistory, grain: &Grain, now: Timestamp) {
    if grain.started.is_none() || !grain.is_wanted() {
        history.close_reported(now);
    }
}

/// Returns the outage that begins if the grain has answered until this entry. `None`: the state shows no outage.
fn present_outage(cluster: &Cluster, grain: &Grain, now: Timestamp) -> Option<Outage> {
    let outage = |begin: Timestamp, cause| Some(Outage::new(begin.min(now), cause, grain.epoch));
    if !grain.is_wanted() {
        return outage(now, OutageCause::Stop);
    }
    if grain.suspended.is_some() {
        return outage(now, OutageCause::PowerFailure);
    }
    match cluster.owner_of(grain).map(|owner| &owner.liveness) {
        Some(Liveness::Suspect { last_contact, .. } | Liveness::Fenced { last_contact }) => {
            return outage(*last_contact, OutageCause::NodeUnresponsive);
        }
        Some(Liveness::ShutDown { last_contact }) => {
            return outage(*last_contact, OutageCause::NodeShutdown);
        }
        Some(Liveness::Online | Liveness::Joining) | None => (),
    }
    if let Some(silent) = cluster.silenced_by(grain) {
        // The owner reports it in its first round after the timeout.
        let waited = cluster.policy_of(silent).replicate.sync_timeout() + LONG_PAUSE;
        return outage(now - waited, OutageCause::NoCopy);
    }
    match grain.stage {
        Stage::Restarting { .. } => outage(now, OutageCause::Restart),
        Stage::Restoring { .. } => outage(now, OutageCause::Restore),
        Stage::Updating { .. } => outage(now, OutageCause::Update),
        // The owner can postpone the stop for a move, so only its report shows when the outage has begun.
        Stage::Released { stopping, .. } => outage(stopping, OutageCause::Move),
        Stage::Unplaced
        | Stage::Stable
        | Stage::PreCopy { .. }
        | Stage::Quiescing { .. }
        | Stage::Starting { .. }
        | Stage::Cloning { .. } => {
            outage(now, OutageCause::Start).filter(|_| grain.started.is_none())
        }
    }
}

fn store(change: &mut StateChange<'_>, grain: GrainId, mut history: OutageHistory) {
    if change.cluster.outages.get(&grain).is_none_or(|stored| **stored != history) {
        history.trim(change.at);
        change.cluster.outages.insert(grain, Arc::new(history));
        change.touch(Key::Outages(grain));
    }
}
