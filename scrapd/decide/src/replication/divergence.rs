//! Plans how a node preserves diverged data as an orphan.

use scrap_schema::id::{Epoch, GrainId, NodeId};
use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};

use crate::facts::host::{DataFacts, DatasetRole, HostFacts};
use crate::state::cluster::Grain;

/// How to preserve the data here as an orphan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrphanAction {
    /// The epoch that the copy gets first, if an orphan of its own epoch already exists here: an orphan is identified
    /// by its epoch.
    pub epoch: Option<Epoch>,
    /// The newest snapshot that stays as the copy; `None`: nothing stays.
    pub base: Option<Guid>,
    /// The name of the last snapshot of the orphan.
    pub name: SnapshotName,
}

impl OrphanAction {
    /// Returns how to preserve `data` as an orphan; `None`: there is no free epoch for it.
    #[must_use]
    pub fn plan(
        me: NodeId,
        host: &HostFacts,
        grain: &Grain,
        data: &DataFacts,
        base: Option<Guid>,
    ) -> Option<Self> {
        let epoch = match (host.orphans.contains_key(&(grain.id, data.epoch)), data.role) {
            (false, _) => None,
            (true, DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template) => {
                Some(free_epoch(me, host, grain)?)
            }
            // A writable dataset keeps its epoch, because its snapshots contain that epoch.
            (true, DatasetRole::Owner) => return None,
        };
        // An interrupted action keeps its name, by which the host recognizes its unfinished work. The data of a
        // promoted orphan ends with such a name, too, and so does a copy of it.
        let is_taken = |name: &SnapshotName| {
            let mut others = host.orphans.iter().filter(|((of, _), _)| *of == grain.id);
            others.any(|(_, orphan)| orphan.head.name == *name)
        };
        let begun = data.snapshots.last().filter(|head| {
            head.name.purpose == Purpose::Orphan
                && !grain.is_base(head.guid)
                && !is_taken(&head.name)
        });
        let name = begun.map(|begun| begun.name.clone());
        let name = name.unwrap_or_else(|| orphan_snapshot_name(host, grain.id, data));
        Some(Self { epoch, base, name })
    }
}

/// Returns the name of the snapshot that ends an orphan. It is newer than the data, whatever epoch identifies the
/// orphan. It also differs from the last snapshots of all other orphans that continued the same data. Its epoch is the
/// one in which the data was written: only an owner has writes after its last snapshot.
pub(crate) fn orphan_snapshot_name(
    host: &HostFacts,
    grain: GrainId,
    data: &DataFacts,
) -> SnapshotName {
    let last = match (data.role, data.snapshots.last()) {
        (DatasetRole::Owner, Some(last)) => last.name.epoch.max(data.epoch),
        (_, Some(last)) => last.name.epoch,
        (_, None) => data.epoch,
    };
    let name = data.next_name(last, Purpose::Orphan);
    let grain_orphans = host.orphans.iter().filter(|((of, _), _)| *of == grain);
    let others = grain_orphans.map(|(_, orphan)| orphan.head.name.seq.saturating_add(1)).max();
    SnapshotName { seq: name.seq.max(others.unwrap_or(0)), ..name }
}

/// Returns the newest epoch that has no orphan here and will not need one. Later data on this node belongs to the
/// present epoch or to a later one, and a dataset that this node owns keeps its epoch. Epoch zero, which is before the
/// first epoch of a grain, can be used as well.
fn free_epoch(me: NodeId, host: &HostFacts, grain: &Grain) -> Option<Epoch> {
    let newest = match grain.owner == Some(me) {
        true => grain.epoch.0.checked_sub(1)?,
        false => grain.epoch.0,
    };
    (0..=newest).rev().map(Epoch).find(|epoch| !host.orphans.contains_key(&(grain.id, *epoch)))
}
