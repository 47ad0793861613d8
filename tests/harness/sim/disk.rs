//! Models the datasets of a simulated host and the writes that each snapshot contains, so that every loss can be
//! calculated exactly. Makes no decisions.

use std::collections::BTreeMap;

use scrap_decide::node::{DataFacts, DatasetRole, Dirty};
use scrap_schema::id::{Epoch, OperationId};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

/// Set of writes, as half-open ranges of their numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    ranges: Vec<(u32, u32)>,
}

impl Content {
    /// Adds the newest write.
    pub fn write(&mut self, number: u32) {
        match self.ranges.last_mut() {
            Some((_, end)) if *end == number => *end += 1,
            Some(_) | None => self.ranges.push((number, number + 1)),
        }
    }

    /// Returns the number of writes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.ranges.iter().map(|(begin, end)| u64::from(end - begin)).sum()
    }

    /// Returns whether there are no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the writes that the other set does not contain.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        for (begin, end) in &self.ranges {
            let mut at = *begin;
            for (from, to) in &other.ranges {
                if *to <= at || *from >= *end {
                    continue;
                }
                if *from > at {
                    left.push((at, *from));
                }
                at = at.max(*to);
            }
            if at < *end {
                left.push((at, *end));
            }
        }
        Self { ranges: left }
    }

    /// Returns the last `count` writes.
    #[must_use]
    pub fn last(&self, count: usize) -> Self {
        let mut left = u32::try_from(count).unwrap_or(u32::MAX);
        let mut ranges = Vec::new();
        for (begin, end) in self.ranges.iter().rev() {
            let from = end.saturating_sub(left).max(*begin);
            if from < *end {
                ranges.push((from, *end));
            }
            left -= end - from;
        }
        ranges.reverse();
        Self { ranges }
    }

    /// Adds all writes of the other set.
    pub fn join(&mut self, other: &Self) {
        let mut all = self.ranges.clone();
        all.extend(other.ranges.iter().copied());
        all.sort_unstable();
        let mut joined: Vec<(u32, u32)> = Vec::new();
        for (begin, end) in all {
            match joined.last_mut() {
                Some((_, last)) if begin <= *last => *last = (*last).max(end),
                Some(_) | None => joined.push((begin, end)),
            }
        }
        self.ranges = joined;
    }

    /// Returns the numbers of the first and the last write.
    #[must_use]
    pub fn bounds(&self) -> Option<(u32, u32)> {
        Some((self.ranges.first()?.0, self.ranges.last()?.1.saturating_sub(1)))
    }

    /// Returns the first `count` writes of a grain.
    #[must_use]
    pub fn all(count: u32) -> Self {
        Self { ranges: if count == 0 { Vec::new() } else { vec![(0, count)] } }
    }
}

/// A snapshot and its content.
#[derive(Debug, Clone)]
pub struct SimSnapshot {
    /// Name, guid and time of the snapshot.
    pub metadata: Snapshot,
    /// Writes that it contains.
    pub content: Content,
}

/// A simulated dataset.
#[derive(Debug, Clone)]
pub struct SimDataset {
    /// Whether it is the writable dataset of the owner or a copy.
    pub role: DatasetRole,
    /// Epoch in which it got this role.
    pub epoch: Epoch,
    /// Snapshots, oldest first.
    pub snapshots: Vec<SimSnapshot>,
    /// Present content, to which the grain writes.
    pub head: Content,
    /// Whether a restore has changed the head since the newest snapshot.
    pub head_restored: bool,
    /// Tags of all holds, with the snapshots that they hold.
    pub held: BTreeMap<String, Guid>,
    /// The last completed restore.
    pub restored: Option<OperationId>,
    /// Generation of the spec that is stored with the data.
    pub spec_generation: u64,
}

impl SimDataset {
    /// Creates an empty dataset.
    #[must_use]
    pub fn new(role: DatasetRole, epoch: Epoch) -> Self {
        Self {
            role,
            epoch,
            snapshots: Vec::new(),
            head: Content::default(),
            head_restored: false,
            held: BTreeMap::new(),
            restored: None,
            spec_generation: 0,
        }
    }

    /// Creates a clone of a template. Its first snapshot is that of the template.
    #[must_use]
    pub fn of_template(epoch: Epoch, guid: Guid, created: Timestamp) -> Self {
        let name = SnapshotName { epoch: Epoch(0), seq: 1, purpose: Purpose::Template };
        let origin =
            SimSnapshot { metadata: Snapshot { name, guid, created }, content: Content::default() };
        let held = BTreeMap::from([("origin".to_owned(), guid)]);
        Self { snapshots: vec![origin], held, ..Self::new(DatasetRole::Owner, epoch) }
    }

    /// Returns the number of writes since the newest snapshot, at least 1 after a restore.
    #[must_use]
    pub fn writes_since_snapshot(&self) -> u64 {
        let newest = self.snapshots.last().map(|newest| newest.content.clone()).unwrap_or_default();
        self.head.without(&newest).len().max(u64::from(self.head_restored))
    }

    /// Returns a snapshot by its guid.
    #[must_use]
    pub fn snapshot(&self, guid: Guid) -> Option<&SimSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.metadata.guid == guid)
    }

    /// Returns all writes of the head and the snapshots.
    #[must_use]
    pub fn all_writes(&self) -> Content {
        let mut all = self.head.clone();
        for snapshot in &self.snapshots {
            all.join(&snapshot.content);
        }
        all
    }

    /// Returns the facts that the agent would pass to `plan_node`.
    #[must_use]
    pub fn facts(&self, dirty: Option<Dirty>, size: u64, write: u64) -> DataFacts {
        DataFacts {
            role: self.role,
            epoch: self.epoch,
            snapshots: self.snapshots.iter().map(|snapshot| snapshot.metadata.clone()).collect(),
            bookmarks: Vec::new(),
            held: self.held.clone(),
            used: Bytes(size + self.head.len() * write),
            live: Bytes(size + self.head.len() * write),
            dirty,
            restored: self.restored,
            described: self.spec_generation,
        }
    }
}

/// An orphan.
#[derive(Debug, Clone)]
pub struct SimOrphan {
    /// Its last snapshot.
    pub head: SimSnapshot,
    /// All writes that it contains.
    pub content: Content,
    /// All its snapshots, including the last one.
    pub line: Vec<SimSnapshot>,
    /// Newest snapshot that it has in common with its grain.
    pub base: Option<Guid>,
    /// Number of writes that only the orphan contains.
    pub newer: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(numbers: &[u32]) -> Content {
        let mut content = Content::default();
        numbers.iter().for_each(|number| content.write(*number));
        content
    }

    #[test]
    fn without_returns_set_difference() {
        let left = content(&[0, 1, 2, 3, 7, 8]).without(&content(&[1, 2, 8]));
        assert_eq!(left, content(&[0, 3, 7]));
        assert!(content(&[1]).without(&content(&[0, 1])).is_empty());
    }

    #[test]
    fn join_merges_adjacent_ranges() {
        let mut all = content(&[0, 1, 5]);
        all.join(&content(&[2, 3, 4]));
        assert_eq!(all, Content::all(6));
    }
}
