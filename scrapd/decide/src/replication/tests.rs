//! Table tests of copies. Snapshots are written as `epoch.number`, see [`crate::fixture::snapshot`].

use scrap_schema::id::{Epoch, NodeId, OperationId};
use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};
use scrap_schema::spec::SnapshotRetention;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{Admitted, NotAdmitted, Offer, SendPlan, admit, prunable, route};
use crate::fixture::{TestCluster, WEB, line, snapshot};
use crate::node::{DataFacts, DatasetRole, HostFacts, OrphanAction, RunFacts};
use crate::state::cluster::{OwnerEpoch, Stage};

/// Checks the plan for a copy. `mine` and `theirs` are lists of snapshots.
fn check(mine: &str, theirs: &str, expected: &str) {
    check_skipping("", mine, theirs, expected);
}

/// Does the same if the snapshots `gone` were destroyed and only their bookmarks are left.
fn check_without(gone: &str, mine: &str, theirs: &str, expected: &str) {
    let guids = line(theirs).iter().map(|snapshot| snapshot.guid).collect::<Vec<Guid>>();
    let found = words(&route(&line(mine), &line(gone), &guids, |_| false));
    assert_eq!(found, expected, "`{mine}` without `{gone}` to `{theirs}`");
}

/// Does the same if the snapshots `skip` may be skipped.
fn check_skipping(skip: &str, mine: &str, theirs: &str, expected: &str) {
    let guids = |text| line(text).iter().map(|snapshot| snapshot.guid).collect::<Vec<Guid>>();
    let (theirs, skip) = (guids(theirs), guids(skip));
    let found = words(&route(&line(mine), &[], &theirs, |guid| skip.contains(&guid)));
    assert_eq!(found, expected, "`{mine}` to `{theirs:?}`");
}

fn words(route: &SendPlan) -> String {
    match route {
        SendPlan::UpToDate => "up to date".to_owned(),
        SendPlan::Full { to } => format!("full {}", to.0),
        SendPlan::Incremental { from, to } => format!("{} to {}", from.0, to.0),
        SendPlan::Diverged { common, to: Some(to) } => {
            format!("diverged after {}, then to {}", common.0, to.0)
        }
        SendPlan::Diverged { common, to: None } => format!("diverged after {}", common.0),
        SendPlan::Nothing => "nothing".to_owned(),
    }
}

#[test]
fn nothing_to_send_before_the_first_snapshot() {
    check("", "", "nothing");
    check("", "1.1", "nothing");
}

#[test]
fn empty_copy_needs_full_stream() {
    check("1.1 1.2 1.3", "", "full 103");
}

#[test]
fn copy_advances_incrementally_from_newest_common_snapshot() {
    check("1.1 1.2 1.3", "1.1 1.2", "102 to 103");
    check("1.1 1.2 1.3 1.4", "1.1", "101 to 102");
    check_skipping("1.2 1.3", "1.1 1.2 1.3 1.4", "1.1", "101 to 104");
    check_skipping("1.2", "1.1 1.2 1.3 1.4", "1.1", "101 to 103");
    check("1.2 1.3", "1.1 1.2", "102 to 103");
    check("1.1 1.2", "1.1 1.2", "up to date");
}

#[test]
fn user_and_final_snapshots_are_never_skipped() {
    let all = "1.1 1.2 1.3 1.4";
    check_skipping(all, "1.1 1.2! 1.3 1.4", "1.1", "101 to 102");
    check_skipping(all, "1.1 1.2# 1.3", "1.1", "101 to 102");
    check("1.1 1.2! 1.3", "", "full 102");
    check_skipping(all, "1.1 1.2! 1.3 1.4", "1.1 1.2!", "102 to 104");
}

#[test]
fn unknown_snapshot_of_a_copy_means_divergence() {
    check("1.1 1.2", "1.1 2.9", "diverged after 101, then to 102");
    check("1.1 1.2! 1.3", "1.1 2.9", "diverged after 101, then to 102");
    check("2.1 2.2", "1.1 1.2", "full 202");
    check("1.1 1.2 2.3", "1.1 1.2 1.3", "diverged after 102, then to 203");
    check("1.1 1.2", "1.1 1.2 1.3", "diverged after 102");
}

