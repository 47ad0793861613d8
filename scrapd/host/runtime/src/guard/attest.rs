//! Datagram in which the guard reports to other nodes that nothing runs under a registration any more.
//!
//! It contains a random number that the daemon generated when it registered. All nodes have received its hash since
//! then. An attacker who reads the datagram can only repeat a true statement.

use scrap_schema::id::{BootId, NodeId};

/// First bytes of the datagram.
const MAGIC: [u8; 8] = *b"SCRAPend";
/// Length of a datagram: magic, node, boot and token.
pub const LENGTH: usize = 8 + 8 + 8 + 32;

/// Random number that proves the end of a registration. It is generated at the beginning and published at the end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token(pub(super) [u8; 32]);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(…)")
    }
}

impl Token {
    /// Generates a random token.
    ///
    /// # Errors
    /// If the operating system returns no random numbers.
    pub fn generate() -> std::io::Result<Self> {
        let mut bytes = [0; 32];
        scrap_host_os::sys::fill_random(&mut bytes)?;
        Ok(Self(bytes))
    }

    /// Returns the hash of the token as text. It can be published.
    #[must_use]
    pub fn hash(&self) -> String {
        blake3::hash(&self.0).to_hex().to_string()
    }
}

/// Statement of the guard that a registration has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attestation {
    /// The node.
    pub node: NodeId,
    /// The registration. Nothing that needs its lease runs, or will be started.
    pub boot: BootId,
    /// Proof of the statement.
    pub token: Token,
}

impl Attestation {
    /// Encodes the statement as a datagram.
    #[must_use]
    pub fn datagram(&self) -> [u8; LENGTH] {
        let mut bytes = [0; LENGTH];
        let (node, boot) = (self.node.0.to_be_bytes(), self.boot.0.to_be_bytes());
        let all = MAGIC.iter().chain(&node).chain(&boot).chain(&self.token.0);
        for (to, from) in bytes.iter_mut().zip(all) {
            *to = *from;
        }
        bytes
    }

    /// Parses a datagram. Returns `None` if it is invalid.
    #[must_use]
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let rest = datagram.strip_prefix(&MAGIC)?;
        let (node, rest) = rest.split_first_chunk::<8>()?;
        let (boot, rest) = rest.split_first_chunk::<8>()?;
        let token = <[u8; 32]>::try_from(rest).ok()?;
        let (node, boot) = (NodeId(u64::from_be_bytes(*node)), BootId(u64::from_be_bytes(*boot)));
        Some(Self { node, boot, token: Token(token) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attestation_round_trips_and_rejects_invalid_datagrams() {
        let word = Attestation {
            node: NodeId(3),
            boot: BootId(u64::MAX),
            token: Token::generate().unwrap(),
        };
        let datagram = word.datagram();
        assert_eq!(Attestation::parse(&datagram), Some(word));
        for length in 0..LENGTH {
            assert_eq!(Attestation::parse(&datagram[..length]), None);
        }
        assert_eq!(Attestation::parse(&[&datagram[..], b"x"].concat()), None);
        let mut other = datagram;
        other[0] ^= 1;
        assert_eq!(Attestation::parse(&other), None);
    }

    #[test]
    fn tokens_have_different_hashes_and_hide_their_value() {
        let (one, two) = (Token::generate().unwrap(), Token::generate().unwrap());
        assert_ne!(one.hash(), two.hash());
        assert_eq!(one.hash().len(), 64);
        assert_eq!(format!("{one:?}"), "Token(…)");
    }
}
