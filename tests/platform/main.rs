//! Tests whole clusters with real ZFS, LXC and networks, each in a lab of its own, from the view of an operator, a
//! client and an intruder. `make platform` runs them. No test measures speed; measured values are only printed.
#![cfg(target_os = "linux")]

mod announced;
mod app_backups;
mod app_pauses;
mod app_restarts;
mod app_sizes;
mod applications;
mod apps;
mod backups;
mod by_hand;
mod catalogue;
mod chaos;
mod comparison;
mod docker;
mod faults;
mod files;
mod full;
mod git;
mod groups;
mod health;
mod houses;
mod ingress;
mod isolation;
mod kernels;
mod lab;
mod layers;
mod limits;
mod move_in;
mod names;
mod planted;
mod pools;
mod share;
mod shared;
mod stacks;
mod story;
mod sync;
mod tunnel;
mod zones;

use scrap_tests::platform::web_site::{NETWORK, WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, LabSpec, template};

/// Starts a lab with a network, the policy `test`, and a template.
async fn start_prepared_lab(spec: LabSpec, kind: WebServer, copies: u32) -> anyhow::Result<Lab> {
    // Built before the thread moves into the lab, which cannot download packages.
    let file = template::build(kind, &[]).await?;
    let lab = Lab::start(spec).await?;
    lab.import(kind, &file).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(copies))).await?;
    Ok(lab)
}

/// Launches the grain of a test web site and waits until it answers.
async fn launch(lab: &Lab, site: &WebSite, copies: usize) -> anyhow::Result<()> {
    lab.apply(&site.manifest()).await?;
    lab.wait_for_copies(&site.name, copies).await?;
    scrap_tests::cluster::wait_for(
        scrap_tests::platform::SOON,
        "grain book responds",
        async || site.front_page().await.map(Some),
    )
    .await?;
    Ok(())
}
