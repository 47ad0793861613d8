//! Changes of the liveness of a node: suspicion, fencing countdown, fence, clean shutdown.

use scrap_schema::codes::EventCode;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::Timestamp;

use crate::apply::change::{EventSubject, StateChange};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Liveness, Outcome};
use crate::state::refusal::Refusal;

pub(in crate::apply) fn suspect(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
    last_contact: Timestamp,
) -> Result<Outcome, Refusal> {
    let node = change.node_in_boot(id, boot)?;
    if !node.liveness.is_online() {
        return Err(Refusal::out_of_date("the node is not online"));
    }
    let node = change.node_mut(id)?;
    node.liveness = Liveness::Suspect { ticks: 0, last_contact };
    let message = format!(
        "node {} is unresponsive: its lease is not renewed, the fencing countdown runs",
        node.name
    );
    change.emit_warning(EventCode::NodeUnresponsive, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

pub(in crate::apply) fn advance_countdown(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
    tick: u32,
) -> Result<Outcome, Refusal> {
    let all = change.cluster.timing().ticks;
    let countdown = change.node_in_boot(id, boot)?.liveness.countdown();
    if !countdown.is_some_and(|ticks| tick == ticks.saturating_add(1) && tick <= all) {
        return Err(Refusal::out_of_date("not the next step of a fencing countdown"));
    }
    if let Liveness::Suspect { ticks, .. } = &mut change.node_mut(id)?.liveness {
        *ticks =
            if mutant::is(Mutant::CountsDouble) { all.min(tick.saturating_add(1)) } else { tick };
    }
    Ok(Outcome::Done)
}

pub(in crate::apply) fn fence(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
) -> Result<Outcome, Refusal> {
    let all = change.cluster.timing().ticks;
    if let Liveness::Suspect { ticks, last_contact } = change.node_in_boot(id, boot)?.liveness
        && (ticks >= all || mutant::is(Mutant::NoFence))
    {
        return mark_fenced(change, id, last_contact, "its lease has expired");
    }
    Err(Refusal::out_of_date("the fencing countdown of the node is not over"))
}

/// Records that the node's guard has stopped everything that needs the lease, and that nothing more can start under
/// this registration.
pub(in crate::apply) fn confirm_stopped(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
) -> Result<Outcome, Refusal> {
    let node = match mutant::is(Mutant::AttestsAnyStart) {
        true => change.node(id)?,
        false => change.node_in_boot(id, boot)?,
    };
    let Liveness::Suspect { last_contact, .. } = node.liveness else {
        return Err(Refusal::out_of_date("the node has no running fencing countdown"));
    };
    mark_fenced(change, id, last_contact, "no grain runs there under a lease any more")
}

fn mark_fenced(
    change: &mut StateChange<'_>,
    id: NodeId,
    last_contact: Timestamp,
    why: &str,
) -> Result<Outcome, Refusal> {
    let node = change.node_mut(id)?;
    node.liveness = Liveness::Fenced { last_contact };
    let message = format!("node {} is fenced: {why}", node.name);
    change.emit_critical(EventCode::NodeFenced, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

pub(in crate::apply) fn leave(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
) -> Result<Outcome, Refusal> {
    let node = change.node_in_boot(id, boot)?;
    if !node.liveness.is_online() {
        return Err(Refusal::out_of_date("the node is not online"));
    }
    // The time of this entry is the time at which the grains of the node had stopped.
    let last_contact = change.at;
    let node = change.node_mut(id)?;
    node.liveness = Liveness::ShutDown { last_contact };
    let message = format!("node {} shut down cleanly: its grains are stopped", node.name);
    change.emit_warning(EventCode::NodeShutDown, EventSubject::node(id), message);
    Ok(Outcome::Done)
}