#[test]
fn stream_can_start_at_a_bookmark() {
    check_without("1.2", "1.1 1.3", "1.1 1.2", "102 to 103");
    check_without("1.2", "1.3", "1.1 1.2", "102 to 103");
    check_without("1.2", "1.1 2.3 2.4", "1.2", "102 to 203");
    // A destroyed snapshot cannot be sent. The next stream needs a later snapshot first.
    check_without("1.3", "1.1 1.2", "1.1 1.2 1.3", "nothing");
    // The bookmark is of no use for a copy that ends elsewhere.
    check_without("1.2", "1.1 1.3", "1.1", "101 to 103");
    check_without("1.2", "1.1 1.3", "1.1 1.2 1.3", "up to date");
    check_without("1.2", "1.3", "1.2 2.9", "full 103");
    // The data of a clone begins with a snapshot of its source, whose epoch may be higher.
    check_without("1.3", "5.2 1.4", "5.2 1.3", "103 to 104");
}

fn facts(role: DatasetRole, snapshots: &str) -> DataFacts {
    DataFacts {
        role,
        epoch: Epoch(1),
        snapshots: line(snapshots),
        bookmarks: Vec::new(),
        held: Default::default(),
        used: Bytes(0),
        live: Bytes(0),
        dirty: None,
        restored: None,
        described: 0,
    }
}

fn offer(from: Option<&str>, line_: &str) -> Offer {
    let line = line(line_).iter().map(|snapshot| snapshot.guid).collect();
    let from = from.map(|from| snapshot(from).guid);
    Offer { sender: NodeId(1), epoch: Epoch(1), from, line }
}

/// Offers a stream to n2, which keeps a copy of the grain that n1 owns in epoch 1.
fn admitted(offer: &Offer, data: Option<&DataFacts>) -> Result<Admitted, NotAdmitted> {
    let world = TestCluster::web(&[2]);
    let data = data.map(|data| (WEB, data.clone())).into_iter().collect();
    let host = HostFacts { data, ..HostFacts::default() };
    admit(NodeId(2), &world.cluster, Some(world.grain_state(WEB)), offer, &host)
}

#[test]
fn stream_is_admitted_only_if_it_continues_existing_data() {
    use Admitted::{OrphanFirst, Receive};
    let orphaned = |base: Option<u64>| {
        let name = SnapshotName { epoch: Epoch(1), seq: 3, purpose: Purpose::Orphan };
        Ok(OrphanFirst(OrphanAction { epoch: None, base: base.map(Guid), name }))
    };
    let copy = facts(DatasetRole::Standby, "1.1 1.2");
    assert_eq!(admitted(&offer(None, "1.1"), None), Ok(Receive));
    assert_eq!(admitted(&offer(Some("1.2"), "1.1 1.2 1.3"), Some(&copy)), Ok(Receive));
    assert_eq!(admitted(&offer(None, "2.1"), Some(&copy)), orphaned(None));
    assert_eq!(admitted(&offer(Some("1.1"), "1.1 1.3"), Some(&copy)), orphaned(Some(101)));
    // The sender has so many snapshots that it names only the newest ones. The snapshot here may be an older one of
    // them.
    let missing = NotAdmitted::DoesNotContinue { from: Some(Guid(101)), newest: None };
    assert_eq!(admitted(&offer(Some("1.1"), "1.1"), None), Err(missing));
    let older = NotAdmitted::DoesNotContinue { from: Some(Guid(101)), newest: Some(Guid(102)) };
    assert_eq!(admitted(&offer(Some("1.1"), "1.3"), Some(&copy)), Err(older.clone()));
    // The sender has not recorded yet that the copy has received this snapshot.
    assert_eq!(admitted(&offer(Some("1.1"), "1.1 1.2 1.3"), Some(&copy)), Err(older));
    let full = NotAdmitted::DoesNotContinue { from: None, newest: Some(Guid(102)) };
    assert_eq!(admitted(&offer(None, "1.1"), Some(&copy)), Err(full));
    let head = facts(DatasetRole::Owner, "1.1 1.2");
    let writable = Err(NotAdmitted::WritableHere);
    assert_eq!(admitted(&offer(Some("1.2"), "1.2"), Some(&head)), writable);
}

