//! Previews for dry runs.
//!
//! The expected downtime of a migration is the sum of the last measured stop, snapshot, increment and start of the
//! grain, the transfer of the remaining data, and a fixed time for the change of owner. If the stop or the start is not
//! measured, it is at least the downtime of the last migration.
//!
//! **Invariant:** the functions that make the real decisions also calculate the preview.
//!
//! **Never:** change the state. A preview works on a copy.

use scrap_schema::api::DryRun;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::operation::{Loss, Work};
use scrap_schema::spec::GrainSpec;
use scrap_schema::time::Now;
use scrap_schema::unit::{Bytes, Span};

use crate::apply::apply;
use crate::facts::observed::Observed;
use crate::leader::failover::{self, Promotions};
use crate::leader::migration;
use crate::leader::plan::{
    Blocked, BlockedReason, FailoverOptions, PlannerInput, Subject, place_hint,
};
use crate::placement::{Loads, wrong_node_hint};
use crate::state::cluster::{Cluster, Grain, Liveness};
use crate::state::refusal::Refusal;
use crate::state::rules::{
    changes_needing_restart, common_limit, count, data_left_behind, loss_text,
};

mod downtime;
mod orphans;

pub use downtime::{DowntimeForecast, forecast_downtime};
pub use orphans::{data_missing_in_grain, discard, fork, promote};

/// Returns the fields of a new spec that restart the grain, as JSON pointers. All other changes apply while it runs.
#[must_use]
pub fn restart_causes(grain: &Grain, new: &GrainSpec) -> Vec<&'static str> {
    // Otherwise the change starts or stops the grain.
    let keeps_running = grain.should_run() && new.program().running;
    if keeps_running { changes_needing_restart(grain, new) } else { Vec::new() }
}

/// Time for the parts of a migration that are not measured: the commits, the change of owner, and the network.
const SWITCH_MS: u64 = 300;

/// Previews a migration. `left_out` describes what snapshots of the grain do not contain. `None`: this is unknown.
#[must_use]
pub fn migrate(
    view: PlannerInput<'_>,
    grain: &Grain,
    to: Option<NodeId>,
    left_out: Option<&[String]>,
) -> DryRun {
    let PlannerInput { cluster, observed, .. } = view;
    let loads = Loads::of(cluster, observed, Some(grain.id));
    let from = grain.owner.map_or_else(|| "nowhere".to_owned(), |owner| cluster.node_name(owner));
    let to = match migration::target(view, grain, to, &loads) {
        Ok(to) => to,
        Err(refusals) => {
            let name = grain.title();
            let refused = match (refusals.is_empty(), to) {
                (true, _) => format!("there is no other node that could take {name}"),
                (false, None) => format!("no node can take {name}: {refusals}"),
                (false, Some(_)) => format!("{name} cannot move there: {refusals}"),
            };
            let hint = to.and_then(|to| wrong_node_hint(cluster, grain, to));
            let hint = Some(hint.unwrap_or_else(|| place_hint(cluster, grain)));
            return DryRun { hint, ..DryRun::refused(refused) };
        }
    };
    let mut members = cluster.moved_with(grain);
    members.retain(|it| it.owner.is_some_and(|owner| owner != to));
    if members.len() > 1 || grain.is_volume() {
        return migrate_group(view, &members, to);
    }
    let target = cluster.node_name(to);
    let first = copy_step(view, grain, to);
    let lost = match left_out {
        Some([]) => ": nothing is lost".to_owned(),
        Some(left_out) => format!(", without {}", left_out.join(" and ")),
        None => String::new(),
    };
    let forecast = forecast_downtime(cluster, observed, grain, Some(to));
    let [stop, start] = forecast.describe_measurements(grain);
    DryRun {
        steps: vec![
            first,
            format!("stop it on node {from} and take a final snapshot{stop}"),
            format!("copy the final snapshot to node {target}{lost}"),
            format!("start it on node {target}, epoch {}{start}", grain.epoch.next()),
            format!("keep the data on node {from} as a copy"),
        ],
        expected_downtime_ms: grain.started.map(|_| forecast.total.ms()),
        ..DryRun::default()
    }
}

/// Lists grains and volumes: `volume photos, grain gallery`.
fn titles(members: &[&Grain]) -> String {
    members.iter().map(|it| it.title()).collect::<Vec<_>>().join(", ")
}

