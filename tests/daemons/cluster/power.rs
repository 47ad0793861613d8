//! Tests of proof that a node is off: a fence agent that cuts its power, one that fails, and the confirmation of an
//! operator.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use scrap_schema::api::{DryRun, EventsView, FenceTest, GrainState, NodeState, NodeView};
use scrap_schema::fence::Power;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;

/// Returns timeouts with which a node is fenced after nearly an hour. An earlier failover did not need the countdown.
fn slow_countdown() -> Timing {
    let ms = Span::from_ms;
    Timing {
        renew: ms(200),
        suspect: ms(3000),
        stop: ms(900_000),
        lease: ms(1_800_000),
        kill: ms(2000),
        tick: ms(300_000),
        ticks: 10,
    }
}

/// Fencing hook for tests. It does not end before the test has ended the node.
struct FencingHook {
    folder: PathBuf,
}

impl FencingHook {
    /// Installs the hook for all nodes. It writes a file when it is called, waits for an exit status, and ends with it.
    fn new(cluster: &LocalCluster) -> anyhow::Result<Self> {
        let folder = cluster.root().join("hooks");
        fs::create_dir_all(&folder)?;
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755))?;
        let script = "#!/bin/sh\n\
             case \"$1\" in\n\
             status) exit 0 ;;\n\
             off) echo \"$2\" > \"$0.asked\"; while ! [ -e \"$0.answer\" ]; do sleep 0.05; done; exit \"$(cat \"$0.answer\")\" ;;\n\
             esac\n\
             exit 9\n";
        let hook = folder.join("cut-power");
        fs::write(&hook, script)?;
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755))?;
        Ok(Self { folder })
    }

    /// Waits until the hook is called to cut the power of a node. Returns the name of the node.
    async fn wait_for_call(&self) -> anyhow::Result<String> {
        let path = self.folder.join("cut-power.asked");
        wait_for(SOON, "the fencing hook is called", async || read_line(&path)).await
    }

    /// Ends every call of the hook with this exit status.
    fn finish(&self, status: u8) -> anyhow::Result<()> {
        let new = self.folder.join("cut-power.new");
        fs::write(&new, status.to_string())?;
        Ok(fs::rename(new, self.folder.join("cut-power.answer"))?)
    }
}

/// Returns the content of a file if it ends with a line break, which is written last.
fn read_line(path: &Path) -> anyhow::Result<Option<String>> {
    let text = fs::read_to_string(path).unwrap_or_default();
    Ok(text.strip_suffix('\n').map(str::to_owned))
}

const WITH_FENCE_AGENT: &str = "apiVersion: scrap/v1\nkind: Node\nmetadata: {name: bob, labels: {zone: bob}}\n\
    spec: {fence: {program: cut-power, protocol: hook, timeout: 60s}}\n";

/// Returns whether an event of the cluster contains this text.
async fn has_event(cluster: &LocalCluster, text: &str) -> anyhow::Result<bool> {
    let response: EventsView = cluster.api.get("/v1/events?limit=1000").await?;
    Ok(response.events.iter().any(|event| event.message.contains(text)))
}

/// Waits until grain book runs on another node than bob.
async fn wait_for_failover(cluster: &LocalCluster) -> anyhow::Result<()> {
    let on_another_node = cluster.wait_for_grain("book", "runs on another node", |grain| {
        grain.status.state == GrainState::Running
            && grain.status.node.as_ref().is_some_and(|node| node.as_str() != "bob")
    });
    on_another_node.await.map(|_| ())
}

