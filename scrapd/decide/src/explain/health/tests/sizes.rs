//! Tests of the warnings about automatic sizes.

use scrap_schema::id::NodeId;
use scrap_schema::node::{PoolFacts, RuntimeKind};
use scrap_schema::spec::app::App;
use scrap_schema::unit::Bytes;

use super::world::{Fixture, running};
use crate::fixture::{WEB, application, set_workload};

#[test]
fn status_warns_before_an_application_cannot_grow() {
    for (memory_mib, disk_gib, expected) in [
        (3000, 7, None),
        (3000, 8, Some("cannot grow beyond 10.0 GiB: the storage of node n2 has no more room")),
        (3400, 7, Some("uses 3.3 GiB of memory, and node n1 can spare only 3.6 GiB")),
    ] {
        let mut world = Fixture::with_web();
        for node in world.state.cluster.nodes.values_mut() {
            node.facts.runtimes.insert(RuntimeKind::Lxc);
        }
        let web = world.state.cluster.grains.get_mut(&WEB).unwrap();
        set_workload(&mut web.spec, application(App::default()));
        (web.spec.resources.memory, web.spec.resources.disk) = Default::default();
        web.size.disk_limit = Bytes(10 << 30);
        let mut report = running();
        report.run.as_mut().unwrap().memory = Bytes(memory_mib << 20);
        report.data.as_mut().unwrap().live = Some(Bytes(disk_gib << 30));
        world.report_owner(report);
        let pool =
            PoolFacts { used: Bytes(80 << 30), free: Bytes(20 << 30), ..PoolFacts::default() };
        world.state.observed.nodes.get_mut(&NodeId(2)).unwrap().pool = Some(pool);
        let reasons = world.reasons();
        assert_eq!(reasons.len(), usize::from(expected.is_some()), "{reasons:?}");
        assert!(expected.is_none_or(|text| reasons[0].contains(text)), "{reasons:?}");
    }
}
