//! Volumes in a second pool, which ada and ben have, and cleo has not.

use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, policy};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::start_prepared_lab;

/// Runs a script on a node. `$HDD` is the name of its second pool, and `$DIR` the folder of its files.
async fn on(lab: &Lab, node: &str, script: &str) -> anyhow::Result<String> {
    let (pool, dir) =
        (lab.dataset(node).replace("/scrap", "-hdd"), lab.dir.join("nodes").join(node));
    let script = format!("set -e; HDD={pool} DIR={}\n{script}", dir.display());
    lab.run_command(&["exec", node, "--", "sh", "-c", &script]).await
}

async fn restart(lab: &Lab, node: &str, meanwhile: &str) -> anyhow::Result<()> {
    lab.run_command(&["daemon", node, "stop"]).await?;
    on(lab, node, meanwhile).await?;
    lab.run_command(&["daemon", node, "start"]).await?;
    lab.is_online(node).await
}

async fn start_lab() -> anyhow::Result<Lab> {
    let spec = LabSpec::default().option("--timing", "fast");
    let lab = start_prepared_lab(spec, WebServer::Busybox, 2).await?;
    let add = r#"truncate -s 40G $DIR/hdd.img; zpool create -m none $HDD $DIR/hdd.img
        printf '[pools]\nbulk = "%s/scrap"\n' $HDD >>$DIR/scrapd.toml"#;
    for node in ["ada", "ben"] {
        restart(&lab, node, add).await?;
        lab.wait_for_output(&["node", "info", node], "-hdd/scrap): online").await?;
    }
    Ok(lab)
}

/// Returns the pools of a node that have a dataset of a volume: `hdd`, or the name of the node for its main pool.
async fn pools_of(lab: &Lab, node: &str, volume: &str) -> anyhow::Result<String> {
    let id = lab.api.grain(volume).await?.metadata.id.unwrap_or_default();
    on(lab, node, &format!("zfs list -H -o name | sed -n 's|.*-\\(.*\\)/scrap/grains/{id}$|\\1|p'"))
        .await
}

/// Writes a file into the volume `films`, and waits until this number of copies have it.
async fn write(lab: &Lab, text: &str, copies: usize) -> anyhow::Result<()> {
    on(lab, "ada", &format!("echo {text} | scrapctl push - films:/film")).await?;
    lab.api
        .wait_until_copied("films", ("/film", &format!("{text}\n")), |on| on.len() >= copies)
        .await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn missing_pool_affects_only_its_volumes() -> anyhow::Result<()> {
    let lab = start_lab().await?;
    let typo = on(&lab, "ada", "! scrapctl volume create films --pool blk 2>&1").await?;
    assert!(typo.contains("use one of: bulk"), "{typo}");
    on(&lab, "ada", "scrapctl volume create films --pool bulk --policy test").await?;
    on(&lab, "ada", "scrapctl launch busybox player --policy test --volume films:/films:ro")
        .await?;
    let owner = lab.owner("films").await?;
    let other = if owner == "ada" { "ben" } else { "ada" };
    let notes = format!("{{template: busybox, policy: test, placement: {{prefer: {owner}}}}}");
    lab.apply(&format!(
        "apiVersion: scrap/v1\nkind: Grain\nmetadata: {{name: notes}}\nspec: {notes}"
    ))
    .await?;
    write(&lab, "one", 2).await?;
    lab.wait_for_copies("player", 2).await?;
    for (node, pool) in [(&*owner, "hdd\n"), (other, "hdd\n"), ("cleo", "cleo\n")] {
        assert_eq!(pools_of(&lab, node, "films").await?, pool, "{node}");
    }
    let series = format!("scrap_pool_free_bytes{{node=\"{owner}\",pool=\"bulk\"}}");
    assert!(on(&lab, &owner, "scrapctl api get /metrics").await?.contains(&series));

    restart(&lab, other, "zpool export $HDD").await?;
    let checks = on(&lab, other, "! scrapd doctor --config $DIR/scrapd.toml 2>&1").await?;
    assert!(checks.contains("-hdd is not available"), "{checks}");
    lab.wait_for_output(&["status"], &format!("pool bulk of node {other} is faulted")).await?;
    write(&lab, "two", 1).await?;
    assert_eq!(pools_of(&lab, other, "films").await?, "");
    on(&lab, other, "zpool import -d $DIR $HDD").await?;
    write(&lab, "three", 2).await?;
    lab.wait_for_output(&["status"], "healthy").await?;

    let started = lab.api.grain("notes").await?.status.started;
    lab.ctl(&["stop", "player"]).await?;
    on(&lab, &owner, "zpool export $HDD").await?;
    lab.wait_for_output(&["status"], &format!("pool bulk of node {owner} is faulted")).await?;
    lab.ctl(&["start", "player", "--no-wait"]).await?;
    wait_for(3 * SOON, "the group runs on another node", async || {
        let status = lab.api.grain("player").await?.status;
        let has_left = status.node.is_some_and(|it| it.as_str() != owner);
        Ok((has_left && status.state == GrainState::Running).then_some(()))
    })
    .await?;
    assert_eq!(lab.ctl(&["exec", "player", "--", "cat", "/films/film"]).await?, "three\n");
    let notes = lab.api.grain("notes").await?.status;
    assert_eq!(
        (notes.node.map(|it| it.to_string()), notes.started),
        (Some(owner.clone()), started)
    );

    on(&lab, &owner, "zpool import -d $DIR $HDD").await?;
    write(&lab, "four", 2).await?;
    assert_eq!(pools_of(&lab, &owner, "films").await?, "hdd\n");
    lab.end().await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn volume_larger_than_the_main_pool_is_adopted_restored_and_released() -> anyhow::Result<()> {
    let lab = start_lab().await?;
    let saved = policy(1).replace("name: test", "name: saved")
        + "  backup: {targets: [box], every: 365d, testEvery: 0s}\n";
    let restic = format!(
        "{{node: ada, optIn: true, restic: {{repository: {}/repository}}}}",
        lab.dir.display()
    );
    let target = "apiVersion: scrap/v1\nkind: BackupTarget\nmetadata: {name: box}";
    lab.apply(&format!("{target}\nspec: {restic}\n---\n{saved}")).await?;
    let adopt = "zfs create -o mountpoint=$DIR/films $HDD/films; echo one >$DIR/films/film
        scrapctl volume adopt $HDD/films --node ada --policy saved --size 12GiB";
    on(&lab, "ada", adopt).await?;
    write(&lab, "saved", 1).await?;
    assert_eq!(pools_of(&lab, "ben", "films").await?, "hdd\n");
    let refusal = on(&lab, "ada", "! scrapctl migrate films --to cleo 2>&1").await?;
    assert!(refusal.contains("more disk"), "{refusal}");

    lab.ctl(&["backup", "now", "films"]).await?;
    write(&lab, "broken", 1).await?;
    lab.ctl(&["backup", "restore", "films", "--yes"]).await?;
    lab.ctl(&["backup", "restore", "films", "--as", "old"]).await?;
    assert_eq!(pools_of(&lab, "ada", "old").await?, "hdd\n");
    let read = "scrapctl pull old:/film -; scrapctl --quiet volume release films --yes >&2; cat $DIR/films/film";
    assert_eq!(on(&lab, "ada", read).await?, "saved\nsaved\n");
    lab.end().await
}
