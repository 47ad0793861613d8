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

fn met(reason: Reason, message: impl Into<String>) -> ConditionResult {
    (Some(true), reason, message.into())
}

fn unmet(reason: Reason, message: impl Into<String>) -> ConditionResult {
    (Some(false), reason, message.into())
}

fn unknown(reason: Reason, message: impl Into<String>) -> ConditionResult {
    (None, reason, message.into())
}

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
            met(Reason::Assigned, message)
        }
        None => match waiting_reason(input, grain) {
            Some(reason) => unmet(Reason::Waiting, reason),
            None => unmet(Reason::Pending, "no node has been chosen yet"),
        },
    }
}

fn ready_condition(input: &ViewInput<'_>, grain: &Grain, state: GrainState) -> ConditionResult {
    let owner = grain.owner.map_or_else(|| "its node".to_owned(), |owner| input.node_label(owner));
    let answers = Some(grain.started.is_some());
    if input.raft.leader.is_none() {
        return unknown(Reason::NoLeader, "this node has no contact with a leader");
    }
    match state {
        GrainState::Pending => unmet(Reason::Pending, "it has no node yet"),
        GrainState::Starting => match waiting_reason(input, grain) {
            Some(reason) => unmet(Reason::Waiting, reason),
            None => unmet(Reason::Starting, starting(input, grain)),
        },
        GrainState::Running => met(Reason::Running, format!("it is running on {owner}")),
        GrainState::Unhealthy
            if grain.started.is_none()
                && input.run_report(grain).is_some_and(|run| run.unstable) =>
        {
            unmet(Reason::ProgramEnded, unhealthy_reason(input, grain))
        }
        GrainState::Unhealthy if start_error(input, grain).is_some() => {
            unmet(Reason::StartFailed, unhealthy_reason(input, grain))
        }
        GrainState::Unhealthy => unmet(Reason::Unhealthy, unhealthy_reason(input, grain)),
        GrainState::Stopping => unmet(Reason::Stopping, format!("{owner} is stopping it")),
        GrainState::Stopped if grain.is_volume() => {
            match grain.owner.is_some_and(|it| input.is_online(it)) {
                true => {
                    (Some(grain.has_dataset), Reason::Assigned, format!("its files are on {owner}"))
                }
                false => unknown(Reason::OwnerLost, offline_owner(input, grain)),
            }
        }
        GrainState::Stopped if grain.is_wanted() => {
            unmet(Reason::Suspended, BlockedReason::PowerFailure.to_string())
        }
        GrainState::Stopped => {
            let killed = input.owner_report(grain).is_some_and(|report| report.killed);
            let how = if killed { "; it did not stop in time and was killed" } else { "" };
            unmet(Reason::Stopped, format!("it is stopped, as its manifest requires{how}"))
        }
        GrainState::Moving => (answers, Reason::Moving, moving(input, grain)),
        GrainState::Lost => unknown(Reason::OwnerLost, offline_owner(input, grain)),
        GrainState::Trashed => {
            let until = grain.trashed_until.map(|until| format!(" until {until}"));
            unmet(Reason::Trashed, format!("it is in the trash{}", until.unwrap_or_default()))
        }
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
                "its data is missing on {}; if it does not return within 30 s, a copy takes over",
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
            format!("it keeps running while its data is copied to {}", input.node_label(*to))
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
        return Some(unknown(Reason::NotTheLeader, message));
    }
    if !input.observed.has_full_report(owner) {
        let message = format!("{} has not reported to this leader yet", input.node_label(owner));
        return Some(unknown(Reason::NotHeardYet, message));
    }
    None
}

/// Returns a verdict if the grain has no data, or the age of its copies is unknown.
fn unknown_age(input: &ViewInput<'_>, grain: &Grain) -> Option<ConditionResult> {
    if !grain.has_dataset {
        return Some(unmet(Reason::NoData, "it has no data yet"));
    }
    if let Some(verdict) = unknown_condition(input, grain) {
        return Some(verdict);
    }
    let owner = grain.owner.filter(|_| input.awaits_check_of_copies(grain))?;
    let message = format!("{} is back and has not checked the copies yet", input.node_label(owner));
    Some(unknown(Reason::NotCheckedYet, message))
}

fn healthy(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    if grain.spec.incoming().is_some() {
        return unknown(Reason::NotRunning, "its services wait for their data");
    }
    if grain.started.is_none() && !(grain.should_run() && fails_to_start(input, grain)) {
        return unknown(Reason::NotRunning, "it is not running");
    }
    if grain.owner.is_some_and(|owner| !input.is_online(owner)) {
        return unknown(Reason::OwnerLost, offline_owner(input, grain));
    }
    if let Some(verdict) = unknown_condition(input, grain) {
        return verdict;
    }
    match input.run_report(grain) {
        None if input.is_older_than_start(grain) => {
            let message = "it has just started; its node has not reported it yet".to_owned();
            unknown(Reason::NotHeardYet, message)
        }
        None => unmet(Reason::NoProcess, unhealthy_reason(input, grain)),
        Some(run) if !run.up || run.unstable => {
            unmet(Reason::ProgramEnded, unhealthy_reason(input, grain))
        }
        Some(run) => match (run.healthy, &grain.program().health) {
            (Some(true), Some(_)) => met(Reason::CheckPassed, "its health check passes"),
            (Some(false), _) => unmet(Reason::CheckFailed, unhealthy_reason(input, grain)),
            (None, Some(_)) if grain.health_error.is_some() => {
                unmet(Reason::CheckFailed, unhealthy_reason(input, grain))
            }
            (None, Some(_)) => unknown(Reason::NotCheckedYet, "no health check has completed yet"),
            (Some(true) | None, None) => {
                met(Reason::ProgramRuns, "its program runs; it has no health check")
            }
        },
    }
}

