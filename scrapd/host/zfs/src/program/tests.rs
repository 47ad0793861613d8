//! Tests of the library with a kernel. `SCRAP_TEST_ZFS_ROOT` and `SCRAP_TEST_ZFS_ROOT2` name datasets of two pools.

use std::io::{Read as _, Seek as _};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use scrap_zfs::{ReceiveDestination, StreamRange};

use super::list::{List, NvlistValue};
use super::token::StreamStart;
use super::*;

const PROPERTIES: [(&str, &str); 5] = [
    ("readonly", "on"),
    ("exec", "off"),
    ("canmount", "noauto"),
    ("mountpoint", "none"),
    ("sharenfs", "off"),
];

/// A dataset with a head to write into, and the name of its copy in another pool.
struct Pools {
    here: String,
    there: String,
    head: PathBuf,
    _folder: tempfile::TempDir,
}

/// Runs `zfs` and returns its output.
#[expect(clippy::disallowed_methods, reason = "the test checks the results with `zfs`")]
fn zfs(arguments: &[&str]) -> String {
    let output = Command::new("zfs").args(arguments).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "zfs {arguments:?}: {message}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn property(name: &str, of: &str) -> String {
    zfs(&["get", "-Hp", "-o", "value", name, of])
}

impl Pools {
    fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let root = |name| std::env::var(name).expect(name);
        let (here, there) = (root("SCRAP_TEST_ZFS_ROOT"), root("SCRAP_TEST_ZFS_ROOT2"));
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("lzc-{}-{number}", std::process::id());
        let folder = tempfile::tempdir().unwrap();
        let head = folder.path().join("head");
        let pools = Self {
            here: format!("{here}/{name}"),
            there: format!("{there}/{name}"),
            head,
            _folder: folder,
        };
        let place = format!("mountpoint={}", pools.head.display());
        zfs(&["create", "-o", "recordsize=1M", "-o", &place, &pools.here]);
        pools
    }

    fn at(&self, snapshot: &str) -> String {
        format!("{}@{snapshot}", self.here)
    }

    fn copy(&self, snapshot: &str) -> String {
        format!("{}@{snapshot}", self.there)
    }

    /// Writes bytes that do not compress, and creates a snapshot.
    fn write(&self, name: &str, bytes: usize) {
        std::fs::write(self.head.join(name), incompressible_bytes(bytes)).unwrap();
        snapshot(vec![self.at(name)]).unwrap();
    }

    fn range(&self, from: Option<&str>, to: &str) -> StreamRange {
        StreamRange { from: from.map(|from| self.at(from)), to: self.at(to), token: None }
    }

    fn stream(&self, from: Option<&str>, to: &str) -> Vec<u8> {
        call(&ZfsRequest::Send(self.range(from, to))).unwrap()
    }

    /// Receives a stream into the other pool.
    fn receive(&self, snapshot: &str, stream: &[u8]) -> Result<(), ZfsFailure> {
        let properties = PROPERTIES.map(|(name, value)| (name.into(), value.into())).into();
        let destination = ReceiveDestination { to: self.copy(snapshot), origin: None, properties };
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(stream).and_then(|()| input.rewind()).unwrap();
        run(&ZfsRequest::Receive(destination), &input, &mut stdout())
    }
}

impl Drop for Pools {
    #[expect(clippy::disallowed_methods, reason = "cleans up even if the test has failed")]
    fn drop(&mut self) {
        for name in [&self.here, &self.there] {
            let _gone = Command::new("zfs").args(["destroy", "-R", "-f", name]).output();
        }
    }
}

/// Returns bytes without a pattern, the same ones in every run.
fn incompressible_bytes(bytes: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    (0..bytes.div_ceil(8)).flat_map(|_| next()).take(bytes).collect()
}

/// Runs a request, and returns its output.
fn call(request: &ZfsRequest) -> Result<Vec<u8>, ZfsFailure> {
    let (mut file, mut output) = (tempfile::tempfile().unwrap(), Vec::new());
    run(request, &stdin(), &mut file)?;
    file.rewind().and_then(|()| file.read_to_end(&mut output)).unwrap();
    Ok(output)
}

fn snapshot(names: Vec<String>) -> Result<Vec<u8>, ZfsFailure> {
    call(&ZfsRequest::Snapshot(names, ("scrap:created".to_owned(), "1234".to_owned())))
}

fn exists(name: String) -> bool {
    call(&ZfsRequest::Find(name)).is_ok()
}

