//! Writes the requests of users to the audit log, together with the change or the refusal.

use std::sync::Arc;

use scrap_schema::audit::{AuditEntry, AuditKind, Note, digest};
use scrap_schema::command::{ApplyItem, BackupCommand, Command};
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::kind::ObjectSpec;
use scrap_schema::operation::Work;
use scrap_schema::unit::Span;

use super::change::{MAX_EVICTIONS_PER_ENTRY, StateChange};
use crate::apply::proposal_policy::is_on_behalf_of_user;
use crate::state::cluster::{Cluster, Key, Outcome};
use crate::state::refusal::Refusal;

/// How long entries are kept. The newest entry of each kind always stays, because the hash of the next one depends on
/// it.
const KEPT: Span = Span::from_secs(400 * 24 * 3_600);

fn entry_limit(kind: AuditKind) -> usize {
    match kind {
        AuditKind::Done => 20_000,
        AuditKind::Reported | AuditKind::Refused => 5_000,
    }
}

/// Maximum number of reports in one entry of a node, and their maximum length in characters.
const NOTES_MAX: usize = 64;
const TEXT_MAX: usize = 300;

/// An object that a command concerns.
enum AuditedObject<'a> {
    Grain(GrainId),
    Node(NodeId),
    Policy(&'a Name),
    Network(&'a Name),
    Token(&'a Name),
    Secret(&'a Name),
    Target(&'a Name),
    Object(&'a str, &'a Name),
    Cluster,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other commands change no object that could be compared"
)]
fn audited_objects<'a>(cluster: &'a Cluster, command: &'a Command) -> Vec<AuditedObject<'a>> {
    let named = |name| cluster.grain_named(name).map(|grain| AuditedObject::Grain(grain.id));
    let node_named = |name| cluster.node_named(name).map(|node| AuditedObject::Node(node.id));
    match command {
        Command::UpdateGrain { grain, .. }
        | Command::RenameGrain { grain, .. }
        | Command::RemoveSnapshot { grain, .. }
        | Command::TrashGrain { grain, .. }
        | Command::UndeleteGrain { grain }
        | Command::CreateGrain { grain, .. }
        | Command::PurgeGrain { grain, .. }
        | Command::SetMaintenance { grain, .. } => vec![AuditedObject::Grain(*grain)],
        Command::SetCordon { node, .. }
        | Command::UpdateNode { node, .. }
        | Command::RenameNode { node, .. }
        | Command::UndrainNode { node }
        | Command::ConfirmNodeOff { node, .. }
        | Command::RemoveNode { node, .. } => vec![AuditedObject::Node(*node)],
        Command::AddNode { node, .. } => Vec::from_iter(node_named(&node.name)),
        Command::Disarm { .. } | Command::Arm { .. } => vec![AuditedObject::Cluster],
        Command::PutPolicy { name, .. } | Command::DeletePolicy { name, .. } => {
            vec![AuditedObject::Policy(name)]
        }
        Command::PutNetwork { name, .. } | Command::DeleteNetwork { name, .. } => {
            vec![AuditedObject::Network(name)]
        }
        Command::PutObject { name, object: ObjectSpec { kind, .. }, .. }
        | Command::DeleteObject { kind, name, .. } => vec![AuditedObject::Object(kind, name)],
        Command::CreateToken { name, .. }
        | Command::AddDevice { name, .. }
        | Command::RevokeToken { name }
        | Command::SignOut { name } => vec![AuditedObject::Token(name)],
        Command::PutSecret { name, .. } | Command::DeleteSecret { name } => {
            vec![AuditedObject::Secret(name)]
        }
        Command::Backup(command) => match command.as_ref() {
            BackupCommand::PutTarget { name, .. } | BackupCommand::DeleteTarget { name, .. } => {
                vec![AuditedObject::Target(name)]
            }
            _ => Vec::new(),
        },
        Command::StartOperation { work, .. } => match (work, work.grain()) {
            (Work::Drain { node }, _) => vec![AuditedObject::Node(*node)],
            (_, Some(grain)) => vec![AuditedObject::Grain(grain)],
            (_, None) => Vec::new(),
        },
        Command::Apply { items, .. } => {
            let item = |item: &'a ApplyItem| match item {
                ApplyItem::Grain { definition, .. } => named(&definition.name),
                ApplyItem::Policy { name, .. } => Some(AuditedObject::Policy(name)),
                ApplyItem::Network { name, .. } => Some(AuditedObject::Network(name)),
                ApplyItem::Target { name, .. } => Some(AuditedObject::Target(name)),
                ApplyItem::Object { name, object } => {
                    Some(AuditedObject::Object(&object.kind, name))
                }
                ApplyItem::Node { name, .. } => node_named(name),
            };
            items.iter().filter_map(item).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns a hash of the present configuration of all objects that a command concerns.
pub(super) fn wanted(cluster: &Cluster, command: &Command) -> Option<String> {
    let of = |about: AuditedObject<'_>| match about {
        AuditedObject::Grain(id) => {
            let it = cluster.grains.get(&id)?;
            digest(&(&it.name, &it.labels, &it.annotations, &it.spec, it.trashed_until))
        }
        AuditedObject::Node(id) => {
            cluster.nodes.get(&id).and_then(|it| digest(&(&it.labels, &it.spec, it.drain)))
        }
        AuditedObject::Policy(name) => digest(&cluster.policies.get(name)?.policy),
        AuditedObject::Network(name) => digest(&cluster.networks.get(name)?.network),
        AuditedObject::Target(name) => digest(&cluster.targets.get(name)?.spec),
        AuditedObject::Object(kind, name) => digest(&cluster.object(kind, name)?.object),
        AuditedObject::Token(name) => digest(&cluster.tokens.get(name)?.grant),
        // The hash covers the encrypted value, so that a reader of the log cannot use it to guess passwords.
        AuditedObject::Secret(name) => cluster.secrets.get(name).and_then(digest),
        AuditedObject::Cluster => digest(&cluster.disarmed(None).is_some()),
    };
    let mut all: Vec<String> =
        audited_objects(cluster, command).into_iter().filter_map(of).collect();
    match all.len() {
        0 | 1 => all.pop(),
        _ => digest(&all),
    }
}

/// Describes the command for users, with names instead of ids if there are any.
fn describe(cluster: &Cluster, command: &Command) -> String {
    let mut message = command.to_string();
    for about in audited_objects(cluster, command) {
        match about {
            AuditedObject::Grain(id) => {
                let name = cluster.grain_name(id);
                message = match message.contains(&id.to_string()) {
                    true => message.replace(&id.to_string(), &name),
                    false if message.contains(&name) => message,
                    false => format!("{message}: grain {name}"),
                };
            }
            AuditedObject::Node(id) => {
                let name = cluster.node_name(id);
                message = match message.contains(&name) {
                    true => message,
                    false if message.contains(&format!("node {id}")) => {
                        message.replace(&format!("node {id}"), &format!("node {name}"))
                    }
                    false => format!("{message}: node {name}"),
                };
            }
            AuditedObject::Policy(name)
            | AuditedObject::Network(name)
            | AuditedObject::Token(name)
            | AuditedObject::Target(name)
            | AuditedObject::Object(_, name)
            | AuditedObject::Secret(name) => {
                if !message.contains(name.as_str()) {
                    message = format!("{message}, {name}");
                }
            }
            AuditedObject::Cluster => (),
        }
    }
    message
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

impl StateChange<'_> {
    fn append_audit_entry(
        &mut self,
        place: u32,
        note: Note,
        reported: bool,
        [before, after]: [Option<String>; 2],
    ) {
        let Note { at, by, what, refused, times } = note;
        let (index, chain) = (self.index, String::new());
        let reported = reported && refused.is_none();
        let (by, what) = (truncate(&by), truncate(&what));
        let entry = AuditEntry {
            index,
            place,
            at,
            by,
            what,
            before,
            after,
            refused,
            reported,
            times,
            chain,
        };
        let (kind, most) = (entry.kind(), entry_limit(entry.kind()));
        let entries = self.cluster.audit.entry(kind).or_default();
        let last = entries.last_key_value().map(|(_, last)| last.chain.clone());
        let chain = entry.chained_hash(&last.unwrap_or_default());
        entries.insert((index, place), Arc::new(AuditEntry { chain, ..entry }));
        let mut changed_rows = vec![(index, place)];
        let oldest = self.at - KEPT;
        // Only a few entries are removed at once, because a single clock that is years ahead must not remove all of
        // them.
        for _ in 0..MAX_EVICTIONS_PER_ENTRY {
            let Some((at, first)) = entries.first_key_value() else { break };
            if entries.len() <= most && (first.at >= oldest || entries.len() <= 1) {
                break;
            }
            changed_rows.push(*at);
            entries.pop_first();
        }
        changed_rows.into_iter().for_each(|(at, place)| self.touch(Key::Audit(kind, at, place)));
    }

    /// Records the request of a user and its result.
    pub(super) fn audit_request(
        &mut self,
        by: &str,
        command: &Command,
        before: Option<String>,
        outcome: &Result<Outcome, Refusal>,
    ) {
        let after = wanted(self.cluster, command);
        let refused = outcome.as_ref().err().map(ToString::to_string);
        let what = describe(self.cluster, command);
        let note = Note { at: self.at, by: by.to_owned(), what, refused, times: 1 };
        self.append_audit_entry(0, note, is_on_behalf_of_user(command), [before, after]);
    }
}

/// Records what a node reports about its clients. The times cannot be later than the entry, and the name of the node is
/// added, so that a node cannot report for another one.
pub(super) fn note(change: &mut StateChange<'_>, node: NodeId, notes: &[Note]) -> Outcome {
    let door = format!(" on {}", change.cluster.node_name(node));
    for (place, note) in (0..).zip(notes.iter().take(NOTES_MAX)) {
        let by = note.by.strip_suffix(&door).unwrap_or(&note.by);
        let note = Note {
            at: note.at.min(change.at),
            by: format!("{}{door}", by.chars().take(TEXT_MAX / 2).collect::<String>()),
            what: note.what.clone(),
            refused: note.refused.as_deref().map(truncate),
            times: note.times,
        };
        change.append_audit_entry(place, note, true, [None, None]);
    }
    Outcome::Done
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use scrap_schema::audit::first_broken_entry;
    use scrap_schema::command::Proposal;
    use scrap_schema::spec::Policy;
    use scrap_schema::time::Timestamp;

    use super::*;
    use crate::fixture::{TestCluster, WEB};

    const MOST: usize = 5_000;

    fn propose_as_user(world: &mut TestCluster, command: Command) -> AuditEntry {
        let by = Some("root on ada".to_owned());
        world.propose(Proposal { by, ..Proposal::own(world.now.wall, command) });
        all_entries(world).into_iter().max_by_key(|entry| entry.index).unwrap()
    }

    fn all_entries(world: &TestCluster) -> Vec<AuditEntry> {
        let all = world.cluster.audit.values().flat_map(BTreeMap::values);
        all.map(|entry| entry.as_ref().clone()).collect()
    }

    #[test]
    fn audit_log_contains_changes_and_refusals() {
        let mut world = TestCluster::web(&[2]);
        assert!(
            all_entries(&world).is_empty(),
            "the audit log contains commands of the cluster itself"
        );
        let name: Name = "mine".parse().unwrap();
        let policy = |copies| {
            let mut policy = Policy::standard();
            policy.replicate.copies = copies;
            Command::PutPolicy { name: name.clone(), if_index: None, policy }
        };
        let made = propose_as_user(&mut world, policy(1));
        assert_eq!((made.by.as_str(), made.what.as_str()), ("root on ada", "put policy mine"));
        let changed = propose_as_user(&mut world, policy(2));
        assert_eq!((made.before, &changed.before), (None, &made.after));
        assert_ne!(changed.before, changed.after);
        let trashed = propose_as_user(
            &mut world,
            Command::TrashGrain { grain: WEB, if_index: None, keep_until: Timestamp(1 << 40) },
        );
        assert_eq!(trashed.what, "put grain web into the trash");
        let refused = propose_as_user(&mut world, Command::UndeleteGrain { grain: GrainId(99) });
        assert!(refused.refused.is_some_and(|why| why.contains("there is no grain")));
        assert_eq!(
            (all_entries(&world).len(), first_broken_entry(&all_entries(&world))),
            (4, None)
        );
    }

    #[test]
    fn hash_chain_stays_valid_when_old_entries_are_removed() {
        let mut world = TestCluster::nodes(1);
        let note = |number: usize, refused: Option<&str>| {
            let (at, what) = (Timestamp(1 << 50), format!("knocked {number}"));
            let refused = refused.map(ToOwned::to_owned);
            Note { at, by: "client".to_owned(), what, refused, times: 3 }
        };
        let node = NodeId(1);
        world.apply_ok(Command::AppendAuditEntries { node, notes: vec![note(0, None)] });
        let notes: Vec<Note> = (0..MOST + 5).map(|it| note(it, Some("no"))).collect();
        for part in notes.chunks(NOTES_MAX) {
            world.apply_ok(Command::AppendAuditEntries { node, notes: part.to_vec() });
        }
        let left = all_entries(&world);
        assert_eq!((left.len(), first_broken_entry(&left)), (MOST + 1, None));
        assert_eq!([&*left[0].what, &*left[1].what], ["knocked 0", "knocked 5"]);
        assert_eq!((left[0].by.as_str(), left[0].at), ("client on n1", world.now.wall));
        world.now.wall = Timestamp(500 * 24 * 3_600_000);
        world.apply_ok(Command::AppendAuditEntries {
            node,
            notes: vec![note(7, None), note(8, Some("no"))],
        });
        // They are removed gradually, because the clock that is ahead may be wrong.
        assert_eq!(
            (all_entries(&world).len(), first_broken_entry(&all_entries(&world))),
            (MOST, None)
        );
        for part in notes.chunks(NOTES_MAX) {
            world.apply_ok(Command::AppendAuditEntries { node, notes: part.to_vec() });
        }
        assert!(all_entries(&world).iter().all(|entry| entry.at == world.now.wall));
    }
}
