//! Tests of the store with sources in memory, and the images that the tests of other modules use.

use std::io::Cursor;

use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;

use super::*;

/// Blobs in memory.
#[derive(Default)]
pub(crate) struct Blobs {
    pub(crate) all: BTreeMap<Digest, Vec<u8>>,
    opened: Mutex<Vec<Digest>>,
    /// A blob whose transfer never ends.
    endless: Option<Digest>,
}

pub(crate) fn hash(data: &[u8]) -> Digest {
    digest_of(&ring::digest::digest(&SHA256, data))
}

pub(crate) fn name(descriptor: &Value) -> Digest {
    descriptor["digest"].as_str().unwrap().parse().unwrap()
}

fn platform(text: &str) -> Value {
    let mut parts = text.split('/');
    json!({ "os": parts.next(), "architecture": parts.next(), "variant": parts.next() })
}

impl Blobs {
    fn add(&mut self, data: &[u8]) -> Value {
        self.all.insert(hash(data), data.to_vec());
        json!({ "digest": hash(data), "size": data.len() })
    }

    fn json(&mut self, value: &Value) -> Value {
        self.add(value.to_string().as_bytes())
    }

    pub(crate) fn image(&mut self, on: &str, layers: &[impl AsRef<[u8]>]) -> Value {
        let layers: Vec<Value> = layers.iter().map(|it| self.add(it.as_ref())).collect();
        let config = self.json(&platform(on));
        self.json(&json!({ "config": config, "layers": layers }))
    }

    /// Adds an index with an image for each platform. Its only layer is the name of the platform.
    pub(crate) fn index(&mut self, platforms: &[&str]) -> Value {
        let entry = |on: &&str| {
            let mut entry = self.image(on, &[on]);
            entry["platform"] = platform(on);
            entry
        };
        let manifests: Vec<Value> = platforms.iter().map(entry).collect();
        self.json(&json!({ "manifests": manifests }))
    }

    fn layout(&self, manifests: &[&Value]) -> Vec<(String, Vec<u8>)> {
        let blobs =
            self.all.iter().map(|(it, data)| (format!("{BLOBS}/{}", it.hex()), data.clone()));
        let index = json!({ "manifests": manifests }).to_string();
        blobs.chain([("./index.json".to_owned(), index.into())]).collect()
    }
}

impl Source for Blobs {
    async fn open(&self, digest: &Digest, _: bool) -> Result<Reader, ImageError> {
        self.opened.lock().unwrap().push(digest.clone());
        let data = Cursor::new(self.all.get(digest).ok_or(ImageError::new("missing"))?.clone());
        if self.endless.as_ref() != Some(digest) {
            return Ok(Box::pin(data));
        }
        let never = futures_util::stream::pending::<io::Result<&[u8]>>();
        Ok(Box::pin(data.chain(tokio_util::io::StreamReader::new(never))))
    }
}

pub(crate) fn store() -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path()).unwrap();
    (folder, store)
}

pub(crate) fn partial_files(store: &Store) -> usize {
    children(&store.0.folder.join(PARTIAL)).unwrap().len()
}

pub(crate) async fn fetch(
    store: &Store,
    from: &impl Source,
    image: &Value,
) -> Result<Image, ImageError> {
    fn is_send<T: Send>(future: T) -> T {
        future
    }
    is_send(store.fetch(from, &name(image), "x86_64", &|_, _, _| ())).await
}

/// Packs files. A content that begins with `->` is the target of a link.
fn pack(files: &[(String, Vec<u8>)]) -> Cursor<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    for (name, data) in files {
        let mut header = Header::new_gnu();
        header.set_size(0);
        if let Some(target) = data.strip_prefix(b"->") {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, name, str::from_utf8(target).unwrap()).unwrap();
        } else {
            header.set_size(data.len() as u64);
            archive.append_data(&mut header, name, data.as_slice()).unwrap();
        }
    }
    Cursor::new(archive.into_inner().unwrap())
}

#[tokio::test]
async fn fetch_selects_the_image_that_suits_the_machine() {
    let all = ["unknown/unknown", "windows/amd64", "linux/amd64/v3", "linux/amd64", "linux/arm/v6"];
    let all = [&all[..], &["linux/arm/v7", "linux/arm64/v8"]].concat();
    for (platforms, arch, expected) in [
        (&all[..], "x86_64", Some("linux/amd64")),
        (&all, "aarch64", Some("linux/arm64/v8")),
        (&all, "armv7l", Some("linux/arm/v7")),
        (&all, "armv8l", Some("linux/arm/v7")),
        (&all, "armv6l", Some("linux/arm/v6")),
        (&all, "riscv64", None),
        (&all, "unknown", None),
        (&["linux/arm/v5", "linux/arm/v6"], "armv7l", Some("linux/arm/v6")),
        (&["linux/arm/v7"], "armv6l", None),
    ] {
        let ((_folder, store), mut blobs) = (store(), Blobs::default());
        let index = name(&blobs.index(platforms));
        let image = store.fetch(&blobs, &index, arch, &|_, _, _| ()).await;
        let expected = expected.map(|it| vec![hash(it.as_bytes())]);
        assert_eq!(image.clone().ok().map(|it| it.layers), expected, "{arch}");
        assert_eq!(store.image(&index, arch), image.map(Some));
    }
}

