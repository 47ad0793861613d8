//! Tests the real `scrap-guard`: it kills what a hanging keeper does not, sends only true attestations, and allocates
//! no memory.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use scrap_host::os::clock;
use scrap_host::runtime::guard::{Attestation, Guard, LENGTH, Settings, SharedState, Token};
use scrap_host::runtime::{InstanceState, Runtime, Start};
use scrap_schema::id::{BootId, GrainId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::net::UdpSocket;

use crate::bench::{Bench, ProcessBench, WEB, instance, is_alive, kill, soon, wait_until};

const TREE: &str = "
    trap '' TERM
    ($(command -v setsid || echo daemon) sh -c 'echo $$ > daemon; exec sleep 1000' & )
    echo $$ > main
    while :; do sleep 0.05; done";

const NODE: NodeId = NodeId(7);

struct GuardBench {
    bench: ProcessBench,
    guard: Guard,
}

fn settings(bench: &ProcessBench) -> Settings {
    let program = crate::program("scrap-guard");
    Settings { run_dir: bench.root.path().join("run"), program, watchdog: None }
}

impl GuardBench {
    async fn new() -> Self {
        let bench = ProcessBench::new().await;
        let guard = Guard::open(settings(&bench)).await.unwrap();
        Self { bench, guard }
    }

    fn shared_state(&self) -> &SharedState {
        self.guard.shared_state()
    }

    fn guard_pid(&self) -> i32 {
        let path = SharedState::path(&self.bench.root.path().join("run"));
        let word = std::fs::read(path).unwrap()[24..32].try_into().unwrap();
        i32::try_from(u64::from_le_bytes(word)).unwrap()
    }

    async fn start(&self, deadline: Option<BootTime>) -> Vec<i32> {
        let order = Start { deadline, ..self.bench.shell_order(TREE, 1) };
        self.bench.runtime.start(order).await.unwrap();
        let mut pids = vec![self.bench.keeper_pid()];
        for name in ["main", "daemon"] {
            pids.push(self.bench.pid_in(name).await);
        }
        pids
    }

    /// Waits until the last beat of the guard is more than a second after this time.
    async fn wait_for_check_after(&self, moment: BootTime) {
        wait_until(async || self.shared_state().last_heartbeat() > moment + Span::from_secs(1))
            .await;
    }
}

/// Replaces the program file of the guard, as an upgrade does.
fn install(bench: &ProcessBench, text: &[u8]) -> PathBuf {
    let (new, program) = (bench.root.path().join("new"), bench.root.path().join("scrap-guard"));
    std::fs::write(&new, text).unwrap();
    std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::rename(&new, &program).unwrap();
    program
}

fn pause_process(pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::STOP).unwrap();
}

fn continue_process(pid: i32) {
    let _ = kill_process(Pid::from_raw(pid).unwrap(), Signal::CONT);
}

async fn guard_socket() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

