//! A short chaos test with some faults of each family. The results are checked as in a long one.

use scrap_tests::chaos::cluster;
use scrap_tests::chaos::nemesis::FaultKind;
use scrap_tests::chaos::run::{self, ChaosOptions};

#[tokio::test]
#[ignore = "needs lab"]
async fn nothing_runs_twice_and_nothing_acknowledged_is_lost_under_faults() -> anyhow::Result<()> {
    let verdict = run::play(ChaosOptions {
        minutes: 2,
        rounds: 0,
        seed: 4,
        kind: cluster::ClusterKind::default(),
        faults: FaultKind::FEW.into(),
        // Low, so that the test does not fail on a busy machine.
        min_rate: 3,
        clients: 6,
        grains: 2,
        quiet: 0,
        out: None,
    })
    .await?;
    assert_eq!(verdict.name(), "PASS", "{}", verdict.reasons());
    Ok(())
}
