//! Tests the record that a keeper writes for the daemon: it can be damaged, lost, or from an earlier boot.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_schema::id::GrainId;

use super::{GRACE, TREE, assert_dead, tree};
use crate::bench::{
    Bench, ProcessBench, WEB, instance, is_alive, keeper_pid, kill, soon, wait_for_state,
    wait_until,
};

/// Contents of a damaged record: empty, or truncated.
const DAMAGES: [&str; 2] = ["", "{\"grain\": \"0000"];

fn record_path(bench: &ProcessBench) -> std::path::PathBuf {
    bench.root.path().join(format!("run/{WEB}/keeper.json"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeper_rewrites_lost_record() {
    let mut bench = ProcessBench::new().await;
    bench.runtime.start(bench.order(3)).await.unwrap();
    let before = (bench.keeper_pid(), instance(&bench.runtime).await.unwrap());
    for damage in DAMAGES {
        fs::write(record_path(&bench), damage).unwrap();
        bench.reopen().await;
        let found = instance(&bench.runtime).await.unwrap();
        assert_eq!((bench.keeper_pid(), found), before.clone());
    }
    fs::write(record_path(&bench), "").unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(!is_alive(before.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_of_a_failed_keeper_are_found_without_its_record() {
    let mut bench = ProcessBench::new().await;
    // The runtime kills all processes of this grain on the machine, so no other test may use its id.
    let grain = GrainId(u128::from(std::process::id()) << 64);
    let path = bench.root.path().join(format!("run/{grain}/keeper.json"));
    for damage in DAMAGES {
        let script = TREE.replace("env -i /bin/sh", "sh");
        bench.runtime.start(Start { grain, ..bench.shell_order(&script, 1) }).await.unwrap();
        let pids = tree(&bench).await;
        kill(keeper_pid(&serde_json::from_slice(&fs::read(&path).unwrap()).unwrap()));
        fs::write(&path, damage).unwrap();
        wait_until(async || !is_alive(pids[0])).await;
        bench.reopen().await;
        let found = async || bench.runtime.list().await.unwrap().instances.pop();
        wait_until(async || found().await.is_some_and(|it| it.state == InstanceState::Stopped))
            .await;
        let last_exit = found().await.unwrap().last_exit;
        assert_eq!(last_exit.as_deref(), Some("the record of its keeper was lost"));
        assert_dead(&pids);
        for name in ["main", "child", "grandchild", "daemon", "stranger"] {
            fs::remove_file(bench.root.path().join("data").join(name)).unwrap();
        }
    }
}

/// The record is lost and the keeper hangs. The grain is reported as unclear and cannot be stopped. Other grains are
/// not affected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_record_of_hanging_keeper_hides_no_other_grain() {
    let bench = ProcessBench::new().await;
    let other = GrainId(2);
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench.runtime.start(Start { grain: other, ..bench.order(1) }).await.unwrap();
    let keeper = Pid::from_raw(bench.keeper_pid()).unwrap();
    kill_process(keeper, Signal::STOP).unwrap();
    fs::write(record_path(&bench), "").unwrap();
    let seen = bench.runtime.list().await.unwrap();
    let instances: Vec<_> = seen.instances.iter().map(|it| (it.grain, it.state)).collect();
    assert_eq!(instances, [(other, InstanceState::Running)]);
    let unclear: Vec<_> = seen.unclear.iter().map(|error| error.grain).collect();
    assert_eq!(unclear, [WEB]);
    let refused = bench.runtime.stop(WEB, GRACE).await.unwrap_err();
    assert!(refused.cause.to_string().contains("keeper.json is damaged"), "{refused}");
    assert!(bench.runtime.start(bench.order(2)).await.is_err(), "a second instance must not start");
    kill_process(keeper, Signal::CONT).unwrap();
    wait_for_state(&bench.runtime, InstanceState::Running).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.runtime.stop(other, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_of_another_boot_is_ignored() {
    let mut bench = ProcessBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let mut record = bench.record();
    record["boot"] = "another".into();
    record["status"]["state"] = "running".into();
    record["status"]["deadline"] = (soon(0).0 + 864_000_000).into();
    record["keeper"]["pid"] = std::process::id().into();
    let path = bench.root.path().join(format!("run/{WEB}/keeper.json"));
    fs::write(&path, record.to_string()).unwrap();
    bench.reopen().await;
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.state, InstanceState::Stopped);
    assert_eq!(found.last_exit.as_deref(), Some("the machine was restarted"));
    assert_eq!(found.deadline, None, "a deadline of an earlier boot is invalid");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    // Remove the record, so that the environment does not use it to clean up.
    fs::remove_file(path).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reused_pid_is_not_killed() {
    let mut bench = ProcessBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let mut record = bench.record();
    record["status"]["state"] = "running".into();
    record["keeper"]["pid"] = std::process::id().into();
    record["keeper"]["started"] = 1.into();
    let path = bench.root.path().join(format!("run/{WEB}/keeper.json"));
    fs::write(path, record.to_string()).unwrap();
    bench.reopen().await;
    // The test itself still runs, so the process with the recorded pid was not killed.
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Stopped);
}
