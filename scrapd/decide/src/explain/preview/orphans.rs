//! Previews of requests for orphans, and of the effects on their grains.

use scrap_schema::api::DryRun;
use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::time::Timestamp;

use super::{forecast_downtime, state_after};
use crate::apply::proposal_policy::require_platform;
use crate::leader::plan::{BlockedReason, PlannerInput};
use crate::state::cluster::{Grain, Orphan, OrphanKey};
use crate::state::refusal::Refusal;
use crate::state::rules::orphan_gone_with;

/// Previews a request for an orphan. The result is empty, or contains the reason for which the state does not permit
/// it.
fn preview_request(
    view: PlannerInput<'_>,
    work: Work,
    definition: Option<GrainDefinition>,
) -> DryRun {
    let operation = OperationId(u128::MAX);
    let command = Command::StartOperation { operation, work, definition };
    let checked = require_platform(view.cluster, &command);
    match checked.and_then(|()| state_after(view.cluster, view.now, command)) {
        Ok(_) => DryRun::default(),
        Err(Refusal::Impossible { why, hint }) => {
            DryRun { hint: Some(hint), ..DryRun::refused(why) }
        }
        Err(refusal) => DryRun::refused(refusal),
    }
}

/// Returns the first step if the node of the orphan is offline and has to come back.
fn offline_node_step(view: PlannerInput<'_>, node: NodeId) -> Option<String> {
    let away = BlockedReason::OrphanNodeOffline { node: view.cluster.node_name(node) };
    (!view.is_online(node)).then(|| format!("wait: {away}"))
}

/// Previews the promotion of an orphan.
#[must_use]
pub fn promote(view: PlannerInput<'_>, grain: &Grain, orphan: &Orphan) -> DryRun {
    let PlannerInput { cluster, observed, .. } = view;
    let OrphanKey { grain: of, epoch, node } = orphan.key;
    let mut preview = preview_request(view, Work::Promote { grain: of, epoch, node }, None);
    let (name, node) = (&grain.name, cluster.node_name(orphan.key.node));
    let owner = cluster.owner_name(grain);
    let mut steps: Vec<String> = offline_node_step(view, orphan.key.node).into_iter().collect();
    if grain.owner.is_some_and(|owner| view.is_online(owner)) {
        steps.push(match grain.started {
            Some(_) => format!("stop grain {name} on node {owner} and take a final snapshot"),
            None => format!("take a final snapshot of grain {name} on node {owner}"),
        });
    }
    steps.push(format!(
        "keep its present data on node {owner} as an orphan: {}",
        data_missing_in_orphan(view, grain, orphan)
    ));
    let copies = grain.standbys.iter().filter_map(|node| cluster.nodes.get(node));
    let copies: Vec<&str> = copies.map(|node| node.name.as_str()).collect();
    if !copies.is_empty() {
        steps.push(format!("keep diverged data of the copies on {} as orphans", copies.join(", ")));
    }
    steps.push(format!(
        "promote the orphan on node {node}, epoch {}: the state of {}, with {}",
        grain.epoch.next(),
        orphan.written_until(),
        data_missing_in_grain(orphan)
    ));
    steps.push(match grain.should_run() {
        true => format!("start it on node {node}"),
        false => format!("leave it stopped on node {node}"),
    });
    steps.push(format!("create new copies; until then only node {node} has this data"));
    preview.steps = steps;
    let forecast = forecast_downtime(cluster, observed, grain, None);
    preview.expected_downtime_ms = grain.started.map(|_| forecast.total.ms());
    preview
}

/// Describes the data of the orphan that the grain does not have. Other orphans may have the same data: the cluster
/// compares an orphan only with its grain.
#[must_use]
pub fn data_missing_in_grain(orphan: &Orphan) -> String {
    let newer = orphan.newer.rounded();
    match orphan.base {
        Some(_) => format!("{newer} written since the last state in common with the grain"),
        None => format!("{newer} that have nothing in common with the grain"),
    }
}