#[test]
fn stream_is_admitted_only_from_current_owner_to_assigned_copy() {
    let world = TestCluster::web(&[2]);
    let grain = Some(world.grain_state(WEB));
    let good = offer(None, "1.1");
    let host = HostFacts::default();
    assert_eq!(admit(NodeId(2), &world.cluster, grain, &good, &host), Ok(Admitted::Receive));
    assert_eq!(
        admit(NodeId(2), &world.cluster, None, &good, &host),
        Err(NotAdmitted::UnknownGrain)
    );
    assert_eq!(admit(NodeId(3), &world.cluster, grain, &good, &host), Err(NotAdmitted::NotWanted));
    let other = Offer { sender: NodeId(3), ..good.clone() };
    let not_owner = NotAdmitted::NotOwner { sender: NodeId(3), owner: Some(NodeId(1)) };
    assert_eq!(admit(NodeId(2), &world.cluster, grain, &other, &host), Err(not_owner));
    for epoch in [Epoch(0), Epoch(2)] {
        let other = Offer { epoch, ..good.clone() };
        let wrong = NotAdmitted::WrongEpoch { offered: epoch, held: Epoch(1) };
        assert_eq!(admit(NodeId(2), &world.cluster, grain, &other, &host), Err(wrong));
    }
    let run =
        RunFacts { epoch: Epoch(1), alive: true, up: true, armed: true, ..RunFacts::default() };
    let host = HostFacts { runs: [(WEB, run)].into(), ..HostFacts::default() };
    let writable = Err(NotAdmitted::WritableHere);
    assert_eq!(admit(NodeId(2), &world.cluster, grain, &good, &host), writable);
}

#[test]
fn clone_stream_is_admitted_only_if_template_is_present() {
    let mut world = TestCluster::web(&[2]);
    let template = scrap_schema::id::TemplateId(7);
    world.cluster.grains.get_mut(&WEB).unwrap().template = Some(template);
    let grain = Some(world.grain_state(WEB));
    let clone = offer(Some("1.1"), "1.1 1.2");
    let mut host = HostFacts::default();
    let missing = NotAdmitted::DoesNotContinue { from: Some(Guid(101)), newest: None };
    assert_eq!(admit(NodeId(2), &world.cluster, grain, &clone, &host), Err(missing));
    host.templates.insert(template, Guid(101));
    assert_eq!(admit(NodeId(2), &world.cluster, grain, &clone, &host), Ok(Admitted::Receive));
}

#[test]
fn full_storage_accepts_only_final_increments() {
    let mut world = TestCluster::web(&[2]);
    let good = offer(None, "1.1");
    let pool = |state, used: u64| HostFacts {
        pool: Some(PoolFacts {
            state,
            used: Bytes(used),
            free: Bytes(100 - used),
            ..PoolFacts::default()
        }),
        ..HostFacts::default()
    };
    let says = |world: &TestCluster, host: &HostFacts| {
        let admitted = admit(NodeId(2), &world.cluster, Some(world.grain_state(WEB)), &good, host);
        admitted.map_or_else(|why| why.to_string(), |_| String::new())
    };
    assert_eq!(says(&world, &pool(PoolState::Online, 90)), "");
    let full = "the storage of the receiving node is 91 % full: it takes copies up to 90 %";
    assert_eq!(says(&world, &pool(PoolState::Online, 91)), full);
    let read_only = "the storage of the receiving node is read-only";
    assert_eq!(says(&world, &pool(PoolState::ReadOnly, 1)), read_only);
    let (to, operation, ordered) = (NodeId(2), OperationId(1), 1);
    world.cluster.grains.get_mut(&WEB).unwrap().stage = Stage::Quiescing { to, operation, ordered };
    assert_eq!(says(&world, &pool(PoolState::Online, 91)), "");
    assert_eq!(says(&world, &pool(PoolState::ReadOnly, 1)), read_only);
}

#[test]
fn retention_keeps_template_snapshot() {
    let world = TestCluster::web(&[2]);
    let mut data = facts(DatasetRole::Owner, "1.1 1.2 1.3 1.4");
    data.snapshots[0].name.purpose = Purpose::Template;
    let keep = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
    let pruned = prunable(&world.cluster, world.grain_state(WEB), &data, &keep);
    assert_eq!(pruned, [Guid(103), Guid(102)]);
}

