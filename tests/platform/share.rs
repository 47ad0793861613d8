//! Grains from one template share its blocks, on the node where they were created and on the nodes with their copies.

use anyhow::Context;
use scrap_schema::api::{GrainState, GrainView};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, NAMES, SOON};

use crate::start_prepared_lab;

const GRAINS: u8 = 12;

/// Returns the number of bytes that the data of a node uses.
async fn used_bytes(lab: &Lab, node: &str) -> anyhow::Result<u64> {
    let dataset = lab.dataset(node);
    Ok(lab.sh(node, &format!("zfs get -Hp -o value used {dataset}")).await?.trim().parse()?)
}

/// Returns the size of the largest template on ada in bytes.
async fn template(lab: &Lab) -> anyhow::Result<u64> {
    let text = format!("zfs get -Hp -r -o value referenced {}/templates", lab.dataset("ada"));
    let sizes = lab.sh("ada", &text).await?;
    sizes.lines().filter_map(|size| size.parse().ok()).max().context("node ada has no template")
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grains_of_one_template_share_its_blocks() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 1).await?;
    let mut before = 0;
    for node in NAMES {
        before += used_bytes(&lab, node).await?;
    }
    let sites = (0..GRAINS)
        .map(|number| WebSite::new(&format!("b{number}"), WebServer::Busybox, 50 + number));
    let sites = sites.collect::<anyhow::Result<Vec<_>>>()?;
    let manifests: Vec<String> = sites.iter().map(WebSite::manifest).collect();
    lab.apply(&manifests.join("---\n")).await?;
    wait_for(2 * SOON, "every grain runs and has its copy", async || {
        let grains: Vec<GrainView> = lab.api.get("/v1/grains").await?;
        let ready = grains.iter().filter(|grain| {
            let copies = grain.status.copies.iter().filter(|copy| copy.snapshot.is_some());
            grain.status.state == GrainState::Running && copies.count() >= 1
        });
        Ok((ready.count() == usize::from(GRAINS)).then_some(()))
    })
    .await?;
    for site in &sites {
        wait_for(SOON, "the grain stores a page", async || site.write(1).await.map(Some)).await?;
        assert_eq!(site.pages().await?.len(), 1, "{}", site.name);
    }
    let mut after = 0;
    for node in NAMES {
        after += used_bytes(&lab, node).await?;
    }
    // Without sharing, the grain and its copy would each need as much space as the template.
    let template_size = template(&lab).await?;
    let each = after.saturating_sub(before) / u64::from(GRAINS);
    eprintln!("{GRAINS} grains with one copy each: {each} B per grain, template {template_size} B");
    assert!(
        each < template_size,
        "grains do not share the blocks of their template: {each} B per grain, template {template_size} B"
    );
    lab.end().await
}
