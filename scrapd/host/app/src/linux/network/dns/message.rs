//! Parses DNS queries and writes responses (RFC 1035). The bytes of a query are untrusted.

use std::net::IpAddr;

use crate::linux::network::names::Record;

const HEADER: usize = 12;
const A: u16 = 1;
const PTR: u16 = 12;
const AAAA: u16 = 28;
const ANY: u16 = 255;
const INTERNET: u16 = 1;
const SERVER_FAILURE: u8 = 2;
const REFUSED: u8 = 5;
/// Lifetime of an answer in seconds. The names that the node lists can change.
const LIFETIME: u32 = 10;
/// This many answers fit into 512 bytes with a name of usual length.
const ANSWERS_MAX: usize = 12;

/// A query with one question.
pub(super) struct Query {
    bytes: Vec<u8>,
    /// Where the question ends.
    end: usize,
    /// In lower case, without the last dot.
    name: String,
    kind: u16,
}

fn number_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

impl Query {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let is_query = bytes.get(2)? & 0x80 == 0;
        if !is_query || number_at(bytes, 4)? != 1 {
            return None;
        }
        let (mut labels, mut at) = (Vec::new(), HEADER);
        while let length @ 1.. = usize::from(*bytes.get(at)?) {
            // A greater length is a pointer, and the first name has nothing to point to.
            let label = bytes.get(at + 1..at + 1 + length).filter(|_| length < 64)?;
            labels.push(String::from_utf8_lossy(label).to_ascii_lowercase());
            at += 1 + length;
        }
        let (kind, _class) = (number_at(bytes, at + 1)?, number_at(bytes, at + 3)?);
        Some(Self { bytes: bytes.to_vec(), end: at + 5, name: labels.join("."), kind })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the response if the records have the name. It is empty if they have no data of the requested type.
    pub(super) fn answer(&self, records: &[Record]) -> Option<Vec<u8>> {
        if self.kind == PTR
            && let Some((host, _)) = records.iter().find(|it| self.is_reverse_of(it.1))
        {
            return Some(self.response(0, &[(PTR, encode_name(host)?)]));
        }
        // Names of projects can contain `_`, and Compose 1 joins the name of a container with it.
        let dashed = self.name.replace('_', "-");
        let exact = records.iter().find(|it| it.0 == self.name);
        let (name, _) =
            exact.or_else(|| records.iter().find(|it| it.0.replace('_', "-") == dashed))?;
        let found = records.iter().filter(|(host, _)| host == name);
        let answers = found.map(|(_, address)| match address {
            IpAddr::V4(address) => (A, address.octets().to_vec()),
            IpAddr::V6(address) => (AAAA, address.octets().to_vec()),
        });
        let answers = answers.filter(|(kind, _)| [*kind, ANY].contains(&self.kind));
        Some(self.response(0, &answers.take(ANSWERS_MAX).collect::<Vec<_>>()))
    }

    fn is_reverse_of(&self, address: IpAddr) -> bool {
        let IpAddr::V4(address) = address else { return false };
        let [a, b, c, d] = address.octets();
        self.name == format!("{d}.{c}.{b}.{a}.in-addr.arpa")
    }

    /// Returns whether the response of another server is for this query, and is neither a failure nor a refusal.
    pub(super) fn is_answered_by(&self, response: &[u8]) -> bool {
        let is_result = |flags: &u8| ![SERVER_FAILURE, REFUSED].contains(&(flags & 0x0f));
        number_at(response, 0) == number_at(&self.bytes, 0)
            && response.get(3).is_some_and(is_result)
    }

    pub(super) fn failure(&self) -> Vec<u8> {
        self.response(SERVER_FAILURE, &[])
    }

    /// Returns a response with this code, and with the type and the data of each answer.
    fn response(&self, code: u8, answers: &[(u16, Vec<u8>)]) -> Vec<u8> {
        const RECURSION_AVAILABLE: u8 = 0x80;
        /// Points to the name in the question.
        const NAME: u16 = 0xc000 | HEADER as u16;
        let count = |length: usize| u16::try_from(length).unwrap_or(u16::MAX).to_be_bytes();
        let mut bytes = self.bytes.get(..2).unwrap_or_default().to_vec();
        // The operation and the request for recursion are repeated.
        let flags = 0x80 | self.bytes.get(2).map_or(0, |flags| flags & 0x79);
        bytes.extend([flags, RECURSION_AVAILABLE | code]);
        bytes.extend([1, answers.len(), 0, 0].into_iter().flat_map(count));
        bytes.extend(self.bytes.get(HEADER..self.end).unwrap_or_default());
        for (kind, data) in answers {
            bytes.extend([NAME, *kind, INTERNET].into_iter().flat_map(u16::to_be_bytes));
            bytes.extend(LIFETIME.to_be_bytes());
            bytes.extend(count(data.len()));
            bytes.extend(data);
        }
        bytes
    }
}

fn encode_name(name: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        bytes.push(u8::try_from(label.len()).ok().filter(|length| *length < 64)?);
        bytes.extend(label.bytes());
    }
    bytes.push(0);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(name: &str, kind: u16) -> Vec<u8> {
        let header = [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        [&header[..], &encode_name(name).unwrap(), &kind.to_be_bytes(), &[0, 1]].concat()
    }

    #[test]
    fn known_name_is_answered_for_every_type() {
        let records = [("db".to_owned(), IpAddr::from([10, 0, 0, 2]))];
        for (name, kind, expected) in [
            ("DB", A, Some((1, &[0, 4, 10, 0, 0, 2][..]))),
            ("db", AAAA, Some((0, &[0, 28, 0, 1][..]))),
            ("2.0.0.10.in-addr.arpa", PTR, Some((1, &b"\0\x04\x02db\0"[..]))),
            ("db.example", A, None),
        ] {
            let response = Query::parse(&query(name, kind)).unwrap().answer(&records);
            assert_eq!(response.is_some(), expected.is_some(), "{name}");
            let Some((response, (count, end))) = response.zip(expected) else { continue };
            assert_eq!(response[..8], [0x12, 0x34, 0x81, 0x80, 0, 1, 0, count], "{name}");
            assert!(response.ends_with(end), "{name}: {response:?}");
        }
    }

    #[test]
    fn name_of_a_container_is_answered_with_underscores() {
        let records = [("my-cloud-db-1".to_owned(), IpAddr::from([10, 0, 0, 2]))];
        for (name, is_known) in [("my_cloud_db_1", true), ("my_cloud-db-1", true), ("db_1", false)]
        {
            let answer = Query::parse(&query(name, A)).unwrap().answer(&records);
            assert_eq!(answer.is_some_and(|it| it.ends_with(&[10, 0, 0, 2])), is_known, "{name}");
        }
    }

    #[test]
    fn incomplete_query_is_ignored() {
        let whole = query("db.example", A);
        assert!((0..whole.len()).all(|length| Query::parse(&whole[..length]).is_none()));
    }
}
