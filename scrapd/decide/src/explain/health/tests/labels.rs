//! Tests of the messages about a grain that only its owner can run, and about unknown nodes.

use scrap_schema::api::{ApplyAction, ApplyResult};
use scrap_schema::command::ApplyItem;
use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::unit::Span;

use super::world::Fixture;
use crate::explain::health::{apply_notes, conditions, grain_state};
use crate::explain::preview;
use crate::fixture::{WEB, text};
use crate::leader::plan::{Blocked, BlockedReason, Subject};

const MISSING: &str = "no other node has the label disk=ssd";

/// Creates a cluster whose grain requires a label that these nodes have. Node 1 owns the grain.
fn with_label_on(nodes: &[u64]) -> Fixture {
    let mut world = Fixture::with_web();
    let cluster = &mut world.state.cluster;
    let label = || ("disk".to_owned(), "ssd".to_owned());
    cluster.grains.get_mut(&WEB).unwrap().spec.placement.require.extend([label()]);
    for node in nodes {
        cluster.nodes.get_mut(&NodeId(*node)).unwrap().labels.extend([label()]);
    }
    world
}

#[test]
fn messages_name_a_label_that_only_the_owner_has() {
    for (nodes, is_named) in [(&[1][..], true), (&[1, 2], false)] {
        let world = with_label_on(nodes);
        let texts = world.with_view_input(|input| {
            let web = &input.cluster.grains[&WEB];
            let reason = BlockedReason::FailoverDelay { owner: "n1".to_owned(), left: Span::ZERO };
            let delay = Blocked { subject: Subject::Grain(WEB), reason }.hint(input.cluster);
            let migration = preview::migrate(input.planner_input(), web, None, None);
            let protected = conditions(input, web, grain_state(input, web)).pop();
            [delay, migration.hint, protected.map(|it| it.message)].map(Option::unwrap_or_default)
        });
        assert_eq!(texts.clone().map(|it| it.contains(MISSING)), [is_named; 3], "{texts:?}");
    }
}

#[test]
fn preview_of_a_drain_waits_for_a_grain_that_no_other_node_can_run() {
    for (nodes, waits) in [(&[1][..], true), (&[1, 2], false)] {
        let drain = with_label_on(nodes)
            .with_view_input(|input| preview::drain(input.planner_input(), NodeId(1)));
        assert_eq!((drain.waits, drain.refused.is_some()), (waits, waits), "{drain:?}");
    }
}

#[test]
fn apply_warns_of_a_preferred_node_that_does_not_exist() {
    let world = Fixture::with_web();
    for (node, is_unknown) in [("n2", false), ("n9", true)] {
        let mut definition = text("blog");
        definition.spec.placement.prefer = Some(node.parse().unwrap());
        let result = ApplyResult {
            kind: "Grain".to_owned(),
            name: definition.name.clone(),
            action: ApplyAction::Created,
            operation: None,
            changes: Vec::new(),
            restart: Vec::new(),
        };
        let items =
            [ApplyItem::Grain { new_id: GrainId(8), operation: OperationId(80), definition }];
        let notes = world
            .with_view_input(|input| apply_notes(input, input.cluster, &items, &[result], true));
        let is_named = notes.iter().any(|note| note.starts_with("grain blog prefers node n9"));
        assert_eq!(is_named, is_unknown, "{notes:?}");
    }
}
