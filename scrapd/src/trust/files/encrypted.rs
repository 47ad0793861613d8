//! Encrypts the private keys in the data folder with the disk key, and keeps the slot for the recovery key.
//!
//! An encrypted file has three lines: [`HEADER`], the key, and the recovery slot of its node. So the recovery key also
//! opens a `ca.key` that an operator has copied to another node.

use scrap_host::os::files::ignore_not_found;

use super::{AUTHORITY_KEY, Files, KEY, RECOVERY_SLOT};
use crate::trust::disk_key::DiskKey;
use crate::trust::error::TrustError;

const HEADER: &str = "encrypted with the disk key of a SCRAP node\n";
const PRIVATE: [&str; 2] = [KEY, AUTHORITY_KEY];

/// Returns the encrypted key and the recovery slot in the text of a file. `None`: it is not encrypted.
fn split(text: &str) -> Option<(&str, &str)> {
    let mut lines = text.strip_prefix(HEADER)?.lines();
    Some((lines.next().unwrap_or_default(), lines.next().unwrap_or_default()))
}

fn open(key: &DiskKey, name: &str, sealed: &str) -> Option<String> {
    String::from_utf8(key.cipher().ok()?.open_as(name, sealed)?).ok()
}

impl Files {
    /// Returns the same files, whose private keys are encrypted with this key.
    #[must_use]
    pub fn with_disk_key(self, disk_key: Option<DiskKey>) -> Self {
        Self { disk_key, ..self }
    }

    /// Returns the disk key, or `None` if the node is not encrypted.
    #[must_use]
    pub fn disk_key(&self) -> Option<&DiskKey> {
        self.disk_key.as_ref()
    }

    pub(super) fn encrypt(&self, name: &str, text: &str) -> Result<String, TrustError> {
        let Some(key) = self.disk_key().filter(|_| PRIVATE.contains(&name)) else {
            return Ok(text.to_owned());
        };
        let sealed = key.cipher()?.seal_as(name, text.as_bytes())?;
        Ok(format!("{HEADER}{sealed}\n{}\n", self.recovery_slot()?.unwrap_or_default()))
    }

    pub(super) fn decrypt(&self, name: &str, text: String) -> Result<String, TrustError> {
        let Some((sealed, _)) = split(&text) else { return Ok(text) };
        self.disk_key().and_then(|key| open(key, name, sealed)).ok_or_else(|| match name {
            AUTHORITY_KEY => TrustError::OtherDiskKey(self.dir.join(name)),
            _ => self.file_error(name, "it is damaged, or its disk key is missing"),
        })
    }

    /// Writes the private keys again that are in plain text, or have an earlier recovery slot.
    ///
    /// # Errors
    /// Returns an error if a key cannot be read or written.
    pub fn encrypt_private_keys(&self) -> Result<(), TrustError> {
        let slot = self.recovery_slot()?.unwrap_or_default();
        for name in PRIVATE {
            let is_outdated = |text: &String| split(text).is_none_or(|(_, own)| own != slot);
            if let Some(text) = self.find_stored(name)?.filter(is_outdated) {
                self.write(name, &self.decrypt(name, text)?)?;
            }
        }
        Ok(())
    }

    /// Encrypts the private keys that still have an earlier disk key, and deletes the recovery slot of that key.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read, written or deleted.
    pub fn replace_disk_key(&self, earlier: &DiskKey) -> Result<(), TrustError> {
        let removed = ignore_not_found(std::fs::remove_file(self.dir.join(RECOVERY_SLOT)));
        removed.map_err(|error| self.file_error(RECOVERY_SLOT, error))?;
        for name in PRIVATE {
            let text = self.find_stored(name)?.unwrap_or_default();
            let key = split(&text).and_then(|(sealed, _)| open(earlier, name, sealed));
            key.map_or(Ok(()), |key| self.write(name, &key))?;
        }
        Ok(())
    }

    /// Takes over the `ca.key` of another encrypted node. Returns `false` if the recovery key does not open it.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or written, or belongs to another cluster.
    pub fn adopt_authority(&self, recovery_key: &str) -> Result<bool, TrustError> {
        let text = self.find_stored(AUTHORITY_KEY)?.unwrap_or_default();
        let key = split(&text).and_then(|(sealed, slot)| {
            open(&DiskKey::recover(slot, recovery_key)?, AUTHORITY_KEY, sealed)
        });
        key.map_or(Ok(false), |key| self.keep_authority(&key).map(|()| true))
    }

    /// Returns the disk key, encrypted with the recovery key. `None`: the daemon has not stored this yet.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn recovery_slot(&self) -> Result<Option<String>, TrustError> {
        let text = self.find_stored(RECOVERY_SLOT)?;
        Ok(text.and_then(|text| text.lines().next().map(str::to_owned)))
    }

    /// Returns whether the recovery slot is for the present recovery key. `sealed` is as for [`Self::recovery_key`].
    ///
    /// # Errors
    /// Returns an error if a file cannot be read.
    pub fn has_recovery_slot(&self, sealed: Option<&str>) -> Result<bool, TrustError> {
        let (text, version) = (self.find_stored(RECOVERY_SLOT)?, self.recovery_version(sealed)?);
        Ok(text.is_some_and(|text| text.lines().nth(1) == Some(&version)))
    }

    /// Stores the recovery slot.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or written.
    pub fn keep_recovery_slot(&self, slot: &str, sealed: Option<&str>) -> Result<(), TrustError> {
        self.write(RECOVERY_SLOT, &format!("{slot}\n{}\n", self.recovery_version(sealed)?))
    }

    /// Returns a text that changes with the recovery key. A node without the CA key can calculate it, too.
    fn recovery_version(&self, sealed: Option<&str>) -> Result<String, TrustError> {
        let origin = format!("{}{}", self.roots()?, sealed.unwrap_or_default());
        Ok(blake3::hash(origin.as_bytes()).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_ca_key_needs_the_recovery_key() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [ada, ben] = folders
            .each_ref()
            .map(|folder| Files::of(folder.path()).with_disk_key(DiskKey::generate().ok()));
        ada.create_authority(&"home".parse().unwrap()).unwrap();
        let recovery = ada.recovery_key(None).unwrap().unwrap();
        let slot = ada.disk_key().unwrap().wrap_for_recovery(&recovery).unwrap();
        ada.keep_recovery_slot(&slot, None).unwrap();
        ada.encrypt_private_keys().unwrap();
        for name in ["ca.pem", AUTHORITY_KEY] {
            std::fs::copy(ada.folder().join(name), ben.folder().join(name)).unwrap();
        }

        assert!(matches!(ben.authority_key(), Err(TrustError::OtherDiskKey(_))));
        assert!(!ben.adopt_authority("another key").unwrap());
        assert!(ben.adopt_authority(&recovery.reveal()).unwrap());
        assert_eq!(ben.authority_key().unwrap(), ada.authority_key().unwrap());
        assert!(!ben.find_stored(AUTHORITY_KEY).unwrap().unwrap().contains("PRIVATE KEY"));
    }
}
