//! Creates and unlocks a root dataset that is encrypted with the disk key of its node. This happens before the backend
//! is opened. Keys are 64 hexadecimal digits, and reach `zfs` through a pipe.

use std::collections::BTreeMap;
use std::path::Path;

use scrap_host_os::sys::files::ZFS_ACL_TYPE;
use scrap_schema::node::{PlainData, PlainKind};

use super::command::{ZfsCommand, creation};
use super::names::POOL_TAG;
use super::output::{self, PropertyValue};
use super::probe::Capabilities;
use super::{Result, ZfsSettings};
use crate::datasets::Cause;

/// Marks a root that SCRAP has encrypted. Its value is the disk key, encrypted with the recovery key, so that the
/// datasets survive the loss of the system disk.
const RECOVERY: &str = "scrap:disk-key";
/// The value of [`RECOVERY`] until a voter has encrypted the disk key.
const PENDING: &str = "pending";
/// Ends the name of a root that an encrypted one has replaced.
const REPLACED: &str = "-before-encryption";

/// The root dataset of a node.
pub struct EncryptedRoot {
    name: String,
    tools: ZfsCommand,
}

/// What a root dataset is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RootState {
    /// It does not exist, or its pool is not imported.
    Missing,
    /// It was created without a disk key.
    Plain,
    /// It was created with a disk key.
    Encrypted {
        /// The disk key, encrypted with the recovery key.
        recovery: String,
    },
}

