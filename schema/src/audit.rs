//! Audit log entries with hash chains. Pure functions.
//!
//! **Invariant:** a changed or removed entry is detected by every reader who has a later entry of the same chain. No
//! other node is needed for that.
//!
//! **Never:** store entries. `apply` does that.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Kind of an audit entry. Each kind has its own hash chain and its own limit, so entries of one kind cannot push out
/// those of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditKind {
    /// A change that a client requested.
    Done,
    /// A report of a node about its clients: a session inside a grain, or the import of a template.
    Reported,
    /// A rejected request.
    Refused,
}

impl AuditKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Done, Self::Reported, Self::Refused];
}

/// An action of a client, or a rejected request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AuditEntry {
    /// Log index of the change, or of the entry with which a node reported the action.
    pub index: u64,
    /// Position among the audit entries of this index, from 0.
    pub place: u32,
    /// Time on the clock of the node that received the request.
    pub at: Timestamp,
    /// The client: `root on ada`, `token laptop`.
    pub by: String,
    /// The action.
    pub what: String,
    /// Hash of the object's settings before the change. Absent if the object did not exist or has no settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Hash of the object's settings after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Why the request was rejected. Absent if it was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Whether the entry relies on the report of a node. Otherwise it describes a change that the cluster itself has
    /// made.
    #[serde(rename = "told", default, skip_serializing_if = "std::ops::Not::not")]
    pub reported: bool,
    /// Number of identical actions within some seconds.
    #[serde(default = "once", skip_serializing_if = "is_once")]
    pub times: u32,
    /// Hash of this entry and of the previous entry of its kind.
    pub chain: String,
}

/// Report of a node for the audit log: a rejected request, or a session inside a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// Time on the clock of the node.
    pub at: Timestamp,
    /// The client.
    pub by: String,
    /// The action.
    pub what: String,
    /// Why the request was rejected. Absent if it was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Number of identical actions.
    #[serde(default = "once", skip_serializing_if = "is_once")]
    pub times: u32,
}

fn once() -> u32 {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_once(times: &u32) -> bool {
    *times == 1
}

impl AuditEntry {
    /// Returns the kind of the entry, which determines its hash chain.
    #[must_use]
    pub fn kind(&self) -> AuditKind {
        match (&self.refused, self.reported) {
            (Some(_), _) => AuditKind::Refused,
            (None, true) => AuditKind::Reported,
            (None, false) => AuditKind::Done,
        }
    }

    /// Calculates the `chain` of this entry. `before` is the `chain` of the previous entry of its kind, or empty for
    /// the first entry.
    #[must_use]
    pub fn chained_hash(&self, before: &str) -> String {
        let mut hasher = blake3::Hasher::new_derive_key("scrap 2026-12-19 audit");
        let numbers = [self.index, self.place.into(), self.at.0.cast_unsigned(), self.times.into()];
        for number in numbers {
            hasher.update(&number.to_be_bytes());
        }
        hasher.update(&[u8::from(self.reported)]);
        let own = [Some(self.by.as_str()), Some(self.what.as_str())];
        let rest = [&self.before, &self.after, &self.refused].map(Option::as_deref);
        for text in [Some(before)].into_iter().chain(own).chain(rest) {
            // An absent text must have another hash than an empty text.
            hasher.update(&[u8::from(text.is_some())]);
            let text = text.unwrap_or_default();
            hasher.update(&(text.len() as u64).to_be_bytes());
            hasher.update(text.as_bytes());
        }
        hasher.finalize().to_hex().to_string()
    }
}

/// Returns the first entry whose `chain` does not match the previous entry of its kind, or `None` if all match. The
/// oldest entry of each kind cannot be checked, because its predecessor is missing.
#[must_use]
pub fn first_broken_entry(entries: &[AuditEntry]) -> Option<&AuditEntry> {
    let broken = |wanted: AuditKind| {
        let kind = || entries.iter().filter(move |entry| entry.kind() == wanted);
        let mut pairs = kind().zip(kind().skip(1));
        pairs
            .find(|(before, entry)| entry.chain != entry.chained_hash(&before.chain))
            .map(|(_, it)| it)
    };
    AuditKind::ALL.into_iter().find_map(broken)
}

/// Returns a short hash of the JSON of a value.
#[must_use]
pub fn digest(value: &impl Serialize) -> Option<String> {
    let json = serde_json::to_vec(value).ok()?;
    let hash = blake3::hash(&json).to_hex();
    hash.get(..16).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three entries of one hash chain.
    fn entries() -> Vec<AuditEntry> {
        let mut entries: Vec<AuditEntry> = Vec::new();
        for index in 1..=3 {
            let (by, what) = ("root on ada".to_owned(), format!("put policy p{index}"));
            let (before, after) = (None, Some("a".to_owned()));
            let (at, times) = (Timestamp(5), 1);
            let chain = String::new();
            let entry = AuditEntry {
                index,
                place: 0,
                at,
                by,
                what,
                before,
                after,
                refused: None,
                reported: false,
                times,
                chain,
            };
            let chain = entry.chained_hash(entries.last().map_or("", |last| &last.chain));
            entries.push(AuditEntry { chain, ..entry });
        }
        entries
    }

    #[test]
    fn verification_detects_changed_or_removed_entries() {
        assert_eq!(first_broken_entry(&entries()), None);
        type Change = fn(&mut AuditEntry);
        let changes: [Change; 6] = [
            |it| it.by = "root on ben".to_owned(),
            |it| it.what.push('x'),
            |it| it.at = Timestamp(6),
            |it| it.before = Some(String::new()),
            |it| it.after = None,
            |it| it.times = 2,
        ];
        for (number, change) in changes.iter().enumerate() {
            let mut all = entries();
            change(&mut all[1]);
            assert_eq!(first_broken_entry(&all).map(|it| it.index), Some(2), "change {number}");
        }
        // The changed entry belongs to another chain now, and is missing in its former one.
        let mut all = entries();
        all[1].reported = true;
        assert_eq!(first_broken_entry(&all).map(|it| it.index), Some(3));
        let mut all = entries();
        all.remove(1);
        assert_eq!(first_broken_entry(&all).map(|it| it.index), Some(3));
    }
}
