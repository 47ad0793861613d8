//! Encrypts the private keys in the data folder with the disk key, and keeps the slot for the recovery key.
//!
//! An encrypted file has three lines: [`HEADER`], the key, and the recovery slot of its node. So the recovery key also
//! opens a `ca.key` that an operator has copied to another node.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use scrap_host::os::files::ignore_not_found;

use super::{AUTHORITY_KEY, FORMER, Files, KEY, RECOVERY_SLOT};
use crate::data_dir::write_whole;
use crate::logging::chain;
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

    /// Returns the folder and the name of each private key, including those of earlier identities of this machine.
    fn private_keys(&self) -> Result<Vec<(PathBuf, &'static str)>, TrustError> {
        let mut folders = vec![self.dir.clone()];
        for entry in fs::read_dir(&self.dir).map_err(|error| self.file_error("", error))? {
            let entry = entry.map_err(|error| self.file_error("", error))?;
            if entry.file_name().to_string_lossy().starts_with(FORMER) && entry.path().is_dir() {
                folders.push(entry.path());
            }
        }
        Ok(folders.iter().flat_map(|it| PRIVATE.map(|name| (it.clone(), name))).collect())
    }

    /// Replaces a key by its encrypted form. Then overwrites the earlier file, whose blocks would stay readable.
    fn rewrite(&self, folder: &Path, name: &str, key: &str) -> Result<(), TrustError> {
        let failed = |why: String| TrustError::File { path: folder.join(name), why };
        let earlier = fs::File::options().write(true).open(folder.join(name));
        let mut earlier = earlier.map_err(|error| failed(error.to_string()))?;
        write_whole(folder, name, &self.encrypt(name, key)?).map_err(|it| failed(chain(&it)))?;
        let erased = earlier.metadata().and_then(|about| {
            // Another link is the user's own copy.
            let length = if about.nlink() == 0 { about.len() } else { 0 };
            io::copy(&mut io::repeat(0).take(length), &mut earlier)?;
            earlier.sync_all()
        });
        erased.map_err(|error| failed(error.to_string()))
    }

    /// Writes the private keys again that are in plain text, or have an earlier recovery slot.
    ///
    /// # Errors
    /// Returns an error if a key cannot be read or written.
    pub fn encrypt_private_keys(&self) -> Result<(), TrustError> {
        let slot = self.recovery_slot()?.unwrap_or_default();
        for (folder, name) in self.private_keys()? {
            let is_outdated = |text: &String| split(text).is_none_or(|(_, own)| own != slot);
            let Some(text) = Self::of(&folder).find_stored(name)?.filter(is_outdated) else {
                continue;
            };
            match self.decrypt(name, text) {
                Ok(key) => self.rewrite(&folder, name, &key)?,
                // An earlier identity can have another disk key.
                Err(_) if folder != self.dir => (),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Encrypts the private keys that still have an earlier disk key, and deletes the recovery slot of that key.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read, written or deleted.
    pub fn replace_disk_key(&self, earlier: &DiskKey) -> Result<(), TrustError> {
        let removed = ignore_not_found(fs::remove_file(self.dir.join(RECOVERY_SLOT)));
        removed.map_err(|error| self.file_error(RECOVERY_SLOT, error))?;
        for (folder, name) in self.private_keys()? {
            let text = Self::of(&folder).find_stored(name)?.unwrap_or_default();
            let key = split(&text).and_then(|(sealed, _)| open(earlier, name, sealed));
            key.map_or(Ok(()), |key| self.rewrite(&folder, name, &key))?;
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
    fn conversion_leaves_no_plain_key_and_a_new_disk_key_loses_none() {
        let folder = tempfile::tempdir().unwrap();
        let plain = Files::of(folder.path());
        fs::create_dir(folder.path().join("former-2")).unwrap();
        let keys = ["", "former-2"].map(|name| {
            let files = plain.below(name);
            files.create_authority(&"home".parse().unwrap()).unwrap();
            let blocks = fs::File::open(files.folder().join(AUTHORITY_KEY)).unwrap();
            (name, files.authority_key().unwrap(), blocks)
        });

        let [first, second] = [(); 2].map(|()| DiskKey::generate().unwrap());
        plain.clone().with_disk_key(Some(first.clone())).encrypt_private_keys().unwrap();
        let files = plain.clone().with_disk_key(Some(second));
        files.replace_disk_key(&first).unwrap();

        for (name, key, blocks) in keys {
            assert!(!io::read_to_string(blocks).unwrap().contains("PRIVATE KEY"), "{name}");
            assert!(plain.below(name).authority_key().is_err(), "{name}");
            assert_eq!(files.below(name).authority_key().unwrap(), key, "{name}");
        }
    }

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
