//! Commands about power failures: the supply of a node, and grains that are suspended until power is back.

use scrap_schema::codes::EventCode;
use scrap_schema::event::Severity;
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::node::{Battery, PowerSupply};
use scrap_schema::unit::Span;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Node, Outcome};
use crate::state::refusal::Refusal;

/// Longest runtime of a low battery whose UPS reports none.
const LOW_RUNTIME: Span = Span::from_secs(180);

pub(super) fn report(
    change: &mut StateChange<'_>,
    id: NodeId,
    supply: PowerSupply,
    runtime: Option<Span>,
    drain: OperationId,
) -> Result<Outcome, Refusal> {
    let (before, at) = (change.node(id)?.battery, change.at);
    let since = before.map_or(at, |battery| battery.since);
    let (reported, known) = (runtime.map(|left| at + left), before.and_then(|it| it.empty_at));
    let battery = match supply {
        PowerSupply::Mains => None,
        PowerSupply::Battery => {
            let low = before.is_some_and(|battery| battery.low);
            Some(Battery { since, empty_at: reported.or(known), low })
        }
        PowerSupply::LowBattery => {
            let assumed = known.into_iter().chain([at + LOW_RUNTIME]).min();
            Some(Battery { since, empty_at: reported.or(assumed), low: true })
        }
    };
    if battery == before {
        return Ok(Outcome::Unchanged);
    }
    if before.is_none() {
        forget_earlier_failure(change)?;
    }
    let node = change.node_mut(id)?;
    node.battery = battery;
    // The drain of an earlier failure may not have been undone yet.
    if before.is_none() && (node.drain.is_none() || node.drain != node.battery_drain) {
        node.battery_drain = Some(drain);
    }
    let left = runtime.map_or_else(String::new, |left| format!(", with {} left", left.rounded()));
    let message = format!("node {} is on {supply}{left}", node.name);
    let (code, severity) = match supply {
        PowerSupply::Mains => (EventCode::NodeOnMains, Severity::Info),
        PowerSupply::Battery => (EventCode::NodeOnBattery, Severity::Warning),
        PowerSupply::LowBattery => (EventCode::NodeBatteryLow, Severity::Critical),
    };
    change.emit_event(code, severity, EventSubject::node(id), message);
    Ok(Outcome::Done)
}

/// Removes the batteries of nodes that have not returned since an earlier failure. Their empty batteries would stop all
/// grains immediately.
fn forget_earlier_failure(change: &mut StateChange<'_>) -> Result<(), Refusal> {
    let on_battery: Vec<&Node> =
        change.cluster.nodes.values().filter(|node| node.battery.is_some()).collect();
    if on_battery.iter().any(|node| node.liveness.is_online()) {
        return Ok(());
    }
    for id in on_battery.iter().map(|node| node.id).collect::<Vec<_>>() {
        change.node_mut(id)?.battery = None;
    }
    Ok(())
}

pub(super) fn suspend(change: &mut StateChange<'_>, id: GrainId) -> Result<Outcome, Refusal> {
    if !change.grain(id)?.should_run() {
        return Ok(Outcome::Unchanged);
    }
    let at = change.at;
    let grain = change.grain_mut(id)?;
    grain.suspended = Some(at);
    let message = format!("grain {} is suspended until mains power is back", grain.name);
    change.emit_warning(EventCode::GrainSuspended, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

pub(super) fn resume(change: &mut StateChange<'_>, id: GrainId) -> Result<Outcome, Refusal> {
    if change.grain(id)?.suspended.is_none() {
        return Ok(Outcome::Unchanged);
    }
    let grain = change.grain_mut(id)?;
    grain.suspended = None;
    let message = format!("grain {} is no longer suspended", grain.name);
    change.emit_info(EventCode::GrainResumed, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}
