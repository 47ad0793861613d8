//! Tests with crafted layers. The test program is also the child process.

use std::fs;
use std::io::Seek as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;

use tar::EntryType::{self, Char, Directory, Fifo, Link, Regular, Symlink};
use tar::{Builder, Header};
use tempfile::TempDir;

use super::*;
use crate::archive::ArchiveLimits;
use crate::paths::children;
use crate::store::tests::{Blobs, fetch, store};

const BASE: u32 = 1_900_000_000;

#[used]
#[expect(unsafe_code, reason = "the child must run before the test harness starts threads")]
#[unsafe(link_section = ".init_array")]
static CHILD: extern "C" fn() = {
    extern "C" fn run() {
        let status = super::main().map(|code| i32::from(code != ExitCode::SUCCESS));
        if let Some(status) = status {
            std::process::exit(status);
        }
    }
    run
};

/// The kind, the name, and the content or the target of an entry.
type Item<'a> = (EntryType, &'a str, &'a str);

fn append(archive: &mut Builder<Vec<u8>>, (kind, name, text): Item<'_>, more: &[(&str, &[u8])]) {
    let is_link = [Link, Symlink].contains(&kind);
    let names =
        [("path", name.as_bytes()), ("linkpath", if is_link { text.as_bytes() } else { b"" })];
    archive.append_pax_extensions(names.iter().chain(more).copied()).unwrap();
    let (mut header, data) = (Header::new_ustar(), if is_link { "" } else { text });
    header.set_entry_type(kind);
    header.set_mode(if kind == Directory { 0o750 } else { 0o6755 });
    header.set_mtime(1000);
    header.set_size(data.len() as u64);
    archive.append_data(&mut header, "name", data.as_bytes()).unwrap();
}

