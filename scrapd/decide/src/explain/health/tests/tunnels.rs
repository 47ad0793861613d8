//! Tests of the reasons about tunnels.

use scrap_schema::tunnel::{TunnelReport, TunnelState};
use serde_json::json;

use super::*;

#[test]
fn tunnel_that_is_down_is_a_reason_with_its_cause() {
    let dropped = json!({"packets": 1, "destinations": [{"address": "10.1.1.1", "protocol": "udp", "port": 51_820}]});
    for (state, drops, ahead, expected) in [
        (TunnelState::Open, None, 60, ""),
        (TunnelState::Connecting, None, 0, ""),
        (TunnelState::Silent, None, 0, "its file is missing or has another key"),
        (TunnelState::Silent, None, 60, "the clock of node n1 is 60 s behind"),
        (
            TunnelState::Silent,
            Some(dropped),
            60,
            "add {protocol: udp, port: 51820, to: \"10.1.1.1\"}",
        ),
        (TunnelState::NotForwarded, None, 0, "does not forward port 443"),
        (TunnelState::Failed, None, 0, "node n1 cannot create it"),
    ] {
        let mut world = Fixture::with_web();
        let spec = serde_json::from_value(json!({"endpoint": "vps.org", "ports": [443]})).unwrap();
        world.state.cluster.grains.get_mut(&WEB).unwrap().program_mut().tunnel = spec;
        let tunnel = Some(TunnelReport {
            state,
            address: "10.1.1.1:51820".parse().ok(),
            error: Some("443".to_owned()),
        });
        let egress_drops = drops.map(|it| serde_json::from_value(it).unwrap());
        world.report_owner(GrainReport { tunnel, egress_drops, ..running() });
        let other = world.state.observed.nodes.get_mut(&NodeId(2)).unwrap();
        other.wall = other.received + Span::from_secs(ahead);
        let reasons = world.reasons().concat();
        assert!(
            reasons.contains(expected) && reasons.is_empty() == expected.is_empty(),
            "{reasons}"
        );
    }
}

#[test]
fn endpoint_that_resolves_to_a_grain_is_named() {
    let mut world = Fixture::with_web();
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.program_mut().tunnel = serde_json::from_value(json!({"endpoint": "vps.org"})).unwrap();
    web.program_mut().network = serde_json::from_value(json!({"name": "lan"})).unwrap();
    web.address = "10.1.1.1".parse().ok();
    let address = "10.1.1.1:51820".parse().ok();
    let tunnel = Some(TunnelReport { state: TunnelState::Silent, address, error: None });
    world.report_owner(GrainReport { tunnel, ..running() });
    let reasons = world.reasons().concat();
    assert!(reasons.contains("vps.org leads to grain web instead of the VPS"), "{reasons}");
}
