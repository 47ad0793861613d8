//! Tests of clusters in which some nodes can only store the copies of a grain: the choice of copies, failovers and
//! messages.

use scrap_schema::api::{ClusterHealth, ForecastOutcome};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::node::{NodeRole, RuntimeKind};
use scrap_schema::operation::Work;
use scrap_schema::spec::FailoverMode;

use super::world::{Fixture, copy, running};
use crate::apply::proposal_policy::require_platform;
use crate::explain::forecast::{Failure, ForecastInput, forecast};
use crate::fixture::{self, WEB, add_template, system_of, text};
use crate::leader::plan::{PlannerInput, place_hint};
use crate::leader::plan_cluster;
use crate::placement::stores_only;
use crate::state::refusal::Refusal;

/// Returns a cluster whose Linux grain runs on n1. `kinds` has a letter for each of n2 and n3: `l` for Linux, `f` for
/// FreeBSD, `a` for Linux on ARM, `p` for a node that only runs programs, and `s` for the role `storage`.
fn mixed(kinds: &str, copies: &[u64]) -> Fixture {
    let mut world = Fixture::with_web();
    world.state.apply_ok(add_template(TemplateId(7), "debian"));
    let cluster = &mut world.state.cluster;
    for (node, kind) in cluster.nodes.values_mut().zip("l".chars().chain(kinds.chars())) {
        node.facts.runtimes = [RuntimeKind::Lxc].into();
        match kind {
            'f' => node.facts.runtimes = [RuntimeKind::Jail].into(),
            'p' => node.facts.runtimes = [RuntimeKind::Process].into(),
            'a' => node.facts.arch = "aarch64".to_owned(),
            's' => node.role = NodeRole::Storage,
            _ => (),
        }
    }
    let web = cluster.grains.get_mut(&WEB).unwrap();
    (web.template, web.spec.workload) = (Some(TemplateId(7)), system_of("debian"));
    web.standbys = copies.iter().copied().map(NodeId).collect();
    set_in_step(&mut world, copies);
    world
}

/// Reports that only these nodes have the data.
fn set_in_step(world: &mut Fixture, nodes: &[u64]) {
    let mut report = running();
    report.copies = nodes.iter().map(|node| (NodeId(*node), copy(0))).collect();
    world.report_owner(report);
    for node in nodes {
        world.state.report(*node, [(WEB, fixture::copy("1.5"))].into());
    }
}

fn require_copies(world: &mut Fixture, copies: u32) {
    world.state.cluster.policies.values_mut().for_each(|it| it.policy.replicate.copies = copies);
}

#[test]
fn node_stores_only_if_it_lacks_role_system_or_processor() {
    for (kinds, expected) in [
        ("ll", None),
        ("fl", Some("is freebsd, but the template is for linux")),
        ("al", Some("is aarch64, but the template is for x86_64")),
        ("pl", Some("cannot run this template")),
        ("sl", Some("has a role that does not allow it")),
    ] {
        let state = mixed(kinds, &[]).state;
        let why = stores_only(&state.cluster, state.grain_state(WEB), NodeId(2));
        assert_eq!(why.map(|why| why.to_string()).as_deref(), expected, "{kinds}");
    }
}

#[test]
fn leader_keeps_a_copy_on_a_node_that_can_run_the_grain() {
    type Nodes = &'static [u64];
    let cases: [(&str, &str, u32, Nodes, Nodes, Nodes); 9] = [
        ("first copy", "fl", 1, &[], &[], &[3]),
        ("second copy is only stored", "fl", 2, &[], &[], &[2, 3]),
        ("no other choice", "ff", 1, &[], &[], &[2]),
        ("nothing better exists", "ff", 1, &[3], &[3], &[3]),
        ("a better node exists", "fl", 1, &[2], &[2], &[2, 3]),
        ("its copy is under way", "fl", 1, &[2, 3], &[2], &[2, 3]),
        ("its copy is complete", "fl", 1, &[2, 3], &[2, 3], &[3]),
        ("both can run it", "ll", 1, &[2, 3], &[2, 3], &[2]),
        ("no copies are wanted", "fl", 0, &[2, 3], &[2, 3], &[]),
    ];
    for (case, kinds, wanted, copies, in_step, expected) in cases {
        let mut world = mixed(kinds, copies);
        require_copies(&mut world, wanted);
        set_in_step(&mut world, in_step);
        // The preference of the spec and the failure domain together outweigh the points for running the grain.
        let cluster = &mut world.state.cluster;
        cluster.grains.get_mut(&WEB).unwrap().spec.placement.prefer = Some("n2".parse().unwrap());
        let zone = ("zone".to_owned(), "attic".to_owned());
        cluster.nodes.get_mut(&NodeId(2)).unwrap().labels.extend([zone]);
        cluster.nodes.get_mut(&NodeId(3)).unwrap().facts.cpu.0 = 0;
        let state = &world.state;
        let mut standbys = state.grain_state(WEB).standbys.clone();
        for command in plan_cluster(&state.cluster, &state.observed, state.now).commands {
            if let Command::SetStandbys { standbys: new, .. } = command {
                standbys = new;
            }
        }
        assert_eq!(standbys.iter().map(|node| node.0).collect::<Vec<_>>(), expected, "{case}");
    }
}

