//! Tests the container backend: every init is asked to halt, and a stop verifies that nothing is left, even if a
//! process hangs or was killed. Also tests users and freezing.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, Signal, kill_process};
use scrap_host::runtime::file_copy::{CopyTarget, FileCopy};
use scrap_host::runtime::{Exec, InstanceState, Runtime, RuntimeCause, Start, StopOutcome};
use scrap_schema::unit::Span;

use crate::bench::{Bench, WEB, instance, kill, soon, wait_for_state, wait_until};
use crate::container::{LxcBench, claim_ids, contained, exec, last_ids, open};

mod terminals;

const GRACE: Span = Span::from_secs(20);

/// A process tree: an init that ignores requests to halt, a child, and a process in a session of its own whose parent
/// has ended.
const TREE: &str = "
    trap '' TERM PWR INT
    sleep 1000 &
    (setsid sh -c 'trap \"\" TERM; sleep 1000; sleep 1000' & )
    echo $$ > /main
    while :; do sleep 0.05; done";

mod contained_tests {
    super::contained! {
        stop_sends_signal_for_init
        stop_repeats_request_until_init_handles_it
        stop_kills_init_without_handler_immediately
        stop_kills_init_that_ignores_request
        deadline_is_enforced_without_daemon
        deadline_is_enforced_when_launcher_hangs
        processes_of_killed_keeper_are_found_and_terminated
        hanging_keeper_is_killed_with_its_grain
        container_restarts_when_launcher_is_killed
        stop_finds_cgroup_when_record_is_damaged
        start_reports_missing_init_without_retry
        start_needs_prepared_root_fs
        data_of_another_grain_starts_with_the_ids_of_the_new_one
        users_are_those_of_the_grain
        files_are_copied_with_the_ids_of_the_grain
        grain_can_have_one_million_ids
        container_without_network_has_loopback
        dropped_exec_terminates_process_in_container
        frozen_container_is_suspended_and_can_be_stopped
        environment_matches_start_request
        services_are_empty_without_service_manager
    }
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

async fn stop_sends_signal_for_init() {
    let bench = LxcBench::new().await;
    let inittab = "::sysinit:/bin/sh -c 'echo $$ > /main'\n::shutdown:/bin/echo bye\n";
    fs::write(bench.rootfs().join("etc/inittab"), inittab).unwrap();
    bench.runtime.start(bench.boot_order(1)).await.unwrap();
    bench.wait_for_line("main").await;
    bench.runtime.stop(WEB, Span::from_secs(60)).await.unwrap();
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("exit status 0"));
    let log = bench.runtime.logs(WEB, 0, None, 10_000).await.unwrap().text;
    assert!(String::from_utf8_lossy(&log).contains("bye\n"), "{}", String::from_utf8_lossy(&log));
    bench.assert_gone();
}

async fn stop_repeats_request_until_init_handles_it() {
    let bench = LxcBench::new().await;
    let script =
        "trap '' INT; echo $$ > /main; sleep 1; trap 'exit 0' TERM; while :; do sleep 0.05; done";
    bench.runtime.start(bench.shell_order(script, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    bench.runtime.stop(WEB, Span::from_secs(60)).await.unwrap();
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("exit status 0"));
    bench.assert_gone();
}

async fn stop_kills_init_without_handler_immediately() {
    let bench = LxcBench::new().await;
    let command = ["/bin/sleep", "1000"].map(str::to_owned).into();
    bench.runtime.start(Start { command, ..bench.order(1) }).await.unwrap();
    let stop = bench.runtime.stop(WEB, Span::from_secs(3600));
    let stopped = tokio::time::timeout(std::time::Duration::from_secs(60), stop).await.unwrap();
    assert_eq!(stopped.unwrap(), StopOutcome::Ended);
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("signal 9"));
    bench.assert_gone();
}

