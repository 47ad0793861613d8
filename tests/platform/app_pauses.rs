//! Faults while an update has stopped one service, and has frozen the other for its snapshot.

use anyhow::{Context as _, ensure};
use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tempfile::TempDir;

use crate::apps::{request, start_registry};

/// `web` appends its version to its page at each start. While `/dev/shm/hold` exists, it does not finish its stop.
const COMPOSE: &str = "name: site
x-scrap: {policy: test, resources: {disk: 1GiB}}
services:
  calm: {image: 'busybox:1.37', command: [sleep, infinity], stop_signal: SIGKILL}
  web:
    image: busybox:1.37
    ports: ['80:80']
    volumes: [./pages:/pages]
    stop_grace_period: 5m
    environment: [VERSION]
    entrypoint: [sh, -c]
    command:
      - |
        trap 'echo $$VERSION stops; while [ -e /dev/shm/hold ]; do sleep 0.1; done; exit' TERM
        echo $$VERSION >>/pages/index.html
        httpd -f -h /pages & wait
";

#[tokio::test]
#[ignore = "needs lab"]
async fn paused_update_survives_the_loss_of_its_daemon_and_of_its_node() -> anyhow::Result<()> {
    let site = Site { lab: Lab::start(LabSpec::default()).await?, folder: tempfile::tempdir()? };
    let lab = &site.lab;
    lab.apply(&format!("{NETWORK}---\n{}", policy(1))).await?;
    let mut registry = start_registry(site.folder.path()).await?;
    std::fs::write(site.folder.path().join("compose.yaml"), COMPOSE)?;
    site.ctl(1, "apply").await?;
    site.sh("calm", "touch /dev/shm/first").await?;
    let diff = site.ctl(2, "diff").await.err().context("`diff` finds no change")?;
    assert!(format!("{diff:#}").contains("VERSION"), "{diff:#}");
    site.ctl(2, "apply").await?;
    site.sh("calm", "test -e /dev/shm/first").await.context("`calm` was restarted")?;

    let owner = lab.owner("site").await?;
    let copy = site.freeze(3).await?;
    lab.run_command(&["daemon", &owner, "kill"]).await?;
    lab.run_command(&["join", &copy]).await?;
    lab.run_command(&["daemon", &owner, "start"]).await?;
    site.has_run("1 2 3").await?;

    let owner = lab.owner("site").await?;
    let copy = site.freeze(4).await?;
    lab.run_command(&["kill", &owner]).await?;
    lab.run_command(&["join", &copy]).await?;
    // The copy lacks the snapshot for the undo, so the update fails.
    site.has_run("1 2 3 3").await?;
    let failed = lab.ctl(&["op", "ls", "--state", "failed"]).await?;
    assert!(failed.contains("update"), "{failed}");
    site.ctl(4, "apply").await?;
    site.has_run("1 2 3 3 4").await?;
    registry.kill().await?;
    site.lab.end().await
}

struct Site {
    lab: Lab,
    folder: TempDir,
}

impl Site {
    /// Runs a command of `scrapctl` for this version of the project.
    async fn ctl(&self, version: u32, command: &str) -> anyhow::Result<String> {
        std::fs::write(self.folder.path().join(".env"), format!("VERSION={version}\n"))?;
        let file = self.folder.path().join("compose.yaml").display().to_string();
        self.lab.ctl(&command.split(' ').chain(["-f", &file]).collect::<Vec<_>>()).await
    }

    async fn sh(&self, service: &str, script: &str) -> anyhow::Result<String> {
        self.lab.ctl(&["exec", "site", "--service", service, "--", "sh", "-c", script]).await
    }

    /// Begins an update, which stays frozen because the copy cannot receive its snapshot. Returns the node of the
    /// copy, which is disconnected.
    async fn freeze(&self, version: u32) -> anyhow::Result<String> {
        let lab = &self.lab;
        let grain = lab.wait_for_copies("site", 1).await?;
        let copy = grain.status.copies.first().context("it has no copy")?.node.to_string();
        let owner = lab.owner("site").await?;
        let pauses = || {
            let log = std::fs::read_to_string(lab.dir.join(format!("nodes/{owner}/scrapd.log")))?;
            anyhow::Ok(log.matches("grain paused for its update").count())
        };
        let before = pauses()?;
        self.sh("web", "touch /dev/shm/hold").await?;
        self.ctl(version, "apply --no-wait").await?;
        lab.wait_for_output(&["logs", "site"], &format!("{} stops", version - 1)).await?;
        lab.run_command(&["cut", &copy]).await?;
        // The service can end before the program.
        lab.sh(&owner, "scrapctl exec site --service web -- rm /dev/shm/hold || true").await?;
        wait_for(SOON, "the grain is frozen", async || Ok((pauses()? > before).then_some(())))
            .await?;
        Ok(copy)
    }

    /// Waits until both services run, and `web` has started with these versions.
    async fn has_run(&self, versions: &str) -> anyhow::Result<()> {
        wait_for(SOON, &format!("the versions {versions} have run"), async || {
            let page = request(&self.lab, "site", "").await?;
            ensure!(page.lines().eq(versions.split(' ')), "its page is {page:?}");
            self.sh("calm", "true").await?;
            let state = self.lab.api.grain("site").await?.status.state;
            Ok((state == GrainState::Running).then_some(()))
        })
        .await
    }
}
