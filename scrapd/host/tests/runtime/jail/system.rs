//! Tests a jail as a system: its rc scripts, services, devices, secrets, limits and network.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;

use scrap_host::runtime::{
    Activity, Device, Exec, InstanceState, Listener, Mount, Runtime, RuntimeCause, Start,
    StopOutcome, System,
};
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu};
use tokio::io::AsyncReadExt as _;

use super::{GRACE, JailBench};
use crate::bench::{Bench, WEB, instance, is_alive, kill, wait_for_state, wait_until};

jailed! {
    jail_runs_from_rc_to_rc_shutdown
    jail_without_processes_is_started_again
    services_are_listed_and_restarted
    jail_gets_its_name_devices_and_secrets
    jail_gets_its_mounts_and_additional_devices
    files_are_copied_inside_the_jail
    login_shell_is_started_without_an_option
    package_upgrade_is_detected_while_it_runs
    limits_change_and_apply_after_a_restart
    port_is_found_and_reached_inside
    missing_program_is_reported_and_leaves_nothing
}

/// Stands for service(8). `web` is a daemon, `tidy` and `rotate` run once, and `mail` has crashed.
const SERVICE: &str = r#"#!/bin/sh
case "$1 $2" in
'-e ') echo /etc/rc.d/tidy; echo /etc/rc.d/rotate; echo /usr/local/etc/rc.d/web; echo /usr/local/etc/rc.d/mail ;;
'web start') sleep 1000 >/dev/null 2>&1 & echo $! >/web.pid ;;
'web stop') kill "$(cat /web.pid)" ;;
'web restart') "$0" web stop; "$0" web start ;;
'web status') kill -0 "$(cat /web.pid)" ;;
'tidy status') echo "/etc/rc.d/tidy: unknown directive 'status'." >&2; exit 1 ;;
*' status') echo "$1 is not running."; exit 1 ;;
*) exit 1 ;;
esac"#;

/// Boots a system with one service and one other daemon.
async fn boot() -> JailBench {
    let bench = JailBench::new().await;
    bench.write_file("usr/sbin/service", SERVICE);
    bench.write_file("etc/rc", "service web start; sleep 1000 & echo $! >/other.pid; echo booted");
    bench.write_file("etc/rc.shutdown", "service web stop && echo \"halted $1\"");
    bench.runtime.start(Start { command: Vec::new(), ..bench.shell_order("") }).await.unwrap();
    wait_until(async || bench.log().await == "booted\n").await;
    bench
}

async fn jail_runs_from_rc_to_rc_shutdown() {
    let mut bench = boot().await;
    wait_until(async || bench.pids().len() == 2).await;
    bench.reopen().await;
    assert_eq!(instance(&bench.runtime).await.unwrap().state, InstanceState::Running);
    assert_eq!(bench.runtime.usage(WEB).await.unwrap().processes, 2);
    assert_eq!(bench.runtime.stop(WEB, GRACE).await.unwrap(), StopOutcome::Ended);
    assert_eq!(bench.log().await, "booted\nhalted jail\n");
    bench.assert_gone();
}

async fn jail_without_processes_is_started_again() {
    let bench = boot().await;
    kill(bench.pid_in("web.pid").await);
    kill(bench.pid_in("other.pid").await);
    let log = "booted\njail: no process is left; enable a service in /etc/rc.conf. To edit this file, run the jail with `command: [/bin/sleep, '3600']` in its manifest\nbooted\n";
    wait_until(async || bench.log().await == log).await;
    assert_eq!(instance(&bench.runtime).await.unwrap().restarts, 1);
    assert_eq!(bench.mounts(), ["/dev", "/dev/fd"]);
}

