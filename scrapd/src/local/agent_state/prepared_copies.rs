//! Which copies on this node are prepared for their promotion, and which one is next. Only the storage backend `dir`
//! needs this.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::node::{DatasetRole, HostFacts};
use scrap_schema::id::GrainId;
use scrap_schema::node::PoolFacts;
use scrap_schema::snapshot::Guid;
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, Span};

/// Pause before the next attempt if a copy could not be prepared.
const RETRY: Span = Span::from_secs(600);
/// Prepared files may fill the storage up to this percentage. A node with storage that is more than 90 % full receives
/// no copies.
const FILLED_MAX: u64 = 80;

/// The copies on this node that are prepared.
#[derive(Debug, Default)]
pub(crate) struct PreparedCopies {
    /// The newest snapshot of each copy at its last preparation.
    ready: BTreeMap<GrainId, Guid>,
    /// The time of the next attempt for copies that cannot be prepared.
    postponed: BTreeMap<GrainId, BootTime>,
    /// Grains whose first copy is being received.
    pub(crate) expected: BTreeSet<GrainId>,
}

/// The next change of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Preparation {
    pub(crate) grain: GrainId,
    /// The newest snapshot of the copy.
    newest: Guid,
    /// Whether the copy should be prepared. If not, its prepared files are removed.
    pub(crate) prepared: bool,
}

impl PreparedCopies {
    /// Returns whether a promotion should wait, because the copy of a grain will soon be prepared.
    pub(crate) fn is_pending(&self, facts: &HostFacts, grain: GrainId) -> bool {
        let is_known = self.ready.contains_key(&grain) || self.postponed.contains_key(&grain);
        self.expected.contains(&grain) || newest_of_copy(facts, grain).is_some() && !is_known
    }

    /// Returns the next change that a copy needs. Grains that migrate to this node come first.
    pub(crate) fn next(
        &mut self,
        facts: &HostFacts,
        migrating: &BTreeSet<GrainId>,
        now: BootTime,
    ) -> Option<Preparation> {
        self.ready.retain(|grain, _| newest_of_copy(facts, *grain).is_some());
        self.postponed.retain(|grain, _| newest_of_copy(facts, *grain).is_some());
        migrating.iter().chain(facts.data.keys()).find_map(|grain| {
            let data = facts.data.get(grain)?;
            let newest = newest_of_copy(facts, *grain)?;
            let ready = self.ready.get(grain);
            // Only prepared copies have files.
            let exists = ready.is_some() || data.live.0 > 0;
            let prepared = match &facts.pool {
                Some(pool) if exists => !pool.is_full(),
                Some(pool) => has_room(pool, data.used),
                None => true,
            };
            let waits = self.postponed.get(grain).is_some_and(|until| now < *until);
            let is_current = prepared && ready == Some(&newest);
            (!waits && !is_current).then_some(Preparation { grain: *grain, newest, prepared })
        })
    }

    /// Records the result of a change.
    pub(crate) fn record(&mut self, done: Preparation, succeeded: bool, now: BootTime) {
        if done.prepared && succeeded {
            self.ready.insert(done.grain, done.newest);
            self.postponed.remove(&done.grain);
        } else {
            self.ready.remove(&done.grain);
            self.postponed.insert(done.grain, now + RETRY);
        }
    }
}

/// Returns the newest snapshot of a copy; `None`: there is no copy of the grain here.
fn newest_of_copy(facts: &HostFacts, grain: GrainId) -> Option<Guid> {
    let data = facts.data.get(&grain).filter(|data| data.role == DatasetRole::Standby)?;
    data.snapshots.last().map(|newest| newest.guid)
}

/// Returns whether the storage has enough space for files of this size.
fn has_room(pool: &PoolFacts, size: Bytes) -> bool {
    let used = Bytes(pool.used.0.saturating_add(size.0));
    let free = Bytes(pool.free.0.saturating_sub(size.0));
    let filled = PoolFacts { used, free, ..PoolFacts::default() };
    filled.percent().is_none_or(|percent| percent <= FILLED_MAX)
}

#[cfg(test)]
mod tests {
    use scrap_decide::node::DataFacts;
    use scrap_schema::id::Epoch;
    use scrap_schema::snapshot::{Purpose, Snapshot, SnapshotName};
    use scrap_schema::time::Timestamp;

