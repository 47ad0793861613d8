//! Tests a cluster whose nodes all get new addresses while they are off, for example from a new router.

use std::net::Ipv4Addr;

use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};

#[tokio::test]
async fn cluster_continues_after_all_addresses_have_changed() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    for node in &mut cluster.nodes {
        node.kill9_with_grains()?;
    }
    for (number, node) in (1..).zip(&mut cluster.nodes) {
        node.change_address(Ipv4Addr::new(127, 0, 5, number))?;
        node.start()?;
    }
    for (number, name) in [(1, "ada"), (2, "bob"), (3, "cy")] {
        let address = format!("127.0.5.{number}:");
        wait_for(SOON, &format!("node {name} has registered its new address"), async || {
            let node = cluster.api.node(name).await?;
            Ok(node.status.addresses.peer.starts_with(&address).then_some(()))
        })
        .await?;
    }
    cluster.wait_for_all_nodes().await?;
    cluster.end().await
}
