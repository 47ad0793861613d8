//! Tests the process backend: no process survives a stop, an expired deadline, or the death of a keeper.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use scrap_host::runtime::process::{OpenError, ProcessRuntime};
use scrap_host::runtime::{Exec, InstanceState, Runtime, RuntimeCause, Start, StopOutcome};
use scrap_schema::unit::Span;

use crate::bench::{
    Bench, ProcessBench, WEB, instance, is_alive, soon, start, wait_for_state, wait_until,
};

mod files;
mod keeper;
mod limits;
mod record;

const GRACE: Span = Span::from_secs(5);

/// A process tree: a main program that ignores SIGTERM, a child, a grandchild, a process in a session of its own whose
/// parent has ended, and one that has also cleared its environment.
const TREE: &str = "
    trap '' TERM
    sleep 1000 & echo $! > child
    sh -c 'trap \"\" TERM; sleep 1000 & echo $! > grandchild; wait' &
    ($(command -v setsid || echo daemon) sh -c 'echo $$ > daemon; exec sleep 1000' & )
    ($(command -v setsid || echo daemon) env -i /bin/sh -c 'echo $$ > stranger; exec sleep 1000' & )
    echo $$ > main
    while :; do sleep 0.05; done";

async fn tree(bench: &ProcessBench) -> Vec<i32> {
    let mut pids = Vec::new();
    for name in ["main", "child", "grandchild", "daemon", "stranger"] {
        pids.push(bench.pid_in(name).await);
    }
    assert!(pids.iter().all(|pid| is_alive(*pid)), "{pids:?}");
    pids
}

