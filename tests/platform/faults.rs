//! Tools and pools that disappear while the daemon runs. Each problem must be reported, the daemon must neither end nor
//! use much processor time, and everything must recover without an operator when the cause is gone.

use anyhow::Context;
use scrap_schema::api::GrainState;
use scrap_tests::cluster::now;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::by_hand::{check_daemon_is_idle, daemon_usage, launch_web, two_nodes};
use crate::start_prepared_lab;

/// Removes a program from its folder on one node only, by mounting a folder with all other programs over it.
async fn hide_program(lab: &Lab, node: &str, folder: &str, program: &str) -> anyhow::Result<()> {
    let (original, reduced) = (format!("/run/whole.{program}"), format!("/run/less.{program}"));
    let text = format!(
        "mkdir {original} {reduced}; mount --bind {folder} {original}; ln -s {original}/* {reduced}/; \
         rm {reduced}/{program}; mount --bind {reduced} {folder}; ! command -v {program}"
    );
    lab.sh(node, &text).await.map(drop)
}

/// Makes the programs of a folder available again.
async fn show_programs(lab: &Lab, node: &str, folder: &str) -> anyhow::Result<()> {
    lab.sh(node, &format!("umount {folder}")).await.map(drop)
}

/// Checks that everything works again, with the same daemon.
async fn check_recovered(lab: &Lab, node: &str, pid: &str) -> anyhow::Result<()> {
    lab.wait_for_output(&["status"], " HEALTHY ").await?;
    lab.wait_for_output(&["node", "info", node], "storage     online").await?;
    lab.wait_for_copies("web", 1).await?;
    assert_eq!(daemon_usage(lab, node).await?.0, pid, "scrapd on node {node} was restarted");
    Ok(())
}

/// Turns the pool of the copy into a mirror and removes one half.
async fn test_degraded_pool(lab: &Lab, web: &WebSite, pid: &str) -> anyhow::Result<()> {
    let (pool, folder) = (format!("{}-ben", lab.name), lab.dir.join("nodes/ben"));
    let (first, second) = (folder.join("pool.img"), folder.join("second.img"));
    let (first, second) = (first.display(), second.display());
    let mirror = format!(
        "truncate -s 2G {second}; zpool attach {pool} {first} {second}; \
         until zpool status {pool} | grep -q 'with 0 errors'; do sleep 0.1; done; \
         zpool offline {pool} {second}"
    );
    lab.sh("ben", &mirror).await?;
    let info = lab.wait_for_output(&["node", "info", "ben"], "storage     degraded").await?;
    assert!(info.contains(&format!("See `zpool status {pool}`")), "{info}");
    // A degraded pool still accepts data.
    web.write(1).await?;
    lab.wait_for_copies("web", 1).await?;
    check_daemon_is_idle(lab, "ben", pid, "a degraded pool").await?;
    lab.sh("ben", &format!("zpool online {pool} {second}")).await?;
    check_recovered(lab, "ben", pid).await
}

/// Overwrites one half of this mirror, except for its labels.
async fn test_repaired_errors(lab: &Lab, pid: &str) -> anyhow::Result<()> {
    let (pool, second) = (format!("{}-ben", lab.name), lab.dir.join("nodes/ben/second.img"));
    let second = second.display();
    let wait = format!("while zpool status {pool} | grep -q 'in progress'; do sleep 0.1; done");
    let damage =
        format!("{wait}; fallocate -p -o 4M -l 2000M {second}; zpool scrub {pool}; {wait}");
    lab.sh("ben", &damage).await?;
    let status = lab.wait_for_output(&["status"], "checksum errors").await?;
    assert!(status.contains(&format!("disk at {second} is failing")), "{status}");
    assert!(status.contains(&format!("`zpool clear {pool}`")), "{status}");
    lab.sh("ben", &format!("zpool clear {pool}")).await?;
    check_recovered(lab, "ben", pid).await
}

/// Waits until `scrapctl status` reports the problem and the grain. The node can notice it before the copy of the grain
/// does.
async fn wait_for_status(lab: &Lab, named: &str) -> anyhow::Result<()> {
    lab.wait_for_output(&["status"], named).await?;
    let status = lab.wait_for_output(&["status"], "grain web").await?;
    assert!(status.contains(named) && !status.contains(" HEALTHY "), "{status}");
    Ok(())
}

