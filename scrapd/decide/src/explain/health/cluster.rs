//! The health of the cluster, with a sentence for every problem.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::{ClusterHealth, GrainState};
use scrap_schema::codes::{ConditionType, Finding, FindingCode};
use scrap_schema::event::Severity;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::operation::Operation;
use scrap_schema::unit::Span;

use super::grain::grain_state;
use super::input::{ViewInput, is_stuck};
use super::limits::memory_warning;
use super::node::{host_problems, liveness, not_online};
use super::quorum::quorum_warning;
use super::text::{about_cluster, about_grain, about_node, count, names, subjects};
use super::{arming, backups, conditions, sync};
use crate::state::cluster::{Grain, Stage};
use crate::state::rules::stopped_since;

/// The health of the cluster, as far as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Health in one word.
    pub health: ClusterHealth,
    /// Why the cluster is not healthy, most important reason first.
    pub reasons: Vec<Finding>,
    /// Number of nodes whose lease is renewed; `None`: no leader is known.
    pub nodes_online: Option<usize>,
    /// Number of grains that answer; `None`: no leader is known.
    pub grains_running: Option<usize>,
    /// Number of grains that should run.
    pub grains_wanted: usize,
    /// Number of grains outside the trash.
    pub grains: usize,
    /// Largest data loss that the failure of one node could cause now, with the grain.
    pub worst_lag: Option<(Span, Name)>,
}

/// Time after which a grain that a migration has stopped counts as down.
const LONG_DOWNTIME: Span = Span::from_secs(15);

/// Returns the health of the cluster.
#[must_use]
pub fn cluster_status(input: &ViewInput<'_>) -> ClusterStatus {
    let grains = backups::grains_of_users(input.cluster);
    let grains: Vec<_> = grains.map(|grain| (grain, grain_state(input, grain))).collect();
    let mut reasons = reasons(input, &grains);
    reasons.iter_mut().for_each(|it| it.message = input.cluster.with_nouns(&it.message));
    // The sort is stable, so reasons of the same severity keep their order.
    reasons.sort_by_key(|reason| std::cmp::Reverse(reason.severity));
    let health = match reasons.first().map(|reason| reason.severity) {
        None | Some(Severity::Info) => ClusterHealth::Healthy,
        Some(Severity::Warning) => ClusterHealth::Degraded,
        Some(Severity::Critical) => ClusterHealth::Critical,
    };
    // A new leader counts only nodes that have reported to it.
    let unanswered = nodes_without_report(input);
    let surely = |node: NodeId| !unanswered.contains(&node);
    let online = input.cluster.online_nodes().filter(|node| surely(node.id)).count();
    let running = grains
        .iter()
        .filter(|(grain, state)| is_responding(grain, *state) && grain.owner.is_some_and(surely))
        .count();
    let known = input.raft.leader.is_some();
    ClusterStatus {
        health,
        reasons,
        nodes_online: known.then_some(online),
        grains_running: known.then_some(running),
        grains_wanted: grains.iter().filter(|(grain, _)| grain.is_wanted()).count(),
        grains: grains.iter().filter(|(grain, _)| !grain.is_volume()).count(),
        worst_lag: worst_lag(input, &grains),
    }
}

/// Returns the online nodes that have not reported to a new leader yet.
fn nodes_without_report(input: &ViewInput<'_>) -> BTreeSet<NodeId> {
    let listening = input.now.boot.since(input.observed.since);
    if !input.raft.leads || listening > input.cluster.timing().suspect {
        return BTreeSet::new();
    }
    let online = input.cluster.online_nodes();
    online.map(|node| node.id).filter(|node| !input.observed.has_full_report(*node)).collect()
}

/// Returns whether a grain responds, as far as this node knows.
fn is_responding(grain: &Grain, state: GrainState) -> bool {
    match state {
        GrainState::Running => true,
        GrainState::Moving => grain.started.is_some(),
        GrainState::Pending
        | GrainState::Starting
        | GrainState::Unhealthy
        | GrainState::Stopping
        | GrainState::Stopped
        | GrainState::Lost
        | GrainState::Trashed => false,
    }
}

