//! The five conditions of a grain, each with a reason and a message.

use scrap_schema::api::{Condition, GrainState};
use scrap_schema::codes::{ConditionReason as Reason, ConditionType};
use scrap_schema::id::NodeId;
use scrap_schema::spec::FailoverMode;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::copies;
use super::grain::{fails_to_start, start_error};
use super::input::ViewInput;
use super::text::count;
use crate::facts::freshness::needed_loss_limit;
use crate::leader::plan::BlockedReason;
use crate::placement::{needed_node, runs_elsewhere, stores_only};
use crate::state::cluster::{Grain, Liveness, Stage};
use crate::state::rules::{data_left_behind, failover_obstacle, missing_label};

type ConditionResult = (Option<bool>, Reason, String);

/// Returns the conditions `Placed`, `Ready`, `Healthy`, `Replicated` and `Protected`.
#[must_use]
pub fn conditions(input: &ViewInput<'_>, grain: &Grain, state: GrainState) -> Vec<Condition> {
    let all = [
        (ConditionType::Placed, placed_condition(input, grain)),
        (ConditionType::Ready, ready_condition(input, grain, state)),
        (ConditionType::Healthy, healthy(input, grain)),
        (ConditionType::Replicated, replicated_condition(input, grain)),
        (ConditionType::Protected, protected_condition(input, grain)),
    ];
    let condition = |(r#type, (status, reason, message)): (_, ConditionResult)| Condition {
        r#type,
        status,
        severity: reason.group(),
        since: since(input, grain, &reason),
        hint: reason.hint(grain.name.as_str()),
        reason,
        message: input.cluster.with_nouns(&message),
    };
    let applies = |it: &(_, _)| it.0 != ConditionType::Healthy || !grain.is_volume();
    all.into_iter().filter(applies).map(condition).collect()
}

/// Returns since when a reason holds.
#[expect(clippy::wildcard_enum_match_arm, reason = "the state has no time for the other reasons")]
fn since(input: &ViewInput<'_>, grain: &Grain, reason: &Reason) -> Option<Timestamp> {
    match reason {
        Reason::Pending => Some(grain.created),
        Reason::Running => grain.started,
        Reason::Suspended => grain.suspended,
        Reason::Unhealthy | Reason::CheckFailed => Some(grain.health_error.as_ref()?.since),
        Reason::OwnerLost => input.cluster.owner_of(grain)?.liveness.last_contact(),
        Reason::Disarmed => Some(input.cluster.disarmed(grain.owner)?.since),
        _ => None,
    }
}

fn waiting_reason(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    input.blocked_run(grain).map(|held| held.reason.to_string())
}

fn placed_condition(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    match grain.owner {
        Some(owner) => {
            let message =
                format!("assigned to {} in epoch {}", input.node_label(owner), grain.epoch);
            (Some(true), Reason::Assigned, message)
        }
        None => match waiting_reason(input, grain) {
            Some(reason) => (Some(false), Reason::Waiting, reason),
            None => (Some(false), Reason::Pending, "no node has been chosen yet".to_owned()),
        },
    }
}