impl EncryptedRoot {
    /// Returns the root with this name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), tools: ZfsSettings::new(name, "").tools() }
    }

    /// Returns why the ZFS of this machine must not encrypt the datasets of grains.
    ///
    /// # Errors
    /// Returns an error if `zfs` is missing or hangs.
    pub async fn obstacle(&self) -> Result<Option<String>> {
        let (capabilities, kernel) = Capabilities::probe(&self.tools).await?;
        Ok(match kernel.filter(|_| capabilities.encryption) {
            None => Some("this ZFS cannot encrypt datasets".to_owned()),
            Some(kernel) => kernel.leaks_key_mappings().then(|| {
                format!(
                    "OpenZFS {kernel} reports permanent errors after it has sent encrypted datasets"
                )
            }),
        })
    }

    /// Reads the state.
    ///
    /// # Errors
    /// Returns an error if `zfs` is missing, hangs or fails.
    pub async fn state(&self) -> Result<RootState> {
        let Some(properties) = self.properties(&self.name).await? else {
            return Ok(RootState::Missing);
        };
        let value = |name: &str| properties.get(name).map(|it| it.value.clone());
        let is_own_root = value("encryptionroot").as_ref() == Some(&self.name);
        let recovery = value(RECOVERY).filter(|_| is_own_root);
        Ok(recovery.map_or(RootState::Plain, |recovery| RootState::Encrypted { recovery }))
    }

    /// Creates the root if it is missing, and loads its key. Returns `false` for a root that was created without a disk
    /// key.
    ///
    /// # Errors
    /// Returns an error if the pool is missing, or if the root has another key.
    pub async fn unlock(&self, key: &str) -> Result<bool> {
        match self.state().await? {
            RootState::Plain => return Ok(false),
            RootState::Missing => self.create(key).await?,
            // This includes a root that is still unlocked. Its only copy of another key must not be replaced.
            RootState::Encrypted { .. } if !self.has_key(key).await? => {
                let (dataset, key_of) = (self.name.clone(), self.name.clone());
                return Err(Cause::KeyNotLoaded { dataset, key_of });
            }
            RootState::Encrypted { .. } => self.load_key(key).await?,
        }
        Ok(true)
    }

    /// Works like [`Self::unlock`], and mounts the dataset for images at `images`.
    ///
    /// # Errors
    /// Also returns an error if that dataset cannot be mounted.
    pub async fn open(&self, key: &str, images: &Path) -> Result<()> {
        if self.unlock(key).await? { self.mount_images(images).await } else { Ok(()) }
    }

    /// Returns the name of the dataset.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns `None` if the dataset or its pool is missing.
    async fn properties(&self, name: &str) -> Result<Option<BTreeMap<String, PropertyValue>>> {
        // Versions without encryption reject the names of its properties, but not `all`.
        match self.tools.zfs(&["get", "-Hp", "-o", "name,property,value,source", "all", name]).await
        {
            Err(Cause::Missing | Cause::PoolMissing { .. }) => Ok(None),
            out => Ok(output::parse_properties(&out?).remove(name)),
        }
    }

    /// The new root keeps what the operator has set on the one that it replaces, such as a quota.
    async fn create(&self, key: &str) -> Result<()> {
        let replaced = self.properties(&format!("{}{REPLACED}", self.name)).await?;
        let kept = replaced
            .iter()
            .flatten()
            .filter(|(name, it)| it.is_local && !it.is_computed && !name.contains("reservation"));
        let mut all = BTreeMap::from([("compression", "lz4")]);
        all.extend(kept.map(|(name, it)| (name.as_str(), it.value.as_str())));
        all.extend([("canmount", "off"), ("mountpoint", "none"), (RECOVERY, PENDING)]);
        all.extend([("encryption", "on"), ("keyformat", "hex"), ("keylocation", "prompt")]);
        let all = Vec::from_iter(all.into_iter().map(|(name, value)| format!("{name}={value}")));
        let properties = Vec::from_iter(all.iter().map(String::as_str));
        match self.tools.with_key(&creation(&properties, &self.name), key).await {
            Err(Cause::Missing) => Err(Cause::PoolMissing { pool: self.name.clone() }),
            created => created,
        }
    }

    /// Loads the key, unless it is loaded.
    async fn load_key(&self, key: &str) -> Result<()> {
        match self.tools.with_key(&["load-key", "-L", "prompt", &self.name], key).await {
            Err(Cause::Program { message, .. }) if message.contains("already loaded") => Ok(()),
            loaded => loaded,
        }
    }

    /// Returns whether this is the key of the root.
    ///
    /// # Errors
    /// Returns an error if `zfs` is missing, hangs or fails.
    pub async fn has_key(&self, key: &str) -> Result<bool> {
        match self.tools.with_key(&["load-key", "-n", "-L", "prompt", &self.name], key).await {
            Err(Cause::Program { message, .. }) if message.contains("Incorrect key") => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Unlocks the root, and gives it another key.
    ///
    /// # Errors
    /// Returns an error if `old` is not its key.
    pub async fn change_key(&self, old: &str, new: &str) -> Result<()> {
        self.load_key(old).await?;
        self.tools.with_key(&["change-key", &self.name], new).await
    }

    /// Stores the disk key, encrypted with the recovery key.
    ///
    /// # Errors
    /// Returns an error if `zfs` hangs or fails.
    pub async fn set_recovery(&self, recovery: &str) -> Result<()> {
        self.tools.zfs(&["set", &format!("{RECOVERY}={recovery}"), &self.name]).await.map(drop)
    }

    async fn mount_images(&self, folder: &Path) -> Result<()> {
        let (name, place) =
            (format!("{}/images", self.name), format!("mountpoint={}", folder.display()));
        match self.tools.get("mounted", &name).await {
            Ok(mounted) if mounted == "yes" => return Ok(()),
            Ok(_) => self.tools.zfs(&["set", &place, &name]).await?,
            Err(Cause::Missing) => {
                let acl = format!("acltype={ZFS_ACL_TYPE}");
                let properties = ["canmount=noauto", "atime=off", "xattr=sa", &acl, &place];
                self.tools.zfs(&creation(&properties, &name)).await?
            }
            Err(cause) => return Err(cause),
        };
        self.tools.zfs(&["mount", &name]).await.map(drop)
    }

    /// Renames a plain root, so that an encrypted one can take its place. Releases the holds of SCRAP, which would keep
    /// the operator from destroying it later. Returns the new name.
    ///
    /// # Errors
    /// Returns an error if `zfs` hangs or fails.
    pub async fn move_away(&self) -> Result<String> {
        let list = ["list", "-Hp", "-r", "-t", "snapshot", "-o", "userrefs,name", &self.name];
        let snapshots = self.tools.zfs(&list).await?;
        let rows = snapshots.lines().filter_map(|line| line.split_once('\t'));
        for (_, snapshot) in rows.filter(|(holds, _)| *holds != "0") {
            match self.tools.zfs(&["release", POOL_TAG, snapshot]).await {
                Err(Cause::Program { message, .. }) if message.contains("no such tag") => (),
                released => drop(released?),
            }
        }
        let replaced = format!("{}{REPLACED}", self.name);
        self.tools.zfs(&["rename", &self.name, &replaced]).await.map(|_| replaced)
    }

    /// Returns the datasets of SCRAP that the disk key does not protect.
    ///
    /// # Errors
    /// Returns an error if `zfs` is missing, hangs or fails.
    pub async fn plain_datasets(&self) -> Result<Vec<PlainData>> {
        let parent = self.name.rsplit_once('/').map_or(&*self.name, |(parent, _)| parent);
        let list = ["list", "-H", "-r", "-t", "filesystem", "-o", "name,encryptionroot", parent];
        Ok(find_plain(&self.tools.zfs(&list).await?, &self.name))
    }
}

/// Parses a listing of names and encryption roots. Leaves out the children of a plain dataset.
fn find_plain(listing: &str, root: &str) -> Vec<PlainData> {
    let is_below =
        |name: &str, parent: &str| name.strip_prefix(parent).is_some_and(|it| it.starts_with('/'));
    let mut plain: Vec<PlainData> = Vec::new();
    for (name, key_of) in listing.lines().filter_map(|line| line.split_once('\t')) {
        let kind = match name.strip_prefix(root) {
            Some(REPLACED) => PlainKind::Replaced,
            Some("") if key_of != root => PlainKind::Unconverted,
            Some(_) if key_of == "-" && is_below(name, root) => PlainKind::Adopted,
            Some(_) | None => continue,
        };
        if !plain.iter().any(|parent| is_below(name, &parent.name)) {
            plain.push(PlainData { kind, name: name.to_owned() });
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_datasets_of_scrap_are_listed_without_their_children() {
        for (listing, expected) in [
            ("t -\nt/own -\nt/s t/s\nt/s/grains t/s\nt/s2 -", &[][..]),
            ("t -\nt/s -\nt/s/grains -", &[(PlainKind::Unconverted, "t/s")]),
            ("t/s t/s\nt/s/grains/a -\nt/s/grains/a/b -", &[(PlainKind::Adopted, "t/s/grains/a")]),
            (
                "t/s t/s\nt/s-before-encryption -\nt/s-before-encryption/grains -",
                &[(PlainKind::Replaced, "t/s-before-encryption")],
            ),
        ] {
            let found = find_plain(&listing.replace(' ', "\t"), "t/s");
            assert_eq!(Vec::from_iter(found.iter().map(|it| (it.kind, &*it.name))), expected);
        }
    }
}
