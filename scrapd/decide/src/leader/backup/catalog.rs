//! Compares the catalog with the content of a target. Never prunes a backup that another cluster or another target has
//! made.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::backup::Backup;
use scrap_schema::command::{CatalogChanges, SeriesRecord};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::snapshot::Guid;
use scrap_schema::time::Timestamp;

use super::retention::expired;
use crate::state::cluster::{Cluster, TargetState};
use crate::state::rules::{awaited_backup, grain_of_series, policy_for};

/// The content of a target.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    /// All backups of grains, each with its series. Those of other clusters are marked as inherited.
    pub stored: &'a [(GrainId, Backup)],
    /// The catalogs of all targets in the last configuration that this cluster has saved there, if [`needs_description`]
    /// requires it. A copy of a repository has the backups of the original.
    pub described: &'a [SeriesRecord],
}

/// Returns the ids of the backups in the catalogs of all targets.
fn listed(cluster: &Cluster) -> BTreeSet<Guid> {
    let all = cluster.series.values().flat_map(|series| &series.record.backups);
    all.map(|backup| backup.id).collect()
}

/// Returns whether a target has backups that only its saved configuration describes, for example because it was removed
/// and added again.
#[must_use]
pub fn needs_description(cluster: &Cluster, stored: &[(GrainId, Backup)]) -> bool {
    let listed = listed(cluster);
    let (known, unknown): (Vec<_>, Vec<_>) =
        stored.iter().map(|(_, backup)| backup).partition(|it| listed.contains(&it.id));
    unknown.iter().any(|backup| !backup.inherited || known.is_empty())
}

/// Returns the differences between the catalog of a target and its content, with the backups that have to be pruned.
#[must_use]
pub fn reconcile(
    cluster: &Cluster,
    name: &Name,
    content: Content<'_>,
    now: Timestamp,
) -> CatalogChanges {
    let mut changes = CatalogChanges::default();
    let Some(target) = cluster.targets.get(name) else { return changes };
    let mut all: BTreeMap<GrainId, Vec<Backup>> = BTreeMap::new();
    for ((_, id), series) in cluster.series.iter().filter(|((of, _), _)| of == name) {
        let backups = all.entry(*id).or_default();
        let here = series.record.backups.iter().filter(|it| it.disk.as_ref() == target.disk_name());
        for known in here {
            let Some(present) = corrected(target, known, content.stored) else {
                changes.missing.push(known.id);
                continue;
            };
            changes.found.extend((present != *known).then(|| (*id, present.clone())));
            backups.push(present);
        }
    }
    let mut listed = listed(cluster);
    for (id, stored) in content.stored {
        let mut records = content.described.iter().filter(|it| it.id == *id);
        let record = records.clone().next();
        let described = records.find_map(|it| it.backups.iter().find(|it| it.id == stored.id));
        let has_series = all.contains_key(id) || grain_of_series(cluster, *id).is_some();
        let belongs_here = !stored.inherited || described.is_some();
        if !belongs_here || !has_series && record.is_none() || !listed.insert(stored.id) {
            continue;
        }
        let new = record.filter(|_| !has_series);
        changes.series.extend(new.map(|it| SeriesRecord { backups: Vec::new(), ..it.clone() }));
        let backup = described.map_or_else(|| stored.clone(), |known| at_place_of(stored, known));
        changes.found.push((*id, backup.clone()));
        all.entry(*id).or_default().push(backup);
    }
    for (id, mut backups) in all.into_iter().filter(|_| target.may_prune()) {
        backups.sort_by_key(Backup::order);
        let series = cluster.series.get(&(name.clone(), id)).map(AsRef::as_ref);
        let policy = grain_of_series(cluster, id).and_then(|it| policy_for(cluster, it, name));
        changes.pruned.extend(expired(series, policy, &backups, now));
    }
    let sources = cluster.grains.values().filter_map(awaited_backup);
    let sources: BTreeSet<Guid> = sources.map(|source| source.backup.id).collect();
    changes.pruned.retain(|id| !sources.contains(id));
    changes
}

/// Returns a backup of a catalog with the place and the maker that the target states.
#[must_use]
pub fn at_place_of(stored: &Backup, known: &Backup) -> Backup {
    let Backup { location, disk, inherited, .. } = stored.clone();
    Backup { location, disk, inherited, ..known.clone() }
}

/// Returns a backup of the catalog as the target has it now, or `None` if it is gone. restic gives a snapshot another id
/// when it copies or repairs it.
fn corrected(target: &TargetState, known: &Backup, stored: &[(GrainId, Backup)]) -> Option<Backup> {
    let same = stored.iter().map(|(_, backup)| backup).filter(|backup| backup.id == known.id);
    let mut present = at_place_of(same.max_by_key(|it| it.location == known.location)?, known);
    if present.location != known.location && target.damage().is_some() {
        present.warning = Some("a repair has emptied or removed its damaged files".to_owned());
    }
    Some(present)
}
