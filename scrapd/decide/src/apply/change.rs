//! The changes of one entry, which all commands make through [`StateChange`].

use std::collections::BTreeSet;
use std::sync::Arc;

use scrap_schema::codes::{EventCode, Values};
use scrap_schema::command::IdempotencyKey;
use scrap_schema::event::{Event, Severity, Topic};
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::operation::Operation;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, Grain, IdempotentResponse, Identity, Key, Node, Outcome};
use crate::state::refusal::Refusal;

/// How long the response to an idempotency key is stored.
const ANSWERS_KEPT: Span = Span::from_secs(24 * 3600);
/// Maximum number of stored responses. The oldest one is removed first.
const ANSWERS_MAX: usize = 10_000;
/// Maximum number of stored events.
pub const EVENTS_MAX: usize = 4_096;
/// Maximum length of an event message in characters, because every node stores the messages.
const MESSAGE_MAX: usize = 1_000;
/// Maximum number of old rows of each kind that one entry removes.
pub(super) const MAX_EVICTIONS_PER_ENTRY: usize = 2;

/// The changes of one entry, with the changed rows and the events.
pub(crate) struct StateChange<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) index: u64,
    pub(crate) at: Timestamp,
    /// The user who requested the change; `None`: the cluster itself.
    pub(crate) by: Option<&'a str>,
    pub(super) changed_rows: BTreeSet<Key>,
    pub(super) events: Vec<Event>,
}

