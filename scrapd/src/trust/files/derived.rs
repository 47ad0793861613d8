//! The keys that are derived from the CA key, or encrypted with it.

use rcgen::KeyPair;

use super::Files;
use crate::trust::error::TrustError;
use crate::trust::recovery::RecoveryKey;
use crate::trust::seal::SecretCipher;

impl Files {
    /// Returns the cipher of this cluster, or `None` if this node does not have the CA key.
    ///
    /// # Errors
    /// Returns an error if the key is damaged or cannot be read.
    pub fn sealer(&self) -> Result<Option<SecretCipher>, TrustError> {
        // The cipher uses a derived key, so that the same key never both encrypts and signs.
        let derive = |key: Vec<u8>| blake3::derive_key("scrap 2026-12-19 secrets of grains", &key);
        self.authority_der()?.map(derive).as_ref().map(SecretCipher::new).transpose()
    }

    /// Returns the CA key as bytes, from which other keys are derived.
    fn authority_der(&self) -> Result<Option<Vec<u8>>, TrustError> {
        let Some(pem) = self.authority_key()? else { return Ok(None) };
        let invalid = |_| TrustError::Request("the CA key is invalid".to_owned());
        Ok(Some(KeyPair::from_pem(&pem).map_err(invalid)?.serialize_der()))
    }

    /// Returns the recovery key, or `None` if this node does not have the CA key. `sealed` is the key that the
    /// replicated state contains instead of the derived one.
    ///
    /// # Errors
    /// Returns an error if the CA key cannot be read, or is not the one that has encrypted `sealed`.
    pub fn recovery_key(&self, sealed: Option<&str>) -> Result<Option<RecoveryKey>, TrustError> {
        let Some(sealed) = sealed else {
            return Ok(self.authority_der()?.map(|key| RecoveryKey::derive(&key)));
        };
        let Some(cipher) = self.sealer()? else { return Ok(None) };
        RecoveryKey::open(&cipher, sealed).map(Some)
    }
}
