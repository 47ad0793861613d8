//! Backups of containers to a server with sftp, to another ZFS machine and to removable pools, and the recovery of a
//! cluster from its datasets. `tests/vm/backups` tests encryption and bookmarks, which zfs-fuse lacks.

use scrap_schema::api::BackupSeriesView;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite, policy};
use scrap_tests::platform::{Lab, LabSpec, NAMES, SOON};

use crate::{launch, start_prepared_lab};

/// Starts a lab whose grain `book` on ada has the page 1.
async fn start() -> anyhow::Result<(Lab, WebSite)> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 2).await?;
    let site = WebSite::new("book", WebServer::Busybox, 40)?.prefer_node("ada");
    launch(&lab, &site, 2).await?;
    site.write(1).await?;
    Ok((lab, site))
}

/// Creates a target, and makes it the only one of the policy.
async fn use_target(lab: &Lab, name: &str, spec: &str) -> anyhow::Result<()> {
    let manifests = format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n---\n\
         {}  backup: {{targets: [{name}], every: 365d}}\n",
        policy(2)
    );
    lab.apply(&manifests).await.map(drop)
}

/// Creates a pool in a file, and returns its name.
async fn create_pool(lab: &Lab, node: &str, name: &str) -> anyhow::Result<String> {
    let (file, pool) = (lab.dir.join(name).display().to_string(), format!("{}-{name}", lab.name));
    lab.sh(node, &format!("truncate -s 256M {file}; zpool create -m none {pool} {file}")).await?;
    Ok(pool)
}

/// Writes a page after the newest backup, restores this backup, and returns the pages.
async fn restored_pages(lab: &Lab, site: &WebSite, target: &str) -> anyhow::Result<Vec<u64>> {
    site.write(99).await?;
    lab.ctl(&["backup", "restore", "book", "--yes", "--target", target]).await?;
    Ok(site.pages().await?.into_iter().collect())
}

/// Returns whether the newest backup on a target has added much less than the size of its files.
async fn is_increment(lab: &Lab, target: &str) -> anyhow::Result<bool> {
    let all: Vec<BackupSeriesView> = lab.api.get("/v1/backups").await?;
    let here = all.iter().filter(|series| series.status.target.as_str() == target);
    let newest = here.filter_map(|series| series.backups.last()).next();
    let sizes = newest.and_then(|backup| backup.added.zip(backup.size));
    Ok(sizes.is_some_and(|(added, size)| added.0 * 4 < size.0))
}