async fn stop_kills_init_that_ignores_request() {
    let bench = LxcBench::new().await;
    let script = TREE.replace("trap '' TERM PWR INT", "trap : TERM PWR INT");
    // The kill first forbids new processes, and a shell exits by itself if it cannot fork.
    let script = script.replace("sleep 0.05", "wait");
    bench.runtime.start(bench.shell_order(&script, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    wait_until(async || bench.running_pids().len() >= 4).await;
    let stopped = bench.runtime.stop(WEB, Span::from_ms(200)).await;
    assert_eq!(stopped.unwrap(), StopOutcome::Killed);
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.last_exit.as_deref(), Some("signal 9"));
    bench.assert_gone();
}

async fn deadline_is_enforced_without_daemon() {
    let mut bench = LxcBench::new().await;
    let daemon = open(bench.root.path()).await;
    daemon.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    daemon.arm(WEB, soon(3000)).await.unwrap();
    drop(daemon);
    wait_until(async || bench.record()["status"]["state"] == "stopped").await;
    bench.assert_gone();
    bench.reopen().await;
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Stopped);
}

async fn deadline_is_enforced_when_launcher_hangs() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    signal(bench.launcher_pid(), Signal::STOP);
    bench.runtime.arm(WEB, soon(3000)).await.unwrap();
    wait_until(async || bench.record()["status"]["state"] == "stopped").await;
    bench.assert_gone();
}

async fn processes_of_killed_keeper_are_found_and_terminated() {
    let mut bench = LxcBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    kill(bench.keeper_pid());
    bench.reopen().await;
    let found = wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    assert_eq!(found.last_exit.as_deref(), Some("its keeper was killed"));
    bench.assert_gone();
    bench.runtime.start(bench.order(1)).await.unwrap();
    // Stop the program that creates the container, so that it cannot end the container when the keeper dies.
    signal(bench.launcher_pid(), Signal::STOP);
    kill(bench.keeper_pid());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn hanging_keeper_is_killed_with_its_grain() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    signal(bench.keeper_pid(), Signal::STOP);
    bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    bench.assert_gone();
}

async fn container_restarts_when_launcher_is_killed() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    let before = bench.running_pids();
    kill(bench.launcher_pid());
    let down = wait_for_state(&bench.runtime, InstanceState::BackingOff).await;
    assert_eq!(down.last_exit.as_deref(), Some("signal 9"));
    let back = wait_for_state(&bench.runtime, InstanceState::Running).await;
    assert_eq!(back.restarts, 1);
    // The old processes may have been ending until the restart.
    assert!(!before.iter().any(|pid| crate::bench::is_alive(*pid)));
    bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    bench.assert_gone();
}

async fn stop_finds_cgroup_when_record_is_damaged() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.shell_order(TREE, 1)).await.unwrap();
    bench.wait_for_line("main").await;
    let (groups, path) =
        (bench.cgroup_dirs(), bench.root.path().join(format!("run/{WEB}/keeper.json")));
    assert!(!groups.is_empty());
    signal(bench.launcher_pid(), Signal::STOP);
    kill(bench.keeper_pid());
    fs::write(&path, "{").unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    assert_eq!(bench.running_pids(), Vec::<i32>::new());
    assert!(!groups.iter().any(|group| group.exists()));
}

