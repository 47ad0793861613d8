//! Tests that nothing of a jail survives its end, whichever process hangs or dies.

use std::fs;
use std::os::unix::fs::symlink;

use rustix::process::{Pid, Signal, kill_process};
use scrap_host::runtime::guard::{Guard, Settings};
use scrap_host::runtime::{Exec, InstanceState, Runtime, RuntimeCause, Start, StopOutcome};
use scrap_schema::unit::Span;

use super::{EMULATION, GRACE, JailBench};
use crate::bench::{Bench, WEB, instance, is_alive, kill, soon, wait_for_state, wait_until};

jailed! {
    stop_kills_processes_that_fork
    hanging_rc_shutdown_is_reported_as_a_kill
    deadline_ends_the_jail_without_a_daemon
    guard_ends_the_jail_of_a_hanging_keeper
    jail_of_a_killed_keeper_is_ended
    jail_is_found_without_its_record
    dying_jail_with_a_process_is_not_stopped
    busy_mount_is_reported_and_removed_later
    link_at_a_mountpoint_is_rejected
}

/// Ignores `SIGTERM`. Three chains of processes fork and exit all the time, so their pids are soon out of date.
const FORKS: &str = "trap '' TERM
    for chain in 1 2 3; do sh /hop & done
    echo $$ >/main; while :; do sleep 1; done";

async fn forking_jail() -> JailBench {
    let bench = JailBench::new().await;
    bench.write_file("hop", "sleep 0.01; sh /hop &");
    bench.runtime.start(bench.shell_order(FORKS)).await.unwrap();
    bench.pid_in("main").await;
    bench
}

/// Starts a process in the jail that has neither the tag of the grain nor its keeper as an ancestor.
async fn start_stranger(bench: &JailBench) -> i32 {
    let pid = bench.run_inside(None, "trap '' TERM; sleep 1000 >/dev/null 2>&1 & echo $!").await;
    pid.trim().parse().unwrap()
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

async fn stop_kills_processes_that_fork() {
    let bench = forking_jail().await;
    assert_eq!(bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap(), StopOutcome::Killed);
    bench.assert_gone();
}

async fn hanging_rc_shutdown_is_reported_as_a_kill() {
    let bench = JailBench::new().await;
    bench.write_file("etc/rc", "sleep 1000 & echo $! >/main");
    bench.write_file("etc/rc.shutdown", "sleep 1000");
    bench.runtime.start(Start { command: Vec::new(), ..bench.order(1) }).await.unwrap();
    bench.pid_in("main").await;
    assert_eq!(bench.runtime.stop(WEB, Span::from_ms(200)).await.unwrap(), StopOutcome::Killed);
    bench.assert_gone();
}

async fn deadline_ends_the_jail_without_a_daemon() {
    let bench = forking_jail().await;
    let (keeper, stranger) = (bench.keeper_pid(), start_stranger(&bench).await);
    bench.runtime.arm(WEB, soon(2000)).await.unwrap();
    wait_until(async || !is_alive(keeper)).await;
    assert!(!is_alive(stranger) && bench.pids().is_empty() && !bench.exists());
    assert_eq!(bench.mounts(), ["/dev", "/dev/fd"], "mounts outlive a jail");
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Stopped);
    bench.assert_gone();
}

async fn guard_ends_the_jail_of_a_hanging_keeper() {
    let bench = JailBench::new().await;
    let (run_dir, program) = (bench.root.path().join("run"), crate::program("scrap-guard"));
    let guard = Guard::open(Settings { run_dir, program, watchdog: None }).await.unwrap();
    bench.write_file("hop", "sleep 0.01; sh /hop &");
    bench.runtime.start(bench.shell_order(FORKS)).await.unwrap();
    let (keeper, stranger) = (bench.keeper_pid(), start_stranger(&bench).await);
    bench.runtime.arm(WEB, soon(3000)).await.unwrap();
    signal(keeper, Signal::STOP);
    wait_until(async || !is_alive(keeper)).await;
    assert!(!is_alive(stranger) && bench.pids().is_empty() && !bench.exists());
    assert_eq!(guard.shared_state().kills(), 1);
    wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    bench.assert_gone();
    guard.close_if_unused().await.unwrap();
}

async fn jail_of_a_killed_keeper_is_ended() {
    let bench = forking_jail().await;
    let stranger = start_stranger(&bench).await;
    kill(bench.keeper_pid());
    wait_until(async || !is_alive(bench.keeper_pid())).await;
    assert!(is_alive(stranger) && bench.exists(), "a jail outlives the process that created it");
    let found = wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    assert_eq!(found.last_exit.as_deref(), Some("its keeper was killed"));
    bench.assert_gone();
}

async fn jail_is_found_without_its_record() {
    let bench = forking_jail().await;
    start_stranger(&bench).await;
    kill(bench.keeper_pid());
    fs::write(bench.root.path().join(format!("run/{WEB}/keeper.json")), "").unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

/// Only the emulation can keep a process alive in a dying jail.
async fn dying_jail_with_a_process_is_not_stopped() {
    let bench = JailBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let stranger = start_stranger(&bench).await;
    fs::write(format!("{EMULATION}/jails/{}/dying", bench.name()), "").unwrap();
    let exec =
        Exec { grain: WEB, command: vec!["ls".into()], env: [].into(), tty: None, user: None };
    let refused = bench.runtime.exec(exec).await.unwrap_err();
    assert!(matches!(refused.cause, RuntimeCause::NotRunning), "{refused:?}");
    kill(bench.keeper_pid());
    wait_until(async || !is_alive(bench.keeper_pid())).await;
    let refused = bench.runtime.forget(WEB).await.unwrap_err();
    assert!(matches!(refused.cause, RuntimeCause::StillAlive { .. }), "{refused:?}");
    assert!(is_alive(stranger));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

/// Only the emulation can refuse a forced unmount.
async fn busy_mount_is_reported_and_removed_later() {
    let bench = JailBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    fs::write(bench.rootfs().join("dev/.busy"), "").unwrap();
    let refused = format!("{:?}", bench.runtime.stop(WEB, GRACE).await.unwrap_err());
    assert!(refused.contains("rootfs/dev failed: Device busy"), "{refused}");
    assert!(bench.pids().is_empty());
    bench.runtime.forget(WEB).await.unwrap_err();
    fs::remove_file(bench.rootfs().join("dev/.busy")).unwrap();
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Stopped);
    bench.assert_gone();
}

async fn link_at_a_mountpoint_is_rejected() {
    let bench = JailBench::new().await;
    let outside = tempfile::tempdir().unwrap();
    symlink(outside.path(), bench.rootfs().join("dev")).unwrap();
    let refused = format!("{:?}", bench.runtime.start(bench.order(1)).await.unwrap_err());
    assert!(refused.contains("rootfs/dev is not a folder"), "{refused}");
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    bench.assert_gone();
}