#[test]
fn copy_keeps_the_snapshots_at_which_slower_copies_can_end() {
    let world = TestCluster::web(&[2, 3]);
    let keep = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
    for (role, expected) in
        [(DatasetRole::Owner, &[101, 102, 103, 104][..]), (DatasetRole::Standby, &[101])]
    {
        let mut data = facts(role, "1.1 1.2 1.3 1.4 1.5");
        for (snapshot, seconds) in data.snapshots.iter_mut().zip([0, 100, 190, 195, 200]) {
            snapshot.created = Timestamp(seconds * 1_000);
        }
        let mut pruned = prunable(&world.cluster, world.grain_state(WEB), &data, &keep);
        pruned.sort_unstable();
        assert_eq!(pruned.iter().map(|guid| guid.0).collect::<Vec<_>>(), expected, "{role:?}");
    }
}

/// Returns the sequence numbers of the snapshots that may be pruned.
fn pruned(snapshots: &str, keep: (u32, u32, u32), held: Option<&str>) -> Vec<u64> {
    let world = TestCluster::web(&[2]);
    let mut data = facts(DatasetRole::Owner, snapshots);
    if let Some(held) = held {
        data.held.insert("last:2".to_owned(), snapshot(held).guid);
    }
    let keep = SnapshotRetention { keep_last: keep.0, keep_hourly: keep.1, keep_daily: keep.2 };
    let mut pruned: Vec<u64> = prunable(&world.cluster, world.grain_state(WEB), &data, &keep)
        .iter()
        .map(|guid| guid.0 - 100)
        .collect();
    pruned.sort_unstable();
    pruned
}

#[test]
fn retention_keeps_last_n_snapshots() {
    assert_eq!(pruned("1.1 1.2 1.3 1.4", (2, 0, 0), None), [1, 2]);
    assert_eq!(pruned("1.1 1.2", (2, 0, 0), None), [0; 0]);
    assert_eq!(pruned("1.1 1.2 1.3", (0, 0, 0), None), [1, 2]);
}

#[test]
fn held_and_user_snapshots_are_kept() {
    assert_eq!(pruned("1.1 1.2 1.3 1.4", (1, 0, 0), Some("1.1")), [2, 3]);
    assert_eq!(pruned("1.1 1.2! 1.3 1.4", (1, 0, 0), None), [1, 3]);
}

#[test]
fn removed_snapshots_are_pruned_when_no_copy_needs_them() {
    let mut world = TestCluster::web(&[2]);
    let removed = vec![Guid(101), Guid(102), Guid(104)];
    world.cluster.grains.get_mut(&WEB).unwrap().removed_snapshots = removed;
    let mut data = facts(DatasetRole::Owner, "1.1! 1.2 1.3! 1.4!");
    let pruned = |data: &DataFacts| {
        prunable(&world.cluster, world.grain_state(WEB), data, &SnapshotRetention::default())
    };
    assert_eq!(pruned(&data), [Guid(101), Guid(102)], "the newest one stays");
    data.held.insert("last:2".to_owned(), Guid(101));
    assert_eq!(pruned(&data), [Guid(102)]);
}

#[test]
fn retention_keeps_newest_snapshot_of_each_hour_and_day() {
    // The snapshots were taken 1, 2, 3,601, 3,602 and 90,000 seconds after a full hour.
    let world = TestCluster::web(&[2]);
    let hour = 3_600_000;
    let mut data = facts(DatasetRole::Owner, "1.1 1.2 1.3 1.4 1.5");
    let times = [1_000, 2_000, hour + 1_000, hour + 2_000, 25 * hour];
    for (snapshot, time) in data.snapshots.iter_mut().zip(times) {
        snapshot.created = Timestamp(time);
    }
    let pruned = |hourly, daily| {
        let keep = SnapshotRetention { keep_last: 1, keep_hourly: hourly, keep_daily: daily };
        let mut gone: Vec<u64> = prunable(&world.cluster, world.grain_state(WEB), &data, &keep)
            .iter()
            .map(|it| it.0)
            .collect();
        gone.sort_unstable();
        gone
    };
    assert_eq!(pruned(0, 0), [101, 102, 103, 104]);
    assert_eq!(pruned(2, 0), [101, 102, 103]);
    assert_eq!(pruned(3, 0), [101, 103]);
    assert_eq!(pruned(0, 2), [101, 102, 103]);
}