fn worst_lag(input: &ViewInput<'_>, grains: &[(&Grain, GrainState)]) -> Option<(Span, Name)> {
    let lags = grains.iter().filter_map(|(grain, _)| {
        let lag = if input.has_sync_copy(grain) { Span::ZERO } else { input.best_lag(grain)? };
        Some((lag, grain.name.clone()))
    });
    lags.max_by_key(|(lag, _)| *lag)
}

fn reasons(input: &ViewInput<'_>, grains: &[(&Grain, GrainState)]) -> Vec<Finding> {
    let mut reasons = Vec::new();
    if input.raft.leader.is_none() {
        let text = "this node has no contact with a leader: it accepts no changes, and the state of the grains is unknown; if more than half of the voters are lost for good, follow docs/reference/the-majority-is-gone.md";
        reasons.push(about_cluster(FindingCode::NoLeader, text.to_owned()));
        let unreachable = input.raft.unreachable.iter();
        for (node, address) in unreachable.filter(|(node, _)| !input.raft.locked.contains(node)) {
            let name = input.node_label(*node);
            let text = format!("node {name} does not answer at {address}");
            reasons.push(about_node(FindingCode::NodeUnreachable, name, text));
        }
    }
    let unanswered: Vec<String> =
        nodes_without_report(input).into_iter().map(|node| input.node_label(node)).collect();
    if !unanswered.is_empty() {
        let text =
            format!("the leader was just elected; waiting for reports from {}", names(&unanswered));
        let about = subjects("nodes", unanswered);
        reasons.push(Finding::new(FindingCode::AwaitingReports, about, text));
    }
    reasons.extend(super::encryption::reasons(input).chain(super::battery::reasons(input)));
    for (owner, lost) in lost_by_owner(grains) {
        reasons.push(unavailable_owner(input, owner, &lost));
    }
    reasons.extend(grains.iter().filter_map(|(grain, state)| not_running(input, grain, *state)));
    reasons.extend(grains.iter().filter_map(|(grain, state)| sync::reason(input, grain, *state)));
    for node in input.cluster.nodes.values() {
        let empty = !grains
            .iter()
            .any(|(grain, state)| *state == GrainState::Lost && grain.owner == Some(node.id));
        if empty && let Some(text) = not_online(input, node) {
            let finding = about_node(FindingCode::NodeDown, &node.name, text);
            reasons.push(finding.since(node.liveness.last_contact()));
        }
    }
    for node in input.cluster.online_nodes() {
        reasons.extend(super::disks::reason(input, node));
        let finding = |(code, text)| about_node(code, &node.name, text);
        reasons.extend(host_problems(input, node).into_iter().map(finding));
    }
    reasons.extend(input.cluster.operations.values().filter_map(|it| stalled_operation(input, it)));
    for (grain, _) in grains {
        reasons.extend(super::sizes::warnings(input, grain));
        reasons.extend(super::shared::missing_device(input, grain));
        reasons.extend(super::budget::budget_warning(input, grain));
        let code = FindingCode::GrainAboveMemoryLimit;
        reasons.extend(memory_warning(input, grain).map(|text| about_grain(code, grain, text)));
    }
    reasons.extend(arming::reasons(input).into_iter().chain(backups::reasons(input)));
    reasons.extend(super::protection::reasons(input.cluster));
    let at_risk = |text| about_cluster(FindingCode::QuorumAtRisk, text);
    reasons.extend(quorum_warning(input).map(at_risk));
    reasons.extend(unprotected_grains(input, grains));
    reasons.extend(super::zones::reasons(input).into_iter().chain(super::tunnels::reasons(input)));
    reasons.extend(super::routes::reasons(input).into_iter().chain(super::git::reasons(input)));
    reasons
}

