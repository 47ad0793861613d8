//! Samples of commands about nodes, power fencing and disarming.

use scrap_schema::command::{Command, NewNode};
use scrap_schema::fence::{ConfirmedBy, FenceProtocol, FenceSpec};
use scrap_schema::id::ClusterId;
use scrap_schema::spec::NodeSpec;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;

use crate::values::{AT, BOOT, EPOCH, GRAIN, NODE, labels, name, new_node, register};

pub(crate) fn of_nodes() -> Vec<Command> {
    let NewNode { addresses, facts, .. } = new_node();
    vec![
        Command::FormCluster {
            first_id: None,
            cluster: ClusterId(77),
            name: name("home"),
            timing: Timing::default(),
            node: new_node(),
        },
        Command::AddNode { node: new_node(), token: None },
        Command::AddNode { node: new_node(), token: Some(name("door")) },
        register(addresses, facts),
        Command::SuspectNode { node: NODE, boot: BOOT, last_contact: AT },
        Command::AdvanceFenceCountdown { node: NODE, boot: BOOT, tick: 4 },
        Command::FenceNode { node: NODE, boot: BOOT },
        Command::LeaveNode { node: NODE, boot: BOOT },
        Command::SetCordon { node: NODE, cordoned: true },
        Command::UpdateNode {
            node: NODE,
            if_index: Some(9),
            labels: labels(),
            spec: NodeSpec { cordoned: true, ..NodeSpec::default() },
        },
        Command::UndrainNode { node: NODE },
        Command::RemoveNode { node: NODE, if_index: Some(7), leave_orphans: false },
    ]
}

/// Commands about power fencing, and about disarming automatic failover.
pub(crate) fn of_power() -> Vec<Command> {
    vec![
        Command::ConfirmNodeOff {
            node: NODE,
            boot: BOOT,
            until: AT,
            by: ConfirmedBy::Person { by: "kim@desk".to_owned() },
        },
        Command::ConfirmNodeOff {
            node: NODE,
            boot: BOOT,
            until: AT,
            by: ConfirmedBy::Agent { program: "fence_ipmilan".parse().unwrap(), from: name("ada") },
        },
        Command::UpdateNode {
            node: NODE,
            if_index: None,
            labels: labels(),
            spec: NodeSpec {
                cordoned: false,
                fence: Some(FenceSpec {
                    program: "fence_ipmilan".parse().unwrap(),
                    protocol: FenceProtocol::Agent,
                    timeout: Span::from_secs(20),
                }),
                streams: None,
            },
        },
        Command::GrantColdStartGrace { node: NODE, boot: BOOT, renewed_until: Some(AT) },
        Command::Disarm { node: None, until: Some(AT), by: "kim".to_owned() },
        Command::Disarm { node: Some(NODE), until: None, by: "kim".to_owned() },
        Command::Arm { node: None, by: None },
        Command::Arm { node: Some(NODE), by: Some("kim".to_owned()) },
        Command::DisableGrainLease { grain: GRAIN, epoch: EPOCH },
        Command::ConfirmNodeStopped { node: NODE, boot: BOOT },
        Command::RecoverCluster { generation: 1, node: NODE },
    ]
}

pub(crate) fn offer() -> Command {
    let stick = serde_json::json!({"kind": "serial", "files": ["/dev/ttyUSB0"], "usb": "usb:1a86:55d4:A1", "name": "zigbee"});
    let offer =
        serde_json::json!({"devices": [stick], "directories": ["nas"], "lacks_idmap": "is old"});
    Command::OfferChanged { node: NODE, offer: serde_json::from_value(offer).unwrap() }
}