fn ready_condition(input: &ViewInput<'_>, grain: &Grain, state: GrainState) -> ConditionResult {
    let owner = grain.owner.map_or_else(|| "its node".to_owned(), |owner| input.node_label(owner));
    let answers = Some(grain.started.is_some());
    if input.raft.leader.is_none() {
        return (None, Reason::NoLeader, "this node has no contact with a leader".to_owned());
    }
    match state {
        GrainState::Pending => (Some(false), Reason::Pending, "it has no node yet".to_owned()),
        GrainState::Starting => match waiting_reason(input, grain) {
            Some(reason) => (Some(false), Reason::Waiting, reason),
            None => (Some(false), Reason::Starting, starting(input, grain)),
        },
        GrainState::Running => (Some(true), Reason::Running, format!("it is running on {owner}")),
        GrainState::Unhealthy
            if grain.started.is_none()
                && input.run_report(grain).is_some_and(|run| run.unstable) =>
        {
            (Some(false), Reason::ProgramEnded, unhealthy_reason(input, grain))
        }
        GrainState::Unhealthy if start_error(input, grain).is_some() => {
            (Some(false), Reason::StartFailed, unhealthy_reason(input, grain))
        }
        GrainState::Unhealthy => (Some(false), Reason::Unhealthy, unhealthy_reason(input, grain)),
        GrainState::Stopping => (Some(false), Reason::Stopping, format!("{owner} is stopping it")),
        GrainState::Stopped if grain.is_volume() => {
            match grain.owner.is_some_and(|it| input.is_online(it)) {
                true => {
                    (Some(grain.has_dataset), Reason::Assigned, format!("its files are on {owner}"))
                }
                false => (None, Reason::OwnerLost, offline_owner(input, grain)),
            }
        }
        GrainState::Stopped if grain.is_wanted() => {
            (Some(false), Reason::Suspended, BlockedReason::PowerFailure.to_string())
        }
        GrainState::Stopped => {
            let killed = input.owner_report(grain).is_some_and(|report| report.killed);
            let how = if killed { "; it did not stop in time and was killed" } else { "" };
            (Some(false), Reason::Stopped, format!("it is stopped, as its manifest requires{how}"))
        }
        GrainState::Moving => (answers, Reason::Moving, moving(input, grain)),
        GrainState::Lost => (None, Reason::OwnerLost, offline_owner(input, grain)),
        GrainState::Trashed => (Some(false), Reason::Trashed, trash_reason(grain)),
    }
}

/// Describes a grain that does not respond yet, with the error that its owner reports.
pub(super) fn starting(input: &ViewInput<'_>, grain: &Grain) -> String {
    let owner = grain.owner.map_or_else(|| "its node".to_owned(), |owner| input.node_label(owner));
    match input.owner_report(grain).and_then(|report| report.problem.as_ref()) {
        Some(problem) => format!("{owner} has not started it yet: {problem}"),
        None => format!("{owner} is starting it"),
    }
}

fn trash_reason(grain: &Grain) -> String {
    match grain.trashed_until {
        Some(until) => format!("it is in the trash until {until}"),
        None => "it is in the trash".to_owned(),
    }
}

/// Describes why a grain is unhealthy.
pub(super) fn unhealthy_reason(input: &ViewInput<'_>, grain: &Grain) -> String {
    let Some(run) = input.run_report(grain) else {
        if let Some(error) = start_error(input, grain) {
            return format!("its start fails: {error}");
        }
        if let Some(health_error) = &grain.health_error {
            return format!("it was unhealthy ({}) and is being restarted", health_error.why);
        }
        if let Some(owner) = grain.owner.filter(|_| input.observed.has_lost_data(grain)) {
            return format!(
                "its data are missing on {}; if they do not return within 30 s, a copy takes over",
                input.node_label(owner)
            );
        }
        return "its node reports no running process".to_owned();
    };
    let restarts = match run.restarts {
        0 => String::new(),
        times => format!(", restarted {}", count(usize::try_from(times).unwrap_or(0), "time")),
    };
    match (&run.last_exit, run.up) {
        (Some(exit), _) if run.unstable => {
            format!("its program ends again and again ({exit}{restarts})")
        }
        (Some(exit), false) => {
            format!("its program ended ({exit}{restarts}) and is being restarted")
        }
        (None, false) => format!("its program is not running{restarts}"),
        (_, true) => match (&run.health_error, &grain.health_error) {
            (Some(why), _) => format!("its health check fails: {why}"),
            (None, Some(failure)) if run.healthy.is_none() => {
                format!("it has not passed a health check since it was unhealthy ({})", failure.why)
            }
            (None, _) => "its health check fails".to_owned(),
        },
    }
}

pub(super) fn moving(input: &ViewInput<'_>, grain: &Grain) -> String {
    match &grain.stage {
        Stage::PreCopy { to, .. } => {
            format!("it keeps running while its data are copied to {}", input.node_label(*to))
        }
        Stage::Quiescing { to, .. } => {
            format!("it is being stopped to move to {}", input.node_label(*to))
        }
        Stage::Released { to, .. } => {
            format!("it is stopped while its last writes are copied to {}", input.node_label(*to))
        }
        Stage::Starting { from, .. } => {
            format!("it has moved from {} and is starting", input.node_label(*from))
        }
        Stage::Unplaced
        | Stage::Stable
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => "it is moving".to_owned(),
    }
}