async fn receive_attestation(receiver: &UdpSocket) -> Attestation {
    let mut datagram = [0; 2 * LENGTH];
    let received =
        tokio::time::timeout(Duration::from_secs(30), receiver.recv(&mut datagram)).await;
    Attestation::parse(&datagram[..received.unwrap().unwrap()]).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_kills_expired_grain_when_keeper_hangs() {
    let here = GuardBench::new().await;
    let pids = here.start(Some(soon(1500))).await;
    pause_process(pids[0]);
    wait_until(async || !pids.iter().any(|pid| is_alive(*pid))).await;
    wait_until(async || here.shared_state().kills() == 1).await;
    assert_eq!(here.shared_state().allocations(), 0);
    let found = instance(&here.bench.runtime).await.unwrap();
    assert_eq!(found.state, InstanceState::Stopped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_ignores_grain_without_deadline() {
    let here = GuardBench::new().await;
    let pids = here.start(None).await;
    pause_process(pids[0]);
    here.wait_for_check_after(clock::boot_time() + Span::from_secs(2)).await;
    assert!(pids.iter().all(|pid| is_alive(*pid)));
    continue_process(pids[0]);
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    assert_eq!((here.shared_state().kills(), here.shared_state().allocations()), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_uses_extended_deadline() {
    let here = GuardBench::new().await;
    let first = soon(1500);
    let pids = here.start(Some(first)).await;
    here.bench.runtime.extend(soon(600_000)).await.unwrap();
    pause_process(pids[0]);
    here.wait_for_check_after(first + Span::from_secs(2)).await;
    assert!(pids.iter().all(|pid| is_alive(*pid)), "{pids:?}");
    continue_process(pids[0]);
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ensure_replaces_failed_or_hanging_guard() {
    let here = GuardBench::new().await;
    let first = here.guard_pid();
    assert!(!here.guard.ensure().await.unwrap(), "a working guard must not be replaced");
    kill(first);
    wait_until(async || !is_alive(first)).await;
    assert!(here.guard.ensure().await.unwrap());
    let second = here.guard_pid();
    assert_ne!(first, second);
    pause_process(second);
    wait_until(async || here.guard.ensure().await.unwrap()).await;
    assert!(!is_alive(second));
    // The next guard finds the grains that were registered while this one was running.
    let pids = here.start(Some(soon(1500))).await;
    kill(here.guard_pid());
    pause_process(pids[0]);
    wait_until(async || here.guard.ensure().await.unwrap()).await;
    wait_until(async || !pids.iter().any(|pid| is_alive(*pid))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ensure_starts_guard_when_board_is_locked() {
    let here = GuardBench::new().await;
    let first = here.guard_pid();
    kill(first);
    wait_until(async || !is_alive(first)).await;
    // Lock the board, as a guard does while it ends or before it has written its pid.
    let shared_state =
        std::fs::File::open(SharedState::path(&here.bench.root.path().join("run"))).unwrap();
    flock(&shared_state, FlockOperation::NonBlockingLockExclusive).unwrap();
    let for_a_while = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        drop(shared_state);
    };
    let (started, ()) = tokio::join!(here.guard.ensure(), for_a_while);
    assert!(started.unwrap(), "a new guard must be started");
    assert_ne!(here.guard_pid(), first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_guard_runs_until_working_replacement_is_installed() {
    let bench = ProcessBench::new().await;
    let good = std::fs::read(crate::program("scrap-guard")).unwrap();
    let settings = Settings { program: install(&bench, &good), ..settings(&bench) };
    let here = GuardBench { guard: Guard::open(settings).await.unwrap(), bench };
    let first = here.guard_pid();
    for (text, why) in [
        (b"of another machine".as_slice(), "cannot start the guard"),
        (b"#!/bin/sh\necho no such file >&2; exit 1\n", "failed to start: no such file"),
    ] {
        install(&here.bench, text);
        let error = here.guard.ensure().await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(is_alive(first) && here.guard_pid() == first);
    }
    // Repeat this: the old guard is still ending while the new one starts.
    let mut last = first;
    for _ in 0..20 {
        install(&here.bench, &good);
        assert!(here.guard.ensure().await.unwrap());
        assert_ne!(here.guard_pid(), last);
        wait_until(async || !is_alive(last)).await;
        last = here.guard_pid();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_ends_only_when_nothing_has_a_deadline() {
    let here = GuardBench::new().await;
    let pids = here.start(Some(soon(600_000))).await;
    let guard = here.guard_pid();
    kill_process(Pid::from_raw(guard).unwrap(), Signal::TERM).unwrap();
    here.wait_for_check_after(clock::boot_time()).await;
    assert!(is_alive(guard), "the guard must run while a grain has a deadline");
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    wait_until(async || !is_alive(guard)).await;
    assert!(!pids.iter().any(|pid| is_alive(*pid)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_ends_guard_and_removes_its_state_unless_a_grain_runs() {
    let here = GuardBench::new().await;
    let link = SharedState::path(&here.bench.root.path().join("run"));
    let (guard, file) = (here.guard_pid(), std::fs::canonicalize(&link).unwrap());
    here.start(None).await;
    assert!(!here.guard.close_if_unused().await.unwrap());
    assert!(is_alive(guard) && file.exists());
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    assert!(here.guard.close_if_unused().await.unwrap());
    wait_until(async || !is_alive(guard)).await;
    assert!(!file.exists() && link.symlink_metadata().is_err());
    // The next daemon creates the state again.
    let next = Guard::open(settings(&here.bench)).await.unwrap();
    assert!(next.close_if_unused().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_attests_when_nothing_runs_and_closes_registration() {
    let here = GuardBench::new().await;
    let (guard_socket, address) = guard_socket().await;
    let (boot, token) = (BootId(5), Token::generate().unwrap());
    here.guard.register(NODE, boot, &token);
    let pids = here.start(Some(soon(3000))).await;
    here.guard.extend_lease(soon(100), &[address]);
    pause_process(pids[0]);
    let word = receive_attestation(&guard_socket).await;
    assert!(
        !pids.iter().any(|pid| is_alive(*pid)),
        "the guard attested while processes were running"
    );
    assert_eq!(word, Attestation { node: NODE, boot, token });
    assert!(here.shared_state().is_closed(boot));
    // A daemon that was suspended in the meantime still assumes that its lease is valid.
    let late = Start { deadline: Some(soon(600_000)), ..here.bench.shell_order(TREE, 2) };
    let refused = here.bench.runtime.start(late.clone()).await.unwrap_err();
    assert!(refused.cause.to_string().contains("deadline has passed"), "{refused}");
    // A grain without a deadline can start, but this registration can no longer give it one.
    here.bench.runtime.start(Start { deadline: None, ..late.clone() }).await.unwrap();
    here.bench.runtime.arm(WEB, soon(600_000)).await.unwrap_err();
    assert_eq!(instance(&here.bench.runtime).await.unwrap().deadline, None);
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    // A new registration allows deadlines again.
    here.guard.register(NODE, BootId(6), &Token::generate().unwrap());
    here.bench.runtime.start(Start { deadline: Some(soon(600_000)), ..late }).await.unwrap();
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    assert_eq!(here.shared_state().allocations(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_does_not_attest_while_a_grain_may_run() {
    let bench = ProcessBench::new().await;
    // This grain was started before there was a guard.
    let old = Start { grain: GrainId(2), deadline: Some(soon(600_000)), ..bench.order(1) };
    bench.runtime.start(old).await.unwrap();
    let here = GuardBench { guard: Guard::open(settings(&bench)).await.unwrap(), bench };
    let (_ear, address) = guard_socket().await;
    let boot = BootId(5);
    here.guard.register(NODE, boot, &Token::generate().unwrap());
    let end = soon(100);
    here.guard.extend_lease(end, &[address]);
    here.wait_for_check_after(end + Span::from_secs(2)).await;
    assert!(!here.shared_state().is_closed(boot));
    here.bench.runtime.stop(GrainId(2), Span::from_ms(100)).await.unwrap();
    // All grains are registered with the guard, but one may still run.
    let again = Guard::open(settings(&here.bench)).await.unwrap();
    here.start(Some(soon(600_000))).await;
    again.extend_lease(end, &[address]);
    let now = clock::boot_time();
    here.wait_for_check_after(now + Span::from_secs(2)).await;
    assert!(!here.shared_state().is_closed(boot));
    here.bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    wait_until(async || here.shared_state().is_closed(boot)).await;
}