#[test]
fn protection_counts_only_copies_that_can_run_the_grain() {
    for (kinds, in_step, reason, health, has_notice) in [
        ("fl", &[2, 3][..], "FailsOver", ClusterHealth::Healthy, false),
        ("fl", &[2], "NoCopyCanRun", ClusterHealth::Degraded, false),
        ("fs", &[2, 3], "NoOtherNodeCanRun", ClusterHealth::Healthy, true),
    ] {
        let mut world = mixed(kinds, &[2, 3]);
        set_in_step(&mut world, in_step);
        let protected = world.web().1.pop().unwrap();
        assert_eq!(protected.reason.to_string(), reason, "{kinds}: {protected:?}");
        assert_eq!(protected.status, Some(reason == "FailsOver"));
        assert_eq!(world.cluster().health, health, "{kinds}: {:?}", world.reasons());
        let notice = "grain web: no failover, because the other nodes can only store copies: add a data node with `runtime = \"lxc\"` on x86_64";
        assert_eq!(world.notices().iter().any(|it| it == notice), has_notice, "{kinds}");
    }
}

#[test]
fn lag_is_that_of_the_copy_to_which_the_grain_would_fail_over() {
    let lag = |kinds| {
        let mut world = mixed(kinds, &[2, 3]);
        let mut report = running();
        report.copies = [(NodeId(2), copy(900)), (NodeId(3), copy(0))].into();
        world.report_owner(report);
        world.with_view_input(|input| input.best_lag(&input.cluster.grains[&WEB]).unwrap().ms())
    };
    assert_eq!(lag("fl") - lag("ll"), 900);
    assert_eq!(lag("ff"), lag("ll"));
}

#[test]
fn grain_with_stored_copies_is_down_if_its_node_is_lost() {
    for (kinds, has_successor) in [("fl", true), ("ff", false)] {
        let mut world = mixed(kinds, &[2, 3]);
        let policies = world.state.cluster.policies.values_mut();
        policies.for_each(|it| it.policy.failover.mode = FailoverMode::Manual);
        let fixture::TestCluster { cluster, observed, now, .. } = &world.state;
        let input = ForecastInput { cluster, observed, voters: &world.raft.voters, now: *now };
        let outcome = forecast(input, Failure::Node("n1".parse().unwrap())).grains[0].outcome;
        let expected = if has_successor { ForecastOutcome::Waits } else { ForecastOutcome::Down };
        assert_eq!(outcome, expected, "{kinds}");
        // The leader cuts the power of a node only for a failover that is possible.
        let view = PlannerInput { cluster, observed, now: *now };
        let (web, owner) = (&cluster.grains[&WEB], &cluster.nodes[&NodeId(1)]);
        assert_eq!(crate::leader::failover::has_copy(view, web, owner), has_successor, "{kinds}");
    }
}

#[test]
fn hint_names_the_missing_node_or_the_way_through_a_stored_copy() {
    for (kinds, is_lost, expected) in [
        ("ff", false, "no other node can run it: add a data node with `runtime = \"lxc\"`"),
        ("fl", false, "`scrapctl place web --explain`"),
        ("fl", true, "no node with a copy can run it: bring node n1 back; if it is lost, move"),
        ("ll", true, "`scrapctl place web --explain`"),
    ] {
        let mut state = mixed(kinds, &[2]).state;
        if is_lost {
            state.fence(1);
        }
        let hint = place_hint(&state.cluster, state.grain_state(WEB));
        assert!(hint.starts_with(expected), "{kinds}: {hint}");
    }
}

#[test]
fn migration_to_the_other_kernel_is_refused_with_the_remaining_choice() {
    for (kinds, expected) in [("fl", "omit `--to`"), ("ff", "no other node can run it")] {
        let state = mixed(kinds, &[2]).state;
        let (web, to) = (state.grain_state(WEB), Some(NodeId(2)));
        let preview = crate::explain::preview::migrate(state.planner_input(), web, to, None);
        let (refused, hint) = (preview.refused.unwrap(), preview.hint.unwrap());
        assert!(refused.starts_with("grain web cannot move there: n2 is freebsd"), "{refused}");
        assert!(hint.starts_with(expected), "{kinds}: {hint}");
    }
}

#[test]
fn orphan_starts_only_on_a_node_that_can_run_it() {
    for (node, running, is_refused) in [(2, true, true), (2, false, false), (3, true, false)] {
        let mut cluster = mixed("fl", &[2, 3]).state.cluster;
        let web = cluster.grains.get_mut(&WEB).unwrap();
        web.spec.set_running(running);
        let mut fork = text("blog");
        fork.spec = web.spec.clone();
        let (node, epoch) = (NodeId(node), Epoch(1));
        for (work, definition) in [
            (Work::Promote { grain: WEB, epoch, node }, None),
            (Work::Fork { grain: GrainId(2), of: WEB, epoch, node }, Some(fork)),
        ] {
            let command = Command::StartOperation { operation: OperationId(9), work, definition };
            let refusal = require_platform(&cluster, &command).err();
            assert_eq!(
                matches!(refusal, Some(Refusal::Impossible { .. })),
                is_refused,
                "{command}"
            );
        }
    }
}