#[tokio::test]
async fn fetch_rejects_an_unusable_image_before_its_layers() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let config = blobs.json(&platform("linux/amd64"));
    let with_layer = |layer| json!({ "config": config, "layers": [layer] });
    let mut nested = blobs.image("linux/amd64", &["layer"]);
    for _ in 0..5 {
        nested = blobs.json(&json!({ "manifests": [nested] }));
    }
    for (image, expected) in [
        (blobs.image("linux/arm64", &["layer"]), "not for Linux on x86_64: it has [`linux/arm64`]"),
        (blobs.image("linux/amd64", &["layer"; 257]), "at most 256 layers"),
        (blobs.json(&with_layer(json!({ "digest": "sha256:../x", "size": 1 }))), "lacks a SHA-256"),
        (
            blobs.json(&with_layer(json!({ "digest": hash(b"layer"), "size": u64::MAX }))),
            "more than",
        ),
        (blobs.add(&vec![b' '; 5 << 20]), "sent more than"),
        (nested, "nested indexes"),
    ] {
        let error = fetch(&store, &blobs, &image).await.unwrap_err();
        assert!(error.what.contains(expected) && error.hint.is_some(), "{error}");
    }
    assert!(!blobs.opened.lock().unwrap().contains(&hash(b"layer")));
}

#[tokio::test]
async fn concurrent_fetches_download_each_blob_once() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let large = vec![7; 1 << 20];
    let image = blobs.image("linux/amd64", &[&large[..], b"a", b"b", b"a"]);
    let reports = Mutex::new(BTreeMap::new());
    let progress = |layer: &Digest, done, total| {
        reports.lock().unwrap().insert(layer.clone(), (done, total));
    };
    let digest = name(&image);
    assert_eq!(store.image(&digest, "x86_64"), Ok(None));
    let (first, second) = tokio::join!(
        fetch(&store, &blobs, &image),
        store.fetch(&blobs, &digest, "x86_64", &progress)
    );
    assert_eq!(first, second);
    assert_eq!(first.map(|it| (it.layers.len(), it.size)), Ok((4, (1 << 20) + 3)));
    assert_eq!(blobs.opened.lock().unwrap().len(), blobs.all.len());
    assert_eq!(reports.lock().unwrap()[&hash(&large)], (1 << 20, 1 << 20));
    fs::remove_file(store.path(&hash(b"b"))).unwrap();
    assert_eq!(store.image(&digest, "x86_64"), Ok(None));
}

#[tokio::test]
async fn running_fetch_survives_a_prune_and_leaves_no_partial_file_when_dropped() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let large = vec![7; 300 << 10];
    let image = name(&blobs.image("linux/amd64", &[&large]));
    blobs.endless = Some(hash(&large));
    let started = tokio::sync::Notify::new();
    let progress = |_: &Digest, done, _| {
        if done > 0 {
            assert_eq!((partial_files(&store), store.prune(&[], Duration::ZERO).unwrap()), (1, 0));
            started.notify_one();
        }
    };
    tokio::select! {
        ended = store.fetch(&blobs, &image, "x86_64", &progress) => unreachable!("{ended:?}"),
        () = started.notified() => assert_eq!(partial_files(&store), 0),
    }
}

#[tokio::test]
async fn fetch_ends_when_its_source_sends_single_bytes() {
    struct Slow(Blobs, Digest);
    impl Source for Slow {
        async fn open(&self, digest: &Digest, _: bool) -> Result<Reader, ImageError> {
            if *digest != self.1 {
                return self.0.open(digest, false).await;
            }
            let bytes = futures_util::stream::unfold((), async |()| {
                tokio::time::sleep(STALL / 10).await;
                Some((io::Result::Ok(&b"x"[..]), ()))
            });
            Ok(Box::pin(tokio_util::io::StreamReader::new(bytes)))
        }
    }
    let ((_folder, store), mut blobs, layer) = (store(), Blobs::default(), [b'x'; 1000]);
    let image = blobs.image("linux/amd64", &[layer]);
    let error = fetch(&store, &Slow(blobs, hash(&layer)), &image).await.unwrap_err();
    assert!(error.what.contains("bytes arrived in") && partial_files(&store) == 0, "{error}");
}