fn assert_dead(pids: &[i32]) {
    let left: Vec<&i32> = pids.iter().filter(|pid| is_alive(**pid)).collect();
    assert!(left.is_empty(), "{left:?} of {pids:?} are alive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_leaves_no_descendants() {
    let bench = ProcessBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    let mut pids = tree(&bench).await;
    pids.push(bench.keeper_pid());
    let stopped = bench.runtime.stop(WEB, Span::from_ms(200)).await;
    assert_eq!(stopped.unwrap(), StopOutcome::Killed);
    assert_dead(&pids);
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("signal 9"), "the program ignores SIGTERM");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_waits_for_grace_period() {
    let bench = ProcessBench::new().await;
    let script = "trap 'echo bye; exit 0' TERM; echo $$ > main; while :; do sleep 0.02; done";
    bench.runtime.start(bench.shell_order(script, 1)).await.unwrap();
    bench.pid_in("main").await;
    bench.runtime.stop(WEB, Span::from_secs(60)).await.unwrap();
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("exit status 0"));
    // Before that, the shell may print that its `sleep` was terminated.
    let text = bench.runtime.logs(WEB, 0, None, 100).await.unwrap().text;
    assert!(text.ends_with(b"bye\n"), "{}", String::from_utf8_lossy(&text));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadline_is_enforced_without_daemon() {
    let mut bench = ProcessBench::new().await;
    let order = Start { deadline: Some(soon(1500)), ..bench.shell_order(TREE, 1) };
    let starter = bench.runtime.clone();
    starter.start(order).await.unwrap();
    drop(starter);
    let mut pids = tree(&bench).await;
    pids.push(bench.keeper_pid());
    wait_until(async || !pids.iter().any(|pid| is_alive(*pid))).await;
    bench.reopen().await;
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Stopped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leftovers_of_a_crashed_program_end_before_its_restart() {
    let bench = ProcessBench::new().await;
    let script = "if [ -e helper ]; then echo $$ > second; exec sleep 1000; fi
        ($(command -v setsid || echo daemon) sh -c 'echo $$ > helper; exec sleep 1000' &)
        until [ -s helper ]; do sleep 0.01; done; exit 7";
    bench.runtime.start(bench.shell_order(script, 1)).await.unwrap();
    let helper = bench.pid_in("helper").await;
    bench.pid_in("second").await;
    assert!(!is_alive(helper));
    let found = wait_for_state(&bench.runtime, InstanceState::Running).await;
    assert_eq!((found.restarts, found.last_exit.as_deref()), (1, Some("exit status 7")));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_and_what_it_starts_end_with_the_grain() {
    let bench = ProcessBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let script = "pwd; ($(command -v setsid || echo daemon) sh -c 'echo $$ > hidden; exec sleep 1000' &); sleep 1000";
    let command = ["sh", "-c", script].map(str::to_owned).to_vec();
    let exec =
        Exec { grain: WEB, command, env: std::collections::BTreeMap::new(), tty: None, user: None };
    let child = bench.runtime.exec(exec).await.unwrap().child;
    let hidden = bench.pid_in("hidden").await;
    assert!(is_alive(hidden), "the process must run until the grain stops");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(!is_alive(hidden));
    drop(child);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_reports_program_that_cannot_run() {
    let bench = ProcessBench::new().await;
    let data = bench.root.path().join("data");
    fs::write(data.join("plain"), "text").unwrap();
    fs::set_permissions(data.join("plain"), fs::Permissions::from_mode(0o644)).unwrap();
    let plain = data.join("plain").display().to_string();
    for (program, kind) in [
        ("/no/such/program", std::io::ErrorKind::NotFound),
        ("no-such-program", std::io::ErrorKind::NotFound),
        (plain.as_str(), std::io::ErrorKind::PermissionDenied),
    ] {
        let refused = bench.runtime.start(start(&[program, "x"], &data, 1)).await.unwrap_err();
        match refused.cause {
            RuntimeCause::Program { program: named, source } => {
                assert_eq!((named.as_str(), source.kind()), (program, kind));
            }
            other => panic!("{other:?}"),
        }
        let found = instance(&bench.runtime).await.unwrap();
        assert_eq!(found.state, InstanceState::Stopped);
    }
    let order = start(&["true"], &bench.root.path().join("nowhere"), 1);
    let refused = bench.runtime.start(order).await.unwrap_err();
    let text = refused.cause.to_string();
    assert!(text.contains("nowhere"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn program_gets_only_given_environment() {
    let bench = ProcessBench::new().await;
    let script = "env; echo end; exec sleep 1000";
    bench.runtime.start(bench.shell_order(script, 1)).await.unwrap();
    let log = async || bench.runtime.logs(WEB, 0, None, 9999).await.unwrap().text;
    wait_until(async || log().await.ends_with(b"end\n")).await;
    let text = String::from_utf8(log().await).unwrap();
    let mut names: Vec<&str> =
        text.lines().filter_map(|line| Some(line.split_once('=')?.0)).collect();
    names.sort_unstable();
    names.retain(|name| !["_", "PWD", "SHLVL", "OLDPWD"].contains(name));
    assert_eq!(names, ["GREETING", "PATH", "SCRAP_INSTANCE"]);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_counts_everything_that_runs_or_ran() {
    let bench = ProcessBench::new().await;
    let script =
        "i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done; sleep 1000 & echo $$ > main; wait";
    bench.runtime.start(bench.shell_order(script, 1)).await.unwrap();
    bench.pid_in("main").await;
    let measured = async || {
        let usage = bench.runtime.usage(WEB).await.unwrap();
        usage.processes == 2 && usage.cpu_ms > 0 && usage.memory.0 > 100_000
    };
    wait_until(measured).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test]
async fn invalid_folder_or_keeper_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let long = root.path().join("x".repeat(80));
    let keeper = crate::program("scrap-keeper");
    let refused = ProcessRuntime::open(&long, long.clone(), keeper).await.unwrap_err();
    assert!(matches!(refused, OpenError::PathTooLong { .. }));
    let text = refused.to_string();
    assert!(text.contains("xxxx") && text.contains("/run/scrap"), "{text}");
    let missing = root.path().join("no-keeper");
    let refused = ProcessRuntime::open(&root.path().join("run"), long, missing).await.unwrap_err();
    assert!(refused.to_string().contains("no-keeper"), "{refused}");
}
