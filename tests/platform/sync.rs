//! Synchronous replication: every page that a client has an answer for survives, or the cluster has reported before that
//! it does not promise this.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use scrap_schema::api::{GrainState, GrainView, SyncStatus};
use scrap_tests::chaos::sync::{self, SyncOptions};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::post::sync_copy;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tokio::time::Instant;

use crate::{launch, start_prepared_lab};

/// With the timing `fast` and an interval of a second, a copy keeps the snapshots of 11.2 s before its newest one.
const KEPT_BY_COPIES: Duration = Duration::from_secs(12);

/// Returns the policy `test`. Its interval is so long that only rounds bring writes to a copy.
fn policy(keys: &str) -> String {
    format!(
        "{{apiVersion: scrap/v1, kind: Policy, metadata: {{name: test}}, spec: {{\
         replicate: {{every: 1h, alertAfter: 2h, {keys}}}, failover: {{after: 0s, maxDataLoss: 2h}}}}}}"
    )
}

/// Fills the pool of a node with the file `/run/other/filler`, in a dataset that is not SCRAP's.
async fn fill_pool(lab: &Lab, node: &str) -> anyhow::Result<()> {
    let fill = format!(
        "mkdir -p /run/other; zfs create -o mountpoint=/run/other -o compression=off {}-{node}/other; \
         dd if=/dev/urandom of=/run/other/filler bs=1M 2>/dev/null || true",
        lab.name
    );
    lab.sh(node, &fill).await.map(drop)
}

/// The grain `web`, and the pages that it has acknowledged.
struct Book<'a> {
    lab: &'a Lab,
    site: WebSite,
    pages: BTreeSet<u64>,
    last: u64,
}

impl<'a> Book<'a> {
    async fn launch(lab: &'a Lab, keys: &str, copies: usize) -> anyhow::Result<Self> {
        lab.apply(&policy(&format!("mode: sync, copies: {copies}, {keys}"))).await?;
        let site = WebSite::new("web", WebServer::Busybox, 81)?.prefer_node("ada");
        launch(lab, &site, copies).await?;
        let book = Self { lab, site, pages: BTreeSet::new(), last: 0 };
        book.wait_for(SyncStatus::Active).await?;
        Ok(book)
    }

    async fn try_write(&mut self) -> anyhow::Result<()> {
        self.last += 1;
        self.site.write_within(self.last, Duration::from_secs(3)).await?;
        self.pages.insert(self.last);
        Ok(())
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        wait_for(SOON, "a page is acknowledged", async || self.try_write().await.map(Some)).await
    }

    /// Writes pages until all copies have a state from after this time.
    async fn write_until_copied(&mut self, time: Instant) -> anyhow::Result<()> {
        wait_for(SOON, "the copies have a later state", async || {
            self.write().await?;
            let asked = Instant::now();
            let copies = self.lab.api.grain("web").await?.status.copies;
            let is_later = |lag| asked.saturating_duration_since(time) > Duration::from_millis(lag);
            Ok(copies.iter().all(|it| it.lag_ms.is_some_and(is_later)).then_some(()))
        })
        .await
    }

    async fn wait_for(&self, state: SyncStatus) -> anyhow::Result<GrainView> {
        let has_state = |grain: &GrainView| {
            let sync = grain.status.sync.as_ref();
            grain.status.state == GrainState::Running
                && sync.is_some_and(|sync| sync.state == state)
        };
        self.lab.wait_for_grain("web", &format!("is {state}"), has_state).await
    }

    /// Cuts the power of the owner right after an answer, and checks the pages after the failover.
    async fn lose_owner(&mut self) -> anyhow::Result<()> {
        let before = self.wait_for(SyncStatus::Active).await?;
        let owner = self.lab.owner("web").await?;
        self.write().await?;
        self.lab.run_command(&["kill", &owner]).await?;
        let moved = |grain: &GrainView| grain.status.epoch > before.status.epoch;
        let after = self.lab.wait_for_grain("web", "has failed over", moved).await?;
        let loss =
            after.status.last_failover.and_then(|it| it.loss).context("no loss is reported")?;
        assert!(loss.keeps_acknowledged, "{loss:?}");
        self.lab.run_command(&["start", &owner]).await?;
        self.check().await?;
        self.lab.is_online(&owner).await
    }