#[test]
fn open_removes_partial_files() {
    let (folder, store) = store();
    std::mem::forget(store.partial().unwrap().0);
    assert_eq!(partial_files(&Store::open(folder.path()).unwrap()), 0);
    assert_eq!(
        fs::metadata(folder.path().join(BLOBS)).unwrap().permissions().mode() & 0o777,
        0o700
    );
}

#[tokio::test]
async fn prune_keeps_needed_and_recent_blobs() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let kept = blobs.index(&["linux/amd64", "linux/arm64"]);
    let other = blobs.image("linux/amd64", &["linux/amd64", "old", "used"]);
    for image in [&kept, &other] {
        fetch(&store, &blobs, image).await.unwrap();
    }
    for file in blobs.all.keys().filter_map(|it| File::open(store.path(it)).ok()) {
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    store.blob(&hash(b"used")).unwrap();
    let keep = [name(&kept), hash(b"unknown")];
    let freed = store.prune(&keep, Duration::from_secs(3600)).unwrap();
    assert_eq!(freed, other["size"].as_u64().unwrap() + 3);
    assert_eq!(store.prune(&keep, Duration::ZERO).unwrap(), 4);
    assert!(store.image(&name(&kept), "x86_64").unwrap().is_some());
}

#[test]
fn import_reads_a_compressed_layout_with_several_tags() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let index = blobs.index(&["linux/amd64", "linux/arm64"]);
    blobs.all.remove(&hash(b"linux/arm64"));
    blobs.add(b"unused");
    let archive = zstd::encode_all(pack(&blobs.layout(&[&index, &index])), 1).unwrap();
    assert_eq!(store.import(Cursor::new(archive)), Ok(name(&index)));
    assert!(store.image(&name(&index), "x86_64").unwrap().is_some());
    assert_eq!(store.image(&name(&index), "aarch64"), Ok(None));
    assert!(store.blob(&hash(b"unused")).is_err() && partial_files(&store) == 0);
}

#[test]
fn import_skips_the_signatures_of_an_image() {
    let ((_folder, store), mut blobs) = (store(), Blobs::default());
    let index = blobs.index(&["linux/amd64"]);
    let mut signature = blobs.json(&json!({"layers": []}));
    signature["annotations"] = json!({"io.containerd.manifest.subject": name(&index)});
    assert_eq!(store.import(pack(&blobs.layout(&[&index, &signature]))), Ok(name(&index)));
}

fn saved_by_docker(layer: &[u8], stated: &Digest) -> Vec<(String, Vec<u8>)> {
    let config = json!({ "architecture": "amd64", "rootfs": { "diff_ids": [stated, stated] } });
    let manifest = json!([{ "Config": "c.json", "Layers": ["1/layer.tar", "2/layer.tar"] }]);
    vec![
        ("1/layer.tar".into(), layer.into()),
        ("2/layer.tar".into(), b"->../1/layer.tar".into()),
        ("c.json".into(), config.to_string().into()),
        ("manifest.json".into(), manifest.to_string().into()),
    ]
}

#[test]
fn import_reads_the_old_format_of_docker() {
    let ((_folder, store), layer) = (store(), [0; 1024]);
    let digest = store.import(pack(&saved_by_docker(&layer, &hash(&layer)))).unwrap();
    assert_eq!(
        store.image(&digest, "x86_64").unwrap().unwrap().layers,
        [hash(&layer), hash(&layer)]
    );
}

#[test]
fn import_of_a_bad_archive_leaves_nothing() {
    let ((folder, store), mut blobs) = (store(), Blobs::default());
    let [one, two] = ["one", "two"].map(|layer| blobs.image("linux/amd64", &[layer]));
    blobs.all.insert(hash(b"two"), b"changed".into());
    let tall = blobs.image("linux/amd64", &["one"; 257]);
    let mut cut = pack(&blobs.layout(&[&one]));
    cut.get_mut().truncate(513);
    for (archive, expected) in [
        (pack(&blobs.layout(&[&one, &two])), "it has 2 images"),
        (pack(&blobs.layout(&[&tall])), "at most 256 layers"),
        (pack(&blobs.layout(&[&two])), "missing or does not match"),
        (pack(&saved_by_docker(&[0; 1024], &hash(b"other"))), "does not match its digest"),
        (pack(&[("etc/passwd".into(), vec![])]), "no file `manifest.json`"),
        (pack(&vec![("link".into(), b"->a".into()); 4097]), "more than 4096 entries"),
        (pack(&[("a".repeat(2 << 20), vec![])]), "a header is too large"),
        (Cursor::new(vec![b'x'; 2000]), "not a valid tar archive"),
        (cut, "ends within a file"),
    ] {
        let error = store.import(archive).unwrap_err();
        assert!(error.what.contains(expected) && error.hint.is_some(), "{expected}: {error}");
        assert_eq!(partial_files(&store) + children(&folder.path().join(BLOBS)).unwrap().len(), 0);
    }
}
