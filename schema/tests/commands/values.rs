//! Ids and objects that the samples contain.

use scrap_schema::command::{Command, GrainDefinition, NewNode};
use scrap_schema::id::{BootId, Epoch, GrainId, Name, NodeId, OperationId};
use scrap_schema::node::{Addresses, NodeFacts, NodeRole};
use scrap_schema::operation::Loss;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::spec::{GrainSpec, Labels};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

pub(crate) const GRAIN: GrainId = GrainId(0x0190_1234_5678_9abc_def0_1234_5678_9abc);
pub(crate) const OTHER: GrainId = GrainId(2);
pub(crate) const OPERATION: OperationId = OperationId(0x0190_0000_0000_0000_0000_0000_0000_0001);
pub(crate) const NODE: NodeId = NodeId(2);
pub(crate) const BOOT: BootId = BootId(0xb007);
pub(crate) const EPOCH: Epoch = Epoch(3);
pub(crate) const AT: Timestamp = Timestamp(1_795_219_200_123);

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(crate) fn labels() -> Labels {
    [("zone".to_owned(), "cellar".to_owned())].into()
}

pub(crate) fn snapshot(purpose: Purpose) -> Snapshot {
    let name = SnapshotName { epoch: EPOCH, seq: 7, purpose };
    Snapshot { name, guid: Guid(0xabc), created: AT }
}

pub(crate) fn new_node() -> NewNode {
    let facts = NodeFacts {
        cpu: MilliCpu(4000),
        memory: Bytes(8 << 30),
        disk: Bytes(100 << 30),
        arch: "x86_64".to_owned(),
        os: "linux".to_owned(),
        version: "0.1.0".to_owned(),
        ..NodeFacts::default()
    };
    let addresses = Addresses { api: "10.0.0.2:7272".to_owned(), peer: "10.0.0.2:7273".to_owned() };
    NewNode { name: name("n2"), role: NodeRole::Storage, labels: labels(), addresses, facts }
}

pub(crate) fn spec() -> GrainSpec {
    serde_json::from_value(serde_json::json!({
        "command": ["/bin/web", "--port", "80"],
        "env": {"LANG": "C"},
        "resources": {"cpu": "0.5", "memory": "128MiB", "disk": "2GiB"},
        "health": {"http": {"port": 80, "path": "/ok"}, "every": "5s", "grace": "1m"},
        "protect": "gold",
        "place": {"require": {"zone": "cellar"}, "prefer": "n2", "apartFrom": [{"app": "db"}]},
        "stop": {"timeout": "20s"},
        "running": false
    }))
    .unwrap()
}

pub(crate) fn text() -> GrainDefinition {
    let annotations = [("why".to_owned(), "because".to_owned())].into();
    GrainDefinition { name: name("web"), labels: labels(), annotations, spec: spec() }
}

pub(crate) fn loss() -> Loss {
    let until = AT + Span::from_secs(9);
    Loss {
        from: AT,
        until,
        window_ms: 9_000,
        last_contact: Some(AT),
        last_known_bytes: Some(Bytes(4096)),
        keeps_acknowledged: false,
    }
}

pub(crate) fn register(addresses: Addresses, facts: NodeFacts) -> Command {
    Command::RegisterNode {
        node: NODE,
        boot: BOOT,
        addresses,
        facts,
        seal: None,
        again: false,
        seen: None,
    }
}
