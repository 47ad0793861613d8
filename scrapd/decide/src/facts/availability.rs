//! Calculates the downtime of a grain in a month from its stored outages. `tracker` finds the outages that only the
//! owner can observe, and `contact` the beginning of those that began while the cluster had no leader.
//!
//! **Invariant:** an outage lasts from the last time at which the grain is known to have answered until it is known to
//! answer again.
//!
//! **Never:** influence where or whether a grain runs.

mod contact;
mod tracker;

use scrap_schema::availability::{AvailabilityView, DowntimeView, Month, OutageView};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::state::cluster::{Cluster, Grain, Outage};

pub(crate) use contact::backdate_outages;
pub use contact::{ContactTracker, longest_silence};
pub use tracker::OutageTracker;

/// Returns the outages of a grain in a month, and their sums.
#[must_use]
pub fn availability(
    cluster: &Cluster,
    grain: &Grain,
    month: Month,
    now: Timestamp,
) -> AvailabilityView {
    let (outages, stops) = (Vec::new(), Vec::new());
    let mut view =
        AvailabilityView { grain: grain.name.clone(), month, total: None, outages, stops };
    let bounds = (month.begin(), month.end());
    let history = cluster.outages.get(&grain.id).filter(|_| !grain.is_volume());
    let Some(history) = history.filter(|it| it.since < bounds.1 && bounds.0 <= now) else {
        return view;
    };
    let mut sum = history.sums.get(&month).copied().unwrap_or_default();
    let all = history.until(now);
    let in_progress = all.last().filter(|_| history.open.or(history.reported).is_some());
    for outage in all.iter().filter(|it| it.within(bounds) > Span::ZERO) {
        sum.add(outage, bounds);
        let Outage { begin, end, cause, loss, .. } = *outage;
        let end = (in_progress != Some(outage)).then_some(end);
        let (duration_ms, data_loss_ms) = (outage.within(bounds).ms(), loss.ms());
        let list = if outage.is_stop() { &mut view.stops } else { &mut view.outages };
        list.push(OutageView { begin, end, duration_ms, cause, data_loss_ms });
    }
    let budget_ms = cluster.policy_of(grain).availability.as_ref().map(|it| it.downtime.ms());
    view.total = Some(DowntimeView {
        since: history.since.max(bounds.0),
        used_ms: sum.down.ms(),
        budget_ms,
        remaining_ms: budget_ms.map(|budget| budget.saturating_sub(sum.down.ms())),
        outages: sum.outages,
        stopped_ms: sum.stopped.ms(),
        data_loss_ms: sum.loss.ms(),
    });
    view
}

/// Returns the downtime of a grain in the present month. `None`: it has no records.
#[must_use]
pub fn downtime(cluster: &Cluster, grain: &Grain, now: Timestamp) -> Option<DowntimeView> {
    availability(cluster, grain, Month::of(now), now).total
}

/// Returns the interval in which the outages of a grain are measured. `None`: it has no budget, or should not run.
#[must_use]
pub fn resolution(cluster: &Cluster, grain: &Grain) -> Option<Span> {
    let resolution = cluster.policy_of(grain).availability.as_ref()?.resolution;
    (grain.is_wanted() && !grain.backups.is_test).then_some(resolution)
}

#[cfg(test)]
mod tests;
