//! Generates histories from episodes: sequences of faults that would hardly ever occur by chance.

use proptest::prelude::*;
use scrap_schema::timing::Preset;

use super::{Case, HistoryKind, SimFault, fault};

/// Faults, each with the number of seconds since the previous one.
type Episode = Vec<(u64, SimFault)>;

/// Generates cases of several episodes. Before each one, all nodes return.
fn cases(episode: impl Strategy<Value = Episode> + 'static) -> impl Strategy<Value = Case> {
    let episodes = prop::collection::vec((0..60_u64, episode), 2..6);
    (HistoryKind::Hard.cases(), episodes).prop_map(|(case, episodes)| {
        let faults = episodes.into_iter().flat_map(|(rest, episode)| {
            let repair =
                [(0, SimFault::Heal), (0, SimFault::Blackout(false)), (rest, SimFault::Heal)];
            repair.into_iter().chain(episode)
        });
        Case { faults: faults.collect(), ..case }
    })
}

/// Generates changes of the lease timeouts directly before or after the loss of a node.
pub(super) fn timing_changes() -> BoxedStrategy<Case> {
    let change = || {
        prop::sample::select(Preset::ALL.to_vec())
            .prop_map(|it| SimFault::Line(format!("timing {it}")))
    };
    let loss = (0..5_usize, 0..10_usize, 5..60_u64);
    let episode = (change(), change(), 0..50_u64, 0..3_u64, loss, fault::storm());
    let episode = episode.prop_map(|(first, second, pause, delay, (node, how, away), other)| {
        let (fails, returns) = fault::loss(node, how, away);
        let mut episode = vec![(0, first), (pause, other)];
        episode.extend(fails.into_iter().map(|it| (0, it)));
        episode.extend([(delay, second), (away, SimFault::Heal)]);
        episode.extend(returns.into_iter().map(|it| (0, it)));
        episode
    });
    // Slow kills must fit into every preset.
    cases(episode).prop_map(|case| Case { swift: true, ..case }).boxed()
}

/// Generates nodes whose cable flaps until another fault occurs.
pub(super) fn loose_cables() -> BoxedStrategy<Case> {
    let cycles = prop::collection::vec((1..5_u64, 3..9_u64), 3..9);
    let episode = (0..5_usize, cycles, fault::mild()).prop_map(|(node, cycles, other)| {
        let cycle = |(on, off)| {
            [(on, SimFault::Network(node, false)), (off, SimFault::Network(node, true))]
        };
        cycles.into_iter().flat_map(cycle).chain([(1, other), (25, SimFault::Heal)]).collect()
    });
    (cases(episode), any::<bool>()).prop_map(|(case, sync)| Case { sync, ..case }).boxed()
}

/// Generates two nodes that go off. The second one returns alone, and the voter later, perhaps without its cable.
pub(super) fn pairs() -> BoxedStrategy<Case> {
    let end = prop_oneof![Just(SimFault::LosePower(1)), Just(SimFault::Shutdown(1))];
    let episode = (fault::mild(), 0..10_u64, end, 0..40_u64, any::<bool>());
    let episode = episode.prop_map(|(other, delay, end, outlives, is_connected)| {
        vec![
            (0, other),
            (delay, end),
            (outlives, SimFault::LosePower(0)),
            (10, SimFault::Start(1)),
            (5, SimFault::Line("voter-is-off n2".to_owned())),
            (20, SimFault::Network(0, is_connected)),
            (0, SimFault::Start(0)),
            (40, SimFault::Heal),
        ]
    });
    cases(episode).prop_map(|case| Case { nodes: 2, ..case }).boxed()
}
