//! Tests when the agent retries a failed action.

use scrap_decide::node::ActionLock;
use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_host::storage::datasets::{DatasetOptions, Datasets};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use scrapd::agent;

use super::lab::{Lab, Node, wait_for};
use super::maintenance::register;

/// Starts a process of an older epoch that survives every kill. Nothing can be started until it is gone.
async fn start_unkillable_process(node: &Node, grain: GrainId) {
    let order = Start {
        grain,
        epoch: Epoch(0),
        command: vec!["sleep".to_owned()],
        env: std::collections::BTreeMap::new(),
        data: std::env::temp_dir(),
        memory: Bytes(0),
        cpu: MilliCpu(0),
        pids: 0,
        deadline: None,
        grace: Span::from_secs(1),
        system: None,
    };
    node.runtime().start(order).await.unwrap();
    node.runtime().set_unkillable(grain, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_spec_skips_failure_backoff() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    let node = &lab.nodes[0];
    let daemon = node.daemon.clone();
    daemon.host.datasets.create(grain, Epoch(1), DatasetOptions::default()).await.unwrap();
    start_unkillable_process(node, grain).await;
    agent::scan_host(&daemon.host, &daemon.agent).await.unwrap();
    daemon.agent.with(|state| state.registered = Some(0));
    tokio::spawn(agent::run(daemon.local_node(), Span::ZERO, daemon.shutdown.clone()));
    let lock = ActionLock::Run(grain);
    // The start has failed. Postpone the next attempt indefinitely.
    let postponed = async || {
        daemon.agent.with(|state| {
            let busy = state.facts.busy.contains(&lock);
            let failure = state.facts.failed.get_mut(&lock).filter(|_| !busy);
            failure.map(|failure| failure.retry_at = BootTime(u64::MAX)).is_some()
        })
    };
    wait_for("the start to fail", postponed).await;
    node.runtime().set_unkillable(grain, false);
    let patch = ("content-type", "application/merge-patch+json");
    let changed = r#"{"spec":{"env":{"COLOUR":"blue"}}}"#;
    lab.send("PATCH", "/v1/grains/web?force=true", &[patch], changed).await.ok(200);
    wait_for("the grain to run in its epoch", async || {
        let listing = node.runtime().list().await.unwrap();
        let mut instances = listing.instances.iter();
        instances.any(|it| it.epoch == Epoch(1) && it.state == InstanceState::Running)
    })
    .await;
}

/// A client shows this output as the reason of a failed restart.
#[tokio::test(flavor = "multi_thread")]
async fn log_of_the_last_start_contains_no_earlier_output() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    register(&lab).await;
    let node = &lab.nodes[0];
    let daemon = node.daemon.clone();
    let path = "/v1/grains/web/logs?tail=9&lastStart=true";
    lab.get(path).await.ok(409);
    daemon.host.datasets.create(grain, Epoch(1), DatasetOptions::default()).await.unwrap();
    agent::scan_host(&daemon.host, &daemon.agent).await.unwrap();
    daemon.agent.with(|state| state.registered = Some(0));
    tokio::spawn(agent::run(daemon.local_node(), Span::ZERO, daemon.shutdown.clone()));
    wait_for("the grain to run", async || node.runtime().order(grain).is_some()).await;
    node.runtime().write_log(grain, "earlier\n");
    assert_eq!(lab.get(path).await.ok(200).text, "earlier\n");
    lab.send("POST", "/v1/grains/web/restart", &[], "").await.ok(202);
    wait_for("the restart", async || lab.get(path).await.ok(200).text.is_empty()).await;
    node.runtime().write_log(grain, "now\n");
    assert_eq!(lab.get(path).await.ok(200).text, "now\n");
    assert_eq!(lab.get("/v1/grains/web/logs").await.ok(200).text, "earlier\nnow\n");
}

/// Waits for a complete round of the agent.
async fn wait_for_round(node: &Node) {
    // The first round that ends may have started earlier.
    for _ in 0..2 {
        node.daemon.agent.with(|state| state.reports = None);
        node.daemon.agent.wake();
        let ended = async || {
            node.daemon.agent.with(|state| state.reports.iter().any(|reports| !reports.is_empty()))
        };
        wait_for("a round of the agent", ended).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_does_nothing_before_registration_is_applied() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    let node = &lab.nodes[0];
    let daemon = node.daemon.clone();
    daemon.host.datasets.create(grain, Epoch(1), DatasetOptions::default()).await.unwrap();
    agent::scan_host(&daemon.host, &daemon.agent).await.unwrap();
    // The registration is committed, but this node has not applied it yet.
    daemon.agent.with(|state| state.registered = Some(lab.index() + 1));
    tokio::spawn(agent::run(daemon.local_node(), Span::ZERO, daemon.shutdown.clone()));
    for _ in 0..3 {
        wait_for_round(node).await;
        let busy = daemon.agent.with(|state| state.facts.busy.contains(&ActionLock::Run(grain)));
        let instances = node.runtime().list().await.unwrap().instances;
        assert!(!busy && instances.is_empty(), "the agent acts on outdated state: {instances:?}");
    }
    // Any further entry completes the registration.
    lab.post("/v1/grains", &super::lab::manifest("other")).await.ok(202);
    wait_for("the grain to run", async || {
        !node.runtime().list().await.unwrap().instances.is_empty()
    })
    .await;
}

/// A daemon that registers again after it lost its lease was not restarted, so `registered` stays the same. The cluster
/// uses this value to find out which nodes were started after a power failure of all nodes.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_registration_does_not_count_as_restart() {
    let lab = Lab::one().await;
    let daemon = lab.nodes[0].daemon.clone();
    let me = || daemon.consensus.read(|cluster| cluster.nodes[&daemon.me].clone());
    let facts = me().facts;
    tokio::spawn(agent::renewals(daemon.renewer(facts), daemon.shutdown.clone()));
    wait_for("the registration", async || me().boot.is_some()).await;
    let first = me();
    wait_for("the agent to notice it", async || daemon.agent.with(|state| state.boot.is_some()))
        .await;
    daemon.agent.with(|state| state.boot = None);
    wait_for("another registration", async || me().since > first.since).await;
    assert_ne!(me().boot, first.boot);
    assert_eq!(me().registered, first.registered);
}
