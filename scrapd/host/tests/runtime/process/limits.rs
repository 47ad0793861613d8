//! Tests the limits of programs, and that a program that ends again and again is reported.

use std::fs;
use std::path::PathBuf;

use scrap_host::runtime::any::AnyRuntime;
use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_schema::spec::Limits;
use scrap_schema::unit::Bytes;

use super::GRACE;
use crate::bench::{Bench, ProcessBench, WEB, instance, wait_for_state, wait_until};

/// Returns an environment in which programs can be limited.
async fn limited_bench() -> ProcessBench {
    let bench = ProcessBench::new().await;
    assert_eq!(AnyRuntime::Process(bench.runtime.clone()).limits_error(), None);
    bench
}

/// Returns the cgroups of the running program.
fn cgroups(bench: &ProcessBench) -> Vec<PathBuf> {
    serde_json::from_value(bench.record()["groups"].clone()).unwrap()
}

/// Returns what a file contains in the first cgroup that has it.
fn read(groups: &[PathBuf], file: &str) -> String {
    let text = groups.iter().find_map(|group| fs::read_to_string(group.join(file)).ok());
    text.unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs cgroups"]
async fn limits_of_a_program_change_while_it_runs() {
    let bench = limited_bench().await;
    bench.runtime.start(Start { pids: 50, ..bench.order(1) }).await.unwrap();
    let groups = cgroups(&bench);
    assert_eq!(read(&groups, "pids.max"), "50");
    bench.runtime.set_limits(WEB, Limits { pids: 60, ..Limits::default() }).await.unwrap();
    assert_eq!(read(&groups, "pids.max"), "60");
    bench.crash();
    wait_until(async || instance(&bench.runtime).await.unwrap().restarts == 1).await;
    let found = wait_for_state(&bench.runtime, InstanceState::Running).await;
    assert!(!found.unstable, "one crash is not enough");
    assert!(
        groups.iter().all(|group| !read(std::slice::from_ref(group), "cgroup.procs").is_empty())
    );
    bench.runtime.set_limits(WEB, Limits::default()).await.unwrap();
    assert_eq!(read(&groups, "pids.max"), "max");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(groups.iter().all(|group| !group.exists()), "{groups:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs cgroups"]
async fn running_program_without_limits_gets_them() {
    let bench = limited_bench().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let groups = cgroups(&bench);
    assert!(groups.iter().all(|group| !group.exists()), "{groups:?}");
    bench.runtime.set_limits(WEB, Limits { pids: 60, ..Limits::default() }).await.unwrap();
    assert_eq!(read(&groups, "pids.max"), "60");
    assert!(!read(&groups, "cgroup.procs").is_empty());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

/// Such a program may need more memory than its spec grants.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs cgroups"]
async fn program_without_cgroups_gets_no_limits_until_its_next_start() {
    let bench = limited_bench().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let (mut record, groups) = (bench.record(), cgroups(&bench));
    record.as_object_mut().unwrap().remove("groups");
    let path = bench.root.path().join(format!("run/{WEB}/keeper.json"));
    fs::write(path, record.to_string()).unwrap();
    let limits = Limits { pids: 60, ..Limits::default() };
    let refused = bench.runtime.set_limits(WEB, limits).await.unwrap_err();
    assert!(refused.cause.to_string().contains("started without cgroups"), "{refused:?}");
    assert!(groups.iter().all(|group| !group.exists()), "{groups:?}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs cgroups"]
async fn program_over_memory_limit_is_reported() {
    let bench = limited_bench().await;
    let script = "head -c 100000000 /dev/zero | tail -c 100000000 > /dev/null";
    let order = Start { memory: Bytes(32 << 20), ..bench.shell_order(script, 1) };
    bench.runtime.start(order).await.unwrap();
    let last_exit = async || instance(&bench.runtime).await.unwrap().last_exit;
    wait_until(async || last_exit().await.is_some()).await;
    let text = last_exit().await.unwrap();
    assert!(text.ends_with("after the kernel killed a process for too much memory"), "{text}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn program_that_ends_again_and_again_is_unstable() {
    let bench = ProcessBench::new().await;
    bench.runtime.start(bench.shell_order("exit 3", 1)).await.unwrap();
    wait_until(async || instance(&bench.runtime).await.unwrap().unstable).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(!instance(&bench.runtime).await.unwrap().unstable);
}
