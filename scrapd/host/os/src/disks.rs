//! Lists the disks of a Linux machine, reads their health, and creates a ZFS pool on empty ones.
//!
//! **Invariant:** only [`create_pool`] writes to a disk.
//!
//! **Never:** force the creation of a pool. A disk with partitions, a known signature or random bytes is not empty.

pub mod backing;
pub mod inventory;
pub mod pool_file;
pub mod smart;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use scrap_schema::unit::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt as _;

use crate::run::output;
use crate::sys::paths::DISKS;

/// ZFS needs 64 MiB, and a smaller disk than this holds no container.
const SIZE_MIN: u64 = 256 << 20;

/// Many disks report sectors of 512 bytes although theirs have 4 KiB, and `ashift` cannot be changed later. With
/// `autoexpand`, a pool grows when it moves to a larger disk.
const POOL_OPTIONS: [&str; 5] = ["create", "-o", "ashift=12", "-o", "autoexpand=on"];
/// The types of `lsblk` for partitions and logical volumes.
const PARTS: [&str; 2] = ["part", "lvm"];

/// A whole disk, a partition or a logical volume.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Disk {
    /// Its device, such as `/dev/sdb`.
    pub path: PathBuf,
    /// Its size in bytes.
    pub size: u64,
    r#type: String,
    ro: bool,
    model: Option<String>,
    serial: Option<String>,
    fstype: Option<String>,
    pttype: Option<String>,
    mountpoint: Option<String>,
    #[serde(default)]
    children: Vec<Self>,
    /// Whether it begins with random bytes. VeraCrypt and plain dm-crypt write no signature.
    #[serde(skip)]
    pub is_random: bool,
}

impl Disk {
    /// Describes the disk so that a person recognizes it.
    #[must_use]
    pub fn description(&self) -> String {
        let named = [&self.model, &self.serial].into_iter().flatten();
        let named = named.filter_map(|text| printable(text));
        let parts: Vec<String> = [Bytes(self.size).rounded()].into_iter().chain(named).collect();
        format!("{} ({})", self.path.display(), parts.join(", "))
    }

    /// Returns why no pool is created on this disk, as a predicate. `None`: it is empty.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        // A partition has the table of its disk.
        let has_table = self.pttype.is_some() && self.r#type != "part";
        Some(match (&self.mountpoint, &self.fstype) {
            (Some(_), _) => "is in use".to_owned(),
            (None, Some(kind)) => format!("contains {kind}"),
            _ if has_table || !self.children.is_empty() => "has partitions".to_owned(),
            _ if self.is_random => "contains random or encrypted data".to_owned(),
            _ if self.ro => "is read-only".to_owned(),
            _ if self.size < SIZE_MIN => "is too small".to_owned(),
            _ => return None,
        })
    }

    /// Returns the partitions and logical volumes on it that appear to be empty.
    fn empty_parts(&self) -> Vec<Self> {
        let is_empty = |it: &&Self| PARTS.contains(&it.r#type.as_str()) && it.obstacle().is_none();
        let own = self.children.iter().filter(is_empty).cloned();
        own.chain(self.children.iter().flat_map(Self::empty_parts)).collect()
    }

    /// Returns a path that means this disk also after a reboot, if it has one.
    fn stable_path(&self) -> PathBuf {
        let links = std::fs::read_dir(DISKS).into_iter().flatten().flatten().map(|it| it.path());
        let links = links.filter(|link| link.canonicalize().is_ok_and(|to| to == self.path));
        links.min().unwrap_or_else(|| self.path.clone())
    }
}

/// Returns a text of a disk's firmware without padding and control characters, unless it is empty.
fn printable(text: &str) -> Option<String> {
    Some(text.trim().replace(char::is_control, "?")).filter(|it| !it.is_empty())
}

/// The empty disks of the machine. They are only read again after a change, so that they can sleep.
#[derive(Debug, Default)]
pub struct EmptyDisks {
    candidates: Vec<Disk>,
    probed: Vec<Disk>,
}

impl EmptyDisks {
    /// Returns the smallest one with at least this size, as a path that survives a reboot and needs no quotes.
    pub async fn smallest(&mut self, size: Bytes) -> Option<String> {
        let mut candidates = physical_disks().await.ok()?;
        candidates.retain(|it| it.obstacle().is_none());
        if candidates != self.candidates {
            (self.probed, self.candidates) = (probe(candidates.clone()).await, candidates);
        }
        let fitting = self.probed.iter().filter(|it| it.obstacle().is_none() && it.size >= size.0);
        let path =
            fitting.min_by_key(|it| it.size)?.stable_path().into_os_string().into_string().ok()?;
        let is_plain = path.chars().all(|it| it.is_ascii_alphanumeric() || "/_-.:+".contains(it));
        (is_plain && path.starts_with(DISKS)).then_some(path)
    }
}

/// Returns the disks, without those in memory and on ZFS volumes, and then their empty partitions and logical volumes.
///
/// # Errors
/// If `lsblk` is missing or fails.
pub async fn list() -> io::Result<Vec<Disk>> {
    let mut all = physical_disks().await?;
    for part in Vec::from_iter(all.iter().flat_map(Disk::empty_parts)) {
        // A logical volume can be on several disks.
        if !all.contains(&part) {
            all.push(part);
        }
    }
    Ok(probe(all).await)
}

