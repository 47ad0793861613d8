//! Samples of commands about policies, tokens, secrets, networks, templates and the definitions of grains.

use scrap_schema::access::{Device, Grant, Invited, Passkey, Role};
use scrap_schema::audit::Note;
use scrap_schema::command::{ApplyItem, Command, GrainDefinition};
use scrap_schema::id::{NodeId, TemplateId};
use scrap_schema::kind::ObjectSpec;
use scrap_schema::node::{NodeFacts, NodeRole};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::{GrainSpec, Labels, NetworkSpec, NodeSpec, Policy};
use scrap_schema::unit::Bytes;

use crate::values::{
    AT, BOOT, EPOCH, GRAIN, NODE, OPERATION, labels, name, new_node, register, spec, text,
};

pub(crate) fn of_people() -> Vec<Command> {
    let policy = Policy::standard();
    let items = vec![
        ApplyItem::Grain { new_id: GRAIN, operation: OPERATION, definition: text() },
        ApplyItem::Policy { name: name("gold"), policy: policy.clone() },
        ApplyItem::Node {
            name: name("n2"),
            labels: labels(),
            spec: NodeSpec { cordoned: false, ..NodeSpec::default() },
        },
    ];
    vec![
        Command::PutPolicy { name: name("gold"), if_index: None, policy },
        Command::DeletePolicy { name: name("gold"), if_index: Some(3) },
        Command::CreateToken {
            name: name("laptop"),
            digest: "5f".to_owned(),
            grant: Grant { role: Role::Owner, grains: labels(), node: None, until: AT },
        },
        Command::CreateToken {
            name: name("door"),
            digest: "60".to_owned(),
            grant: Grant {
                role: Role::Join,
                grains: Labels::new(),
                node: Some(Invited {
                    role: NodeRole::Witness,
                    name: Some(name("eve")),
                    worker: false,
                }),
                until: AT,
            },
        },
        passkey(),
        Command::RecordTokenUse { name: name("passkey-1"), credential: Some("{}".to_owned()) },
        Command::RevokeToken { name: name("laptop") },
        Command::SignOut { name: name("link-1") },
        Command::RecordFailedInvitation { name: name("door") },
        Command::PutSecret { name: name("db"), sealed: "AAAA".to_owned(), key: "5f".to_owned() },
        Command::DeleteSecret { name: name("db") },
        Command::AppendAuditEntries {
            node: NODE,
            notes: vec![Note {
                at: AT,
                by: "somebody at 10.0.0.9".to_owned(),
                what: "GET /v1/grains".to_owned(),
                refused: Some("there is no token".to_owned()),
                times: 3,
            }],
        },
        Command::CreateGrain { grain: GRAIN, operation: OPERATION, definition: text() },
        Command::UpdateGrain {
            grain: GRAIN,
            if_index: Some(1),
            labels: labels(),
            annotations: Labels::new(),
            spec: spec(),
        },
        Command::TrashGrain { grain: GRAIN, if_index: None, keep_until: AT },
        Command::UndeleteGrain { grain: GRAIN },
        Command::PurgeGrain { grain: GRAIN, if_index: Some(7) },
        Command::Apply { items, prune: Some(labels()), keep_until: AT, unchanged_after: Some(7) },
    ]
}

fn passkey() -> Command {
    Command::AddDevice {
        name: name("passkey-1"),
        digest: String::new(),
        grant: Grant { role: Role::Owner, grains: labels(), node: None, until: AT },
        device: Box::new(Device {
            name: "iPhone".to_owned(),
            ancestors: vec![name("link-1")],
            passkeys_until: AT,
            passkey: Some(Passkey { host: "home.test".to_owned(), credential: "{}".to_owned() }),
        }),
    }
}

fn health(error: Option<&str>) -> Command {
    let health_error = error.map(str::to_owned);
    Command::GrainHealth { grain: GRAIN, epoch: EPOCH, health_error, restart: None, seen: None }
}

/// Commands about networks and templates, and those of a grain from a template. Added later than the other commands,
/// because the golden file only grows at its end.
pub(crate) fn of_systems() -> Vec<Command> {
    let (template, network_name) =
        (TemplateId(0x0190_0000_0000_0000_0000_0000_0000_0007), name("grains"));
    let network: NetworkSpec = serde_json::from_value(serde_json::json!({
        "v4": "192.168.60.0/24", "v6": "fd00:60::10-fd00:60::ff", "exclude": ["192.168.60.1"]
    }))
    .unwrap();
    let spec: GrainSpec = serde_json::from_value(serde_json::json!({
        "template": "debian-13",
        "resources": {"pids": 512, "reserve": "1GiB", "recordSize": "16KiB"},
        "network": {"name": "grains", "address": "192.168.60.40", "address6": "fd00:60::40"},
        "ingress": [{"port": 443}, {"ports": "8000-8010", "protocol": "udp", "from": "10.0.0.0/8"}],
        "egress": [{"to": "internet"}, {"to": "192.168.1.7", "port": 5432, "protocol": "tcp"}],
        "health": {"exec": {"command": ["/bin/true"]}, "checks": [{"tcp": {"port": 443}}], "timeout": "2s"}
    }))
    .unwrap();
    let facts: NodeFacts = serde_json::from_value(serde_json::json!({
        "cpu": 4, "memory": "8GiB", "disk": "100GiB", "arch": "x86_64", "os": "linux", "version": "0.2.0",
        "runtimes": ["process", "lxc"], "network": "eth0"
    }))
    .unwrap();
    let addresses = new_node().addresses;
    let definition = GrainDefinition { spec, ..text() };
    let items = vec![ApplyItem::Network { name: name("grains"), network: network.clone() }];
    vec![
        register(addresses, facts),
        Command::CreateGrain { grain: GRAIN, operation: OPERATION, definition },
        Command::Apply { items, prune: None, keep_until: AT, unchanged_after: None },
        Command::PutNetwork { name: network_name.clone(), if_index: Some(1), network },
        Command::DeleteNetwork { name: network_name, if_index: None },
        Command::PutObject { name: name("first"), if_index: None, object: note() },
        Command::DeleteObject { kind: "Note".to_owned(), name: name("first"), if_index: Some(1) },
        status_of_note(),
        Command::AddTemplate {
            template,
            name: name("debian-13"),
            guid: Guid(0x7e),
            size: Bytes(400 << 20),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            description: Some("as small as it gets".to_owned()),
            node: NODE,
        },
        Command::TemplateReplicaAdded { template, node: NodeId(3) },
        Command::TemplateReplicaRemoved { template, node: NODE },
        Command::RemoveTemplate { template, if_index: Some(7) },
        health(Some("port 443 is closed")),
        health(None),
        Command::ReportHostAlert {
            crash: None,
            node: NODE,
            boot: BOOT,
            what: "a table is gone".to_owned(),
            harmless: false,
        },
        Command::EpochRejected { grain: GRAIN, epoch: EPOCH, verified: false },
        Command::PinCopyBase {
            grain: GRAIN,
            epoch: EPOCH,
            node: NODE,
            snapshot: None,
            silent: true,
        },
        Command::EpochRejected { grain: GRAIN, epoch: EPOCH, verified: true },
    ]
}

fn note() -> ObjectSpec {
    ObjectSpec { kind: "Note".to_owned(), spec: serde_json::json!({"text": "a"}) }
}

fn status_of_note() -> Command {
    let status = scrap_schema::kind::ObjectStatus::new(&note().spec);
    Command::SetObjectStatus { kind: "Note".to_owned(), name: name("first"), after: 1, status }
}