fn replicated_condition(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    let policy = input.cluster.policy_of(grain);
    let wanted = copies::wanted(input, grain);
    if wanted == 0 {
        let message = format!("policy {} requires no copies", grain.spec.policy);
        return met(Reason::NoneWanted, message);
    }
    if let Some(verdict) = unknown_age(input, grain) {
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
        let held = input.blocked_grain(grain).map(|held| {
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
        return unmet(reason, message);
    }
    if oldest > policy.replicate.alert_after {
        let why = copy_problem(input, grain).map_or_else(String::new, |why| format!(": {why}"));
        let message = format!(
            "a copy is {} old, the policy alerts after {}{why}",
            oldest.rounded(),
            policy.replicate.alert_after
        );
        return unmet(Reason::Behind, message);
    }
    if let Some(message) = delayed_copy(input, grain, policy.replicate.every) {
        return unmet(Reason::Stuck, message);
    }
    if let Some(data) = data_left_behind(input.cluster, grain) {
        return unmet(Reason::NotCopied, format!("the copies lack {data}"));
    }
    if possible < wanted {
        let have = format!("{} of {}", have.len(), count(wanted, "copy"));
        return unmet(Reason::TooFewNodes, format!("{have}: no other node can keep one"));
    }
    let message = format!("{}, the oldest {} old", count(have.len(), "copy"), oldest.rounded());
    met(Reason::UpToDate, message)
}

/// Describes a copy that has missed two replication intervals for a known reason. It is reported before it is too old
/// for the policy.
fn delayed_copy(input: &ViewInput<'_>, grain: &Grain, every: Span) -> Option<String> {
    grain.standbys.iter().find_map(|node| {
        let problem = input.observed.copy(grain, *node)?.problem.as_ref()?;
        let lag = input.lag(grain, *node)?;
        let name = input.node_label(*node);
        let age = Some(lag).filter(|lag| *lag > every + every)?.rounded();
        Some(format!("a copy is {age} old and is not being updated: copy on {name}: {problem}"))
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
        return unmet(Reason::NoCopy, message);
    };
    unmet(reason, format!("{why}: if its node is lost, all data is lost"))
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
    unmet(reason, message)
}

/// Describes a grain whose best copy lacks more writes than its policy allows.
fn too_old(input: &ViewInput<'_>, grain: &Grain, lag: Span, limit: Span) -> ConditionResult {
    // A migration that was rolled back leaves a copy that the policy does not require.
    if copies::wanted(input, grain) == 0 {
        return no_copy(input, grain);
    }
    let lag = lag.rounded_up();
    let message = format!("the last {lag} of writes would be lost, the policy allows {limit}");
    unmet(Reason::CopyTooOld, message)
}

fn protected_condition(input: &ViewInput<'_>, grain: &Grain) -> ConditionResult {
    if let Some(verdict) = unknown_age(input, grain) {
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
        return unmet(Reason::NotCopied, format!("{data} would be lost with the node"));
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
    let needs_operator = |why: &str| met(Reason::NeedsAPerson, format!("{message}; {why}"));
    if grain.sync.copy.is_some() && !is_sync {
        return needs_operator(
            "a failover needs an operator, because its synchronous copy cannot take it over",
        );
    }
    let obstacle = || failover_obstacle(input.cluster, grain);
    if let Some(missing) = missing_label(input.cluster, grain).or_else(obstacle) {
        return needs_operator(&format!("it cannot fail over, because {missing}"));
    }
    match (failover.mode, needed_loss_limit(input.cluster, &policy).filter(|_| !is_sync)) {
        (FailoverMode::Manual, _) => needs_operator("an operator must start the failover"),
        (FailoverMode::Auto, _) if input.cluster.disarmed(grain.owner).is_some() => {
            met(Reason::Disarmed, format!("{message}; automatic failover is disarmed"))
        }
        (FailoverMode::Auto, _) if !input.cluster.needs_lease(grain) => {
            needs_operator("with fewer than three members an operator must start the failover")
        }
        (FailoverMode::Auto, Some(needed)) => needs_operator(&format!(
            "a failover can wait for an operator, because `maxDataLoss` is less than {needed}"
        )),
        (FailoverMode::Auto, None) => met(Reason::FailsOver, message),
    }
}
