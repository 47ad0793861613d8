//! Advances the update of an application: stops it when the new images are unpacked, and begins the trial when a copy
//! has the snapshot from before it. The owner decides whether the trial fails (`node::undo_update`).
//!
//! **Invariant:** the old version runs until its owner can start the new one.
//!
//! **Never:** wait for a copy without a limit. An update is also possible while all other nodes are off.

use scrap_schema::command::{Command, UpdateStep};
use scrap_schema::id::NodeId;
use scrap_schema::operation::{Operation, Phase, Summary};
use scrap_schema::unit::{Bytes, Span};

use crate::facts::observed::TimerKey;
use crate::leader::plan::{BlockedReason, Next, PlannerInput};
use crate::placement::can_run;
use crate::state::cluster::{Grain, PendingUpdate, Stage};
use crate::state::rules::{is_undoing, undo_snapshot};

/// How long after the request the owner waits for a node with a copy to unpack the images.
const PREPARED_WITHIN: Span = Span::from_secs(300);
/// How long the stopped grain waits for a copy to receive the snapshot.
const COPIED_WITHIN: Span = Span::from_secs(60);

/// Returns what an update does next. `None`: it waits until the grain answers.
pub(crate) fn next(view: PlannerInput<'_>, update: &Operation, grain: &Grain) -> Option<Next> {
    let step = |step| {
        Next::Step(Box::new(Command::AdvanceUpdate { grain: grain.id, epoch: grain.epoch, step }))
    };
    let (operation, why) = (update.id, || "it was cancelled".to_owned());
    let owner = view.cluster.owner_name(grain);
    let undo = undo_snapshot(view.cluster, grain).filter(|_| !is_undoing(update));
    Some(match (&grain.app.pending, undo, update.cancel_requested) {
        (Some(_), _, true) => step(UpdateStep::Abort { operation, why: why() }),
        (None, Some(before), true) => step(UpdateStep::Undo { before, why: why(), seen: None }),
        _ if grain.owner.is_some_and(|it| !view.is_online(it)) => {
            Next::Waits(BlockedReason::OwnerSilent { owner })
        }
        (Some(pending), _, false) => {
            before_trial(view, update, grain, pending).map_or_else(Next::Waits, step)
        }
        (None, ..) if grain.stage != Stage::Stable => Next::Waits(BlockedReason::Working { owner }),
        (None, ..) if grain.should_run() && grain.started.is_none() => return None,
        (None, ..) if is_undoing(update) => {
            let why = grain.app.undone.as_ref().and_then(|it| it.why.as_deref());
            let state = match grain.spec.incoming() {
                Some(_) => {
                    "has not started, and keeps the copied data for the next `apply` or `import`"
                }
                None => "has its previous version and data again",
            };
            let message =
                format!("grain {} {state}: {}", grain.name, why.unwrap_or("it has failed"));
            if update.cancel_requested { Next::Cancelled(message) } else { Next::Failed(message) }
        }
        (None, ..) => Next::Done(result(update, grain)),
    })
}

fn before_trial(
    view: PlannerInput<'_>,
    update: &Operation,
    grain: &Grain,
    pending: &PendingUpdate,
) -> Result<UpdateStep, BlockedReason> {
    let (operation, name) = (update.id, |node| view.cluster.node_name(node));
    let waited = |phase| view.elapsed(TimerKey::Phase(operation, phase));
    let copies: Vec<NodeId> = grain.each_receiver().filter(|node| view.is_online(*node)).collect();
    let owner = view.cluster.owner_name(grain);
    match &pending.before {
        None if grain.stage != Stage::Stable => Err(BlockedReason::Stopping { owner }),
        None if grain.owner.is_none_or(|owner| !pending.prepared.contains(&owner)) => {
            Err(BlockedReason::Unpacking { node: owner })
        }
        None => {
            let is_ready = copies.iter().any(|node| pending.prepared.contains(node));
            let awaited = copies.iter().find(|node| can_run(view.cluster, grain, **node));
            match awaited.filter(|_| !is_ready && waited(Phase::Prepare) < PREPARED_WITHIN) {
                Some(node) => Err(BlockedReason::Unpacking { node: name(*node) }),
                None => Ok(UpdateStep::Stop { operation }),
            }
        }
        Some(before) => {
            let copy = |node: &NodeId| view.observed.copy(grain, *node);
            let is_copied = copies.iter().filter_map(copy).any(|it| it.common == Some(before.guid));
            match copies.first().filter(|_| !is_copied && waited(Phase::Final) < COPIED_WITHIN) {
                Some(node) => {
                    let pending = copy(node).map_or(Bytes(0), |it| it.pending);
                    Err(BlockedReason::SendingFinalIncrement { to: name(*node), pending })
                }
                None => Ok(UpdateStep::Try { operation }),
            }
        }
    }
}

fn result(update: &Operation, grain: &Grain) -> Summary {
    let name = &grain.name;
    if grain.has_just_received_data() && !grain.app.present.on_trial {
        let message = format!("grain {name} runs with its data{}", unchecked(grain));
        return Summary { message, ..Summary::default() };
    }
    let stopped = update.phases.iter().find(|record| record.phase == Phase::Stop);
    let message = match grain.app.present.on_trial {
        true => format!("grain {name} is stopped, and tries the new version at its next start"),
        false if grain.maintenance.is_some() => {
            format!(
                "grain {name} has the new version, which was not checked because of its maintenance"
            )
        }
        false => format!("grain {name} has the new version{}", unchecked(grain)),
    };
    let downtime_ms = grain.started.zip(stopped).map(|(started, it)| started.since(it.began).ms());
    let hint = Some(format!("to go back with the data: scrapctl update {name} --undo"));
    Summary { message, downtime_ms, hint, ..Summary::default() }
}

/// Returns a remark about the services for which the spec has neither a health check nor a TCP port.
pub(crate) fn unchecked(grain: &Grain) -> String {
    let services = grain.spec.app().into_iter().flat_map(|app| &app.services);
    let names: Vec<&str> =
        services.filter(|(_, it)| !it.is_checked()).map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(
        "; not checked beyond their start, unless their image has a health check or declares a port: {}",
        names.join(", ")
    )
}
