//! Tests with complete and interrupted changes of owners, and with links that lead out of the tree.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};

use proptest::prelude::*;

use super::*;

const WEB: GrainId = GrainId(1);
const TWIN: GrainId = GrainId(2);
const IDS: IdRange = IdRange { base: 1_000_000, count: 65_536 };
const IDS_OF_TWIN: IdRange = IdRange { base: 2_000_000, ..IDS };

/// Returns the mapping from the ids of a template to [`IDS`].
fn from_template() -> IdMapping {
    IdMapping::new([], IDS)
}

/// Returns the new id for an id of a template.
fn mapped_id(id: u32) -> Option<u32> {
    from_template().map(id)
}

#[test]
fn ids_are_mapped_once_or_foreign() {
    for (id, new) in [
        (0, Some(1_000_000)),
        (65_535, Some(1_065_535)),
        (65_536, None),
        (999_999, None),
        (1_000_000, Some(1_000_000)),
        (1_065_535, Some(1_065_535)),
        (1_065_536, None),
        (u32::MAX, None),
    ] {
        assert_eq!(mapped_id(id), new, "{id}");
    }
}

#[test]
fn template_has_the_same_ids_for_a_larger_range() {
    let ids = IdMapping::new([], IdRange { base: 1_000_000, count: 2_000_000 });
    for (id, new) in [
        (65_535, Some(1_065_535)),
        (65_536, None),
        (999_999, None),
        (1_000_000, Some(1_000_000)),
        (2_999_999, Some(2_999_999)),
        (3_000_000, None),
    ] {
        assert_eq!(ids.map(id), new, "{id}");
    }
}

proptest! {
    #[test]
    fn shifting_twice_is_shifting_once(id in any::<u32>()) {
        if let Some(new) = mapped_id(id) {
            prop_assert!(IDS.contains(new));
            prop_assert_eq!(mapped_id(new), Some(new));
        }
    }
}

/// The capability `cap_net_raw=ep` as a file stores it.
const CAPABILITY_OF_PING: [u8; 20] = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

#[test]
fn capabilities_are_those_of_the_grains_root() {
    let new = from_template().map_capability(&CAPABILITY_OF_PING).unwrap();
    assert_eq!(new[..4], [1, 0, 0, 3], "the revision with a root id, and still effective");
    assert_eq!(new[4..20], CAPABILITY_OF_PING[4..20]);
    assert_eq!(new[20..], 1_000_000_u32.to_le_bytes());
    assert_eq!(from_template().map_capability(&new).unwrap(), new);
    assert_eq!(from_template().map_capability(&CAPABILITY_OF_PING[..19]), None);
    assert_eq!(from_template().map_capability(&[]), None);
}

