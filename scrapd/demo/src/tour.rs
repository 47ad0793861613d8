//! A tour of a running demo: migrates a web site under load and cuts the power of its node. Then it compares what the
//! cluster reports with what a client has measured. It uses only the API and the address of the guestbook.

mod ledger;
mod report;
mod visitor;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use scrap_host::os::clock;
use scrap_schema::api::{
    ApplyView, ClusterView, DryRun, GrainState, GrainView, MigrateBody, NodeState, NodeView,
    OperationView, OrphanView,
};
use scrap_schema::id::Name;
use scrap_schema::operation::OperationState;
use scrap_schema::unit::Span;
use uuid::Uuid;

use super::api::DemoClient;
use super::layout::Layout;
use super::supervise::kill_node;
use super::{ports, verbs};
use crate::failure::error_with_hint;
use crate::print_line;
use ledger::describe_understated_loss;
use report::{FailoverReport, MigrationReport, TourReport};
use visitor::Visitor;

const POLICY: &str = include_str!("../../../docs/examples/policy-demo.yaml");
const GUESTBOOK: &str = include_str!("../../../docs/examples/guestbook.yaml");
const SITE: [(&str, &str); 2] = [
    ("index.html", include_str!("../../../docs/examples/guestbook/index.html")),
    ("style.css", include_str!("../../../docs/examples/guestbook/style.css")),
];
/// The port of the guestbook in its manifest.
const PORT: &str = "7300";
/// Path of the grain in the API.
const GRAIN: &str = "/v1/grains/guestbook";
/// Time limit until a grain is ready.
const READY: Duration = Duration::from_secs(90);
/// Time limit for a migration.
const MOVE: Duration = Duration::from_secs(180);
/// Time limit for a failover: the countdown of the lease and a start.
const FAILOVER: Duration = Duration::from_secs(120);
/// Maximum age of the copies before the tour continues, in milliseconds.
const YOUNG_MS: u64 = 10_000;

/// Runs the tour.
pub(super) async fn tour(layout: &Layout) -> anyhow::Result<()> {
    let api = DemoClient::of(layout)?;
    let up: anyhow::Result<ClusterView> = api.get("/v1/cluster").await;
    if let Err(error) = up {
        let message = format!("no demo is running in `{}`: {error:#}", layout.dir.display());
        return Err(error_with_hint(message, format!("start one with `{} up`", layout.command())));
    }
    api.wait_for_all(READY).await?;
    let url = format!("http://127.0.0.1:{}", layout.guestbook_port());

    print_line("1. Launch a grain: a small web site with a guestbook.");
    apply(&api, layout).await?;
    let grain = wait_until_protected(&api).await.context("the guestbook is not ready")?;
    upload(&url).await?;
    let run: String = Uuid::now_v7().simple().to_string().chars().skip(20).collect();
    let visitor = Visitor::start(url.clone(), run)?;
    visitor.wait_for_answers(50, READY).await?;
    print_line(format!(
        "   {url} runs on node {}. A client adds up to 50 entries per second.",
        node(&grain)?
    ));

    print_line("2. Migrate the grain to another node under this load.");
    let migration = migrate(&api, &visitor).await?;
    print_line(format!(
        "   {} -> {}, measured downtime {} ms",
        migration.from, migration.to, migration.outside_ms
    ));

    wait_until_protected(&api).await.context("the guestbook is not ready after its migration")?;
    visitor.wait_for_answers(100, READY).await?;
    let (failover, orphan) = power_cut(&api, layout, &visitor).await?;
    let grain = wait_until_protected(&api)
        .await
        .context("the guestbook is not ready after its failover")?;

    let ledger = visitor.ledger();
    let lost_in_all = ledger.lost_entries(&visitor.list_entries().await?).entries;
    drop(visitor);
    let report = TourReport {
        signed: ledger.acknowledged.len(),
        lost_in_all,
        double_run: ledger.split_brain_evidence(),
        now_on: node(&grain)?,
        copies: grain.status.copies.iter().map(|copy| copy.node.clone()).collect(),
        migration,
        failover,
        orphan,
        url,
    };
    print_line(report.text());
    let broken = report.violations();
    super::supervise::print_next_steps(layout);
    ensure!(broken.is_empty(), "the cluster violated its guarantees:\n  {}", broken.join("\n  "));
    Ok(())
}

fn node(grain: &GrainView) -> anyhow::Result<Name> {
    grain.status.node.clone().context("the grain has no node")
}

/// Applies the policy and the grain, with the port of this demo.
async fn apply(api: &DemoClient, layout: &Layout) -> anyhow::Result<()> {
    let port = layout.guestbook_port();
    if api.get::<GrainView>(GRAIN).await.is_err() {
        ports::check_guestbook(layout)?;
    }
    let manifests = format!("{POLICY}---\n{}", GUESTBOOK.replace(PORT, &port.to_string()));
    let applied: ApplyView = api.post("/v1/apply", "application/yaml", manifests).await?;
    for item in &applied.items {
        let (kind, action) =
            (item.kind.to_lowercase(), format!("{:?}", item.action).to_lowercase());
        print_line(format!("   {kind} {}: {action}", item.name));
    }
    Ok(())
}

