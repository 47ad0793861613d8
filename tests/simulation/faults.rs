//! Plays random histories of which `scrap-sim` has few or none: power failures, updates, and one history twice.
//! A failing case prints a complete scenario. Use `PROPTEST_CASES=5000` for a long run.
//!
//! Also plays each way to lose a node with every preset and every built-in policy.

use anyhow::ensure;
use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;
use scrap_schema::spec::Policy;
use scrap_schema::timing::Preset;
use scrap_tests::sim::initial_cluster::{GrainSetting, InitialCluster};
use scrap_tests::sim::random::{HistoryKind, case};
use scrap_tests::sim::script::Script;

fn config(default_cases: u32) -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig {
        cases: cases.unwrap_or(default_cases),
        max_shrink_iters: 150,
        // In milliseconds. The runner would otherwise end the test before it has printed the history that fails.
        max_shrink_time: 60_000,
        failure_persistence: Some(Box::new(FileFailurePersistence::Off)),
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config(6))]

    #[test]
    fn history_depends_only_on_its_seed(case in case()) {
        let fail = |error| TestCaseError::fail(format!("{error:#}"));
        prop_assert_eq!(case.play().map_err(fail)?, case.play().map_err(fail)?);
    }
}

proptest! {
    #![proptest_config(config(24))]

    #[test]
    fn grains_run_again_after_power_failures(case in HistoryKind::Battery.cases()) {
        case.play().map_err(|error| TestCaseError::fail(format!("{error:#}")))?;
    }

    #[test]
    fn updates_leave_each_version_with_its_own_data(case in HistoryKind::Updates.cases()) {
        case.play().map_err(|error| TestCaseError::fail(format!("{error:#}")))?;
    }
}

/// Ways to lose node n1, which owns all grains: the leader, and commands with their seconds after the loss.
const LOSSES: [(&str, &[(u64, &str)]); 7] = [
    ("n2", &[(0, "kill n1")]),
    ("n1", &[(0, "kill n1")]),
    ("n1", &[(0, "network n1 off")]),
    // The grains write until their keepers have killed them.
    ("n1", &[(0, "network n1 off"), (0, "pause n1 daemon 1h")]),
    ("n1", &[(0, "kill n1"), (3, "flap 1s"), (30, "flap off")]),
    ("n1", &[(0, "kill-all"), (90, "start n2"), (90, "start n3")]),
    ("n1", &[(0, "new-disk n1"), (5, "start n1")]),
];

/// Loses node n1 at this second. It owns a busy and an idle grain of each built-in policy. The simulator compares each
/// reported loss with the real one.
fn lose_owner(
    preset: Preset,
    (leader, loss): (&str, &[(u64, &str)]),
    at: u64,
) -> anyhow::Result<()> {
    let nodes = vec!["n1".parse()?, "n2".parse()?, "n3".parse()?];
    let mut initial = InitialCluster { nodes, timing: preset.timing(), ..Default::default() };
    for (policy, _) in Policy::built_in() {
        for (kind, quiet) in [("busy", false), ("idle", true)] {
            let (home, policy) = (Some("n1".parse()?), policy.clone());
            let name = format!("{policy}-{kind}").parse()?;
            initial.grain.insert(name, GrainSetting { home, policy, quiet, ..Default::default() });
        }
    }
    let lines = loss.iter().map(|(after, command)| format!("at {} {command}\n", at + after));
    let (lines, kill) = (lines.collect::<String>(), preset.timing().kill.ms() - 1_000);
    let script = format!("at 0 elect {leader}\nat 0 slow-kills {kill}ms\n{lines}end {}", at + 90);
    let mut sim = initial.build(at)?;
    sim.play(&Script::parse(&script)?)?;
    let limit = sim.now + 900_000;
    while sim.machines[1..].iter().map(|it| it.instances.len()).sum::<usize>() < initial.grain.len()
    {
        sim.step();
        let violation = sim.judge.violations.first();
        ensure!(violation.is_none(), "{violation:?}\n{}", sim.log());
        ensure!(sim.now < limit, "a grain does not fail over\n{}", sim.log());
    }
    Ok(())
}

#[test]
fn grains_with_copies_on_schedule_fail_over_with_every_preset_and_built_in_policy() {
    for preset in Preset::ALL {
        for loss in LOSSES {
            // The age of the copies depends on the moment within their interval.
            for at in [30, 35, 40] {
                if let Err(error) = lose_owner(preset, loss, at) {
                    panic!("{preset}, {loss:?} at second {at}: {error:#}");
                }
            }
        }
    }
}

#[test]
fn power_cut_at_each_step_of_an_update_leaves_one_version_with_its_data() {
    let cluster = include_str!("scenarios/update-loses-its-owner/world.toml");
    for (kind, cut) in
        ["good", "broken"].into_iter().flat_map(|it| [(it, "kill n2"), (it, "kill-all")])
    {
        for ms in (5_000..13_000).step_by(200) {
            let script =
                format!("at 5 update web {kind}\nat {}.{:03} {cut}\nend 50", ms / 1000, ms % 1000);
            let mut log = String::new();
            let played =
                scrap_tests::sim::random::play_texts(cluster, &script, &mut log, &mut None);
            assert!(
                played.is_ok() && log.contains("update web begins"),
                "{script}\n{played:?}\n{log}"
            );
        }
    }
}
