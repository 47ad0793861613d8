//! Commands about nodes: join, register, fencing countdown, drain, removal.

use scrap_schema::codes::EventCode;
use scrap_schema::command::Crash;
use scrap_schema::event::Severity;
use scrap_schema::id::{BootId, Name, NodeId};
use scrap_schema::node::{Addresses, NodeFacts};
use scrap_schema::spec::{Labels, NodeSpec};
use scrap_schema::unit::Span;

pub(super) use self::join::{form, join};
pub(super) use self::liveness::{advance_countdown, confirm_stopped, fence, leave, suspect};
pub use self::remove::removal_refusals;
pub(super) use self::remove::remove;
use super::change::{EventSubject, StateChange, unchanged_since};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Liveness, Outcome};
use crate::state::refusal::Refusal;

mod flapping;
mod join;
mod liveness;
mod remove;

/// The registration of a daemon.
pub(super) struct DaemonRegistration<'a> {
    pub(super) boot: BootId,
    pub(super) seal: Option<&'a String>,
    pub(super) again: bool,
    pub(super) seen: Option<u64>,
}

pub(super) fn register(
    change: &mut StateChange<'_>,
    id: NodeId,
    start: &DaemonRegistration<'_>,
    addresses: &Addresses,
    facts: &NodeFacts,
) -> Result<Outcome, Refusal> {
    let index = change.index;
    if change.cluster.is_stale_generation(change.node(id)?) {
        return Err(Refusal::node_unfit(
            change.cluster.node_name(id),
            "was excluded when the cluster was recovered",
        ));
    }
    let node = change.node(id)?;
    if node.boot == Some(start.boot) && node.liveness.is_online() {
        return complete_facts(change, id, facts);
    }
    // A registration that is late or arrives twice would restore a start of the daemon that is over, together with the
    // seal that proves its end.
    if start.seen.is_some_and(|seen| seen < node.since) && !mutant::is(Mutant::OldStarts) {
        return Err(Refusal::out_of_date("the node has registered again since then"));
    }
    let is_new = node.boot.is_none();
    let node = change.node_mut(id)?;
    let before = std::mem::replace(&mut node.liveness, Liveness::Online);
    node.boot = Some(start.boot);
    node.off = None;
    if !start.again {
        node.registered = index;
        // After a boot, a UPS reports only that power has failed, but not that it is there.
        node.battery = None;
    }
    node.since = index;
    node.cold_start_since = None;
    node.seal = start.seal.cloned();
    node.addresses = addresses.clone();
    node.facts = facts.clone();
    let name = node.name.clone();
    // A new member can change whether grains need a lease: they do when there should be three voters.
    if is_new {
        change.mark_leases_changed();
    }
    let message = registration_text(change.cluster, &name, &before, start.again);
    change.emit_info(EventCode::NodeOnline, EventSubject::node(id), message);
    if let Some(last_contact) = before.last_contact()
        && start.again
    {
        flapping::record_return(change, id, last_contact)?;
    }
    Ok(Outcome::Done)
}

/// Describes the return of a node. Only the node can determine why its daemon has started, and reports that as an alert.
fn registration_text(cluster: &Cluster, name: &Name, before: &Liveness, again: bool) -> String {
    let message = match before {
        Liveness::Joining => format!("node {name} is online"),
        Liveness::Online | Liveness::ShutDown { .. } => format!("node {name} is back"),
        Liveness::Suspect { ticks, .. } => {
            let gone = cluster.timing().tick.ms().saturating_mul(u64::from(*ticks));
            format!(
                "node {name} is back, {} into its fencing countdown",
                Span::from_ms(gone).rounded()
            )
        }
        Liveness::Fenced { .. } => format!("node {name} is back after it was fenced"),
    };
    match again {
        true => format!("{message}: it had lost its lease while its daemon kept running"),
        false => message,
    }
}

/// Records the facts that the state lacks about a registered node. Version 0.1.7 reports them again after an upgrade.
fn complete_facts(
    change: &mut StateChange<'_>,
    id: NodeId,
    facts: &NodeFacts,
) -> Result<Outcome, Refusal> {
    if change.node(id)?.facts == *facts {
        return Ok(Outcome::Unchanged);
    }
    change.node_mut(id)?.facts = facts.clone();
    Ok(Outcome::Done)
}

