//! Tests of the reasons about names and certificates.

use scrap_schema::route::RouteCheck;
use scrap_schema::spec::{Ingress, ProxySpec};
use serde_json::json;

use super::*;

#[test]
fn lasting_problems_of_a_name_are_reasons() {
    let mut world = Fixture::with_web();
    let host = "a.example.org".parse::<scrap_schema::spec::HostName>().unwrap();
    let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
    web.program_mut().ingress = vec![Ingress::route(80, host.clone())];
    web.program_mut().network =
        Some(scrap_schema::spec::GrainNetwork::named("lan".parse().unwrap()));
    web.address = Some([10, 0, 0, 1].into());
    assert!(world.notices().concat().contains("the cluster has none"));
    world.state.cluster.grains.get_mut(&WEB).unwrap().program_mut().proxy =
        Some(ProxySpec::default());
    let now = world.state.now.wall;
    let ago = |seconds| now - Span::from_secs(seconds);
    let until = |end| json!({"expires": end, "issuer": "CA"});
    let days = |days: u64| until(now + Span::from_secs(days * 86_400));
    for (mut check, expected) in [
        (json!({"status": 200, "certificate": days(11)}), ""),
        (json!({"status": 200, "certificate": days(9)}), "the certificate ends in 9"),
        (json!({"status": 200, "certificate": until(ago(1))}), "the certificate has ended"),
        (json!({"status": 200, "noCertificateSince": ago(59)}), ""),
        (json!({"status": 200, "noCertificateSince": ago(60)}), "the proxy has no certificate"),
        (json!({"status": 502, "failingSince": ago(5)}), ""),
        (json!({"status": 502, "failingSince": ago(60)}), "the proxy answers 502 for port 80"),
    ] {
        check["at"] = json!(now);
        let check: RouteCheck = serde_json::from_value(check).unwrap();
        world.report_owner(GrainReport { routes: [(host.clone(), check)].into(), ..running() });
        let reasons = world.reasons().concat();
        assert!(
            reasons.contains(expected) && reasons.is_empty() == expected.is_empty(),
            "{reasons}"
        );
    }
}
