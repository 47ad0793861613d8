//! What a service gets of the grain.

use super::*;

mod contained_tests {
    super::contained! {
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
