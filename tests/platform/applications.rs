//! Real applications from Debian's packages, which start as their published images do. Each goes through a first start,
//! a good update, a broken update, a move and a power cut, while a client writes.
//!
//! An application is a directory in `applications` with these files:
//!
//! - `images.sh`, a recipe for `images/build`, with the versions 1 to 3. Version 3 deletes all entries and never
//!   listens.
//! - `compose.yaml`, which uses the variable `VERSION`. Port 80 serves `version N` at `/`, and the entries of
//!   [`WebServer::Busybox`].
//! - `verify VERSION ADDRESS`, which checks the application with its own tools.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use scrap_schema::api::GrainState;
use scrap_schema::spec::app::ALL_SERVICES;
use scrap_tests::cluster::{now, wait_for};
use scrap_tests::platform::web_site::{NETWORK, WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use super::apps::{sh, start_empty_registry};
use super::stacks::build_images;

const APPLICATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/platform/applications");
/// `health.grace` of the versions that work. It is long enough for a busy machine.
const PATIENT: &str = "5m";
/// Pause of the client between two entries, which limits its CPU time.
const PAUSE: Duration = Duration::from_millis(300);

#[tokio::test]
#[ignore = "needs lab"]
async fn postgres_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("postgres").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn mariadb_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("mariadb").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn php_fpm_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("php-fpm").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn s6_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("s6").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn redis_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("redis").await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn mosquitto_keeps_its_entries() -> anyhow::Result<()> {
    keeps_its_entries("mosquitto").await
}

async fn keeps_its_entries(name: &str) -> anyhow::Result<()> {
    let recipe = format!("{APPLICATIONS}/{name}");
    // The lab cannot download packages.
    build_images(&[&recipe]).await?;
    // On zfs-fuse, an entrypoint cannot change an owner.
    let datasets = if std::fs::exists("/dev/zfs")? { "zfs" } else { "dir" };
    let lab = Lab::start(LabSpec::default().option("--datasets", datasets)).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(1))).await?;
    let folder = tempfile::tempdir()?;
    let mut registry = start_empty_registry(folder.path()).await?;
    build_images(&[&recipe, "127.0.0.1:5000"]).await?;
    sh(folder.path(), &format!("cp -r {recipe} . && chmod -R go+rX {name}")).await?;
    let app = Application {
        lab: &lab,
        site: WebSite::new(name, WebServer::Busybox, 20)?,
        project: folder.path().join(name),
        since: Instant::now(),
        next: Cell::new(1),
        acknowledged: RefCell::default(),
    };
    if let Err(error) = run_steps(&app).await {
        eprintln!("{}", lab.try_ctl(&["logs", name]).await?.combined());
        return Err(error);
    }
    registry.kill().await?;
    lab.end().await
}

async fn run_steps(app: &Application<'_>) -> anyhow::Result<()> {
    let (lab, name) = (app.lab, app.site.name.as_str());
    app.apply(1, PATIENT).await?;
    // A successful `apply` means that the application serves, so this request is not repeated.
    app.write().await.context("the first start")?;
    app.check(1, "the first start").await?;

    app.while_writing(app.apply(2, PATIENT)).await?;
    app.check(2, "the good update").await?;

    let broken = app.while_writing(app.apply(3, "20s")).await;
    let failure = format!("{:#}", broken.err().context("the broken update succeeds")?);
    // On a busy machine, the previous version can also need more than this short grace period.
    ensure!(failure.contains("previous version"), "{failure}");
    app.apply(2, PATIENT).await?;
    app.check(2, "the broken update").await?;

    lab.wait_for_copies(name, 1).await?;
    let owner = lab.owner(name).await?;
    app.while_writing(lab.ctl(&["migrate", name])).await?;
    ensure!(lab.owner(name).await? != owner, "the grain is still on {owner}");
    app.check(2, "the move").await?;

    app.cut_power().await?;
    app.check(2, "the power cut").await
}

/// An application in a lab, and its client.
struct Application<'a> {
    lab: &'a Lab,
    site: WebSite,
    project: PathBuf,
    since: Instant,
    /// Number of the next entry.
    next: Cell<u64>,
    /// Entries that must not be lost.
    acknowledged: RefCell<BTreeSet<u64>>,
}

impl Application<'_> {
    async fn apply(&self, version: u32, grace: &str) -> anyhow::Result<String> {
        let settings = format!(
            "x-scrap:\n  policy: test\n  network: {{name: lan, address: {}}}\n  \
             resources: {{disk: 1GiB}}\n  \
             health: {{service: {{name: {ALL_SERVICES}}}, grace: {grace}}}\n",
            self.site.address
        );
        std::fs::write(self.project.join("compose.override.yaml"), settings)?;
        std::fs::write(self.project.join(".env"), format!("VERSION={version}\nPASSWORD=sesame\n"))?;
        let file = self.project.join("compose.yaml").display().to_string();
        self.lab.ctl(&["apply", "-f", &file]).await
    }

    async fn write(&self) -> anyhow::Result<()> {
        let entry = self.next.replace(self.next.get() + 1);
        self.site.write(entry).await?;
        self.acknowledged.borrow_mut().insert(entry);
        Ok(())
    }

    /// Runs a step while the client writes. Writes may fail meanwhile.
    async fn while_writing<T>(&self, step: impl Future<Output = T>) -> T {
        let client = async {
            loop {
                let _ = tokio::time::timeout(10 * PAUSE, self.write()).await;
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            result = step => result,
            never = client => never,
        }
    }

    /// Checks that this version accepts entries, and has all that were acknowledged.
    async fn check(&self, version: u32, step: &str) -> anyhow::Result<()> {
        let description = format!("the application accepts an entry after {step}");
        wait_for(SOON, &description, async || self.write().await.map(Some)).await?;
        let page = self.lab.sh("client", &format!("curl -fsS -m 60 {}", self.site.address)).await?;
        ensure!(page == format!("version {version}\n"), "after {step}: {page}");
        let (entries, acknowledged) = (self.site.pages().await?, self.acknowledged.take());
        let lost: Vec<_> = acknowledged.difference(&entries).collect();
        ensure!(lost.is_empty(), "{step} has lost the entries {lost:?}");
        let verify = format!("{}/verify {version} {}", self.project.display(), self.site.address);
        self.lab.sh("client", &verify).await.with_context(|| format!("after {step}"))?;
        eprintln!("{:.0?}: {} entries after {step}", self.since.elapsed(), entries.len());
        self.acknowledged.replace(entries);
        Ok(())
    }

    /// Cuts the power of the owner while the client writes. Only entries that the copy lacked may be lost.
    async fn cut_power(&self) -> anyhow::Result<()> {
        let (lab, name) = (self.lab, &self.site.name);
        let (copied, at) = (self.acknowledged.take(), now());
        let owner = lab.owner(name).await?;
        self.while_writing(async {
            lab.wait_for_grain(name, "has a copy of the entries so far", |grain| {
                let is_newer = |lag: u64| lag + 1000 < now().0.abs_diff(at.0);
                grain.status.copies.iter().any(|copy| copy.lag_ms.is_some_and(is_newer))
            })
            .await?;
            lab.run_command(&["kill", &owner]).await
        })
        .await?;
        self.acknowledged.replace(copied);
        lab.wait_for_grain(name, "runs on another node", |grain| {
            let is_elsewhere = grain.status.node.as_ref().is_some_and(|it| it.as_str() != owner);
            grain.status.state == GrainState::Running && is_elsewhere
        })
        .await?;
        Ok(())
    }
}
