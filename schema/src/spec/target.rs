//! The spec of a backup target: storage outside of the cluster.

use serde::{Deserialize, Serialize};

use crate::id::Name;

/// Storage for backups. Exactly one of `restic`, `removable` and `zfs` must be set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct TargetSpec {
    /// A repository of the program restic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restic: Option<ResticTarget>,
    /// ZFS pools on disks that are plugged in one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removable: Option<RemovableTarget>,
    /// A ZFS dataset on another machine, which receives snapshots over ssh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zfs: Option<ZfsTarget>,
    /// The only node that can reach the target. It is required for removable disks and for a local directory.
    /// This node keeps a copy of every grain that is backed up to the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// How nodes log in to the machine of an `sftp:` repository or a `zfs` target.
    /// By default they use the ssh configuration of the user of `scrapd`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssh: Option<SshLogin>,
    /// Whether a ZFS target may be unencrypted, and a repository may be reached by HTTP without TLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,
}

/// A repository of restic. SCRAP creates it. Its password is the first half of the recovery key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ResticTarget {
    /// Location of the repository: `/DIRECTORY`, `sftp:USER@HOST:/PATH`, `s3:https://HOST/BUCKET` or
    /// `rest:https://HOST/PATH`.
    pub repository: String,
    /// Whether all nodes have the same directory at this path, for example by NFS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// The login for an `s3:` or `rest:` repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<TargetCredentials>,
    /// Certificate (PEM) of the authority of an `s3:` or `rest:` server, if the nodes do not trust it already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

/// The login for a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TargetCredentials {
    /// Name of the user, or the id of an access key.
    pub user: String,
    /// Name of the secret (`scrapctl secret`) with the password or the secret access key.
    pub secret: Name,
}

/// Disks with one ZFS pool each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RemovableTarget {
    /// The disks. The node imports no other pool.
    pub disks: Vec<RemovableDisk>,
    /// The directory in which the disks appear. The default is /dev/disk/by-id.
    #[serde(default = "default_devices")]
    pub devices: String,
}

fn default_devices() -> String {
    "/dev/disk/by-id".to_owned()
}

/// One removable disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RemovableDisk {
    /// Name for messages, such as the one on its label.
    pub name: Name,
    /// GUID of its pool, in quotes: `zpool get guid POOL` prints it.
    pub guid: String,
}

/// A dataset on another machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ZfsTarget {
    /// The machine: `USER@HOST`.
    pub host: String,
    /// The dataset, such as `tank/scrap-backup`. SCRAP creates it, but not its parent.
    pub dataset: String,
    /// Path of the program `zfs` on that machine. By default it is looked up in the `PATH` of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

/// Settings of ssh.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct SshLogin {
    /// Name of the secret (`scrapctl secret`) with a private key that has no passphrase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Name>,
    /// Public key of the machine, as in its file /etc/ssh/ssh_host_ed25519_key.pub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    /// TCP port. The default is 22.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// The kind of a restic repository, with the parts of its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repository<'a> {
    /// A directory of the node.
    Directory,
    /// A directory on a machine that is reached by ssh.
    Sftp {
        /// `USER@HOST`.
        host: &'a str,
    },
    /// A bucket.
    S3,
    /// A rest-server.
    Rest,
}

impl ResticTarget {
    /// Returns the kind of the repository, or `None` if SCRAP does not support it.
    #[must_use]
    pub fn kind(&self) -> Option<Repository<'_>> {
        if self.repository.starts_with('/') {
            return Some(Repository::Directory);
        }
        match self.repository.split_once(':').filter(|(_, rest)| !rest.is_empty())? {
            ("sftp", rest) => {
                let (host, path) = rest.split_once(':').filter(|_| !rest.starts_with("//"))?;
                (!path.is_empty()).then_some(Repository::Sftp { host })
            }
            ("s3", _) => Some(Repository::S3),
            ("rest", url) if url.starts_with("https://") || url.starts_with("http://") => {
                Some(Repository::Rest)
            }
            _ => None,
        }
    }
}

impl TargetSpec {
    /// Returns the location of the target in one line.
    #[must_use]
    pub fn location(&self) -> String {
        match (&self.restic, &self.zfs, &self.removable) {
            (Some(restic), ..) => restic.repository.clone(),
            (None, Some(zfs), _) => format!("{}:{}", zfs.host, zfs.dataset),
            (None, None, _) => "removable disks".to_owned(),
        }
    }

    /// Returns the removable disks. Other targets have none.
    #[must_use]
    pub fn disks(&self) -> &[RemovableDisk] {
        self.removable.as_ref().map_or(&[], |removable| &removable.disks)
    }

    /// Returns the names of the secrets that the target needs.
    pub fn secrets(&self) -> impl Iterator<Item = &Name> {
        let credentials = self.restic.as_ref().and_then(|restic| restic.credentials.as_ref());
        let key = self.ssh.as_ref().and_then(|ssh| ssh.key.as_ref());
        credentials.map(|credentials| &credentials.secret).into_iter().chain(key)
    }
}
