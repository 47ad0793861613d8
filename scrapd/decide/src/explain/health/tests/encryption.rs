//! Tests of the reasons and notices about encryption.

use scrap_schema::id::NodeId;
use scrap_schema::node::{NodeEncryption, PlainData, PlainKind};

use super::world::Fixture;

#[test]
fn plain_nodes_are_named_only_in_an_encrypted_cluster() {
    let mut world = Fixture::with_web();
    let about_encryption = |world: &Fixture| {
        Vec::from_iter(world.notices().into_iter().filter(|it| it.contains("encrypt")))
    };
    assert_eq!(about_encryption(&world), [""; 0]);
    let old = PlainData { kind: PlainKind::Replaced, name: "tank/old".to_owned() };
    for (node, plain) in [(1, vec![]), (2, vec![old])] {
        let report = world.state.observed.nodes.get_mut(&NodeId(node)).unwrap();
        report.encryption = Some(NodeEncryption { plain, ..NodeEncryption::default() });
    }
    assert_eq!(
        about_encryption(&world),
        [
            "node n2 keeps the copies from before its encryption unencrypted, in tank/old",
            "node n3 has no disk key, so SCRAP does not encrypt its keys, grains and copies"
        ]
    );
}

#[test]
fn refusal_of_a_locked_node_counts_only_while_it_is_not_online() {
    let mut world = Fixture::with_web();
    world.raft.locked.insert(NodeId(2));
    let is_named = |world: &Fixture| world.reasons().iter().any(|it| it.contains("n2 is locked"));
    assert!(!is_named(&world));
    world.suspect(2, 0);
    assert!(is_named(&world));
}
