//! Rules about applications: when their ports are closed, when a trial can be undone, and on which architectures they
//! may run.

use scrap_schema::id::Name;
use scrap_schema::operation::{Operation, Phase, Work};
use scrap_schema::snapshot::{Guid, Purpose};
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::ServiceCommand;

use crate::state::cluster::{Cluster, Grain, Stage};

/// Begins the names of the snapshots that updates take.
pub(crate) const BEFORE_UPDATE: &str = "before-update-";

/// Returns the purpose of the snapshot from which an update starts.
pub(crate) fn snapshot_before(update: &Operation) -> Option<Purpose> {
    let name: Name = format!("{BEFORE_UPDATE}{}", update.created_index).parse().ok()?;
    Some(Purpose::User(name))
}

/// Returns whether an operation is an update that goes back.
pub(crate) fn is_undoing(operation: &Operation) -> bool {
    matches!(operation.work, Work::Update { .. })
        && operation.phases.iter().any(|record| record.phase == Phase::Undo)
}

/// Returns the snapshot to which the trial of a grain can go back now. Work that does not wait for the start ends first.
pub(crate) fn undo_snapshot(cluster: &Cluster, grain: &Grain) -> Option<Guid> {
    let waits_for_start = |operation: &Operation| {
        operation.work.only_starts_or_stops()
            || matches!(operation.work, Work::Update { .. } | Work::Restore { .. })
            || matches!(operation.work, Work::Failover { .. })
                && super::has_changed_owner(operation)
    };
    let is_free = grain.stage == Stage::Stable
        && grain.app.pending.is_none()
        && grain.app.interrupted_restore.is_none()
        && cluster.operation_of(grain).is_none_or(waits_for_start);
    grain.before_update().filter(|_| is_free && grain.app.present.on_trial).map(|it| it.guid)
}

/// Returns the command that has to succeed before an application counts as started.
#[must_use]
pub fn conversion(grain: &Grain) -> Option<&ServiceCommand> {
    grain.spec.app()?.other_architectures.after.as_ref().filter(|_| grain.app.has_foreign_data)
}

/// Returns whether no client may reach a grain, although its `ingress` permits it.
pub(crate) fn has_closed_ports(grain: &Grain) -> bool {
    grain.app.present.on_trial || conversion(grain).is_some() || grain.spec.incoming().is_some()
}

/// Returns why an application may not run on an architecture, as the end of a sentence. `None`: it may.
pub(crate) fn architecture_obstacle(
    grain: Option<&Grain>,
    spec: &GrainSpec,
    other: &str,
) -> Option<String> {
    let app = spec.app()?;
    let state = grain.map(|grain| &grain.app);
    let own = state.and_then(|it| it.architecture.as_deref()).or(spec.architecture())?;
    if own == other {
        return None;
    }
    let mut services = app.services.iter();
    if let Some((name, _)) = services.find(|(_, it)| !it.architectures.iter().any(|it| it == other))
    {
        return Some(format!("the image of service {name} does not exist for it"));
    }
    let has_64_bits = |name: &str| name.contains("64") || name == "s390x";
    let risk = match (app.other_architectures.allow, state.and_then(|it| it.has_postgres)) {
        (Some(true), _) => return None,
        (Some(false), _) => return Some(format!("the application is restricted to {own}")),
        (None, _) if has_64_bits(own) != has_64_bits(other) => "has another word size",
        (None, Some(false)) => return None,
        (None, Some(true)) => "has written data of PostgreSQL",
        (None, None) => "has not checked the volumes yet",
    };
    Some(format!("{own} {risk}; `app.otherArchitectures` can permit the change"))
}