/// Describes the data of the grain that the orphan does not have.
fn data_missing_in_orphan(view: PlannerInput<'_>, grain: &Grain, orphan: &Orphan) -> String {
    let base = orphan.base.and_then(|guid| {
        let mut bases =
            grain.epoch_history.iter().filter_map(|owner_epoch| owner_epoch.base.as_ref());
        bases.find(|base| base.guid == guid)
    });
    let since = match (base, orphan.base) {
        (Some(base), _) => format!("everything written since {}", base.created),
        (None, Some(_)) => "everything written since the last state in common".to_owned(),
        (None, None) => "all data".to_owned(),
    };
    let Some(newest) = newest_write(view, grain) else { return since };
    let apart = match newest >= orphan.written_until() {
        true => format!("{} newer", newest.since(orphan.written_until()).rounded()),
        false => format!("{} older", orphan.written_until().since(newest).rounded()),
    };
    format!("{since}; it is {apart} than the orphan")
}

/// Returns up to which time the grain has data, as far as its owner has reported it.
fn newest_write(view: PlannerInput<'_>, grain: &Grain) -> Option<Timestamp> {
    let owner = grain.owner?;
    if grain.started.is_some() && view.is_online(owner) {
        return Some(view.observed.latest_wall_clock(owner, view.now));
    }
    let report = view.observed.report(owner, grain.id)?;
    Some(report.data.as_ref()?.head.as_ref()?.created)
}

/// Previews the removal of an orphan.
#[must_use]
pub fn discard(view: PlannerInput<'_>, orphan: &Orphan) -> DryRun {
    let PlannerInput { cluster, observed, .. } = view;
    let OrphanKey { grain: of, epoch, node } = orphan.key;
    let mut preview = preview_request(view, Work::Discard { of, epoch, node, by: None }, None);
    let (name, at) = (cluster.grain_name(of), cluster.node_name(node));
    let used = orphan.used.rounded();
    if let Some((node, why)) = orphan_gone_with(cluster, orphan) {
        preview.steps.push(format!(
            "remove it from the list: node {node} {why}; its data, {used}, may still be on the disks of that machine"
        ));
        return preview;
    }
    preview.steps.extend(offline_node_step(view, node));
    if observed.has_lost_orphan(orphan) {
        preview.steps.push(format!(
            "remove it from the list: its data is not on the disks of node {at} any more"
        ));
        return preview;
    }
    preview.steps.push(format!(
        "permanently delete from node {at} the orphan of grain {name}, epoch {epoch}: its state of {}",
        orphan.written_until()
    ));
    let lost = data_missing_in_grain(orphan);
    let mut others = cluster.orphans.values().filter(|other| other.key != orphan.key);
    // A promotion leaves an orphan on each node that had data of the grain. Often one contains the others.
    preview.steps.push(match others.any(|other| other.key.grain == of) {
        true => format!("lose {lost}, unless another orphan of the grain contains it"),
        false => format!("lose {lost}"),
    });
    preview.steps.push(format!("free about {used} on node {at}"));
    preview
}

/// Previews a new grain with the data of an orphan.
#[must_use]
pub fn fork(view: PlannerInput<'_>, orphan: &Orphan, definition: &GrainDefinition) -> DryRun {
    let OrphanKey { grain: of, epoch, node } = orphan.key;
    let work = Work::Fork { grain: GrainId(u128::MAX), of, epoch, node };
    let mut preview = preview_request(view, work, Some(definition.clone()));
    let (name, at) = (&definition.name, view.cluster.node_name(node));
    preview.steps.extend(offline_node_step(view, node));
    preview.steps.push(format!(
        "create grain {name} on node {at} with the state of {}",
        orphan.written_until()
    ));
    if definition.spec.program().running {
        preview.steps.push(format!("start it on node {at}"));
    }
    preview.steps.push("keep the orphan".to_owned());
    preview
}
