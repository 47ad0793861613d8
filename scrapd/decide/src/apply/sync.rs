//! Changes the synchronous copy of a grain, and refuses synchronous replication where it cannot work.

use scrap_schema::api::SyncStatus;
use scrap_schema::codes::EventCode;
use scrap_schema::command::SyncStep;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId};
use scrap_schema::node::RuntimeKind;
use scrap_schema::spec::{GrainSpec, Policy, Workload};

use super::change::{EventSubject, StateChange};
use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Key, Outcome, PolicyState, SyncInterruption, SyncState};
use crate::state::refusal::Refusal;

pub(super) fn advance(
    change: &mut StateChange<'_>,
    id: GrainId,
    (epoch, after): (Epoch, u64),
    step: &SyncStep,
) -> Result<Outcome, Refusal> {
    let grain = change.grain_in_epoch(id, epoch)?;
    let is_online = grain.owner.is_some_and(|owner| change.cluster.is_online(owner));
    if grain.sync.changed != after || !is_online {
        return Err(Refusal::out_of_date("the synchronous copy or its owner has changed"));
    }
    let mut sync = SyncState { changed: change.index, ..grain.sync.clone() };
    match step {
        SyncStep::Choose { node }
            if node
                .is_none_or(|node| grain.standbys.contains(&node) && sync.copy != Some(node)) =>
        {
            sync.next = *node;
        }
        SyncStep::Confirm { node } if sync.next == Some(*node) => {
            sync = SyncState { copy: Some(*node), changed: change.index, ..SyncState::default() };
        }
        SyncStep::Confirm { node } if sync.copy == Some(*node) => sync.interruption = None,
        SyncStep::Choose { .. } | SyncStep::Confirm { .. } => {
            return Err(Refusal::out_of_date("the node cannot become the synchronous copy"));
        }
        SyncStep::Interrupt { why, keeps_copy } => {
            let since = sync.interruption.map_or(change.at, |earlier| earlier.since);
            sync.interruption = Some(SyncInterruption { since, why: why.clone() });
            sync.copy = sync.copy.filter(|_| *keeps_copy);
            sync.is_leaving &= *keeps_copy;
            sync.next = None;
        }
        SyncStep::Replace => sync.is_leaving = sync.copy.is_some(),
        SyncStep::End => sync = SyncState { changed: change.index, ..SyncState::default() },
    }
    let before = (change.cluster.sync_status(grain), grain.sync.copy);
    change.grain_mut(id)?.sync = sync;
    emit_event(change, id, before)?;
    Ok(Outcome::Done)
}

fn emit_event(
    change: &mut StateChange<'_>,
    id: GrainId,
    before: (Option<SyncStatus>, Option<NodeId>),
) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let status =
        change.cluster.sync_status(grain).filter(|it| (Some(*it), grain.sync.copy) != before);
    let (message, about) = (change.cluster.describe_sync(grain), EventSubject::grain(id));
    match status {
        Some(SyncStatus::Active) => change.emit_info(EventCode::SyncActive, about, message),
        Some(SyncStatus::Suspended) => {
            change.emit_warning(EventCode::SyncSuspended, about, message)
        }
        Some(SyncStatus::Silent) => change.emit_critical(EventCode::SyncSilent, about, message),
        Some(SyncStatus::Starting) | None => (),
    }
    Ok(())
}

/// Begins the synchronous replication of a new epoch. After a move, the former owner has the state from which the epoch
/// starts, so it is the synchronous copy at once.
pub(super) fn begin_epoch(
    change: &mut StateChange<'_>,
    id: GrainId,
    moved_from: Option<NodeId>,
) -> Result<(), Refusal> {
    if mutant::is(Mutant::KeepsSyncCopy) {
        return Ok(());
    }
    let grain = change.grain(id)?;
    let is_sync = change.cluster.policy_of(grain).replicate.is_sync();
    let copy = moved_from.filter(|from| is_sync && grain.standbys.contains(from));
    change.grain_mut(id)?.sync = SyncState { copy, ..SyncState::default() };
    Ok(())
}

/// Refuses a spec or a policy with which answers would have to wait whose packets no node can hold.
pub(super) fn check_supported(
    cluster: &Cluster,
    name: &Name,
    spec: &GrainSpec,
    policy: &Policy,
) -> Result<(), Refusal> {
    let mut written = cluster.volumes_named(spec.written_volumes());
    if let Some(volume) = written.find(|it| cluster.policy_of(it).replicate.is_sync()) {
        check_writer(cluster, name, spec, &volume.name)?;
    }
    if !policy.replicate.is_sync() {
        return Ok(());
    }
    if spec.is_volume() {
        let mut writers = cluster.grains.values().filter(|it| cluster.writes_to(it, name));
        return writers.try_for_each(|it| check_writer(cluster, &it.name, &it.spec, name));
    }
    let Some(reason) = why_unsupported(cluster, spec) else { return Ok(()) };
    Err(Refusal::Impossible {
        why: format!(
            "grain `{name}` cannot have policy `{}` with `replicate.mode: sync`: its node would have to hold its packets, and {reason}",
            spec.policy
        ),
        hint: "give the grain a policy without `mode: sync`, such as `standard`, or run the service in a Linux container".to_owned(),
    })
}

fn check_writer(
    cluster: &Cluster,
    name: &Name,
    spec: &GrainSpec,
    volume: &Name,
) -> Result<(), Refusal> {
    let Some(reason) = why_unsupported(cluster, spec) else { return Ok(()) };
    Err(Refusal::Impossible {
        why: format!(
            "grain `{name}` cannot write to volume `{volume}` with `replicate.mode: sync`: its node would have to hold its packets, and {reason}"
        ),
        hint: "give the volume a policy without `mode: sync`, such as `standard`, or run the service in a Linux container".to_owned(),
    })
}

/// Returns why no node can hold the packets of a grain.
fn why_unsupported(cluster: &Cluster, spec: &GrainSpec) -> Option<&'static str> {
    let is_for_jails = |template: &Name| {
        let template = cluster.template_named(template);
        template.is_some_and(|it| Some(it.os.as_str()) == RuntimeKind::Jail.runs_systems_of())
    };
    match &spec.workload {
        Workload::Process { .. } => {
            Some("a program of the template `process` shares the network of its node")
        }
        Workload::System { template, .. } if is_for_jails(template) => {
            Some("FreeBSD cannot do this for a jail")
        }
        Workload::System { .. } | Workload::Application { .. } | Workload::Volume { .. } => None,
    }
}

/// Adds the built-in policy `lossless`, unless a user has taken its name.
pub(super) fn add_lossless_policy(change: &mut StateChange<'_>) {
    let (name, policy) = Policy::lossless();
    if !change.cluster.policies.contains_key(&name) {
        change.touch(Key::Policy(name.clone()));
        change.cluster.policies.insert(name, PolicyState { policy, modified: change.index });
    }
}