impl StateChange<'_> {
    /// Undoes all steps of some work if one is refused. Copies the whole state for this.
    pub(super) fn atomically(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<Outcome, Refusal>,
    ) -> Result<Outcome, Refusal> {
        let (cluster, changed_rows, events) =
            (self.cluster.clone(), self.changed_rows.clone(), self.events.len());
        let result = work(self);
        if result.is_err() {
            (*self.cluster, self.changed_rows) = (cluster, changed_rows);
            self.events.truncate(events);
        }
        result
    }

    pub(crate) fn touch(&mut self, key: Key) {
        self.changed_rows.insert(key);
    }

    /// Returns a grain for a change, and marks its row as changed.
    pub(crate) fn grain_mut(&mut self, id: GrainId) -> Result<&mut Grain, Refusal> {
        let grain = self.cluster.grains.get_mut(&id).ok_or_else(|| Refusal::no_grain(id))?;
        self.changed_rows.insert(Key::Grain(id));
        grain.changed_at = self.index;
        Ok(grain)
    }

    /// Refuses a report about a grain if its node had not applied the last change of the grain when it read the state.
    /// Such a report may answer an earlier order, or may have arrived twice.
    pub(crate) fn up_to_date(&self, grain: &Grain, seen: Option<u64>) -> Result<(), Refusal> {
        if seen.is_none_or(|seen| seen >= grain.changed_at) || mutant::is(Mutant::LateReports) {
            return Ok(());
        }
        Err(Refusal::out_of_date("the grain was changed after the node had read the state"))
    }

    /// Records that other grains may need a lease from this entry on.
    pub(crate) fn mark_leases_changed(&mut self) {
        if let Some(identity) = self.cluster.identity.as_mut() {
            identity.leases = self.index;
            self.changed_rows.insert(Key::Identity);
        }
    }

    /// Returns the identity of the cluster for a change, and marks its row as changed.
    pub(crate) fn identity_mut(&mut self) -> Result<&mut Identity, Refusal> {
        let identity = self.cluster.identity.as_mut().ok_or_else(Refusal::no_cluster)?;
        self.changed_rows.insert(Key::Identity);
        Ok(identity)
    }

    /// Returns a grain.
    pub(crate) fn grain(&self, id: GrainId) -> Result<&Grain, Refusal> {
        self.cluster.grains.get(&id).ok_or_else(|| Refusal::no_grain(id))
    }

    /// Returns a grain if the command was decided in its present epoch.
    pub(crate) fn grain_in_epoch(&self, id: GrainId, epoch: Epoch) -> Result<&Grain, Refusal> {
        let grain = self.grain(id)?;
        if grain.epoch == epoch || mutant::is(Mutant::AnyEpoch) {
            Ok(grain)
        } else {
            Err(Refusal::Stale { offered: epoch, held: grain.epoch })
        }
    }

    /// Returns a node.
    pub(crate) fn node(&self, id: NodeId) -> Result<&Node, Refusal> {
        self.cluster.nodes.get(&id).ok_or_else(|| Refusal::no_node(id))
    }

    /// Returns a node if the command concerns the present start of its daemon.
    pub(crate) fn node_in_boot(&self, id: NodeId, boot: BootId) -> Result<&Node, Refusal> {
        let node = self.node(id)?;
        if node.boot == Some(boot) {
            Ok(node)
        } else {
            Err(Refusal::out_of_date("the daemon of the node has restarted since then"))
        }
    }

    /// Returns a node for a change, and marks its row as changed.
    pub(crate) fn node_mut(&mut self, id: NodeId) -> Result<&mut Node, Refusal> {
        let node = self.cluster.nodes.get_mut(&id).ok_or_else(|| Refusal::no_node(id))?;
        self.changed_rows.insert(Key::Node(id));
        Ok(node)
    }

    /// Returns an operation.
    pub(crate) fn operation(&self, id: OperationId) -> Result<&Operation, Refusal> {
        self.cluster.operations.get(&id).ok_or_else(|| Refusal::not_found("operation", id))
    }

    /// Returns an operation for a change, and marks its row as changed.
    pub(crate) fn operation_mut(&mut self, id: OperationId) -> Result<&mut Operation, Refusal> {
        let operation = self.cluster.operations.get_mut(&id);
        let operation = operation.ok_or_else(|| Refusal::not_found("operation", id))?;
        self.changed_rows.insert(Key::Operation(id));
        Ok(operation)
    }

    /// Returns the id for an operation on a grain that no request names. Like those of the API, it begins with the time.
    pub(super) fn operation_id(&self, grain: GrainId) -> OperationId {
        let time = u128::from(self.at.0.unsigned_abs()) << 80;
        OperationId(time | (grain.0 & 0x7fff) << 64 | u128::from(self.index))
    }

    /// Returns the grains that this entry has changed or removed.
    pub(super) fn changed_grains(&self) -> Vec<GrainId> {
        let grain = |key: &Key| if let Key::Grain(grain) = key { Some(*grain) } else { None };
        self.changed_rows.iter().filter_map(grain).collect()
    }

    /// Returns the ids of the grains that meet a condition.
    pub(crate) fn grain_ids(&self, condition: impl Fn(&Grain) -> bool) -> Vec<GrainId> {
        self.cluster.grains.values().filter(|grain| condition(grain)).map(|it| it.id).collect()
    }

    /// Records an event.
    pub(crate) fn emit_event(
        &mut self,
        code: EventCode,
        severity: Severity,
        about: EventSubject,
        message: String,
    ) {
        let place = u32::try_from(self.events.len()).unwrap_or(u32::MAX);
        let topic = code.group().unwrap_or(Topic::Cluster);
        let event = Event {
            index: self.index,
            place,
            at: self.at,
            topic,
            severity,
            grain: about.grain,
            node: about.node,
            operation: about.operation,
            message: self.cluster.with_nouns(&message).chars().take(MESSAGE_MAX).collect(),
            code: Some(code),
            subject: about.main_object(self.cluster),
            values: about.values,
            hint: None,
        };
        self.changed_rows.insert(Key::Event(self.index, place));
        self.cluster.events.insert((self.index, place), Arc::new(event.clone()));
        self.events.push(event);
        while self.cluster.events.len() > EVENTS_MAX {
            if let Some(((index, place), _)) = self.cluster.events.pop_first() {
                self.changed_rows.insert(Key::Event(index, place));
            }
        }
    }

    pub(crate) fn emit_info(&mut self, code: EventCode, about: EventSubject, message: String) {
        self.emit_event(code, Severity::Info, about, message);
    }

    pub(crate) fn emit_warning(&mut self, code: EventCode, about: EventSubject, message: String) {
        self.emit_event(code, Severity::Warning, about, message);
    }

    pub(crate) fn emit_critical(&mut self, code: EventCode, about: EventSubject, message: String) {
        self.emit_event(code, Severity::Critical, about, message);
    }

    pub(super) fn cache_response(
        &mut self,
        key: &IdempotencyKey,
        outcome: &Result<Outcome, Refusal>,
    ) {
        let oldest = self.at - ANSWERS_KEPT;
        let answers = &mut self.cluster.idempotency_cache;
        let mut gone: Vec<String> = answers
            .iter()
            .filter(|(_, answer)| answer.at < oldest)
            .map(|(key, _)| key.clone())
            .collect();
        if gone.is_empty() && answers.len() >= ANSWERS_MAX {
            let first = answers.iter().min_by_key(|(key, answer)| (answer.index, (*key).clone()));
            gone.extend(first.map(|(key, _)| key.clone()));
        }
        for key in gone {
            answers.remove(&key);
            self.changed_rows.insert(Key::Idempotency(key));
        }
        let answer = IdempotentResponse {
            fingerprint: key.fingerprint.clone(),
            at: self.at,
            index: self.index,
            outcome: outcome.clone(),
        };
        self.cluster.idempotency_cache.insert(key.key.clone(), answer);
        self.changed_rows.insert(Key::Idempotency(key.key.clone()));
    }
}

