//! Table tests of the lineage of a grain: data that does not belong to it is no copy.

use scrap_schema::id::{Epoch, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};

use super::{choice, fenced};
use crate::facts::host::OrphanFacts;
use crate::fixture::{TestCluster, WEB, copy, data, line, snapshot};
use crate::leader::failover::choose;
use crate::leader::failover::choose::settled_until;
use crate::state::cluster::OwnerEpoch;

#[test]
fn diverged_and_writable_heads_do_not_count_as_copies() {
    let mut world = fenced("1.9", "1.5");
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    let base = Some(snapshot("1.7"));
    web.epoch = Epoch(2);
    web.epoch_history.push(OwnerEpoch::new(Epoch(2), NodeId(1), base));
    // n2 preserves everything after 1.7 as an orphan, and then has newer data than n3. If it does not do so, it has no
    // copy.
    assert_eq!(choice(&mut world), "n2 has newer data and is still converting it to a copy");
    world.wait(60_000);
    world.report(2, [(WEB, copy("1.9"))].into());
    world.report(3, [(WEB, copy("1.5"))].into());
    assert_eq!(choice(&mut world), "n3 from 105, loses 28 s");
    world.report(3, [(WEB, data("1.5", true, Epoch(1)))].into());
    let no_copy = "no online node has a usable copy of it; its owner is n1";
    assert_eq!(choice(&mut world), no_copy);
}

#[test]
fn newer_snapshots_of_another_node_do_not_belong_to_an_orphan() {
    let preserved = |text: &str| {
        let mut head = snapshot(text);
        head.name.purpose = Purpose::Orphan;
        head
    };
    let mut grain = TestCluster::web(&[2, 3]).cluster.grains[&WEB].clone();
    // The orphan ends at 1.7. Its last snapshot has a higher number, so that it differs from those of other orphans.
    let orphan = [snapshot("1.6"), snapshot("1.7"), preserved("1.16")];
    let mut owner_epoch = OwnerEpoch::new(Epoch(2), NodeId(2), orphan.last().cloned());
    owner_epoch.shared_until = OrphanFacts::shared_until(orphan.iter());
    grain.epoch = Epoch(2);
    grain.epoch_history.push(owner_epoch);
    for (head, belongs) in [("1.7", true), ("1.8", false), ("1.15", false), ("1.17", false)] {
        assert_eq!(grain.lineage_contains(&snapshot(head)), belongs, "{head}");
    }
    assert!(grain.lineage_contains(&preserved("1.16")));
    assert_eq!(settled_until(&grain, &snapshot("1.11")), Some((Epoch(1), 8)));

    let line_of = |text: &str| [line(text), vec![preserved("2.16")]].concat();
    for (text, shared) in [("", 0), ("1.7", 0), ("1.7 2.8", 8), ("2.8 2.9", 9)] {
        assert_eq!(OrphanFacts::shared_until(line_of(text).iter()), Some(shared), "{text}");
    }
    assert_eq!(OrphanFacts::shared_until(line("1.7 2.8").iter()), None);
}

#[test]
fn failover_waits_for_a_newer_copy_for_a_limited_time() {
    let mut world = fenced("1.5", "1.5");
    // n3 was the owner until a moment ago and released the grain to n1 at 1.9.
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.epoch = Epoch(2);
    web.epoch_history.push(OwnerEpoch::new(Epoch(2), NodeId(1), Some(snapshot("1.9"))));
    let older = "n2 from 105, loses 28 s";
    assert_eq!(choice(&mut world), older);
    world.report(3, [(WEB, data("1.9", true, Epoch(1)))].into());
    assert_eq!(choice(&mut world), "n3 has newer data and is still converting it to a copy");
    let waiting = world.clone();
    world.report(3, [(WEB, copy("1.9"))].into());
    assert_eq!(choice(&mut world), "n3 from 109, loses 24 s");
    // The data after 1.9 has to become an orphan first.
    world.report(3, [(WEB, data("1.10", true, Epoch(1)))].into());
    assert_eq!(choice(&mut world), "n3 has newer data and is still converting it to a copy");
    world.report(3, [(WEB, copy("1.10"))].into());
    assert_eq!(choice(&mut world), "n3 has newer data and is still converting it to a copy");
    // This data is older, so there is nothing to wait for.
    world.report(3, [(WEB, data("1.4", true, Epoch(1)))].into());
    assert_eq!(choice(&mut world), older);
    // The operator has chosen the node.
    let mut world = waiting.clone();
    world.begin(Work::Failover {
        grain: WEB,
        to: Some(NodeId(2)),
        accept_loss: None,
        owner_is_off: false,
    });
    assert_eq!(choice(&mut world), older);
    let mut world = waiting;
    world.wait(60_000);
    world.report(2, [(WEB, copy("1.5"))].into());
    world.report(3, [(WEB, data("1.9", true, Epoch(1)))].into());
    assert!(choice(&mut world).starts_with("n2 from 105"), "{}", choice(&mut world));
}

#[test]
fn every_later_fork_counts() {
    let mut world = TestCluster::web(&[2]);
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    for (epoch, base) in [(2, "1.7"), (3, "1.3")] {
        let base = Some(snapshot(base));
        web.epoch_history.push(OwnerEpoch::new(Epoch(epoch), NodeId(2), base));
    }
    let main = |head: &str| world.grain_state(WEB).lineage_contains(&snapshot(head));
    let found: Vec<bool> = ["1.3", "1.4", "1.7", "1.8", "2.8", "3.9"].map(main).to_vec();
    assert_eq!(found, [true, false, false, false, false, true]);
}

#[test]
fn abandoned_epochs_do_not_belong_to_the_lineage() {
    // Epoch 2 continues 1.3, and epoch 3 continues 1.7, as after the promotion of an orphan. Epoch 4 has never begun.
    let mut world = TestCluster::web(&[2]);
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    for (epoch, base) in [(2, Some("1.3")), (3, Some("1.7")), (4, None), (5, Some("3.9"))] {
        let base = base.map(snapshot);
        web.epoch_history.push(OwnerEpoch::new(Epoch(epoch), NodeId(2), base));
    }
    let web = world.grain_state(WEB);
    for (head, is_on, until) in [
        ("1.3", true, (1, 3)),
        ("1.5", true, (1, 5)),
        ("1.7", true, (1, 7)),
        ("1.8", false, (1, 7)),
        ("2.4", false, (1, 3)),
        ("3.9", true, (3, 9)),
        ("3.10", false, (3, 9)),
        ("4.1", false, (3, 9)),
        ("5.1", true, (5, 1)),
        ("0.1", true, (0, 1)),
    ] {
        let head = snapshot(head);
        assert_eq!(web.lineage_contains(&head), is_on, "{}", head.name);
        let until = (Epoch(until.0), until.1);
        assert_eq!(choose::settled_until(web, &head), Some(until), "{}", head.name);
    }
    // Another snapshot with the name of the base does not belong to the grain.
    let other = Snapshot { guid: Guid(1), ..snapshot("1.7") };
    assert!(!web.lineage_contains(&other));
}
