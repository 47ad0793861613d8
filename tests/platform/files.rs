//! Files and users of a container that has only BusyBox. The lab uses `dir`, because zfs-fuse has no extended
//! attributes.

use scrap_schema::api::GrainState;
use scrap_tests::files::FileCheck;
use scrap_tests::platform::web_site::WebServer;
use scrap_tests::platform::{LabSpec, NAMES};

use crate::start_prepared_lab;

const GRAIN: &str = "{apiVersion: scrap/v1, kind: Grain, metadata: {name: box}, spec: {template: busybox, \
    protect: test, place: {prefer: ben}, resources: {cpu: 0.1, memory: 64MiB, disk: 128MiB}}}";

#[tokio::test]
#[ignore = "needs lab"]
async fn files_of_a_container_keep_all_attributes() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--datasets", "dir");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 1).await?;
    lab.apply(GRAIN).await?;
    lab.wait_for_copies("box", 1).await?;
    let (server, work) = (("SCRAP_PASS", lab.connection_string()?), &lab.dir.join("work"));
    std::fs::create_dir(work)?;
    let nodes = NAMES.map(|node| (node.to_owned(), lab.dir.join(format!("nodes/{node}/data"))));
    let check = FileCheck { api: &lab.api, server, nodes: nodes.into(), work };
    check.push().await?;
    check.copies("cleo").await?;
    check.sh("ctl rm twin --purge --yes").await?;
    check.backups().await?;

    let root = check.replicate().await?;
    let owner = lab.owner("box").await?;
    lab.run_command(&["kill", &owner]).await?;
    check.write_after_last_copy(&root).await?;
    lab.wait_for_grain("box", "has failed over", |grain| {
        grain.status.last_failover.is_some() && grain.status.state == GrainState::Running
    })
    .await?;
    lab.run_command(&["start", &owner]).await?;
    check.orphan().await?;
    lab.end().await
}