#[test]
fn error_numbers_map_to_error_codes() {
    for (number, code) in [
        (2, LzcErrorCode::Missing),
        (5, LzcErrorCode::PoolFails),
        (11, LzcErrorCode::Again),
        (16, LzcErrorCode::Busy),
        (17, LzcErrorCode::Exists),
        (1040, LzcErrorCode::Truncated),
        (1047, LzcErrorCode::ResumeExists),
        (1024, LzcErrorCode::OpenZfs { number: 1024, name: "CHECKPOINT_EXISTS" }),
        (1051, LzcErrorCode::OpenZfs { number: 1051, name: "STREAM_LARGE_MICROZAP" }),
        (4, LzcErrorCode::Stopped),
        (5000, LzcErrorCode::OpenZfs { number: 5000, name: "an unknown error" }),
        (133, LzcErrorCode::System(133)),
    ] {
        assert_eq!(LzcErrorCode::of(number), code, "{number}");
    }
    assert!(LzcErrorCode::of(5000).to_string().contains("5000"));
    let error = LzcError::new("snapshot", "tank/a@b", LzcErrorCode::Exists);
    assert_eq!(error.to_string(), "cannot snapshot tank/a@b: it exists already");
}

#[test]
fn nvlist_round_trips() {
    let inner = NvlistValue::List(vec![("tag".to_owned(), NvlistValue::Flag)]);
    let values = [
        ("flag", NvlistValue::Flag),
        ("number", NvlistValue::Number(u64::MAX)),
        ("text", NvlistValue::Text("ä b".to_owned())),
        ("error", NvlistValue::Error(-1040)),
        ("list", inner),
    ];
    let mut list = List::new().unwrap();
    for (name, value) in &values {
        list.add(name, value).unwrap();
    }
    assert_eq!(list.entries(), values.map(|(name, value)| (name.to_owned(), value)));
    assert_eq!(list.add("a\0b", &NvlistValue::Flag), Err(LzcErrorCode::NoText));
    assert_eq!(list.add("a", &NvlistValue::Text("\0".to_owned())), Err(LzcErrorCode::NoText));
    assert!(List::unpack(&mut incompressible_bytes(100)).is_err());
}

#[test]
fn invalid_token_is_rejected() {
    let long = "1-".repeat(20_000);
    for text in ["", "-", "1-2-3-4", "1-0-0-", "1-0-ffffffffffffffff-00", "1-zz-1-00", &long] {
        assert_eq!(StreamStart::parse(text).unwrap_err().code, LzcErrorCode::NoToken, "{text:.20}");
    }
}

#[test]
#[ignore = "needs openzfs"]
fn snapshots_are_all_made_or_none() {
    let pools = Pools::new();
    let child = format!("{}/child", pools.here);
    zfs(&["create", &child]);
    let both = |name: &str| vec![pools.at(name), format!("{child}@{name}")];
    snapshot(both("one")).unwrap();
    let moment = |name: String| property("createtxg", &name);
    assert_eq!(property("scrap:created", &pools.at("one")), "1234");
    assert_eq!(moment(pools.at("one")), moment(format!("{child}@one")));
    for (other, failure) in [("@one", ZfsFailure::Exists), ("/none@two", ZfsFailure::Missing)] {
        assert_eq!(snapshot(vec![pools.at("two"), format!("{child}{other}")]), Err(failure));
        assert!(exists(pools.at("one")) && !exists(pools.at("two")));
    }
    for invalid in [&pools.here, "a\0b@c"] {
        assert!(matches!(snapshot(vec![invalid.to_owned()]), Err(ZfsFailure::Other(_))));
    }
    call(&ZfsRequest::Destroy([both("one"), both("never")].concat())).unwrap();
    assert!(!exists(pools.at("one")));
}

#[test]
#[ignore = "needs openzfs"]
fn held_and_cloned_snapshots_stay() {
    let pools = Pools::new();
    pools.write("one", 10);
    pools.write("two", 10);
    let hold = |name| call(&ZfsRequest::Hold(pools.at(name), "last:3".to_owned()));
    let release = || call(&ZfsRequest::Release(pools.at("two"), "last:3".to_owned()));
    let destroy = || call(&ZfsRequest::Destroy(vec![pools.at("one"), pools.at("two")]));
    hold("two").unwrap();
    assert_eq!((hold("two"), hold("none")), (Err(ZfsFailure::Exists), Err(ZfsFailure::Missing)));
    let reason = format!("snapshot {} is held by `last:3`", pools.at("two"));
    assert_eq!(destroy(), Err(ZfsFailure::Held(reason)));
    release().unwrap();
    assert_eq!(release(), Err(ZfsFailure::Missing));
    let clone = format!("{}/clone", pools.here);
    zfs(&["clone", &pools.at("two"), &clone]);
    assert!(matches!(destroy(), Err(ZfsFailure::Held(why)) if why.contains("a clone")));
    assert!(exists(pools.at("one")));
    zfs(&["destroy", &clone]);
    destroy().unwrap();
    assert!(!exists(pools.at("two")));
}

