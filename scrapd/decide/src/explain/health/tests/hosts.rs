//! Tests which problems of machines are reported.

use super::*;

#[test]
fn host_problems_are_reported() {
    let pool = |state, used: u64, errors, what: Option<&str>| PoolFacts {
        state,
        errors,
        used: Bytes(used),
        free: Bytes(100 - used),
        scrubbed: None,
        busy: false,
        resilvered_percent: None,
        what: what.map(str::to_owned),
    };
    let missing = "the uplink `eth0` does not exist: no grain can be reached";
    for (pool, network, expected) in [
        (pool(PoolState::Online, 90, 0, None), vec![], None),
        (
            pool(PoolState::Degraded, 10, 0, Some("sdb is offline")),
            vec![],
            Some("the storage of node n1 is degraded: sdb is offline"),
        ),
        (pool(PoolState::Online, 10, 3, None), vec![], Some("the storage of node n1 has errors")),
        (
            pool(PoolState::Online, 10, 0, Some("use LUKS")),
            vec![],
            Some("the storage of node n1 needs attention: use LUKS"),
        ),
        (
            pool(PoolState::Online, 91, 0, None),
            vec![],
            Some(
                "the storage of node n1 is 91 % full: it accepts no new grains and no updates of copies; the snapshots of grain web use 2.0 MiB there",
            ),
        ),
        (
            pool(PoolState::Online, 10, 0, None),
            vec![missing.to_owned()],
            Some("node n1: the uplink `eth0` does not exist: no grain can be reached"),
        ),
    ] {
        let mut world = Fixture::with_web();
        let report = world.state.observed.nodes.get_mut(&NodeId(1)).unwrap();
        (report.pool, report.network) = (Some(pool), network);
        let expected: Vec<&str> = expected.into_iter().collect();
        assert_eq!(world.reasons(), expected);
    }
}

#[test]
fn offline_node_reports_why_it_is_not_ready() {
    let mut world = Fixture::with_web();
    let named = |world: &Fixture| {
        let reasons = world.reasons().into_iter();
        reasons.filter(|it| it.ends_with("(its daemon runs, but is not ready: no key)")).count()
    };
    let now = world.state.now.boot;
    world.state.observed.record_not_ready(NodeId(3), "no key".to_owned(), now);
    assert_eq!(named(&world), 0, "the node is online");
    world.state.fence(3);
    assert_eq!(named(&world), 1);
    world.state.now.boot = now + Span::from_secs(31);
    assert_eq!(named(&world), 0, "the report is too old");
}

#[test]
fn node_that_cannot_start_containers_is_reported() {
    let mut world = Fixture::with_web();
    let report = world.state.observed.nodes.get_mut(&NodeId(1)).unwrap();
    report.runtime = Some("cannot start containers: no memory controller".to_owned());
    let expected = ["node n1 cannot start containers: no memory controller"];
    assert_eq!(world.reasons(), expected);
}