pub(super) fn report_host_alert(
    change: &mut StateChange<'_>,
    id: NodeId,
    boot: BootId,
    what: &str,
    harmless: bool,
    crash: Option<&Crash>,
) -> Result<Outcome, Refusal> {
    let message = format!("node {}: {what}", change.node_in_boot(id, boot)?.name);
    let mut about = EventSubject::node(id);
    let is_owner = |it: &&Crash| change.grain(it.grain).is_ok_and(|it| it.owner == Some(id));
    let crash = crash.filter(is_owner);
    let code = match crash {
        Some(Crash { grain, exit, out_of_memory }) => {
            (about.grain, about.values.exit) = (Some(*grain), exit.clone());
            if *out_of_memory { EventCode::GrainOutOfMemory } else { EventCode::GrainCrashed }
        }
        None if harmless => EventCode::HostNotice,
        None => EventCode::HostProblem,
    };
    let severity = if harmless { Severity::Info } else { Severity::Warning };
    change.emit_event(code, severity, about, message);
    Ok(Outcome::Done)
}

pub(super) fn cordon(
    change: &mut StateChange<'_>,
    id: NodeId,
    cordoned: bool,
) -> Result<Outcome, Refusal> {
    let index = change.index;
    let node = change.node(id)?;
    if node.spec.cordoned == cordoned {
        return Ok(Outcome::Unchanged);
    }
    let node = change.node_mut(id)?;
    node.spec.cordoned = cordoned;
    node.modified = index;
    let (code, state) = match cordoned {
        true => (EventCode::NodeCordoned, "cordoned: it takes no new grains or copies"),
        false => (EventCode::NodeUncordoned, "no longer cordoned"),
    };
    let message = format!("node {} is {state}", node.name);
    change.emit_info(code, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

pub(super) fn update(
    change: &mut StateChange<'_>,
    id: NodeId,
    if_index: Option<u64>,
    labels: &Labels,
    spec: &NodeSpec,
) -> Result<Outcome, Refusal> {
    let index = change.index;
    let node = change.node(id)?;
    unchanged_since("node", &node.name, node.modified, if_index)?;
    if node.labels == *labels && node.spec == *spec {
        return Ok(Outcome::Unchanged);
    }
    let node = change.node_mut(id)?;
    node.labels = labels.clone();
    node.spec = spec.clone();
    node.modified = index;
    let message = format!("node {} was changed", node.name);
    change.emit_info(EventCode::NodeChanged, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

pub(super) fn undrain(change: &mut StateChange<'_>, id: NodeId) -> Result<Outcome, Refusal> {
    let node = change.node(id)?;
    let Some(operation) = node.drain else {
        return Ok(Outcome::Unchanged);
    };
    if let Some(operation) = change.cluster.running_operation(operation) {
        return Err(Refusal::busy("node", &node.name, operation.id));
    }
    let node = change.node_mut(id)?;
    node.drain = None;
    let message = format!("node {} was undrained", node.name);
    change.emit_info(EventCode::NodeUndrained, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;

    use super::*;
    use crate::fixture::{TestCluster, registration};

    #[test]
    fn registration_names_a_lost_lease() {
        let lost = "it had lost its lease while its daemon kept running";
        for (is_fenced, is_same_daemon, expected) in [
            (false, false, "node n2 is back".to_owned()),
            (false, true, format!("node n2 is back: {lost}")),
            (true, true, format!("node n2 is back after it was fenced: {lost}")),
        ] {
            let mut world = TestCluster::nodes(3);
            if is_fenced {
                world.fence(2);
            }
            let node = world.cluster.nodes[&NodeId(2)].clone();
            let mut command = registration(node.id, BootId(2), node.addresses, node.facts);
            if let Command::RegisterNode { again, .. } = &mut command {
                *again = is_same_daemon;
            }
            world.apply_ok(command);
            assert_eq!(world.cluster.events.values().last().unwrap().message, expected);
        }
    }
}
