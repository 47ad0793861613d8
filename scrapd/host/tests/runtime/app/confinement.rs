//! What a service gets of the grain.

use super::*;

mod contained_tests {
    super::contained! {
        service_has_its_limits_and_permissions
        init_has_only_the_files_and_rights_of_its_service
        devices_and_secrets_go_to_the_services_that_name_them
    }
}

async fn init_has_only_the_files_and_rights_of_its_service() {
    let process = json!({"init": true, "readOnly": true, "capAdd": ["SYS_PTRACE"]});
    let bench = AppBench::new(json!({
        "one": {"command": script(IDLE), "process": process},
        "failing": {"command": script("exit 7"), "process": {"init": true}, "restart": "never"},
    }))
    .await;
    bench.start(1).await;
    bench.wait_for("failing", Activity::Failed, "exit status 7").await;
    bench.wait_for("one", Activity::Active, "running").await;
    let view = |pid| {
        format!(
            "ls /proc/{pid}/root/ /proc/{pid}/root/dev | grep -v :; grep -e ^Cap -e ^Seccomp /proc/{pid}/status"
        )
    };
    assert_eq!(bench.shell("one", &view("1")).await, bench.shell("one", &view("self")).await);
    let (others, _) =
        bench.lxc.run_inside(&["find", "/usr/local", "/usr/src", "-mindepth", "1"]).await;
    assert!(!others.contains("/usr/local/") && others.contains("/usr/src"), "{others}");
    bench.stop().await;
    assert!(bench.log().await.contains("one has ended with exit status 0"));
}

async fn devices_and_secrets_go_to_the_services_that_name_them() {
    let mut bench = AppBench::new(json!({
        "vpn": {"command": script(IDLE), "secrets": ["key"]},
        "web": {"command": script(IDLE)},
    }))
    .await;
    for name in ["key", "common"] {
        fs::write(bench.path(&format!("secrets/{name}")), name).unwrap();
        bench.plan.secrets.push(name.to_owned());
    }
    for name in ["net/tun".to_owned(), format!("{OWN_DEVICES}/vpn/net/tun")] {
        bench.plan.devices.push(name.clone());
        bench.devices.push(Device { name, source: Some("/dev/null".into()) });
    }
    bench.start_and_wait(1).await;
    let view = format!("ls /run/secrets; test -c /dev/net/tun && ls -A {DEVICES}; true");
    assert_eq!(
        bench.shell("web", &format!("test ! -e {DEVICES} && {{ {view}; }}")).await,
        "common\n"
    );
    // crun runs a hook for the links, and each start has to succeed.
    for _ in 0..10 {
        bench.change("restart", "vpn").await;
    }
    assert_eq!(bench.shell("vpn", &view).await, "common\nkey\nnet\n");
    bench.stop().await;
}

async fn service_has_its_limits_and_permissions() {
    let process = json!({
        "memory": "64MiB", "pids": 30, "cpu": 0.5, "shmSize": "1MiB", "noNewPrivileges": true,
        "capDrop": ["ALL"], "capAdd": ["net_admin", "SYS_MODULE"],
        "ulimits": {"nofile": [100, 200], "memlock": [-1, -1]},
    });
    let bench = AppBench::new(json!({
        "one": {"command": script(IDLE), "process": process},
        "free": {"command": script(IDLE), "process": {"cpu": 0.5}},
        "privileged": {"command": script(IDLE), "process": {"capAdd": ["ALL"], "pids": 30}},
    }))
    .await;
    bench.start_and_wait(1).await;
    // The mounts of a running service must not affect the start of another one.
    bench.change("restart", "one").await;
    let mounts = bench.lxc.run_inside(&["cat", "/proc/1/mountinfo"]).await.0;
    assert!(
        !mounts.contains(" shared:") && !mounts.contains("/sys/fs/cgroup/memory.max"),
        "{mounts}"
    );
    let text = bench.shell("one", "cat /proc/1/status /proc/mounts; echo files $(ulimit -n)").await;
    for part in ["CapEff:\t0000000000001000", "NoNewPrivs:\t1", "size=1024k", "files 100\n"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let limits = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes pids.max pids/pids.max 2>&-; true";
    assert_eq!(bench.shell("one", limits).await, "67108864\n30\n");
    let of_grain = bench.shell("free", limits).await;
    assert!(of_grain.starts_with("536870912\n"), "{of_grain}");
    assert!(bench.log().await.contains("scrap | one runs without SYS_MODULE"));
    let raise = "cd /sys/fs/cgroup; for it in memory.max memory/memory.limit_in_bytes; \
        do test -w $it && exit 1; done; true";
    assert_eq!(bench.lxc.run_inside(&["sh", "-c", raise]).await.1, Some(0));
    let change = "exec 2>&-; echo 1 >/proc/sys/net/ipv4/ip_forward && echo network; \
        echo 4096 >/proc/sys/kernel/shmmni && echo kernel; cd /sys/fs/cgroup; cd pids; mkdir inner && echo cgroup; true";
    assert_eq!(bench.shell("one", change).await, "");
    for _ in 0..2 {
        let changed = bench.shell("privileged", change).await;
        assert_eq!(changed, "network\ncgroup\n");
        bench.change("restart", "privileged").await;
    }
    bench.stop().await;
}
