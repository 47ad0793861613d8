//! Tests with archives in the layouts of FreeBSD's releases, of OCI images, and of Bastille and iocage.

use std::io::{Cursor, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde_json::json;
use tar::{Builder, EntryType, Header};

use super::layout::BASTILLE_BASE;
use super::{Platform, SYSTEM, TemplateError, architecture_name, unpack};

enum Item {
    Folder,
    File(Vec<u8>),
    Symlink(String),
    Link(&'static str),
    /// Pax headers of the next entry.
    Pax(&'static [(&'static str, &'static str)]),
}
use Item::{Folder, Link, Pax};

type Items = Vec<(String, Item)>;

fn file(content: impl AsRef<[u8]>) -> Item {
    Item::File(content.as_ref().to_vec())
}

fn symlink(target: &str) -> Item {
    Item::Symlink(target.to_owned())
}

/// Returns entries with a prefix before each name.
fn under<const N: usize>(prefix: &str, items: [(&str, Item); N]) -> Items {
    items.into_iter().map(|(name, item)| (format!("{prefix}{name}"), item)).collect()
}

fn tar(items: impl IntoIterator<Item = (String, Item)>) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (name, item) in items {
        let mut header = Header::new_ustar();
        header.as_ustar_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
        let (kind, content, target) = match &item {
            Folder => (EntryType::Directory, &[][..], ""),
            Item::File(content) => (EntryType::Regular, &content[..], ""),
            Item::Symlink(target) => (EntryType::Symlink, &[][..], target.as_str()),
            Link(target) => (EntryType::Link, &[][..], *target),
            Pax(pairs) => {
                builder
                    .append_pax_extensions(pairs.iter().map(|(k, v)| (*k, v.as_bytes())))
                    .unwrap();
                continue;
            }
        };
        header.set_link_name_literal(target).unwrap();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(rustix::process::getuid().as_raw().into());
        header.set_gid(rustix::process::getgid().as_raw().into());
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns the beginning of a program for a 64-bit processor, with a note of this vendor.
fn program(abi: u8, machine: u8, vendor: &str) -> Item {
    let mut bytes = vec![0; 132];
    bytes[..8].copy_from_slice(&[0x7f, b'E', b'L', b'F', 2, 1, 1, abi]);
    for (at, value) in [(18, machine), (32, 64), (54, 56), (56, 1), (64, 4), (72, 120), (96, 24)] {
        bytes[at] = value;
    }
    bytes.extend(vendor.bytes());
    bytes.resize(144, 0);
    file(bytes)
}

/// Returns the entries of a FreeBSD system for amd64.
fn release(prefix: &str) -> Items {
    under(
        prefix,
        [
            ("bin/sh", program(9, 62, "FreeBSD")),
            ("etc/rc.subr", file("release")),
            ("lib/libc.so.7", file("library")),
            ("usr/bin/env", file("env")),
            ("root/.profile", file("")),
        ],
    )
}

struct Imported {
    folder: tempfile::TempDir,
    result: Result<Platform, TemplateError>,
}

fn import(archive: Vec<u8>) -> Imported {
    let folder = tempfile::tempdir().unwrap();
    let result = unpack(Cursor::new(archive), folder.path(), "x86_64");
    Imported { folder, result }
}

impl Imported {
    /// Returns the platform, or the error with its cause.
    fn outcome(&self) -> String {
        match &self.result {
            Ok(Platform { os, arch }) => {
                [os, arch].map(|part| part.as_deref().unwrap_or("?")).join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    /// Returns all files of the template except folders, each link with its target.
    fn files(&self) -> String {
        fn collect(root: &Path, path: &Path, all: &mut Vec<String>) {
            if super::paths::is_folder(path) {
                return super::paths::children(path)
                    .unwrap()
                    .iter()
                    .for_each(|it| collect(root, it, all));
            }
            let target =
                path.read_link().map(|it| format!("->{}", it.display())).unwrap_or_default();
            all.push(format!("{}{target}", path.strip_prefix(root).unwrap().display()));
        }
        let (root, mut all) = (self.folder.path().join(SYSTEM), Vec::new());
        assert_eq!(
            super::paths::children(self.folder.path()).unwrap(),
            std::slice::from_ref(&root)
        );
        collect(&root, &root, &mut all);
        all.join(" ")
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.folder.path().join(SYSTEM).join(name)).unwrap()
    }
}

#[test]
fn platform_is_detected_from_the_files() {
    let cases = [
        (under("", [("bin/sh", program(9, 62, "FreeBSD"))]), "freebsd x86_64"),
        (under("", [("bin/sh", program(0, 183, "FreeBSD"))]), "freebsd aarch64"),
        (under("", [("libexec/ld-elf.so.1", program(9, 243, ""))]), "freebsd riscv64"),
        (under("", [("bin/busybox", program(3, 62, "GNU"))]), "linux x86_64"),
        (
            under("", [("x", program(0, 183, "GNU")), ("bin/sh", symlink("/../../x"))]),
            "linux aarch64",
        ),
        (under("", [("etc/master.passwd", file(""))]), "freebsd ?"),
        // The programs of this machine do not count.
        (under("", [("bin", symlink("/bin")), ("usr", symlink("../../../../../usr"))]), "? ?"),
        (under("", [("bin/sh", file("\x7fELF\x02\x01\x01\x09"))]), "? ?"),
    ];
    for (number, (items, expected)) in cases.into_iter().enumerate() {
        assert_eq!(import(tar(items)).outcome(), expected, "case {number}");
    }
}

#[test]
fn architectures_have_the_same_name_on_both_kernels() {
    for (name, expected) in [("amd64", "x86_64"), ("arm64", "aarch64"), ("x86_64", "x86_64")] {
        assert_eq!(architecture_name(name), expected);
    }
}

#[test]
fn base_system_keeps_hard_links_and_sparse_files() {
    const SPARSE: &[(&str, &str)] = &[
        ("GNU.sparse.major", "1"),
        ("GNU.sparse.minor", "0"),
        ("GNU.sparse.name", "./etc/pwd.db"),
        ("GNU.sparse.realsize", "9"),
    ];
    let with_parts = |list: &str| {
        let mut data = list.as_bytes().to_vec();
        data.resize(512, 0);
        data.extend(b"abc");
        let more = [
            ("", Pax(&[("SCHILY.fflags", "schg")])),
            ("sbin/init", file("init")),
            ("rescue/init", Link("./sbin/init")),
            ("", Pax(SPARSE)),
            ("etc/GNUSparseFile.0/pwd.db", file(data)),
        ];
        import(tar(release("./").into_iter().chain(under("./", more))))
    };
    let base = with_parts("2\n1\n2\n6\n1\n");
    assert_eq!(base.outcome(), "freebsd x86_64");
    assert_eq!(base.read("etc/pwd.db"), b"\0ab\0\0\0c\0\0");
    assert!(!base.files().contains("GNUSparse"), "{}", base.files());
    let init = base.folder.path().join("rootfs/sbin/init");
    assert_eq!(init.metadata().unwrap().nlink(), 2);
    std::fs::remove_file(init).expect("the flag `schg` is not applied");
    for broken in ["1\n8\n3\n", "1\n0\n4\n", "x\n", "99999999999\n"] {
        assert_eq!(with_parts(broken).outcome(), "the archive cannot be read", "{broken:?}");
    }
}

/// Returns the entries of a thin jail of Bastille or iocage.
fn thin_jail(is_bastille: bool) -> Items {
    let shared =
        |name: &str| if is_bastille { symlink(&format!("/.bastille/{name}")) } else { Folder };
    under(
        "web/",
        [
            (if is_bastille { "jail.conf" } else { "config.json" }, file("")),
            ("root/etc/rc.subr", file("jail")),
            ("root/bin", shared("bin")),
            ("root/lib", shared("lib")),
            ("root/usr/bin", shared("usr/bin")),
            ("root/usr/lib32", shared("usr/lib32")),
            ("root/usr/local/www", file("page")),
        ],
    )
}

#[test]
fn system_is_found_in_the_folder_of_a_jail() {
    let whole = "bin/sh etc/rc.subr lib/libc.so.7 root/.profile usr/bin/env";
    let completed = "bin/sh etc/rc.subr lib/libc.so.7 usr/bin/env usr/local/www";
    let cases = [
        ("thick jail", under("web/", [("jail.conf", file(""))]), release("web/root/"), whole),
        ("packed inside", under("./", [("config.json", file(""))]), release("./root/"), whole),
        ("one folder", Vec::new(), release("14.3-RELEASE/"), whole),
        ("thin Bastille", thin_jail(true), release("14.3-RELEASE/"), completed),
        ("iocage basejail", thin_jail(false), release("14.3-RELEASE/root/"), completed),
    ];
    for (case, jail, rest, expected) in cases {
        let imported = import(tar(jail.into_iter().chain(rest)));
        assert_eq!(imported.outcome(), "freebsd x86_64", "{case}");
        assert_eq!(imported.files(), expected, "{case}");
        assert_eq!(imported.read("etc/rc.subr") == b"jail", expected == completed, "{case}");
    }
    // The release is mounted while the jail runs.
    let mounted = import(tar(thin_jail(true)
        .into_iter()
        .chain(release(&format!("web/root/{BASTILLE_BASE}/")))));
    assert_eq!(mounted.outcome(), "freebsd x86_64");
}

#[test]
fn archive_without_a_complete_system_is_rejected_with_its_kind() {
    let stream = [[0; 8], 0x2_f5ba_cbac_u64.to_le_bytes(), [0; 8]].concat();
    let mut flipped = gzip(&tar(release("")));
    let at = flipped.windows(7).position(|it| it == b"library").unwrap();
    flipped[at] ^= 1;
    for (archive, expected) in [
        (tar(thin_jail(true)), "it is a thin jail"),
        (tar(thin_jail(false)), "it is a thin jail"),
        (tar(release("a/").into_iter().chain(release("b/"))), "it contains several systems"),
        (gzip(&stream), "it is a ZFS stream"),
        (
            tar(under("zroot/iocage/images/", [("web_2026", file(&stream))])),
            "it contains ZFS streams",
        ),
        (b"PK\x03\x04 and more".to_vec(), "it is a zip file"),
        (tar(under("", [("manifest.json", file("[]"))])), "it is an image in the old format"),
        (b"<html>404</html>".repeat(64), "the archive cannot be read"),
        (flipped, "the archive cannot be read"),
    ] {
        let outcome = import(archive).outcome();
        assert!(outcome.starts_with(expected), "{expected}: {outcome}");
    }
}

#[test]
fn zeros_after_a_compressed_archive_are_ignored() {
    let plain = tar(release(""));
    let xz = liblzma::encode_all(&plain[..], 1).unwrap();
    for mut archive in [gzip(&plain), zstd::encode_all(&plain[..], 1).unwrap(), xz] {
        archive.resize(archive.len().next_multiple_of(10240), 0);
        assert_eq!(import(archive).outcome(), "freebsd x86_64");
    }
}

/// Returns the entries of an OCI archive with an image for each architecture. The blobs of the layers come first.
fn image(os: &str, architectures: &[&str], layers: Vec<Items>) -> Items {
    let mut items = Vec::new();
    let mut blob = |bytes: Vec<u8>| {
        let sum = ring::digest::digest(&ring::digest::SHA256, &bytes);
        let sum: String = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        items.push((format!("blobs/sha256/{sum}"), file(bytes)));
        json!({"digest": format!("sha256:{sum}")})
    };
    let layers: Vec<_> = layers.into_iter().map(|layer| blob(gzip(&tar(layer)))).collect();
    let manifest = |architecture: &&str| {
        let platform = json!({"os": os, "architecture": architecture});
        let config = blob(platform.to_string().into());
        let mut found = blob(json!({"config": config, "layers": layers}).to_string().into());
        found["platform"] = platform;
        found
    };
    let index = json!({"manifests": architectures.iter().map(manifest).collect::<Vec<_>>()});
    items.extend(under("", [("oci-layout", file("{}")), ("index.json", file(index.to_string()))]));
    items
}

#[test]
fn layers_of_an_image_replace_and_delete_files() {
    let lower =
        under("", [("opt/a/old", file("")), ("var/db/old", file("")), ("srv/old", file(""))]);
    let upper = under(
        "",
        [
            ("usr/bin/.wh.env", file("")),
            (".wh.root", file("")),
            ("opt/a/new", file("")),
            ("opt/.wh..wh..opq", file("")),
            ("var/db", symlink("/tmp")),
            ("etc/rc.subr", file("upper")),
            ("bin/ksh", Link("bin/sh")),
            ("srv/.wh...", file("")),
            ("srv/.wh.", file("")),
        ],
    );
    let imported =
        import(tar(image("freebsd", &["amd64"], vec![release(""), lower, Vec::new(), upper])));
    assert_eq!(imported.outcome(), "freebsd x86_64");
    let expected = "bin/ksh bin/sh etc/rc.subr lib/libc.so.7 opt/a/new srv/old var/db->/tmp";
    assert_eq!(imported.files(), expected);
    assert_eq!(imported.read("etc/rc.subr"), b"upper");
}

#[test]
fn image_is_selected_by_architecture_and_checked() {
    let layers = || vec![under("", [("etc/group", file(""))])];
    let changed = |change: fn(&mut Items)| {
        let mut items = image("freebsd", &["amd64"], layers());
        change(&mut items);
        items
    };
    for (items, expected) in [
        (image("freebsd", &["arm64"], layers()), "freebsd aarch64"),
        (image("linux", &["arm64", "amd64", "unknown"], layers()), "linux x86_64"),
        (image("freebsd", &["arm64", "riscv64"], layers()), "2 OCI images, 0 of them for x86_64"),
        (image("windows", &["amd64"], layers()), "its OCI image is for windows"),
        (image("freebsd", &[], layers()), "its index is empty"),
        (image("freebsd", &["amd64"], Vec::new()), "it has no manifest with"),
        (changed(|items| items[0].1 = file("other")), "does not match its digest"),
        (changed(|items| drop(items.remove(0))), "is missing"),
        (changed(|items| items.last_mut().unwrap().1 = file("{")), "`index.json` is invalid"),
    ] {
        let outcome = import(tar(items)).outcome();
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}

#[test]
fn links_of_an_archive_change_nothing_outside() {
    let outside = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(outside.path().join("bin")).unwrap();
    std::fs::write(outside.path().join("kept"), "").unwrap();
    let link = || symlink(outside.path().to_str().unwrap());
    let whiteout = |name| {
        image(
            "linux",
            &["amd64"],
            vec![under("", [("out", link())]), under("", [(name, file(""))])],
        )
    };
    let jail = under(
        "web/",
        [
            ("fstab", file("")),
            ("root/etc/rc.subr", file("")),
            ("root/bin", Folder),
            ("root/usr", link()),
        ],
    );
    for items in [
        whiteout("out/.wh.kept"),
        whiteout("out/.wh..wh..opq"),
        whiteout("out/bin"),
        jail.into_iter().chain(release("release/")).collect(),
    ] {
        let outcome = import(tar(items)).outcome();
        assert!(outside.path().join("kept").exists(), "{outcome}");
        assert_eq!(std::fs::read_dir(outside.path().join("bin")).unwrap().count(), 0, "{outcome}");
    }
}
