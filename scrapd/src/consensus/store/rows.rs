//! Converts objects of the replicated state to rows and back.
//!
//! The content of a row is the JSON of one object. It must always have the same bytes for the same object, because the
//! hash of the state depends on them.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use scrap_decide::state::cluster::{Cluster, Key, OrphanKey, SeriesKey};
use scrap_schema::audit::{AuditEntry, AuditKind};
use scrap_schema::event::Event;
use scrap_schema::id::{Epoch, Name, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The name of a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowName {
    /// The kind of the object.
    pub(crate) kind: &'static str,
    /// The id of the object.
    pub(crate) id: String,
}

/// Returns the name of an object's row.
pub(crate) fn name_of(key: &Key) -> RowName {
    let (kind, id) = match key {
        Key::Identity => ("identity", String::new()),
        Key::Node(node) => ("node", node.to_string()),
        Key::Policy(name) => ("policy", name.to_string()),
        Key::Network(name) => ("network", name.to_string()),
        Key::Template(template) => ("template", template.to_string()),
        Key::RemovedTemplate(template) => ("removed-template", template.to_string()),
        Key::Grain(grain) => ("grain", grain.to_string()),
        Key::Purged(grain) => ("purged", grain.to_string()),
        Key::Operation(operation) => ("operation", operation.to_string()),
        Key::Orphan(OrphanKey { grain, epoch, node }) => {
            ("orphan", format!("{grain}.{epoch}.{node}"))
        }
        Key::Outages(grain) => ("outages", grain.to_string()),
        Key::Token(name) => ("token", name.to_string()),
        Key::Secret(name) => ("secret", name.to_string()),
        Key::Target(name) => ("target", name.to_string()),
        Key::Series((target, series)) => ("series", format!("{target}.{series}")),
        Key::Object((kind, name)) => ("object", format!("{kind}.{name}")),
        Key::Idempotency(key) => ("answer", key.clone()),
        Key::Audit(kind, index, place) => {
            let kind = match kind {
                AuditKind::Done => "audit",
                AuditKind::Reported => "told",
                AuditKind::Refused => "refusal",
            };
            (kind, format!("{index}.{place}"))
        }
        Key::Event(index, place) => ("event", format!("{index}.{place}")),
    };
    RowName { kind, id }
}

/// Returns the content of an object's row, or `None` if the object does not exist.
///
/// # Errors
/// Returns an error if the object cannot be written as JSON, which would be a bug in its type.
pub(crate) fn body_of(cluster: &Cluster, key: &Key) -> Result<Option<Vec<u8>>, serde_json::Error> {
    fn body<T: Serialize>(object: Option<&T>) -> Result<Option<Vec<u8>>, serde_json::Error> {
        object.map(serde_json::to_vec).transpose()
    }
    match key {
        Key::Identity => body(cluster.identity.as_ref()),
        Key::Node(node) => body(cluster.nodes.get(node)),
        Key::Policy(name) => body(cluster.policies.get(name)),
        Key::Network(name) => body(cluster.networks.get(name)),
        Key::Template(template) => body(cluster.templates.get(template)),
        Key::RemovedTemplate(template) => body(cluster.removed_templates.get(template)),
        Key::Grain(grain) => body(cluster.grains.get(grain)),
        Key::Purged(grain) => body(cluster.purged.get(grain)),
        Key::Operation(operation) => body(cluster.operations.get(operation)),
        Key::Orphan(orphan) => body(cluster.orphans.get(orphan)),
        Key::Outages(grain) => body(cluster.outages.get(grain).map(Arc::as_ref)),
        Key::Token(name) => body(cluster.tokens.get(name)),
        Key::Secret(name) => body(cluster.secrets.get(name)),
        Key::Target(name) => body(cluster.targets.get(name)),
        Key::Series(key) => body(cluster.series.get(key).map(Arc::as_ref)),
        Key::Object(key) => body(cluster.objects.get(key)),
        Key::Idempotency(key) => body(cluster.idempotency_cache.get(key)),
        Key::Audit(kind, index, place) => body(cluster.audited(*kind, (*index, *place))),
        Key::Event(index, place) => body(cluster.events.get(&(*index, *place)).map(Arc::as_ref)),
    }
}

/// Adds the object of a row to the state. Call [`Cluster::derive`] after the last row.
///
/// # Errors
/// Returns what is wrong with the row.
pub(crate) fn put_row(
    cluster: &mut Cluster,
    kind: &str,
    id: &str,
    body: &[u8],
) -> Result<Key, String> {
    let invalid_row = |problem: &dyn std::fmt::Display| format!("row `{kind}` `{id}`: {problem}");
    let key = put(cluster, kind, id, body).map_err(|error| invalid_row(&error))?;
    let name = name_of(&key);
    match name.kind == kind && name.id == id {
        true => Ok(key),
        false => Err(invalid_row(&"its name does not match its content")),
    }
}

type RowError = Box<dyn std::error::Error>;

fn put(cluster: &mut Cluster, kind: &str, id: &str, body: &[u8]) -> Result<Key, RowError> {
    Ok(match kind {
        "identity" => {
            cluster.identity = Some(serde_json::from_slice(body)?);
            Key::Identity
        }
        "node" => {
            let node = NodeId(id.parse()?);
            cluster.nodes.insert(node, serde_json::from_slice(body)?);
            Key::Node(node)
        }
        "policy" => Key::Policy(insert(&mut cluster.policies, id, body)?),
        "network" => Key::Network(insert(&mut cluster.networks, id, body)?),
        "template" => Key::Template(insert(&mut cluster.templates, id, body)?),
        "removed-template" => {
            let template = id.parse()?;
            cluster.removed_templates.insert(template);
            Key::RemovedTemplate(template)
        }
        "grain" => Key::Grain(insert(&mut cluster.grains, id, body)?),
        "purged" => {
            let grain = id.parse()?;
            cluster.purged.insert(grain);
            Key::Purged(grain)
        }
        "operation" => Key::Operation(insert(&mut cluster.operations, id, body)?),
        "orphan" => {
            let orphan = orphan_key(id).ok_or("it is not the id of an orphan")?;
            cluster.orphans.insert(orphan, serde_json::from_slice(body)?);
            Key::Orphan(orphan)
        }
        "outages" => {
            let grain = id.parse()?;
            cluster.outages.insert(grain, Arc::new(serde_json::from_slice(body)?));
            Key::Outages(grain)
        }
        "token" => Key::Token(insert(&mut cluster.tokens, id, body)?),
        "secret" => Key::Secret(insert(&mut cluster.secrets, id, body)?),
        "target" => Key::Target(insert(&mut cluster.targets, id, body)?),
        "series" => {
            let (target, series) = id.split_once('.').ok_or("it is not the id of a series")?;
            let key: SeriesKey = (target.parse()?, series.parse()?);
            cluster.series.insert(key.clone(), Arc::new(serde_json::from_slice(body)?));
            Key::Series(key)
        }
        "object" => {
            let (kind, name) = id.split_once('.').ok_or("it is not the id of an object")?;
            let key = (kind.to_owned(), name.parse::<Name>()?);
            cluster.objects.insert(key.clone(), serde_json::from_slice(body)?);
            Key::Object(key)
        }
        "answer" => Key::Idempotency(insert(&mut cluster.idempotency_cache, id, body)?),
        "audit" | "told" | "refusal" => {
            let entry: AuditEntry = serde_json::from_slice(body)?;
            let (kind, index, place) = (entry.kind(), entry.index, entry.place);
            cluster.audit.entry(kind).or_default().insert((index, place), Arc::new(entry));
            Key::Audit(kind, index, place)
        }
        "event" => {
            let event: Event = serde_json::from_slice(body)?;
            let key = (event.index, event.place);
            cluster.events.insert(key, Arc::new(event));
            Key::Event(key.0, key.1)
        }
        _ => return Err("this version of scrapd does not support this kind".into()),
    })
}

fn insert<K, V>(objects: &mut BTreeMap<K, V>, id: &str, body: &[u8]) -> Result<K, RowError>
where
    K: Clone + Ord + FromStr<Err: Into<RowError>>,
    V: DeserializeOwned,
{
    let key: K = id.parse().map_err(Into::into)?;
    objects.insert(key.clone(), serde_json::from_slice(body)?);
    Ok(key)
}

fn orphan_key(id: &str) -> Option<OrphanKey> {
    let mut parts = id.splitn(3, '.');
    let grain = parts.next()?.parse().ok()?;
    let epoch = Epoch(parts.next()?.parse().ok()?);
    let node = NodeId(parts.next()?.parse().ok()?);
    Some(OrphanKey { grain, epoch, node })
}

#[cfg(test)]
mod tests {
    use scrap_decide::apply::apply;
    use scrap_decide::state::cluster::Orphan;
    use scrap_schema::command::{Command, GrainDefinition, IdempotencyKey, Proposal};
    use scrap_schema::id::{GrainId, OperationId, TemplateId};
    use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
    use scrap_schema::spec::{Labels, Policy};
    use scrap_schema::time::Timestamp;
    use scrap_schema::unit::Bytes;

    use super::*;

    const GRAIN: GrainId = GrainId(7);

    fn orphan() -> Orphan {
        let name = SnapshotName { epoch: Epoch(1), seq: 2, purpose: Purpose::Orphan };
        Orphan {
            key: OrphanKey { grain: GRAIN, epoch: Epoch(1), node: NodeId(1) },
            head: Snapshot { name, guid: Guid(3), created: Timestamp(5) },
            shared_until: None,
            stopped: None,
            base: None,
            newer: Bytes(1),
            used: Bytes(2),
            kept: Timestamp(6),
            left_on: None,
            discard: None,
        }
    }

    /// Returns a state with objects of every kind.
    fn cluster_with_all_objects() -> Cluster {
        let mut cluster = Cluster::default();
        let form = serde_json::json!({"do": "form-cluster", "cluster": "00000000000000000000000001",
            "name": "home", "timing": {"renew": "1s", "suspect": "3s", "stop": "6s", "lease": "9s",
            "kill": "4s", "tick": "2s", "ticks": 8}, "node": {"name": "n1", "role": "data",
            "labels": {}, "addresses": {"api": "a:1", "peer": "a:2"}, "facts": {"cpu": "4",
            "memory": "8GiB", "disk": "8GiB", "arch": "x86_64", "os": "linux", "templates": [],
            "version": "0"}}});
        let definition = GrainDefinition {
            name: "web".parse().unwrap(),
            labels: Labels::new(),
            annotations: Labels::new(),
            spec: serde_json::from_str("{}").unwrap(),
        };
        let policy = Policy::standard();
        let commands = [
            serde_json::from_value(form).unwrap(),
            Command::CreateGrain { grain: GRAIN, operation: OperationId(8), definition },
            Command::PutPolicy { name: "gold".parse().unwrap(), if_index: None, policy },
            Command::PutSecret {
                name: "db".parse().unwrap(),
                sealed: "s".to_owned(),
                key: "k".to_owned(),
            },
            Command::CreateToken {
                name: "laptop".parse().unwrap(),
                digest: "d".to_owned(),
                grant: serde_json::from_str(
                    r#"{"role": "viewer", "until": "2026-12-19T00:00:00Z"}"#,
                )
                .unwrap(),
            },
            Command::PutNetwork {
                name: "grains".parse().unwrap(),
                if_index: None,
                network: serde_json::from_str(r#"{"v4": "10.0.0.0/24"}"#).unwrap(),
            },
            Command::AddTemplate {
                template: TemplateId(5),
                name: "debian-13".parse().unwrap(),
                guid: Guid(6),
                size: Bytes(7),
                arch: "x86_64".to_owned(),
                os: "linux".to_owned(),
                description: None,
                node: NodeId(1),
            },
        ];
        for (index, command) in commands.into_iter().enumerate() {
            // An idempotency key can be any text, including the separators of other ids.
            let key = IdempotencyKey { key: format!("a.b/{index}"), fingerprint: "f".to_owned() };
            let by = Some("root on n1".to_owned());
            let proposal =
                Proposal { key: Some(key), by, ..Proposal::own(Timestamp(1_000), command) };
            apply(&mut cluster, index as u64 + 1, &proposal).outcome.unwrap();
        }
        cluster.purged.insert(GrainId(9));
        cluster.removed_templates.insert(TemplateId(10));
        let outages = r#"{"since": "2026-11-01T00:00:00Z", "listed_since": "2026-11-02T00:00:00Z",
            "finished": [{"begin": "2026-11-03T00:00:00Z", "end": "2026-11-03T00:01:00.001Z",
            "cause": "failover", "epoch": 2, "loss": "1500ms"}],
            "sums": {"2026-11": {"outages": 1, "down": "3s", "stopped": "0s", "loss": "0s"}}}"#;
        cluster.outages.insert(GRAIN, Arc::new(serde_json::from_str(outages).unwrap()));
        let orphan = orphan();
        cluster.orphans.insert(orphan.key, orphan);
        cluster
    }

    #[test]
    fn every_object_round_trips_through_its_row() {
        let cluster = cluster_with_all_objects();
        let mut kinds = std::collections::BTreeSet::new();
        let mut back = Cluster { index: cluster.index, ..Cluster::default() };
        for key in cluster.keys() {
            let name = name_of(&key);
            let body = body_of(&cluster, &key).unwrap().unwrap();
            assert_eq!(put_row(&mut back, name.kind, &name.id, &body).unwrap(), key);
            assert_eq!(body_of(&back, &key).unwrap().unwrap(), body, "{key:?}");
            kinds.insert(name.kind);
        }
        back.derive();
        assert_eq!(back, cluster);
        assert_eq!(kinds.len(), 17, "{kinds:?}");
    }

    #[test]
    fn removed_row_has_no_body() {
        assert_eq!(body_of(&Cluster::default(), &Key::Grain(GRAIN)).unwrap(), None);
    }

    #[test]
    fn invalid_rows_are_rejected() {
        for (kind, id, body) in [
            ("spaceship", "1", "{}"),
            ("node", "one", "{}"),
            ("node", "1", "{}"),
            ("purged", "0000000000000000000000000!", "null"),
            ("orphan", "1.2", "{}"),
            ("event", "1.0", r#"{"index":2}"#),
        ] {
            let mut cluster = Cluster::default();
            assert!(put_row(&mut cluster, kind, id, body.as_bytes()).is_err(), "{kind} {id}");
        }
    }
}
