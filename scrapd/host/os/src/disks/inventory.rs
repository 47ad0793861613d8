//! Finds the disks below the devices of a pool and below the system.
//!
//! **Never:** access a disk. It may sleep or hang, so all facts come from the kernel and from udev.

use std::io;
use std::path::Path;

use scrap_schema::node::{DiskFacts, PoolMember};
use scrap_schema::unit::Bytes;
use serde::Deserialize;

use super::backing::Storage;
use super::{lsblk, printable};

/// A block device, with the partitions and mappings on it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct BlockDevice {
    /// Its device, such as `/dev/sdb`.
    #[serde(rename = "kname")]
    pub path: String,
    /// Whether it may be a hard disk. Most USB adapters claim this for each disk.
    #[serde(rename = "rota")]
    pub rotates: bool,
    r#type: String,
    size: Option<u64>,
    model: Option<String>,
    serial: Option<String>,
    #[serde(default)]
    children: Vec<Self>,
}

impl BlockDevice {
    /// Returns how many sectors were read and written since the boot.
    #[must_use]
    pub fn transferred(&self) -> Option<u64> {
        let file = Path::new("/sys/block").join(Path::new(&self.path).file_name()?).join("stat");
        let stat = std::fs::read_to_string(file).ok()?;
        let field = |at| stat.split_whitespace().nth(at)?.parse::<u64>().ok();
        Some(field(2)?.wrapping_add(field(6)?))
    }

    /// Returns this device or the one on it that has a path.
    fn find(&self, path: &Path) -> Option<&Self> {
        let below = || self.children.iter().find_map(|child| child.find(path));
        Some(self).filter(|it| Path::new(&it.path) == path).or_else(below)
    }

    fn holds(&self, member: &PoolMember) -> Option<&Self> {
        // The path of a device that is gone can belong to another disk by now.
        let path = member.is_open().then(|| Path::new("/dev").join(&member.path))?;
        self.find(&path.canonicalize().unwrap_or(path))
    }
}

/// Returns the block devices that are on no other one. FreeBSD has none.
///
/// # Errors
/// If `lsblk` fails.
pub async fn block_devices() -> io::Result<Vec<BlockDevice>> {
    match lsblk(&["--paths", "-o", "NAME,KNAME,TYPE,ROTA,SIZE,MODEL,SERIAL"]).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => result,
    }
}

/// Returns the disks that hold a member of the pool or the system, and each member that is on none of them.
#[must_use]
pub fn disks_in_use(
    devices: &[BlockDevice],
    members: &[PoolMember],
    system: &Storage,
) -> Vec<DiskFacts> {
    let present = devices.iter().filter_map(|device| {
        let own = Vec::from_iter(members.iter().filter_map(|it| Some((it, device.holds(it)?))));
        let worst = own.iter().max_by_key(|(it, _)| (it.state == "DEGRADED", it.errors()));
        let is_system = system.contains(&device.path);
        let serial = device.serial.as_deref().and_then(printable);
        // The disks of one USB enclosure can have the same serial number.
        let guid = own.first().map_or("system", |(it, _)| &it.guid);
        let id = format!("{guid}-{}", serial.as_ref().unwrap_or(&device.path));
        (is_system || worst.is_some()).then(|| DiskFacts {
            id,
            path: device.path.clone(),
            model: device.model.as_deref().and_then(printable),
            serial,
            size: device.size.map(Bytes),
            is_system,
            is_direct: worst.is_some_and(|(_, on)| {
                *on == device || on.r#type == "part" && device.children.contains(on)
            }),
            member: worst.map(|(it, _)| (*it).clone()),
            ..DiskFacts::default()
        })
    });
    let others =
        members.iter().filter(|it| devices.iter().all(|device| device.holds(it).is_none()));
    let others = others.map(|it| DiskFacts {
        id: it.guid.clone(),
        path: it.path.clone(),
        member: Some(it.clone()),
        ..DiskFacts::default()
    });
    present.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn device(name: &str, kind: &str, children: &[Value]) -> Value {
        json!({"kname": format!("/dev/{name}"), "type": kind, "rota": true, "serial": "S", "children": children})
    }

    #[test]
    fn members_are_found_through_layers_but_not_by_the_path_of_a_lost_one() {
        let devices = json!([
            device("a", "disk", &[device("a1", "part", &[]), device("a2", "part", &[])]),
            device("b", "disk", &[device("b1", "part", &[device("luks", "crypt", &[])])]),
            device("c", "disk", &[device("c1", "part", &[])]),
            device("d", "disk", &[]),
        ]);
        let devices: Vec<BlockDevice> = serde_json::from_value(devices).unwrap();
        let members =
            [("a1", "ONLINE", 2), ("a2", "ONLINE", 0), ("luks", "ONLINE", 0), ("c1", "UNAVAIL", 0)];
        let members = members.map(|(name, state, read_errors)| PoolMember {
            guid: name.to_owned(),
            path: format!("/dev/{name}"),
            state: state.to_owned(),
            read_errors,
            ..PoolMember::default()
        });
        let disks = disks_in_use(&devices, &members, &["/dev/d".to_owned()].into());
        let found = disks.iter().map(|it| {
            (
                it.id.as_str(),
                it.path.as_str(),
                it.is_direct,
                it.member.as_ref().map(|it| it.read_errors),
            )
        });
        let expected = [
            ("a1-S", "/dev/a", true, Some(2)),
            ("luks-S", "/dev/b", false, Some(0)),
            ("system-S", "/dev/d", false, None),
            ("c1", "/dev/c1", false, Some(0)),
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
