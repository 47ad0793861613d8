//! Tests archives that are packed here, with the unpacker of this package and with other programs.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use crate::acl::Acl;
use crate::{Destination, IdMap, Packer, Packing, unpack_over, xattr};

const ACCESS: &[u8] = b"system.posix_acl_access";
const SHARED: &str = "user::rw-,user:2000:rw-,group::---,mask::rw-,other::---";

fn pack(folder: &Path, ids: Option<IdMap<'_>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut archive = Packer::new(&mut bytes, ids, Packing::Snapshot);
    archive.add_content(&File::open(folder).unwrap(), Path::new("")).unwrap();
    archive.finish().unwrap();
    bytes
}

fn unpack(archive: &[u8], folder: &Path, destination: Destination) -> bool {
    unpack_over(archive, File::open(folder).unwrap(), destination, &|_| None).is_ok()
}

fn set_list(path: &Path, name: &[u8], text: &str) {
    let value = Acl::parse(text.as_bytes()).unwrap().to_xattr().unwrap();
    xattr::set(File::open(path).unwrap(), name, &value).unwrap();
}

fn list_of(path: &Path) -> Option<String> {
    let value = xattr::get(File::open(path).unwrap(), ACCESS).ok()?;
    Acl::from_xattr(&value).map(|list| list.text())
}

fn folders() -> [tempfile::TempDir; 2] {
    [(); 2].map(|()| tempfile::tempdir().unwrap())
}

#[test]
#[cfg(target_os = "linux")]
fn header_of_a_file_with_a_list_grants_its_group_nothing() {
    let [from, _] = folders();
    fs::write(from.path().join("letter"), "text").unwrap();
    set_list(&from.path().join("letter"), ACCESS, SHARED);
    let bytes = pack(from.path(), Some(&Some));
    let mut archive = tar::Archive::new(bytes.as_slice());
    let entry = archive.entries().unwrap().next().unwrap().unwrap();
    assert_eq!(entry.header().mode().unwrap(), 0o600);
}

#[test]
#[cfg(target_os = "linux")]
fn only_a_pushed_file_inherits_the_default_list_of_its_folder() {
    let [from, to] = folders();
    fs::write(from.path().join("file"), "text").unwrap();
    set_list(to.path(), b"system.posix_acl_default", SHARED);
    for (ids, inherits) in [(None, true), (Some::<IdMap<'_>>(&Some), false)] {
        assert!(unpack(&pack(from.path(), ids), to.path(), Destination::Grain));
        assert_eq!(list_of(&to.path().join("file")).is_some(), inherits);
    }
}

#[test]
fn program_keeps_its_setuid_bit_only_in_a_grain() {
    let [from, to] = folders();
    fs::write(from.path().join("program"), "text").unwrap();
    fs::set_permissions(from.path().join("program"), fs::Permissions::from_mode(0o4755)).unwrap();
    for (destination, expected) in [(Destination::Grain, 0o4755), (Destination::Client, 0o755)] {
        assert!(unpack(&pack(from.path(), Some(&Some)), to.path(), destination));
        assert_eq!(fs::metadata(to.path().join("program")).unwrap().mode() & 0o7777, expected);
    }
}

#[test]
fn truncated_archive_leaves_the_old_file() {
    let [from, to] = folders();
    fs::write(from.path().join("file"), [b'n'; 9000]).unwrap();
    fs::write(to.path().join("file"), "old").unwrap();
    assert!(!unpack(&pack(from.path(), None)[..5000], to.path(), Destination::Grain));
    assert_eq!(fs::read_to_string(to.path().join("file")).unwrap(), "old");
    assert_eq!(fs::read_dir(to.path()).unwrap().count(), 1);
}

#[test]
fn file_that_cannot_be_read_is_not_filled_with_zeros() {
    let [from, to] = folders();
    fs::write(from.path().join("mail"), "text").unwrap();
    let unreadable = File::options().write(true).open(from.path().join("mail")).unwrap();
    let mut bytes = Vec::new();
    let mut archive = Packer::new(&mut bytes, None, Packing::Snapshot);
    assert!(archive.add_file(&unreadable, Path::new("mail")).is_err());
    drop(archive);
    assert!(!unpack(&bytes, to.path(), Destination::Grain));
    assert!(!to.path().join("mail").exists());
}
