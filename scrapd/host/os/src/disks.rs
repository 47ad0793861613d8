//! Lists the disks of a Linux machine, and creates a ZFS pool on empty ones.
//!
//! **Invariant:** only [`create_pool`] writes to a disk.
//!
//! **Never:** force the creation of a pool. A disk with partitions, a known signature or random bytes is not empty.

pub mod backing;

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use scrap_schema::unit::Bytes;
use serde::Deserialize;

use crate::run::output;
use crate::sys::paths::DISKS;

/// ZFS needs 64 MiB, and a smaller disk than this holds no container.
const SIZE_MIN: u64 = 256 << 20;

/// A whole disk.
#[derive(Debug, Clone, Deserialize)]
pub struct Disk {
    /// Its device, such as `/dev/sdb`.
    pub path: PathBuf,
    size: u64,
    r#type: String,
    ro: bool,
    model: Option<String>,
    serial: Option<String>,
    fstype: Option<String>,
    pttype: Option<String>,
    mountpoint: Option<String>,
    #[serde(default)]
    children: Vec<serde::de::IgnoredAny>,
    /// Whether it begins with random bytes. VeraCrypt and plain dm-crypt write no signature.
    #[serde(skip)]
    pub is_random: bool,
}

impl Disk {
    /// Describes the disk so that a person recognizes it.
    #[must_use]
    pub fn description(&self) -> String {
        let named = [&self.model, &self.serial].into_iter().flatten();
        let named = named.map(|text| text.trim().replace(char::is_control, "?"));
        let parts: Vec<String> = [Bytes(self.size).rounded()].into_iter().chain(named).collect();
        format!("{} ({})", self.path.display(), parts.join(", "))
    }

    /// Returns why no pool is created on this disk, as a predicate. `None`: it is empty.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        Some(match (&self.mountpoint, &self.fstype) {
            (Some(_), _) => "is in use".to_owned(),
            (None, Some(kind)) => format!("contains {kind}"),
            _ if self.pttype.is_some() || !self.children.is_empty() => "has partitions".to_owned(),
            _ if self.is_random => "contains random or encrypted data".to_owned(),
            _ if self.ro => "is read-only".to_owned(),
            _ if self.size < SIZE_MIN => "is too small".to_owned(),
            _ => return None,
        })
    }

    /// Returns a path that means this disk also after a reboot, if it has one.
    fn stable_path(&self) -> PathBuf {
        let links = std::fs::read_dir(DISKS).into_iter().flatten().flatten().map(|it| it.path());
        let links = links.filter(|link| link.canonicalize().is_ok_and(|to| to == self.path));
        links.min().unwrap_or_else(|| self.path.clone())
    }
}

/// Returns the disks, without those in memory and on ZFS volumes.
///
/// # Errors
/// If `lsblk` is missing or fails.
pub async fn list() -> io::Result<Vec<Disk>> {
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
    let found = read(&[&path.to_string_lossy()]).await?.into_iter().next();
    let found = found.filter(|disk| ["disk", "loop"].contains(&disk.r#type.as_str()));
    found.ok_or_else(|| io::Error::other("it is not a whole disk"))
}

async fn read(paths: &[&str]) -> io::Result<Vec<Disk>> {
    // Only with `NAME`, partitions are children.
    let columns = "NAME,PATH,SIZE,TYPE,RO,MODEL,SERIAL,FSTYPE,PTTYPE,MOUNTPOINT";
    let text = output("lsblk", &[&["--json", "--bytes", "-o", columns], paths].concat()).await?;
    let mut disks = parse(&text)?;
    for disk in disks.iter_mut().filter(|disk| disk.obstacle().is_none()) {
        // lsblk has the signatures from udev, which can be outdated or absent. Without `--all`, wipefs only reads.
        let found = output("wipefs", &["-i", "-O", "TYPE", &disk.path.to_string_lossy()]).await;
        disk.fstype = match found {
            Ok(found) => found.split_whitespace().next().map(str::to_owned),
            Err(_) => Some("something that cannot be read".to_owned()),
        };
        let mut start = vec![0; 64 << 10];
        let read = std::fs::File::open(&disk.path).and_then(|mut it| it.read_exact(&mut start));
        disk.is_random = disk.fstype.is_none() && read.is_ok() && looks_random(&start);
    }
    Ok(disks)
}

/// A random sector has about 221 different values. What `wipefs` leaves of a header has far fewer. A file system on
/// dm-crypt leaves some sectors unwritten.
fn looks_random(bytes: &[u8]) -> bool {
    let mut written =
        bytes.chunks(512).map(|it| BTreeSet::from_iter(it).len()).filter(|it| *it > 1).peekable();
    written.peek().is_some() && written.all(|values| values > 180)
}

fn parse(text: &str) -> io::Result<Vec<Disk>> {
    #[derive(Deserialize)]
    struct Listing {
        blockdevices: Vec<Disk>,
    }
    Ok(serde_json::from_str::<Listing>(text)?.blockdevices)
}

/// Creates a pool on one disk, or a mirror of several.
///
/// # Errors
/// If ZFS refuses a disk, or fails.
pub async fn create_pool(pool: &str, disks: &[Disk]) -> io::Result<()> {
    let paths: Vec<String> =
        disks.iter().map(|disk| disk.stable_path().to_string_lossy().into_owned()).collect();
    // Many disks report sectors of 512 bytes although theirs have 4 KiB. The value cannot be changed later.
    let mut words = vec!["create", "-o", "ashift=12", pool];
    words.extend((disks.len() > 1).then_some("mirror"));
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
    fn only_a_disk_without_any_content_is_empty() {
        for (key, value, expected) in [
            ("model", json!("WDC WD40"), None),
            ("fstype", json!("crypto_LUKS"), Some("contains crypto_LUKS")),
            ("pttype", json!("gpt"), Some("has partitions")),
            ("children", json!([{"path": "/dev/mapper/a"}]), Some("has partitions")),
            ("mountpoint", json!("[SWAP]"), Some("is in use")),
            ("ro", json!(true), Some("is read-only")),
            ("size", json!(4 << 20), Some("is too small")),
        ] {
            let mut disk =
                json!({"path": "/dev/sdb", "size": 1 << 30, "type": "disk", "ro": false});
            disk[key] = value;
            let disks = parse(&json!({"blockdevices": [disk]}).to_string()).unwrap();
            assert_eq!(disks[0].obstacle().as_deref(), expected, "{key}");
        }
    }
}