async fn physical_disks() -> io::Result<Vec<Disk>> {
    let is_virtual = |disk: &Disk| {
        let path = disk.path.to_string_lossy();
        ["/dev/zram", "/dev/zd", "/dev/ram"].iter().any(|prefix| path.starts_with(prefix))
    };
    let mut disks = read(&[]).await?;
    disks.retain(|disk| disk.r#type == "disk" && disk.size > 0 && !is_virtual(disk));
    Ok(disks)
}

/// Returns the block device with this path.
///
/// # Errors
/// If it is none.
pub async fn find(path: &Path) -> io::Result<Disk> {
    let path = path.canonicalize()?;
    let found = probe(read(&[&path.to_string_lossy()]).await?).await.into_iter().next();
    let found = found
        .filter(|disk| [["disk", "loop"], PARTS].as_flattened().contains(&disk.r#type.as_str()));
    found.ok_or_else(|| io::Error::other("it is not a disk, a partition or a logical volume"))
}

async fn read(paths: &[&str]) -> io::Result<Vec<Disk>> {
    // Only with `NAME`, partitions are children.
    let columns = "NAME,PATH,SIZE,TYPE,RO,MODEL,SERIAL,FSTYPE,PTTYPE,MOUNTPOINT";
    lsblk(&[&["-o", columns], paths].concat()).await
}

/// Reads the disks that appear to be empty.
async fn probe(mut disks: Vec<Disk>) -> Vec<Disk> {
    for disk in disks.iter_mut().filter(|disk| disk.obstacle().is_none()) {
        // lsblk has the signatures from udev, which can be outdated or absent. Without `--all`, wipefs only reads.
        let found = output("wipefs", &["-i", "-O", "TYPE", &disk.path.to_string_lossy()]).await;
        disk.fstype = match found {
            Ok(found) => found.split_whitespace().next().map(str::to_owned),
            Err(_) => Some("something that cannot be read".to_owned()),
        };
        if disk.fstype.is_none() {
            let mut start = vec![0; 64 << 10];
            let read =
                async { tokio::fs::File::open(&disk.path).await?.read_exact(&mut start).await };
            disk.is_random = read.await.is_ok() && looks_random(&start);
        }
    }
    disks
}

/// A random sector has about 221 different values. What `wipefs` leaves of a header has far fewer. A file system on
/// dm-crypt leaves some sectors unwritten.
fn looks_random(bytes: &[u8]) -> bool {
    let mut written =
        bytes.chunks(512).map(|it| BTreeSet::from_iter(it).len()).filter(|it| *it > 1).peekable();
    written.peek().is_some() && written.all(|values| values > 180)
}

async fn lsblk<T: DeserializeOwned>(arguments: &[&str]) -> io::Result<Vec<T>> {
    #[derive(Deserialize)]
    struct Listing<T> {
        blockdevices: Vec<T>,
    }
    let text = output("lsblk", &[&["--json", "--bytes"], arguments].concat()).await?;
    Ok(serde_json::from_str::<Listing<T>>(&text)?.blockdevices)
}

/// Creates a pool on one disk, or on a `group` of several, such as `mirror`.
///
/// # Errors
/// If ZFS refuses a disk, or fails.
pub async fn create_pool(pool: &str, group: Option<&str>, disks: &[Disk]) -> io::Result<()> {
    let paths: Vec<String> =
        disks.iter().map(|disk| disk.stable_path().to_string_lossy().into_owned()).collect();
    let mut words = [&POOL_OPTIONS[..], &[pool]].concat();
    words.extend(group);
    words.extend(paths.iter().map(String::as_str));
    output("zpool", &words).await.map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn encrypted_disk_differs_from_a_new_and_a_wiped_one() {
        let mut disk = vec![0; 8192];
        assert!(!looks_random(&disk));
        disk[1024..].iter_mut().zip((0..=255).cycle()).for_each(|(byte, value)| *byte = value);
        assert!(looks_random(&disk));
        disk[8..14].copy_from_slice(b"sha256");
        assert!(!looks_random(&disk));
    }

    #[test]
    fn empty_partitions_and_logical_volumes_are_found() {
        let device = |path: &str,
                      kind: &str,
                      fstype: Option<&str>,
                      children: &[serde_json::Value]| {
            let pttype = (kind == "part").then_some("gpt");
            json!({"path": path, "size": 1 << 30, "type": kind, "ro": false, "fstype": fstype, "pttype": pttype, "children": children})
        };
        let volumes = [device("root", "lvm", Some("ext4"), &[]), device("spare", "lvm", None, &[])];
        let parts = [
            device("a1", "part", Some("vfat"), &[]),
            device("a2", "part", Some("LVM2_member"), &volumes),
            device("a3", "part", None, &[]),
            device("a4", "part", None, &[device("swap", "crypt", None, &[])]),
        ];
        let disk: Disk = serde_json::from_value(device("a", "disk", None, &parts)).unwrap();
        let found = Vec::from_iter(disk.empty_parts().into_iter().map(|it| it.path));
        assert_eq!(found, ["a3", "spare"].map(PathBuf::from));
    }

    #[test]
    fn only_a_disk_without_any_content_is_empty() {
        for (key, value, expected) in [
            ("model", json!("WDC WD40"), None),
            ("fstype", json!("crypto_LUKS"), Some("contains crypto_LUKS")),
            ("pttype", json!("gpt"), Some("has partitions")),
            (
                "children",
                json!([{"path": "/dev/mapper/a", "size": 1, "type": "crypt", "ro": false}]),
                Some("has partitions"),
            ),
            ("mountpoint", json!("[SWAP]"), Some("is in use")),
            ("ro", json!(true), Some("is read-only")),
            ("size", json!(4 << 20), Some("is too small")),
        ] {
            let mut disk =
                json!({"path": "/dev/sdb", "size": 1 << 30, "type": "disk", "ro": false});
            disk[key] = value;
            let disk: Disk = serde_json::from_value(disk).unwrap();
            assert_eq!(disk.obstacle().as_deref(), expected, "{key}");
        }
    }
}
