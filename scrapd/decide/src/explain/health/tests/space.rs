//! Tests of the notices about storage that fills.

use expect_test::expect;
use scrap_schema::id::NodeId;
use scrap_schema::node::PoolFacts;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Bytes;

use super::world::Fixture;
use crate::fixture::WEB;

/// Returns the notices about the storage of node 2 after it has reported these percentages, one per hour.
fn notices(is_sync: bool, percentages: impl Iterator<Item = u64>) -> String {
    let mut world = Fixture::with_web();
    world.state.cluster.grains.get_mut(&WEB).unwrap().sync.copy = is_sync.then_some(NodeId(2));
    for (hour, used) in (0..).zip(percentages) {
        let pool = PoolFacts { used: Bytes(used), free: Bytes(100 - used), ..PoolFacts::default() };
        let observed = &mut world.state.observed;
        observed
            .growth
            .entry((NodeId(2), None))
            .or_default()
            .record(&pool, BootTime(hour * 3_600_000));
        observed.nodes.get_mut(&NodeId(2)).unwrap().pool = Some(pool);
    }
    world.notices().into_iter().filter(|it| it.contains("storage")).collect()
}

#[test]
fn tight_pool_is_announced_if_answers_depend_on_it() {
    assert_eq!(notices(false, 88..89) + &notices(true, 85..86), "");
    expect!["the storage of node n2 is 88 % full: its copies stop above 90 %; the synchronous replication of web continues up to 98 %"].assert_eq(&notices(true, 88..89));
}

#[test]
fn growing_pool_is_announced_a_week_ahead() {
    assert_eq!(notices(false, (0..20).map(|hour| hour / 3)), "");
    expect!["the storage of node n2 is 18 % full: its copies stop above 90 %, in about 3 d at its present growth"].assert_eq(&notices(false, 0..19));
}
