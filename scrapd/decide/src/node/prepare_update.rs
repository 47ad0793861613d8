//! The part of a node in the update of an application: unpack the images, and report the last snapshot of the old
//! version.

use scrap_schema::command::{Command, UpdateStep};
use scrap_schema::snapshot::Purpose;

use super::context::{GrainContext, last_state};
use crate::facts::host::{ActionLock, HostAction, Pause};
use crate::placement::can_run;
use crate::state::cluster::Stage;
use crate::state::rules::snapshot_before;

pub(super) fn decide(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let GrainContext { me, cluster, grain, .. } = context;
    let Some(app) = grain.spec.app() else { return };
    if let Some(pending) = &grain.app.pending {
        let may_start = context.holds_head() || grain.receives(me) && can_run(cluster, grain, me);
        if may_start && !pending.prepared.contains(&me) {
            actions
                .push(HostAction::PrepareUpdate { grain: grain.id, operation: pending.operation });
        }
        return;
    }
    let is_unknown = grain.app.has_postgres.is_none() && app.other_architectures.allow.is_none();
    let is_mixed = || {
        let own = cluster.nodes.get(&me).map(|node| &node.facts.arch);
        cluster.nodes.values().any(|node| Some(&node.facts.arch) != own)
    };
    if is_unknown && grain.started.is_some() && context.holds_head() && is_mixed() {
        actions.push(HostAction::CheckVolumes { grain: grain.id });
    }
}

/// Returns whether an update that needs its snapshot can pause the grain instead of stopping it.
pub(super) fn may_pause(context: GrainContext<'_>) -> bool {
    let grain = context.grain;
    let Some((app, pending)) = grain.spec.app().zip(grain.app.pending.as_ref()) else {
        return false;
    };
    let has_several_services = app.services.len().max(pending.version.services.len()) > 1;
    // An import is down until its services run, so its container does not restart.
    (has_several_services || app.incoming.is_some())
        && context.is_up()
        && (pending.before.is_none() || context.pause() == Some(Pause::Complete))
}

/// Returns the purpose of the snapshot that an update waits for, when the grain has stopped or is paused.
pub(super) fn awaited_snapshot(context: GrainContext<'_>) -> Option<Purpose> {
    let grain = context.grain;
    let is_due = matches!(grain.stage, Stage::Updating { .. })
        && grain.app.pending.as_ref()?.before.is_none()
        && context.holds_head()
        && (!context.is_alive() || context.pause() == Some(Pause::Complete))
        && !context.host.busy.contains(&ActionLock::Run(grain.id));
    snapshot_before(context.operation().filter(|_| is_due)?)
}

/// Reports the snapshot that an update waits for, if it exists.
pub(super) fn report(context: GrainContext<'_>, purpose: &Purpose) -> Option<Command> {
    let before = last_state(context, purpose)?.clone();
    let step = UpdateStep::Stopped { operation: context.operation()?.id, before };
    Some(Command::AdvanceUpdate { grain: context.grain.id, epoch: context.grain.epoch, step })
}