/// Previews the migration of these grains and volumes. They stop and start at the same time, so the slowest one
/// determines the downtime.
fn migrate_group(view: PlannerInput<'_>, members: &[&Grain], to: NodeId) -> DryRun {
    let target = view.cluster.node_name(to);
    let running: Vec<&Grain> = members.iter().copied().filter(|it| it.should_run()).collect();
    let of_running = |step: String| (!running.is_empty()).then_some(step);
    let mut steps: Vec<String> = members.iter().map(|it| copy_step(view, it, to)).collect();
    steps.extend(of_running(format!("stop {}", titles(&running))));
    steps.push(format!("take a final snapshot of each, and copy it to node {target}"));
    steps.extend(of_running(format!("start {} on node {target}", titles(&running))));
    steps.push("keep the previous data as copies".to_owned());
    let downtime =
        |it: &&Grain| forecast_downtime(view.cluster, view.observed, it, Some(to)).total.ms();
    let expected_downtime_ms = members.iter().map(downtime).max().filter(|_| !running.is_empty());
    DryRun { steps, expected_downtime_ms, ..DryRun::default() }
}

/// Describes the first step of a migration.
fn copy_step(view: PlannerInput<'_>, grain: &Grain, to: NodeId) -> String {
    let (title, target) = (grain.title(), view.cluster.node_name(to));
    let how = if grain.is_volume() { "while it is in use" } else { "without stopping it" };
    match view.observed.copy(grain, to).filter(|copy| copy.common.is_some()) {
        Some(copy) => {
            let lag = view.observed.lag_by_owner(grain, to, view.now);
            let lacks = missing_data_text(copy.pending, lag, grain);
            format!("copy the missing data of {title} to node {target} {how} ({lacks})")
        }
        None => format!("copy all data of {title} to node {target} {how}"),
    }
}

/// Describes how much a copy lacks, and for which time this is unknown: an owner does not count every write.
fn missing_data_text(pending: Bytes, lag: Option<Span>, grain: &Grain) -> String {
    match (grain.started, lag) {
        (Some(_), Some(lag)) => {
            let since = lag.rounded_up();
            format!("{} and the writes of the last {since}", pending.rounded())
        }
        (Some(_), None) | (None, _) => format!("{} now", pending.rounded()),
    }
}

/// Previews a failover that an operator requests with this work.
#[must_use]
pub fn failover(view: PlannerInput<'_>, grain: &Grain, work: &Work) -> DryRun {
    let mut after = match state_with_request(view, work) {
        Ok(after) => after,
        Err(refusal) => return DryRun::refused(refusal),
    };
    let has_countdown = end_countdown(&mut after, grain.owner);
    let (Some(owner), Some(grain)) = (grain.owner, after.grains.get(&grain.id)) else {
        return DryRun::refused(format!("grain {} is not placed yet", grain.name));
    };
    let mut steps = Vec::new();
    if has_countdown {
        let end = if grain.armed { "its lease has expired" } else { "its countdown is over" };
        let owner = after.node_name(owner);
        steps.push(format!("wait until node {owner} is fenced and {end}"));
    }
    let view = PlannerInput { cluster: &after, ..view };
    let loads = Loads::of(&after, view.observed, None);
    let (promotions, verdict) = match failover::choose_all(view, grain, &loads) {
        Ok(promotions) => (promotions, DryRun::default()),
        Err(reason) => {
            let held = Blocked { subject: Subject::Grain(grain.id), reason };
            // A requested failover waits while it is blocked, unless the leader fails it.
            let waits = failover::fail_refused_operation(view, grain, &held).is_none();
            let hint = held.hint(&after);
            let refused = DryRun { hint, waits, ..DryRun::refused(held.reason) };
            match failover::all_within_any_limit(view, grain, &loads) {
                Some(promotions) => (promotions, refused),
                None => return refused,
            }
        }
    };
    steps.extend(failover_steps(view.cluster, &promotions, owner));
    let loss = promotions
        .into_iter()
        .map(|(_, copy)| copy.loss)
        .reduce(|one, other| common_limit(&one, &other));
    DryRun { steps, loss, ..verdict }
}

/// Describes the failover of a grain, or of a group with the loss of each member.
fn failover_steps(cluster: &Cluster, promotions: &Promotions<'_>, from: NodeId) -> Vec<String> {
    let mut steps = Vec::new();
    for (grain, copy) in promotions {
        let verb = match (grain.is_volume(), grain.program().running) {
            (true, _) => "continue",
            (false, true) => "start",
            (false, false) => "keep the stopped",
        };
        let (title, to, epoch) = (grain.title(), cluster.node_name(copy.node), grain.epoch.next());
        let lost = (promotions.len() > 1).then(|| format!(": {}", loss_text(Some(&copy.loss))));
        let (guid, created, lost) = (copy.head.guid, copy.head.created, lost.unwrap_or_default());
        steps.push(format!(
            "{verb} {title} on node {to}, epoch {epoch}, from snapshot {guid} of {created}{lost}"
        ));
    }
    let from = cluster.node_name(from);
    steps.push(format!("when node {from} is back, keep its newer data there as an orphan"));
    let left = promotions.iter().filter_map(|(grain, _)| data_left_behind(cluster, grain));
    steps.extend(left.map(|data| format!("leave {data}: it was never copied")));
    steps
}