#[test]
fn retain_drops_history_when_it_takes_too_much() {
    let world = TestCluster::web(&[2]);
    let limit = world.grain_state(WEB).spec.resources.disk.0;
    let mut data = facts(DatasetRole::Owner, "1.1 1.2! 1.3 1.4 1.5");
    data.held.insert("last:2".to_owned(), Guid(101));
    data.live = Bytes(limit);
    let pruned = |used: u64| {
        let data = DataFacts { used: Bytes(used), ..data.clone() };
        prunable(&world.cluster, world.grain_state(WEB), &data, &SnapshotRetention::default())
    };
    assert_eq!(pruned(5 * limit), [], "the live data counts towards the limit");
    assert_eq!(
        pruned(5 * limit + 1),
        [Guid(103)],
        "the owner prunes a held snapshot or one of a user"
    );
}

#[test]
fn snapshots_of_a_grain_with_an_automatic_disk_do_not_fill_the_pool() {
    let mut grain = TestCluster::web(&[2]).grain_state(WEB).clone();
    crate::fixture::set_workload(&mut grain.spec, crate::fixture::application(Default::default()));
    (grain.spec.resources.disk, grain.size.disk_limit) = (Bytes(0), Bytes(80 << 30));
    for (live, history, prunes) in
        [(10, 60, false), (75, 19, false), (75, 21, true), (80, 7, false), (80, 9, true)]
    {
        let (used, live) = (Bytes((live + history) << 30), Bytes(live << 30));
        let data = DataFacts { used, live, ..facts(DatasetRole::Owner, "1.1 1.2 1.3") };
        let pruned =
            prunable(&TestCluster::web(&[2]).cluster, &grain, &data, &SnapshotRetention::default());
        assert_eq!(!pruned.is_empty(), prunes, "{live} and {history} GiB");
    }
}

#[test]
fn bases_and_snapshots_of_operations_are_kept() {
    let mut world = TestCluster::web(&[2]);
    let data = facts(DatasetRole::Owner, "1.1 1.2# 1.3 1.4");
    let keep = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
    let pruned = |world: &TestCluster| -> Vec<u64> {
        prunable(&world.cluster, world.grain_state(WEB), &data, &keep)
            .iter()
            .map(|it| it.0)
            .collect()
    };
    assert_eq!(pruned(&world), [103, 102, 101]);
    let operation = OperationId(1);
    let work = Work::Migrate { grain: WEB, to: Some(NodeId(2)) };
    world.apply_ok(scrap_schema::command::Command::StartOperation {
        operation,
        work,
        definition: None,
    });
    assert_eq!(pruned(&world), [103, 101]);
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.stage = Stage::Restoring { operation, snapshot: Guid(101) };
    web.epoch_history[0].base = Some(snapshot("1.3"));
    assert_eq!(pruned(&world), [0; 0]);
}

#[test]
fn snapshots_up_to_the_fork_are_kept_for_a_diverged_offline_copy() {
    let mut world = TestCluster::web(&[2, 3]);
    let data = facts(DatasetRole::Owner, "1.1 1.2 1.3 2.4 2.5 2.6");
    let keep = SnapshotRetention { keep_last: 1, keep_hourly: 0, keep_daily: 0 };
    let web = world.cluster.grains.get_mut(&WEB).unwrap();
    web.epoch_history.push(OwnerEpoch::new(Epoch(2), NodeId(1), Some(snapshot("1.3"))));
    // (the recorded snapshot of the offline n3, the snapshots that may be pruned)
    for (stands, expected) in [
        (None, vec![205, 204, 102, 101]),
        (Some("1.2"), vec![205, 204, 101]),
        (Some("2.4"), vec![205, 102, 101]),
        // The former owner sent this snapshot. n3 will preserve it as an orphan when it is back.
        (Some("1.5"), vec![205, 204]),
    ] {
        let mut world = world.clone();
        let away = stands.map(|stands| (NodeId(3), Some(snapshot(stands).guid)));
        world.cluster.grains.get_mut(&WEB).unwrap().pinned_copy_bases.extend(away);
        let pruned = prunable(&world.cluster, world.grain_state(WEB), &data, &keep);
        assert_eq!(pruned, expected.into_iter().map(Guid).collect::<Vec<_>>(), "{stands:?}");
    }
}
