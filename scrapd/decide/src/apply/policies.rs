//! Commands about policies.

use scrap_schema::codes::EventCode;
use scrap_schema::id::Name;
use scrap_schema::spec::Policy;

use super::change::{EventSubject, StateChange, unchanged_since};
use crate::state::cluster::{Key, Outcome, PolicyState};
use crate::state::refusal::Refusal;

pub(super) fn put(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
    policy: &Policy,
) -> Result<Outcome, Refusal> {
    let before = change.cluster.policies.get(name);
    if let Some(before) = before {
        unchanged_since("policy", name, before.modified, if_index)?;
        if before.policy == *policy {
            return Ok(Outcome::Unchanged);
        }
    }
    let mut targets = policy.backup.iter().flat_map(|backup| &backup.targets).flatten();
    if let Some(target) = targets.find(|target| !change.cluster.targets.contains_key(*target)) {
        return Err(Refusal::not_found("target", target));
    }
    for grain in change.cluster.grains.values().filter(|grain| grain.spec.policy == *name) {
        super::sync::check_supported(change.cluster, &grain.name, &grain.spec, policy)?;
    }
    let shortens = before.is_some_and(|before| shortens_limit_of_copies(&before.policy, policy));
    let others = before.is_some();
    let word = if before.is_some() { "changed" } else { "created" };
    let state = PolicyState { policy: policy.clone(), modified: change.index };
    change.cluster.policies.insert(name.clone(), state);
    change.touch(Key::Policy(name.clone()));
    if others {
        change.mark_leases_changed();
    }
    if shortens {
        for id in change.grain_ids(|grain| grain.spec.policy == *name) {
            let grain = change.grain_mut(id)?;
            grain.mark_as_behind(&grain.receivers());
        }
    }
    let message = format!("policy {name} was {word}");
    change.emit_info(EventCode::PolicyPut, EventSubject::object("policies", name), message);
    Ok(Outcome::Done)
}

/// Returns whether copies that were in step under the old policy can be behind under the new one. The log names copies
/// that are behind by the policy of that time, so they have to be marked.
pub(super) fn shortens_limit_of_copies(old: &Policy, new: &Policy) -> bool {
    new.replicate.every < old.replicate.every
}

pub(super) fn delete(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let missing = || Refusal::not_found("policy", name);
    let state = change.cluster.policies.get(name).ok_or_else(missing)?;
    unchanged_since("policy", name, state.modified, if_index)?;
    if *name == Policy::standard_name() {
        let user = "every grain that names no other policy".to_owned();
        return Err(Refusal::in_use("policy", name, user));
    }
    let mut grains = change.cluster.grains.values();
    if let Some(grain) = grains.find(|grain| grain.spec.policy == *name) {
        return Err(Refusal::in_use("policy", name, grain.display_name()));
    }
    change.cluster.policies.remove(name);
    change.mark_leases_changed();
    change.touch(Key::Policy(name.clone()));
    let message = format!("policy {name} was removed");
    change.emit_info(EventCode::PolicyRemoved, EventSubject::object("policies", name), message);
    Ok(Outcome::Done)
}
