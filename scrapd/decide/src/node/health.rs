//! Decides when a grain counts as unhealthy, what its owner restarts then, and what it reports about it.

use scrap_schema::command::{Command, RestartTarget};
use scrap_schema::spec::Workload;

use super::context::GrainContext;
use crate::facts::host::ActionLock;

/// Number of consecutive failed checks after which a grain counts as unhealthy. A single failure may be chance.
const UNHEALTHY_AFTER: u32 = 3;

/// Returns whether a supervisor in the grain checks its services, and restarts each alone.
fn has_supervisor(context: GrainContext<'_>) -> bool {
    match &context.grain.spec.workload {
        Workload::Application { .. } => true,
        Workload::Process { .. } | Workload::System { .. } | Workload::Volume { .. } => false,
    }
}

/// Returns why a grain that runs here is unhealthy, if it is. Failures in the grace period after its start, during its
/// maintenance, and of checks from before the last change of its spec do not count.
fn failure(context: GrainContext<'_>) -> Option<String> {
    let health = context.grain.program().health.as_ref()?;
    let run = context.run.filter(|run| run.alive && run.epoch == context.grain.epoch)?;
    let generation = context.grain.generation;
    // A service that has failed for good counts during the grace period, too.
    let counts = (context.now.boot.since(run.since) >= health.grace || has_supervisor(context))
        && context.grain.maintenance.is_none()
        && run.checked_generation.is_none_or(|checked| checked == generation);
    let fails = run.healthy == Some(false) && run.failing >= UNHEALTHY_AFTER;
    let message =
        || run.health_error.clone().unwrap_or_else(|| "its health checks fail".to_owned());
    (counts && fails).then(message)
}

/// Returns what the owner restarts because the grain is unhealthy: the service that the failed check names, once,
/// and then the whole grain.
pub(super) fn restart_target(context: GrainContext<'_>) -> Option<RestartTarget> {
    failure(context).filter(|_| !has_supervisor(context))?;
    // Other checks can fail until the service has started again.
    if context.host.busy.contains(&ActionLock::Service(context.grain.id)) {
        return None;
    }
    let run = context.run?;
    match &run.failed_service {
        Some(service) if !run.restarted_services.contains_key(service) => {
            Some(RestartTarget::Service(service.clone()))
        }
        // A restart of the grain does not create the service.
        Some(_) if run.is_service_unknown => None,
        Some(_) | None => Some(RestartTarget::Grain),
    }
}

/// Returns why the grain is unhealthy, unless the restart of a service can still help.
pub(super) fn lasting_failure(context: GrainContext<'_>) -> Option<String> {
    let why = failure(context)?;
    if has_supervisor(context) {
        return Some(why);
    }
    let grace = context.grain.program().health.as_ref()?.grace;
    let is_lasting = match restart_target(context) {
        Some(RestartTarget::Grain) => true,
        Some(RestartTarget::Service(_)) => false,
        None => {
            let restarts = context.host.busy.contains(&ActionLock::Service(context.grain.id));
            !restarts && context.run.is_some_and(|run| run.is_service_unknown)
        }
    };
    is_lasting.then(|| format!("the health check fails after the `grace` of {grace}: {why}"))
}

/// Reports that the grain has become unhealthy, with the restart that follows, or healthy again. Only changes are
/// reported.
pub(super) fn report(context: GrainContext<'_>) -> Option<Command> {
    let (grain, epoch, seen) = (context.grain.id, context.grain.epoch, context.seen());
    // The undo of a trial reports its failure.
    let is_undone = context.grain.app.present.on_trial && !context.grain.stage.allows_running();
    let run = context.run.filter(|run| run.epoch == epoch && !is_undone)?;
    let is_reported = context.grain.health_error.is_some();
    let Some(health_error) = failure(context) else {
        let is_healthy = run.healthy == Some(true) || context.grain.program().health.is_none();
        let report = Command::GrainHealth { grain, epoch, health_error: None, restart: None, seen };
        return (is_reported && is_healthy).then_some(report);
    };
    let restart =
        restart_target(context).filter(|target| context.grain.present_restart() != Some(target));
    (!is_reported || restart.is_some()).then_some(Command::GrainHealth {
        grain,
        epoch,
        health_error: Some(health_error),
        restart,
        seen,
    })
}
