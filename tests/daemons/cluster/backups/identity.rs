//! A backup stays with its grain, whatever happens to names and targets.

use scrap_tests::cluster::grain::policy;

use super::{
    apply_target, assert_fails, back_up, count, ctl, directory, launch, page, start_with_target,
};

#[tokio::test]
async fn grains_with_one_name_keep_their_own_backups() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let repository = folder.path().join("repository");
    let cluster = start_with_target(&directory(&repository), "keep-last: 1").await?;
    launch(&cluster, "draft").await?;
    back_up(&cluster, "draft", "trial", "").await?;
    ctl(&cluster, "rename draft web").await?;
    ctl(&cluster, "rm web --purge --yes").await?;
    launch(&cluster, "web").await?;
    back_up(&cluster, "web", "kept", "--keep").await?;
    back_up(&cluster, "web", "real", "").await?;

    // The repository moves to a larger disk, which is a second target for a while.
    let larger = folder.path().join("larger");
    let mut copy = tokio::process::Command::new("cp");
    assert!(copy.arg("-a").arg(&repository).arg(&larger).status().await?.success());
    let target = directory(&larger);
    let second = format!(
        "{{apiVersion: scrap/v1, kind: BackupTarget, metadata: {{name: larger}}, spec: {{{target}, verifyEvery: 0s, optIn: true}}}}"
    );
    cluster.api.apply(&second).await?;
    ctl(&cluster, "target wait larger").await?;
    cluster.api.apply(&(policy(0) + "  backup: {targets: []}\n")).await?;
    ctl(&cluster, "target rm disk").await?;
    ctl(&cluster, "target wait larger").await?;
    assert_eq!(page(&cluster, "web --removed").await?, "trial");

    // The catalog is lost with the target, and is read from it again.
    ctl(&cluster, "target rm larger").await?;
    apply_target(&cluster, &target, "keep-last: 1").await?;
    ctl(&cluster, "target wait disk").await?;
    let list = ctl(&cluster, "backup ls web --present").await?;
    assert!(list.contains("kept until deleted"), "{list}");
    assert_eq!(page(&cluster, "web").await?, "real");
    assert_eq!(page(&cluster, "web --removed").await?, "trial");
    let plan = ctl(&cluster, "backup restore web --removed --dry-run").await?;
    assert!(plan.contains("another, removed grain"), "{plan}");

    assert_fails(&cluster, "backup rm web --yes", "backup rm web --removed").await?;
    ctl(&cluster, "backup rm web --removed --yes").await?;
    assert_eq!(count(&cluster, "web").await?, 2);

    ctl(&cluster, "rm web --yes").await?;
    launch(&cluster, "web").await?;
    ctl(&cluster, "rm web --purge --yes").await?;
    let deleted = ctl(&cluster, "backup rm web --removed --yes").await?;
    for fact in
        ["of 2 removed grains named web", "marked as kept", "2 backups of a grain in the trash"]
    {
        assert!(deleted.contains(fact), "{deleted}");
    }
    cluster.end().await
}