/// Ends the countdown of an unresponsive owner in this copy of the state. The real failover waits for the end of the
/// countdown and then makes the same decision. Returns whether a countdown runs.
fn end_countdown(after: &mut Cluster, owner: Option<NodeId>) -> bool {
    let owner = owner.and_then(|owner| after.nodes.get_mut(&owner));
    if let Some(node) = owner
        && let Liveness::Suspect { last_contact, .. } = node.liveness
    {
        node.liveness = Liveness::Fenced { last_contact };
        return true;
    }
    false
}

/// Checks that a requested failover loses no more than its limit, before the request is committed.
///
/// # Errors
/// Returns the loss, the limit, and the command that accepts the loss.
pub fn check_loss_limit(
    view: PlannerInput<'_>,
    grain: GrainId,
    work: &Work,
) -> Result<(), Refusal> {
    // If the state does not permit the request, `apply` rejects it with the reason.
    let Ok(mut after) = state_with_request(view, work) else {
        return Ok(());
    };
    let Some(owner) = after.grains.get(&grain).and_then(|grain| grain.owner) else {
        return Ok(());
    };
    end_countdown(&mut after, Some(owner));
    let Some(grain) = after.grains.get(&grain) else { return Ok(()) };
    let (cluster, view) = (view.cluster, PlannerInput { cluster: &after, ..view });
    let chosen = failover::choose_all(view, grain, &Loads::of(&after, view.observed, None));
    let Err(reason) = chosen else { return Ok(()) };
    let &BlockedReason::LossTooLarge { loss, limit, .. } = reason.cause() else { return Ok(()) };
    let again = FailoverOptions::with(work).accepting(loss).command(cluster, grain.name.as_str());
    let member =
        if let BlockedReason::Member { id, .. } = &reason { cluster.grains.get(id) } else { None };
    Err(Refusal::LossTooLarge { name: member.unwrap_or(grain).name.clone(), loss, limit, again })
}

/// Previews what happens to the grains of an unresponsive node when this command confirms that the node is off.
///
/// # Errors
/// Returns why the state does not permit the command.
pub fn confirmed_off(
    view: PlannerInput<'_>,
    node: NodeId,
    command: Command,
) -> Result<DryRun, Refusal> {
    let after = state_after(view.cluster, view.now, command)?;
    let view = PlannerInput { cluster: &after, ..view };
    let mut loads = Loads::of(&after, view.observed, None);
    let (mut chosen, mut loss) = (Promotions::new(), None);
    let name = after.node_name(node);
    let mut steps =
        vec![format!("treat node {name} as off at once, without waiting for a fencing countdown")];
    for grain in after.grains.values().filter(|grain| grain.owner == Some(node)) {
        let step = preview_grain_failover(view, grain, &mut loads, &mut chosen, &mut loss);
        steps.push(after.with_nouns(&step));
    }
    steps.push(format!(
        "when node {name} is back, do not start grains there that have failed over, and keep their newer data as orphans"
    ));
    Ok(DryRun { steps, loss, ..DryRun::default() })
}

