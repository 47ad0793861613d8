//! Measures how long a grain does not answer after a power cut, compared with the time after which its node is fenced.

use anyhow::Context as _;
use scrap_schema::timing::Preset;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::post::sync_copy;
use scrap_tests::platform::watcher::Watcher;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, SOON};
use tokio::time::Instant;

use crate::median;

pub(crate) const PRESET: Preset = Preset::Swift;
/// Number of power cuts for each policy and role.
const ROUNDS: usize = 3;

pub(crate) async fn failover(lab: &Lab) -> anyhow::Result<()> {
    let site = WebSite::new("book", WebServer::Busybox, 40)?;
    let fenced = PRESET.timing().fenced_after();
    println!("preset {}: a node is fenced after {fenced} (target: 1s more)", PRESET.word());
    for policy in ["prompt", "lossless"] {
        lab.apply(&site.manifest().replace("protect: test", &format!("protect: {policy}"))).await?;
        for (role, leads) in [("a follower", false), ("the leader", true)] {
            let mut times = Vec::new();
            for _ in 0..ROUNDS {
                times.push(cut_power(lab, &site, leads).await?);
            }
            println!("{policy}, on {role}: median {:.1} s of {times:.1?}", median(times.clone()));
        }
    }
    Ok(())
}

/// Moves the grain to the leader or a follower, and cuts its power. Returns the seconds without an answer.
async fn cut_power(lab: &Lab, site: &WebSite, leads: bool) -> anyhow::Result<f64> {
    wait_until_protected(lab).await?;
    let leader = lab.api.cluster().await?.leader.context("no node leads")?.to_string();
    if (lab.owner("book").await? == leader) != leads {
        let to = if leads { &leader } else { lab.other_node(&leader) };
        lab.ctl(&["migrate", "book", "--to", to]).await?;
        wait_until_protected(lab).await?;
    }
    let (owner, began, watcher) = (lab.owner("book").await?, Instant::now(), Watcher::start(site));
    wait_for(SOON, "the grain answers", async || Ok(watcher.first_answer())).await?;
    lab.run_command(&["kill", &owner]).await?;
    let pause = wait_for(SOON, "the grain answers again", async || {
        let pause = watcher.longest_pause(began);
        Ok((pause.as_millis() > PRESET.timing().lease.ms().into()).then_some(pause))
    })
    .await?;
    lab.run_command(&["start", &owner]).await?;
    lab.is_online(&owner).await?;
    Ok(pause.as_secs_f64())
}

async fn wait_until_protected(lab: &Lab) -> anyhow::Result<()> {
    let protected = lab.wait_for_grain("book", "has all copies", |it| {
        it.status.operation.is_none()
            && !it.status.copies.is_empty()
            && it.status.copies.iter().all(|copy| copy.snapshot.is_some())
            && it.status.sync.is_some() == sync_copy(it).is_some()
    });
    protected.await.map(drop)
}
