//! Measures the time until a new grain answers, and the time and space that many grains need.

use scrap_schema::api::{GrainState, GrainView};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::watcher::Watcher;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, NAMES, SOON};
use tokio::time::Instant;

use crate::{median, plain};

/// Number of grains that are launched one after another.
const ROUNDS: u8 = 10;
/// Number of grains that are launched together.
const MANY: u8 = 50;

/// Measures the time from the operator's request until a grain answers at its address, compared with the plain tools
/// for its files.
pub(crate) async fn launch(lab: &Lab) -> anyhow::Result<()> {
    for (kind, first) in [(WebServer::Busybox, 40), (WebServer::Nginx, 40 + ROUNDS)] {
        let (mut times, mut plain) = (Vec::new(), Vec::new());
        for number in 0..ROUNDS {
            let name = format!("web{}", first + number);
            let site = WebSite::new(&name, kind, first + number)?.prefer_node("ada");
            let (watcher, began) = (Watcher::start(&site), Instant::now());
            lab.api.apply(&site.manifest()).await?;
            let answered =
                wait_for(SOON, "the new grain responds", async || Ok(watcher.first_answer()));
            times.push((answered.await? - began).as_secs_f64() * 1000.0);
            drop(watcher);
            // The first stream to the copy would delay the next measurement.
            lab.wait_for_copies(&name, 1).await?;
            plain.push(plain::clone(lab, &name).await?.as_secs_f64() * 1000.0);
            // Three nodes that replicate twenty grains every second would keep two cores busy.
            lab.ctl(&["rm", "--purge", "--yes", &name]).await?;
            wait_until_removed(lab).await?;
        }
        println!(
            "{kind:?}: from the request to the API until the first HTTP response: median {:.0} ms; \
             plain `zfs clone`, `zfs mount` and `chown -R` of its files alone: {:.0} ms",
            median(times),
            median(plain)
        );
    }
    Ok(())
}

/// Waits until no node has data of a grain. The nodes remove them after the request was answered.
async fn wait_until_removed(lab: &Lab) -> anyhow::Result<()> {
    wait_for(SOON, "the nodes have removed the grain", async || {
        let mut names = String::new();
        for node in NAMES {
            names +=
                &lab.sh(node, &format!("zfs list -H -r -o name {}", lab.dataset(node))).await?;
        }
        Ok((!names.contains("/grains/") && !names.contains("/trash/")).then_some(()))
    })
    .await
}

/// Returns the space that the datasets of all nodes use.
async fn used_bytes(lab: &Lab) -> anyhow::Result<u64> {
    let mut all = 0;
    for node in NAMES {
        let text = format!("zfs get -Hp -o value used {}", lab.dataset(node));
        all += lab.sh(node, &text).await?.trim().parse::<u64>()?;
    }
    Ok(all)
}

/// Launches many grains from one template at once.
pub(crate) async fn many(lab: &Lab) -> anyhow::Result<()> {
    let sites = (0..MANY)
        .map(|number| WebSite::new(&format!("b{number}"), WebServer::Busybox, 40 + number));
    let manifests: Vec<String> =
        sites.collect::<anyhow::Result<Vec<_>>>()?.iter().map(WebSite::manifest).collect();
    let before = used_bytes(lab).await?;
    let began = Instant::now();
    lab.apply(&manifests.join("---\n")).await?;
    wait_for(10 * SOON, "all grains run", async || {
        let grains: Vec<GrainView> = lab.api.get("/v1/grains").await?;
        let running = grains.iter().filter(|grain| grain.status.state == GrainState::Running);
        Ok((running.count() == usize::from(MANY)).then_some(()))
    })
    .await?;
    let took = began.elapsed().as_secs_f64();
    let more = used_bytes(lab).await?.saturating_sub(before);
    println!("{MANY} grains of one template run after {took:.1} s and need {} KiB", more >> 10);
    Ok(())
}
