//! Changes that operators make to ZFS manually. Each must be reported by `scrapctl`, and the daemon must neither end
//! nor use much processor time.

use std::fs;

use anyhow::Context;
use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, SERVERS, SOON};

use crate::{launch, start_prepared_lab};

/// Returns the pid of a node's daemon, and the processor time that it and its children have used, in ticks.
pub(crate) async fn daemon_usage(lab: &Lab, node: &str) -> anyhow::Result<(String, u64)> {
    let file = lab.dir.join("nodes").join(node).join("scrapd.pid");
    let text = format!("pid=$(cat {}); echo $pid; cat /proc/$pid/stat", file.display());
    let output = lab.sh(node, &text).await?;
    let (pid, stat) =
        output.split_once('\n').context("cannot read /proc/PID/stat of the daemon")?;
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .context("cannot read /proc/PID/stat of the daemon")?
        .1
        .split_whitespace()
        .collect();
    let ticks = fields.get(11..15).context("no processor times in /proc/PID/stat")?.iter();
    let ticks = ticks.filter_map(|field| field.parse::<u64>().ok()).sum();
    Ok((pid.to_owned(), ticks))
}

/// Checks that the daemon continues to run in spite of the problem, and uses less than 80 % of one processor.
pub(crate) async fn check_daemon_is_idle(
    lab: &Lab,
    node: &str,
    before: &str,
    problem: &str,
) -> anyhow::Result<()> {
    let (pid, from) = daemon_usage(lab, node).await?;
    lab.sh(node, "sleep 5").await?;
    let (pid_after, until) = daemon_usage(lab, node).await?;
    assert_eq!(
        (pid.as_str(), pid_after.as_str()),
        (before, before),
        "scrapd on node {node} has exited after: {problem}"
    );
    let ticks = until - from;
    eprintln!("{problem}: scrapd and its children used {ticks} of 500 ticks");
    assert!(ticks < 400, "scrapd on node {node} uses too much processor time after: {problem}");
    Ok(())
}

/// Launches a grain on ada with a copy on ben.
pub(crate) async fn launch_web(lab: &Lab) -> anyhow::Result<WebSite> {
    let web = WebSite::new("web", WebServer::Busybox, 73)?.prefer_node("ada");
    launch(lab, &web, 1).await?;
    wait_for(SOON, "node ben has a copy", async || {
        let grain = lab.api.grain("web").await?;
        let has_copy = grain.status.copies.iter().any(|copy| copy.node.as_str() == "ben");
        Ok(has_copy.then_some(()))
    })
    .await?;
    Ok(web)
}

/// Returns the settings of a lab with two nodes and small pools.
pub(crate) fn two_nodes() -> LabSpec {
    LabSpec::default().option("--nodes", "2").option("--size", "2G")
}

#[tokio::test]
#[ignore = "needs lab"]
async fn foreign_snapshot_on_a_copy_stops_neither_replication_nor_removal() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    let copy = lab.dataset_of("ben", "web").await?;
    let (pid, _) = daemon_usage(&lab, "ben").await?;
    lab.sh("ben", &format!("zfs snapshot {copy}@mine")).await?;
    web.write(1).await?;
    // Replication continues: the copy gets a snapshot that is newer than the foreign one.
    let list = format!("zfs get -Hp -r -d 1 -o name,value createtxg {copy}");
    wait_for(SOON, "node ben has a newer snapshot", async || {
        let list = lab.sh("ben", &list).await?;
        let rows = list.lines().filter_map(|line| line.split_once('\t'));
        let snapshots = rows.filter(|(name, _)| name.contains('@'));
        let newest = snapshots.max_by_key(|(_, txg)| txg.parse::<u64>().unwrap_or(0));
        Ok(newest.is_some_and(|(name, _)| !name.ends_with("@mine")).then_some(()))
    })
    .await?;
    lab.wait_for_output(&["status"], " HEALTHY ").await?;
    check_daemon_is_idle(&lab, "ben", &pid, "a foreign snapshot").await?;
    lab.sh("ben", &format!("zfs get -Hp guid {copy}@mine")).await?;
    assert_eq!(lab.api.grain("web").await?.status.state, GrainState::Running);

    // The grain is purged, and its snapshot stays until an operator runs the reported command.
    lab.ctl(&["rm", "web", "--purge", "--yes"]).await?;
    let status = lab.wait_for_output(&["status"], "@mine").await?;
    let command = status.split('`').find(|part| part.starts_with("zfs destroy -r "));
    lab.sh("ben", command.context("the status contains no command")?).await?;
    lab.wait_for_output(&["status"], " HEALTHY ").await?;
    lab.end().await
}