/// The objects that an event concerns, and its values.
#[derive(Debug, Clone, Default)]
pub(crate) struct EventSubject {
    pub(crate) grain: Option<GrainId>,
    pub(crate) node: Option<NodeId>,
    pub(crate) operation: Option<OperationId>,
    /// The main object, if the ids do not lead to its name.
    pub(crate) object: Option<String>,
    pub(crate) values: Values,
}

impl EventSubject {
    pub(crate) fn grain(grain: GrainId) -> Self {
        Self { grain: Some(grain), ..Self::default() }
    }

    pub(crate) fn node(node: NodeId) -> Self {
        Self { node: Some(node), ..Self::default() }
    }

    pub(crate) fn operation(operation: OperationId) -> Self {
        Self { operation: Some(operation), ..Self::default() }
    }

    pub(crate) fn object(collection: &str, name: &Name) -> Self {
        Self::default().named(collection, name)
    }

    pub(crate) fn target(target: &Name) -> Self {
        Self::backups(target, None)
    }

    /// Returns the subject for the backups of a grain on a target, or for the target itself.
    pub(crate) fn backups(target: &Name, grain: Option<GrainId>) -> Self {
        let about = grain.map_or_else(|| Self::object("targets", target), Self::grain);
        about.with(Values { target: Some(target.clone()), ..Values::default() })
    }

    /// Sets the main object. `collection` is its path in the API, such as `policies`.
    pub(crate) fn named(self, collection: &str, name: &Name) -> Self {
        Self { object: Some(format!("{collection}/{name}")), ..self }
    }

    pub(crate) fn with(self, values: Values) -> Self {
        Self { values, ..self }
    }

    fn main_object(&self, cluster: &Cluster) -> Option<String> {
        let operation = || self.operation.map(|id| format!("operations/{id}"));
        let grain = || self.grain.map(|id| format!("grains/{}", cluster.grain_name(id)));
        let node = || self.node.map(|id| format!("nodes/{}", cluster.node_name(id)));
        self.object.clone().or_else(operation).or_else(grain).or_else(node)
    }
}

/// Refuses the command if another client has changed the object since the caller read it.
pub(super) fn unchanged_since(
    what: &str,
    name: &Name,
    is: u64,
    if_index: Option<u64>,
) -> Result<(), Refusal> {
    match if_index {
        Some(have) if have != is => {
            Err(Refusal::Changed { what: what.to_owned(), name: name.clone(), is, have })
        }
        Some(_) | None => Ok(()),
    }
}