/// Describes the owner of a grain if it is not online.
fn offline_owner(input: &ViewInput<'_>, grain: &Grain) -> String {
    let Some(owner) = input.cluster.owner_of(grain) else {
        return "its node is no longer a member".to_owned();
    };
    let name = &owner.name;
    match &owner.liveness {
        Liveness::Online | Liveness::Joining => format!("{name} has not registered yet"),
        Liveness::Suspect { .. } => {
            format!("{name} is unresponsive; the fencing countdown runs")
        }
        Liveness::Fenced { .. } if grain.armed => {
            format!("{name} is fenced: the grain is not running there")
        }
        Liveness::Fenced { .. } => {
            format!(
                "{name} is unresponsive, and {} runs without a lease: it may still be running there",
                grain.name
            )
        }
        Liveness::ShutDown { .. } => format!("{name} has shut down"),
    }
}

/// Returns a verdict if this node does not have the reports that the condition needs.
fn unknown_condition(input: &ViewInput<'_>, grain: &Grain) -> Option<ConditionResult> {
    let owner = grain.owner?;
    if !input.raft.leads {
        let message = "this node is not the leader; only the leader has the reports of the nodes";
        return Some((None, Reason::NotTheLeader, message.to_owned()));
    }
    if !input.has_full_report(owner) {
        let message = format!("{} has not reported to this leader yet", input.node_label(owner));
        return Some((None, Reason::NotHeardYet, message));
    }
    None
}

/// Returns a verdict if the age of the copies is unknown.
fn unknown_age(input: &ViewInput<'_>, grain: &Grain) -> Option<ConditionResult> {
    let owner = grain.owner.filter(|_| input.awaits_check_of_copies(grain))?;
    let message = format!("{} is back and has not checked the copies yet", input.node_label(owner));
    Some((None, Reason::NotCheckedYet, message))
}

fn healthy(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    if grain.spec.incoming().is_some() {
        return (None, Reason::NotRunning, "its services wait for their data".to_owned());
    }
    if grain.started.is_none() && !(grain.should_run() && fails_to_start(input, grain)) {
        return (None, Reason::NotRunning, "it is not running".to_owned());
    }
    if grain.owner.is_some_and(|owner| !input.is_online(owner)) {
        return (None, Reason::OwnerLost, offline_owner(input, grain));
    }
    if let Some(verdict) = unknown_condition(input, grain) {
        return verdict;
    }
    match input.run_report(grain) {
        None if input.is_older_than_start(grain) => {
            let message = "it has just started; its node has not reported it yet".to_owned();
            (None, Reason::NotHeardYet, message)
        }
        None => (Some(false), Reason::NoProcess, unhealthy_reason(input, grain)),
        Some(run) if !run.up || run.unstable => {
            (Some(false), Reason::ProgramEnded, unhealthy_reason(input, grain))
        }
        Some(run) => match (run.healthy, &grain.spec.health) {
            (Some(true), Some(_)) => {
                (Some(true), Reason::CheckPassed, "its health check passes".to_owned())
            }
            (Some(false), _) => (Some(false), Reason::CheckFailed, unhealthy_reason(input, grain)),
            (None, Some(_)) if grain.health_error.is_some() => {
                (Some(false), Reason::CheckFailed, unhealthy_reason(input, grain))
            }
            (None, Some(_)) => {
                (None, Reason::NotCheckedYet, "no health check has completed yet".to_owned())
            }
            (Some(true) | None, None) => (
                Some(true),
                Reason::ProgramRuns,
                "its program runs; it has no health check".to_owned(),
            ),
        },
    }
}

