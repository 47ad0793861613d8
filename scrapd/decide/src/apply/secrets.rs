//! Commands about secrets. The values are encrypted, and this module cannot decrypt them.

use scrap_schema::codes::EventCode;
use scrap_schema::id::Name;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Grain, Key, Outcome, SecretState};
use crate::state::refusal::Refusal;

/// Maximum number of secrets. All of them are in the memory of every node and in every snapshot of the log.
const MOST: usize = 500;

pub(super) fn put(
    change: &mut StateChange<'_>,
    name: &Name,
    sealed: &str,
    key: &str,
) -> Result<Outcome, Refusal> {
    let secrets = &change.cluster.secrets;
    if secrets.len() >= MOST && !secrets.contains_key(name) {
        let why = format!("there are already {MOST} secrets, which is the maximum");
        return Err(Refusal::Invalid { why });
    }
    let by = change.by.unwrap_or("the cluster").to_owned();
    let secret = SecretState { sealed: sealed.to_owned(), key: key.to_owned(), by, set: change.at };
    change.cluster.secrets.insert(name.clone(), secret);
    change.retry_targets(|target| target.spec.secrets().any(|it| it == name))?;
    Ok(record(change, name, "set"))
}

pub(super) fn delete(change: &mut StateChange<'_>, name: &Name) -> Result<Outcome, Refusal> {
    if !change.cluster.secrets.contains_key(name) {
        return Err(Refusal::not_found("secret", name));
    }
    let mut grains = change.cluster.grains.values();
    let grain = grains.find(|grain| {
        super::app_data::secrets_of(grain).any(|it| it == name)
            || grain.source_secrets().any(|it| it == *name)
    });
    let mut targets = change.cluster.targets.iter();
    let target = targets.find(|(_, target)| target.spec.secrets().any(|it| it == name));
    let target = target.map(|(target, _)| format!("target {target}"));
    let uses = |it: &&Name| change.cluster.notifier(it).is_some_and(|it| it.0.secret == *name);
    let notifier = change.cluster.notifier_names().find(uses);
    let notifier = notifier.map(|notifier| format!("notifier {notifier}"));
    if let Some(by) = grain.map(Grain::display_name).or(target).or(notifier) {
        return Err(Refusal::in_use("secret", name, by));
    }
    change.cluster.secrets.remove(name);
    Ok(record(change, name, "removed"))
}

fn record(change: &mut StateChange<'_>, name: &Name, word: &str) -> Outcome {
    change.touch(Key::Secret(name.clone()));
    let message = format!("secret {name} was {word} by {}", change.by.unwrap_or("the cluster"));
    change.emit_info(EventCode::SecretChanged, EventSubject::object("secrets", name), message);
    Outcome::Done
}

/// Refuses a grain or a target that needs missing secrets, because it could never work.
pub(super) fn require_secrets<'a>(
    change: &StateChange<'_>,
    names: impl IntoIterator<Item = &'a Name>,
) -> Result<(), Refusal> {
    let unknown = names.into_iter().find(|name| !change.cluster.secrets.contains_key(*name));
    unknown.map_or(Ok(()), |name| Err(Refusal::not_found("secret", name)))
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;

    use super::*;
    use crate::fixture::{TestCluster, WEB};

    #[test]
    fn secret_is_kept_while_a_grain_uses_it() {
        let mut world = TestCluster::web(&[]);
        let name: Name = "db".parse().unwrap();
        let grain = world.grain_state(WEB).clone();
        let mut spec = grain.spec;
        spec.program_mut().unwrap().secrets.push(name.clone());
        let (labels, annotations, if_index) = (grain.labels, grain.annotations, None);
        let want = Command::UpdateGrain { grain: WEB, if_index, labels, annotations, spec };
        assert!(world.apply_refused(want.clone()).to_string().contains("no secret `db`"));
        let (sealed, key) = ("x".to_owned(), "k".to_owned());
        world.apply_ok(Command::PutSecret { name: name.clone(), sealed, key });
        world.apply_ok(want);
        assert!(
            world.grain_state(WEB).stage != grain.stage,
            "the grain does not restart to get the new secret"
        );
        let remove = Command::DeleteSecret { name: name.clone() };
        assert!(world.apply_refused(remove.clone()).to_string().contains("still used by grain"));
        let grain = world.grain_state(WEB).clone();
        let mut spec = grain.spec;
        spec.program_mut().unwrap().secrets.clear();
        let (labels, annotations) = (grain.labels, grain.annotations);
        world.apply_ok(Command::UpdateGrain { grain: WEB, if_index, labels, annotations, spec });
        world.apply_ok(remove.clone());
        world.apply_refused(remove);
    }
}