#[tokio::test]
#[ignore = "needs lab"]
async fn container_is_backed_up_over_ssh() -> anyhow::Result<()> {
    let (lab, site) = start().await?;
    let dir = lab.dir.display();
    let keys =
        format!("cd {dir}; for key in host user; do ssh-keygen -q -t ed25519 -N '' -f $key; done");
    lab.sh("cleo", &keys).await?;
    let start_server = format!(
        "mkdir -p /run/sshd; /usr/sbin/sshd -f /dev/null -h {dir}/host -o AuthorizedKeysFile={dir}/user.pub \
         -o StrictModes=no -o PidFile=/run/sshd.pid -o 'Subsystem=sftp internal-sftp'"
    );
    lab.sh("cleo", &start_server).await?;
    let pool = create_pool(&lab, "cleo", "nas").await?;
    lab.ctl(&["secret", "set", "key", "--from", &format!("{dir}/user")]).await?;
    let login = |key: &str| {
        let line = std::fs::read_to_string(lab.dir.join(key))?;
        anyhow::Ok(format!("ssh: {{key: key, hostKey: '{}'}}", line.trim()))
    };
    let sftp = format!("restic: {{repository: 'sftp:root@10.99.0.3:{dir}/repository'}}");
    let zfs = format!("zfs: {{host: root@10.99.0.3, dataset: {pool}/b}}, allowPlaintext: true");
    for (name, spec, page) in [("sftp", sftp, 2), ("nas", zfs, 3)] {
        use_target(&lab, name, &format!("{spec}, {}", login("user.pub")?)).await?;
        let refused = lab.try_ctl(&["backup", "now"]).await?;
        assert!(!refused.status.success(), "another host key: {}", refused.combined());
        use_target(&lab, name, &format!("{spec}, {}", login("host.pub")?)).await?;
        lab.ctl(&["target", "wait", name]).await?;

        lab.sh("cleo", "kill $(cat /run/sshd.pid)").await?;
        let failed = lab.try_ctl(&["backup", "now"]).await?.combined();
        assert!(failed.contains("hint: check that the machine of"), "{failed}");
        lab.sh("cleo", &start_server).await?;
        site.write(page).await?;
        lab.ctl(&["backup", "now"]).await?;
        assert!(is_increment(&lab, name).await?);
        assert_eq!(restored_pages(&lab, &site, name).await?, Vec::from_iter(1..=page));
    }
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn removable_disks_get_increments_in_rotation() -> anyhow::Result<()> {
    let (lab, site) = start().await?;
    let (devices, mut disks) = (lab.dir.join("devices"), Vec::new());
    std::fs::create_dir(&devices)?;
    for name in ["red", "blue"] {
        let pool = create_pool(&lab, "ada", name).await?;
        let guid =
            lab.sh("ada", &format!("zpool list -H -o guid {pool}; zpool export {pool}")).await?;
        disks.push(format!("{{name: {name}, guid: '{}'}}", guid.trim()));
    }
    let removable = format!("devices: {}, disks: [{}]", devices.display(), disks.join(", "));
    use_target(
        &lab,
        "usb",
        &format!("node: ada, allowPlaintext: true, removable: {{{removable}}}"),
    )
    .await?;
    for (page, disk) in (2..).zip(["red", "blue", "red"]) {
        site.write(page).await?;
        std::fs::rename(lab.dir.join(disk), devices.join(disk))?;
        lab.ctl(&["target", "wait", "usb"]).await?;
        assert_eq!(is_increment(&lab, "usb").await?, page == 4);
        assert_eq!(restored_pages(&lab, &site, "usb").await?, Vec::from_iter(1..=page));
        assert!(!lab.sh("ada", "zpool list -H").await?.contains(&format!("{}-{disk}", lab.name)));
        std::fs::rename(devices.join(disk), lab.dir.join(disk))?;
        lab.wait_for_output(&["target", "ls"], "no disk").await?;
    }
    let refused = lab.try_ctl(&["backup", "restore", "book", "--yes"]).await?.combined();
    assert!(refused.contains("is on disk red, which is not plugged in"), "{refused}");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn cluster_is_rebuilt_from_its_pools() -> anyhow::Result<()> {
    let (lab, site) = start().await?;
    lab.ctl(&["migrate", "book", "--to", "ben"]).await?;
    for node in NAMES {
        let read = format!("zfs get -H -o property all {}", lab.dataset_of(node, "book").await?);
        wait_for(SOON, "the dataset describes its grain", async || {
            Ok(lab.sh(node, &read).await?.contains("description").then_some(()))
        })
        .await?;
    }
    // Only the owner gets this page.
    lab.run_command(&["cut", "ada"]).await?;
    lab.run_command(&["cut", "cleo"]).await?;
    site.write(2).await?;
    for node in NAMES {
        lab.trace.record_end(Some(node));
        lab.run_command(&["kill", node]).await?;
        std::fs::remove_dir_all(lab.dir.join(format!("nodes/{node}/data")))?;
    }
    std::fs::remove_file(lab.dir.join("pass"))?;
    lab.run_command(&["up"]).await?;
    lab.trace.record_networks();

    let preview = lab.sh("ada", "scrapd recover --from-pools").await?;
    assert!(preview.contains("book from the writable data on ben (epoch 2)"), "{preview}");
    assert!(!lab.ctl(&["ls"]).await?.contains("book"));
    lab.sh("ada", &format!("scrapd recover --from-pools --confirm {}", lab.name)).await?;
    assert_eq!(Vec::from_iter(site.pages().await?), [1, 2]);
    lab.ctl(&["wait", "grain/book", "--for", "replicated"]).await?;
    lab.end().await
}
