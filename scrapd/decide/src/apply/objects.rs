//! Commands about objects of the kinds that the cluster only stores.

use scrap_schema::api::GitReport;
use scrap_schema::codes::EventCode;
use scrap_schema::id::Name;
use scrap_schema::kind::{ObjectSpec, ObjectStatus, words_of};

use super::change::{EventSubject, StateChange, unchanged_since};
use crate::state::cluster::{Key, ObjectKey, ObjectState, Outcome};
use crate::state::refusal::Refusal;

pub(super) fn put(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
    object: &ObjectSpec,
) -> Result<Outcome, Refusal> {
    let before = change.cluster.object(&object.kind, name);
    if let Some(before) = before {
        unchanged_since(words_of(&object.kind).0, name, before.modified, if_index)?;
        if before.object == *object {
            return Ok(Outcome::Unchanged);
        }
    }
    let verb = if before.is_some() { "changed" } else { "created" };
    let key = (object.kind.clone(), name.clone());
    let status = before.and_then(|before| before.status.clone());
    let state = ObjectState { object: object.clone(), modified: change.index, status };
    change.cluster.objects.insert(key.clone(), state);
    if object.kind == GitReport::KIND {
        let summary = change.cluster.git_report().0.summary();
        change.emit_info(EventCode::GitReported, EventSubject::default(), summary);
        change.touch(Key::Object(key));
        return Ok(Outcome::Done);
    }
    Ok(record(change, key, EventCode::ObjectPut, verb))
}

pub(super) fn delete(
    change: &mut StateChange<'_>,
    kind: &str,
    name: &Name,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let (word, key) = (words_of(kind).0, (kind.to_owned(), name.clone()));
    let missing = || Refusal::not_found(word, name);
    let state = change.cluster.objects.get(&key).ok_or_else(missing)?;
    unchanged_since(word, name, state.modified, if_index)?;
    change.cluster.objects.remove(&key);
    Ok(record(change, key, EventCode::ObjectRemoved, "removed"))
}

pub(super) fn set_status(
    change: &mut StateChange<'_>,
    kind: &str,
    name: &Name,
    after: u64,
    status: &ObjectStatus,
) -> Result<Outcome, Refusal> {
    let key = (kind.to_owned(), name.clone());
    let state = change.cluster.objects.get_mut(&key);
    let state = state.ok_or_else(|| Refusal::not_found(words_of(kind).0, name))?;
    if state.status.as_ref().is_some_and(|(index, _)| *index > after) {
        return Err(Refusal::out_of_date("the status has changed"));
    }
    state.status = Some((change.index, status.clone()));
    change.touch(Key::Object(key));
    Ok(Outcome::Done)
}

fn record(change: &mut StateChange<'_>, key: ObjectKey, code: EventCode, verb: &str) -> Outcome {
    let ((word, plural), name) = (words_of(&key.0), &key.1);
    change.emit_info(code, EventSubject::object(plural, name), format!("{word} {name} was {verb}"));
    change.touch(Key::Object(key));
    Outcome::Done
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::{ApplyItem, Command};
    use scrap_schema::time::Timestamp;

    use super::*;
    use crate::fixture::TestCluster;

    fn name() -> Name {
        "first".parse().unwrap()
    }

    fn note(text: &str) -> ObjectSpec {
        ObjectSpec { kind: "Note".to_owned(), spec: serde_json::json!({"text": text}) }
    }

    fn put(text: &str, if_index: Option<u64>) -> Command {
        Command::PutObject { name: name(), if_index, object: note(text) }
    }

    fn delete(kind: &str, if_index: Option<u64>) -> Command {
        Command::DeleteObject { kind: kind.to_owned(), name: name(), if_index }
    }

    #[test]
    fn object_changes_only_in_the_version_that_was_read() {
        let mut world = TestCluster::web(&[]);
        world.apply_ok(put("a", None));
        let read = world.cluster.object("Note", &name()).unwrap().modified;
        assert_eq!(world.try_apply(put("a", Some(read))), Ok(Outcome::Unchanged));
        let items = vec![ApplyItem::Object { name: name(), object: note("b") }];
        let set = |unchanged_after| Command::Apply {
            items: items.clone(),
            prune: None,
            keep_until: Timestamp(0),
            unchanged_after,
        };
        world.apply_ok(set(Some(read)));
        for late in [put("c", Some(read)), delete("Note", Some(read)), set(Some(read))] {
            assert!(matches!(world.try_apply(late), Err(Refusal::Changed { .. })));
        }
        assert!(matches!(world.try_apply(delete("Other", None)), Err(Refusal::NotFound { .. })));
        assert_eq!(world.cluster.object("Note", &name()).unwrap().object, note("b"));
        world.apply_ok(delete("Note", None));
        assert!(world.cluster.objects.is_empty());
    }

    #[test]
    fn status_survives_a_new_spec_and_is_replaced_only_in_the_version_that_was_read() {
        let mut world = TestCluster::web(&[]);
        world.apply_ok(put("a", None));
        let set = |after, value: u8| Command::SetObjectStatus {
            kind: "Note".to_owned(),
            name: name(),
            after,
            status: ObjectStatus::new(&value),
        };
        let read = world.cluster.index;
        world.apply_ok(set(read, 1));
        world.apply_refused(set(read, 2));
        world.apply_ok(put("b", None));
        let (_, status) = world.cluster.object("Note", &name()).unwrap().status.clone().unwrap();
        assert_eq!(status.of(), Some(1));
    }
}
