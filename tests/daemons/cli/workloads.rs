//! Tests commands on a workload for which they are not meant.

use scrap_tests::cluster::{LocalCluster, LocalClusterSpec};

use crate::first_steps::run;
use crate::terminal::CliHome;

#[tokio::test]
async fn commands_state_what_a_volume_or_a_process_lacks() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let home = CliHome::new(&cluster, "session").await?;
    run(&home, "volume create photos --size 50MiB", "", 0)?;
    for line in ["update photos", "forward photos 80", "clone photos copy --ids 131072"] {
        let result = home.run(&line.split(' ').collect::<Vec<_>>(), "")?;
        assert_ne!(result.status, 0, "{line}");
        assert!(result.stderr.contains("`photos` is a volume"), "{line}: {result:?}");
        assert!(result.stderr.contains("scrapctl volume info photos"), "{line}: {result:?}");
    }
    run(&home, "volume info photos", "", 0)?;

    let web = "apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web}\n\
               spec: {command: [sleep, '600'], volumes: [{name: photos}]}\n";
    run(&home, "apply -f -", web, 0)?;
    assert!(run(&home, "update web", "", 2)?.contains("a program of its node"));
    assert!(run(&home, "clone web second", "", 0)?.contains("second lacks the volumes"));
    assert!(!run(&home, "clone second third", "", 0)?.contains("lacks"));
    cluster.end().await
}
