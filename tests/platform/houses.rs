//! Nodes that are not in one network: two houses with the same subnet, and a node in another subnet.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Instant;

use scrap_schema::api::GrainView;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::proxy::{ProxyLab, VPS};
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{LabSpec, SOON, template};

const HOUSE_B: [&str; 2] = ["ben", "emil"];
const BOOK: &str = "
{apiVersion: scrap/v1, kind: Policy, metadata: {name: everywhere},
 spec: {replicate: {mode: sync, withoutCopy: wait, copies: 3}, failover: {after: 0s}}}
---
{apiVersion: scrap/v1, kind: Policy, metadata: {name: proxy},
 spec: {replicate: {every: 5s, copies: 3}, failover: {after: 0s, maxDataLoss: 30d}}}
---
{apiVersion: scrap/v1, kind: Grain, metadata: {name: book},
 spec: {template: busybox, network: {name: lan}, resources: {disk: 128MiB}, policy: everywhere,
        ingress: [{port: 80, host: book.home.test, public: true}], health: {http: {port: 80}}}}";

/// A client in the internet that writes pages through the VPS, and verifies the certificate.
struct Writer<'a> {
    it: &'a ProxyLab,
    page: Cell<u64>,
    acknowledged: RefCell<BTreeSet<u64>>,
}

impl Writer<'_> {
    async fn run(&self) -> anyhow::Result<()> {
        loop {
            let page = self.page.replace(self.page.get() + 1);
            let request = format!(
                "-f --connect-timeout 1 -d page https://book.home.test/cgi-bin/book?{page}"
            );
            if self.it.lab.sh("internet", &self.it.curl(VPS, &request)).await.is_ok() {
                self.acknowledged.borrow_mut().insert(page);
            }
        }
    }

    /// Waits for five further pages.
    async fn continues(&self, after: &str) -> anyhow::Result<()> {
        let (first, began) = (self.page.get(), Instant::now());
        let has = async |count: usize| {
            Ok((self.acknowledged.borrow().range(first..).count() >= count).then_some(()))
        };
        wait_for(2 * SOON, &format!("a page is acknowledged after {after}"), async || has(1).await)
            .await?;
        eprintln!("{:.1?} without a write after {after}", began.elapsed());
        wait_for(SOON, "further pages are acknowledged", async || has(5).await).await
    }
}

fn is_in_house_b(grain: &GrainView) -> bool {
    grain.status.node.as_ref().is_some_and(|node| HOUSE_B.contains(&node.as_str()))
}

#[tokio::test]
#[ignore = "needs lab, traefik"]
async fn no_acknowledged_write_is_lost_when_a_house_goes_dark() -> anyhow::Result<()> {
    let file = template::build(WebServer::Busybox, &[]).await?;
    let it =
        ProxyLab::start(LabSpec::default().option("--outside", "houses").option("--nodes", "5"))
            .await?;
    it.lab.import(WebServer::Busybox, &file).await?;
    it.create_public(VPS, "").await?;
    it.lab.apply(BOOK).await?;
    let writer = Writer { it: &it, page: Cell::new(0), acknowledged: RefCell::default() };
    tokio::select! {
        result = writer.run() => result?,
        result = cause_faults(&it, &writer) => result?,
    }
    let pages =
        it.until("internet", &it.curl(VPS, "-f https://book.home.test/cgi-bin/book"), "").await?;
    let pages: BTreeSet<u64> = pages.lines().filter_map(|it| it.parse().ok()).collect();
    let acknowledged = writer.acknowledged.take();
    assert_eq!(
        &acknowledged - &pages,
        BTreeSet::new(),
        "of {} acknowledged pages",
        acknowledged.len()
    );
    eprintln!("all {} acknowledged pages exist", acknowledged.len());
    assert_eq!(it.script(&["orders"]).await?, "1");
    it.lab.end().await
}

async fn cause_faults(it: &ProxyLab, writer: &Writer<'_>) -> anyhow::Result<()> {
    let lab = &it.lab;
    let settle = async |in_b: bool| {
        for grain in ["proxy", "book"] {
            let is_there =
                |it: &GrainView| is_in_house_b(it) == in_b && it.status.operation.is_none();
            lab.wait_for_grain(grain, "is in the house of the proxy", is_there).await?;
            lab.wait_for_copies(grain, 3).await?;
        }
        anyhow::Ok(())
    };
    writer.continues("the start").await?;
    for (node, in_b) in [("emil", true), ("dora", false)] {
        it.ctl(&format!("migrate proxy --to {node}")).await?;
        writer.continues("a move of the proxy").await?;
        settle(in_b).await?;
    }
    let refused = lab.try_ctl(&["migrate", "book", "--to", "ben"]).await?.combined();
    assert!(
        refused.contains("ben is in another house than grain proxy (zone house-a)"),
        "{refused}"
    );

    lab.run_command(&["kill", "dora"]).await?;
    writer.continues("a power cut of the proxy's node").await?;
    lab.run_command(&["start", "dora"]).await?;
    lab.is_online("dora").await?;
    if lab.owner("proxy").await? != "ada" {
        it.ctl("migrate proxy --to ada").await?;
    }
    settle(false).await?;

    lab.sh("router", "ip address del 8.8.8.1/24 dev wan0; ip address add 8.8.8.3/24 dev wan0")
        .await?;
    writer.continues("a new address of the router").await?;
    lab.wait_for_output(&["status"], " HEALTHY ").await?;

    let forecast = it.ctl("forecast --zone house-a").await?;
    eprintln!("{forecast}");
    assert!(
        forecast.contains("it stays public in the other house")
            && !forecast.contains("unreachable"),
        "{forecast}"
    );
    lab.sh("router", "ip link set wan0 down").await?;
    for node in ["ada", "dora"] {
        lab.run_command(&["kill", node]).await?;
    }
    writer.continues("the loss of house a").await?;
    assert!(
        is_in_house_b(&lab.api.grain("proxy").await?)
            && is_in_house_b(&lab.api.grain("book").await?)
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn node_in_another_subnet_only_stores_copies() -> anyhow::Result<()> {
    let lab = crate::start_prepared_lab(
        LabSpec::default().option("--timing", "fast"),
        WebServer::Busybox,
        2,
    )
    .await?;
    lab.run_command(&["daemon", "cleo", "stop"]).await?;
    let other = "ip link add eth1 up type veth peer name other; ip link set other up; ip address add 10.7.0.3/24 dev eth1";
    lab.sh("cleo", &format!("{other}; sed -i 's/^uplink.*/uplink = \"eth1\"/' scrapd.toml"))
        .await?;
    lab.run_command(&["daemon", "cleo", "start"]).await?;
    lab.is_online("cleo").await?;
    // It prefers the wrong node, and has to leave it if it is placed before that node has reported.
    let site = WebSite::new("web", WebServer::Busybox, 74)?.prefer_node("cleo");
    crate::launch(&lab, &site, 2).await?;
    let why = "cleo is in the subnet 10.7.0.0/24, which does not contain network lan";
    lab.wait_for_output(&["migrate", "web", "--to", "cleo"], why).await?;
    let owner = lab.owner("web").await?;
    let other = if owner == "ada" { "ben" } else { "ada" };
    lab.wait_for_output(&["forecast", "--node", &owner], other).await?;
    lab.run_command(&["kill", &owner]).await?;
    wait_for(SOON, "the site responds again", async || Ok(site.front_page().await.ok())).await?;
    assert_eq!(lab.owner("web").await?, other);
    lab.end().await
}
