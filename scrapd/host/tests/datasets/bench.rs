//! Provides one test pool per storage backend. A test can write files as the grain does, and restart the daemon.

use std::path::{Path, PathBuf};
use std::time::Duration;

use scrap_host::storage::datasets::Datasets;
use scrap_host::storage::dir::DirDatasets;
use scrap_host::storage::mem::MemDatasets;
use scrap_schema::id::{GrainId, TemplateId};

/// Returns random bytes, which cannot be compressed.
pub(crate) fn random_bytes(length: usize, seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Waits until a condition is met. Checks it often, because some of the awaited states do not last long.
pub(crate) async fn wait_for(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

/// A pool with operations for tests that the trait does not have. By default, they use the files of a head.
pub(crate) trait Bench: Sized {
    type D: Datasets;
    /// Whether sizes are those of the files, and estimates those of the streams.
    const EXACT_SIZES: bool;
    /// Whether clones share the data of their template.
    const CLONES_SHARE_DATA: bool;
    /// Whether the backend enforces the quota of an owner.
    const ENFORCES_QUOTA: bool;
    /// Creates an empty pool. The pools of one test have different seeds.
    fn new(seed: u64) -> Self;
    fn datasets(&self) -> &Self::D;
    fn head(&self, grain: GrainId) -> PathBuf {
        self.datasets().path(grain)
    }
    /// Writes a file as the running grain does.
    fn write(&self, grain: GrainId, path: &str, contents: &[u8]) {
        write_below(&self.head(grain), path, contents);
    }
    fn remove(&self, grain: GrainId, path: &str) {
        std::fs::remove_file(self.head(grain).join(path)).unwrap();
    }
    /// Reads a file of the head.
    fn read(&self, grain: GrainId, path: &str) -> Option<Vec<u8>> {
        std::fs::read(self.head(grain).join(path)).ok()
    }
    /// Writes a file to an unfinished template below the path that the backend has returned.
    fn unpack(&self, _template: TemplateId, at: &Path, path: &str, contents: &[u8]) {
        write_below(at, path, contents);
    }
    /// Reads a file of a view.
    fn read_view(&self, view: &Path, path: &str) -> Option<Vec<u8>> {
        std::fs::read(view.join(path)).ok()
    }
    /// Restarts the daemon with the same pool.
    fn reopen(&mut self);
}

pub(crate) struct MemBench {
    datasets: MemDatasets,
}

impl Bench for MemBench {
    type D = MemDatasets;
    const EXACT_SIZES: bool = true;
    const CLONES_SHARE_DATA: bool = false;
    const ENFORCES_QUOTA: bool = true;
    fn new(seed: u64) -> Self {
        Self { datasets: MemDatasets::new(seed) }
    }
    fn datasets(&self) -> &MemDatasets {
        &self.datasets
    }
    fn write(&self, grain: GrainId, path: &str, contents: &[u8]) {
        self.datasets.write(grain, path, contents).unwrap();
    }
    fn remove(&self, grain: GrainId, path: &str) {
        self.datasets.remove(grain, path).unwrap();
    }
    fn read(&self, grain: GrainId, path: &str) -> Option<Vec<u8>> {
        self.datasets.read(grain, path)
    }
    fn unpack(&self, template: TemplateId, _at: &Path, path: &str, contents: &[u8]) {
        self.datasets.unpack(template, path, contents).unwrap();
    }
    fn read_view(&self, view: &Path, path: &str) -> Option<Vec<u8>> {
        self.datasets.read_view(view, path)
    }
    fn reopen(&mut self) {
        self.datasets = self.datasets.clone();
    }
}

pub(crate) struct DirBench {
    pub(crate) datasets: DirDatasets,
    pub(crate) root: tempfile::TempDir,
}

/// Writes a file and creates its parent directories.
fn write_below(root: &Path, path: &str, contents: &[u8]) {
    let path = root.join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, contents).unwrap();
}

fn open(root: &std::path::Path) -> DirDatasets {
    let opened = std::thread::scope(|scope| {
        let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
        scope.spawn(move || runtime().block_on(DirDatasets::open(root))).join()
    });
    opened.unwrap().unwrap()
}

impl Bench for DirBench {
    type D = DirDatasets;
    const EXACT_SIZES: bool = true;
    const CLONES_SHARE_DATA: bool = false;
    const ENFORCES_QUOTA: bool = false;
    fn new(_seed: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        Self { datasets: open(root.path()), root }
    }
    fn datasets(&self) -> &DirDatasets {
        &self.datasets
    }
    fn reopen(&mut self) {
        self.datasets = open(self.root.path());
    }
}
