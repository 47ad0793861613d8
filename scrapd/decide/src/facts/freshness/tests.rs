//! Table tests of the age of copies whose owners are offline.

use std::collections::BTreeMap;

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::Confirmation;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::Policy;
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Preset;
use scrap_schema::unit::Span;

use super::{Confirmed, behind_after, confirmations, lacks_at_most, needed_loss_limit};
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data, snapshot};
use crate::state::cluster::Cluster;

#[test]
fn leader_forwards_unreported_confirmations() {
    let mut world = TestCluster::web(&[2]);
    let at = |seconds: i64| Timestamp(1_000_000_000 + 1000 * seconds);
    let mut known = Confirmed::default();
    // The owner's report about the copy, the newest snapshot of the copy, and what the leader forwards.
    let steps = [
        (("1.5", 5), "1.5", None),
        (("1.5", 20), "1.4", None),
        (("1.5", 20), "1.5", Some(20)),
        (("1.5", 20), "1.5", None),
        (("1.5", 35), "1.5", Some(35)),
        (("1.6", 40), "1.5", None),
        (("1.6", 40), "1.6", Some(40)),
    ];
    for ((common, current_to), head, expected) in steps {
        let mut owner = data("1.6", true, Epoch(1));
        owner.copies.insert(NodeId(2), copy_seen(common, at(current_to), 0));
        world.report(1, [(WEB, owner)].into());
        let mut report = copy(head);
        if let Some(data) = &mut report.data {
            data.current_to = known.current_to(WEB, &snapshot(head));
        }
        world.report(2, [(WEB, report)].into());
        let passed_on = confirmations(&world.cluster, &world.observed, NodeId(2));
        let expected = expected.map(|seconds| {
            let (snapshot, current_to) = (snapshot(common).guid, at(seconds));
            (WEB, Confirmation { snapshot, current_to })
        });
        assert_eq!(passed_on, expected.into_iter().collect(), "{common} {current_to} {head}");
        assert_eq!(confirmations(&world.cluster, &world.observed, NodeId(3)), BTreeMap::new());
        known.take(&passed_on);
    }
}

#[test]
fn confirmation_applies_to_one_snapshot() {
    let mut confirmed = Confirmed::default();
    let of = Confirmation { snapshot: Guid(105), current_to: Timestamp(7) };
    confirmed.take(&[(WEB, of)].into());
    assert_eq!(confirmed.current_to(WEB, &snapshot("1.5")), Some(Timestamp(7)));
    assert_eq!(confirmed.current_to(WEB, &snapshot("1.6")), None);
    confirmed.retain(|_| false);
    assert_eq!(confirmed, Confirmed::default());
}

#[test]
fn copy_is_behind_after_one_and_a_half_intervals_or_earlier_with_long_timeouts() {
    for (preset, every, expected_ms) in [
        (Preset::Standard, 15, 22_500),
        (Preset::Swift, 15, 22_500),
        (Preset::Standard, 1, 6_000),
        (Preset::Calm, 1, 6_000),
        (Preset::Calm, 15, 20_000),
        (Preset::Calm, 300, 446_000),
    ] {
        let mut policy = Policy::standard();
        policy.replicate.every = Span::from_secs(every);
        assert_eq!(behind_after(&policy, preset.timing()).ms(), expected_ms, "{preset} {every}");
    }
}

fn with_preset(preset: Preset) -> Cluster {
    let mut cluster = TestCluster::nodes(3).cluster;
    cluster.identity.as_mut().unwrap().timing = preset.timing();
    cluster
}

#[test]
fn built_in_policies_accept_every_copy_on_schedule() {
    for preset in Preset::ALL {
        for (name, policy) in Policy::built_in() {
            assert_eq!(needed_loss_limit(&with_preset(preset), &policy), None, "{preset} {name}");
        }
    }
}

#[test]
fn standard_copy_lacks_at_most_a_minute_with_the_calm_preset() {
    let cluster = with_preset(Preset::Calm);
    assert_eq!(lacks_at_most(&cluster, &Policy::standard()), Span::from_secs(60));
}