    use super::*;

    const WEB: GrainId = GrainId(1);

    /// Returns the facts of a copy of 10 bytes that ends at a snapshot.
    fn copy(newest: u64) -> DataFacts {
        let name = SnapshotName { epoch: Epoch(1), seq: newest, purpose: Purpose::Replication };
        DataFacts {
            role: DatasetRole::Standby,
            epoch: Epoch(1),
            snapshots: vec![Snapshot { name, guid: Guid(newest), created: Timestamp(0) }],
            bookmarks: Vec::new(),
            held: BTreeMap::new(),
            used: Bytes(10),
            live: Bytes(0),
            dirty: None,
            restored: None,
            described: 0,
        }
    }

    fn host(data: DataFacts, used: u64, free: u64) -> HostFacts {
        let pool = PoolFacts { used: Bytes(used), free: Bytes(free), ..PoolFacts::default() };
        HostFacts { data: [(WEB, data)].into(), pool: Some(pool), ..HostFacts::default() }
    }

    /// Carries out the next preparation. Returns its snapshot, and whether the copy is prepared then.
    fn step(copies: &mut PreparedCopies, facts: &HostFacts, now: u64) -> Option<(u64, bool)> {
        let next = copies.next(facts, &BTreeSet::new(), BootTime(now))?;
        copies.record(next, true, BootTime(now));
        Some((next.newest.0, next.prepared))
    }

    #[test]
    fn copy_is_prepared_after_each_stream() {
        let mut copies = PreparedCopies::default();
        let facts = |newest| host(copy(newest), 10, 90);
        assert!(copies.is_pending(&facts(1), WEB));
        for (newest, expected) in [(1, Some((1, true))), (1, None), (2, Some((2, true)))] {
            assert_eq!(step(&mut copies, &facts(newest), 0), expected);
            assert!(!copies.is_pending(&facts(newest), WEB));
        }
        // After a promotion and a demotion, nothing is prepared.
        let owner = DataFacts { role: DatasetRole::Owner, ..copy(2) };
        assert_eq!(step(&mut copies, &host(owner, 10, 90), 0), None);
        assert_eq!(step(&mut copies, &facts(2), 0), Some((2, true)));
    }

    #[test]
    fn migrating_grain_comes_first() {
        let other = GrainId(2);
        let mut facts = host(copy(1), 10, 90);
        facts.data.insert(other, copy(1));
        let next = |migrating: &[GrainId]| {
            let migrating: BTreeSet<GrainId> = migrating.iter().copied().collect();
            let next = PreparedCopies::default().next(&facts, &migrating, BootTime(0));
            next.map(|next| next.grain)
        };
        assert_eq!((next(&[]), next(&[GrainId(9), other])), (Some(WEB), Some(other)));
    }

    #[test]
    fn failed_preparation_is_postponed() {
        let mut copies = PreparedCopies::default();
        let facts = host(copy(1), 10, 90);
        let none = BTreeSet::new();
        let next = copies.next(&facts, &none, BootTime(0)).unwrap();
        copies.record(next, false, BootTime(0));
        assert!(!copies.is_pending(&facts, WEB), "a migration does not wait for it");
        assert_eq!(copies.next(&facts, &none, BootTime(RETRY.ms() - 1)), None);
        assert_eq!(copies.next(&facts, &none, BootTime(RETRY.ms())), Some(next));
    }

    #[test]
    fn prepared_files_never_fill_the_storage() {
        let mut copies = PreparedCopies::default();
        let later = RETRY.ms();
        assert_eq!(step(&mut copies, &host(copy(1), 71, 29), 0), Some((1, false)));
        assert_eq!(step(&mut copies, &host(copy(1), 70, 30), later), Some((1, true)));
        let files = DataFacts { used: Bytes(20), live: Bytes(10), ..copy(2) };
        assert_eq!(step(&mut copies, &host(files.clone(), 90, 10), later), Some((2, true)));
        // The files of an earlier start of the daemon count, too.
        for mut copies in [copies, PreparedCopies::default()] {
            assert_eq!(step(&mut copies, &host(files.clone(), 91, 9), later), Some((2, false)));
            assert_eq!(step(&mut copies, &host(files.clone(), 91, 9), later), None);
        }
    }
}
