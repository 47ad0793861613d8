//! An application without a volume keeps its files through each operation.

use std::fs;
use std::path::Path;

use scrap_schema::api::GrainState;
use scrap_tests::platform::web_site::{NETWORK, policy};
use scrap_tests::platform::{Lab, LabSpec};

use crate::apps::start_registry;

/// The service creates its page only if it is missing.
const COMPOSE: &str = "name: diary
x-scrap: {policy: test, resources: {disk: 1GiB}}
services:
  web:
    image: busybox:1.37
    command: sh -c 'mkdir -p /www; [ -e /www/index.html ] || echo empty >/www/index.html; exec httpd -f -h /www'
    environment: {VERSION: 1}
    init: true
    ports: ['80:80']
";

#[tokio::test]
#[ignore = "needs lab"]
async fn overlay_keeps_the_files_of_a_service() -> anyhow::Result<()> {
    keep_files_without_a_volume("dir").await
}

/// zfs-fuse cannot hold an overlay.
#[tokio::test]
#[ignore = "needs lab"]
async fn copied_image_keeps_the_files_of_a_service() -> anyhow::Result<()> {
    keep_files_without_a_volume("zfs").await
}

async fn shell(lab: &Lab, script: &str) -> anyhow::Result<String> {
    lab.ctl(&["exec", "diary", "--", "sh", "-c", script]).await
}

/// Checks the page, and that the program that the service has deleted stays deleted.
async fn assert_kept(lab: &Lab, after: &str) -> anyhow::Result<()> {
    let files = shell(lab, "cat /www/index.html; echo /bin/ye*").await?;
    assert_eq!(files, "entry\n/bin/ye*\n", "after {after}");
    Ok(())
}

async fn keep_files_without_a_volume(datasets: &str) -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--datasets", datasets);
    let (lab, folder) = (Lab::start(spec).await?, tempfile::tempdir()?);
    let mut registry = start_registry(folder.path()).await?;
    lab.apply(&format!("{NETWORK}---\n{}", policy(2))).await?;
    change_and_restore(&lab).await?;

    lab.wait_for_copies("diary", 2).await?;
    lab.ctl(&["migrate", "diary"]).await?;
    assert_kept(&lab, "a move").await?;
    let owner = lab.owner("diary").await?;
    lab.run_command(&["kill", &owner]).await?;
    lab.wait_for_grain("diary", "runs on another node", |grain| {
        let is_elsewhere = grain.status.node.as_ref().is_some_and(|node| node.as_str() != owner);
        grain.status.state == GrainState::Running && is_elsewhere
    })
    .await?;
    assert_kept(&lab, "a failover").await?;

    lab.apply(&format!("{COMPOSE}    volumes: ['pages:/www']\nvolumes: {{pages: {{}}}}\n")).await?;
    assert_eq!(lab.ctl(&["pull", "diary:/volumes/pages/index.html", "-"]).await?, "entry\n");
    edit_bound_directory(&lab, folder.path()).await?;
    registry.kill().await?;
    lab.end().await
}

async fn change_and_restore(lab: &Lab) -> anyhow::Result<()> {
    lab.apply(COMPOSE).await?;
    shell(lab, "echo entry >/www/index.html && rm /bin/yes").await?;
    let repository = lab.dir.join("repository").display().to_string();
    lab.ctl(&["target", "create", "box", &repository, "--node", &lab.owner("diary").await?])
        .await?;
    lab.ctl(&["backup", "now", "diary"]).await?;

    lab.apply(&COMPOSE.replace("VERSION: 1", "VERSION: 2")).await?;
    assert_eq!(shell(lab, "cat /www/index.html").await?, "empty\n");
    lab.ctl(&["update", "diary", "--undo", "--yes"]).await?;
    assert_kept(lab, "an undo").await?;

    shell(lab, "echo later >/www/index.html && touch /bin/yes").await?;
    lab.ctl(&["backup", "restore", "diary", "--yes"]).await?;
    assert_kept(lab, "a restore").await
}

/// Edits a writable bound directory together with the service, and applies a second directory of the same name.
async fn edit_bound_directory(lab: &Lab, folder: &Path) -> anyhow::Result<()> {
    let apply = async |parent: &str, version: u8| {
        let project = folder.join(parent).join("diary");
        let compose = COMPOSE.replace("VERSION: 1", &format!("VERSION: {version}"));
        let compose =
            if parent == "other" { compose.replace("name: diary\n", "") } else { compose };
        let mounts = "    volumes: ['pages:/www', './conf:/conf']\nvolumes: {pages: {}}\n";
        fs::create_dir_all(project.join("conf"))?;
        fs::write(project.join("conf/format"), version.to_string())?;
        fs::write(project.join("compose.yaml"), compose + mounts)?;
        let file = project.join("compose.yaml").display().to_string();
        let output = lab.try_ctl(&["apply", "-f", &file]).await?.combined();
        anyhow::Ok((shell(lab, "echo $VERSION $(cat /conf/format)").await?, output))
    };
    assert_eq!(apply("first", 1).await?.0, "1 1\n");
    assert_eq!(apply("first", 2).await?.0, "2 2\n");
    lab.ctl(&["update", "diary", "--undo", "--yes"]).await?;
    for (parent, message) in
        [("first", "own version of `conf/format`"), ("other", "has the data of")]
    {
        let (state, output) = apply(parent, 2).await?;
        assert!(state == "1 1\n" && output.contains(message), "{state}{output}");
    }
    fs::write(folder.join("first/diary/conf/format"), "3")?;
    let file = folder.join("first/diary/compose.yaml").display().to_string();
    lab.ctl(&["update", "diary", "-f", &file]).await?;
    assert_eq!(shell(lab, "echo $VERSION $(cat /conf/format)").await?, "2 3\n");
    Ok(())
}
