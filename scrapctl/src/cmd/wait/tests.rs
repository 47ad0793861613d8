//! Tests for the arguments of `wait` and its conditions.

use scrap_schema::api::*;

use super::*;
use crate::values::*;

/// Returns the message and the hint with which invalid arguments are rejected.
fn usage_error(target: &str, condition: Option<&str>) -> String {
    match parse(target, condition) {
        Err(CommandFailure::Usage { message, hint }) => {
            hint.map_or(message.clone(), |hint| format!("{message}; {hint}"))
        }
        other => panic!("{target} {condition:?}: {other:?}"),
    }
}

#[test]
fn arguments_are_parsed_to_a_target_and_a_condition() {
    let web = || name("web");
    let check = |target: &str, condition: &str, expected: WaitTarget| {
        assert_eq!(parse(target, Some(condition)).unwrap(), expected);
    };
    check("grain/web", "running", WaitTarget::Grain(web(), GrainCondition::Running));
    check(
        "grain/web",
        "moved-to=cy",
        WaitTarget::Grain(web(), GrainCondition::MovedTo(name("cy"))),
    );
    check("node/web", "drained", WaitTarget::Node(web(), NodeCondition::Drained));
    check("cluster", "quorum", WaitTarget::Cluster(ClusterCondition::Quorum));
    let id = OperationId(9);
    assert_eq!(parse(&format!("op/{id}"), None).unwrap(), WaitTarget::Operation(id));
}

#[test]
fn invalid_arguments_are_rejected_with_a_hint() {
    assert_eq!(
        usage_error("grain/web", Some("runing")),
        "unknown condition `runing` for a grain; did you mean `running`?"
    );
    assert_eq!(
        usage_error("node/ada", Some("happy")),
        "unknown condition `happy` for a node; the conditions are online, fenced, drained"
    );
    assert_eq!(usage_error("grain/web", None), "no condition for `grain/web`: use --for=CONDITION");
    assert!(usage_error("web", Some("running")).starts_with("invalid target `web`"));
    assert!(usage_error("grain/Web", Some("running")).contains("only a-z"));
    assert!(usage_error("op/1", None).contains("26 characters"));
}

#[test]
fn grain_that_starts_is_not_running_yet() {
    let mut grain = grain("web");
    assert_eq!(grain_lacks(&grain, &GrainCondition::Running), None);
    grain.status.state = GrainState::Starting;
    assert_eq!(
        grain_lacks(&grain, &GrainCondition::Running),
        Some("it is starting on ada".to_owned())
    );
    grain.status.waiting = Some(WaitingView {
        subject: "grain web".to_owned(),
        reason: "no node has room".to_owned(),
        hint: None,
    });
    assert_eq!(
        grain_lacks(&grain, &GrainCondition::Running),
        Some("it is starting on ada: no node has room".to_owned())
    );
}

#[test]
fn grain_whose_node_has_not_reported_may_not_run() {
    let mut grain = grain("web");
    for condition in &mut grain.status.conditions {
        (condition.status, condition.reason) = (None, ConditionReason::NotHeardYet);
    }
    for wanted in [GrainCondition::Running, GrainCondition::Healthy] {
        assert!(grain_lacks(&grain, &wanted).is_some(), "{wanted:?}");
    }
}

#[test]
fn migration_ends_when_the_grain_is_stable_on_its_target() {
    let mut grain = grain("web");
    let to = GrainCondition::MovedTo(name("cy"));
    assert!(grain_lacks(&grain, &to).is_some());
    grain.status.node = Some(name("cy"));
    grain.status.state = GrainState::Starting;
    assert!(grain_lacks(&grain, &to).is_some());
    grain.status.state = GrainState::Running;
    assert_eq!(grain_lacks(&grain, &to), None);
}

#[test]
fn replicated_and_healthy_depend_on_the_conditions_of_the_grain() {
    let grain = grain_with_problems();
    assert_eq!(
        grain_lacks(&grain, &GrainCondition::Replicated),
        Some("it is moving on ada: the copy on bob is 14 min old".to_owned())
    );
    assert!(grain_lacks(&grain, &GrainCondition::Healthy).is_some());
    let grain = crate::values::grain("web");
    assert_eq!(grain_lacks(&grain, &GrainCondition::Replicated), None);
    assert_eq!(grain_lacks(&grain, &GrainCondition::Healthy), None);
}

#[test]
fn node_is_drained_when_it_has_no_grains() {
    let mut node = node("ada");
    node.status.draining = true;
    assert_eq!(
        node_lacks(&node, NodeCondition::Drained),
        Some("it is online, draining, with 1 grain".to_owned())
    );
    node.status.grains.clear();
    assert_eq!(node_lacks(&node, NodeCondition::Drained), None);
    assert!(node_lacks(&node, NodeCondition::Fenced).is_some());
}

#[test]
fn cluster_without_a_leader_has_no_quorum() {
    let mut cluster = cluster();
    assert_eq!(cluster_lacks(&cluster, ClusterCondition::Quorum), None);
    assert_eq!(cluster_lacks(&cluster, ClusterCondition::Healthy), None);
    cluster.leader = None;
    cluster.health = ClusterHealth::Degraded;
    assert!(cluster_lacks(&cluster, ClusterCondition::Quorum).is_some());
    assert!(cluster_lacks(&cluster, ClusterCondition::Healthy).is_some());
}
