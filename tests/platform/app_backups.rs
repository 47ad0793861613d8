//! Backups of an application contain its images, so that a restore needs neither a registry nor another node.

use std::path::Path;

use anyhow::Context as _;
use scrap_schema::api::BackupSeriesView;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec};

use crate::apps::{request, sh, start_registry};

/// Pushes a second image, which differs from the first one by a variable.
const PUSH_NEWER: &str = "umoci config --image image:1.37 --tag 1.38 --config.env VERSION=new
skopeo --insecure-policy copy --dest-tls-verify=false oci:image:1.38 docker://127.0.0.1:5000/library/busybox:1.38";
/// Each start appends the version of the image to the page.
const COMPOSE: &str = "name: site
x-scrap: {policy: test, resources: {disk: 1GiB}}
volumes: {pages: {}}
services:
  web:
    image: busybox:TAG
    command: sh -c 'echo $${VERSION:-old} >>/srv/index.html; exec httpd -f -h /srv'
    init: true
    ports: ['80:80']
    volumes: ['pages:/srv']
";

async fn start_lab() -> anyhow::Result<Lab> {
    Lab::start(LabSpec::default().option("--nodes", "1")).await
}

/// Empties the store of the node.
async fn remove_blobs(lab: &Lab) -> anyhow::Result<()> {
    let blobs = lab.dir.join("nodes/ada/data/images/store/blobs/sha256");
    lab.sh("ada", &format!("rm {}/*", blobs.display())).await.map(drop)
}

/// Makes a backup, and returns its id when the target is idle again.
async fn back_up(lab: &Lab) -> anyhow::Result<String> {
    lab.ctl(&["backup", "now"]).await?;
    lab.ctl(&["target", "wait", "box"]).await?;
    let all: Vec<BackupSeriesView> = lab.api.get("/v1/backups").await?;
    let backup = all.first().and_then(|it| it.backups.last()).context("there is no backup")?;
    assert_eq!(backup.warning, None);
    Ok(backup.id.to_string())
}

/// Backs up two versions of an application, and restores them without its registry. `list` is a script that prints one
/// line for each image on the target.
async fn restore_both_versions(
    lab: &Lab,
    folder: &Path,
    target: &str,
    list: &str,
) -> anyhow::Result<()> {
    let images = async || anyhow::Ok(lab.sh("ada", list).await?.lines().count());
    let mut registry = start_registry(folder).await?;
    sh(folder, PUSH_NEWER).await?;
    let apply = async |tag| {
        let file = folder.join("compose.yaml");
        std::fs::write(&file, COMPOSE.replace("TAG", tag))?;
        lab.ctl(&["apply", "-f", &file.display().to_string()]).await
    };
    lab.apply(&format!("{NETWORK}---\n{}", policy(0))).await?;
    apply("1.37").await?;
    lab.apply(&format!(
        "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {{name: box}}\nspec: {{node: ada, {target}}}\n---\n\
         {}  backup: {{targets: [box], every: 365d, keep-last: 9, testEvery: 0s}}\n",
        policy(0)
    ))
    .await?;
    lab.ctl(&["target", "wait", "box"]).await?;
    let old = back_up(lab).await?;
    assert_eq!(images().await?, 1);
    apply("1.38").await?;
    let new = back_up(lab).await?;
    assert_eq!(images().await?, 2);
    registry.kill().await?;

    remove_blobs(lab).await?;
    lab.ctl(&["backup", "test", "site"]).await?;
    remove_blobs(lab).await?;
    lab.ctl(&["backup", "restore", "site", "--yes"]).await?;
    assert_eq!(request(lab, "site", "").await?, "old\nnew\nnew\n");
    lab.ctl(&["rm", "site", "--purge", "--yes"]).await?;
    remove_blobs(lab).await?;
    lab.ctl(&["backup", "restore", "site", "--id", &old]).await?;
    assert_eq!(request(lab, "site", "").await?, "old\nold\n");
    let events = lab.ctl(&["events"]).await?;
    assert!(!events.contains("not ready to run"), "{events}");

    back_up(lab).await?;
    assert_eq!(images().await?, 2);
    lab.ctl(&["backup", "rm", "site", "--id", &new, "--yes"]).await?;
    lab.ctl(&["target", "wait", "box"]).await?;
    assert_eq!(images().await?, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs lab"]
async fn application_gets_its_images_from_restic() -> anyhow::Result<()> {
    let (lab, folder) = (start_lab().await?, tempfile::tempdir()?);
    let (dir, key) = (lab.dir.display().to_string(), lab.ctl(&["backup", "key"]).await?);
    std::fs::write(lab.dir.join("password"), lab.ctl(&["backup", "key", "--password"]).await?)?;
    let restic = format!("restic -r {dir}/repository -p {dir}/password --no-cache");
    let list =
        format!("{restic} snapshots --no-lock --json --tag image=site | jq -r '.[].short_id'");
    let target = format!("restic: {{repository: {dir}/repository}}");
    restore_both_versions(&lab, folder.path(), &target, &list).await?;
    sh(folder.path(), &format!("cp -a {dir}/repository .")).await?;

    lab.sh("ada", &format!("{restic} forget $({list})")).await?;
    remove_blobs(&lab).await?;
    let failed = lab.try_ctl(&["backup", "test", "site"]).await?.combined();
    assert!(failed.contains("busybox:1.37") && failed.contains("target box lacks it"), "{failed}");
    let kept = lab.try_ctl(&["backup", "restore", "site", "--yes"]).await?.combined();
    assert!(kept.contains("keeps its data") && kept.contains("--as NEW"), "{kept}");
    lab.ctl(&["backup", "restore", "site", "--as", "data"]).await?;
    lab.ctl(&["snapshot", "data", "all"]).await?;
    let page = lab.ctl(&["pull", "data@all:/volumes/pages/index.html", "-"]).await?;
    assert_eq!(page, "old\nold\n");
    let incomplete = lab.try_ctl(&["backup", "now", "data"]).await?.combined();
    assert!(incomplete.contains("it lacks image"), "{incomplete}");
    lab.end().await?;

    let lab = start_lab().await?;
    let dir = lab.dir.display();
    sh(folder.path(), &format!("cp -a repository {dir}/")).await?;
    std::fs::write(lab.dir.join("key"), key)?;
    lab.sh("ada", &format!("scrapd recover --from {dir}/repository --key-file {dir}/key")).await?;
    assert_eq!(request(&lab, "site", "").await?, "old\nold\nold\n");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn application_gets_its_images_from_a_removable_pool() -> anyhow::Result<()> {
    let (lab, folder) = (start_lab().await?, tempfile::tempdir()?);
    let (dir, pool) = (lab.dir.display(), format!("{}-red", lab.name));
    let create = format!(
        "cd {dir}; mkdir devices; truncate -s 256M devices/red; zpool create -m none {pool} {dir}/devices/red
         zpool list -H -o guid {pool}; zpool export {pool}"
    );
    let disk = format!("{{name: red, guid: '{}'}}", lab.sh("ada", &create).await?.trim());
    let target =
        format!("allowPlaintext: true, removable: {{devices: {dir}/devices, disks: [{disk}]}}");
    let list = format!(
        "zpool import -d {dir}/devices {pool}; zfs list -H -r -o name {pool} | grep -F /image.; zpool export {pool}"
    );
    restore_both_versions(&lab, folder.path(), &target, &list).await?;
    lab.end().await
}