/// Returns the grains that should run but whose owner is not online, by owner.
fn lost_by_owner<'a>(grains: &[(&'a Grain, GrainState)]) -> BTreeMap<NodeId, Vec<&'a Grain>> {
    let mut lost: BTreeMap<NodeId, Vec<&Grain>> = BTreeMap::new();
    for (grain, state) in grains {
        if let (GrainState::Lost, true, Some(owner)) = (state, grain.should_run(), grain.owner) {
            lost.entry(owner).or_default().push(grain);
        }
    }
    lost
}

/// Describes an owner that is not online, the grains that are down with it, and what blocks their failover.
fn unavailable_owner(input: &ViewInput<'_>, owner: NodeId, lost: &[&Grain]) -> Finding {
    let mut all: Vec<String> = lost.iter().map(|grain| grain.name.to_string()).collect();
    all.sort();
    // A grain that needs an operator is more important than one that fails over by itself.
    let starts = |grain: &Grain| super::outlook::next_start(input, grain);
    let waiting = lost.iter().filter(|grain| starts(grain).is_none());
    let why = waiting.filter_map(|grain| Some(input.blocked_run(grain)?.reason.to_string()));
    let why = why.chain(lost.iter().filter_map(|grain| starts(grain))).next();
    let why = why.map_or_else(String::new, |why| format!(" ({why})"));
    let node = input.cluster.nodes.get(&owner);
    let problem = node.map_or_else(
        || format!("node {owner} is no longer a member"),
        |node| liveness(input, node),
    );
    let grains = count(all.len(), "grain");
    // Its grains may run until its lease has expired.
    let verified = node
        .is_some_and(|node| lost.iter().all(|grain| grain.is_verified_stopped_on(&node.liveness)));
    let verb = match (verified, all.len()) {
        (false, _) => "may be",
        (true, 1) => "is",
        (true, _) => "are",
    };
    let text = format!("{problem}; {grains} {verb} down with it: {}{why}", names(&all));
    let about = [subjects("nodes", [input.node_label(owner)]), subjects("grains", all)].concat();
    Finding::new(FindingCode::OwnerDown, about, text)
        .since(node.and_then(|it| it.liveness.last_contact()))
}

/// Describes a grain that should run but does not, although its node is online. Work in progress is no problem unless
/// it is stuck.
fn not_running(input: &ViewInput<'_>, grain: &Grain, state: GrainState) -> Option<Finding> {
    let name = &grain.name;
    let waits = || input.blocked_run(grain).filter(|waiting| is_stuck(&waiting.reason));
    if grain.is_volume() && grain.owner.is_none() {
        let text = format!("volume {name} has no node: {}", waits()?.reason);
        return Some(about_grain(FindingCode::GrainBlocked, grain, text));
    }
    if grain.spec.incoming().is_some() && matches!(state, GrainState::Running | GrainState::Stopped)
    {
        let text =
            format!("grain {name} runs no service, because the copy of its data is not finished");
        return Some(about_grain(FindingCode::DataIncomplete, grain, text));
    }
    if !grain.should_run() {
        return None;
    }
    match state {
        GrainState::Unhealthy => {
            let node = input.cluster.owner_name(grain);
            let problem = conditions::unhealthy_reason(input, grain);
            let text = format!("grain {name} on {node}: {problem}");
            let since = grain.health_error.as_ref().map(|failure| failure.since);
            let severity =
                if grain.maintenance.is_some() { Severity::Warning } else { Severity::Critical };
            let finding = about_grain(FindingCode::GrainUnhealthy, grain, text);
            Some(Finding { severity, since, ..finding })
        }
        GrainState::Pending | GrainState::Starting => match waits() {
            Some(held) => {
                let text = format!("grain {name} does not run: {}", held.reason);
                Some(about_grain(FindingCode::GrainBlocked, grain, text))
            }
            None if grain.operation.is_none() => {
                let text = format!("grain {name}: {}", conditions::starting(input, grain));
                Some(about_grain(FindingCode::GrainStarting, grain, text))
            }
            None => None,
        },
        GrainState::Moving if downtime(input, grain) >= LONG_DOWNTIME => {
            let text = format!("grain {name} is down: {}", conditions::moving(input, grain));
            let since = input.now.wall - downtime(input, grain);
            Some(about_grain(FindingCode::MigrationDowntime, grain, text).since(since))
        }
        GrainState::Moving | GrainState::Running | GrainState::Stopping => {
            // `unprotected` describes missing copies.
            let held = waits().filter(|_| state == GrainState::Moving)?;
            let text = format!("grain {name} cannot move: {}", held.reason);
            Some(about_grain(FindingCode::MigrationBlocked, grain, text))
        }
        GrainState::Stopped | GrainState::Lost | GrainState::Trashed => None,
    }
}