/// Describes what happens to a grain whose owner is off. `chosen` has the copies of the groups so far, and `loss`
/// becomes a limit for the loss of each grain.
fn preview_grain_failover<'a>(
    view: PlannerInput<'a>,
    grain: &'a Grain,
    loads: &mut Loads,
    chosen: &mut Promotions<'a>,
    loss: &mut Option<Loss>,
) -> String {
    let name = &grain.name;
    let mut blocked = None;
    if view.cluster.is_needed(grain) && !loads.has_placed(grain) {
        match failover::choose_all(view, grain, loads) {
            Ok(promotions) => {
                promotions.iter().for_each(|(it, copy)| loads.will_run(copy.node, it));
                chosen.extend(promotions);
            }
            Err(reason) => blocked = Some(reason),
        }
    }
    match (chosen.iter().find(|(it, _)| it.id == grain.id).map(|(_, copy)| copy.clone()), blocked) {
        (None, None) if grain.is_volume() => {
            format!("volume {name} stays where it is: no grain needs it")
        }
        (None, None) => format!("grain {name} stays where it is: it should not run"),
        (Some(copy), _) => {
            let (to, epoch) = (view.cluster.node_name(copy.node), grain.epoch.next());
            let (head, window) = (&copy.head, Span::from_ms(copy.loss.window_ms).rounded_up());
            let less = copy.loss.describe_loss_at_last_renewal();
            let less = less.map(|less| format!(", {less}")).unwrap_or_default();
            let lost = match copy.loss.keeps_acknowledged {
                true => "no acknowledged write is lost".to_owned(),
                false => format!("at most {window} of writes are lost{less}"),
            };
            let left = data_left_behind(view.cluster, grain);
            let left = left.map(|left| format!("; not copied: {left}")).unwrap_or_default();
            let step = format!(
                "start grain {name} on node {to}, epoch {epoch}, from snapshot {} of {}: {lost}{left}",
                head.guid, head.created
            );
            *loss = Some(match loss.take() {
                Some(other) => common_limit(&other, &copy.loss),
                None => copy.loss,
            });
            step
        }
        (None, Some(reason)) => {
            let held = Blocked { subject: Subject::Grain(grain.id), reason };
            let hint = held.hint(view.cluster).map(|hint| format!(" ({hint})"));
            format!("grain {name} waits: {}{}", held.reason, hint.unwrap_or_default())
        }
    }
}

/// Returns a copy of the state in which an operator has requested this work.
///
/// # Errors
/// Returns why the state does not permit it.
pub fn state_with_request(view: PlannerInput<'_>, work: &Work) -> Result<Cluster, Refusal> {
    let (operation, work) = (OperationId(u128::MAX), work.clone());
    let command = Command::StartOperation { operation, work, definition: None };
    state_after(view.cluster, view.now, command)
}

/// Returns a copy of the state after a command.
///
/// # Errors
/// Returns why the state does not permit it.
pub fn state_after(cluster: &Cluster, now: Now, command: Command) -> Result<Cluster, Refusal> {
    let mut after = cluster.clone();
    let proposal = Proposal::own(now.wall, command);
    let index = cluster.index.saturating_add(1);
    apply(&mut after, index, &proposal).outcome.map(|_| after)
}

/// Returns the new grains that no node can take, each with the reason. Only the space that specs reserve counts, because
/// the reports of the nodes are on the leader.
#[must_use]
pub fn without_room(cluster: &Cluster) -> Vec<(&Grain, String)> {
    let observed = Observed::default();
    let mut loads = Loads::of(cluster, &observed, None);
    let new = cluster.grains.values().filter(|it| it.owner.is_none() && it.trashed_until.is_none());
    new.filter_map(|grain| Some((grain, loads.place_new(cluster, grain).err()?))).collect()
}

/// Previews a drain.
#[must_use]
pub fn drain(view: PlannerInput<'_>, node: NodeId) -> DryRun {
    let cluster = view.cluster;
    let name = cluster.node_name(node);
    let (mut steps, mut refused) = (Vec::new(), None);
    // The node counts as cordoned, so that nothing is planned onto it.
    let mut drained = cluster.clone();
    if let Some(node) = drained.nodes.get_mut(&node) {
        node.spec.cordoned = true;
    }
    let mut loads = Loads::of(&drained, view.observed, None);
    let view = PlannerInput { cluster: &drained, ..view };
    for grain in cluster.grains.values().filter(|grain| grain.owner == Some(node)) {
        if loads.has_placed(grain) {
            continue;
        }
        let target = match data_left_behind(cluster, grain) {
            Some(data) => Err(format!("it has data that is not copied: {data}")),
            None => migration::target(view, grain, None, &loads)
                .map_err(|refusals| format!("no node can take it: {refusals}")),
        };
        match target {
            Ok(to) => {
                let members = cluster.moved_with(grain);
                members.iter().for_each(|it| loads.will_run(to, it));
                let to = cluster.node_name(to);
                steps.push(format!("move {} to node {to}", titles(&members)));
            }
            Err(why) => {
                let step = format!("grain {} waits: {why}", grain.name);
                refused.get_or_insert_with(|| step.clone());
                steps.push(step);
            }
        }
    }
    let copies = cluster.grains.values().filter(|grain| grain.standbys.contains(&node)).count();
    if copies > 0 {
        let copies = count(copies, "copy");
        steps
            .push(format!("replace {copies} on this node with copies on other nodes, if possible"));
    }
    steps.push(format!("place no grains on node {name} until it is undrained"));
    DryRun { steps, waits: refused.is_some(), refused, ..DryRun::default() }
}

#[cfg(test)]
mod tests;