#[tokio::test]
async fn power_cut_skips_countdown() -> anyhow::Result<()> {
    let mut cluster =
        LocalCluster::start(LocalClusterSpec::new(3).timing(slow_countdown())).await?;
    let hook = FencingHook::new(&cluster)?;
    cluster.api.apply(WITH_FENCE_AGENT).await?;
    let book = cluster.create_guestbook("bob", 2).await?;
    let test: FenceTest = cluster.api.post("/v1/nodes/bob/fence-test", &json!({})).await?;
    assert_eq!((test.node.as_str(), test.power), ("bob", Power::On));
    let watch = cluster.watch();
    let writer = Writer::start(&book);
    writer.wait_for_writes(50, SOON).await?;

    // The daemon hangs. The grain continues, and would do so for half an hour.
    cluster.node("bob")?.signal(Signal::STOP);
    assert_eq!(hook.wait_for_call().await?, "bob");
    assert!(!cluster.node("bob")?.grain_processes().is_empty());
    assert_eq!(
        cluster.api.grain("book").await?.status.epoch.0,
        1,
        "grain book has failed over before node bob was off"
    );
    cluster.node_mut("bob")?.kill9_with_grains()?;
    hook.finish(0)?;
    wait_for_failover(&cluster).await?;
    writer.wait_for_writes(50, SOON).await?;
    assert!(has_event(&cluster, "node bob is confirmed off by cut-power, run on").await?);
    assert!(
        !has_event(&cluster, "its lease has expired").await?,
        "the cluster has waited for the countdown"
    );
    writer.end().await?;

    cluster.node_mut("bob")?.start()?;
    cluster.wait_for_node_state("bob", NodeState::Online).await?;
    assert_eq!(cluster.api.node("bob").await?.status.off, None);
    cluster.wait_for_copies("book", 2).await?;
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn failed_fence_agent_leaves_the_countdown() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    let hook = FencingHook::new(&cluster)?;
    hook.finish(1)?;
    cluster.api.apply(WITH_FENCE_AGENT).await?;
    cluster.create_guestbook("bob", 2).await?;
    let watch = cluster.watch();
    cluster.node_mut("bob")?.kill9_with_grains()?;
    wait_for_failover(&cluster).await?;
    assert_eq!(hook.wait_for_call().await?, "bob");
    assert!(
        has_event(
            &cluster,
            "cannot cut the power of node bob: `cut-power off` ended with status 1"
        )
        .await?
    );
    assert!(has_event(&cluster, "node bob is fenced: its lease has expired").await?);
    assert!(!has_event(&cluster, "confirmed off").await?);
    watch.end()?;
    cluster.end().await
}

#[tokio::test]
async fn confirm_off_skips_countdown_and_is_rejected_for_running_node() -> anyhow::Result<()> {
    let mut cluster =
        LocalCluster::start(LocalClusterSpec::new(3).timing(slow_countdown())).await?;
    cluster.create_guestbook("bob", 2).await?;
    let path = "/v1/nodes/bob/confirm-off";
    let rejected = cluster.api.send(&ApiRequest::post(path, &json!({"by": "kim"}))).await?;
    assert_eq!(rejected.status, 409, "{}", rejected.body);
    assert!(rejected.body.contains("its lease is renewed"), "{}", rejected.body);

    cluster.node_mut("bob")?.kill9_with_grains()?;
    cluster.wait_for_node_state("bob", NodeState::Suspect).await?;
    // A leader that was just elected first has to receive the reports about all copies.
    wait_for(SOON, "a dry run shows where the grain would start", async || {
        let dry: DryRun = cluster.api.post(path, &json!({"by": "kim", "dryRun": true})).await?;
        let is_start_step = |step: &String| step.starts_with("start grain book on node ");
        Ok(dry.steps.iter().any(is_start_step).then_some(()))
    })
    .await?;
    assert_eq!(cluster.api.node("bob").await?.status.state, NodeState::Suspect);
    let node: NodeView = cluster.api.post(path, &json!({"by": "kim"})).await?;
    assert_eq!(node.status.state, NodeState::Fenced);
    wait_for_failover(&cluster).await?;
    assert!(has_event(&cluster, "node bob is confirmed off by kim").await?);
    cluster.end().await
}
