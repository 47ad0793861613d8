//! Warnings about a set of applied manifests: too few nodes for copies, a limit for lost data that blocks failovers,
//! a downtime budget below the time of a failover, too little memory, unknown nodes, and data in the trash.

use std::collections::BTreeSet;

use scrap_schema::api::{ApplyAction, ApplyResult, data_in_trash};
use scrap_schema::command::{ApplyItem, GrainDefinition};
use scrap_schema::id::Name;
use scrap_schema::spec::{FailoverMode, Policy};

use super::copies::storing_nodes;
use super::input::ViewInput;
use super::limits::above_memory_limit;
use super::text::count;
use crate::facts::freshness::needed_loss_limit;
use crate::state::cluster::Cluster;

/// Returns the warnings about an applied set. `before` is the state before it. `exist`: the set was applied, so its new
/// grains exist.
#[must_use]
pub fn apply_notes(
    input: &ViewInput<'_>,
    before: &Cluster,
    items: &[ApplyItem],
    results: &[ApplyResult],
    exist: bool,
) -> Vec<String> {
    let mut notes = Vec::new();
    let mut policies = BTreeSet::new();
    for item in items {
        let (kind, name) = item.kind_and_name();
        let result = results.iter().find(|it| it.kind == kind && it.name == *name);
        let action = result.map_or(ApplyAction::Unchanged, |result| result.action);
        if action == ApplyAction::Unchanged {
            continue;
        }
        match item {
            ApplyItem::Grain { definition, .. } => {
                policies.insert(&definition.spec.policy);
                notes.extend(unknown_preferred_node(before, definition));
                notes.extend(unused_pool(input, before, definition));
                notes.extend(super::tunnels::apply_notes(before, items, definition));
                notes.extend(super::shared::apply_notes(before, items, definition));
                notes.extend(match action == ApplyAction::Created {
                    true => removed_data(before, &definition.name, exist),
                    false => lowered_memory(input, before, definition),
                });
            }
            ApplyItem::Policy { name, policy } => {
                policies.insert(name);
                notes.extend(low_loss_limit(before, name, policy));
                notes.extend(slow_failover(before, name, policy));
            }
            ApplyItem::Node { .. }
            | ApplyItem::Network { .. }
            | ApplyItem::Target { .. }
            | ApplyItem::Object { .. } => (),
        }
    }
    notes.extend(policies.into_iter().filter_map(|policy| missing_nodes(before, items, policy)));
    notes
}

/// Warns if the `pool` of a volume has no effect on its data.
fn unused_pool(
    input: &ViewInput<'_>,
    before: &Cluster,
    volume: &GrainDefinition,
) -> Option<String> {
    let (name, pool) = (&volume.name, volume.spec.pool());
    let is_known =
        |pool: &&Name| input.observed.nodes.values().any(|it| it.pools.contains_key(pool));
    if let Some(pool) = pool.filter(|it| !is_known(it)) {
        return Some(format!(
            "no node has pool {pool}, so volume {name} stays in the main pools: docs/pools.md"
        ));
    }
    before.grain_named(name).filter(|it| it.has_dataset && it.spec.pool() != pool).map(|_| {
        format!("the existing data of volume {name} stays in its pool: docs/pools.md#move-a-volume-to-another-pool")
    })
}

/// Describes a preferred node that is no member. This is allowed, because the node can join later.
fn unknown_preferred_node(before: &Cluster, definition: &GrainDefinition) -> Option<String> {
    let node =
        definition.spec.placement.prefer.as_ref().filter(|it| before.node_named(it).is_none())?;
    Some(format!(
        "grain {} prefers node {node}, which does not exist; to list the nodes: scrapctl node ls",
        definition.name
    ))
}

/// Describes a policy under which a grain with copies on schedule may not fail over automatically.
fn low_loss_limit(before: &Cluster, name: &Name, policy: &Policy) -> Option<String> {
    let needed = needed_loss_limit(before, policy).filter(|_| !policy.replicate.is_sync())?;
    Some(format!(
        "policy {name} allows a loss of {}, but a node that is cut off writes until its lease has expired, so a failover can wait for you even if the copies are on schedule; set `maxDataLoss` to at least {needed}",
        policy.failover.max_data_loss
    ))
}

/// Describes a policy whose downtime budget does not cover one automatic failover.
fn slow_failover(before: &Cluster, name: &Name, policy: &Policy) -> Option<String> {
    let (budget, timing) = (policy.availability.as_ref()?.downtime, before.timing());
    let fenced = timing.fenced_after();
    let takes = fenced.max(policy.failover.after);
    let is_automatic = policy.failover.mode == FailoverMode::Auto && policy.replicate.copies > 0;
    let other = if fenced < budget { ", or lower `failover.after`" } else { "" };
    (is_automatic && takes >= budget).then(|| {
        format!(
            "policy {name} allows a downtime of {budget} in a month, but one failover takes {takes} and the start of the grain; raise `availability.downtime`{other}"
        )
    })
}

/// Describes a policy that requires more copies than the present nodes can keep.
fn missing_nodes(before: &Cluster, items: &[ApplyItem], name: &Name) -> Option<String> {
    let applied = items.iter().find_map(|item| {
        let ApplyItem::Policy { name: of, policy } = item else { return None };
        (of == name).then_some(policy)
    });
    let present = || before.policies.get(name).map(|state| &state.policy);
    let copies = applied.or_else(present)?.replicate.copies;
    // One of these nodes has the grain itself.
    let possible = storing_nodes(before).count().saturating_sub(1);
    if usize::try_from(copies).is_ok_and(|copies| copies <= possible) {
        return None;
    }
    let required = if copies == 1 { "1 copy".to_owned() } else { format!("{copies} copies") };
    let nodes = match possible {
        0 => "no other node".to_owned(),
        some => format!("only {}", count(some, "other node")),
    };
    Some(format!(
        "policy {name} requires {required} of a grain, but {nodes} can keep one; add nodes with: scrapctl node add NAME"
    ))
}

/// Describes the data of the last removed grain with this name.
fn removed_data(before: &Cluster, name: &Name, exists: bool) -> Option<String> {
    let removed = before.grains.values().filter(|grain| grain.name == *name && grain.has_dataset);
    let last = removed.max_by_key(|grain| grain.trashed_until)?;
    Some(data_in_trash(name, last.id, last.trashed_until?, exists))
}

/// Describes a memory limit that is changed to less than the grain uses.
fn lowered_memory(
    input: &ViewInput<'_>,
    before: &Cluster,
    definition: &GrainDefinition,
) -> Option<String> {
    let grain = before.grain_named(&definition.name)?;
    let limit = definition.spec.limits()?.memory;
    let is_changed = grain.spec.limits().is_none_or(|old| old.memory != limit);
    // Some nodes can limit only containers.
    let owner = grain.owner.and_then(|owner| input.observed.nodes.get(&owner))?;
    let is_limited = grain.spec.is_isolated() || owner.limits.is_none();
    if is_changed && is_limited { above_memory_limit(input, grain, limit) } else { None }
}