#[test]
#[ignore = "needs openzfs"]
fn full_and_incremental_streams_transfer_data() {
    let pools = Pools::new();
    pools.write("one", 3 << 20);
    pools.write("two", 1 << 20);
    let estimate = |from, to| call(&ZfsRequest::Estimate(pools.range(from, to)));
    for (from, to, bytes) in [(None, "one", 3 << 20), (Some("one"), "two", 1 << 20)] {
        let (stream, estimated) = (pools.stream(from, to), estimate(from, to).unwrap());
        for length in [stream.len(), serde_json::from_slice(&estimated).unwrap()] {
            assert!((bytes..bytes * 2).contains(&length), "{length} for {bytes}");
        }
        pools.receive(to, &stream).unwrap();
        assert_eq!(property("guid", &pools.at(to)), property("guid", &pools.copy(to)));
    }
    for (name, value) in PROPERTIES {
        assert_eq!(property(name, &pools.there), value);
    }
    assert_eq!(estimate(None, "none"), Err(ZfsFailure::Missing));
}

#[test]
#[ignore = "needs openzfs"]
fn incremental_stream_can_start_at_bookmark() {
    let pools = Pools::new();
    pools.write("one", 1 << 20);
    pools.receive("one", &pools.stream(None, "one")).unwrap();
    let bookmark = format!("{}#one", pools.here);
    let create = ZfsRequest::Bookmark(pools.at("one"), bookmark.clone());
    call(&create).unwrap();
    assert_eq!(call(&create), Err(ZfsFailure::Exists));
    pools.write("two", 1 << 20);
    call(&ZfsRequest::Destroy(vec![pools.at("one")])).unwrap();

    let range = StreamRange { from: Some(bookmark.clone()), ..pools.range(None, "two") };
    pools.receive("two", &call(&ZfsRequest::Send(range)).unwrap()).unwrap();
    assert_eq!(property("guid", &pools.at("two")), property("guid", &pools.copy("two")));
    call(&ZfsRequest::DestroyBookmark(bookmark)).unwrap();
    assert_eq!(zfs(&["list", "-H", "-t", "bookmark", "-r", &pools.here]), "");
}

#[test]
#[ignore = "needs openzfs"]
fn interrupted_stream_resumes_at_its_offset() {
    let pools = Pools::new();
    pools.write("one", 8 << 20);
    let stream = pools.stream(None, "one");
    assert!(matches!(pools.receive("one", &stream[..6 << 20]), Err(ZfsFailure::BadStream(_))));
    let token = property("receive_resume_token", &pools.there);
    assert_eq!(StreamStart::parse(&token).unwrap().flags, StreamStart::BEGINNING.flags);
    let rest =
        |it| call(&ZfsRequest::Send(StreamRange { token: Some(it), ..pools.range(None, "one") }));
    assert!(matches!(rest(token.replacen("789c", "789d", 1)), Err(ZfsFailure::BadStream(_))));

    // A stream from the beginning does not match the received part.
    pools.receive("one", &stream).unwrap_err();
    let rest = rest(token).unwrap();
    assert!(rest.len() < 5 << 20, "{}", rest.len());
    pools.receive("one", &rest).unwrap();
    assert_eq!(property("guid", &pools.at("one")), property("guid", &pools.copy("one")));
}

#[test]
#[ignore = "needs openzfs"]
fn damaged_streams_are_refused_by_name() {
    let pools = Pools::new();
    pools.write("one", 1 << 20);
    let mut damaged = pools.stream(None, "one");
    damaged[700_000] ^= 1;
    // Only the last one leaves a part to resume.
    for stream in [&damaged[..100], &[], &[0; 4096], &incompressible_bytes(1 << 20), &damaged] {
        let (result, name) = (pools.receive("one", stream), pools.copy("one"));
        assert!(
            matches!(&result, Err(ZfsFailure::BadStream(it)) if it.contains(&name)),
            "{result:?}"
        );
        assert!(!exists(name), "{} bytes", stream.len());
    }
}

#[test]
#[ignore = "needs openzfs"]
fn receive_never_overwrites_target() {
    let pools = Pools::new();
    ["one", "two", "three"].into_iter().for_each(|name| pools.write(name, 1000));
    let copy = |from, to| pools.receive(to, &pools.stream(from, to));
    copy(None, "one").unwrap();
    assert_eq!(copy(None, "one"), Err(ZfsFailure::Exists));
    assert_eq!(copy(Some("two"), "three"), Err(ZfsFailure::Diverged));

    let place = pools.head.with_file_name("there");
    zfs(&["set", "-u", "readonly=off", &format!("mountpoint={}", place.display()), &pools.there]);
    zfs(&["mount", &pools.there]);
    std::fs::write(place.join("own"), "x").unwrap();
    zfs(&["unmount", &pools.there]);
    assert_eq!(copy(Some("one"), "two"), Err(ZfsFailure::Diverged));
}
