//! `Timing::check` accepts only safe sets of timeouts.

use proptest::prelude::*;

use super::*;

fn check(change: fn(&mut Timing), expected: &str) {
    let mut timing = Timing::default();
    change(&mut timing);
    let message = timing.check().map_or_else(|error| error.to_string(), |()| "safe".to_owned());
    assert_eq!(message, expected);
}

#[test]
fn default_timing_is_safe_and_matches_documentation() {
    check(|_| {}, "safe");
    let json = serde_json::to_string(&Timing::default()).unwrap();
    assert_eq!(
        json,
        r#"{"renew":"1s","suspect":"3s","stop":"6s","lease":"9s","kill":"4s","tick":"2s","ticks":8}"#
    );
}

#[test]
fn every_preset_is_safe_and_keeps_its_time() {
    let fenced = |preset: Preset| {
        assert_eq!(preset.timing().check(), Ok(()), "{preset}");
        assert_eq!(preset.timing().preset(), Some(preset));
        assert_eq!(preset.word().parse(), Ok(preset));
        preset.timing().fenced_after().to_string()
    };
    assert_eq!(Preset::ALL.map(fenced), ["45s", "19s", "10s"]);
    assert_eq!(Timing { ticks: 9, ..Timing::default() }.preset(), None);
    assert_eq!(
        "fast".parse::<Preset>().map_err(|error| error.to_string()),
        Err("`fast` is not one of `calm`, `standard`, `swift`".to_owned())
    );
}

/// The margins are those in `docs/lease.md`. A lease that is longer by the margin makes the preset unsafe.
#[test]
fn preset_margins_match_documentation() {
    let margin = |preset: Preset| {
        let timing = preset.timing();
        let countdown = timing.tick.ms() * u64::from(timing.ticks) * 100 / 101;
        countdown - timing.lease.ms() * 100 / 99 - timing.kill.ms()
    };
    assert_eq!(Preset::ALL.map(margin), [4391, 2751, 870]);
}

/// After the loss of the leader, the voters elect another one, which answers a renewal before a node stops its grains.
/// `election` is 2 s by default, and an election takes up to a third longer.
#[test]
fn no_preset_stops_grains_because_the_leader_died() {
    for preset in Preset::ALL {
        let timing = preset.timing();
        assert!(timing.renew.ms() + 2_667 < timing.stop.ms(), "{preset}");
    }
}

#[test]
fn each_bad_relation_is_refused() {
    check(|t| t.renew = Span::ZERO, "`renew` must not be zero");
    check(|t| t.tick = Span::ZERO, "`tick` must not be zero");
    for kill in [Span::ZERO, Span::from_ms(1), Span::from_ms(1999)] {
        let timing = Timing { kill, ..Timing::default() };
        assert_eq!(timing.check(), Err(UnsafeTiming::KillTooShort { is: kill }));
    }
    check(|t| t.kill = KILL_MIN, "safe");
    check(
        |t| t.kill = Span::from_ms(1),
        "`kill` (1ms) must be at least 2s: a grain is asked to end before it is killed",
    );
    check(|t| t.suspect = Span::from_secs(1), "`renew` (1s) must be less than `suspect` (1s)");
    check(
        |t| (t.renew, t.suspect) = (Span::from_secs(7), Span::from_secs(8)),
        "`renew` (7s) must be less than `stop` (6s)",
    );
    check(|t| t.stop = Span::from_secs(9), "`stop` (9s) must be less than `lease` (9s)");
    check(
        |t| t.ticks = 6,
        "the countdown of 6 × 2s must be longer than lease 9s + kill 4s at 1 % clock drift: \
         11881 ms is not more than 13090 ms",
    );
    check(
        |t| t.ticks = 0,
        "the countdown of 0 × 2s must be longer than lease 9s + kill 4s at 1 % clock drift: \
         0 ms is not more than 13090 ms",
    );
    check(|t| t.ticks = 7, "safe");
}

#[test]
fn drift_is_part_of_the_sum() {
    // 13 s is exactly the sum of 9 s and 4 s, without a margin for clock drift.
    let exact = Timing { tick: Span::from_secs(13), ticks: 1, ..Timing::default() };
    assert!(matches!(exact.check(), Err(UnsafeTiming::CountdownTooShort { .. })));
    let longer = Timing { tick: Span::from_ms(13_100), ..exact };
    assert!(matches!(longer.check(), Err(UnsafeTiming::CountdownTooShort { .. })));
    assert_eq!(Timing { tick: Span::from_ms(13_300), ..exact }.check(), Ok(()));
}

fn span() -> impl Strategy<Value = Span> {
    prop_oneof![(0_u64..60_000).prop_map(Span::from_ms), any::<u64>().prop_map(Span::from_ms)]
}

proptest! {
    /// Every accepted set is safe, calculated here with exact arithmetic and the worst clock drift.
    #[test]
    fn accepted_timing_is_safe_under_worst_clock_drift(
        (renew, suspect, stop, lease) in (span(), span(), span(), span()),
        (kill, tick, ticks) in (span(), span(), any::<u32>()),
    ) {
        let timing = Timing { renew, suspect, stop, lease, kill, tick, ticks };
        if timing.check().is_ok() {
            prop_assert!(renew < suspect && renew < stop && stop < lease);
            // countdown / 1.01 ≥ lease / 0.99 + kill, without division.
            let countdown = u128::from(tick.ms()) * u128::from(ticks) * 9900;
            let dead = u128::from(lease.ms()) * 10_100 + u128::from(kill.ms()) * 9999;
            prop_assert!(countdown >= dead, "{:?}", timing);
        }
    }
}

#[test]
fn transition_covers_the_leases_of_both_sets() {
    let long_kill =
        Timing { kill: Span::from_secs(26), tick: Span::from_secs(4), ..Preset::Swift.timing() };
    assert_eq!(long_kill.check(), Ok(()));
    for old in Preset::ALL.map(Preset::timing).into_iter().chain([long_kill]) {
        for new in Preset::ALL.map(Preset::timing) {
            let interim = old.transition_to(new);
            let dead_after = old.lease.max(new.lease) + old.kill.max(new.kill);
            assert_eq!((interim.lease, interim.lease + interim.kill), (new.lease, dead_after));
            assert_eq!(interim.check(), Ok(()), "{old:?} to {new:?}");
        }
    }
}
