//! Tests what a container finds in its own file system: its host name, its limits, and mounts as systemd makes them for
//! sandboxed services.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use scrap_host::runtime::{Listener, Runtime, Start};
use scrap_schema::spec::Limits;
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::bench::{Bench, WEB, wait_until};
use crate::container::{LxcBench, contained, exec};

const GRACE: Span = Span::from_secs(20);

mod contained_tests {
    super::contained! {
        container_finds_its_host_name
        shared_memory_has_a_limit
        nproc_follows_the_processor_limit
        services_can_have_mounts_of_their_own
        listening_port_is_found_in_a_container
        program_in_a_container_is_reached_at_localhost
    }
}

async fn container_finds_its_host_name() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let (text, code) = bench.run_inside(&["cat", "/etc/hostname", "/etc/hosts"]).await;
    assert_eq!((text.lines().next(), code), (Some("web"), Some(0)), "{text}");
    assert!(text.ends_with("127.0.1.1\tweb\n"), "{text}");
    // Root of the container can change the files.
    let change = ["sh", "-c", "echo mail > /etc/hostname"];
    assert_eq!(bench.run_inside(&change).await, (String::new(), Some(0)));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.runtime.start(bench.order(2)).await.unwrap();
    assert_eq!(fs::read_to_string(bench.rootfs().join("etc/hostname")).unwrap(), "mail\n");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn nproc_follows_the_processor_limit() {
    let bench = LxcBench::new().await;
    bench.runtime.start(Start { cpu: MilliCpu(500), ..bench.order(1) }).await.unwrap();
    assert_eq!(bench.run_inside(&["nproc"]).await, ("1\n".to_owned(), Some(0)));
    let machine = rustix::thread::sched_getaffinity(None).unwrap().count();
    for (cpu, expected) in [(1500, machine.min(2)), (1000, 1)] {
        let limits = Limits { cpu: MilliCpu(cpu), ..Limits::default() };
        bench.runtime.set_limits(WEB, limits).await.unwrap();
        assert_eq!(bench.run_inside(&["nproc"]).await, (format!("{expected}\n"), Some(0)));
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn shared_memory_has_a_limit() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(64 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let (text, _) = bench.run_inside(&["ls", "-ld", "/dev/shm"]).await;
    assert!(text.starts_with("drwxrwxrwt"), "{text}");
    let (text, _) = bench.run_inside(&["grep", " /dev/shm ", "/proc/self/mounts"]).await;
    assert!(text.contains("size=32768k") && text.contains("nosuid,nodev"), "{text}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs lxcfs"]
async fn lxcfs_shows_the_memory_limit() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(64 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let (text, _) = bench.run_inside(&["grep", "MemTotal", "/proc/meminfo"]).await;
    assert_eq!(text.split_ascii_whitespace().nth(1), Some("65536"), "{text}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn services_can_have_mounts_of_their_own() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    // The mounts for `PrivateTmp=` and `ProtectSystem=`.
    let script = "mount --make-rslave / && mount --bind /root /root && mount -t tmpfs none /tmp && \
        mount -o remount,bind,ro none /tmp && ! touch /tmp/x 2>/dev/null";
    let (text, code) = bench.run_inside(&["unshare", "-m", "sh", "-c", script]).await;
    assert_eq!(code, Some(0), "{text}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn listening_port_is_found_in_a_container() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let found = async || bench.runtime.listener(WEB, 8025, None).await.unwrap();
    assert_eq!(found().await, Listener::NoProgram);
    let listen = exec(&["/bin/busybox", "nc", "-l", "-p", "8025"]);
    let listener = bench.runtime.exec(listen).await.unwrap();
    wait_until(async || found().await == Listener::Grain).await;
    drop(listener);
    wait_until(async || found().await == Listener::NoProgram).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn program_in_a_container_is_reached_at_localhost() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let listen = exec(&["/bin/busybox", "nc", "-l", "-p", "8026"]);
    let mut listener = bench.runtime.exec(listen).await.unwrap();
    let found = async || bench.runtime.listener(WEB, 8026, None).await.unwrap();
    wait_until(async || found().await == Listener::Grain).await;
    let addresses = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)];
    let mut connection = bench.runtime.connect(WEB, 8026, addresses).await.unwrap();
    connection.write_all(b"hello").await.unwrap();
    let mut received = [0; 5];
    let output = listener.child.stdout.as_mut().unwrap();
    output.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"hello");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}