async fn start_reports_missing_init_without_retry() {
    let bench = LxcBench::new().await;
    fs::remove_file(bench.rootfs().join("sbin/init")).unwrap();
    let refused = bench.runtime.start(bench.boot_order(1)).await.unwrap_err().cause;
    let RuntimeCause::Program { program, source } = refused else { panic!("{refused:?}") };
    assert_eq!((program.as_str(), source.kind()), ("/sbin/init", std::io::ErrorKind::NotFound));
    let found = instance(&bench.runtime).await.unwrap();
    assert_eq!(found.state, InstanceState::Stopped);
    bench.assert_gone();
    let above = bench.root.path();
    fs::set_permissions(above, std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let refused = bench.runtime.start(bench.order(1)).await.unwrap_err().cause.to_string();
    assert!(refused.contains("chmod o+x"), "{refused}");
}

async fn start_needs_prepared_root_fs() {
    let bench = LxcBench::new().await;
    let system = scrap_host::runtime::System {
        ids: scrap_host::os::ids::IdRange { base: 70_000, count: 65_536 },
        ..bench.system()
    };
    let order = Start { system: Some(system), ..bench.order(1) };
    let refused = bench.runtime.start(order).await.unwrap_err().cause.to_string();
    assert!(refused.contains("/etc/subuid") && refused.contains("root:70000:65536"), "{refused}");
    fs::remove_file(bench.data().join(".scrap-ids")).unwrap();
    let refused = bench.runtime.start(bench.order(1)).await.unwrap_err().cause.to_string();
    assert!(refused.contains("prepare"), "{refused}");
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn data_of_another_grain_starts_with_the_ids_of_the_new_one() {
    let bench = LxcBench::new().await;
    let (ids, _claim) = claim_ids();
    let source = scrap_schema::id::GrainId(2);
    bench.runtime.prepare(source, &bench.data(), ids).await.unwrap();
    bench.runtime.start(bench.order(1)).await.unwrap_err();
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    bench.runtime.start(bench.order(1)).await.unwrap();
    let (user, _) = bench.run_inside(&["id", "-u"]).await;
    assert_eq!(user.trim(), "0");
    assert!(!bench.running_pids().is_empty());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn users_are_those_of_the_grain() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    for (user, shown) in [("www", "33 34"), ("33:7", "33 7"), ("5", "5 5")] {
        let script = "while read name first second rest; do case $name in \
            Uid:) u=$second;; Gid:) g=$second;; esac; done < /proc/self/status; echo $u $g";
        let order = Exec { user: Some(user.to_owned()), ..exec(&["sh", "-c", script]) };
        let output =
            bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), shown, "{user}");
    }
    std::os::unix::fs::symlink("busybox", bench.rootfs().join("bin/su")).unwrap();
    fs::write(bench.rootfs().join("etc/group"), "root:x:0:\nwww:x:34:\nmail:x:8:www\n").unwrap();
    for (user, shown) in [
        (None, "0 0 /root root"),
        (Some("www"), "33 34 8 / www"),
        (Some("33"), "33 34 8 / www"),
        (Some("33:7"), "33 7 / www"),
    ] {
        // Every user can open its pipes again.
        let script = "echo $(id -u) $(id -G) $HOME $USER >/proc/self/fd/1";
        let order = Exec { user: user.map(str::to_owned), ..exec(&["sh", "-c", script]) };
        let output =
            bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), shown, "{user:?}: {output:?}");
    }
    for user in ["nobody-here", "-u", "", "a\nb"] {
        let order = Exec { user: Some(user.to_owned()), ..exec(&["true"]) };
        let refused = bench.runtime.exec(order).await.unwrap_err().cause;
        assert!(matches!(refused, RuntimeCause::NoUser { .. }), "{user:?}: {refused:?}");
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn files_are_copied_with_the_ids_of_the_grain() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let create = "mkdir /box; echo hello >/box/mail; /bin/busybox chown -R 997:998 /box";
    assert_eq!(bench.run_inside(&["sh", "-c", create]).await, (String::new(), Some(0)));
    crate::bench::copy_folder(&bench.runtime, "/box", "/copy").await;
    let about = fs::metadata(bench.rootfs().join("copy/box/mail")).unwrap();
    let base = bench.ids.base;
    assert_eq!((about.len(), about.uid(), about.gid()), (6, base + 997, base + 998));
    // A copy that waits for its input ends with the grain.
    let copy = FileCopy::Write(CopyTarget { path: "/waits".to_owned(), name: None }, None);
    let mut child = bench.runtime.copy(WEB, &copy).await.unwrap().child;
    let _input = child.stdin.take();
    let file = bench.rootfs().join("waits");
    wait_until(async || file.exists()).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    wait_until(async || child.try_wait().unwrap().is_some()).await;
    bench.assert_gone();
}

