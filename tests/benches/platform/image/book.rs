//! Measures how long the example `book`, with PHP, PostgreSQL and Redis, does not answer.

use std::path::Path;

use scrap_tests::cluster::wait_for;
use scrap_tests::platform::docker::sh;
use scrap_tests::platform::watcher::Watcher;
use scrap_tests::platform::web_site::{WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, SOON};
use tokio::time::Instant;

use super::ROUNDS;
use crate::median;

const TESTS: &str = env!("CARGO_MANIFEST_DIR");

/// Builds the images, which a lab cannot do, or pushes them to a registry.
pub(super) async fn build_images(registry: Option<&str>) -> anyhow::Result<()> {
    let command = format!("platform/images/build platform/images {}", registry.unwrap_or_default());
    sh(Path::new(TESTS), &command).await.map(drop)
}

pub(super) async fn restart_with_docker(lab: &Lab, site: &WebSite) -> anyhow::Result<f64> {
    let compose = "scrapctl exec docker -- docker compose -f /srv/book/compose.yaml";
    let copy =
        format!("tar -cC {TESTS}/../docs/examples book | scrapctl exec docker -- tar -xC /srv");
    lab.sh("client", &format!("{copy} && {compose} up --detach --wait")).await?;
    let downtime = median_downtime(lab, site, &format!("{compose} restart")).await?;
    lab.sh("client", &format!("{compose} down --volumes")).await?;
    Ok(downtime)
}

pub(super) async fn migrate(lab: &Lab) -> anyhow::Result<f64> {
    let site = WebSite::new("book", WebServer::Busybox, 20)?;
    lab.apply(&policy(1)).await?;
    let settings =
        format!("x-scrap: {{policy: test, network: {{name: lan, address: {}}}}}", site.address);
    let script = format!(
        "cd {} && cp -r {TESTS}/../docs/examples/book . && echo '{settings}' >book/compose.override.yaml
         scrapctl apply -f book/compose.yaml",
        lab.dir.display()
    );
    lab.sh("client", &script).await?;
    lab.wait_for_copies("book", 1).await?;
    median_downtime(lab, &site, "scrapctl migrate book").await
}

/// Runs a script several times on the client. Returns the median of the seconds without an answer.
async fn median_downtime(lab: &Lab, site: &WebSite, script: &str) -> anyhow::Result<f64> {
    let mut all = Vec::new();
    for _ in 0..ROUNDS {
        let watcher = Watcher::start(site);
        wait_for(SOON, "the site answers", async || Ok(watcher.first_answer())).await?;
        let began = Instant::now();
        lab.sh("client", script).await?;
        // A write needs all three services.
        wait_for(SOON, "the site accepts an entry", async || site.write(1).await.map(Some)).await?;
        let ended = Instant::now();
        let has_answered =
            async || Ok(Some(()).filter(|()| !watcher.longest_pause(ended).is_zero()));
        wait_for(SOON, "the site answers again", has_answered).await?;
        all.push(watcher.longest_pause(began).as_secs_f64());
    }
    Ok(median(all))
}
