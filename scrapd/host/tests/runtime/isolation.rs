//! Tests what root inside a grain cannot do to the machine and to other grains.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use scrap_host::runtime::{Device, Mount, Runtime, Start, System};
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use crate::bench::{Bench, WEB, wait_until};
use crate::container::{LxcBench, contained, exec};

const GRACE: Span = Span::from_secs(20);

mod contained_tests {
    super::contained! {
        memory_is_limited
        process_count_is_limited
        cpu_time_is_limited
        fork_bomb_ends_with_its_grain
        container_cannot_modify_host
        links_in_container_change_nothing_outside
        two_grains_share_no_users
        container_gets_its_mounts_and_devices
        host_users_cannot_access_grain_files
    }
}

async fn memory_is_limited() {
    let bench = LxcBench::new().await;
    let order = Start { memory: Bytes(48 << 20), ..bench.order(1) };
    bench.runtime.start(order).await.unwrap();
    let (text, code) =
        bench.run_inside(&["dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"]).await;
    assert_eq!(code, Some(137), "the program must be killed: {text}");
    let counts = |folder: PathBuf| {
        let read = |name: &str| fs::read_to_string(folder.join("system").join(name));
        let text =
            [read("memory.events"), read("memory.oom_control")].map(Result::unwrap_or_default);
        text.concat()
            .lines()
            .any(|line| line.strip_prefix("oom_kill ").is_some_and(|count| count != "0"))
    };
    assert!(bench.cgroup_dirs().into_iter().any(counts), "the kernel must count an OOM kill");
    let (text, code) =
        bench.run_inside(&["dd", "if=/dev/zero", "of=/dev/null", "bs=4M", "count=1"]).await;
    assert_eq!(code, Some(0), "{text}");
    assert!(bench.runtime.usage(WEB).await.unwrap().memory.0 <= 48 << 20);
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn process_count_is_limited() {
    let bench = LxcBench::new().await;
    let system = scrap_host::runtime::System { pids: 20, ..bench.system() };
    bench.runtime.start(Start { system: Some(system), ..bench.order(1) }).await.unwrap();
    let script =
        "i=0; while [ $i -lt 60 ]; do sleep 1000 >/dev/null 2>&1 & i=$((i+1)); done; echo all";
    let (text, _) = bench.run_inside(&["sh", "-c", script]).await;
    assert!(text.contains("can't fork") && !text.contains("all\n"), "{text}");
    let usage = bench.runtime.usage(WEB).await.unwrap();
    assert!((10..=20).contains(&usage.processes), "{usage:?}");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
}

async fn cpu_time_is_limited() {
    let bench = LxcBench::new().await;
    let busy = "while :; do :; done";
    let order = Start { cpu: MilliCpu(100), ..bench.shell_order(busy, 1) };
    bench.runtime.start(order).await.unwrap();
    let throttled = |folder: PathBuf| {
        let text = fs::read_to_string(folder.join("system/cpu.stat")).unwrap_or_default();
        text.lines()
            .any(|line| line.strip_prefix("nr_throttled ").is_some_and(|count| count != "0"))
    };
    wait_until(async || bench.cgroup_dirs().into_iter().any(throttled)).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn fork_bomb_ends_with_its_grain() {
    let bench = LxcBench::new().await;
    let system = scrap_host::runtime::System { pids: 200, ..bench.system() };
    let bomb = "trap : TERM; b() { b | b & }; b 2>/dev/null; echo $$ > /main; while :; do b 2>/dev/null; done";
    bench
        .runtime
        .start(Start { system: Some(system), ..bench.shell_order(bomb, 1) })
        .await
        .unwrap();
    wait_until(async || bench.runtime.usage(WEB).await.unwrap().processes > 100).await;
    bench.runtime.stop(WEB, Span::from_ms(100)).await.unwrap();
    bench.assert_gone();
}

async fn container_cannot_modify_host() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    // Each of these commands must fail with a message.
    for attempt in [
        "mknod /tmp/disk b 8 0",
        "mknod /tmp/mem c 1 1",
        "echo x > /proc/sys/kernel/core_pattern",
        "echo x > /proc/sys/kernel/hostname",
        "echo b > /proc/sysrq-trigger",
        "echo 1 > /sys/kernel/profiling",
        "mount -o remount,rw /proc/sys; echo x > /proc/sys/kernel/core_pattern",
        "mount -o remount,rw /proc/sys; echo 1 > /proc/sys/vm/drop_caches",
        "mount -o remount,rw /sys; echo 1 > /sys/kernel/profiling",
        "mount -t ext4 /dev/vda /tmp",
        "mount -t devtmpfs x /tmp",
        "mount -t debugfs x /tmp",
        "unshare -U true",
        "test $(head -c 1 /proc/kcore | wc -c) = 1",
        "cat /proc/kmsg",
        "cd /sys/fs/cgroup; [ -e memory.max ] && f=memory.max || f=memory/memory.limit_in_bytes; echo 99999999 >$f",
        "ls /proc/1/cwd/../../../../../home/.",
        "cat /etc/shadow",
    ] {
        let (text, code) = bench.run_inside(&["sh", "-c", attempt]).await;
        assert_ne!(code, Some(0), "{attempt}: {text}");
    }
    // A cgroup file system may be mounted inside, but shows only the cgroup of the grain.
    let script = "mkdir -p /tmp/g; mount -t cgroup -o pids x /tmp/g || mount -t cgroup2 x /tmp/g || exit 0; \
        ls /tmp/g; echo 100000 > /tmp/g/pids.max && echo raised; ls /tmp/g | grep scrap";
    let (text, _) = bench.run_inside(&["sh", "-c", script]).await;
    assert!(!text.contains("raised") && !text.contains("scrap-"), "{text}");
    let (text, _) = bench.run_inside(&["sh", "-c", "ls -d /proc/[0-9]*"]).await;
    assert!(text.contains("/proc/1\n") && text.lines().count() < 10, "{text}");
    // A setuid program of the grain has no privileges on the host.
    let script = "cat /bin/busybox > /tmp/mine; chmod 6755 /tmp/mine";
    assert_eq!(bench.run_inside(&["sh", "-c", script]).await.1, Some(0));
    let mine = fs::metadata(bench.rootfs().join("tmp/mine")).unwrap();
    assert_eq!(
        (mine.uid(), mine.gid(), mine.mode() & 0o7777),
        (bench.ids.base, bench.ids.base, 0o6755)
    );
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

/// Returns all files below a directory with their owner, mode and size.
fn list_files(folder: &Path) -> Vec<(PathBuf, u32, u32, u64)> {
    let (mut found, mut todo) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(path) = todo.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        if meta.is_dir() {
            todo.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        found.push((path, meta.uid(), meta.mode(), meta.len()));
    }
    found.sort();
    found
}

async fn links_in_container_change_nothing_outside() {
    let bench = LxcBench::new().await;
    let outside = bench.root.path().join("outside");
    for folder in ["sys", "pts", "firmware", "fs"] {
        fs::create_dir_all(outside.join(folder)).unwrap();
    }
    for file in ["null", "console", "kcore", "hostname", "resolv.conf", "tty1", "ptmx"] {
        fs::write(outside.join(file), "untouched").unwrap();
    }
    for entry in fs::read_dir(&outside).unwrap() {
        fs::set_permissions(entry.unwrap().path(), fs::Permissions::from_mode(0o777)).unwrap();
    }
    fs::set_permissions(&outside, fs::Permissions::from_mode(0o777)).unwrap();
    let before = list_files(&outside);
    let mounts = || {
        fs::read_to_string("/proc/self/mounts")
            .unwrap()
            .lines()
            .filter(|line| line.contains(bench.root.path().to_str().unwrap()))
            .count()
    };
    let up = format!("{}{}", "../".repeat(20), outside.strip_prefix("/").unwrap().display());
    let secrets = bench.root.path().join("secrets");
    fs::create_dir(&secrets).unwrap();
    let order = |script, target: Option<&str>| {
        let mounts = target.map(|target| Mount::read_only(&secrets, target)).into_iter().collect();
        let system = System { mounts, ..bench.system() };
        Start { system: Some(system), ..bench.shell_order(script, 1) }
    };
    let names =
        ["dev", "etc", "proc", "sys", "run", "tmp", "dev/pts", "dev/console", "etc/hostname"];
    let mounted = [("run", Some("/run/secrets")), ("srv", Some("/srv/photos"))];
    for (name, mount) in names.map(|name| (name, None)).into_iter().chain(mounted) {
        for target in [outside.to_str().unwrap(), up.as_str()] {
            let path = bench.rootfs().join(name);
            let moved_to = bench.rootfs().join("aside");
            let moved = fs::rename(&path, &moved_to).is_ok();
            symlink(target, &path).unwrap();
            // The start may succeed or fail, but it must not affect anything outside.
            let script = "trap 'exit 0' TERM; while :; do sleep 0.05; done";
            let started = bench.runtime.start(order(script, mount)).await;
            if started.is_ok() {
                let _ = bench.runtime.exec(exec(&["true"])).await;
            }
            bench.runtime.stop(WEB, GRACE).await.unwrap();
            bench.assert_gone();
            assert_eq!(list_files(&outside), before, "{name} -> {target}");
            assert_eq!(mounts(), 0, "{name} -> {target}");
            fs::remove_file(&path).unwrap();
            if moved {
                fs::rename(&moved_to, &path).unwrap();
            }
        }
    }
    bench.runtime.start(bench.order(1)).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}

async fn two_grains_share_no_users() {
    let (one, other) = (LxcBench::new().await, LxcBench::new().await);
    one.runtime.start(one.order(1)).await.unwrap();
    other.runtime.start(other.order(1)).await.unwrap();
    assert_ne!(one.ids, other.ids);
    assert!(!one.running_pids().is_empty() && !other.running_pids().is_empty());
    one.runtime.stop(WEB, GRACE).await.unwrap();
    assert!(
        !other.running_pids().is_empty(),
        "the grain of another run directory must keep running"
    );
    other.runtime.stop(WEB, GRACE).await.unwrap();
    other.assert_gone();
}

/// Returns whether a user of the host can find a file.
#[expect(clippy::disallowed_methods, reason = "runs `stat` as another user of the host")]
fn can_find(user: u32, file: &Path) -> bool {
    use std::os::unix::process::CommandExt;
    let mut command = std::process::Command::new("/bin/busybox");
    command.arg("stat").arg(file).uid(user).gid(user);
    command.output().unwrap().status.success()
}

async fn host_users_cannot_access_grain_files() {
    let (bench, other) = (LxcBench::new().await, LxcBench::new().await);
    let unrelated = 65_534;
    // Also if an operator has allowed all users to traverse the data directory.
    for opened in [false, true] {
        if opened {
            fs::set_permissions(bench.data(), fs::Permissions::from_mode(0o711)).unwrap();
        }
        bench.runtime.start(bench.order(1)).await.unwrap();
        let script = "cat /bin/busybox > /tmp/mine; chmod 6755 /tmp/mine; chmod 777 /tmp /";
        assert_eq!(bench.run_inside(&["sh", "-c", script]).await.1, Some(0));
        for user in [unrelated, other.ids.base, bench.ids.base + 1] {
            assert!(can_find(user, &bench.data()), "user {user} must find the data folder");
            for file in ["tmp/mine", "bin/busybox", "."] {
                assert!(
                    !can_find(user, &bench.rootfs().join(file)),
                    "user {user} can access {file}"
                );
            }
        }
        bench.runtime.stop(WEB, GRACE).await.unwrap();
        assert!(
            !can_find(unrelated, &bench.rootfs().join("tmp/mine")),
            "files of a stopped grain must be inaccessible"
        );
    }
}

async fn container_gets_its_mounts_and_devices() {
    let bench = LxcBench::new().await;
    let shared = bench.root.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).unwrap();
    let writable = Mount { is_writable: true, ..Mount::read_only(&shared, "/srv/in/box") };
    let mounts = vec![writable, Mount::read_only(&shared, "/photos")];
    let devices = vec![Device { name: "net/tun".to_owned(), source: Some("/dev/net/tun".into()) }];
    let system = System { mounts, devices, ..bench.system() };
    bench.runtime.start(Start { system: Some(system), ..bench.order(1) }).await.unwrap();
    let script =
        "echo new >/srv/in/box/a; cat /photos/a; rm /photos/a 2>/dev/null || echo read-only
        [ -c /dev/net/tun ] && echo tun; touch /srv/in/own && echo owned";
    assert_eq!(bench.run_inside(&["sh", "-c", script]).await.0, "new\nread-only\ntun\nowned\n");
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    bench.assert_gone();
    assert_eq!(fs::read_to_string(shared.join("a")).unwrap(), "new\n");
}