fn replicated_condition(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    let policy = input.cluster.policy_of(grain);
    let wanted = copies::wanted(input, grain);
    if wanted == 0 {
        let message = format!("policy {} requires no copies", grain.spec.policy);
        return (Some(true), Reason::NoneWanted, message);
    }
    if !grain.has_dataset {
        return (Some(false), Reason::NoData, "it has no data yet".to_owned());
    }
    if let Some(verdict) = unknown_condition(input, grain).or_else(|| unknown_age(input, grain)) {
        return verdict;
    }
    let possible = wanted.min(copies::possible(input, grain));
    let lag = |node: &NodeId| input.lag(grain, *node);
    let reachable: Vec<_> = grain.standbys.iter().filter(|node| input.is_online(**node)).collect();
    let have: Vec<Span> = reachable.iter().filter_map(|node| lag(node)).collect();
    let oldest = have.iter().max().copied().unwrap_or_default();
    if have.len() < possible {
        let (reason, lacks) = match reachable.len() < possible {
            true => (Reason::TooFewCopies, "available"),
            false => (Reason::FirstCopyUnderWay, "complete"),
        };
        let held = input.blocked_grain(grain.id, grain.operation);
        let held = held.map(|held| {
            // The text of this reason begins with the same numbers.
            if let BlockedReason::TooFewCopies { refusals, .. } = &held.reason {
                refusals.clone()
            } else {
                held.reason.to_string()
            }
        });
        let why = copy_problem(input, grain).or(held);
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let message = format!("{} of {} {lacks}{why}", have.len(), count(wanted, "copy"));
        return (Some(false), reason, message);
    }
    if oldest > policy.replicate.alert_after {
        let why = copy_problem(input, grain).map_or_else(String::new, |why| format!(": {why}"));
        let message = format!(
            "a copy is {} old, the policy alerts after {}{why}",
            oldest.rounded(),
            policy.replicate.alert_after
        );
        return (Some(false), Reason::Behind, message);
    }
    if let Some(message) = delayed_copy(input, grain, policy.replicate.every) {
        return (Some(false), Reason::Stuck, message);
    }
    if let Some(data) = data_left_behind(input.cluster, grain) {
        return (Some(false), Reason::NotCopied, format!("the copies lack {data}"));
    }
    if possible < wanted {
        let have = format!("{} of {}", have.len(), count(wanted, "copy"));
        return (Some(false), Reason::TooFewNodes, format!("{have}: no other node can keep one"));
    }
    let message = format!("{}, the oldest {} old", count(have.len(), "copy"), oldest.rounded());
    (Some(true), Reason::UpToDate, message)
}

/// Describes a copy that has missed two replication intervals for a known reason. It is reported before it is too old
/// for the policy.
fn delayed_copy(input: &ViewInput<'_>, grain: &Grain, every: Span) -> Option<String> {
    grain.standbys.iter().find_map(|node| {
        let problem = input.observed.copy(grain, *node)?.problem.as_ref()?;
        let lag = input.lag(grain, *node)?;
        let name = input.node_label(*node);
        let message = || {
            format!(
                "a copy is {} old and is not being updated: copy on {name}: {problem}",
                lag.rounded()
            )
        };
        (lag > every + every).then(message)
    })
}

/// Returns why a copy is not updated, as its owner reports it.
fn copy_problem(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let of_copy = |node: &NodeId| {
        let problem = input.observed.copy(grain, *node)?.problem.clone()?;
        Some(format!("copy on {}: {problem}", input.node_label(*node)))
    };
    let own = || input.owner_report(grain).and_then(|report| report.problem.clone());
    grain.standbys.iter().find_map(of_copy).or_else(own)
}

/// Describes a grain without a copy that could take over.
fn no_copy(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    let (reason, why) = if copies::wanted(input, grain) == 0 {
        (Reason::NoneWanted, "its policy requires no copies")
    } else if copies::possible(input, grain) == 0 {
        (Reason::TooFewNodes, "no other node can keep a copy")
    } else if grain.standbys.iter().any(|node| input.is_online(*node)) {
        (Reason::NoCopy, "no copy is complete yet")
    } else {
        let message = "no copy can be reached: if its node is lost, only old data may be left";
        return (Some(false), Reason::NoCopy, message.to_owned());
    };
    (Some(false), reason, format!("{why}: if its node is lost, all data are lost"))
}

