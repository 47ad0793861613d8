//! The disk key of a node, which encrypts its private keys and its datasets (`docs/decisions/0058`).

use std::fmt;

use super::error::TrustError;
use super::recovery::RecoveryKey;
use super::seal::{SecretCipher, random};

/// The label of an encrypted disk key. No secret can have this name.
const LABEL: &str = "disk key";

/// A random key that belongs to one machine. Must never be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct DiskKey([u8; 32]);

impl fmt::Debug for DiskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskKey")
    }
}

pub(super) fn hex(bytes: [u8; 32]) -> String {
    blake3::Hash::from_bytes(bytes).to_hex().to_string()
}

impl DiskKey {
    /// Creates a key.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn generate() -> Result<Self, TrustError> {
        random().map(Self)
    }

    /// Parses the result of [`Self::reveal`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        blake3::Hash::from_hex(text.trim()).ok().map(|bytes| Self(bytes.into()))
    }

    /// Returns the key as text.
    #[must_use]
    pub fn reveal(&self) -> String {
        hex(self.0)
    }

    /// Returns the key for ZFS.
    #[must_use]
    pub fn for_datasets(&self) -> String {
        hex(blake3::derive_key("scrap 2027-01-03 datasets of a node", &self.0))
    }

    /// Returns the cipher for the private keys of the node.
    pub(super) fn cipher(&self) -> Result<SecretCipher, TrustError> {
        SecretCipher::new(&blake3::derive_key("scrap 2027-01-03 private keys of a node", &self.0))
    }

    pub(super) fn wrap(&self, cipher: &SecretCipher) -> Result<String, TrustError> {
        cipher.seal_as(LABEL, &self.0)
    }

    pub(super) fn from_wrapped(cipher: &SecretCipher, wrapped: &str) -> Option<Self> {
        cipher.open_as(LABEL, wrapped)?.try_into().ok().map(Self)
    }

    /// Encrypts this key with a recovery key.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn wrap_for_recovery(&self, key: &RecoveryKey) -> Result<String, TrustError> {
        self.wrap(&key.cipher()?)
    }

    /// Decrypts the result of [`Self::wrap_for_recovery`]. Returns `None` if the text is not the right recovery key.
    #[must_use]
    pub fn recover(wrapped: &str, recovery_key: &str) -> Option<Self> {
        Self::from_wrapped(&recovery_key.parse::<RecoveryKey>().ok()?.cipher().ok()?, wrapped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The disks of all encrypted nodes depend on these values.
    #[test]
    fn derivation_never_changes() {
        let key = DiskKey([7; 32]);
        expect_test::expect![
            "9b0dc27c76d9d63281fffd36c55ad3f6da6e6b9cde9e58aac0fa0bbbdf0c69c4 91cbd1ad8e1664a9"
        ]
        .assert_eq(&format!("{} {}", key.for_datasets(), key.cipher().unwrap().id));
    }
}
