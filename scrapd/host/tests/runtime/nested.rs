//! Tests containers that create cgroups of their own, as Docker does. They keep their limits, and can be killed.

use std::collections::BTreeSet;
use std::fs;

use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};
use rustix::process::{Pid, Signal, kill_process};
use scrap_host::runtime::guard::{Guard, Settings};
use scrap_host::runtime::{InstanceState, Runtime, Start, System};
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use crate::bench::{Bench as _, WEB, soon, wait_for_state, wait_until};
use crate::container::{LxcBench, contained};

/// Moves a process into the cgroup `docker/one` of each hierarchy, gives it all processors, and freezes it.
const NEST: &str = "set -e; trap : TERM PWR INT; sleep 1000 &
    for top in $(grep -E ' cgroup2? ' /proc/mounts | grep -o '/sys/fs/cgroup[^ ]*'); do
        cd $top; mkdir -p docker/one
        for it in cpuset.cpus cpuset.mems cpu.cfs_quota_us; do
            [ -e cgroup.controllers -o ! -e $it ] || { cat $it >docker/$it; cat $it >docker/one/$it; }
        done
        echo $! >docker/one/cgroup.procs
        [ ! -e docker/one/freezer.state ] || echo FROZEN >docker/one/freezer.state
        [ ! -e docker/one/cgroup.freeze ] || echo 1 >docker/one/cgroup.freeze
    done
    grep -c /docker/one /proc/$!/cgroup >/nested
    while :; do sleep 0.05 || true; done";

mod contained_tests {
    super::contained! {
        container_cannot_raise_its_limits
        root_of_a_container_lacks_nodev_of_its_dataset
        processor_limit_is_lowered_when_nested_cgroups_exceed_it
        keeper_kills_frozen_process_of_nested_cgroup
        guard_kills_frozen_process_of_nested_cgroup
    }
}

async fn start_nested(bench: &LxcBench) {
    let order = Start {
        memory: Bytes(64 << 20),
        cpu: MilliCpu(2000),
        system: Some(System { pids: 50, ..bench.system() }),
        ..bench.shell_order(NEST, 1)
    };
    bench.runtime.start(order).await.unwrap();
    assert_ne!(bench.wait_for_line("nested").await, "0\n");
}

/// Returns the first word of these files of the container's cgroup, as the node reads them.
fn read(bench: &LxcBench, names: &str) -> Vec<String> {
    // A machine of a lab has each hierarchy twice in its table of mounts.
    let folders: BTreeSet<_> = bench.cgroup_dirs().into_iter().collect();
    let paths = names
        .split(' ')
        .flat_map(|name| folders.iter().map(move |it| it.join("system").join(name)));
    let texts = paths.filter_map(|path| fs::read_to_string(path).ok());
    texts.map(|text| text.split_whitespace().next().unwrap().to_owned()).collect()
}

async fn container_cannot_raise_its_limits() {
    const FILES: &str = "memory.max memory.limit_in_bytes pids.max cpu.max cpu.cfs_quota_us";
    let bench = LxcBench::new().await;
    start_nested(&bench).await;
    let raise = format!(
        "for name in {FILES}; do for it in /sys/fs/cgroup/$name /sys/fs/cgroup/*/$name; do
            [ ! -e $it ] || {{ chmod 666 $it; echo -1 >$it; echo max >$it; }}
        done; done; cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max"
    );
    let (text, _) = bench.run_inside(&["sh", "-c", &raise]).await;
    assert!(text.starts_with("50\n") && text.contains("Permission denied"), "{text}");
    assert_eq!(read(&bench, FILES), ["67108864", "50", "200000"]);
    bench.runtime.stop(WEB, Span::ZERO).await.unwrap();
    bench.assert_gone();
}

/// Docker omits the flag from its read-only bind mounts, which the kernel rejects if the root has it.
async fn root_of_a_container_lacks_nodev_of_its_dataset() {
    let bench = LxcBench::new().await;
    let data = bench.data();
    mount_bind(&data, &data).unwrap();
    mount_remount(&data, MountFlags::BIND | MountFlags::NODEV, "").unwrap();
    start_nested(&bench).await;
    let script = "grep '^[^ ]* / ' /proc/mounts; busybox mknod /disk b 8 0";
    let (text, _) = bench.run_inside(&["sh", "-c", script]).await;
    let on_node = statvfs(&data).unwrap().f_flag;
    bench.runtime.stop(WEB, Span::ZERO).await.unwrap();
    unmount(&data, UnmountFlags::DETACH).unwrap();
    assert!(text.contains(" rw") && !text.contains("nodev"), "{text}");
    assert!(text.contains("Operation not permitted"), "{text}");
    assert!(on_node.contains(StatVfsMountFlags::NODEV));
    bench.assert_gone();
}

async fn processor_limit_is_lowered_when_nested_cgroups_exceed_it() {
    let bench = LxcBench::new().await;
    start_nested(&bench).await;
    let limits =
        Limits { cpu: MilliCpu(500), memory: Bytes(64 << 20), pids: 50, ..Limits::default() };
    bench.runtime.set_limits(WEB, limits).await.unwrap();
    assert_eq!(read(&bench, "cpu.max cpu.cfs_quota_us"), ["50000"]);
    assert_eq!(bench.run_inside(&["nproc"]).await.0, "1\n");
    bench.runtime.stop(WEB, Span::ZERO).await.unwrap();
    bench.assert_gone();
}

async fn keeper_kills_frozen_process_of_nested_cgroup() {
    let bench = LxcBench::new().await;
    start_nested(&bench).await;
    bench.runtime.arm(WEB, soon(3000)).await.unwrap();
    wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    bench.assert_gone();
}

async fn guard_kills_frozen_process_of_nested_cgroup() {
    let bench = LxcBench::new().await;
    let (run_dir, program) = (bench.root.path().join("run"), crate::program("scrap-guard"));
    let guard = Guard::open(Settings { run_dir, program, watchdog: None }).await.unwrap();
    start_nested(&bench).await;
    bench.runtime.arm(WEB, soon(3000)).await.unwrap();
    kill_process(Pid::from_raw(bench.keeper_pid()).unwrap(), Signal::STOP).unwrap();
    wait_until(async || guard.shared_state().kills() == 1 && bench.running_pids().is_empty()).await;
    assert_eq!(guard.shared_state().allocations(), 0);
    bench.runtime.stop(WEB, Span::ZERO).await.unwrap();
    bench.assert_gone();
}
