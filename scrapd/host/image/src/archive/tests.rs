//! Tests with valid, damaged and oversized archives, and with archives that try to write outside the tree.

use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use scrap_schema::unit::Bytes;
use tar::{Builder, EntryType, Header};

use super::{ArchiveError, ArchiveLimits, Unpacked, decompress, unpack};

/// Builds an archive. Each entry consists of its kind, its name, and its link target or content. Invalid names are
/// written unchanged.
fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (kind, name, text) in entries {
        let mut header = Header::new_gnu();
        header.as_gnu_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(*kind);
        header.set_mode(if kind.is_dir() { 0o750 } else { 0o4711 });
        header.set_uid(rustix::process::getuid().as_raw().into());
        header.set_gid(rustix::process::getgid().as_raw().into());
        header.set_mtime(1_000_000);
        let content = if kind.is_file() { text.as_bytes() } else { &[] };
        if kind.is_symlink() || kind.is_hard_link() {
            header.as_gnu_mut().unwrap().linkname[..text.len()].copy_from_slice(text.as_bytes());
        }
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

const DIR: EntryType = EntryType::Directory;
const FILE: EntryType = EntryType::Regular;
const SYMLINK: EntryType = EntryType::Symlink;
const LINK: EntryType = EntryType::Link;

fn unpack_entries(
    tree: &Path,
    entries: &[(EntryType, &str, &str)],
) -> Result<Unpacked, ArchiveError> {
    unpack(archive(entries).as_slice(), tree, ArchiveLimits::default())
}

#[test]
fn unpack_preserves_contents_links_and_attributes() {
    let tree = tempfile::tempdir().unwrap();
    let entries = [
        (DIR, "./", ""),
        (DIR, "./etc", ""),
        (FILE, "./etc/motd", "hello"),
        (SYMLINK, "./bin", "usr/bin"),
        (LINK, "./etc/again", "./etc/motd"),
        (FILE, "/usr/bin/tool", "#!"),
        (EntryType::Char, "./dev/null", ""),
    ];
    let unpacked = unpack_entries(tree.path(), &entries).unwrap();
    assert_eq!(unpacked, Unpacked { bytes: Bytes(7), entries: 7, devices: 1 });
    let at = |name: &str| tree.path().join(name);
    assert_eq!(std::fs::read_to_string(at("etc/again")).unwrap(), "hello");
    let motd = std::fs::metadata(at("etc/motd")).unwrap();
    assert_eq!((motd.permissions().mode() & 0o7777, motd.mtime()), (0o4711, 1_000_000));
    assert_eq!(motd.nlink(), 2);
    assert_eq!(std::fs::read_link(at("bin")).unwrap(), Path::new("usr/bin"));
    let etc = std::fs::metadata(at("etc")).unwrap();
    assert_eq!((etc.permissions().mode() & 0o7777, etc.mtime()), (0o750, 1_000_000));
    assert!(!at("dev/null").exists());
}

#[test]
fn unpack_rejects_entries_outside_the_tree() {
    let outside = tempfile::tempdir().unwrap();
    let victim = outside.path().join("victim");
    std::fs::write(&victim, "safe").unwrap();
    let (folder, file) = (outside.path().display().to_string(), victim.display().to_string());
    for (entries, why) in [
        (vec![(FILE, "../victim", "x")], "points outside the archive"),
        (vec![(FILE, "a/../../victim", "x")], "points outside the archive"),
        (vec![(SYMLINK, "out", folder.as_str()), (FILE, "out/victim", "x")], "goes through a link"),
        (vec![(SYMLINK, "a", "."), (FILE, "a/b/c", "x")], "goes through a link"),
        (vec![(SYMLINK, "out", folder.as_str()), (DIR, "out/new", "")], "goes through a link"),
        (vec![(SYMLINK, "out", folder.as_str()), (LINK, "in", "out/victim")], "goes through"),
        (vec![(LINK, "in", "../victim")], "points outside the archive"),
        (vec![(LINK, "in", file.as_str())], "is not earlier in the archive"),
        (vec![(FILE, "plain", "x"), (FILE, "plain/victim", "x")], "goes through a link or a file"),
    ] {
        let tree = tempfile::tempdir_in(outside.path()).unwrap();
        let error = unpack_entries(tree.path(), &entries).unwrap_err();
        assert!(!matches!(error, ArchiveError::Write { .. }), "{error}");
        assert!(error.to_string().contains(why), "{error} does not contain {why:?}");
        assert_eq!(std::fs::read_to_string(&victim).unwrap(), "safe");
        assert!(!outside.path().join("new").exists());
    }
}

#[test]
fn unpack_replaces_links_and_does_not_follow_them() {
    let outside = tempfile::tempdir().unwrap();
    let victim = outside.path().join("victim");
    std::fs::write(&victim, "safe").unwrap();
    let file = victim.display().to_string();
    let tree = tempfile::tempdir().unwrap();
    unpack_entries(tree.path(), &[(SYMLINK, "etc", file.as_str()), (FILE, "etc", "mine")]).unwrap();
    assert_eq!(std::fs::read_to_string(&victim).unwrap(), "safe");
    assert_eq!(std::fs::read_to_string(tree.path().join("etc")).unwrap(), "mine");
    // The folder replaces the link.
    unpack_entries(
        tree.path(),
        &[(SYMLINK, "d", file.as_str()), (DIR, "d", ""), (FILE, "d/f", "x")],
    )
    .unwrap();
    assert!(tree.path().join("d/f").exists());
    assert_eq!(std::fs::metadata(&victim).unwrap().permissions().mode() & 0o7000, 0);
}

#[test]
fn damaged_empty_or_oversized_archive_is_rejected() {
    let valid = archive(&[(FILE, "a", "0123456789"), (FILE, "b", "0123456789")]);
    let check = |bytes: &[u8], limits: ArchiveLimits| {
        let tree = tempfile::tempdir().unwrap();
        unpack(bytes, tree.path(), limits).map_err(|error| error.to_string())
    };
    let small = ArchiveLimits { bytes: Bytes(15), ..ArchiveLimits::default() };
    assert_eq!(check(&valid, small), Err("the archive holds more than 15B".to_owned()));
    let few = ArchiveLimits { entries: 1, ..ArchiveLimits::default() };
    assert_eq!(check(&valid, few), Err("the archive has more than 1 entries".to_owned()));
    let damaged = Err("the archive cannot be read".to_owned());
    assert_eq!(check(&valid[..700], ArchiveLimits::default()), damaged);
    assert_eq!(check(&[b'x'; 2048], ArchiveLimits::default()), damaged);
    assert_eq!(check(&[], ArchiveLimits::default()), Err("the archive is empty".to_owned()));
}

#[test]
fn compression_is_detected_from_the_content() {
    let plain = archive(&[(FILE, "a", "0123456789")]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut gzip, &plain).unwrap();
    let mut xz = Vec::new();
    liblzma::read::XzEncoder::new(plain.as_slice(), 1).read_to_end(&mut xz).unwrap();
    let zstd = zstd::encode_all(plain.as_slice(), 1).unwrap();
    for packed in [plain.clone(), gzip.finish().unwrap(), xz, zstd] {
        let mut bytes = Vec::new();
        decompress(std::io::Cursor::new(packed)).unwrap().read_to_end(&mut bytes).unwrap();
        assert_eq!(bytes, plain);
    }
}

#[test]
fn unpack_rejects_headers_that_are_too_large() {
    for (kind, length, is_valid) in [
        (EntryType::XHeader, 1 << 20, true),
        (EntryType::XHeader, 9 << 20, false),
        (EntryType::GNULongName, 9 << 20, false),
        (EntryType::GNULongLink, 9 << 20, false),
    ] {
        let tree = tempfile::tempdir().unwrap();
        let mut builder = Builder::new(Vec::new());
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(length);
        header.set_cksum();
        // One attribute with an unknown name that fills the whole header.
        let record = format!("{length} SCRAP.filler=");
        let filler = std::io::repeat(b'a').take(length - record.len() as u64 - 1);
        builder.append(&header, record.as_bytes().chain(filler).chain(&b"\n"[..])).unwrap();
        let mut header = Header::new_ustar();
        header.set_path("a").unwrap();
        header.set_size(3);
        header.set_mode(0o644);
        header.set_uid(rustix::process::getuid().as_raw().into());
        header.set_gid(rustix::process::getgid().as_raw().into());
        header.set_mtime(0);
        header.set_cksum();
        builder.append(&header, &b"abc"[..]).unwrap();
        let archive = builder.into_inner().unwrap();
        let unpacked = unpack(archive.as_slice(), tree.path(), ArchiveLimits::default());
        assert_eq!(unpacked.is_ok(), is_valid, "{kind:?} {length}: {unpacked:?}");
        if is_valid {
            assert_eq!(std::fs::read(tree.path().join("a")).unwrap(), b"abc");
        } else {
            let error = unpacked.unwrap_err();
            assert!(!matches!(error, ArchiveError::Write { .. }), "{error:?}");
        }
    }
}