/// Returns how often the logs of the nodes report that a copy was changed.
fn count_change_reports(lab: &Lab) -> anyhow::Result<usize> {
    let mut count = 0;
    for node in ["ada", "ben"] {
        let log = fs::read_to_string(lab.dir.join("nodes").join(node).join("scrapd.log"))?;
        let messages = [": it does not exist", "was changed by an operator or another program"];
        count += log
            .lines()
            .filter(|line| messages.iter().any(|message| line.contains(message)))
            .count();
    }
    Ok(count)
}

/// Waits until the loss of ben's copy is reported: by `scrapctl info`, by a rejected stream in the log, or by the
/// storage scan. The copy is created again so soon that not all of them report it.
async fn wait_for_loss_report(lab: &Lab, before: usize) -> anyhow::Result<()> {
    let named = wait_for(SOON, "the status or a log reports the loss of the copy", async || {
        let info = lab.ctl(&["info", "web"]).await?;
        let copy = info.lines().find(|line| line.trim_start().starts_with("ben ")).unwrap_or("");
        if ["it does not exist", "no data yet"].iter().any(|word| copy.contains(word)) {
            return Ok(Some(copy.trim().to_owned()));
        }
        Ok((count_change_reports(lab)? > before).then(|| "a log".to_owned()))
    });
    eprintln!("the loss of the copy was reported by: {}", named.await?);
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn renamed_or_destroyed_copy_is_reported_and_recreated() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    let (pid, _) = daemon_usage(&lab, "ben").await?;
    for (number, operation) in ["destroy", "rename"].into_iter().enumerate() {
        let copy = lab.dataset_of("ben", "web").await?;
        let renamed = format!("{}-ben/aside", lab.name);
        let command = match operation {
            "rename" => format!("zfs rename {copy} {renamed}"),
            _ => format!(
                "for name in $(zfs get -Hp -r -o name userrefs {copy} | grep @); do \
                 for tag in $(zfs get -Hp -o value scrap:holds $name); do \
                 zfs release $tag $name 2>/dev/null || true; done; done; \
                 zfs destroy -r {copy} || zfs rename {copy} {renamed}2"
            ),
        };
        let report_count = count_change_reports(&lab)?;
        lab.sh("ben", &command).await?;
        match operation {
            "rename" => {
                web.write(u64::try_from(number)?).await?;
                wait_for_loss_report(&lab, report_count).await?;
            }
            // Without writes there is no stream that could fail. The storage scan reports the loss, and the copy is
            // created again.
            _ => {
                let event =
                    "an operator or another program has destroyed or renamed the data of grain web";
                lab.wait_for_output(&["events"], event).await?;
            }
        }
        check_daemon_is_idle(&lab, "ben", &pid, operation).await?;
        wait_for(SOON, "node ben has a new copy", async || {
            lab.dataset_of("ben", "web").await.map(Some)
        })
        .await?;
        lab.wait_for_copies("web", 1).await?;
        if operation == "rename" {
            // A dataset that an operator has renamed is left alone.
            lab.sh("ben", &format!("zfs get -Hp guid {renamed}")).await?;
        }
    }
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn renamed_template_is_fetched_again() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    let (pid, _) = daemon_usage(&lab, "ben").await?;
    let parent = format!("{}/templates", lab.dataset("ben"));
    let list = lab.sh("ben", &format!("zfs list -H -o name -r -d 1 {parent}")).await?;
    let template =
        list.lines().find(|name| **name != parent).context("node ben has no template")?;
    let renamed = format!("{}-ben/aside", lab.name);
    lab.sh("ben", &format!("zfs rename {template} {renamed}")).await?;
    web.write(1).await?;
    lab.wait_for_copies("web", 1).await?;
    let find_snapshot = format!(
        "zfs list -H -o name {template}@$(zfs list -H -o name -t snapshot -r -d 1 {renamed} | cut -d@ -f2)"
    );
    wait_for(2 * SOON, "node ben has the template again", async || {
        Ok(lab.sh("ben", &find_snapshot).await.ok())
    })
    .await?;
    check_daemon_is_idle(&lab, "ben", &pid, "a template that was renamed").await?;
    web.write(2).await?;
    lab.wait_for_copies("web", 1).await?;
    // A dataset that an operator has renamed is left alone, and the copy still shares its blocks.
    let copy = lab.dataset_of("ben", "web").await?;
    let origin = lab.sh("ben", &format!("zfs get -Hp -o value origin {copy}")).await?;
    assert!(origin.starts_with(&renamed), "{origin}");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn missing_dataset_of_a_running_grain_is_reported() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let _web = launch_web(&lab).await?;
    let head = lab.dataset_of("ada", "web").await?;
    let (pid, _) = daemon_usage(&lab, "ada").await?;
    lab.ctl(&["stop", "web"]).await?;
    let take = format!("zfs rename {head} {}-ada/taken", lab.name);
    wait_for(SOON, "the dataset can be renamed", async || lab.sh("ada", &take).await.map(Some))
        .await?;
    lab.ctl(&["start", "--no-wait", "web"]).await?;
    // The renamed dataset is still mounted. The message differs if the grain answers before its node detects the rename.
    lab.wait_for_output(&["info", "web"], "missing").await?;
    let output = lab.ctl(&["info", "web"]).await?;
    assert_ne!(lab.api.grain("web").await?.status.state, GrainState::Running, "{output}");
    assert!(output.contains("Ready       no"), "{output}");
    let status = lab.wait_for_output(&["status"], "missing").await?;
    let texts = ["its dataset is missing: put it back", "its data is missing on ada"];
    let named = |line: &str| line.contains("grain web") && texts.iter().any(|it| line.contains(it));
    assert!(status.lines().any(named), "the status does not name the grain:\n{status}");
    assert!(!status.contains(" HEALTHY "), "{status}");
    // After 30 s the node gives the data up, and the grain continues from its copy. So this check comes last.
    check_daemon_is_idle(&lab, "ada", &pid, "a missing dataset").await?;
    // When the dataset is back in its place, the grain runs again.
    let give_back = format!("zfs rename {}-ada/taken {head}", lab.name);
    wait_for(SOON, "the dataset can be renamed back", async || {
        lab.sh("ada", &give_back).await.map(Some)
    })
    .await?;
    lab.wait_for_grain("web", "runs again", |grain| grain.status.state == GrainState::Running)
        .await?;
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn hanging_zfs_is_reported_and_affects_no_other_node() -> anyhow::Result<()> {
    let lab = start_prepared_lab(two_nodes(), WebServer::Busybox, 1).await?;
    let web = launch_web(&lab).await?;
    let (pid, _) = daemon_usage(&lab, "ben").await?;
    // Scripts replace the programs. They hang as long as a file exists.
    let bin = lab.dir.join("nodes/ben/bin");
    for tool in ["zfs", "zpool"] {
        let text = format!(
            "real=$(command -v {tool}); \
             printf '#!/bin/sh\\n[ ! -e /run/hang ] || sleep 100000\\nexec %s \"$@\"\\n' $real >{0}/{tool}; \
             chmod 755 {0}/{tool}",
            bin.display()
        );
        lab.exec("ben", &["env", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "sh", "-ec", &text])
            .await?
            .into_stdout()?;
    }
    lab.run_command(&["daemon", "ben", "stop"]).await?;
    lab.run_command(&["daemon", "ben", "start"]).await?;
    lab.wait_for_copies("web", 1).await?;
    let (restarted, _) = daemon_usage(&lab, "ben").await?;
    assert_ne!(restarted, pid);
    // The node is ready after it has scanned its storage. Before this it does not report to the other nodes.
    lab.api.wait_until_ready(SERVERS[1]).await?;
    lab.sh("ben", ": >/run/hang").await?;
    web.write(1).await?;
    let output = lab.wait_for_output(&["status"], "the storage of node ben is faulted").await?;
    assert!(output.contains("`zpool status`"), "{output}");
    check_daemon_is_idle(&lab, "ben", &restarted, "a zfs that hangs").await?;
    // The owner is not affected.
    web.write(2).await?;
    assert_eq!(web.pages().await?.len(), 2);
    let hanging = lab.sh("ben", "ps -e -o args | grep -c '[s]leep 100000' || true").await?;
    eprintln!("hanging ZFS programs: {}", hanging.trim());
    assert!(
        hanging.trim().parse::<u32>()? < 20,
        "node ben starts more and more hanging ZFS programs"
    );
    lab.sh("ben", "rm /run/hang").await?;
    lab.wait_for_copies("web", 1).await?;
    lab.end().await
}
