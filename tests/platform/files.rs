//! Files and users of a container that has only BusyBox. The lab uses `dir`, because zfs-fuse has no extended
//! attributes.

use scrap_schema::api::GrainState;
use scrap_tests::files::FileCheck;
use scrap_tests::platform::web_site::WebServer;
use scrap_tests::platform::{Lab, LabSpec, NAMES};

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
    snapshot_shows_one_moment(&lab).await?;
    lab.end().await
}

/// A program appends each number to `a`, and then to `z`. The snapshot reads a large file between them.
async fn snapshot_shows_one_moment(lab: &Lab) -> anyhow::Result<()> {
    let begin = "mkdir /ledger; cd /ledger; head -c 4000000 /dev/urandom >m
        (n=0; while echo $((n += 1)) >>a && echo $n >>z; do :; done) </dev/null >/dev/null 2>&1 &
        echo $! >pid; until [ -s z ]; do :; done";
    lab.ctl(&["exec", "box", "--", "sh", "-c", begin]).await?;
    lab.ctl(&["snapshot", "box", "moment"]).await?;
    let end = "kill $(cat /ledger/pid) && rm -r /ledger";
    lab.ctl(&["exec", "box", "--", "sh", "-c", end]).await?;
    let count = async |name: &str| {
        let text = lab.ctl(&["pull", &format!("box@moment:/ledger/{name}"), "-"]).await?;
        anyhow::Ok(text.lines().count())
    };
    let (a, z) = (count("a").await?, count("z").await?);
    anyhow::ensure!((z..=z + 1).contains(&a), "`a` has {a} numbers, and `z` has {z}");
    Ok(())
}
