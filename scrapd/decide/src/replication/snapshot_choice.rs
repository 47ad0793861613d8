//! Finds the snapshot that a user means: by its name, by its guid or the first digits of it, or by a time.
//!
//! **Invariant:** a text that could mean several snapshots selects none of them. Only a name that was used repeatedly
//! means the newest one.
//!
//! **Never:** decide how long a snapshot stays. `replication` does that.

use scrap_schema::id::Name;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::time::Timestamp;

/// Smallest number of digits of a guid that select a snapshot.
const DIGITS_MIN: usize = 4;

/// Why no snapshot was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotChosen {
    /// No snapshot has this name or guid.
    Unknown,
    /// All snapshots are newer than the requested time. Contains the oldest one.
    TooEarly { oldest: Snapshot },
    /// Several guids begin with these digits.
    Ambiguous { guids: Vec<Guid> },
}

/// Returns the snapshot with this name or this complete guid. If several snapshots have the name, returns the newest
/// one.
#[must_use]
pub fn exact<'a>(snapshots: &'a [Snapshot], text: &str) -> Option<&'a Snapshot> {
    let guid: Option<Guid> = text.parse().ok();
    let name: Option<Name> = text.parse().ok();
    let is = |snapshot: &&Snapshot| {
        guid == Some(snapshot.guid) || name.is_some() && snapshot.user_name() == name.as_ref()
    };
    usable(snapshots).rev().find(is)
}

/// Returns the snapshot that a text selects. A time selects the newest snapshot that was taken until then.
///
/// # Errors
/// Returns why no snapshot was found.
pub fn choose<'a>(snapshots: &'a [Snapshot], text: &str) -> Result<&'a Snapshot, NotChosen> {
    if let Some(snapshot) = exact(snapshots, text) {
        return Ok(snapshot);
    }
    if let Ok(until) = text.parse::<Timestamp>() {
        // A corrected clock can give a newer snapshot an earlier time.
        let newest = usable(snapshots).filter(|it| it.created <= until).max_by_key(|it| it.created);
        let oldest = || usable(snapshots).min_by_key(|it| it.created).cloned();
        return newest.ok_or_else(|| {
            oldest().map_or(NotChosen::Unknown, |oldest| NotChosen::TooEarly { oldest })
        });
    }
    let digits = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if !digits || text.len() < DIGITS_MIN {
        return Err(NotChosen::Unknown);
    }
    let begins = |it: &&Snapshot| it.guid.to_string().starts_with(text);
    let found: Vec<&Snapshot> = usable(snapshots).filter(begins).collect();
    match found.as_slice() {
        [] => Err(NotChosen::Unknown),
        [only] => Ok(only),
        several => Err(NotChosen::Ambiguous {
            guids: several.iter().map(|snapshot| snapshot.guid).collect(),
        }),
    }
}

fn usable(snapshots: &[Snapshot]) -> impl DoubleEndedIterator<Item = &Snapshot> {
    snapshots.iter().filter(|snapshot| is_usable(snapshot))
}

/// Returns whether a grain can be restored or cloned from a snapshot. The one of a template contains no data of the
/// grain.
#[must_use]
pub fn is_usable(snapshot: &Snapshot) -> bool {
    snapshot.name.purpose != Purpose::Template
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{line, snapshot};

    /// Returns the number of the chosen snapshot.
    fn chosen(snapshots: &[Snapshot], text: &str) -> Result<u64, NotChosen> {
        choose(snapshots, text).map(|snapshot| snapshot.name.seq)
    }

    #[test]
    fn text_selects_one_snapshot() {
        // The guids are 0x65 to 0x69. The snapshots were taken 1 to 5 s after this time.
        let start = Timestamp(1_000_000_000);
        let mut snapshots = line("1.1 1.2! 1.3 1.4! 1.5#");
        if let Some(template) = snapshots.first_mut() {
            template.name.purpose = Purpose::Template;
        }
        let at = |ms: i64| Timestamp(start.0 + ms).to_string();
        let (oldest, guids) = (snapshot("1.2!"), [102, 103, 104, 105].map(Guid).into());
        for (text, expected) in [
            ("kept".to_owned(), Ok(4)),
            ("never".to_owned(), Err(NotChosen::Unknown)),
            ("0000000000000067".to_owned(), Ok(3)),
            ("0000000000000065".to_owned(), Err(NotChosen::Unknown)),
            ("000000000000006".to_owned(), Err(NotChosen::Ambiguous { guids })),
            ("000".to_owned(), Err(NotChosen::Unknown)),
            (at(3_999), Ok(3)),
            (at(4_000), Ok(4)),
            (at(9_000_000), Ok(5)),
            (at(1_999), Err(NotChosen::TooEarly { oldest })),
        ] {
            assert_eq!(chosen(&snapshots, &text), expected, "{text}");
        }
        assert_eq!(chosen(&[], &at(0)), Err(NotChosen::Unknown));
    }

    #[test]
    fn beginning_of_guid_selects_snapshot() {
        let mut snapshots = line("1.1 1.2");
        for (snapshot, guid) in
            snapshots.iter_mut().zip([0x00a1_b2c3_0000_0000, 0x00a1_ffff_0000_0000])
        {
            snapshot.guid = Guid(guid);
        }
        assert_eq!(chosen(&snapshots, "00a1b"), Ok(1));
        assert_eq!(chosen(&snapshots, "00a1f"), Ok(2));
        assert!(matches!(chosen(&snapshots, "00a1"), Err(NotChosen::Ambiguous { .. })));
        // A name takes precedence over the digits of a guid.
        if let Some(newest) = snapshots.last_mut() {
            newest.name.purpose = Purpose::User("00a1b".parse().unwrap());
        }
        assert_eq!(chosen(&snapshots, "00a1b"), Ok(2));
    }
}
