//! Commands for maintenance of network or machines: meanwhile no grain fails over automatically, and none is stopped by
//! its lease.

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Disarmed, Outcome};
use crate::state::refusal::Refusal;

/// Returns the setting of a node or of the whole cluster for a change, with its name for messages.
fn setting_for_change<'a>(
    change: &'a mut StateChange<'_>,
    node: Option<NodeId>,
) -> Result<(&'a mut Option<Disarmed>, String), Refusal> {
    match node {
        Some(id) => {
            let node = change.node_mut(id)?;
            let name = format!("node {}", node.name);
            Ok((&mut node.disarmed, name))
        }
        None => Ok((&mut change.identity_mut()?.disarmed, "the cluster".to_owned())),
    }
}

/// Returns the present setting, without marking anything as changed.
fn present_setting(
    change: &StateChange<'_>,
    node: Option<NodeId>,
) -> Result<Option<Disarmed>, Refusal> {
    match node {
        Some(id) => Ok(change.node(id)?.disarmed.clone()),
        None => {
            Ok(change.cluster.identity.as_ref().ok_or_else(Refusal::no_cluster)?.disarmed.clone())
        }
    }
}

pub(super) fn disarm(
    change: &mut StateChange<'_>,
    node: Option<NodeId>,
    until: Option<Timestamp>,
    by: &str,
) -> Result<Outcome, Refusal> {
    let before = present_setting(change, node)?;
    let since = before.as_ref().map_or(change.at, |before| before.since);
    let disarmed = Disarmed { since, until, by: by.to_owned() };
    if before.as_ref() == Some(&disarmed) {
        return Ok(Outcome::Unchanged);
    }
    change.mark_leases_changed();
    let (place, name) = setting_for_change(change, node)?;
    *place = Some(disarmed);
    let end = until
        .map_or_else(|| "until it is armed again".to_owned(), |until| format!("until {until}"));
    let message =
        format!("{name} was disarmed by {by}: its grains do not fail over automatically {end}");
    let code = if node.is_some() { EventCode::NodeDisarmed } else { EventCode::ClusterDisarmed };
    let about = event_subject(node).with(Values { until, ..Values::default() });
    change.emit_warning(code, about, message);
    Ok(Outcome::Done)
}

pub(super) fn arm(
    change: &mut StateChange<'_>,
    node: Option<NodeId>,
    by: Option<&str>,
) -> Result<Outcome, Refusal> {
    if present_setting(change, node)?.is_none() {
        return Ok(Outcome::Unchanged);
    }
    change.mark_leases_changed();
    let (place, name) = setting_for_change(change, node)?;
    *place = None;
    let by = by.map_or_else(|| "after the set time".to_owned(), |by| format!("by {by}"));
    let message = format!(
        "{name} was armed again {by}: its grains fail over automatically once they run under the lease"
    );
    let code = if node.is_some() { EventCode::NodeArmed } else { EventCode::ClusterArmed };
    change.emit_info(code, event_subject(node), message);
    Ok(Outcome::Done)
}

fn event_subject(node: Option<NodeId>) -> EventSubject {
    EventSubject { node, ..EventSubject::default() }
}

#[cfg(test)]
mod tests;
