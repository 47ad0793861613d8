//! Encrypts the secrets of grains for the replicated state. Every node that has the CA key can decrypt them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use scrap_schema::id::Name;

use super::error::TrustError;

/// Encrypts and decrypts secrets.
pub struct SecretCipher {
    key: LessSafeKey,
    /// Identifies the key that has encrypted a secret.
    pub id: String,
}

/// Returns random bytes from the operating system.
pub(super) fn random<const N: usize>() -> Result<[u8; N], TrustError> {
    let mut bytes = [0; N];
    let failed = |_| TrustError::Request("this machine provides no random numbers".to_owned());
    SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(failed)
}

impl SecretCipher {
    pub(super) fn new(key: &[u8; 32]) -> Result<Self, TrustError> {
        let id = blake3::derive_key("scrap 2026-12-19 name of a key", key);
        let id = id.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        let key = UnboundKey::new(&CHACHA20_POLY1305, key)
            .map_err(|_| TrustError::Request("cannot create the cipher".to_owned()))?;
        Ok(Self { key: LessSafeKey::new(key), id })
    }

    /// Encrypts a secret for the replicated state. It can be decrypted under this name only.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn seal(&self, name: &Name, secret: &[u8]) -> Result<String, TrustError> {
        self.seal_as(name.as_str(), secret)
    }

    /// Like [`Self::seal`], with a label that need not be the name of a secret.
    pub(super) fn seal_as(&self, label: &str, secret: &[u8]) -> Result<String, TrustError> {
        let failed = |_| TrustError::Request("the secret is too long".to_owned());
        let (nonce, mut sealed) = (random::<NONCE_LEN>()?, secret.to_vec());
        let aad = Aad::from(label.as_bytes());
        let unique = Nonce::assume_unique_for_key(nonce);
        self.key.seal_in_place_append_tag(unique, aad, &mut sealed).map_err(failed)?;
        Ok(BASE64.encode([&nonce[..], &sealed].concat()))
    }

    /// Decrypts a secret. Returns `None` if it was encrypted with another key or under another name, or if it was
    /// changed.
    #[must_use]
    pub fn open(&self, name: &Name, sealed: &str) -> Option<Vec<u8>> {
        self.open_as(name.as_str(), sealed)
    }

    /// Decrypts the result of [`Self::seal_as`].
    pub(super) fn open_as(&self, label: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = BASE64.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let aad = Aad::from(label.as_bytes());
        self.key.open_in_place(nonce, aad, rest).ok().map(|secret| secret.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::Files;

    #[test]
    fn secret_requires_its_name_and_key() {
        let folder = tempfile::tempdir().unwrap();
        let (files, home) = (Files::of(folder.path()), "home".parse().unwrap());
        assert!(files.sealer().unwrap().is_none());
        files.create_authority(&home).unwrap();
        let sealer = files.sealer().unwrap().unwrap();
        let (name, other): (Name, Name) = ("db".parse().unwrap(), "mail".parse().unwrap());
        let sealed = sealer.seal(&name, b"hunter2").unwrap();
        assert!(!sealed.contains("hunter2"));
        assert_ne!(sealed, sealer.seal(&name, b"hunter2").unwrap());
        let again = files.sealer().unwrap().unwrap();
        assert_eq!(
            (again.open(&name, &sealed), &again.id),
            (Some(b"hunter2".to_vec()), &sealer.id)
        );
        assert_eq!(sealer.open(&other, &sealed), None);
        let other_letter = if sealed.starts_with('A') { 'B' } else { 'A' };
        assert_eq!(sealer.open(&name, &format!("{other_letter}{}", &sealed[1..])), None);
        files.create_authority(&home).unwrap();
        let other_cipher = files.sealer().unwrap().unwrap();
        assert_eq!(
            (other_cipher.open(&name, &sealed), other_cipher.id == sealer.id),
            (None, false)
        );
        assert_eq!(sealer.open(&name, ""), None);
    }
}
