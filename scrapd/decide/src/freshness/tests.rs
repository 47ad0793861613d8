//! Table tests of the age of copies whose owners are offline.

use std::collections::BTreeMap;

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::node::Confirmation;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::Policy;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::{Confirmed, behind_after, confirmations};
use crate::fixture::{TestCluster, WEB, copy, copy_seen, data, snapshot};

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
fn copy_is_behind_after_one_and_a_half_intervals() {
    let after = |seconds| {
        let mut policy = Policy::standard();
        policy.replicate.every = Span::from_secs(seconds);
        behind_after(&policy)
    };
    assert_eq!(after(15), Span::from_ms(22_500));
    assert_eq!(after(1), Span::from_secs(6), "the margin is not at least 5 s");
}
