//! Tests the notifications for systemd: `Type=notify` and `WatchdogSec=` of the unit in `docs/examples`.

use anyhow::Context as _;
use rustix::process::Signal;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::policy;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON};
use tokio::net::UnixDatagram;

/// Starts the daemon of node ada as systemd does. Returns the socket for its notifications.
fn start_as_unit(cluster: &mut LocalCluster) -> anyhow::Result<UnixDatagram> {
    let path = cluster.root().join("supervisor");
    let socket = UnixDatagram::bind(&path)?;
    let path = path.to_str().context("the path of the test directory is not UTF-8")?;
    cluster
        .node_mut("ada")?
        .start_with_env(&[("NOTIFY_SOCKET", path), ("WATCHDOG_USEC", "300000")])?;
    Ok(socket)
}

async fn next(socket: &UnixDatagram) -> anyhow::Result<String> {
    let mut output = [0; 200];
    let length = tokio::time::timeout(SOON, socket.recv(&mut output)).await??;
    Ok(String::from_utf8_lossy(&output[..length]).trim().to_owned())
}

#[tokio::test]
async fn node_is_ready_when_it_notifies_systemd() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    cluster.node_mut("ada")?.stop().await?;
    let logged = cluster.node("ada")?.read_log().len();
    let socket = start_as_unit(&mut cluster)?;
    assert_eq!(next(&socket).await?, "READY=1");
    let ada = cluster.node("ada")?;
    assert!(ada.read_log()[logged..].contains("registered"), "{}", ada.log_tail());
    for request in [ApiRequest::get("/readyz"), ApiRequest::apply(&policy(1))] {
        let response = cluster.api.send_to(&ada.server(), &request).await?;
        assert_eq!(response.status, 200, "{}", response.body);
    }
    for _ in 0..2 {
        assert_eq!(next(&socket).await?, "WATCHDOG=1");
    }
    ada.signal(Signal::TERM);
    while next(&socket).await? != "STOPPING=1" {}
    cluster.node_mut("ada")?.wait_for_exit(SOON).await?;
    cluster.end().await
}

#[tokio::test]
async fn node_without_storage_and_majority_completes_its_start() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3)).await?;
    for name in ["ada", "bob", "cy"] {
        cluster.node_mut(name)?.kill9_with_grains()?;
    }
    let data = cluster.node("ada")?.data();
    let (pool, moved_pool) = (data.join("pool"), data.join("away"));
    std::fs::rename(&pool, &moved_pool)?;
    std::fs::write(&pool, "no folder")?;
    let socket = start_as_unit(&mut cluster)?;
    assert_eq!(next(&socket).await?, "READY=1");
    assert!(next(&socket).await?.starts_with("STATUS=waiting"));
    assert_eq!(next(&socket).await?, "WATCHDOG=1");

    std::fs::remove_file(&pool)?;
    std::fs::rename(&moved_pool, &pool)?;
    cluster.node_mut("bob")?.start()?;
    let is_cleared = async {
        while next(&socket).await? != "STATUS=" {}
        anyhow::Ok(())
    };
    tokio::time::timeout(SOON, is_cleared).await??;
    drop(socket);
    cluster.end().await
}