/// Returns for how long a migration has stopped a grain.
fn downtime(input: &ViewInput<'_>, grain: &Grain) -> Span {
    let (operation, stopping) = match grain.stage {
        Stage::Released { stopping, operation, .. }
        | Stage::Starting { stopping, operation, .. } => (operation, stopping),
        // During a rollback, the grain has been down since it left its former owner.
        Stage::Quiescing { operation, .. } => (operation, input.now.wall),
        Stage::Unplaced
        | Stage::Stable
        | Stage::PreCopy { .. }
        | Stage::Restarting { .. }
        | Stage::Restoring { .. }
        | Stage::Updating { .. }
        | Stage::Cloning { .. } => return Span::ZERO,
    };
    let stopped = stopped_since(input.cluster, grain, operation, stopping);
    if grain.started.is_some() { Span::ZERO } else { input.now.wall.since(stopped) }
}

/// Describes an operation that has made no progress for a long time, and what it needs.
fn stalled_operation(input: &ViewInput<'_>, operation: &Operation) -> Option<Finding> {
    let (need, last) = (operation.needs.as_ref()?, operation.phases.last()?);
    let (word, target) = (operation.work.word(), &operation.target);
    let since = input.now.wall.since(last.began).rounded();
    let mut text = format!(
        "{word} {target} has made no progress for {since}: {}; to investigate: {}",
        need.what, need.look
    );
    if let Some(cancel) = &need.cancel {
        text.push_str(&format!("; to cancel it: {cancel}"));
    }
    let about = subjects("operations", [operation.id]);
    Some(Finding::new(FindingCode::OperationStalled, about, text).since(last.began))
}

/// Describes the grains whose copies are missing or too old, with the reason of the first one.
fn unprotected_grains(input: &ViewInput<'_>, grains: &[(&Grain, GrainState)]) -> Option<Finding> {
    let mut failures: Vec<(&Grain, String)> = Vec::new();
    for (grain, state) in grains {
        // `unavailable_owner` describes lost grains, and a grain without data has nothing to lose.
        if *state == GrainState::Lost || !grain.has_dataset {
            continue;
        }
        let conditions = conditions::conditions(input, grain, *state);
        let failed = conditions.into_iter().find(|condition| {
            matches!(condition.r#type, ConditionType::Replicated | ConditionType::Protected)
                && condition.status == Some(false)
                // Notices describe the other reasons.
                && condition.severity > Some(Severity::Info)
        });
        failures.extend(failed.map(|condition| (*grain, condition.message)));
    }
    let (first, why) = failures.first()?;
    let mut unprotected: Vec<&Name> = failures.iter().map(|(grain, _)| &grain.name).collect();
    unprotected.sort();
    let text = match unprotected.as_slice() {
        [only] => format!("grain {only} does not meet its policy: {why}"),
        all => {
            let grains = match failures.iter().all(|(grain, _)| grain.noun() == first.noun()) {
                true => count(all.len(), first.noun()),
                false => format!("{} grains and volumes", all.len()),
            };
            format!("{grains} do not meet their policies: {}", names(all))
        }
    };
    Some(Finding::new(FindingCode::PolicyNotMet, subjects("grains", unprotected), text))
}
