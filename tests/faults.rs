//! Plays random clusters with random faults. Checks safety after every step, and liveness after the end of all faults.
//! A failing case prints a complete scenario. Use `PROPTEST_CASES=5000` for a long run.

use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;
use scrap_tests::sim::random::{HistoryKind, case, orphan_case};

fn config() -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig {
        cases: cases.unwrap_or(24),
        max_shrink_iters: 150,
        failure_persistence: Some(Box::new(FileFailurePersistence::Off)),
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn random_histories_violate_no_invariant(case in case()) {
        let fail = |error| TestCaseError::fail(format!("{error:#}"));
        let report = case.play().map_err(fail)?;
        // Playing a case again gives the same result, because it depends on the seed only.
        if case.seed.is_multiple_of(4) {
            prop_assert_eq!(case.play().map_err(fail)?, report);
        }
    }

    #[test]
    fn grains_run_again_after_power_failures(case in HistoryKind::Battery.cases()) {
        case.play().map_err(|error| TestCaseError::fail(format!("{error:#}")))?;
    }

    #[test]
    fn orphan_operations_lose_no_data(case in orphan_case()) {
        case.play().map_err(|error| TestCaseError::fail(format!("{error:#}")))?;
    }
}
