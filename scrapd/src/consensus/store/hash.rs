//! The hash of the replicated state. It is the sum of the hashes of all rows. So a changed row requires only one
//! subtraction and one addition, and the order of the rows does not matter.
//!
//! It detects nodes whose states differ by accident. It does not protect against an attacker, because collisions of
//! such sums can be constructed.

use std::fmt;

/// The hash of one row.
pub(crate) type RowHash = [u8; 32];

/// A sum of row hashes, as four independent 64-bit numbers with wrapping addition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowHashSum([u64; 4]);

/// Returns the hash of a row. The separators cannot occur in a kind or an id.
pub(crate) fn row_hash(kind: &str, id: &str, body: &[u8]) -> RowHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(kind.as_bytes()).update(&[0]).update(id.as_bytes()).update(&[0]).update(body);
    *hasher.finalize().as_bytes()
}

/// Converts a row hash to the numbers that are added.
fn to_lanes(row: &RowHash) -> impl Iterator<Item = u64> {
    row.as_chunks().0.iter().copied().map(u64::from_le_bytes)
}

impl RowHashSum {
    /// Adds a row.
    pub(crate) fn add(&mut self, row: &RowHash) {
        for (lane, number) in self.0.iter_mut().zip(to_lanes(row)) {
            *lane = lane.wrapping_add(number);
        }
    }

    /// Removes a row.
    pub(crate) fn remove(&mut self, row: &RowHash) {
        for (lane, number) in self.0.iter_mut().zip(to_lanes(row)) {
            *lane = lane.wrapping_sub(number);
        }
    }

    /// Parses the text that `Display` writes: 64 hexadecimal digits.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lanes = [0; 4];
        if text.len() != 64 || !text.is_ascii() {
            return None;
        }
        for (index, lane) in lanes.iter_mut().enumerate() {
            *lane = u64::from_str_radix(text.get(index * 16..index * 16 + 16)?, 16).ok()?;
        }
        Some(Self(lanes))
    }
}

impl fmt::Display for RowHashSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|lane| write!(f, "{lane:016x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(rows: &[(&str, &str, &str)]) -> RowHashSum {
        let mut hash = RowHashSum::default();
        for (kind, id, body) in rows {
            hash.add(&row_hash(kind, id, body.as_bytes()));
        }
        hash
    }

    #[test]
    fn hash_does_not_depend_on_the_order_of_rows() {
        let ab = sum(&[("grain", "a", "1"), ("grain", "b", "2")]);
        assert_eq!(ab, sum(&[("grain", "b", "2"), ("grain", "a", "1")]));
    }

    #[test]
    fn removing_a_row_restores_the_previous_hash() {
        let mut hash = sum(&[("grain", "a", "1"), ("grain", "b", "2")]);
        hash.remove(&row_hash("grain", "b", b"2"));
        assert_eq!(hash, sum(&[("grain", "a", "1")]));
    }

    #[test]
    fn hash_depends_on_every_part_of_a_row() {
        let rows =
            [("grain", "a", "1"), ("node", "a", "1"), ("grain", "b", "1"), ("grain", "a", "2")];
        for (at, one) in rows.iter().enumerate() {
            for other in rows.iter().skip(at + 1) {
                assert_ne!(sum(&[*one]), sum(&[*other]));
            }
        }
        assert_ne!(sum(&[("g", "ab", "c")]), sum(&[("g", "a", "bc")]));
    }

    #[test]
    fn hash_is_parsed_from_its_text() {
        let hash = sum(&[("grain", "a", "1")]);
        assert_eq!(RowHashSum::parse(&hash.to_string()), Some(hash));
        assert_eq!(RowHashSum::parse("00"), None);
        assert_eq!(RowHashSum::parse(&"é".repeat(32)), None);
    }
}