/// Waits until the grain runs and all its copies are recent.
async fn wait_until_protected(api: &DemoClient) -> anyhow::Result<GrainView> {
    api.wait_for(GRAIN, READY, |grain: GrainView| {
        let status = &grain.status;
        let young = |lag: Option<u64>| lag.is_some_and(|lag| lag <= YOUNG_MS);
        if status.state != GrainState::Running {
            return Err(format!("its state is {:?}", status.state));
        }
        if status.copies.len() < 2 || !status.copies.iter().all(|copy| young(copy.lag_ms)) {
            return Err(format!(
                "it has {} copies, with a lag of {:?} ms",
                status.copies.len(),
                status.lag_ms
            ));
        }
        Ok(grain)
    })
    .await
}

async fn upload(url: &str) -> anyhow::Result<()> {
    let http = scrap_wire::plain_client().timeout(Duration::from_secs(10)).build()?;
    for (name, text) in SITE {
        let put = http.put(format!("{url}/{name}")).body(text).send().await;
        put.and_then(reqwest::Response::error_for_status)
            .with_context(|| format!("cannot upload `{name}`"))?;
    }
    Ok(())
}

async fn migrate(api: &DemoClient, visitor: &Visitor) -> anyhow::Result<MigrationReport> {
    let path = format!("{GRAIN}/migrate");
    let body = |dry_run| serde_json::to_string(&MigrateBody { dry_run, ..MigrateBody::default() });
    let plan: DryRun = api.post(&path, "application/json", body(true)?).await?;
    plan.steps.iter().for_each(|step| print_line(format!("   plan: {step}")));
    if let Some(ms) = plan.expected_downtime_ms {
        print_line(format!("   plan: expected downtime about {}", Span::from_ms(ms).rounded()));
    }
    let from = node(&api.get(GRAIN).await?)?;
    let began = clock::boot_time();
    let operation: OperationView = api.post(&path, "application/json", body(false)?).await?;
    let done = finish(api, &operation).await?;
    let ended = visitor.wait_for_answers(10, READY).await?;
    let ledger = visitor.ledger();
    let lost = ledger.lost_entries(&visitor.list_entries().await?);
    Ok(MigrationReport {
        from,
        to: node(&api.get(GRAIN).await?)?,
        expected_ms: plan.expected_downtime_ms,
        inside_ms: done.summary.downtime_ms,
        outside_ms: ledger.longest_gap(began, ended),
        lost: lost.entries,
    })
}

/// Waits until an operation has ended. Fails if the operation failed.
async fn finish(api: &DemoClient, operation: &OperationView) -> anyhow::Result<OperationView> {
    let path = format!("/v1/operations/{}", operation.id);
    let done = api
        .wait_for(&path, MOVE, |view: OperationView| {
            if view.state.is_final() { Ok(view) } else { Err(format!("phase {:?}", view.phase)) }
        })
        .await?;
    if done.state != OperationState::Succeeded {
        bail!("the operation {} {}: {}", done.kind, done.state, done.summary.message);
    }
    Ok(done)
}

/// Cuts the power of the owner, waits for the failover, restarts the owner and finds the orphan.
async fn power_cut(
    api: &DemoClient,
    layout: &Layout,
    visitor: &Visitor,
) -> anyhow::Result<(FailoverReport, Option<OrphanView>)> {
    let before: GrainView = api.get(GRAIN).await?;
    let (owner, epoch) = (node(&before)?, before.status.epoch);
    print_line(format!("3. Cut the power of node {owner}: its daemon and its grains are killed."));
    let cut = clock::boot_time();
    kill_node(layout.node(&owner)?, false).await?;
    let promised = visitor.ledger();
    let back = visitor
        .wait_for("no other node has taken over the guestbook", FAILOVER, |ledger| {
            ledger.epoch() > epoch.0
        })
        .await?;
    let grain: GrainView = api.get(GRAIN).await?;
    let lost = promised.lost_entries(&visitor.list_entries().await?);
    let missing = "the grain runs on another node, but its status contains no failover";
    let reported = grain.status.last_failover.clone().context(missing)?;
    let to = node(&grain)?;
    let outside_ms = visitor.ledger().longest_gap(cut, back);
    print_line(format!("   {owner} -> {to}, measured downtime {:.1} s", seconds(outside_ms)));

    print_line(format!("4. Start node {owner} again."));
    verbs::restart(layout, &owner).await?;
    let path = format!("/v1/nodes/{owner}");
    api.wait_for(&path, READY, |view: NodeView| match view.status.state {
        NodeState::Online => Ok(()),
        other @ (NodeState::Suspect | NodeState::Fenced | NodeState::ShutDown) => {
            Err(format!("node {} is {other:?}", view.metadata.name))
        }
    })
    .await?;
    let orphan = api
        .wait_for("/v1/orphans", READY, |orphans: Vec<OrphanView>| {
            let its = |orphan: &OrphanView| orphan.node == owner && orphan.epoch == epoch;
            orphans.into_iter().find(its).ok_or_else(|| "no orphan is listed".to_owned())
        })
        .await
        .ok();
    let understated = describe_understated_loss(&lost, reported.loss.as_ref());
    Ok((FailoverReport { from: owner, to, outside_ms, lost, reported, understated }, orphan))
}

/// Converts milliseconds to seconds, for display.
fn seconds(ms: u64) -> f64 {
    f64::from(u32::try_from(ms).unwrap_or(u32::MAX)) / 1000.0
}
