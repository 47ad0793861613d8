//! Maintenance of one grain: meanwhile, failed health checks restart nothing. Failovers are not affected.

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::id::GrainId;
use scrap_schema::time::Timestamp;

use super::change::{EventSubject, StateChange};
use super::grains::not_trashed;
use crate::state::cluster::{Maintenance, Outcome};
use crate::state::refusal::Refusal;

pub(super) fn begin(
    change: &mut StateChange<'_>,
    id: GrainId,
    until: Timestamp,
    by: Option<&str>,
) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    not_trashed(grain)?;
    let since = grain.maintenance.as_ref().map_or(change.at, |present| present.since);
    let by = by.unwrap_or("an operator").to_owned();
    let maintenance = Maintenance { since, until, by };
    if grain.maintenance.as_ref() == Some(&maintenance) {
        return Ok(Outcome::Unchanged);
    }
    let message = format!(
        "grain {} is in maintenance until {until}, requested by {}: failed health checks do not restart it",
        grain.name, maintenance.by
    );
    change.grain_mut(id)?.maintenance = Some(maintenance);
    let about = EventSubject::grain(id).with(Values { until: Some(until), ..Values::default() });
    change.emit_info(EventCode::MaintenanceStarted, about, message);
    Ok(Outcome::Done)
}

pub(super) fn end(
    change: &mut StateChange<'_>,
    id: GrainId,
    by: Option<&str>,
) -> Result<Outcome, Refusal> {
    if change.grain(id)?.maintenance.is_none() {
        return Ok(Outcome::Unchanged);
    }
    let grain = change.grain_mut(id)?;
    grain.maintenance = None;
    let by = by.map_or_else(|| "after the set time".to_owned(), |by| format!("by {by}"));
    let message = format!(
        "the maintenance of grain {} was ended {by}: failed health checks restart it again",
        grain.name
    );
    change.emit_info(EventCode::MaintenanceEnded, EventSubject::grain(id), message);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests;
