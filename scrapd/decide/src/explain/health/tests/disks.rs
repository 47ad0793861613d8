//! Tests of the reasons and notices about disks.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::NodeId;
use scrap_schema::node::{DiskFacts, DiskHealth, MemberRole, PoolMember, Smart};

use super::world::Fixture;

fn failing(id: &str, role: MemberRole, state: &str) -> DiskFacts {
    let (pool, guid, state) = ("tank".to_owned(), id.to_owned(), state.to_owned());
    DiskFacts {
        id: id.to_owned(),
        is_direct: true,
        member: Some(PoolMember { pool, guid, state, role, ..PoolMember::default() }),
        health: DiskHealth::Failing,
        replacement: Some("/dev/new".to_owned()),
        ..DiskFacts::default()
    }
}

fn world(disks: Vec<DiskFacts>) -> Fixture {
    let mut world = Fixture::with_web();
    world.state.observed.nodes.get_mut(&NodeId(2)).unwrap().disks = disks;
    world
}

fn reason(disks: Vec<DiskFacts>) -> Option<Finding> {
    world(disks).cluster().reasons.into_iter().find(|it| it.code == FindingCode::DiskFailing)
}

#[test]
fn hint_depends_on_what_the_disk_holds() {
    let mirrored = || failing("7", MemberRole::Redundant, "ONLINE");
    for (disk, expected) in [
        (mirrored(), "run `zpool replace tank 7 /dev/new` on n2"),
        (DiskFacts { is_direct: false, ..mirrored() }, "tank 7 DEVICE`"),
        (DiskFacts { is_system: true, ..mirrored() }, "tank 7 DEVICE`"),
        (DiskFacts { member: None, ..mirrored() }, "`scrapctl node drain n2`, and follow"),
        (failing("7", MemberRole::Essential, "ONLINE"), "`scrapctl node drain n2`. Then run"),
        (failing("7", MemberRole::Optional, "FAULTED"), "`zpool remove tank 7`"),
    ] {
        let hint = reason(vec![disk]).unwrap().hint.unwrap();
        assert!(hint.contains(expected), "{hint}");
    }
}

#[test]
fn disk_that_is_gone_is_replaced_before_one_that_still_works() {
    let disks =
        [("7", "ONLINE"), ("8", "REMOVED")].map(|it| failing(it.0, MemberRole::Redundant, it.1));
    let reason = reason(disks.into()).unwrap();
    assert_eq!(reason.subjects, ["nodes/n2", "disks/n2/8", "disks/n2/7"]);
    assert!(reason.hint.unwrap().contains("replace tank 8"));
}

#[test]
fn wear_is_only_a_notice() {
    let smart = Some(Smart { wear_percent: Some(120), ..Smart::default() });
    let disks = vec![DiskFacts { path: "/dev/a".to_owned(), smart, ..DiskFacts::default() }];
    assert_eq!(reason(disks.clone()), None);
    let expected = "on node n2, disk at /dev/a has used 120 % of its rated endurance".to_owned();
    assert!(world(disks).notices().contains(&expected));
}
