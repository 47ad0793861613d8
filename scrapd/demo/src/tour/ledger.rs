//! Compares the acknowledged entries of a visitor with those that still exist: losses, and times without a response.
//! Pure: times are arguments.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::operation::Loss;
use scrap_schema::time::{BootTime, Timestamp};
use serde::Deserialize;

/// An entry as the guestbook returns it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ReceivedEntry {
    pub(super) number: u64,
    pub(super) text: String,
    pub(super) node: String,
    pub(super) epoch: String,
}

/// An entry that was acknowledged with the status 201.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Acknowledged {
    pub(super) entry: ReceivedEntry,
    /// When it was sent, by the wall clock of this machine, which is also the clock of the nodes.
    pub(super) sent: Timestamp,
    /// When the response arrived, by the same clock.
    pub(super) answered: Timestamp,
    /// When the response arrived, by the boot clock, which is never set.
    pub(super) at: BootTime,
    /// Its size in the file of the guestbook.
    pub(super) bytes: u64,
}

/// All acknowledged entries, in order.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    pub(super) acknowledged: Vec<Acknowledged>,
}

/// Acknowledged entries that do not exist any more.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LostEntries {
    pub(super) entries: u64,
    pub(super) bytes: u64,
    /// When the first one was sent, and when the last one was acknowledged.
    pub(super) window: Option<(Timestamp, Timestamp)>,
    /// The shortest possible window of the loss: the first entry was written before its start, and the last one after
    /// its end.
    pub(super) certain: Option<(Timestamp, Timestamp)>,
}

impl LostEntries {
    /// Returns the length of `window` in seconds.
    pub(super) fn seconds(&self) -> f64 {
        super::seconds(self.window.map_or(0, |(from, until)| until.since(from).ms()))
    }
}

fn epoch(entry: &ReceivedEntry) -> u64 {
    entry.epoch.parse().unwrap_or(0)
}

impl Ledger {
    /// Returns the highest epoch in a response.
    pub(super) fn epoch(&self) -> u64 {
        self.acknowledged.iter().map(|ack| epoch(&ack.entry)).max().unwrap_or(0)
    }

    /// Returns the longest time between two responses that overlaps a span, in milliseconds.
    pub(super) fn longest_gap(&self, from: BootTime, until: BootTime) -> u64 {
        let pairs = self.acknowledged.windows(2).filter_map(|pair| match pair {
            [before, after] if after.at >= from && before.at <= until => {
                Some(after.at.0.saturating_sub(before.at.0))
            }
            _ => None,
        });
        pairs.max().unwrap_or(0)
    }

    /// Returns the acknowledged entries that a list does not contain.
    pub(super) fn lost_entries(&self, listed: &[ReceivedEntry]) -> LostEntries {
        let listed_texts: BTreeSet<&str> = listed.iter().map(|entry| entry.text.as_str()).collect();
        let mut lost = LostEntries::default();
        for ack in &self.acknowledged {
            if listed_texts.contains(ack.entry.text.as_str()) {
                continue;
            }
            lost.entries += 1;
            lost.bytes += ack.bytes;
            let from = lost.window.map_or(ack.sent, |(from, _)| from);
            lost.window = Some((from, ack.answered));
            // An entry is written at some time between its request and its response.
            let first = lost.certain.map_or(ack.answered, |(first, _)| first);
            lost.certain = Some((first, ack.sent));
        }
        lost
    }

    /// Returns evidence that two nodes ran the grain at the same time: two nodes responded in one epoch, or an older
    /// epoch responded after a newer one.
    pub(super) fn split_brain_evidence(&self) -> Option<String> {
        let mut owners: BTreeMap<u64, &str> = BTreeMap::new();
        let mut newest = 0;
        for ack in &self.acknowledged {
            let (epoch, node) = (epoch(&ack.entry), ack.entry.node.as_str());
            let owner = owners.entry(epoch).or_insert(node);
            if *owner != node {
                return Some(format!("nodes {owner} and {node} both responded in epoch {epoch}"));
            }
            if epoch < newest {
                return Some(format!(
                    "node {node} responded in epoch {epoch} after epoch {newest} had begun"
                ));
            }
            newest = epoch;
        }
        None
    }
}

