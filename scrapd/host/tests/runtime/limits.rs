//! Tests that the limits of a container change while it runs, and that the kernel kills no process for it.

use std::fs;

use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use crate::bench::{Bench, WEB, instance, kill, wait_for_state, wait_until};
use crate::container::{LxcBench, contained};

const GRACE: Span = Span::from_secs(20);

mod contained_tests {
    super::contained! {
        limits_change_without_a_restart
        memory_limit_waits_until_the_container_uses_less
        full_file_systems_in_memory_do_not_kill_the_container
        kill_for_lack_of_memory_is_counted
    }
}

fn limits(memory_mib: u64, pids: u32) -> Limits {
    Limits { cpu: MilliCpu(500), memory: Bytes(memory_mib << 20), pids, ..Limits::default() }
}

/// Returns the number in the first of these files that the container's cgroup has.
fn read_limit(bench: &LxcBench, names: &[&str]) -> Option<u64> {
    let folders = bench.cgroup_dirs();
    let mut paths =
        folders.iter().flat_map(|folder| names.iter().map(move |name| folder.join(name)));
    paths.find_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok())
}

fn memory_limit_mib(bench: &LxcBench) -> Option<u64> {
    let names = ["system/memory.max", "system/memory.limit_in_bytes"];
    read_limit(bench, &names).map(|bytes| bytes >> 20)
}

async fn limits_change_without_a_restart() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(64 << 20), cpu: MilliCpu(250), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    assert_eq!(memory_limit_mib(&bench), Some(64));
    let before = instance(&bench.runtime).await;
    for (memory, pids) in [(128, 60), (48, 50)] {
        bench.runtime.set_limits(WEB, limits(memory, pids)).await.unwrap();
        assert_eq!(memory_limit_mib(&bench), Some(memory));
        assert_eq!(read_limit(&bench, &["system/pids.max"]), Some(u64::from(pids)));
    }
    assert_eq!(instance(&bench.runtime).await, before);
    // The keeper starts the container again with the new limits.
    kill(bench.launcher_pid());
    wait_for_state(&bench.runtime, InstanceState::BackingOff).await;
    wait_until(async || bench.runtime.set_limits(WEB, limits(56, 50)).await.is_ok()).await;
    wait_for_state(&bench.runtime, InstanceState::Running).await;
    wait_until(async || memory_limit_mib(&bench) == Some(56)).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn memory_limit_waits_until_the_container_uses_less() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(128 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let before = instance(&bench.runtime).await;
    let fill = ["dd", "if=/dev/zero", "of=/dev/shm/data", "bs=1M", "count=48"];
    assert_eq!(bench.run_inside(&fill).await.1, Some(0));
    let refused = bench.runtime.set_limits(WEB, limits(32, 50)).await.unwrap_err();
    let reason = refused.cause.to_string();
    assert!(reason.contains("more than the new limit of 32.0 MiB"), "{reason}");
    assert_eq!(instance(&bench.runtime).await, before);
    assert_eq!(bench.run_inside(&["rm", "/dev/shm/data"]).await.1, Some(0));
    bench.runtime.set_limits(WEB, limits(32, 50)).await.unwrap();
    assert_eq!(memory_limit_mib(&bench), Some(32));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn full_file_systems_in_memory_do_not_kill_the_container() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(128 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let before = instance(&bench.runtime).await;
    for file in ["of=/run/data", "of=/dev/shm/data"] {
        let (_, code) = bench.run_inside(&["dd", "if=/dev/zero", file, "bs=1M", "count=200"]).await;
        assert_eq!(code, Some(1), "{file} must be full before the memory is");
    }
    assert_eq!(instance(&bench.runtime).await, before);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn kill_for_lack_of_memory_is_counted() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(32 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let fill = ["dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"];
    assert_ne!(bench.run_inside(&fill).await.1, Some(0));
    let counted = async || instance(&bench.runtime).await.is_some_and(|it| it.oom_kills > 0);
    wait_until(counted).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}
