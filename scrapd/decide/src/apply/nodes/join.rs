//! Forms the cluster, and adds machines as nodes.

use scrap_schema::codes::EventCode;
use scrap_schema::command::NewNode;
use scrap_schema::id::{ClusterId, Name, NodeId};
use scrap_schema::node::NodeFacts;
use scrap_schema::spec::{NodeSpec, Policy};
use scrap_schema::timing::Timing;

use crate::apply::change::{EventSubject, StateChange};
use crate::apply::names::name_of_node_taken;
use crate::apply::tokens;
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Identity, Key, Liveness, Node, Outcome, PolicyState};
use crate::state::refusal::Refusal;

pub(in crate::apply) fn form(
    change: &mut StateChange<'_>,
    id: ClusterId,
    name: &Name,
    timing: Timing,
    first: &NewNode,
    first_id: Option<u32>,
) -> Result<Outcome, Refusal> {
    if change.cluster.identity.is_some() {
        return Err(Refusal::out_of_date("the cluster is formed already"));
    }
    timing.check().map_err(|reason| Refusal::Invalid { why: reason.to_string() })?;
    change.cluster.identity = Some(Identity {
        id,
        name: name.clone(),
        timing,
        timing_change: None,
        next_node: 1,
        formed: change.at,
        disarmed: None,
        generation: 0,
        leases: 0,
        recovery_key: None,
        first_id,
        origin: None,
    });
    change.touch(Key::Identity);
    for (name, policy) in Policy::built_in() {
        change.touch(Key::Policy(name.clone()));
        change.cluster.policies.insert(name, PolicyState { policy, modified: change.index });
    }
    // A cluster that was formed without this field gets the policy from `apply::versions`.
    if first_id.is_some() {
        crate::apply::sync::add_lossless_policy(change);
    }
    let message = format!("cluster {name} formed");
    change.emit_info(EventCode::ClusterFormed, EventSubject::default(), message);
    add(change, first)
}

/// Adds a machine as a node, and uses up its invitation.
pub(in crate::apply) fn join(
    change: &mut StateChange<'_>,
    new: &NewNode,
    token: Option<&Name>,
) -> Result<Outcome, Refusal> {
    let Some(token) = token else { return add(change, new) };
    let worker = tokens::check_invitation(change, token, new)?.worker;
    // A machine that has lost the response repeats the request with its idempotency key. So an invitation never returns
    // a node that already exists.
    if let Some(node) = change.cluster.node_named(&new.name)
        && !change.cluster.is_stale_generation(node)
    {
        return Err(name_of_node_taken(node, &new.name));
    }
    let outcome = add(change, new)?;
    if let Outcome::Node { node } = outcome {
        change.node_mut(node)?.worker = worker;
        tokens::used(change, token, node);
    }
    Ok(outcome)
}

fn add(change: &mut StateChange<'_>, new: &NewNode) -> Result<Outcome, Refusal> {
    let behind =
        change.cluster.node_named(&new.name).filter(|it| change.cluster.is_stale_generation(it));
    if let Some(old) = behind.map(|old| old.id) {
        rename_stale_node(change, old)?;
    }
    if let Some(node) = change.cluster.node_named(&new.name) {
        // The same machine repeats a request whose response was lost.
        if node.boot.is_none() && node.addresses == new.addresses && node.role == new.role {
            return Ok(Outcome::Node { node: node.id });
        }
        return Err(name_of_node_taken(node, &new.name));
    }
    let mut free = 1_u64..u64::MAX;
    let reused = mutant::is(Mutant::ReusesIds)
        .then(|| free.find(|id| !change.cluster.nodes.contains_key(&NodeId(*id))))
        .flatten();
    let identity = change.identity_mut()?;
    let (id, generation) = (NodeId(reused.unwrap_or(identity.next_node)), identity.generation);
    identity.next_node = identity.next_node.saturating_add(1);
    let node = Node {
        id,
        name: new.name.clone(),
        joined_as: None,
        role: new.role,
        labels: new.labels.clone(),
        spec: NodeSpec::default(),
        worker: false,
        addresses: new.addresses.clone(),
        // Version 0.1.7 leaves this address out, too. The registration adds it.
        facts: NodeFacts { mac: None, ..new.facts.clone() },
        boot: None,
        seal: None,
        liveness: Liveness::Joining,
        off: None,
        disarmed: None,
        registered: 0,
        since: 0,
        cold_start_since: None,
        drain: None,
        battery: None,
        battery_drain: None,
        lost_leases: None,
        offer: Default::default(),
        offer_changed: None,
        modified: change.index,
        created: change.at,
        generation,
    };
    change.cluster.nodes.insert(id, node);
    change.touch(Key::Node(id));
    let message = format!("node {} joined the cluster", new.name);
    change.emit_info(EventCode::NodeJoined, EventSubject::node(id), message);
    Ok(Outcome::Node { node: id })
}

/// Renames a stale node, because its machine joins again as another node under the old name. The new name contains the
/// number of the stale node.
fn rename_stale_node(change: &mut StateChange<'_>, old: NodeId) -> Result<(), Refusal> {
    let was = change.node(old)?.name.clone();
    // The result is short enough for a name, and no other node has this number.
    let stem: String = was.as_str().chars().take(40).collect();
    let called = format!("{stem}-left-{old}").parse::<Name>();
    let called = called.map_err(|error| Refusal::Invalid { why: error.to_string() })?;
    if change.cluster.node_named(&called).is_some() {
        return Err(Refusal::name_taken("node", &called));
    }
    let node = change.node_mut(old)?;
    node.name = called.clone();
    node.joined_as = None;
    let message = format!("node {was} of an earlier generation was renamed to {called}");
    change.emit_info(EventCode::NodeRenamed, EventSubject::node(old), message);
    Ok(())
}