/// Describes a grain whose usable copies are all on nodes that cannot run it.
fn only_stored(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    let reasons = grain.standbys.iter().filter_map(|node| {
        Some(format!("{} {}", input.node_label(*node), stores_only(input.cluster, grain, *node)?))
    });
    let reasons = reasons.collect::<Vec<_>>().join("; ");
    let (reason, remedy) = match runs_elsewhere(input.cluster, grain) {
        true => (Reason::NoCopyCanRun, "no node that can run it has a usable copy".to_owned()),
        false => (Reason::NoOtherNodeCanRun, format!("add {}", needed_node(input.cluster, grain))),
    };
    let message = format!("it cannot fail over, its copies are only stored ({reasons}): {remedy}");
    (Some(false), reason, message)
}

/// Describes a grain whose best copy lacks more writes than its policy allows.
fn too_old(input: &ViewInput<'_>, grain: &Grain, lag: Span, limit: Span) -> ConditionResult {
    // A migration that was rolled back leaves a copy that the policy does not require.
    if copies::wanted(input, grain) == 0 {
        return no_copy(input, grain);
    }
    let lag = lag.rounded_up();
    let message = format!("the last {lag} of writes would be lost, the policy allows {limit}");
    (Some(false), Reason::CopyTooOld, message)
}

fn protected_condition(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    if !grain.has_dataset {
        return (Some(false), Reason::NoData, "it has no data yet".to_owned());
    }
    if let Some(verdict) = unknown_condition(input, grain).or_else(|| unknown_age(input, grain)) {
        return verdict;
    }
    let policy = input.cluster.policy_of(grain);
    let failover = &policy.failover;
    let Some(lag) = input.best_lag(grain) else { return no_copy(input, grain) };
    let is_sync = input.has_sync_copy(grain);
    if lag > failover.max_data_loss && !is_sync {
        return too_old(input, grain, lag, failover.max_data_loss);
    }
    if input.failover_lag(grain).is_none() {
        return only_stored(input, grain);
    }
    if let Some(data) = data_left_behind(input.cluster, grain) {
        return (Some(false), Reason::NotCopied, format!("{data} would be lost with the node"));
    }
    let volumes = super::shared::losses_of_volumes(input, grain);
    let message = match is_sync {
        true if !volumes.is_empty() => {
            "of its own data, no acknowledged write would be lost".to_owned()
        }
        true => "no acknowledged write would be lost".to_owned(),
        false => format!("at most the last {} of writes would be lost", lag.rounded_up()),
    };
    let message = message + &volumes;
    if grain.sync.copy.is_some() && !is_sync {
        let message = format!(
            "{message}; a failover needs an operator, because its synchronous copy cannot take it over"
        );
        return (Some(true), Reason::NeedsAPerson, message);
    }
    let obstacle = || failover_obstacle(input.cluster, grain);
    if let Some(missing) = missing_label(input.cluster, grain).or_else(obstacle) {
        let message = format!("{message}; it cannot fail over, because {missing}");
        return (Some(true), Reason::NeedsAPerson, message);
    }
    match failover.mode {
        FailoverMode::Auto if input.cluster.disarmed(grain.owner).is_some() => {
            (Some(true), Reason::Disarmed, format!("{message}; automatic failover is disarmed"))
        }
        FailoverMode::Auto if !input.cluster.needs_lease(grain) => (
            Some(true),
            Reason::NeedsAPerson,
            format!("{message}; with fewer than three members an operator must start the failover"),
        ),
        FailoverMode::Auto => {
            match needed_loss_limit(input.cluster, &policy).filter(|_| !is_sync) {
                None => (Some(true), Reason::FailsOver, message),
                Some(needed) => (
                    Some(true),
                    Reason::NeedsAPerson,
                    format!(
                        "{message}; a failover can wait for an operator, because `maxDataLoss` is less than {needed}"
                    ),
                ),
            }
        }
        FailoverMode::Manual => (
            Some(true),
            Reason::NeedsAPerson,
            format!("{message}; an operator must start the failover"),
        ),
    }
}
