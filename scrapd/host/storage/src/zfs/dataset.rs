//! One dataset as read from the pool: its properties, its own snapshots, and, for a clone, the snapshots of other
//! datasets that its line begins with. Changes nothing.

use std::collections::BTreeMap;

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::names::{self, BASE, CREATED, DatasetNames, EPOCH, LIMIT, ORIGIN, ROLE, TEMPORARY};
use super::origin_cache::Origins;
use super::output::{self, PropertyTable, PropertyValue};
use super::role::owner_limits;
use crate::datasets::{CLONE_TAG, Cause, Dataset, DatasetId, DatasetRole, ORIGIN_TAG};

/// Property with the token that resumes an interrupted receive.
pub(super) const TOKEN: &str = "receive_resume_token";

/// A snapshot, with its full name in the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PoolSnapshot {
    pub(super) full: String,
    pub(super) snapshot: Snapshot,
    txg: u64,
    /// Time at which it was taken, by the clock of the pool where that happened; in seconds since 1970.
    pub(super) taken: i64,
    /// Number of `zfs hold`s on it, including those that SCRAP did not create.
    pub(super) userrefs: u64,
    /// Size of all its files, including shared ones.
    pub(super) referenced: u64,
}

/// Snapshots of one dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PoolSnapshots {
    /// Permanent snapshots of SCRAP, oldest first.
    pub(super) permanent: Vec<PoolSnapshot>,
    /// Snapshots that SCRAP did not create, with the number of the transaction that created each.
    pub(super) foreign: Vec<(String, u64)>,
    /// Temporary snapshots of SCRAP.
    pub(super) temporary: Vec<String>,
    /// Bookmarks of existing and destroyed snapshots, oldest first. They have the names of their snapshots.
    pub(super) bookmarks: Vec<PoolSnapshot>,
}

/// A dataset in the pool.
#[derive(Debug, Clone)]
pub(super) struct ZfsDataset {
    pub(super) id: DatasetId,
    pub(super) name: String,
    pub(super) properties: BTreeMap<String, PropertyValue>,
    /// Snapshots of other datasets that come before its own, because it is a clone.
    pub(super) before: Vec<PoolSnapshot>,
    pub(super) snaps: PoolSnapshots,
}

/// Collects the snapshots of one dataset from a table.
pub(super) fn snapshots(dataset: &str, table: &PropertyTable) -> PoolSnapshots {
    let mut snaps = PoolSnapshots::default();
    let below = |mark: char| {
        let prefix = format!("{dataset}{mark}");
        let from = table.range(prefix.clone()..);
        from.map_while(move |(full, properties)| {
            Some((full, full.strip_prefix(&prefix)?, properties))
        })
    };
    for (full, short, properties) in below('@') {
        if short.starts_with(TEMPORARY) {
            snaps.temporary.push(full.clone());
        } else if let Some(snap) = PoolSnapshot::of(full, short, properties) {
            snaps.permanent.push(snap);
        } else {
            let txg = properties.get("createtxg").and_then(|txg| output::parse_number(&txg.value));
            snaps.foreign.push((full.clone(), txg.unwrap_or(0)));
        }
    }
    snaps
        .bookmarks
        .extend(below('#').filter_map(|(full, short, it)| PoolSnapshot::of(full, short, it)));
    snaps.permanent.sort_by_key(PoolSnapshot::order);
    snaps.bookmarks.sort_by_key(PoolSnapshot::order);
    snaps
}

impl PoolSnapshot {
    /// Returns a snapshot or bookmark from its properties if SCRAP created its name.
    fn of(full: &str, short: &str, properties: &BTreeMap<String, PropertyValue>) -> Option<Self> {
        let number =
            |name: &str| properties.get(name).and_then(|value| output::parse_number(&value.value));
        let (name, guid) = (short.parse().ok()?, Guid(number("guid")?));
        let created = properties.get(CREATED).and_then(|value| value.value.parse().ok());
        // A receiver that stopped right after the stream did not set `CREATED`. The pool's own time is in seconds.
        let seconds = number("creation").and_then(|seconds| i64::try_from(seconds).ok());
        let taken = seconds.unwrap_or(0);
        let created = created.unwrap_or(taken.saturating_mul(1000));
        Some(Self {
            full: full.to_owned(),
            snapshot: Snapshot { name, guid, created: Timestamp(created) },
            txg: number("createtxg").unwrap_or(0),
            taken,
            userrefs: number("userrefs").unwrap_or(0),
            referenced: number("referenced").unwrap_or(0),
        })
    }

    pub(super) fn order(&self) -> (u64, Epoch, u64) {
        (self.txg, self.snapshot.name.epoch, self.snapshot.name.seq)
    }
}