/// Exports the pool manually. A pool that returns read-only is not tested, because zfs-fuse cannot import a pool
/// read-only.
async fn test_exported_pool(lab: &Lab, web: &WebSite, pid: &str) -> anyhow::Result<()> {
    let pool = format!("{}-ben", lab.name);
    let export = format!("zpool export {pool}");
    scrap_tests::cluster::wait_for(SOON, "the pool can be exported", async || {
        lab.sh("ben", &export).await.map(Some)
    })
    .await?;
    web.write(2).await?;
    wait_for_status(lab, &format!("{pool}/scrap does not exist: import the pool")).await?;
    check_daemon_is_idle(lab, "ben", pid, "an exported pool").await?;
    let folder = lab.dir.join("nodes/ben");
    lab.sh("ben", &format!("zpool import -d {} {pool}", folder.display())).await?;
    check_recovered(lab, "ben", pid).await
}

/// Removes the program `zfs` on the node with the copy.
async fn test_missing_zfs(lab: &Lab, web: &WebSite, pid: &str) -> anyhow::Result<()> {
    hide_program(lab, "ben", "/usr/sbin", "zfs").await?;
    web.write(3).await?;
    let named = "the program `zfs` was not found: install the ZFS tools";
    wait_for_status(lab, named).await?;
    let info = lab.wait_for_output(&["node", "info", "ben"], "storage     faulted").await?;
    assert!(info.contains(named), "{info}");
    check_daemon_is_idle(lab, "ben", pid, "no zfs").await?;
    show_programs(lab, "ben", "/usr/sbin").await?;
    check_recovered(lab, "ben", pid).await
}

/// Removes the program `lxc-start` on the owner, which is needed only to start the grain.
async fn test_missing_lxc_start(lab: &Lab, web: &WebSite, pid: &str) -> anyhow::Result<()> {
    hide_program(lab, "ada", "/usr/bin", "lxc-start").await?;
    // The running grain does not need the program any more.
    web.write(4).await?;
    lab.ctl(&["stop", "web"]).await?;
    lab.ctl(&["start", "web", "--no-wait"]).await?;
    let named = "the program `/usr/bin/lxc-start` cannot be started";
    let status = lab.wait_for_output(&["status"], named).await?;
    assert!(
        status.contains("CRITICAL") && status.contains("grain web on ada: its start fails"),
        "{status}"
    );
    lab.wait_for_output(&["info", "web"], named).await?;
    check_daemon_is_idle(lab, "ada", pid, "no lxc-start").await?;
    show_programs(lab, "ada", "/usr/bin").await?;
    lab.wait_for_grain("web", "runs", |grain| grain.status.state == GrainState::Running).await?;
    check_recovered(lab, "ada", pid).await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn missing_tools_and_pools_are_reported_and_recover() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    let (ada, ben) = (daemon_usage(&lab, "ada").await?.0, daemon_usage(&lab, "ben").await?.0);
    test_degraded_pool(&lab, &web, &ben).await?;
    test_repaired_errors(&lab, &ben).await?;
    test_exported_pool(&lab, &web, &ben).await?;
    test_missing_zfs(&lab, &web, &ben).await?;
    test_missing_lxc_start(&lab, &web, &ada).await?;
    assert_eq!(web.pages().await?.len(), 4);
    lab.end().await
}

/// The storage of the owner fails while the grain runs. The node releases the grain, and the grain starts from the
/// copy. OpenZFS does not release the pool of a running grain.
#[tokio::test]
#[ignore = "needs lab, zfs-fuse"]
async fn failed_storage_of_the_owner_moves_its_grain() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--size", "2G");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    web.write(1).await?;
    let written = now();
    lab.sh("ada", "kill -9 $(pidof zfs-fuse)").await?;
    lab.wait_for_output(&["status"], "the storage of node ada is faulted").await?;
    let moved = lab
        .wait_for_grain("web", "runs on another node", |grain| {
            let node = grain.status.node.as_ref().map(|node| node.as_str());
            grain.status.state == GrainState::Running && node != Some("ada")
        })
        .await?;
    let loss = moved.status.last_failover.and_then(|failover| failover.loss);
    let loss = loss.context("the failover reports no loss")?;
    let is_reported = loss.from <= written && written <= loss.until;
    assert!(is_reported || web.pages().await?.len() == 1, "the page is missing: {loss:?}");
    lab.end().await
}
