//! Applies the objects of one request, such as policies and grains: either all of them or none.

use std::collections::BTreeSet;

use scrap_schema::api::{ApplyAction, ApplyResult, CLONE_OF};
use scrap_schema::command::{ApplyItem, GrainDefinition};
use scrap_schema::id::{GrainId, Name, OperationId};
use scrap_schema::kind::words_of;
use scrap_schema::spec::Labels;
use scrap_schema::time::Timestamp;
use scrap_schema::version::DaemonVersion;

use super::change::StateChange;
use super::{backups, grain_spec, grains, networks, nodes, objects, operations, policies};
use crate::state::cluster::{Cluster, Grain, Outcome};
use crate::state::refusal::{IS_RENAMED, Refusal};

/// Applies a set of objects. The caller undoes all steps if one is refused.
pub(super) fn apply(
    change: &mut StateChange<'_>,
    items: &[ApplyItem],
    prune: Option<&Labels>,
    keep_until: Timestamp,
) -> Result<Outcome, Refusal> {
    let mut results = Vec::with_capacity(items.len());
    // Policies use targets, and grains use policies and networks.
    for item in items {
        let ApplyItem::Target { name, spec } = item else { continue };
        let known = change.cluster.targets.contains_key(name);
        let outcome = backups::put_target(change, name, None, spec)?;
        results.push(result("BackupTarget", name, known, &outcome, None));
    }
    for item in items {
        match item {
            ApplyItem::Policy { name, policy } => {
                let known = change.cluster.policies.contains_key(name);
                let outcome = policies::put(change, name, None, policy)?;
                results.push(result("Policy", name, known, &outcome, None));
            }
            ApplyItem::Network { name, network } => {
                let known = change.cluster.networks.contains_key(name);
                let outcome = networks::put(change, name, None, network)?;
                results.push(result("Network", name, known, &outcome, None));
            }
            ApplyItem::Object { name, object } => {
                let known = change.cluster.object(&object.kind, name).is_some();
                let outcome = objects::put(change, name, None, object)?;
                results.push(result(&object.kind, name, known, &outcome, None));
            }
            ApplyItem::Grain { .. } | ApplyItem::Node { .. } | ApplyItem::Target { .. } => (),
        }
    }
    let mut named = BTreeSet::new();
    // Grains use volumes.
    let (volumes, others): (Vec<_>, Vec<_>) =
        items.iter().partition(|it| it.kind_and_name().0 == "Volume");
    for item in volumes.into_iter().chain(others) {
        match item {
            ApplyItem::Policy { .. }
            | ApplyItem::Network { .. }
            | ApplyItem::Target { .. }
            | ApplyItem::Object { .. } => (),
            ApplyItem::Node { name, labels, spec } => {
                let node = change.cluster.node_named(name).ok_or_else(|| Refusal::no_node(name))?;
                let id = node.id;
                let outcome = nodes::update(change, id, None, labels, spec)?;
                results.push(result("Node", name, true, &outcome, None));
            }
            ApplyItem::Grain { new_id, operation, definition } => {
                named.insert(definition.name.clone());
                results.push(grain(change, *new_id, *operation, definition)?);
            }
        }
    }
    if let Some(labels) = prune {
        results.extend(prune_others(change, labels, &named, keep_until)?);
    }
    Ok(Outcome::Items { items: results })
}