impl ZfsDataset {
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let value = self.properties.get(name)?;
        (value.is_local && value.value != "-").then_some(value.value.as_str())
    }

    /// Records properties that were set since the dataset was read.
    pub(super) fn record_properties(&mut self, pairs: &[(String, String)]) {
        for (property, value) in pairs {
            let value = PropertyValue { value: value.clone(), is_local: true, is_computed: false };
            self.properties.insert(property.clone(), value);
        }
    }

    /// Records that the dataset was mounted or unmounted since it was read.
    pub(super) fn record_mounted(&mut self, mounted: bool) {
        let value = if mounted { "yes" } else { "no" };
        self.record_properties(&[("mounted".to_owned(), value.to_owned())]);
    }

    /// Returns true if a receive into the dataset was interrupted and can be resumed.
    pub(super) fn is_unfinished(&self) -> bool {
        self.value(TOKEN).is_some_and(|token| token.len() > 1)
    }

    /// Records a snapshot that was created since the dataset was read. It is the newest one.
    pub(super) fn record_snapshot(&mut self, snapshot: Snapshot) {
        self.snaps.permanent.push(PoolSnapshot {
            full: format!("{}@{}", self.name, snapshot.name),
            txg: u64::MAX,
            taken: snapshot.created.0.div_euclid(1000),
            userrefs: 0,
            referenced: self.bytes("referenced"),
            snapshot,
        });
    }

    /// Records a received snapshot. No receive is unfinished after it, whatever was read before.
    pub(super) fn record_received_snapshot(&mut self, snapshot: Snapshot) {
        self.properties.remove(TOKEN);
        self.record_snapshot(snapshot);
    }

    /// Returns the value of a property, also an inherited one.
    pub(super) fn effective(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|found| found.value.as_str())
    }

    fn bytes(&self, name: &str) -> u64 {
        self.effective(name).and_then(output::parse_number).unwrap_or(0)
    }

    /// Returns true if a native property has this value, set or inherited. A limit of `none` equals zero.
    pub(super) fn has_property(&self, name: &str, value: &str) -> bool {
        self.effective(name)
            .is_some_and(|found| found == value || (value == "none" && found == "0"))
    }

    /// Returns true if there can be datasets below this one, which SCRAP never creates. ZFS also counts a stream that
    /// is being received.
    pub(super) fn may_have_children(&self) -> bool {
        self.bytes("usedbychildren") > 0
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.has_property("mounted", "yes")
    }

    /// Returns the full name of the snapshot that the dataset is a clone of.
    pub(super) fn clone_of(&self) -> Option<&str> {
        self.effective("origin").filter(|name| name.contains('@'))
    }

    /// Returns the role. It follows from the location, except for a grain, whose role is a property.
    pub(super) fn role(&self) -> Result<DatasetRole, Cause> {
        match self.id {
            DatasetId::Orphan(..) => Ok(DatasetRole::Orphan),
            DatasetId::Template(_) => Ok(DatasetRole::Template),
            DatasetId::Grain(_) => match self.value(ROLE) {
                Some("owner") => Ok(DatasetRole::Owner),
                Some("standby" | "orphan") => Ok(DatasetRole::Standby),
                Some(_) | None => Err(Cause::Foreign { what: format!("dataset {}", self.name) }),
            },
        }
    }

    pub(super) fn epoch(&self) -> Epoch {
        Epoch(self.value(EPOCH).and_then(output::parse_number).unwrap_or(0))
    }

    pub(super) fn all_snapshots(&self) -> impl DoubleEndedIterator<Item = &PoolSnapshot> {
        self.before.iter().chain(&self.snaps.permanent)
    }

    pub(super) fn newest(&self) -> Option<&PoolSnapshot> {
        self.all_snapshots().next_back()
    }

    pub(super) fn newest_guid(&self) -> Option<Guid> {
        self.newest().map(|snap| snap.snapshot.guid)
    }

    pub(super) fn find_snapshot(&self, guid: Guid) -> Result<&PoolSnapshot, Cause> {
        self.all_snapshots().find(|snap| snap.snapshot.guid == guid).ok_or(Cause::NoSnapshot(guid))
    }

    /// Returns the snapshot at which an increment can begin, or the bookmark of a destroyed one.
    pub(super) fn base(&self, guid: Guid) -> Result<&PoolSnapshot, Cause> {
        let mut all = self.all_snapshots().chain(&self.snaps.bookmarks);
        all.find(|snap| snap.snapshot.guid == guid).ok_or(Cause::NoSnapshot(guid))
    }

    /// Returns the bookmarks whose snapshots are gone, oldest first.
    pub(super) fn orphaned_bookmarks(&self) -> impl Iterator<Item = &PoolSnapshot> {
        let gone = |mark: &&PoolSnapshot| self.find_snapshot(mark.snapshot.guid).is_err();
        self.snaps.bookmarks.iter().filter(gone)
    }

    /// Returns the newest snapshot that SCRAP did not create, if it is newer than the newest one of SCRAP.
    pub(super) fn later_snapshot(&self) -> Option<&str> {
        let newest = self.snaps.permanent.last().map_or(0, |snap| snap.txg);
        let later = self.snaps.foreign.iter().filter(|(_, txg)| *txg >= newest);
        later.max_by_key(|(_, txg)| *txg).map(|(name, _)| name.as_str())
    }

    /// Returns the limit for the size of the files. Datasets of SCRAP versions without [`LIMIT`] have it in `quota`.
    pub(super) fn quota(&self) -> Bytes {
        match self.value(LIMIT).and_then(output::parse_number) {
            Some(limit) => Bytes(limit),
            None => Bytes(self.bytes("quota")),
        }
    }

    /// Returns the limits that the pool must enforce in a role. Only an owner has limits, because a copy must accept
    /// all data of its owner.
    pub(super) fn limits(&self, role: DatasetRole) -> Vec<(String, String)> {
        let (limit, shared) = match role {
            DatasetRole::Owner => (self.quota(), self.shared_size()),
            DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => (Bytes(0), 0),
        };
        owner_limits(limit, shared)
    }

    /// Returns the size of the files that the dataset does not share.
    pub(super) fn unshared_size(&self) -> Bytes {
        Bytes(self.bytes("usedbydataset"))
    }

    /// Returns the size of the files that the dataset has from a template and never changed.
    pub(super) fn shared_size(&self) -> u64 {
        self.bytes("referenced").saturating_sub(self.unshared_size().0)
    }

    pub(super) fn referenced(&self) -> Bytes {
        Bytes(self.bytes("referenced"))
    }

    /// Returns all tags with the snapshots that they hold, even if those were destroyed.
    pub(super) fn hold_entries(&self) -> impl Iterator<Item = (String, Guid)> {
        let local = self.properties.iter().filter(|(_, value)| value.is_local);
        local.filter_map(|(name, value)| Some((names::hold_tag(name)?, value.value.parse().ok()?)))
    }

    /// Returns all tags with the snapshots that they hold, including the backend's own tag for the origin. Skips
    /// destroyed snapshots without a bookmark.
    pub(super) fn holds(&self) -> BTreeMap<String, Guid> {
        let is_here = |(_, guid): &(String, Guid)| self.base(*guid).is_ok();
        let mut holds: BTreeMap<String, Guid> = self.hold_entries().filter(is_here).collect();
        let origin: Option<Guid> = self.value(ORIGIN).and_then(|text| text.parse().ok());
        if let Some(guid) = origin.filter(|guid| self.find_snapshot(*guid).is_ok()) {
            holds.insert(ORIGIN_TAG.to_owned(), guid);
        }
        holds
    }

    /// Like [`Self::holds`], with an additional tag for each dataset that is a clone of a snapshot here.
    pub(super) fn all_holds(
        &self,
        names: &DatasetNames,
        origins: &Origins,
    ) -> BTreeMap<String, Guid> {
        let mut holds = self.holds();
        for (clone, origin) in clones(origins, &self.name) {
            if let Some(snap) = self.all_snapshots().find(|snap| snap.full == origin) {
                let tag = format!("{CLONE_TAG}{}", names.short(&clone));
                holds.insert(tag, snap.snapshot.guid);
            }
        }
        holds
    }

    /// Returns the free texts, decoded.
    pub(super) fn custom_properties(&self) -> BTreeMap<String, String> {
        let local = self.properties.iter().filter(|(_, value)| value.is_local);
        local
            .filter_map(|(name, value)| {
                names::decode_text(name, &value.value, |piece| self.value(piece))
            })
            .collect()
    }

    /// Converts the dataset to the type that the trait returns, with the tags of [`Self::all_holds`].
    pub(super) fn describe(
        &self,
        names: &DatasetNames,
        origins: &Origins,
    ) -> Result<Dataset, Cause> {
        let role = self.role()?;
        let base = self.value(BASE).and_then(|text| text.parse().ok());
        let used = self.unshared_size().0.saturating_add(self.bytes("usedbysnapshots"));
        Ok(Dataset {
            id: self.id,
            role,
            epoch: self.epoch(),
            snapshots: self.all_snapshots().map(|snap| snap.snapshot.clone()).collect(),
            bookmarks: self.orphaned_bookmarks().map(|mark| mark.snapshot.clone()).collect(),
            properties: self.custom_properties(),
            used: Bytes(used),
            live: self.unshared_size(),
            quota: self.quota(),
            base: base.filter(|_| role == DatasetRole::Orphan),
            holds: self.all_holds(names, origins),
        })
    }
}

/// Returns the clones of a dataset's snapshots: the full names of each clone and its snapshot.
pub(super) fn clones(origins: &Origins, name: &str) -> Vec<(String, String)> {
    let of = |origin: &str| origin.split_once('@').is_some_and(|(dataset, _)| dataset == name);
    let matching = origins.iter().filter(|(_, origin)| of(origin));
    matching.map(|(clone, origin)| (clone.clone(), origin.clone())).collect()
}
