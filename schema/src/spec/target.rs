//! The spec of a backup target: storage outside of the cluster.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::unit::Span;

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
    /// Whether the cluster deletes nothing there, because the server forbids this. Prune the target on its server.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// Whether the cluster only restores the backups there. It adds none, and deletes none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Whether it gets backups only from the policies that name it in `backup.targets`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub opt_in: bool,
    /// Whether the server keeps snapshots or versions of the target that the login of the nodes cannot delete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
    /// The secret with the password of a `readOnly` target that was written with an earlier recovery key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Name>,
    /// Interval in which a part of a repository is compared with its checksums, or a removable disk is scrubbed.
    /// `0s` disables this. The default is 7d, and 30d for removable disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_every: Option<Span>,
}

/// A repository of restic. SCRAP creates it. Its password is the first half of the recovery key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ResticTarget {
    /// Location of the repository: `/DIRECTORY`, `sftp:USER@HOST:/PATH`, `sftp://USER@HOST:PORT//PATH`,
    /// `s3:https://HOST/BUCKET` or `rest:https://HOST/PATH`.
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
    /// Region of an `s3:` bucket, such as `eu-central-1`, if its server requires one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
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
    /// Public key of the machine, as in its file /etc/ssh/ssh_host_ed25519_key.pub, or the output of `ssh-keyscan`.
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
        /// The user, if the location names one.
        user: Option<&'a str>,
        /// The name or the address of the machine.
        host: &'a str,
        /// The port, if the location names one.
        port: Option<u16>,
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
            ("sftp", rest) => match rest.strip_prefix("//") {
                Some(url) => parse_sftp_url(url),
                None => {
                    let (login, path) = rest.split_once(':')?;
                    let (user, host) = split_user(login);
                    (!path.is_empty()).then_some(Repository::Sftp { user, host, port: None })
                }
            },
            ("s3", _) => Some(Repository::S3),
            ("rest", url) if url.starts_with("https://") || url.starts_with("http://") => {
                Some(Repository::Rest)
            }
            _ => None,
        }
    }
}

fn split_user(login: &str) -> (Option<&str>, &str) {
    login.rsplit_once('@').map_or((None, login), |(user, host)| (Some(user), host))
}

/// Parses `USER@HOST:PORT/PATH`. User and port are optional, and an IPv6 address is in brackets.
fn parse_sftp_url(url: &str) -> Option<Repository<'_>> {
    // restic would end the path at these characters.
    let (login, path) = url.split_once('/').filter(|_| !url.contains(['?', '#']))?;
    let (user, address) = split_user(login);
    let (host, port) = match address.strip_prefix('[') {
        Some(address) => address.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let port = match port {
        "" => None,
        port => Some(port.strip_prefix(':')?.parse::<NonZeroU16>().ok()?.get()),
    };
    (!path.is_empty()).then_some(Repository::Sftp { user, host, port })
}

impl SshLogin {
    /// Returns the type and the text of each key in `host_key`. Returns `None` if one of its lines is no public key.
    #[must_use]
    pub fn host_keys(&self) -> Option<Vec<(&str, &str)>> {
        let lines = self.host_key.iter().flat_map(|text| text.lines()).map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines
            .map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [kind, key, ..] if key.starts_with("AAAA") => Some((kind, key)),
                // `ssh-keyscan` and known_hosts begin with the name of the machine.
                [_, kind, key, ..] if key.starts_with("AAAA") => Some((kind, key)),
                _ => None,
            })
            .collect()
    }
}

impl TargetSpec {
    /// Returns whether the cluster may delete backups on the target.
    #[must_use]
    pub fn permits_deletion(&self) -> bool {
        !self.append_only && !self.read_only
    }

    /// Returns whether the backups are safe from a compromised node only if the server refuses to delete them.
    #[must_use]
    pub fn relies_on_append_only(&self) -> bool {
        self.append_only && !self.protected && !self.read_only
    }

    /// Returns the interval of the verifications. Zero: there are none.
    #[must_use]
    pub fn verification_interval(&self) -> Span {
        let days = match (self.read_only, &self.removable) {
            (true, _) => 0,
            (false, None) => 7,
            (false, Some(_)) => 30,
        };
        self.verify_every.unwrap_or(Span::from_secs(days * 24 * 3600))
    }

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
        credentials
            .map(|credentials| &credentials.secret)
            .into_iter()
            .chain(key)
            .chain(&self.password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sftp_location_is_split_like_restic_does() {
        for (location, expected) in [
            ("sftp:kim@nas:/srv", Some((Some("kim"), "nas", None))),
            ("sftp:kim@example.org@nas:backup", Some((Some("kim@example.org"), "nas", None))),
            ("sftp://nas/backup", Some((None, "nas", None))),
            ("sftp://kim@nas:23//srv/a@b:c", Some((Some("kim"), "nas", Some(23)))),
            ("sftp://kim@[2001:db8::1]:23//srv", Some((Some("kim"), "2001:db8::1", Some(23)))),
            ("sftp://[::1]//srv", Some((None, "::1", None))),
            // restic would store this in the home directory.
            ("sftp://kim@nas:/srv", None),
            ("sftp://kim@nas:0//srv", None),
            ("sftp://kim@nas/", None),
            ("sftp://kim@nas//srv/#1", None),
        ] {
            let target = ResticTarget { repository: location.to_owned(), ..Default::default() };
            let expected = expected.map(|(user, host, port)| Repository::Sftp { user, host, port });
            assert_eq!(target.kind(), expected, "{location}");
        }
    }

    #[test]
    fn host_keys_are_read_from_key_files_and_from_scans() {
        let (one, two) = (("ssh-ed25519", "AAAAC3"), ("ssh-rsa", "AAAAB3"));
        for (text, expected) in [
            ("ssh-ed25519 AAAAC3 root@nas\r\n", vec![one]),
            ("[nas]:23 ssh-ed25519 AAAAC3", vec![one]),
            ("|1|c2Fs=|aGFz= ssh-ed25519 AAAAC3", vec![one]),
            ("ssh-ed25519 AAAAC3\nssh-rsa AAAAB3", vec![one, two]),
            (
                "# nas:22 SSH-2.0-OpenSSH_9.2\r\nnas ssh-ed25519 AAAAC3\r\n\r\nnas ssh-rsa AAAAB3\r\n",
                vec![one, two],
            ),
        ] {
            let login = SshLogin { host_key: Some(text.to_owned()), ..SshLogin::default() };
            assert_eq!(login.host_keys(), Some(expected), "{text}");
        }
    }
}
