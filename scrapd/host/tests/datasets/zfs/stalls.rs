//! Tests `zfs` commands that hang during a stream. They are reported, and block other operations only up to their time
//! limit.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use scrap_host::storage::datasets::{Cause, DatasetOptions, DatasetRole, Datasets};
use scrap_schema::id::Epoch;

use super::PlainZfsBench;
use crate::bench::{Bench, random_bytes};
use crate::contract::{COPY, E1, ID, WEB, assert_cause, cause, owner, receive, snap, stream};

const LIMIT: Duration = Duration::from_secs(4);

/// A pool whose `zfs` program hangs at a subcommand while a file of this name exists.
struct StallingBench {
    bench: PlainZfsBench,
    folder: tempfile::TempDir,
}

impl StallingBench {
    fn new(seed: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("zfs");
        let here = folder.path().display();
        let script =
            format!("#!/bin/sh\n[ -e \"{here}/$1\" ] && exec sleep 600\nexec zfs \"$@\"\n");
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let mut bench = PlainZfsBench::new(seed);
        (bench.settings.zfs, bench.settings.limit) = (program.into(), LIMIT);
        bench.reopen();
        Self { bench, folder }
    }

    fn stall_subcommand(&self, word: &str) -> PathBuf {
        let file = self.folder.path().join(word);
        fs::write(&file, "").unwrap();
        file
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn stalled_send_blocks_role_change_up_to_time_limit() {
    let a = StallingBench::new(1);
    let d = &a.bench.datasets;
    d.create(WEB, E1, DatasetOptions::default()).await.unwrap();
    a.bench.write(WEB, "a", b"one");
    let one = snap(d, 1).await.guid;
    let stalled = a.stall_subcommand("send");
    assert_cause!(d.set_role(WEB, DatasetRole::Standby, Epoch(2)).await, Cause::Hanging { ref program, .. } if program.contains("send"));
    assert_cause!(d.written(ID).await, Cause::Hanging { .. });
    assert_cause!(d.send(ID, None, one, &mut Vec::new()).await, Cause::Hanging { .. });
    let copied = d.clone_from(ID, one, COPY, E1, DatasetOptions::default()).await;
    assert_cause!(copied, Cause::Hanging { .. });
    fs::remove_file(stalled).unwrap();
    // The dataset that was being measured is usable immediately, and unchanged.
    assert_eq!(a.bench.read(WEB, "a").unwrap(), b"one");
    assert_eq!(d.get(ID).await.unwrap().unwrap().snapshots.len(), 1);
    d.set_role(WEB, DatasetRole::Standby, Epoch(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn stalled_receive_is_reported_and_next_one_succeeds() {
    let (a, b) = (owner::<PlainZfsBench>(1).await, StallingBench::new(2));
    a.write(WEB, "small", b"one");
    let one = snap(&a.datasets, 1).await.guid;
    let small = stream(&a.datasets, ID, None, one).await;
    a.write(WEB, "large", &random_bytes(2_000_000, 1));
    let two = snap(&a.datasets, 2).await.guid;
    let large = stream(&a.datasets, ID, Some(one), two).await;
    let d = &b.bench.datasets;
    // Test a stall at the end, after all data were sent, and one in the middle.
    for (from, bytes) in [(None, &small), (Some(one), &large)] {
        let stalled = b.stall_subcommand("receive");
        let received = receive(d, from, bytes).await;
        assert_cause!(received, Cause::Hanging { ref program, .. } if program.contains("receive"));
        fs::remove_file(stalled).unwrap();
        receive(d, from, bytes).await.unwrap();
    }
    assert_eq!(d.get(ID).await.unwrap().unwrap().snapshots.len(), 2);
}
