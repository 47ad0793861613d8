//! Tests a complete Debian system: it boots, supervises its services, and halts through its own init.
//!
//! Needs containers, and `SCRAP_TEST_LXC_DEBIAN`: the archive that the template recipe of the lab creates.

use std::path::{Path, PathBuf};
use std::time::Instant;

use scrap_host::runtime::{Activity, Listener, Runtime, ServiceAction};
use scrap_schema::unit::Span;

use crate::bench::{Bench, WEB, instance, wait_until};
use crate::container::{LxcBench, exec};

#[expect(clippy::disallowed_methods, reason = "the test unpacks an archive with `tar`")]
fn unpack(archive: &Path, to: &Path) {
    let mut tar = std::process::Command::new("tar");
    tar.args(["--numeric-owner", "--same-permissions", "-xf"]).arg(archive).arg("-C").arg(to);
    assert!(tar.status().unwrap().success());
}

impl LxcBench {
    /// Returns the response of the web server inside the container, if there is one.
    async fn front_page(&self) -> Option<String> {
        let get = ["busybox", "wget", "-q", "-O", "-", "http://127.0.0.1/"];
        let (text, code) = self.run_inside(&get).await;
        (code == Some(0)).then_some(text)
    }

    /// Returns the pid that runit reports for nginx.
    async fn nginx_pid(&self) -> Option<i32> {
        let (text, _) = self.run_inside(&["sv", "status", "nginx"]).await;
        // The output has the form `run: nginx: (pid 31) 5s`.
        let pid = text.strip_prefix("run: ")?.split_once("(pid ")?.1.split_once(')')?.0;
        pid.parse().ok()
    }

    async fn check_restart_of_nginx(&self) {
        let before = self.nginx_pid().await.unwrap();
        self.runtime.restart_service(WEB, "nginx").await.unwrap();
        wait_until(async || self.nginx_pid().await.is_some_and(|after| after != before)).await;
        let listener = async || self.runtime.listener(WEB, 80, None).await.unwrap();
        wait_until(async || listener().await == Listener::Grain).await;
        let control =
            |action| self.runtime.control_service(WEB, "nginx", action, Span::from_secs(0));
        control(ServiceAction::Stop).await.unwrap();
        assert_eq!(self.nginx_pid().await, None);
        control(ServiceAction::Start).await.unwrap();
        wait_until(async || listener().await == Listener::Grain).await;
        assert!(self.runtime.restart_service(WEB, "no-such-service").await.is_err());
        // A start script whose program keeps the output open.
        let script = "printf '#!/bin/sh\nsleep 600 &\n' > /etc/init.d/lasting
            chmod +x /etc/init.d/lasting";
        assert_eq!(self.run_inside(&["sh", "-c", script]).await.1, Some(0));
        self.runtime.restart_service(WEB, "lasting").await.unwrap();
    }

    /// Locks a file as dpkg does, with `fcntl`.
    async fn check_lock_of_dpkg(&self) {
        assert!(!self.runtime.is_installing(WEB).await.unwrap());
        let script = "open(F, '>', '/var/lib/dpkg/lock-frontend') or die;
            my $lock = pack('s s x4 q q i x4', 1, 0, 0, 0, 0);
            fcntl(F, 6, $lock) or die; sleep 600";
        let locked = self.runtime.exec(exec(&["perl", "-e", script])).await.unwrap();
        wait_until(async || self.runtime.is_installing(WEB).await.unwrap()).await;
        drop(locked);
        wait_until(async || !self.runtime.is_installing(WEB).await.unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs lxc"]
async fn debian_boots_reports_services_and_halts() {
    let archive = PathBuf::from(std::env::var_os("SCRAP_TEST_LXC_DEBIAN").unwrap());
    let bench = LxcBench::new().await;
    std::fs::remove_dir_all(bench.rootfs()).unwrap();
    std::fs::remove_file(bench.data().join(".scrap-ids")).unwrap();
    std::fs::create_dir(bench.rootfs()).unwrap();
    unpack(&archive, &bench.rootfs());
    let began = Instant::now();
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    println!("prepared in {:?}", began.elapsed());
    let began = Instant::now();
    bench.runtime.start(bench.boot_order(1)).await.unwrap();
    println!("init runs after {:?}", began.elapsed());
    // The container has a loopback interface, but it is down.
    let lo_up = ["busybox", "ip", "link", "set", "lo", "up"];
    wait_until(async || bench.run_inside(&lo_up).await.1 == Some(0)).await;
    wait_until(async || bench.front_page().await.is_some()).await;
    println!("the web server responds after {:?}", began.elapsed());
    assert_eq!(bench.front_page().await.as_deref(), Some("a grain of Debian\n"));
    let services = bench.runtime.services(WEB).await.unwrap();
    let nginx = services.iter().find(|service| service.name == "nginx").unwrap();
    assert_eq!((nginx.activity, nginx.words.as_str()), (Activity::Active, "run"), "{services:?}");
    let (output, _) = bench.run_inside(&["sv", "down", "nginx"]).await;
    wait_until(async || {
        let services = bench.runtime.services(WEB).await.unwrap();
        services.iter().any(|service| service.name == "nginx" && service.words.starts_with("down"))
    })
    .await;
    let (again, code) = bench.run_inside(&["sv", "up", "nginx"]).await;
    assert_eq!(code, Some(0), "{output} {again}");
    wait_until(async || bench.front_page().await.is_some()).await;
    // runit restarts a service that ends.
    let before = bench.nginx_pid().await.unwrap();
    let (output, code) = bench.run_inside(&["busybox", "kill", "-9", &before.to_string()]).await;
    assert_eq!(code, Some(0), "{output}");
    wait_until(async || bench.nginx_pid().await.is_some_and(|after| after != before)).await;
    bench.check_restart_of_nginx().await;
    bench.check_lock_of_dpkg().await;
    // The container has its own users, mapped to the uid range of the grain.
    let (text, code) = bench.run_inside(&["su", "-s", "/bin/sh", "-c", "id -u", "nobody"]).await;
    assert_eq!((text.trim(), code), ("65534", Some(0)));
    println!("{:?}", bench.runtime.usage(WEB).await.unwrap());
    let began = Instant::now();
    bench.runtime.stop(WEB, Span::from_secs(60)).await.unwrap();
    println!("stopped in {:?}", began.elapsed());
    let found = instance(&bench.runtime).await.unwrap();
    let log = bench.runtime.logs(WEB, 0, Some(20), 10_000).await.unwrap().text;
    let log = String::from_utf8_lossy(&log);
    assert_eq!(found.last_exit.as_deref(), Some("exit status 0"), "{log}");
    bench.assert_gone();
}
