//! A cluster with two kernels. `cleo` reports FreeBSD and runs emulated jails; its kernel and its ZFS are those of Linux.

use anyhow::Context;
use scrap_schema::api::{GrainState, GrainView};
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, LabSpec, SERVERS, SOON};

use crate::{launch, start_prepared_lab};

const NOT_LINUX: &str = "is freebsd, but the template is for linux";

/// Packs the folder of a jail. Its busybox has the number of FreeBSD in the ELF header, which Linux ignores.
pub(super) const PACK_JAIL: &str = r"
mkdir -p jails/mail/root/bin jails/mail/root/etc
cd jails/mail
touch jail.conf
cp /bin/busybox root/bin/sh
printf '\011' | dd of=root/bin/sh bs=1 seek=7 conv=notrunc status=none
ln root/bin/sh root/bin/sleep
tar -czf ../../mail.tgz -C .. mail
";

const JAIL: &str = "\
apiVersion: scrap/v1
kind: Grain
metadata: {name: mail}
spec:
  template: freebsd
  command: [/bin/sleep, '100000']
  resources: {cpu: 0.1, memory: 64MiB, disk: 128MiB}
  policy: test
";

async fn start_lab(copies: u32) -> anyhow::Result<Lab> {
    let spec = LabSpec::default().option("--jail", "cleo");
    start_prepared_lab(spec, WebServer::Busybox, copies).await
}

/// Returns the nodes with copies that are only stored.
fn stored_on(grain: &GrainView) -> Vec<&str> {
    let stored = grain.status.copies.iter().filter(|copy| copy.stores_only.is_some());
    stored.map(|copy| copy.node.as_str()).collect()
}

