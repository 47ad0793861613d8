//! Tests of views, compared as text.

use expect_test::expect;
use scrap_decide::leader::{Blocked, BlockedReason, Subject};
use scrap_decide::state::cluster::{Liveness, Node};
use scrap_schema::api::{ClusterHealth, GrainState, NodeState};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::*;

mod world;

use world::*;

#[test]
fn grain_view_contains_all_fields() {
    let input = Fixture::with_web();
    let view = input.with_view_input(|sight| grain(sight, input.web()));
    expect![[r#"
        {
          "apiVersion": "scrap/v1",
          "kind": "Grain",
          "metadata": {
            "name": "web",
            "id": "00000000000000000000000007",
            "created": "2023-11-14T22:13:20.000Z",
            "modifyIndex": 7,
            "generation": 1
          },
          "spec": {
            "template": "process",
            "command": [
              "web"
            ],
            "resources": {
              "cpu": 0.1,
              "memory": "64MiB",
              "disk": "1GiB"
            },
            "health": {
              "tcp": {
                "port": 80
              },
              "every": "10s",
              "grace": "30s"
            },
            "protect": "standard",
            "stop": {
              "timeout": "10s"
            },
            "running": true
          },
          "status": {
            "state": "running",
            "node": "n1",
            "epoch": 1,
            "conditions": [
              {
                "type": "Placed",
                "status": true,
                "reason": "Assigned",
                "message": "assigned to n1 in epoch 1",
                "severity": "info"
              },
              {
                "type": "Ready",
                "status": true,
                "reason": "Running",
                "message": "it is running on n1",
                "severity": "info",
                "since": "2023-11-14T22:13:20.000Z"
              },
              {
                "type": "Healthy",
                "status": true,
                "reason": "CheckPassed",
                "message": "its health check passes",
                "severity": "info"
              },
              {
                "type": "Replicated",
                "status": true,
                "reason": "UpToDate",
                "message": "2 copies, the oldest 500 ms old",
                "severity": "info"
              },
              {
                "type": "Protected",
                "status": true,
                "reason": "FailsOver",
                "message": "at most the last 200 ms of writes would be lost",
                "severity": "info"
              }
            ],
            "copies": [
              {
                "node": "n2",
                "lagMs": 200,
                "snapshot": "0000000000000005",
                "pending": "0B",
                "reachable": true
              },
              {
                "node": "n3",
                "lagMs": 500,
                "snapshot": "0000000000000005",
                "pending": "0B",
                "reachable": true
              }
            ],
            "lagMs": 200,
            "usage": {
              "cpu": 0.02,
              "memory": "30MiB",
              "disk": "3MiB",
              "snapshots": "2MiB",
              "restarts": 0
            },
            "snapshots": [],
            "downtime": {
              "since": "2023-11-14T22:13:20.000Z",
              "usedMs": 0,
              "outages": 0,
              "stoppedMs": 0,
              "dataLossMs": 0
            },
            "started": "2023-11-14T22:13:20.000Z"
          }
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&view).unwrap());
}

#[test]
fn migration_contains_its_progress() {
    let mut input = Fixture::with_web();
    let work = Work::Migrate { grain: WEB, to: Some(NodeId(2)) };
    input.run(Command::StartOperation { operation: MOVE, work, definition: None });
    let (epoch, operation, to) = (Epoch(1), MOVE, NodeId(2));
    input.run(Command::BeginMigration { grain: WEB, epoch, operation, to });
    let mut report = running();
    let copy = report.copies.get_mut(&to).unwrap();
    copy.sending = Some((Bytes(64 << 20), Bytes(256 << 20)));
    copy.pending = Bytes(200 << 20);
    input.report_owner(report);
    let web = input.with_view_input(|sight| grain(sight, input.web())).status;
    assert_eq!((web.state, web.moving_to), (GrainState::Moving, Some("n2".parse().unwrap())));
    let view =
        input.with_view_input(|sight| super::operation(sight, &sight.cluster.operations[&MOVE]));
    expect![[r#"
        {
          "text": "round 2 to n2: 64.0 MiB of 256.0 MiB",
          "bytes": "64MiB",
          "totalBytes": "256MiB",
          "rate": "100MiB",
          "expectedDowntimeMs": 2300
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&view.progress).unwrap());
    assert_eq!((view.target.as_str(), view.cancellable), ("grains/web", true));
}

#[test]
fn unmeasured_pending_bytes_are_unknown() {
    let mut input = Fixture::with_web();
    let pending = |input: &Fixture| {
        input.with_view_input(|sight| {
            grain(sight, &sight.cluster.grains[&WEB]).status.copies[0].pending
        })
    };
    assert_eq!(pending(&input), Some(Bytes(0)));
    input.now = at(15_000);
    assert_eq!(pending(&input), None);
    let step = input.with_view_input(|sight| {
        let web = &sight.cluster.grains[&WEB];
        let to = Some(NodeId(2));
        let plan = scrap_decide::explain::preview::migrate(sight.planner_input(), web, to, None);
        plan.steps[0].clone()
    });
    expect!["copy the missing data of grain web to node n2 without stopping it (0 B and the writes of the last 15 s)"]
        .assert_eq(&step);
}

#[test]
fn phases_contain_their_duration() {
    let input = Fixture::with_web();
    let view = input.with_view_input(|sight| operation(sight, &sight.cluster.operations[&CREATE]));
    assert!(view.phases.iter().all(|phase| phase.took_ms.is_some()), "{:?}", view.phases);
    assert_eq!((view.phase, view.cancellable), (None, false));
    assert_eq!(view.summary.message, "grain web is running on node n1");
}

#[test]
fn node_view_contains_state_role_and_grains() {
    let mut input = Fixture::with_web();
    let view = input.with_view_input(|sight| node(sight, &sight.cluster.nodes[&NodeId(1)]));
    assert_eq!((view.status.state, view.status.raft.as_str()), (NodeState::Online, "leader"));
    assert_eq!(view.status.grains, ["web".parse().unwrap()]);
    assert_eq!((view.status.silent_ms, view.status.reserved.memory), (Some(0), Bytes(64 << 20)));
    input.observed.nodes.remove(&NodeId(2));
    let other = input.with_view_input(|sight| node(sight, &sight.cluster.nodes[&NodeId(2)]));
    assert_eq!((other.status.copies, other.status.usage), (vec!["web".parse().unwrap()], None));
    assert_eq!(other.status.raft, "voter");
}

#[test]
fn node_that_is_not_online_has_no_usage() {
    let input = Fixture::with_web();
    let usage = |liveness| {
        input.with_view_input(|sight| {
            node(sight, &Node { liveness, ..sight.cluster.nodes[&NodeId(2)].clone() }).status.usage
        })
    };
    assert!(usage(Liveness::Online).is_some());
    assert_eq!(usage(Liveness::Fenced { last_contact: Timestamp::default() }), None);
}

#[test]
fn fenced_node_was_last_seen_at_its_last_renewal() {
    let mut input = Fixture::with_web();
    let last_contact = at(0).wall;
    input.cluster.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Fenced { last_contact };
    input.now = at(60_000);
    let silent = |input: &Fixture| {
        let view = input.with_view_input(|sight| node(sight, &sight.cluster.nodes[&NodeId(2)]));
        view.status.silent_ms
    };
    // The leader received the last report after 1 s.
    assert_eq!(silent(&input), Some(59_000));
    input.observed.nodes.remove(&NodeId(2));
    assert_eq!(silent(&input), Some(60_000));
}

#[test]
fn cluster_view_has_the_health_of_the_cluster() {
    let mut input = Fixture::with_web();
    let view = input.with_view_input(|input| super::cluster(input, &[])).unwrap();
    assert_eq!((view.health, view.reasons.len()), (ClusterHealth::Healthy, 0));
    assert_eq!((view.nodes_online, view.grains_running), (Some(3), Some(1)));
    assert_eq!((view.nodes, view.grains_wanted, view.grains), (3, 1, 1));
    assert_eq!((view.worst_lag_ms, view.worst_lag_grain), (Some(200), "web".parse().ok()));
    input.raft.leader = None;
    let view = input.with_view_input(|input| super::cluster(input, &[])).unwrap();
    assert_eq!((view.health, view.reasons.len()), (ClusterHealth::Critical, 1));
    assert_eq!((view.nodes_online, view.grains_running), (None, None));
}

#[test]
fn views_contain_blocked_work() {
    let mut input = Fixture::with_web();
    let (subject, owner) = (Subject::Grain(WEB), "n1".to_owned());
    input.waiting.push(Blocked { subject, reason: BlockedReason::OwnerSilent { owner } });
    let waiting = input.with_view_input(|sight| grain(sight, input.web())).status.waiting.unwrap();
    assert_eq!(waiting.subject, "grain web");
    assert_eq!(waiting.reason, "its owner, node n1, is not online");
    assert_eq!(
        input.with_view_input(|input| super::cluster(input, &[])).unwrap().waiting,
        [waiting]
    );
}
