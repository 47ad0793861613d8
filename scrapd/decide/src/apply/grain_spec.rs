//! Changes the labels, the annotations and the spec of a grain.

use scrap_schema::codes::EventCode;
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, OperationId};
use scrap_schema::spec::app::Version;
use scrap_schema::spec::{GrainSpec, Labels, Workload};

use super::allocations::Allocation;
use super::change::{EventSubject, StateChange, unchanged_since};
use super::grains::{known_policy, not_trashed};
use super::policies::shortens_limit_of_copies;
use super::{app_data, hosts, secrets, shared, sync, updates};
use crate::state::cluster::{Grain, Outcome};
use crate::state::refusal::Refusal;
use crate::state::rules::changes_needing_restart;

/// Changes a grain. `operation` is the id for the update that another version of an application needs.
pub(super) fn update(
    change: &mut StateChange<'_>,
    (id, operation): (GrainId, OperationId),
    if_index: Option<u64>,
    labels: &Labels,
    annotations: &Labels,
    spec: &GrainSpec,
) -> Result<Outcome, Refusal> {
    let own = |change: &mut StateChange<'_>| {
        update_one(change, (id, operation), if_index, (labels, annotations, spec))
    };
    let Some(parent) = Some(change.grain(id)?).filter(|it| !it.children.is_empty()).cloned() else {
        return own(change);
    };
    change.atomically(|change| {
        let outcome = own(change)?;
        inherit(change, &parent, operation).map(|()| outcome)
    })
}

/// Gives the children the new policy, placement, pool and labels of their parent, unless they have their own.
fn inherit(
    change: &mut StateChange<'_>,
    old: &Grain,
    operation: OperationId,
) -> Result<(), Refusal> {
    fn follow<T: Clone + PartialEq>(own: &mut T, old: &T, new: &T) {
        if own == old {
            own.clone_from(new);
        }
    }
    let new = change.grain(old.id)?.clone();
    for mut child in change.cluster.children_of(old).cloned().collect::<Vec<_>>() {
        follow(&mut child.spec.policy, &old.spec.policy, &new.spec.policy);
        follow(&mut child.spec.placement, &old.spec.placement, &new.spec.placement);
        if let Workload::Volume { pool, .. } = &mut child.spec.workload {
            follow(pool, &old.spec.pool().cloned(), &new.spec.pool().cloned());
        }
        follow(&mut child.labels, &old.labels, &new.labels);
        let wanted = (&child.labels, &child.annotations, &child.spec);
        update_one(change, (child.id, operation), None, wanted)?;
    }
    Ok(())
}

/// Returns whether an edit removes a rule that an undo could return, or changes the rules after a restore.
fn changes_granted_access(grain: &Grain, spec: &GrainSpec) -> bool {
    let (old, new) = (grain.program(), spec.program());
    match grain.app.granted {
        Some(_) => {
            old.ingress != new.ingress
                || old.secrets != new.secrets
                || Version::of(spec).is_some_and(|it| !it.is_in(&grain.spec))
        }
        None => old.ingress.iter().any(|it| !new.ingress.contains(it)),
    }
}

fn changed_message(grain: &Grain, restarts: bool) -> String {
    let name = &grain.name;
    match (restarts && grain.should_run(), grain.is_free()) {
        (true, true) => format!("grain {name} was changed and restarts to apply the change"),
        (true, false) => {
            format!("grain {name} was changed and restarts when its current operation has ended")
        }
        (false, _) => format!("grain {name} was changed"),
    }
}

/// Like [`update`], without the children of a volume.
fn update_one(
    change: &mut StateChange<'_>,
    (id, operation): (GrainId, OperationId),
    if_index: Option<u64>,
    (labels, annotations, spec): (&Labels, &Labels, &GrainSpec),
) -> Result<Outcome, Refusal> {
    let index = change.index;
    let grain = change.grain(id)?;
    not_trashed(grain)?;
    unchanged_since("grain", &grain.name, grain.modified, if_index)?;
    let wanted = &shared::with_origin(grain, spec)?;
    let (spec, version) = updates::split(change.cluster, grain, wanted)?;
    let spec = &spec;
    let is_same =
        grain.labels == *labels && grain.annotations == *annotations && grain.spec == *spec;
    if is_same && version.is_none() {
        return Ok(Outcome::Unchanged);
    }
    known_policy(change, spec)?;
    secrets::require_secrets(change, &wanted.program().secrets)?;
    hosts::require_free(change.cluster, id, wanted)?;
    if version.is_some() {
        shared::require_beside(change.cluster, grain, wanted)?;
    }
    let allocation = Allocation::of(change.cluster, id, Some(grain), spec)?;
    let (old, new) = (change.cluster.policy_of(grain), change.cluster.policy_of_spec(spec));
    sync::check_supported(change.cluster, &grain.name, spec, &new)?;
    let shortens = shortens_limit_of_copies(&old, &new);
    let restarts = !changes_needing_restart(grain, spec).is_empty();
    // Until the restart, the grain can still write to a volume that has become read-only.
    let awaited = change.cluster.awaited_by(grain).filter(|it| it.id != id);
    let awaited = awaited.filter(|it| {
        change.cluster.with_children(spec.written_volumes()).all(|name| *name != it.name)
    });
    let awaited: Vec<_> = awaited.map(|it| it.name.clone()).collect();
    let regrants = changes_granted_access(grain, spec)
        && change.cluster.all_run(Feature::NarrowRestores.since());
    let grain = change.grain_mut(id)?;
    if regrants {
        grain.app.granted = Version::of(spec);
    }
    allocation.write_to(grain);
    if shortens {
        grain.mark_as_behind(&grain.receivers());
    }
    if grain.spec != *spec {
        grain.generation = grain.generation.saturating_add(1);
    }
    grain.labels = labels.clone();
    grain.annotations = annotations.clone();
    let replaced = std::mem::replace(&mut grain.spec, spec.clone());
    grain.former_volumes.extend(replaced.volume_names().cloned());
    grain.former_volumes.retain(|name| spec.volume_names().all(|it| it != name));
    grain.former_volumes.extend(awaited);
    grain.modified = index;
    grain.needs_restart |= restarts;
    let message = changed_message(grain, restarts);
    change.emit_info(EventCode::GrainChanged, EventSubject::grain(id), message);
    let secret = replaced.app().and_then(|app| app.secret.clone());
    app_data::remove_unused_secrets(change, secret.as_slice());
    let operation = version.is_some().then_some(operation);
    if let Some((operation, version)) = operation.zip(version) {
        updates::start(change, id, operation, version)?;
    }
    Ok(Outcome::Grain { grain: id, operation })
}