/// Writes a page, and waits until all copies have it.
async fn write_and_replicate(lab: &Lab, site: &WebSite) -> anyhow::Result<()> {
    site.write_within(1, SOON).await?;
    lab.ctl(&["snapshot", &site.name, "written"]).await?;
    let grain = lab.api.grain(&site.name).await?;
    for copy in &grain.status.copies {
        let node = copy.node.as_str();
        let list = format!("zfs list -H -t snapshot -o name -r {}", lab.dataset(node));
        wait_for(SOON, &format!("{node} has the snapshot"), async || {
            Ok(lab.sh(node, &list).await?.contains("written").then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn wait_for_page(site: &WebSite) -> anyhow::Result<()> {
    wait_for(SOON, "the site has its page", async || {
        Ok(site.pages().await?.contains(&1).then_some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn grains_are_copied_to_the_other_kernel_and_run_on_their_own() -> anyhow::Result<()> {
    let lab = start_lab(2).await?;
    let site = WebSite::new("book", WebServer::Busybox, 10)?.prefer_node("ada");
    launch(&lab, &site, 2).await?;
    assert_eq!(stored_on(&lab.api.grain("book").await?), ["cleo"]);
    lab.wait_for_output(&["info", "book"], &format!("only stored: the node {NOT_LINUX}")).await?;
    let refused = lab.try_ctl(&["migrate", "book", "--to", "cleo"]).await?;
    assert!(!refused.status.success() && refused.combined().contains(NOT_LINUX), "{refused:?}");

    // A Linux node imports the jail.
    let folder = lab.dir.display().to_string();
    lab.sh("client", &format!("cd '{folder}'{PACK_JAIL}")).await?;
    let archive = format!("{folder}/mail.tgz");
    lab.ctl(&["--server", SERVERS[0], "template", "import", "freebsd", &archive]).await?;
    lab.apply(JAIL).await?;
    let mail = lab.wait_for_copies("mail", 2).await?;
    assert_eq!((lab.owner("mail").await?.as_str(), stored_on(&mail)), ("cleo", vec!["ada", "ben"]));
    let notice = "grain mail: no failover, because the other nodes can only store copies";
    lab.wait_for_output(&["status"], notice).await?;
    lab.wait_for_output(&["cluster"], "mail is down until it returns").await?;
    lab.wait_for_output(&["cluster"], "book fails over automatically").await?;

    write_and_replicate(&lab, &site).await?;
    lab.run_command(&["kill", "ada"]).await?;
    lab.wait_for_grain("book", "runs on ben", |grain| {
        let is_there = grain.status.node.as_ref().is_some_and(|node| node.as_str() == "ben");
        is_there && grain.status.state == GrainState::Running
    })
    .await?;
    wait_for_page(&site).await?;
    lab.wait_for_output(&["info", "book"], "it cannot fail over, its copies are only stored")
        .await?;
    lab.wait_for_output(&["node", "drain", "ben", "--dry-run"], &format!("cleo {NOT_LINUX}"))
        .await?;
    let role = format!("zfs get -H -o value scrap:role {}", lab.dataset_of("cleo", "book").await?);
    assert_eq!(lab.sh("cleo", &role).await?.trim(), "standby");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn stored_copy_is_passed_on_without_a_start() -> anyhow::Result<()> {
    let lab = start_lab(1).await?;
    lab.ctl(&["node", "cordon", "ben"]).await?;
    let site = WebSite::new("book", WebServer::Busybox, 10)?.prefer_node("ada");
    launch(&lab, &site, 1).await?;
    assert_eq!(stored_on(&lab.api.grain("book").await?), ["cleo"]);
    write_and_replicate(&lab, &site).await?;

    lab.run_command(&["kill", "ada"]).await?;
    // `info` shows this reason earlier, as a forecast while the node is being fenced.
    let reason = format!("no node can take it: cleo {NOT_LINUX}");
    lab.wait_for_grain("book", "waits for a suitable node", |grain| {
        grain.status.waiting.as_ref().is_some_and(|it| it.reason.contains(&reason))
    })
    .await?;
    lab.ctl(&["node", "uncordon", "ben"]).await?;
    // The commands of the hint are sufficient.
    let waiting = lab.api.grain("book").await?.status.waiting.context("the grain does not wait")?;
    let hint = waiting.hint.context("there is no hint")?;
    let commands: Vec<&str> =
        hint.split('`').filter_map(|it| it.strip_prefix("scrapctl ")).collect();
    assert_eq!(commands.len(), 4, "{hint}");
    for command in commands {
        lab.ctl(&command.split(' ').collect::<Vec<_>>()).await?;
    }
    assert_eq!(lab.owner("book").await?, "ben");
    wait_for_page(&site).await?;
    let events = lab.ctl(&["events"]).await?;
    assert!(
        events.contains("running on node ben") && !events.contains("running on node cleo"),
        "{events}"
    );
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn jail_migrates_and_fails_over_with_its_files() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--jail", "ben,cleo");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 2).await?;
    let folder = lab.dir.display().to_string();
    lab.sh("client", &format!("cd '{folder}'{PACK_JAIL}")).await?;
    lab.ctl(&["template", "import", "freebsd", &format!("{folder}/mail.tgz")]).await?;
    lab.apply(JAIL).await?;
    lab.wait_for_copies("mail", 2).await?;
    let inside = async |script: &str| lab.ctl(&["exec", "mail", "--", "sh", "-c", script]).await;
    inside("echo first >/letter").await?;

    let from = lab.owner("mail").await?;
    let to = if from == "ben" { "cleo" } else { "ben" };
    lab.ctl(&["migrate", "mail", "--to", to]).await?;
    assert_eq!(inside("read line </letter; echo $line").await?, "first\n");
    let id = lab.api.grain("mail").await?.metadata.id.context("the grain has no id")?;
    let dev = format!("{id}/rootfs/dev ");
    for (node, is_mounted) in [(from.as_str(), false), (to, true)] {
        let mounts = lab.sh(node, "cat /proc/self/mounts").await?;
        assert_eq!(mounts.contains(&dev), is_mounted, "{node}: {mounts}");
    }

    lab.wait_for_copies("mail", 2).await?;
    lab.run_command(&["kill", to]).await?;
    lab.wait_for_grain("mail", "has failed over", |grain| {
        let is_back = grain.status.node.as_ref().is_some_and(|node| node.as_str() == from);
        is_back && grain.status.state == GrainState::Running
    })
    .await?;
    assert_eq!(inside("read line </letter; echo $line").await?, "first\n");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn restore_test_of_a_jail_fails_with_a_hint_on_a_linux_node() -> anyhow::Result<()> {
    let lab = start_lab(1).await?;
    let folder = lab.dir.display().to_string();
    lab.sh("client", &format!("cd '{folder}'{PACK_JAIL}")).await?;
    lab.ctl(&["template", "import", "freebsd", &format!("{folder}/mail.tgz")]).await?;
    lab.apply(JAIL).await?;
    lab.wait_for_copies("mail", 1).await?;
    lab.apply(&format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: disk}}\n\
         spec: {{node: ada, restic: {{repository: {folder}/repository}}}}\n---\n\
         {}  backup: {{targets: [disk]}}\n",
        policy(1)
    ))
    .await?;
    lab.wait_for_output(&["status"], "scrapctl backup test mail").await?;
    let waited = lab.try_ctl(&["target", "wait", "disk"]).await?.combined();
    assert!(waited.contains("warning: the restore test of mail has failed"), "{waited}");
    lab.end().await
}
