//! Runs all targets with the files in `corpus` and with variations of them.

use std::path::Path;

use scrap_host::storage::datasets::{DatasetId, Datasets};
use scrap_host::storage::dir::DirDatasets;
use scrap_schema::id::TemplateId;
use scrap_schema::time::Timestamp;

use scrap_fuzz::{FuzzTarget, TARGETS};

/// Number of variations of each file. They are the same in every run.
const VARIATIONS: u64 = 300;

/// Pseudo-random numbers. An LCG with the constants of Knuth's MMIX is random enough for this.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit.max(1)
    }
}

/// Returns the bytes with a few changes: some are removed, repeated or replaced.
fn varied(bytes: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..=random.below(4) {
        let from = random.below(bytes.len());
        let to = (from + random.below(12)).min(bytes.len());
        match random.below(4) {
            0 => drop(bytes.drain(from..to)),
            1 => {
                let again = bytes[from..to].to_vec();
                drop(bytes.splice(from..from, again));
            }
            2 => drop(bytes.splice(from..to, *b"18446744073709551615")),
            _ => bytes[from..to].iter_mut().for_each(|byte| *byte = random.below(256) as u8),
        }
    }
    bytes
}

fn run_corpus(target: FuzzTarget) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name);
    let mut files: Vec<_> =
        std::fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty(), "the corpus of {} is empty", target.name);
    (target.feed)(b"");
    for (number, file) in (1..).zip(&files) {
        let bytes = std::fs::read(file).unwrap();
        (target.feed)(&bytes);
        let mut random = Random(number);
        for turn in 0..VARIATIONS {
            let varied = varied(&bytes, &mut random);
            let fed = std::panic::catch_unwind(|| (target.feed)(&varied));
            assert!(
                fed.is_ok(),
                "{file:?}, variation {turn} causes a panic: {:?}",
                String::from_utf8_lossy(&varied)
            );
        }
    }
}

/// One test for each target, so that they run in parallel.
macro_rules! targets {
    ($($(#[$system:meta])? $name:ident)*) => {
        $($(#[$system])? #[test] fn $name() {
            let target = TARGETS.into_iter().find(|target| target.name == stringify!($name));
            run_corpus(target.unwrap());
        })*

        #[test]
        fn every_fuzz_target_has_corpus_test() {
            assert_eq!(TARGETS.map(|target| target.name), [$($(#[$system])? stringify!($name)),*]);
        }
    };
}

/// The backend must accept a complete stream of its present format. `UPDATE_EXPECT=1` saves the stream in `corpus`.
#[tokio::test]
async fn dir_backend_accepts_stream_of_current_format() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let template = TemplateId(7);
    let from = DirDatasets::open(homes[0].path()).await.unwrap();
    let tree = from.begin_template(template).await.unwrap();
    std::fs::create_dir(tree.join("etc")).unwrap();
    std::fs::write(tree.join("etc/hostname"), "web\n").unwrap();
    std::os::unix::fs::symlink("hostname", tree.join("etc/link")).unwrap();
    let sealed = from.seal_template(template, Timestamp(5)).await.unwrap();
    let mut bytes = Vec::new();
    from.send(DatasetId::Template(template), None, sealed.guid, &mut bytes).await.unwrap();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus/dataset");
        std::fs::write(folder.join("template"), &bytes).unwrap();
    }
    let to = DirDatasets::open(homes[1].path()).await.unwrap();
    assert_eq!(to.receive_template(template, &mut &bytes[..]).await.unwrap().guid, sealed.guid);
}

targets! { token manifest compose body zfs #[cfg(target_os = "linux")] services stream dataset peer certificate change }
