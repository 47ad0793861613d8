//! Gives grains and nodes other names. Ids stay the same, so data, copies and running programs are not affected.

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::spec::Adoption;

use super::change::{EventSubject, StateChange};
use super::operation_record::rename_targets;
use crate::state::cluster::{Node, Outcome};
use crate::state::refusal::Refusal;

pub(super) fn rename_grain(
    change: &mut StateChange<'_>,
    id: GrainId,
    from: &Name,
    to: &Name,
) -> Result<Outcome, Refusal> {
    let index = change.index;
    let grain = change.grain(id)?;
    if grain.name == *to {
        return Ok(Outcome::Unchanged);
    }
    if grain.name != *from {
        return Err(Refusal::out_of_date("the grain has got another name since then"));
    }
    // The specs of grains contain the name.
    super::shared::require_no_parent(change.cluster, grain)?;
    super::shared::require_unused(change.cluster, grain)?;
    // Several grains in the trash can have the same name.
    let is_live = grain.trashed_until.is_none();
    if is_live && change.cluster.names.contains_key(to) {
        return Err(Refusal::name_taken("grain", to));
    }
    if is_live {
        change.cluster.names.remove(from);
        claim(change, to, id)?;
    }
    let grain = change.grain_mut(id)?;
    grain.name = to.clone();
    // The owner writes the name next to the data, together with the spec of this generation.
    grain.generation = grain.generation.saturating_add(1);
    grain.modified = index;
    if is_live {
        grain.former_names.insert(from.clone());
    }
    let discards = |work: &Work| matches!(work, Work::Discard { of, .. } if *of == id);
    rename_targets(change, |work| work.grain() == Some(id) || discards(work), to);
    change.rename_series(id, to);
    let message = format!("grain {from} was renamed to {to}");
    let about =
        EventSubject::grain(id).with(Values { from: Some(from.clone()), ..Values::default() });
    change.emit_info(EventCode::GrainRenamed, about, message);
    Ok(Outcome::Done)
}

/// Records that a grain outside the trash has this name. From now on, the name does not stand for a renamed grain any
/// more.
pub(super) fn claim(change: &mut StateChange<'_>, name: &Name, id: GrainId) -> Result<(), Refusal> {
    for grain in change.grain_ids(|grain| grain.former_names.contains(name)) {
        change.grain_mut(grain)?.former_names.remove(name);
    }
    change.cluster.names.insert(name.clone(), id);
    Ok(())
}

pub(super) fn rename_node(
    change: &mut StateChange<'_>,
    id: NodeId,
    from: &Name,
    to: &Name,
) -> Result<Outcome, Refusal> {
    let index = change.index;
    let node = change.node(id)?;
    if node.name == *to {
        return Ok(Outcome::Unchanged);
    }
    if node.name != *from {
        return Err(Refusal::out_of_date("the node has got another name since then"));
    }
    if let Some(other) = change.cluster.node_named(to).filter(|other| other.id != id) {
        return Err(name_of_node_taken(other, to));
    }
    let joined = node.joined_name().clone();
    let node = change.node_mut(id)?;
    node.name = to.clone();
    node.joined_as = (joined != *to).then_some(joined);
    node.modified = index;
    for grain in change.grain_ids(|grain| grain.spec.placement.prefer.as_ref() == Some(from)) {
        let grain = change.grain_mut(grain)?;
        grain.spec.placement.prefer = Some(to.clone());
        grain.generation = grain.generation.saturating_add(1);
        grain.modified = index;
    }
    for volume in change.grain_ids(|it| it.spec.adoption().is_some_and(|it| it.node == *from)) {
        let spec = &mut change.grain_mut(volume)?.spec;
        let renamed = spec.adoption().map(|it| Adoption { node: to.clone(), ..it.clone() });
        spec.replace_adoption(renamed);
    }
    rename_targets(change, |work| matches!(work, Work::Drain { node } if *node == id), to);
    let message = format!("node {from} was renamed to {to}");
    let about =
        EventSubject::node(id).with(Values { from: Some(from.clone()), ..Values::default() });
    change.emit_info(EventCode::NodeRenamed, about, message);
    Ok(Outcome::Done)
}

/// Returns the refusal for a name that a node has, or with which it has joined.
pub(super) fn name_of_node_taken(node: &Node, name: &Name) -> Refusal {
    if node.name == *name {
        return Refusal::name_taken("node", name);
    }
    let by = format!("node {}, which has joined with it", node.name);
    Refusal::in_use("name", name, by)
}

#[cfg(test)]
mod tests;
