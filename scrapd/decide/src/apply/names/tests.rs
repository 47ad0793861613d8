//! Table tests of other names for grains and nodes.

use scrap_schema::command::{ApplyItem, Command};
use scrap_schema::id::{GrainId, Name, NodeId, OperationId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::time::Timestamp;

use crate::fixture::{TestCluster, WEB, new_node, text};
use crate::state::cluster::Outcome;
use crate::state::refusal::Refusal;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn rename_grain(grain: GrainId, from: &str, to: &str) -> Command {
    Command::RenameGrain { grain, from: name(from), to: name(to) }
}

fn rename_node(node: u64, from: &str, to: &str) -> Command {
    Command::RenameNode { node: NodeId(node), from: name(from), to: name(to) }
}

fn apply_manifest(named: &str) -> Command {
    let (new_id, operation) = (GrainId(77), OperationId(77));
    let items = vec![ApplyItem::Grain { new_id, operation, definition: text(named) }];
    Command::Apply { items, prune: None, keep_until: Timestamp(5), unchanged_after: None }
}

#[test]
fn renamed_grain_keeps_everything_but_its_name() {
    let mut world = TestCluster::web(&[2]);
    let operation = world.begin(Work::Restart { grain: WEB });
    let before = world.grain_state(WEB).clone();
    assert_eq!(world.apply_ok(rename_grain(WEB, "web", "blog")), Outcome::Done);
    assert_eq!(world.apply_ok(rename_grain(WEB, "web", "blog")), Outcome::Unchanged);
    let after = world.grain_state(WEB);
    assert_eq!(
        (&after.stage, after.epoch, after.started),
        (&before.stage, before.epoch, before.started)
    );
    assert!(after.generation > before.generation, "its owner does not write the new name");
    assert_eq!(world.cluster.operations[&operation].target, name("blog"));
    assert!(world.cluster.grain_named(&name("web")).is_none());
    world.apply_refused(rename_grain(WEB, "web", "site"));
}

#[test]
fn grain_gets_no_name_that_another_one_has() {
    let mut world = TestCluster::web(&[]);
    world.grain(GrainId(2), "blog", 2, &[]);
    let taken = Refusal::NameTaken { what: "grain".to_owned(), name: name("blog") };
    assert_eq!(world.apply_refused(rename_grain(WEB, "web", "blog")), taken);
    // In the trash, names are not unique.
    let keep_until = Timestamp(5);
    world.apply_ok(Command::TrashGrain { grain: WEB, if_index: None, keep_until });
    world.apply_ok(rename_grain(WEB, "web", "blog"));
    world.apply_refused(Command::UndeleteGrain { grain: WEB });
    world.apply_ok(rename_grain(WEB, "blog", "old-blog"));
    world.apply_ok(Command::UndeleteGrain { grain: WEB });
}

#[test]
fn old_manifest_does_not_create_a_second_grain() {
    let mut world = TestCluster::web(&[]);
    world.apply_ok(rename_grain(WEB, "web", "blog"));
    let refusal = world.apply_refused(apply_manifest("web"));
    assert_eq!(refusal.to_string(), "grain `web` is called `blog` now");
    // A user can take the name on purpose. From then on, manifests concern the new grain.
    world.grain(GrainId(2), "web", 2, &[]);
    world.apply_ok(apply_manifest("web"));
    world.apply_ok(Command::TrashGrain {
        grain: GrainId(2),
        if_index: None,
        keep_until: Timestamp(5),
    });
    world.apply_ok(apply_manifest("web"));
}

#[test]
fn two_grains_can_swap_their_names() {
    let mut world = TestCluster::web(&[]);
    world.grain(GrainId(2), "new", 2, &[]);
    world.apply_ok(rename_grain(WEB, "web", "old"));
    world.apply_ok(rename_grain(GrainId(2), "new", "web"));
    world.apply_ok(rename_grain(WEB, "old", "new"));
    assert_eq!(world.cluster.grain_named(&name("web")).map(|grain| grain.id), Some(GrainId(2)));
    assert_eq!(world.cluster.grain_named(&name("new")).map(|grain| grain.id), Some(WEB));
}

#[test]
fn name_with_which_a_node_has_joined_stays_its_own() {
    let mut world = TestCluster::web(&[]);
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.spec.placement.prefer = Some(name("n2"));
    world.apply_ok(rename_node(2, "n2", "attic"));
    assert_eq!(world.grain_state(WEB).spec.placement.prefer, Some(name("attic")));
    let found = |world: &TestCluster, text| world.cluster.node_named(&name(text)).map(|it| it.id);
    assert_eq!([found(&world, "n2"), found(&world, "attic")], [Some(NodeId(2)); 2]);
    let refusal = world.apply_refused(rename_node(3, "n3", "n2")).to_string();
    assert_eq!(refusal, "name `n2` is still used by node attic, which has joined with it");
    let mut node = new_node(4, NodeRole::Data);
    node.name = name("n2");
    world.apply_refused(Command::AddNode { node, token: None });

    world.apply_ok(rename_node(2, "attic", "cellar"));
    assert_eq!([found(&world, "attic"), found(&world, "n2")], [None, Some(NodeId(2))]);
    world.apply_ok(rename_node(2, "cellar", "n2"));
    assert_eq!(world.cluster.nodes[&NodeId(2)].joined_as, None);
    assert_eq!(world.apply_ok(rename_node(2, "cellar", "n2")), Outcome::Unchanged);
}
