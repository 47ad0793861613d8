//! Removes a node from the cluster, unless something still needs it.

use scrap_schema::codes::EventCode;
use scrap_schema::id::NodeId;

use crate::apply::change::{EventSubject, StateChange, unchanged_since};
use crate::apply::templates;
use crate::state::cluster::{Cluster, Grain, Key, Node, OrphanKey, Outcome};
use crate::state::refusal::{ORPHANS, Refusal, UNCOPIED_DATA};
use crate::state::rules::orphan_is_elsewhere;

pub(in crate::apply) fn remove(
    change: &mut StateChange<'_>,
    id: NodeId,
    if_index: Option<u64>,
    leave_orphans: bool,
) -> Result<Outcome, Refusal> {
    let node = change.node(id)?;
    unchanged_since("node", &node.name, node.modified, if_index)?;
    let name = node.name.clone();
    if let Some(refusal) = removal_refusals(change.cluster, id, leave_orphans).into_iter().next() {
        return Err(refusal);
    }
    let (elsewhere, orphans) = orphans_of(change.cluster, id);
    for grain in change.grain_ids(|grain| grain.standbys.contains(&id)) {
        change.grain_mut(grain)?.standbys.remove(&id);
    }
    for grain in change.grain_ids(|grain| grain.child_datasets.contains_key(&id)) {
        change.grain_mut(grain)?.child_datasets.remove(&id);
    }
    templates::forget_holder(change, id);
    for key in orphans {
        if let Some(orphan) = change.cluster.orphans.get_mut(&key) {
            orphan.left_on = Some(name.clone());
            change.touch(Key::Orphan(key));
        }
    }
    for key in elsewhere {
        change.cluster.orphans.remove(&key);
        change.touch(Key::Orphan(key));
    }
    change.cluster.nodes.remove(&id);
    change.touch(Key::Node(id));
    change.mark_leases_changed();
    let message = format!("node {name} was removed from the cluster");
    let about = EventSubject::node(id).named("nodes", &name);
    change.emit_warning(EventCode::NodeRemoved, about, message);
    Ok(Outcome::Done)
}

/// Returns all reasons for which a node cannot be removed now. `apply` refuses the removal with the first one.
#[must_use]
pub fn removal_refusals(cluster: &Cluster, id: NodeId, leave_orphans: bool) -> Vec<Refusal> {
    let Some(node) = cluster.nodes.get(&id) else { return vec![Refusal::no_node(id)] };
    let mut refusals = Vec::new();
    let may_vote = |it: &Node| !it.worker && !cluster.is_stale_generation(it);
    let is_last_voter =
        may_vote(node) && !cluster.nodes.values().any(|it| it.id != id && may_vote(it));
    let is_last = is_last_voter || cluster.nodes.len() == 1;
    if is_last {
        refusals.push(Refusal::LastNode { node: node.name.to_string() });
    }
    let grains = cluster.grains.values();
    let users = grains.filter(|grain| grain.owner == Some(id) || uses(grain, id));
    refusals.extend(users.map(|grain| used_by_grain(node, grain)));
    let (_, orphans) = orphans_of(cluster, id);
    if !leave_orphans && !orphans.is_empty() {
        let called = |orphan: &OrphanKey| {
            format!("{} of epoch {}", cluster.grain_name(orphan.grain), orphan.epoch)
        };
        let called: Vec<String> = orphans.iter().map(called).collect();
        let user = format!("{ORPHANS}: {}", called.join(", "));
        refusals.push(Refusal::in_use("node", &node.name, user));
    }
    if !leave_orphans {
        let datasets = cluster.grains.values().filter_map(|grain| grain.child_datasets.get(&id));
        refusals.extend(datasets.map(|datasets| {
            Refusal::in_use("node", &node.name, format!("{UNCOPIED_DATA}: {datasets}"))
        }));
    }
    // The other nodes do not matter if there is none that can vote.
    if !is_last {
        let needed = reasons_to_keep(cluster, id).into_iter();
        refusals.extend(needed.map(|why| Refusal::NodeNeeded { node: node.name.to_string(), why }));
    }
    refusals
}

fn used_by_grain(node: &Node, grain: &Grain) -> Refusal {
    let silent = node.liveness.went_offline();
    if grain.owner == Some(node.id) && silent && grain.trashed_until.is_none() {
        return Refusal::StillOwns { node: node.name.to_string(), grain: grain.name.clone() };
    }
    Refusal::in_use("node", &node.name, grain.display_name())
}

/// Returns the orphans of a node that are not lost with it, and the others. Its machine has reported the former as
/// another node, or another node has them as well.
fn orphans_of(cluster: &Cluster, id: NodeId) -> (Vec<OrphanKey>, Vec<OrphanKey>) {
    let keys = cluster.orphans.keys().copied().filter(|key| key.node == id);
    keys.partition(|key| {
        cluster.orphans.get(key).is_some_and(|it| orphan_is_elsewhere(cluster, it))
    })
}

/// Returns why the other nodes cannot continue without a node.
fn reasons_to_keep(cluster: &Cluster, id: NodeId) -> Vec<String> {
    let is_online = |node: NodeId| cluster.is_online(node);
    if !is_online(id) {
        return Vec::new();
    }
    let others = || cluster.present_nodes().filter(|node| node.id != id && !node.worker);
    let (all, online) = (others().count(), others().filter(|node| is_online(node.id)).count());
    // No majority depends on a worker, because workers never vote.
    let is_worker = cluster.nodes.get(&id).is_some_and(|node| node.worker);
    let mut reasons = Vec::new();
    if online == 0 {
        reasons.push("no other node that may vote is online".to_owned());
    } else if !is_worker && online * 2 <= all {
        reasons.push(format!(
            "the other nodes would have no majority, with {online} of {all} possible voters online"
        ));
    }
    let templates = cluster.templates.values().filter(|template| {
        template.holders.contains(&id)
            && !template.holders.iter().any(|it| *it != id && is_online(*it))
    });
    let only_copy = |of: &str, name| format!("it has the only reachable copy of {of} {name}");
    reasons.extend(templates.map(|template| only_copy("template", &template.name)));
    let last = cluster.grains.values().filter(|grain| {
        let mut places = grain.standbys.iter().copied().chain(grain.owner);
        grain.standbys.contains(&id) && !places.any(|place| place != id && is_online(place))
    });
    reasons.extend(last.map(|grain| only_copy("grain", &grain.name)));
    reasons
}

fn uses(grain: &Grain, id: NodeId) -> bool {
    !grain.standbys.contains(&id) && grain.receives(id)
}
