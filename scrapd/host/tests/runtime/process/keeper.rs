//! Tests keepers that hang, are killed, start late, or run without their daemon.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::{Pid, Signal, kill_process};
use scrap_host::os::clock;
use scrap_host::runtime::process::ProcessRuntime;
use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_schema::id::GrainId;
use scrap_schema::unit::Span;

use super::{GRACE, TREE, assert_dead, tree};
use crate::bench::{
    Bench, ProcessBench, WEB, instance, is_alive, kill, pids_with_tag, soon, wait_for_state,
    wait_until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_of_killed_keeper_are_found_and_terminated() {
    let mut bench = ProcessBench::new().await;
    let script = TREE.replace("env -i /bin/sh", "sh");
    bench.runtime.start(bench.shell_order(&script, 1)).await.unwrap();
    let pids = tree(&bench).await;
    kill(bench.keeper_pid());
    let main = pids[0];
    wait_until(async || !is_alive(main)).await;
    bench.reopen().await;
    let found = wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    assert_eq!(found.last_exit.as_deref(), Some("its keeper was killed"));
    assert_dead(&pids);
    bench.runtime.start(bench.order(1)).await.unwrap();
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Running);
    kill(bench.keeper_pid());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert_eq!(pids_with_tag(bench.record()["tag"].as_str().unwrap()), Vec::<i32>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_keeper_is_killed_with_its_grain() {
    let bench = ProcessBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    // This includes the process without tag and session, because its keeper ends last.
    let pids = tree(&bench).await;
    let keeper = bench.keeper_pid();
    signal(keeper, Signal::STOP);
    bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    assert_dead(&pids);
    assert!(!is_alive(keeper));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_keeper_ignores_requests_that_timed_out() {
    let bench = ProcessBench::new().await;
    let order = Start { deadline: Some(soon(600_000)), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    bench.runtime.disarm(WEB).await.unwrap();
    let keeper = bench.keeper_pid();
    let deadline = async || instance(&bench.runtime).await.unwrap().deadline;
    signal(keeper, Signal::STOP);
    assert_eq!(deadline().await, None, "the record must contain no deadline");
    bench.runtime.arm(WEB, soon(500_000)).await.unwrap_err();
    signal(keeper, Signal::CONT);
    assert_eq!(deadline().await, None, "the keeper must ignore the request that timed out");
    bench.runtime.arm(WEB, soon(700_000)).await.unwrap();
    signal(keeper, Signal::STOP);
    assert!(deadline().await.is_some());
    bench.runtime.disarm(WEB).await.unwrap_err();
    signal(keeper, Signal::CONT);
    assert!(deadline().await.is_some());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

/// One keeper hangs. The other grains still get the new deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_keeper_does_not_block_extension_of_others() {
    let bench = ProcessBench::new().await;
    let (first, later) = (soon(300_000), soon(600_000));
    let others = [GrainId(2), GrainId(3)];
    for grain in [WEB, others[0], others[1]] {
        let order = Start { grain, deadline: Some(first), ..bench.order(1) };
        bench.runtime.start(order).await.unwrap();
    }
    let keeper = Pid::from_raw(bench.keeper_pid()).unwrap();
    kill_process(keeper, Signal::STOP).unwrap();
    let silent = bench.runtime.extend(later).await.unwrap();
    assert_eq!(silent.iter().map(|error| error.grain).collect::<Vec<_>>(), [WEB]);
    let listing = bench.runtime.list().await.unwrap();
    let deadlines = listing.instances.iter().map(|instance| (instance.grain, instance.deadline));
    let expected = [(WEB, first), (others[0], later), (others[1], later)];
    assert!(deadlines.eq(expected.map(|(grain, deadline)| (grain, Some(deadline)))), "{listing:?}");
    kill_process(keeper, Signal::CONT).unwrap();
    for grain in [WEB, others[0], others[1]] {
        bench.runtime.stop(grain, GRACE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeper_rejects_extension_after_deadline() {
    let bench = ProcessBench::new().await;
    let deadline = soon(800);
    let order = Start { deadline: Some(deadline), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let keeper = Pid::from_raw(bench.keeper_pid()).unwrap();
    kill_process(keeper, Signal::STOP).unwrap();
    let runtime = bench.runtime.clone();
    let extended = tokio::spawn(async move { runtime.extend(soon(600_000)).await });
    wait_until(async || soon(0) > deadline).await;
    kill_process(keeper, Signal::CONT).unwrap();
    extended.await.unwrap().unwrap();
    wait_for_state(&bench.runtime, InstanceState::Stopped).await;
}

#[tokio::test]
async fn log_outlasts_the_run_directory_until_the_grain_is_forgotten() {
    let bench = ProcessBench::new().await;
    let text = async || bench.runtime.logs(WEB, 0, None, 100).await.ok().map(|it| it.text);
    bench.runtime.start(bench.shell_order("echo one; exec sleep 1000", 1)).await.unwrap();
    wait_until(async || text().await.is_some_and(|it| it == b"one\n")).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    fs::remove_dir_all(bench.root.path().join(format!("run/{WEB}"))).unwrap();
    assert_eq!(text().await.unwrap(), b"one\n");
    bench.runtime.forget(WEB).await.unwrap();
    assert_eq!(text().await, None);
}

#[tokio::test]
async fn grain_starts_and_has_a_log_when_the_folder_for_logs_is_unusable() {
    let bench = ProcessBench::new().await;
    fs::write(bench.root.path().join("logs"), "").unwrap();
    bench.runtime.start(bench.shell_order("echo one; exec sleep 1000", 1)).await.unwrap();
    wait_until(async || bench.runtime.logs(WEB, 0, None, 100).await.unwrap().text == b"one\n")
        .await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

/// The log of the grain is a pipe that no process reads. For the keeper, this is a disk that hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeper_extends_deadline_while_disk_hangs() {
    let bench = ProcessBench::new().await;
    let folder = bench.root.path().join(format!("run/{WEB}"));
    fs::create_dir_all(&folder).unwrap();
    let log = folder.join("log.0000000000000000");
    let mode = rustix::fs::Mode::from_raw_mode(0o600);
    rustix::fs::mknodat(rustix::fs::CWD, &log, rustix::fs::FileType::Fifo, mode, 0).unwrap();
    let mut disk = fs::File::options().read(true).write(true).open(&log).unwrap();
    let script = "echo $$ > main; while :; do echo much to say; done";
    let first = soon(2_000);
    let order = Start { deadline: Some(first), ..bench.shell_order(script, 1) };
    bench.runtime.start(order).await.unwrap();
    let main = bench.pid_in("main").await;
    wait_until(async || {
        bench.runtime.extend(soon(5_000)).await.unwrap();
        clock::boot_time() > first + Span::from_secs(2)
    })
    .await;
    assert!(is_alive(main), "the deadline was extended, so the grain must run");
    std::thread::spawn(move || std::io::copy(&mut disk, &mut std::io::sink()));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(!is_alive(main));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeper_enforces_deadline_without_its_folder() {
    let bench = ProcessBench::new().await;
    let order = Start { deadline: Some(soon(1500)), ..bench.shell_order(TREE, 1) };
    bench.runtime.start(order).await.unwrap();
    let mut pids = tree(&bench).await;
    pids.push(bench.keeper_pid());
    fs::remove_dir_all(bench.root.path().join("run")).unwrap();
    wait_until(async || !pids.iter().any(|pid| is_alive(*pid))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_daemon_finds_running_keeper() {
    let mut bench = ProcessBench::new().await;
    bench.runtime.start(bench.order(4)).await.unwrap();
    let keeper = bench.keeper_pid();
    bench.reopen().await;
    assert_eq!(bench.keeper_pid(), keeper);
    bench.runtime.start(bench.order(4)).await.unwrap();
    assert_eq!(bench.keeper_pid(), keeper, "the keeper must not be replaced");
    assert!(is_alive(keeper));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(!is_alive(keeper));
}

/// The daemon is killed after it has spawned a keeper but before the keeper has done anything. Then the daemon
/// restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_keeper_ends_when_another_one_runs() {
    let bench = ProcessBench::new().await;
    let script = slow_keeper(&bench);
    let [run, logs] = ["run", "logs"].map(|it| bench.root.path().join(it));
    let slow = ProcessRuntime::open(&run, logs, script).await.unwrap();
    let daemon = tokio::runtime::Runtime::new().unwrap();
    let order = bench.order(1);
    drop(daemon.spawn(async move { slow.start(order).await }));
    let pid = || fs::read_to_string(bench.root.path().join("slow")).ok()?.trim().parse().ok();
    wait_until(async || pid().is_some()).await;
    daemon.shutdown_background();
    let late: i32 = pid().unwrap();
    bench.runtime.start(bench.order(1)).await.unwrap();
    let first = bench.record();
    fs::write(bench.root.path().join("go"), "").unwrap();
    wait_until(async || !is_alive(late)).await;
    assert_eq!(
        bench.record()["tag"],
        first["tag"],
        "the record of the first keeper must be unchanged"
    );
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Running);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

/// Returns a keeper that starts only after a test has created a file.
fn slow_keeper(bench: &ProcessBench) -> std::path::PathBuf {
    let root = bench.root.path().display();
    let script = format!(
        "#!/bin/sh\necho $$ > {root}/slow\nwhile [ ! -e {root}/go ]; do sleep 0.02; done\nexec {}\n",
        crate::program("scrap-keeper").display()
    );
    let path = bench.root.path().join("slow-keeper");
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_keeper_uses_little_memory_and_no_disk_io() {
    let bench = ProcessBench::new().await;
    let order = Start { deadline: Some(soon(600_000)), ..bench.shell_order("exec sleep 1000", 1) };
    bench.runtime.start(order).await.unwrap();
    let keeper = bench.keeper_pid();
    let status = fs::read_to_string(format!("/proc/{keeper}/status")).unwrap();
    let line = |name: &str| status.lines().find(|line| line.starts_with(name)).unwrap();
    // One thread watches, the other one writes.
    assert_eq!(line("Threads:").split_whitespace().nth(1), Some("2"));
    // All keepers share the pages of the program, and the page cache decides how many of them are mapped.
    let private: u64 = line("RssAnon:").split_whitespace().nth(1).unwrap().parse().unwrap();
    assert!(private < 3 << 10, "the keeper uses {private} KiB");
    let folder = bench.root.path().join(format!("run/{WEB}"));
    let picture = || {
        let mut all: Vec<_> = fs::read_dir(&folder)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                (entry.file_name(), entry.metadata().unwrap().modified().unwrap())
            })
            .collect();
        all.sort();
        all
    };
    let before = picture();
    for ms in 1..50 {
        bench.runtime.extend(soon(600_000 + ms)).await.unwrap();
    }
    assert_eq!(picture(), before);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}