fn layer(items: &[Item<'_>]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    items.iter().for_each(|item| append(&mut archive, *item, &[]));
    archive.into_inner().unwrap()
}

struct Bench {
    folder: TempDir,
    store: Store,
    image: Image,
    root: PathBuf,
}

impl Bench {
    async fn new(layers: &[Vec<u8>]) -> Self {
        let ((folder, store), mut blobs) = (store(), Blobs::default());
        let image = blobs.image("linux/amd64", layers);
        let image = fetch(&store, &blobs, &image).await.unwrap();
        Self { root: folder.path().join("roots/app"), folder, store, image }
    }

    async fn create(&self) -> Result<()> {
        let program = std::env::current_exe().unwrap();
        create(&program, &self.store, &self.image, &self.root, BASE, 65_536).await
    }

    /// Returns the root and its leftovers.
    fn roots(&self) -> Vec<PathBuf> {
        children(&self.folder.path().join("roots")).unwrap()
    }

    /// Lists all but folders, with the content or the target.
    fn files(&self) -> String {
        let (mut rest, mut lines) = (vec![self.root.clone()], Vec::new());
        while let Some(path) = rest.pop() {
            rest.extend(children(&path).unwrap());
            let link = fs::read_link(&path).map(|it| format!(">{}", it.display()));
            let text = link.or_else(|_| fs::read_to_string(&path).map(|it| format!("={it}")));
            let name = path.strip_prefix(&self.root).unwrap().display();
            lines.extend(text.map(|text| format!("{name}{text}")));
        }
        lines.sort();
        lines.join(" ")
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn entry_for_the_root_changes_neither_its_mode_nor_its_owner() {
    let mut archive = Builder::new(Vec::new());
    for name in ["./", "/", "."] {
        append(&mut archive, (Directory, name, ""), &[("uid", b"1000"), ("gid", b"1000")]);
    }
    append(&mut archive, (Regular, "./a", "1"), &[]);
    let bench = Bench::new(&[archive.into_inner().unwrap()]).await;
    bench.create().await.unwrap();
    let root = fs::metadata(&bench.root).unwrap();
    assert_eq!((root.uid(), root.gid(), root.mode() & 0o7777), (BASE, BASE, 0o755));
    assert_eq!(bench.files(), "a=1");
}

#[tokio::test]
#[ignore = "needs root"]
async fn layers_replace_and_remove_lower_files() {
    let lower = ["gone/a", "opaque/a", "opaque/sub/a", "folder/a", "file", "own", "device", "kept"];
    let upper = layer(&[
        (Regular, ".wh.gone", ""),
        (Regular, "opaque/sub/b", "2"),
        (Regular, "opaque/.wh..wh..opq", ""),
        (Regular, "folder", "2"),
        (Directory, "file/", ""),
        (Regular, "./file/a", "2"),
        (Regular, "own", "2"),
        (Regular, ".wh.own", ""),
        (Regular, "file/.wh...", ""),
        (Regular, "kept/.wh.a", ""),
        (Char, "device", ""),
        (Link, "second", "/kept"),
    ]);
    let lower = zstd::encode_all(&layer(&lower.map(|name| (Regular, name, "1")))[..], 1).unwrap();
    // The last layer ends without padding, as those of `umoci insert` do.
    let last = layer(&[(Regular, "last", "3")])[..3 * 512 + 1].to_vec();
    let bench = Bench::new(&[lower, layer(&[]), upper, last]).await;
    bench.create().await.unwrap();
    assert_eq!(bench.files(), "file/a=2 folder=2 kept=1 last=3 opaque/sub/b=2 own=2 second=1");
    assert_eq!(fs::metadata(bench.root.join("kept")).unwrap().nlink(), 2);
}

#[tokio::test]
#[ignore = "needs root"]
async fn links_resolve_below_the_root() {
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("secret"), "0").unwrap();
    let out = outside.path().to_str().unwrap();
    let lower = layer(&[
        (Symlink, "lib", "usr/lib"),
        (Regular, "lib/a", "1"),
        (Regular, "lib/gone", "1"),
        (Symlink, "out", out),
        (Symlink, "up", "../../.."),
    ]);
    let upper = layer(&[
        (Regular, "lib/.wh.gone", ""),
        (Link, "lib/b", "lib/a"),
        (Regular, "out/.wh.secret", ""),
        (Regular, "out/.wh..wh..opq", ""),
        (Regular, "out/secret", "2"),
        (Regular, "up/c", "2"),
    ]);
    let bench = Bench::new(&[lower, upper]).await;
    bench.create().await.unwrap();
    let files = bench.files().replace(&out[1..], "OUT");
    let mut files: Vec<&str> = files.split(' ').collect();
    files.sort_unstable();
    let expected = "OUT/secret=2 c=2 lib>usr/lib out>/OUT up>../../.. usr/lib/a=1 usr/lib/b=1";
    assert_eq!(files.join(" "), expected);
    assert_eq!(fs::read_to_string(outside.path().join("secret")).unwrap(), "0");
}

#[tokio::test]
#[ignore = "needs root, xattrs"]
async fn files_get_their_attributes_with_the_ids_of_the_grain() {
    // The set of `cap_dac_override` and `cap_fowner` is a line break.
    let capability = [&[1, 0, 0, 2, b'\n'][..], &[0; 15]].concat();
    let mut archive = Builder::new(Vec::new());
    append(&mut archive, (Directory, "home", ""), &[("uid", b"1000"), ("gid", b"65535")]);
    append(
        &mut archive,
        (Regular, "home/a", ""),
        &[("SCHILY.xattr.security.capability", &capability)],
    );
    append(&mut archive, (Regular, "home/b", ""), &[("uid", b"65536"), ("gid", b"7")]);
    append(&mut archive, (Fifo, "home/c", ""), &[("gid", b"99999999999")]);
    let bench = Bench::new(&[archive.into_inner().unwrap()]).await;
    bench.create().await.unwrap();
    for (name, expected) in [
        ("home", (1000, 65_535, 0o750)),
        ("home/a", (0, 0, 0o6755)),
        ("home/b", (65_534, 7, 0o2755)),
        ("home/c", (0, 65_534, 0o4755)),
    ] {
        let it = fs::metadata(bench.root.join(name)).unwrap();
        assert_eq!((it.uid() - BASE, it.gid() - BASE, it.mode() & 0o7777), expected, "{name}");
        assert_eq!((it.mtime(), it.file_type().is_fifo()), (1000, name == "home/c"));
    }
    let file = fs::File::open(bench.root.join("home/a")).unwrap();
    let stored = scrap_archive::xattr::get(file, b"security.capability").unwrap();
    assert_eq!((stored[4], &stored[20..]), (b'\n', &BASE.to_le_bytes()[..]));
}

#[tokio::test]
#[ignore = "needs root"]
async fn bad_layer_leaves_nothing() {
    let outside = tempfile::NamedTempFile::new().unwrap();
    let out = outside.path().to_str().unwrap();
    let mut huge = Builder::new(Vec::new());
    append(&mut huge, (Regular, "a", ""), &[("size", b"68719476737")]);
    for (layer, expected) in [
        (layer(&[(Regular, "a/../../b", "")]), "points outside"),
        (layer(&[(Link, "a", "../../blobs")]), "points outside"),
        (layer(&[(Link, "a", out)]), "hard link to a file that is not"),
        (layer(&[(Symlink, "a", "/"), (Link, "b", &format!("a{out}"))]), "hard link to a file"),
        (layer(&[(Symlink, "a", "a"), (Regular, "a/b", "")]), "too many links"),
        (layer(&[(Regular, &"a/".repeat(1 << 20), "")]), "a header is too large"),
        (layer(&[(Regular, "a", "text")])[..3 * 512 + 1].to_vec(), "ends within a file"),
        (huge.into_inner().unwrap(), "exceed 64"),
        (vec![b'x'; 600], "layer 1: it is not a valid tar archive"),
    ] {
        let bench = Bench::new(&[layer]).await;
        let error = bench.create().await.unwrap_err();
        assert!(error.what.contains(expected) && error.hint.is_some(), "{expected}: {error}");
        assert_eq!((bench.roots().len(), fs::metadata(out).unwrap().nlink()), (0, 1));
    }
}

#[test]
#[ignore = "needs root"]
fn limits_apply_to_all_layers_together_and_to_folders_without_entries() {
    let limits = ArchiveLimits { bytes: scrap_schema::unit::Bytes(4), entries: 4 };
    for (name, text, expected) in [
        ("a/b/c", "12", ""),
        ("a/b/c", "123", "layer 2: the files exceed 4"),
        ("a/b/c/d", "", "more than 4 files"),
    ] {
        let files = [(Regular, "a/first", "12"), (Regular, name, text)].map(|item| {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&layer(&[item])).and_then(|()| file.rewind()).unwrap();
            file
        });
        let tree = tempfile::tempdir().unwrap();
        let error = layer::apply_all(files.into(), tree.path(), 1, limits).err();
        let what = error.map(|it| it.what).unwrap_or_default();
        assert!(what.contains(expected) && what.is_empty() == expected.is_empty(), "{what}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn cap_on_memory_allows_large_files_and_ends_a_layer_that_needs_more() {
    let large = layer(&[(Regular, "large", &"x".repeat(64 << 20))]);
    // The attributes of folders stay in memory until the end of their layer.
    let mut folders = Builder::new(Vec::new());
    for _ in 0..1024 {
        append(&mut folders, (Directory, "a", ""), &[("SCHILY.xattr.user.a", &[b'x'; 60 << 10])]);
    }
    for (plain, fits) in [(large, true), (folders.into_inner().unwrap(), false)] {
        let bench = Bench::new(&[zstd::encode_all(&plain[..], 1).unwrap()]).await;
        let (program, own) = (bench.folder.path().join("capped"), std::env::current_exe().unwrap());
        let script = format!("#!/bin/sh\nulimit -d 32768; exec '{}' \"$@\"", own.display());
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let created = create(&program, &bench.store, &bench.image, &bench.root, BASE, 1).await;
        let hint = created.as_ref().err().and_then(|it| it.hint.as_deref());
        assert_eq!(hint.map(|it| it.contains("memory")), (!fits).then_some(true), "{created:?}");
        assert_eq!(bench.roots().len(), usize::from(fits));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn one_of_two_calls_creates_the_root_and_removes_leftovers() {
    let bench = Bench::new(&[layer(&[(Regular, "a", "1")])]).await;
    fs::create_dir_all(bench.root.with_file_name(".unpacking-app/root/old")).unwrap();
    let (first, second) = tokio::join!(bench.create(), bench.create());
    let errors: Vec<_> = [first, second].into_iter().filter_map(Result::err).collect();
    assert!(matches!(&errors[..], [only] if only.what.contains("exists already")), "{errors:?}");
    assert_eq!(bench.roots(), std::slice::from_ref(&bench.root));
    assert_eq!(children(&bench.root).unwrap(), [bench.root.join("a")]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn child_ends_when_the_future_is_dropped() {
    let bench = Bench::new(&[layer(&[])]).await;
    // The child waits for the rest of a layer that is a pipe.
    let path = bench.store.path(&bench.image.layers[0]);
    fs::remove_file(&path).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, 0o600.into()).unwrap();
    let mut pipe = fs::File::options().read(true).write(true).open(path).unwrap();
    pipe.write_all(&layer(&[(Regular, "a", "")])[..3 * 512]).unwrap();
    let wait_until = async |is_done: &dyn Fn() -> bool| {
        let start = std::time::Instant::now();
        while !is_done() {
            assert!(start.elapsed().as_secs() < 30);
            tokio::task::yield_now().await;
        }
    };
    let has_begun = || bench.root.with_file_name(".unpacking-app/root/a").exists();
    tokio::select! {
        ended = bench.create() => unreachable!("{ended:?}"),
        () = wait_until(&has_begun) => (),
    }
    wait_until(&|| bench.roots().is_empty()).await;
}