/// Returns how a reported loss is smaller than the real one, or `None` if it covers all lost entries.
pub(super) fn describe_understated_loss(
    lost: &LostEntries,
    reported: Option<&Loss>,
) -> Option<String> {
    let (written, unwritten) = lost.certain?;
    let Some(reported) = reported else {
        return Some(format!("{} entries are lost, and no loss was reported", lost.entries));
    };
    if written < reported.from {
        return Some(format!(
            "an entry acknowledged at {written} is lost, but the reported window begins at {}",
            reported.from
        ));
    }
    if unwritten > reported.until {
        return Some(format!(
            "an entry sent at {unwritten} is lost, but the reported window ends at {}",
            reported.until
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `number@ms/node.epoch` for each entry. The text of an entry is its number.
    fn ledger(text: &str) -> Ledger {
        let one = |word: &str| {
            let (number, rest) = word.split_once('@').unwrap();
            let (ms, place) = rest.split_once('/').unwrap();
            let (node, epoch) = place.split_once('.').unwrap();
            let ms: i64 = ms.parse().unwrap();
            Acknowledged {
                entry: ReceivedEntry {
                    number: number.parse().unwrap(),
                    text: number.to_owned(),
                    node: node.to_owned(),
                    epoch: epoch.to_owned(),
                },
                sent: Timestamp(ms - 5),
                answered: Timestamp(ms),
                at: BootTime(ms.unsigned_abs()),
                bytes: 10,
            }
        };
        Ledger { acknowledged: text.split_whitespace().map(one).collect() }
    }

    fn loss(from: i64, until: i64) -> Loss {
        let (from, until) = (Timestamp(from), Timestamp(until));
        Loss {
            from,
            until,
            window_ms: until.since(from).ms(),
            last_contact: None,
            last_known_bytes: None,
            keeps_acknowledged: false,
        }
    }

    #[test]
    fn gap_counts_when_it_overlaps_interval() {
        let ledger = ledger("1@100/a.1 2@120/a.1 3@900/b.2 4@920/b.2 5@3000/b.2");
        assert_eq!(ledger.longest_gap(BootTime(110), BootTime(905)), 780);
        assert_eq!(ledger.longest_gap(BootTime(100), BootTime(110)), 20);
        assert_eq!(ledger.longest_gap(BootTime(905), BootTime(910)), 20);
        assert_eq!(ledger.longest_gap(BootTime(130), BootTime(140)), 780);
    }

    #[test]
    fn unlisted_entries_count_as_lost() {
        let ledger = ledger("1@100/a.1 2@120/a.1 3@140/a.1 4@900/b.2");
        let listed: Vec<ReceivedEntry> =
            ledger.acknowledged.iter().map(|ack| ack.entry.clone()).collect();
        assert_eq!(ledger.lost_entries(&listed), LostEntries::default());
        let remaining: Vec<ReceivedEntry> =
            listed.into_iter().filter(|entry| !matches!(entry.number, 2 | 3)).collect();
        let lost = ledger.lost_entries(&remaining);
        assert_eq!((lost.entries, lost.bytes), (2, 20));
        assert_eq!(lost.window, Some((Timestamp(115), Timestamp(140))));
        assert_eq!(lost.certain, Some((Timestamp(120), Timestamp(135))));
    }

    #[test]
    fn report_must_cover_actual_loss() {
        let lost = LostEntries {
            entries: 2,
            bytes: 20,
            window: None,
            certain: Some((Timestamp(120), Timestamp(135))),
        };
        assert_eq!(describe_understated_loss(&lost, Some(&loss(120, 135))), None);
        assert_eq!(describe_understated_loss(&lost, Some(&loss(0, 500))), None);
        assert!(
            describe_understated_loss(&lost, Some(&loss(121, 140))).unwrap().contains("begins")
        );
        assert!(describe_understated_loss(&lost, Some(&loss(100, 134))).unwrap().contains("ends"));
        assert!(describe_understated_loss(&lost, None).unwrap().contains("no loss was reported"));
        assert_eq!(describe_understated_loss(&LostEntries::default(), None), None);
    }

    #[test]
    fn concurrent_writers_are_detected() {
        assert_eq!(ledger("1@100/a.1 2@120/a.1 3@900/b.2").split_brain_evidence(), None);
        assert!(ledger("1@100/a.1 2@120/b.2 3@140/a.1").split_brain_evidence().is_some());
        assert!(ledger("1@100/a.1 2@120/b.1").split_brain_evidence().is_some());
    }
}
