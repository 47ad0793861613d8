//! Changes the lease timeouts of a running cluster (`docs/decisions/0029-lease-timeouts-change-in-two-steps.md`).

use scrap_schema::codes::EventCode;
use scrap_schema::timing::Timing;

use super::change::{EventSubject, StateChange};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Outcome, TimingChange};
use crate::state::refusal::Refusal;

pub(super) fn begin(change: &mut StateChange<'_>, to: Timing) -> Result<Outcome, Refusal> {
    to.check().map_err(|reason| Refusal::Invalid { why: reason.to_string() })?;
    if change.cluster.target_timing() == to {
        return Ok(Outcome::Unchanged);
    }
    require_all_online(change)?;
    if change.cluster.timing_change().is_some() {
        return Err(Refusal::Impossible {
            why: "the previous change of the lease timeouts is still in progress".to_owned(),
            hint: "repeat the command in a minute".to_owned(),
        });
    }
    let interim = change.cluster.timing().transition_to(to);
    if interim == to || mutant::is(Mutant::ShortensAtOnce) {
        return complete(change, to);
    }
    store(change, interim, Some(TimingChange { to, began: change.index }))
}

pub(super) fn finish(change: &mut StateChange<'_>, began: u64) -> Result<Outcome, Refusal> {
    let Some(pending) = change.cluster.timing_change().filter(|it| it.began == began) else {
        return Err(Refusal::out_of_date("this change of the lease timeouts is over"));
    };
    require_all_online(change)?;
    complete(change, pending.to)
}

fn complete(change: &mut StateChange<'_>, timing: Timing) -> Result<Outcome, Refusal> {
    let fenced = timing.fenced_after();
    let message =
        format!("the lease timeouts have changed: an unresponsive node is fenced after {fenced}");
    change.emit_info(EventCode::TimingChanged, EventSubject::default(), message);
    store(change, timing, None)
}

fn store(
    change: &mut StateChange<'_>,
    timing: Timing,
    pending: Option<TimingChange>,
) -> Result<Outcome, Refusal> {
    let identity = change.identity_mut()?;
    (identity.timing, identity.timing_change) = (timing, pending);
    Ok(Outcome::Done)
}

fn require_all_online(change: &StateChange<'_>) -> Result<(), Refusal> {
    let Some(name) = change.cluster.offline_member().map(|node| &node.name) else { return Ok(()) };
    Err(Refusal::Impossible {
        why: format!("cannot change the lease timeouts: node {name} is not online"),
        hint: format!("start it, or remove it if it is lost: `scrapctl node rm {name}`"),
    })
}