/// Refuses the set if one of its objects was changed after an index.
pub(super) fn require_unchanged(
    cluster: &Cluster,
    items: &[ApplyItem],
    prune: Option<&Labels>,
    index: u64,
) -> Result<(), Refusal> {
    let named = items.iter().filter_map(|item| match item {
        ApplyItem::Grain { definition, .. } => {
            let grain = cluster.grain_named(&definition.name)?;
            Some(("grain", &grain.name, grain.modified))
        }
        ApplyItem::Policy { name, .. } => {
            Some(("policy", name, cluster.policies.get(name)?.modified))
        }
        ApplyItem::Network { name, .. } => {
            Some(("network", name, cluster.networks.get(name)?.modified))
        }
        ApplyItem::Target { name, .. } => {
            Some(("target", name, cluster.targets.get(name)?.modified))
        }
        ApplyItem::Object { name, object } => {
            Some((words_of(&object.kind).0, name, cluster.object(&object.kind, name)?.modified))
        }
        ApplyItem::Node { name, .. } => Some(("node", name, cluster.node_named(name)?.modified)),
    });
    let pruned = cluster
        .grains
        .values()
        .filter(|grain| prune.is_some_and(|it| is_pruned_by(cluster, grain, it)));
    let pruned = pruned.map(|grain| ("grain", &grain.name, grain.modified));
    match named.chain(pruned).find(|(_, _, modified)| *modified > index) {
        Some((what, name, is)) => {
            Err(Refusal::Changed { what: what.to_owned(), name: name.clone(), is, have: index })
        }
        None => Ok(()),
    }
}

/// Returns whether a grain is not in the trash and has all the labels. Volumes and clones are never pruned.
fn is_pruned_by(cluster: &Cluster, grain: &Grain, labels: &Labels) -> bool {
    let is_clone =
        grain.annotations.contains_key(CLONE_OF) && cluster.all_run(DaemonVersion::V0_1_8);
    grain.trashed_until.is_none()
        && !grain.is_volume()
        && !is_clone
        && scrap_schema::spec::has_all(&grain.labels, labels)
}

fn grain(
    change: &mut StateChange<'_>,
    new_id: GrainId,
    operation: OperationId,
    definition: &GrainDefinition,
) -> Result<ApplyResult, Refusal> {
    let GrainDefinition { name, labels, annotations, spec } = definition;
    let Some(id) = change.cluster.names.get(name).copied() else {
        // The manifest is older than the new name, and would create an empty grain.
        if let Some(renamed) = change.cluster.grain_formerly_named(name) {
            return Err(Refusal::wrong_state(name, format!("{IS_RENAMED} `{}` now", renamed.name)));
        }
        let outcome = grains::create(change, new_id, operation, definition)?;
        return Ok(result(definition.kind(), name, false, &outcome, Some(operation)));
    };
    let outcome = grain_spec::update(change, (id, operation), None, labels, annotations, spec)?;
    let operation = operations::follow_start(change, id, operation)?;
    Ok(result(definition.kind(), name, true, &outcome, operation))
}

fn result(
    kind: &str,
    name: &Name,
    known: bool,
    outcome: &Outcome,
    operation: Option<OperationId>,
) -> ApplyResult {
    let action = match (known, outcome) {
        (_, Outcome::Unchanged) => ApplyAction::Unchanged,
        (false, _) => ApplyAction::Created,
        (true, _) => ApplyAction::Updated,
    };
    ApplyResult {
        kind: kind.to_owned(),
        name: name.clone(),
        action,
        operation,
        changes: Vec::new(),
        restart: Vec::new(),
    }
}

/// Moves every grain to the trash that has all the labels and is not in the set.
fn prune_others(
    change: &mut StateChange<'_>,
    labels: &Labels,
    named: &BTreeSet<Name>,
    keep_until: Timestamp,
) -> Result<Vec<ApplyResult>, Refusal> {
    let grains = change.cluster.grains.values();
    let others = grains.filter(|grain| {
        is_pruned_by(change.cluster, grain, labels) && !named.contains(&grain.name)
    });
    let others: Vec<_> = others.map(|grain| (grain.id, grain.name.clone())).collect();
    let mut results = Vec::with_capacity(others.len());
    for (id, name) in others {
        grains::trash(change, id, None, keep_until)?;
        let pruned = result("Grain", &name, true, &Outcome::Done, None);
        results.push(ApplyResult { action: ApplyAction::Pruned, ..pruned });
    }
    Ok(results)
}