async fn grain_can_have_one_million_ids() {
    let mut bench = LxcBench::new().await;
    bench.ids = last_ids(1_000_000);
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    bench.runtime.start(bench.order(1)).await.unwrap();
    let change = "echo x > /file && /bin/busybox chown 200000:999999 /file";
    assert_eq!(bench.run_inside(&["sh", "-c", change]).await, (String::new(), Some(0)));
    let about = fs::metadata(bench.rootfs().join("file")).unwrap();
    assert_eq!((about.uid(), about.gid()), (bench.ids.base + 200_000, bench.ids.base + 999_999));
    let order = Exec { user: Some("200000".to_owned()), ..exec(&["id", "-u"]) };
    let output = bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "200000\n");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn container_without_network_has_loopback() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let order = exec(&["sh", "-c", "cd /sys/class/net && echo * && cat lo/flags"]);
    let output = bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "lo\n0x9\n",
        "only the loopback interface, which is up"
    );
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn dropped_exec_terminates_process_in_container() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let child = bench
        .runtime
        .exec(exec(&["sh", "-c", "echo $$ > /beside; exec sleep 1000"]))
        .await
        .unwrap();
    bench.wait_for_line("beside").await;
    let sleeps = || {
        let names =
            bench.running_pids().into_iter().map(|pid| fs::read(format!("/proc/{pid}/cmdline")));
        names.filter(|name| name.as_ref().is_ok_and(|name| name.ends_with(b"1000\0"))).count()
    };
    wait_until(async || sleeps() == 1).await;
    drop(child);
    wait_until(async || sleeps() == 0).await;
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Running);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn frozen_container_is_suspended_and_can_be_stopped() {
    let bench = LxcBench::new().await;
    let script = "i=0; while :; do i=$((i+1)); echo $i > /tick.new; mv /tick.new /tick; done";
    let script = script.replace("mv /tick.new /tick", "cat /tick.new > /tick");
    bench.runtime.start(bench.shell_order(&script, 1)).await.unwrap();
    bench.wait_for_line("tick").await;
    let tick = || fs::read_to_string(bench.rootfs().join("tick")).unwrap();
    bench.runtime.freeze(WEB).await.unwrap();
    bench.runtime.freeze(WEB).await.unwrap();
    let held = tick();
    let refused = bench.runtime.exec(exec(&["true"])).await.unwrap_err().cause.to_string();
    assert!(refused.contains("frozen"), "{refused}");
    let state = |pid: &i32| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    assert!(bench.running_pids().iter().all(|pid| !state(pid).contains("R (running)")));
    assert_eq!(tick(), held);
    bench.runtime.thaw(WEB).await.unwrap();
    bench.runtime.thaw(WEB).await.unwrap();
    wait_until(async || !tick().is_empty() && tick() != held).await;
    bench.runtime.freeze(WEB).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn environment_matches_start_request() {
    let bench = LxcBench::new().await;
    let mut order = bench.shell_order(
        "env > /env.new; echo >> /env.new; cat /env.new > /env; while :; do sleep 1; done",
        1,
    );
    order.env.insert("ODD".to_owned(), " \"two\"  words' ".to_owned());
    order.env.insert("LD_PRELOAD_NOT".to_owned(), "x".to_owned());
    bench.runtime.start(order).await.unwrap();
    let text = bench.wait_for_line("env").await;
    let mut names: Vec<&str> =
        text.lines().filter_map(|line| Some(line.split_once('=')?.0)).collect();
    names.sort_unstable();
    names.retain(|name| !["_", "PWD", "SHLVL", "OLDPWD"].contains(name));
    assert_eq!(names, ["GREETING", "LD_PRELOAD_NOT", "ODD", "PATH", "container"]);
    assert!(text.contains("ODD= \"two\"  words' \n"), "{text}");
    let refused = bench.shell_order("true", 2);
    let env = [("KEY".to_owned(), "one\ntwo".to_owned())].into();
    let refused =
        bench.runtime.start(Start { env, ..refused }).await.unwrap_err().cause.to_string();
    assert!(refused.contains("KEY"), "{refused}");
    let mut order = exec(&["sh", "-c", "env; ls -l /proc/self/fd"]);
    order.env.insert("LD_PRELOAD".to_owned(), "/no/such".to_owned());
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.runtime.start(bench.order(2)).await.unwrap();
    let output = bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains("LD_PRELOAD=/no/such\n") && !text.contains("SCRAP_INSTANCE"), "{text}");
    assert!(
        !text.contains("/run/") && !text.contains("socket"),
        "files of the host are open: {text}"
    );
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn services_are_empty_without_service_manager() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    assert_eq!(bench.runtime.services(WEB).await.unwrap(), []);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}
