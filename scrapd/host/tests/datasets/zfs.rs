//! Tests the ZFS backend. Needs two datasets in two pools, `SCRAP_TEST_ZFS_ROOT` and `SCRAP_TEST_ZFS_ROOT2`, and a
//! directory, `SCRAP_TEST_ZFS_MOUNT`, in which every test gets a subdirectory. One pool is enough if `receive -o
//! origin` is supported.
//! Each test removes everything that it has created.
#![expect(clippy::disallowed_methods, reason = "tests make manual changes with `zfs`")]
#![expect(clippy::print_stdout, reason = "prints datasets that cannot be removed")]

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use scrap_host::storage::datasets::Datasets;
use scrap_host::storage::zfs::{ZfsDatasets, ZfsSettings};

use crate::bench::Bench;

mod children;
mod encryption;
mod full;
mod manual_changes;
mod pools;
mod promotion;
mod stalls;
mod streams;
mod trees;
mod volumes;
#[cfg(target_os = "linux")]
mod write_watch;

/// A pool that uses all features of the installed tools.
pub(crate) type ZfsBench = Pool<false>;
/// A pool that uses only features that every version has.
pub(crate) type PlainZfsBench = Pool<true>;

pub(crate) struct Pool<const PLAIN: bool> {
    pub(crate) datasets: ZfsDatasets,
    pub(crate) settings: ZfsSettings,
}

fn var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Runs a program as an administrator would.
pub(crate) fn run_program(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).env("LC_ALL", "C").output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs a program until nothing is busy any more. Some tools return before an unmount is complete.
pub(crate) fn run_until_not_busy(program: &str, arguments: &[&str]) -> Result<String, String> {
    for _ in 0..100 {
        match run_program(program, arguments) {
            Err(output) if output.contains("busy") => {
                std::thread::sleep(std::time::Duration::from_millis(100));
            }
            result => return result,
        }
    }
    run_program(program, arguments)
}

/// Runs a future of the backend in synchronous code.
pub(crate) fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> T {
    std::thread::scope(|scope| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        scope.spawn(move || runtime.block_on(work)).join().unwrap()
    })
}

/// Returns the settings for a new, empty root dataset.
pub(crate) fn new_settings(seed: u64) -> ZfsSettings {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let number = COUNTER.fetch_add(1, Ordering::Relaxed);
    let name = format!("t-{}-{number}", std::process::id());
    let first = var("SCRAP_TEST_ZFS_ROOT")
        .unwrap_or_else(|| panic!("no pool: start the test with tests/run"));
    let root = if seed == 1 { first } else { var("SCRAP_TEST_ZFS_ROOT2").unwrap_or(first) };
    let mount = PathBuf::from(var("SCRAP_TEST_ZFS_MOUNT").unwrap()).join(&name);
    ZfsSettings::new(format!("{root}/{name}"), mount)
}

impl<const PLAIN: bool> Pool<PLAIN> {
    pub(crate) fn name(&self, below: &str) -> String {
        format!("{}/{below}", self.settings.root)
    }
}

impl<const PLAIN: bool> Bench for Pool<PLAIN> {
    type D = ZfsDatasets;
    const EXACT_SIZES: bool = false;
    const CLONES_SHARE_DATA: bool = true;
    const ENFORCES_QUOTA: bool = true;
    fn new(seed: u64) -> Self {
        let settings = ZfsSettings { plain: PLAIN, ..new_settings(seed) };
        let datasets = block_on(ZfsDatasets::open(settings.clone())).unwrap();
        Self { datasets, settings }
    }
    fn datasets(&self) -> &ZfsDatasets {
        &self.datasets
    }
    fn reopen(&mut self) {
        self.datasets = block_on(ZfsDatasets::open(self.settings.clone())).unwrap();
    }
}

impl<const PLAIN: bool> Drop for Pool<PLAIN> {
    fn drop(&mut self) {
        let datasets = self.datasets.clone();
        let left = block_on(async move {
            let mut left = Vec::new();
            // Templates are last in the list, after the clones that share their data.
            for dataset in datasets.list().await.unwrap_or_default() {
                if let Err(error) = datasets.destroy(dataset.id).await {
                    left.push(format!("{error}: {}", error.cause));
                }
            }
            left
        });
        let swept = run_until_not_busy("zfs", &["destroy", "-r", &self.settings.root]);
        if !left.is_empty() || swept.is_err() {
            println!("left in {}: {left:?} {swept:?}", self.settings.root);
        }
        std::fs::remove_dir_all(&self.settings.mount_root).ok();
    }
}