    async fn check(&self) -> anyhow::Result<()> {
        let stored =
            wait_for(SOON, "the pages can be read", async || self.site.pages().await.map(Some))
                .await?;
        assert_eq!(&self.pages - &stored, BTreeSet::new(), "acknowledged pages are missing");
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grain_keeps_acknowledged_writes_through_failovers_moves_and_restores() -> anyhow::Result<()>
{
    let lab =
        start_prepared_lab(LabSpec::default().option("--timing", "fast"), WebServer::Busybox, 2)
            .await?;
    let refused = lab
        .try_ctl(&["launch", "process", "plain", "--policy", "lossless", "--", "sleep", "9"])
        .await?
        .combined();
    assert!(
        refused.contains("shares the network of its node") && refused.contains("hint:"),
        "{refused}"
    );
    let mut book = Book::launch(&lab, "withoutCopy: wait", 2).await?;
    book.lose_owner().await?;
    lab.wait_for_output(&["info", "web"], "no acknowledged write was lost").await?;

    lab.ctl(&["migrate", "web"]).await?;
    assert!(sync_copy(&lab.api.grain("web").await?).is_some(), "a move leaves a synchronous copy");
    lab.ctl(&["snapshot", "web", "before"]).await?;
    book.write().await?;
    let undone = book.pages.pop_last().context("no page")?;
    lab.ctl(&["restore", "web", "before", "--yes"]).await?;
    lab.ctl(&["exec", "web", "--", "sh", "-c", "echo done >/by-exec"]).await?;
    book.lose_owner().await?;
    assert!(!book.site.pages().await?.contains(&undone), "the failover has undone the restore");
    assert_eq!(lab.ctl(&["exec", "web", "--", "cat", "/by-exec"]).await?, "done\n");

    let copy = sync_copy(&book.wait_for(SyncStatus::Active).await?).context("no copy")?;
    lab.run_command(&["cut", &copy]).await?;
    book.write().await?;
    assert_ne!(sync_copy(&lab.api.grain("web").await?), Some(copy), "another copy has the role");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grain_without_a_copy_is_silent_or_continues_as_its_policy_says() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--witness", "cleo").option("--size", "512M");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    let mut book = Book::launch(&lab, "withoutCopy: wait, timeout: 2s", 1).await?;
    book.write().await?;

    // The grain runs on without its daemon, and no packet leaves it.
    lab.run_command(&["daemon", "ada", "kill"]).await?;
    assert!(book.try_write().await.is_err());
    lab.run_command(&["daemon", "ada", "start"]).await?;
    book.write().await?;
    assert_eq!(lab.owner("web").await?, "ada");

    lab.run_command(&["kill", "ben"]).await?;
    lab.sh("ada", "iptables -t mangle -F").await?;
    let try_all = async || {
        assert!(book.try_write().await.is_err(), "a page was acknowledged without a copy");
        Ok(lab.api.grain("web").await?.status.sync.filter(|it| it.state == SyncStatus::Silent))
    };
    wait_for(SOON, "the grain is silent", try_all).await?;
    lab.wait_for_output(&["status"], "grain web does not answer until another node has its writes")
        .await?;
    let exec = lab.try_ctl(&["exec", "web", "--", "echo", "visible"]).await?;
    assert!(!exec.status.success() && exec.stdout == "visible\n", "{}", exec.combined());
    lab.run_command(&["start", "ben"]).await?;
    book.wait_for(SyncStatus::Active).await?;

    lab.apply(&policy("mode: sync, copies: 1, timeout: 2s")).await?;
    fill_pool(&lab, "ben").await?;
    lab.wait_for_output(&["status"], "% full").await?;
    book.write().await?;
    let state = lab.api.grain("web").await?.status.sync.map(|sync| sync.state);
    assert_eq!(state, Some(SyncStatus::Suspended), "the log has the suspension before the answer");
    lab.wait_for_output(&["status"], "grain web answers without a synchronous copy").await?;
    lab.sh("ben", "rm /run/other/filler").await?;
    book.wait_for(SyncStatus::Active).await?;
    // A slow round must not suspend synchronous replication just before the power cut.
    lab.apply(&policy("mode: sync, copies: 1, withoutCopy: wait")).await?;
    book.lose_owner().await?;

    lab.apply(&policy("copies: 1")).await?;
    let owner = lab.owner("web").await?;
    wait_for(SOON, "the packets are not held any more", async || {
        Ok((!lab.sh(&owner, "nft list ruleset").await?.contains("chain hold")).then_some(()))
    })
    .await?;
    book.write().await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grain_answers_beside_a_foreign_hold_and_after_full_pools() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--size", "256M").option("--timing", "fast");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 2).await?;
    let mut book = Book::launch(&lab, "withoutCopy: wait, timeout: 2s", 2).await?;
    book.write().await?;
    let dataset = lab.dataset_of("ada", "web").await?;
    let list = format!("zfs list -H -o name -t snapshot -r {dataset} | grep round | tail -1");
    let round = lab.sh("ada", &list).await?;
    lab.sh("ada", &format!("zfs hold by-me {round}")).await?;
    wait_for(SOON, "pruning has failed", async || {
        book.write().await?;
        let log = std::fs::read_to_string(lab.dir.join("nodes/ada/scrapd.log"))?;
        Ok(log.contains("has a `zfs hold`").then_some(()))
    })
    .await?;
    book.write().await?;
    lab.sh("ada", &format!("zfs release by-me {round}")).await?;

    let keeping = |count: u32| {
        let kept =
            format!("snapshots: {{keepLast: {count}, keepHourly: 0, keepDaily: 0}}, failover");
        let policy = policy("mode: sync, copies: 2, withoutCopy: wait, timeout: 2s");
        policy.replace("every: 1h", "every: 1s").replace("failover", &kept)
    };
    lab.apply(&keeping(1000)).await?;
    for _ in 0..8 {
        let rewrite = "dd if=/dev/urandom of=/large bs=1M count=8 conv=notrunc,fsync";
        lab.ctl(&["exec", "web", "--", "sh", "-c", rewrite]).await?;
        book.write_until_copied(Instant::now()).await?;
    }
    book.write_until_copied(Instant::now() + KEPT_BY_COPIES).await?;
    fill_pool(&lab, "ben").await?;
    fill_pool(&lab, "cleo").await?;
    lab.wait_for_output(&["forecast", "--node", "ada"], "silent").await?;
    let hint = "by keeping fewer `snapshots`: scrapctl edit policy test";
    wait_for(SOON, "the hint names the policy", async || {
        // A pool can still take a small round.
        let is_silent = book.try_write().await.is_err();
        let status = lab.try_ctl(&["status"]).await?.combined();
        Ok((is_silent && status.contains(hint)).then_some(()))
    })
    .await?;
    fill_pool(&lab, "ada").await?;
    lab.run_command(&["kill", "ada"]).await?;
    lab.wait_for_grain("web", "has failed over", |it| it.status.last_failover.is_some()).await?;
    lab.run_command(&["start", "ada"]).await?;
    lab.wait_for_output(&["status"], "cannot start it yet").await?;
    lab.apply(&keeping(1)).await?;
    book.write().await?;
    lab.wait_for_copies("web", 2).await?;
    book.check().await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn slow_round_is_reported_and_does_not_suspend_the_promise() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--witness", "cleo");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    let mut book = Book::launch(&lab, "timeout: 4s", 1).await?;
    lab.apply(
        "{apiVersion: scrap/v1, kind: Node, metadata: {name: ben}, spec: {streams: {maxRate: 32KiB}}}",
    )
    .await?;
    let write = ["exec", "web", "--", "dd", "if=/dev/urandom", "of=/large", "bs=1k", "count=800"];
    let reported = lab.wait_for_output(&["status"], "grain web has not answered for");
    let client = async {
        loop {
            // The client gives up on most pages, because their answers wait.
            drop(book.try_write().await);
        }
    };
    tokio::select! {
        both = async { tokio::try_join!(lab.ctl(&write), reported) } => drop(both?),
        () = client => (),
    }
    book.write().await?;
    lab.wait_for_output(&["availability", "web"], "no-copy").await?;
    let events = lab.ctl(&["events"]).await?;
    assert!(!events.contains("answers without a synchronous copy"), "{events}");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn postfix_and_postgresql_keep_what_they_have_acknowledged() -> anyhow::Result<()> {
    let faults = sync::FAULTS.map(|(name, ..)| name.to_owned()).into();
    let (policy, timing) = ("lossless".to_owned(), "fast".to_owned());
    assert!(sync::play(SyncOptions { rounds: 9, faults, policy, timing, seed: 1 }).await?);
    Ok(())
}