fn tree() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    let root = data.path().join("rootfs");
    fs::create_dir_all(root.join("bin")).unwrap();
    fs::create_dir_all(root.join("home/somebody")).unwrap();
    for (name, mode) in
        [("bin/su", 0o4755), ("bin/wall", 0o2755), ("bin/ping", 0o755), ("file", 0o640)]
    {
        fs::write(root.join(name), name).unwrap();
        fs::set_permissions(root.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let ping = File::open(root.join("bin/ping")).unwrap();
    fsetxattr(&ping, CAPABILITY, &CAPABILITY_OF_PING, rustix::fs::XattrFlags::empty()).unwrap();
    lchown(root.join("home/somebody"), Some(1000), Some(100)).unwrap();
    fs::hard_link(root.join("bin/su"), root.join("bin/doas")).unwrap();
    data
}

/// Returns the owners and modes of everything in a tree.
fn owners_and_modes(data: &Path) -> BTreeMap<PathBuf, (u32, u32, u32)> {
    let mut found = BTreeMap::new();
    let mut todo = vec![data.join("rootfs")];
    while let Some(path) = todo.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        if meta.is_dir() {
            todo.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let name = path.strip_prefix(data).unwrap().to_owned();
        found.insert(name, (meta.uid(), meta.gid(), meta.mode() & 0o7777));
    }
    found
}

fn capability_of(path: &Path) -> Vec<u8> {
    let mut buffer = [0_u8; 64];
    let length = fgetxattr(File::open(path).unwrap(), CAPABILITY, &mut buffer).unwrap();
    buffer[..length].to_vec()
}

#[test]
#[ignore = "needs root"]
fn setid_bits_and_capabilities_are_preserved() {
    let data = tree();
    let folder = || {
        let meta = data.path().metadata().unwrap();
        (meta.uid(), meta.gid(), meta.mode() & 0o7777)
    };
    let before = owners_and_modes(data.path());
    map_owners(data.path(), WEB, IDS).unwrap();
    let passable = (0, IDS.base, 0o710);
    assert_eq!(folder(), passable, "only the root of the grain may traverse the folder");
    let after = owners_and_modes(data.path());
    assert_eq!(before.len(), after.len());
    for (path, (user, group, mode)) in &before {
        assert_eq!(after[path], (user + IDS.base, group + IDS.base, *mode), "{path:?}");
    }
    let ping = capability_of(&data.path().join("rootfs/bin/ping"));
    assert_eq!(ping, from_template().map_capability(&CAPABILITY_OF_PING).unwrap());
    // An operator can change the mode.
    fs::set_permissions(data.path(), fs::Permissions::from_mode(0o711)).unwrap();
    check(data.path(), WEB, IDS).unwrap();
    assert_eq!(folder(), passable, "`check` must restrict the folder again");
    map_owners(data.path(), WEB, IDS).unwrap();
    assert_eq!(owners_and_modes(data.path()), after);
    let overlapping = IdRange { base: IDS.base + 1, ..IDS };
    assert!(matches!(
        map_owners(data.path(), WEB, overlapping),
        Err(RuntimeCause::NotReady { .. })
    ));
    assert!(matches!(check(data.path(), WEB, overlapping), Err(RuntimeCause::NotReady { .. })));
    assert_eq!(owners_and_modes(data.path()), after);
}

#[test]
#[ignore = "needs root"]
fn clone_of_a_grain_gets_the_ids_of_the_new_grain() {
    let (cloned, launched) = (tree(), tree());
    map_owners(cloned.path(), WEB, IDS).unwrap();
    assert!(matches!(check(cloned.path(), TWIN, IDS_OF_TWIN), Err(RuntimeCause::NotReady { .. })));
    map_owners(cloned.path(), TWIN, IDS_OF_TWIN).unwrap();
    check(cloned.path(), TWIN, IDS_OF_TWIN).unwrap();
    map_owners(launched.path(), TWIN, IDS_OF_TWIN).unwrap();
    assert_eq!(owners_and_modes(cloned.path()), owners_and_modes(launched.path()));
    let ping = |data: &Path| capability_of(&data.join("rootfs/bin/ping"));
    assert_eq!(ping(cloned.path()), ping(launched.path()));
}

#[test]
#[ignore = "needs root"]
fn high_ids_of_files_are_kept_in_a_clone() {
    let large = IdRange { base: 10_000_000, count: 1_000_000 };
    let large_of_twin = IdRange { base: 20_000_000, ..large };
    let data = tree();
    let file = data.path().join("rootfs/file");
    map_owners(data.path(), WEB, IDS).unwrap();
    // A clone with more ids, and a clone of this clone.
    map_owners(data.path(), GrainId(3), large).unwrap();
    lchown(&file, Some(large.base + 200_000), Some(large.base + 999_999)).unwrap();
    map_owners(data.path(), TWIN, large_of_twin).unwrap();
    let owner = || fs::metadata(&file).map(|meta| (meta.uid(), meta.gid())).unwrap();
    let expected = (large_of_twin.base + 200_000, large_of_twin.base + 999_999);
    assert_eq!(owner(), expected);
    let refused = map_owners(data.path(), WEB, IDS).unwrap_err().to_string();
    assert!(refused.contains("rootfs/file") && refused.contains("resources.ids"), "{refused}");
    assert_eq!(owner(), expected);
}

/// The source was purged, so another grain can have a part of its range.
#[test]
#[ignore = "needs root"]
fn copy_gets_ids_that_overlap_those_of_its_source() {
    let of_source = IdRange { count: 1_000_000, ..IDS };
    let overlapping = IdRange { base: IDS.base + IDS.count, ..IDS };
    let (copied, launched) = (tree(), tree());
    map_owners(copied.path(), WEB, of_source).unwrap();
    map_owners(copied.path(), TWIN, overlapping).unwrap();
    check(copied.path(), TWIN, overlapping).unwrap();
    map_owners(launched.path(), TWIN, overlapping).unwrap();
    assert_eq!(owners_and_modes(copied.path()), owners_and_modes(launched.path()));
    let ping = |data: &Path| capability_of(&data.join("rootfs/bin/ping"));
    assert_eq!(ping(copied.path()), ping(launched.path()));
}

/// Changes the owners of the first `count` files, as an interrupted change does. They lose their setuid bits.
fn change_some_owners(data: &Path, count: usize, ids: &IdMapping) {
    for path in owners_and_modes(data).keys().take(count) {
        let path = data.join(path);
        let meta = fs::symlink_metadata(&path).unwrap();
        lchown(&path, ids.map(meta.uid()), ids.map(meta.gid())).unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn copy_made_during_a_change_of_owners_gets_its_own_ids() {
    let launched = tree();
    map_owners(launched.path(), TWIN, IDS_OF_TWIN).unwrap();
    let wanted = owners_and_modes(launched.path());
    let to_third = IdRange { base: 3_000_000, ..IDS };
    // The source has ids of a template or of another grain, and gets other ones when the copy is made.
    for source in [None, Some(to_third)] {
        for done in [0, 1, wanted.len() / 2, wanted.len()] {
            let data = tree();
            if let Some(source) = source {
                map_owners(data.path(), GrainId(3), source).unwrap();
            }
            let marker = Marker::read(data.path()).unwrap();
            let mut marker = marker.unwrap_or_else(Marker::of_template);
            let ids = IdMapping::new(marker.ranges(), IDS);
            let changed = IdmapTree::open(data.path(), ids.clone()).unwrap();
            let notes = changed.collect_attributes(|_| true).unwrap();
            write_as_json(&data.path().join(NOTES), &notes).unwrap();
            marker.unfinished.push(IDS);
            marker.write(data.path()).unwrap();
            change_some_owners(data.path(), done, &ids);
            map_owners(data.path(), TWIN, IDS_OF_TWIN).unwrap();
            check(data.path(), TWIN, IDS_OF_TWIN).unwrap();
            assert_eq!(owners_and_modes(data.path()), wanted, "{source:?} after {done}");
            assert!(!data.path().join(NOTES).exists());
        }
    }
}

#[test]
#[ignore = "needs root"]
fn notes_of_a_complete_change_are_not_used() {
    let data = tree();
    map_owners(data.path(), WEB, IDS).unwrap();
    let gone = SavedAttributes { path: b"bin/gone".to_vec(), mode: 0o4755, capability: None };
    write_as_json(&data.path().join(NOTES), &[gone]).unwrap();
    let before = owners_and_modes(data.path());
    map_owners(data.path(), TWIN, IDS_OF_TWIN).unwrap();
    for (path, (user, group, mode)) in owners_and_modes(data.path()) {
        let (old_user, old_group, old_mode) = before[&path];
        let moved = IDS_OF_TWIN.base - IDS.base;
        assert_eq!(
            (user, group, mode),
            (old_user + moved, old_group + moved, old_mode),
            "{path:?}"
        );
    }
}

#[test]
fn marker_of_the_first_version_is_valid() {
    let text = r#"{"base":1000000,"count":65536}"#;
    let marker: Marker = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&marker).unwrap(), text);
    let complete = Marker { grain: Some(WEB), ..marker.clone() };
    let unfinished = Marker { unfinished: vec![IDS_OF_TWIN], ..complete.clone() };
    for (marker, grain, ids, expected) in [
        (&marker, WEB, IDS, true),
        (&marker, WEB, IDS_OF_TWIN, false),
        (&complete, WEB, IDS, true),
        (&complete, TWIN, IDS, false),
        (&unfinished, WEB, IDS, false),
        (&unfinished, TWIN, IDS_OF_TWIN, false),
    ] {
        assert_eq!(marker.is_complete(grain, ids), expected, "{marker:?} {grain} {ids:?}");
    }
}

/// Returns an access control list with entries for the owner, user 1000, the group, group 4, the mask and others.
fn access_list(base: u32) -> Vec<u8> {
    let mut list = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in [
        (0x01_u16, 6_u16, u32::MAX),
        (0x02, 4, base + 1000),
        (0x04, 4, u32::MAX),
        (0x08, 4, base + 4),
        (0x10, 4, u32::MAX),
        (0x20, 0, u32::MAX),
    ] {
        list.extend_from_slice(&tag.to_le_bytes());
        list.extend_from_slice(&permissions.to_le_bytes());
        list.extend_from_slice(&id.to_le_bytes());
    }
    list
}

#[test]
fn access_control_lists_are_mapped_once() {
    let ids = IdMapping::new([IDS], IDS_OF_TWIN);
    for (old, new) in [
        (access_list(IDS.base), access_list(IDS_OF_TWIN.base)),
        (access_list(IDS_OF_TWIN.base), access_list(IDS_OF_TWIN.base)),
        (access_list(5_000_000), access_list(5_000_000)),
        (Vec::new(), Vec::new()),
        (vec![2, 0, 0], vec![2, 0, 0]),
    ] {
        assert_eq!(ids.map_access_list(&old), new, "{old:?}");
    }
}

#[test]
#[ignore = "needs root, xattrs"]
fn access_control_lists_of_a_clone_name_its_own_users() {
    let data = tree();
    map_owners(data.path(), WEB, IDS).unwrap();
    let path = data.path().join("rootfs/file");
    let list = ACCESS_LISTS[0];
    let file = OwnedFd::from(File::open(&path).unwrap());
    fsetxattr(&file, list, &access_list(IDS.base), XattrFlags::empty()).unwrap();
    map_owners(data.path(), TWIN, IDS_OF_TWIN).unwrap();
    assert_eq!(attribute(&file, list).unwrap(), Some(access_list(IDS_OF_TWIN.base)));
}

#[test]
#[ignore = "needs root"]
fn interrupted_mapping_is_resumed() {
    let uninterrupted = tree();
    map_owners(uninterrupted.path(), WEB, IDS).unwrap();
    let wanted = owners_and_modes(uninterrupted.path());
    // Interrupted after this number of files have new owners, and so have lost their bits.
    for done in 0..wanted.len() {
        let data = tree();
        let broken = IdmapTree::open(data.path(), from_template()).unwrap();
        let notes = serde_json::to_vec(&broken.collect_attributes(|_| true).unwrap()).unwrap();
        write(&data.path().join(NOTES), &notes).unwrap();
        change_some_owners(data.path(), done, &from_template());
        assert!(check(data.path(), WEB, IDS).is_err());
        map_owners(data.path(), WEB, IDS).unwrap();
        assert_eq!(owners_and_modes(data.path()), wanted, "after {done}");
        let ping = capability_of(&data.path().join("rootfs/bin/ping"));
        assert_eq!(
            ping,
            from_template().map_capability(&CAPABILITY_OF_PING).unwrap(),
            "after {done}"
        );
        assert!(!data.path().join(NOTES).exists());
    }
}

#[test]
#[ignore = "needs root"]
fn clones_restore_rights_recorded_by_the_template() {
    let (plain, noted) = (tree(), tree());
    record_attributes(noted.path(), IDS.count).unwrap();
    let found = read(&noted.path().join(NOTES)).unwrap();
    assert!(
        found.is_some_and(|notes| notes.len() > 10),
        "the notes must contain files with special rights"
    );
    for data in [&plain, &noted] {
        map_owners(data.path(), WEB, IDS).unwrap();
    }
    assert_eq!(owners_and_modes(plain.path()), owners_and_modes(noted.path()));
    // A user that no grain has is rejected when the template is created.
    let strange = tree();
    let file = strange.path().join(TREE).join("strange");
    fs::write(&file, b"x").unwrap();
    for id in [IDS.count, IDS.base, u32::MAX - 1] {
        lchown(&file, Some(0), Some(id)).unwrap();
        let refused = record_attributes(strange.path(), IDS.count).unwrap_err().to_string();
        assert!(refused.contains("strange"), "{refused}");
    }
}

#[test]
#[ignore = "needs root"]
fn id_mapping_does_not_follow_links() {
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("secret"), "").unwrap();
    let data = tree();
    let root = data.path().join("rootfs");
    symlink(outside.path(), root.join("folder")).unwrap();
    symlink(outside.path().join("secret"), root.join("file2")).unwrap();
    symlink("../../../../..", root.join("up")).unwrap();
    symlink("nowhere", root.join("dangling")).unwrap();
    map_owners(data.path(), WEB, IDS).unwrap();
    assert_eq!(fs::metadata(outside.path()).unwrap().uid(), 0);
    assert_eq!(fs::metadata(outside.path().join("secret")).unwrap().uid(), 0);
    for link in ["folder", "file2", "up", "dangling"] {
        assert_eq!(fs::symlink_metadata(root.join(link)).unwrap().uid(), IDS.base, "{link}");
    }
    let data = tempfile::tempdir().unwrap();
    symlink(outside.path(), data.path().join("rootfs")).unwrap();
    assert!(map_owners(data.path(), WEB, IDS).is_err(), "the tree itself must not be a link");
    assert_eq!(fs::metadata(outside.path()).unwrap().uid(), 0);
}

#[test]
#[ignore = "needs root"]
fn foreign_owner_is_rejected_before_any_change() {
    let data = tree();
    lchown(data.path().join("rootfs/home"), Some(5_000_000), Some(0)).unwrap();
    let before = owners_and_modes(data.path());
    let refused = map_owners(data.path(), WEB, IDS).unwrap_err().to_string();
    assert!(refused.contains("rootfs/home") && refused.contains("5000000"), "{refused}");
    assert_eq!(owners_and_modes(data.path()), before);
}
