//! Commands about the power of nodes: one is confirmed off, or all of them were off.

use scrap_schema::codes::EventCode;
use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::Timestamp;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{ConfirmedOff, Liveness, Outcome};
use crate::state::refusal::Refusal;

/// Records that an unresponsive node is confirmed off. The rest of its countdown is not needed any more.
pub(super) fn confirm_off(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
    until: Timestamp,
    by: &ConfirmedBy,
) -> Result<Outcome, Refusal> {
    let node = change.node_in_boot(id, boot)?;
    let alive =
        |is: &str| Err(Refusal::NodeAlive { node: node.name.to_string(), is: is.to_owned() });
    let liveness = match node.liveness {
        Liveness::Online => return alive("online: its lease is renewed"),
        Liveness::Joining => return alive("not registered yet: nothing runs there"),
        Liveness::Suspect { last_contact, .. } | Liveness::Fenced { last_contact } => {
            Liveness::Fenced { last_contact }
        }
        Liveness::ShutDown { last_contact } => Liveness::ShutDown { last_contact },
    };
    // A confirmation by an operator replaces one by a fence agent, because it also excludes the node from the count of
    // unresponsive nodes.
    if node.off.as_ref().is_some_and(|off| off.by.is_person() || !by.is_person()) {
        return Ok(Outcome::Unchanged);
    }
    let (at, by) = (change.at, by.clone());
    let node = change.node_mut(id)?;
    node.liveness = liveness;
    let message = format!("node {} is confirmed off by {by}: no grain runs there", node.name);
    node.off = Some(ConfirmedOff { at, until, by });
    change.emit_critical(EventCode::NodeConfirmedOff, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

/// Removes the confirmation that a node is off. The node stays fenced, because it cannot have renewed its lease.
pub(super) fn withdraw_off(change: &mut StateChange<'_>, id: NodeId) -> Result<Outcome, Refusal> {
    if change.node(id)?.off.is_none() {
        return Ok(Outcome::Unchanged);
    }
    let node = change.node_mut(id)?;
    node.off = None;
    let message = format!(
        "node {} no longer counts as off: it can have started its grains while the only voter was off",
        node.name
    );
    change.emit_info(EventCode::NodeAwaited, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

/// Records that the cluster waits for a node after all nodes were off, because this node has the newest data. Lowers
/// the time of its last renewal to `renewed_until`.
pub(super) fn grant_cold_start_grace(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
    renewed_until: Option<Timestamp>,
) -> Result<Outcome, Refusal> {
    let node = change.node_in_boot(id, boot)?;
    let Liveness::Suspect { last_contact, .. } = node.liveness else {
        return Err(Refusal::out_of_date("the node has no running fencing countdown"));
    };
    let earlier = renewed_until.filter(|until| *until < last_contact);
    let is_new = node.cold_start_since.is_none();
    if !is_new && earlier.is_none() {
        return Ok(Outcome::Unchanged);
    }
    let (at, cluster) = (change.at, &change.cluster);
    let has_sync = cluster.grains.values().any(|it| it.owner == Some(id) && it.sync.copy.is_some());
    let grains = if has_sync { "grains without a synchronous copy" } else { "grains" };
    let node = change.node_mut(id)?;
    if let (Some(earlier), Liveness::Suspect { last_contact, .. }) = (earlier, &mut node.liveness) {
        *last_contact = earlier;
    }
    if !is_new {
        return Ok(Outcome::Done);
    }
    node.cold_start_since = Some(at);
    let message = format!(
        "all nodes were off, and node {} is not back yet: its {grains} wait for it, because it has their newest data",
        node.name
    );
    change.emit_warning(EventCode::NodeAwaited, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests;