async fn files_are_copied_inside_the_jail() {
    let bench = boot().await;
    std::os::unix::fs::symlink("/usr/sbin", bench.rootfs().join("programs")).unwrap();
    crate::bench::copy_folder(&bench.runtime, "/programs", "/copy").await;
    assert_eq!(fs::read_to_string(bench.rootfs().join("copy/programs/service")).unwrap(), SERVICE);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn services_are_listed_and_restarted() {
    let bench = boot().await;
    bench.write_file("etc/rc.d/rotate", "command=/bin/rotate\nstop_cmd=\":\"\n");
    bench.write_file("usr/local/etc/rc.d/mail", "command=/bin/mail\nstop_cmd=\"mail_stop\"\n");
    let services = bench.runtime.services(WEB).await.unwrap();
    let states: Vec<_> = services.iter().map(|it| (it.name.as_str(), it.activity)).collect();
    let (active, failed) = (Activity::Active, Activity::Failed);
    assert_eq!(states, [("mail", failed), ("rotate", active), ("tidy", active), ("web", active)]);
    let before = bench.pid_in("web.pid").await;
    bench.runtime.restart_service(WEB, "web").await.unwrap();
    let after = bench.pid_in("web.pid").await;
    assert!(after != before && is_alive(after));
    bench.runtime.restart_service(WEB, "mail").await.unwrap_err();
    // This process does not descend from the keeper.
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn jail_gets_its_name_devices_and_secrets() {
    let bench = JailBench::new().await;
    let secrets = tempfile::tempdir().unwrap();
    fs::write(secrets.path().join("key"), "secret\n").unwrap();
    let system =
        System { mounts: vec![Mount::read_only(secrets.path(), "/run/secrets")], ..bench.system() };
    bench.runtime.start(Start { system: Some(system), ..bench.order(1) }).await.unwrap();
    let script =
        "hostname; cat /run/secrets/key; rm -f /run/secrets/key 2>/dev/null || echo read-only
        [ -c /dev/null ] && echo null; [ -e /dev/zfs ] || echo no zfs; echo \"$SCRAP_INSTANCE\"";
    assert_eq!(bench.run_inside(None, script).await, "web\nsecret\nread-only\nnull\nno zfs\n\n");
    assert_eq!(bench.run_inside(Some("80:81"), "id -u; id -g").await, "80\n81\n");
    let hosts = fs::read_to_string(bench.rootfs().join("etc/hosts")).unwrap();
    assert!(hosts.contains("127.0.0.1\tweb"), "{hosts}");
    assert_eq!(fs::metadata(bench.data()).unwrap().permissions().mode() & 0o777, 0o700);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn jail_gets_its_mounts_and_additional_devices() {
    let bench = JailBench::new().await;
    let shared = tempfile::tempdir().unwrap();
    let mounts = vec![Mount { is_writable: true, ..Mount::read_only(shared.path(), "/srv/box") }];
    let devices = vec![Device { name: "full".to_owned(), source: Some("/dev/full".into()) }];
    let system = System { mounts, devices, ..bench.system() };
    bench.runtime.start(Start { system: Some(system), ..bench.order(1) }).await.unwrap();
    let script = "echo new >/srv/box/a; [ -c /dev/full ] && echo full";
    assert_eq!(bench.run_inside(None, script).await, "full\n");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
    assert_eq!(fs::read_to_string(shared.path().join("a")).unwrap(), "new\n");
}

async fn login_shell_is_started_without_an_option() {
    let bench = boot().await;
    bench.write_file("etc/profile", "echo \"profile of $0\"");
    let command = ["/bin/sh", "-l"].map(str::to_owned).into();
    let exec = Exec { grain: WEB, command, env: [].into(), tty: None, user: None };
    let mut shell = bench.runtime.exec(exec).await.unwrap().child;
    drop(shell.stdin.take());
    assert_eq!(shell.wait_with_output().await.unwrap().stdout, b"profile of -sh\n");
}

async fn package_upgrade_is_detected_while_it_runs() {
    let bench = boot().await;
    bench.write_file("usr/sbin/pkg", "#!/bin/sh\nread answer");
    let is_installing = async || bench.runtime.is_installing(WEB).await.unwrap();
    assert!(!is_installing().await);
    let command = ["pkg", "upgrade"].map(str::to_owned).into();
    let exec = Exec { grain: WEB, command, env: [].into(), tty: None, user: None };
    let mut pkg = bench.runtime.exec(exec).await.unwrap().child;
    wait_until(is_installing).await;
    drop(pkg.stdin.take());
    pkg.wait().await.unwrap();
    assert!(!is_installing().await);
}

async fn limits_change_and_apply_after_a_restart() {
    let bench = JailBench::new().await;
    bench.runtime.start(Start { memory: Bytes(64 << 20), ..bench.order(1) }).await.unwrap();
    assert_eq!(bench.limits(), ["maxproc:deny=200", "memoryuse:deny=67108864"]);
    wait_until(async || bench.runtime.usage(WEB).await.unwrap().memory > Bytes(4096)).await;
    let limits = Limits { cpu: MilliCpu(500), memory: Bytes(4096), pids: 300, ..Limits::default() };
    let refused = bench.runtime.set_limits(WEB, limits).await.unwrap_err();
    assert!(refused.cause.to_string().contains("more than the new limit"), "{refused:?}");
    let expected = ["maxproc:deny=300", "memoryuse:deny=67108864", "pcpu:deny=50"];
    assert_eq!(bench.limits(), expected);
    bench.crash();
    wait_until(async || instance(&bench.runtime).await.unwrap().restarts == 1).await;
    bench.print_from_grain("again\n");
    wait_until(async || bench.log().await == "again\n").await;
    assert_eq!(bench.limits(), expected);
}

async fn port_is_found_and_reached_inside() {
    let bench = JailBench::new().await;
    let port = if scrap_host::runtime::jail::IS_EMULATED { "-p 2525" } else { "2525" };
    let script = format!("trap 'exit 0' TERM; (echo hello; sleep 1000) | nc -l {port} & wait");
    bench.runtime.start(bench.shell_order(&script)).await.unwrap();
    let (r, local) = (&bench.runtime, Ipv4Addr::LOCALHOST.into());
    wait_until(async || r.listener(WEB, 2525, Some(local)).await.unwrap() == Listener::Grain).await;
    assert_eq!(r.listener(WEB, 2526, None).await.unwrap(), Listener::NoProgram);
    let mut text = [0; 6];
    r.connect(WEB, 2525, vec![local]).await.unwrap().read_exact(&mut text).await.unwrap();
    assert_eq!(&text, b"hello\n");
}

async fn missing_program_is_reported_and_leaves_nothing() {
    let bench = JailBench::new().await;
    let order = Start { command: vec!["/usr/local/bin/nothing".to_owned()], ..bench.order(1) };
    let cause = bench.runtime.start(order).await.unwrap_err().cause;
    assert!(
        matches!(&cause, RuntimeCause::Program { program, .. } if program.ends_with("nothing"))
    );
    wait_for_state(&bench.runtime, InstanceState::Stopped).await;
    bench.assert_gone();
}
