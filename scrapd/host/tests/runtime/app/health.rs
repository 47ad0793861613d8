//! When services count as up, and services that a user stops.

use super::*;

mod contained_tests {
    super::contained! {
        check_does_not_pass_against_a_temporary_database_server
        check_that_cannot_run_fails_at_once_and_restarts_nothing
        new_database_is_not_up_before_it_listens
        new_version_is_up_only_with_the_ports_of_the_old_one
        service_may_end_repeatedly_while_another_one_starts
        stopped_service_stays_stopped_until_it_is_started
    }
}

async fn check_does_not_pass_against_a_temporary_database_server() {
    // MongoDB's entrypoint runs its first server on the loopback interface.
    let entrypoint = format!(
        "httpd -p 127.0.0.1:27017; until test -e /done; do sleep 0.05; done; httpd -p 27018; {IDLE}"
    );
    let check = "wget -qO- http://127.0.0.1:27017/index.html && echo >>/passed";
    let bench = AppBench::new(json!({
        "db": {"command": script(&entrypoint), "health": {"command": script(check), "every": "100ms", "retries": 1000}},
        "app": {"command": script(IDLE), "dependsOn": {"db": "healthy"}},
    }))
    .await;
    bench.add_file("db", "/index.html", "");
    bench.start(1).await;
    bench.wait_for("db", Activity::Changing, "starting").await;
    wait_until(async || bench.starts("db").await == 1).await;
    bench
        .shell("db", "until test $(grep -c ^ /passed 2>&- || echo 0) -ge 3; do sleep 0.05; done")
        .await;
    assert_eq!(bench.starts("app").await, 0);
    bench.shell("db", "touch /done").await;
    bench.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    bench.stop().await;
}

async fn check_that_cannot_run_fails_at_once_and_restarts_nothing() {
    let serving = |command: Value, every| {
        let health = json!({"command": command, "every": every, "retries": 1});
        json!({"command": ["httpd", "-f"], "health": health, "process": {"stopSignal": "KILL"}})
    };
    let bench = AppBench::new(json!({
        "plain": serving(json!(["curl", "localhost"]), "1h"),
        "shell": serving(script("curl localhost || exit 1"), "1h"),
        "wrong": serving(script("echo >>/checks; exit 1"), "100ms"),
    }))
    .await;
    bench.start(1).await;
    for name in ["plain", "shell"] {
        bench.wait_for(name, Activity::Failed, "healthcheck: {disable: true}").await;
    }
    bench
        .wait_for("wrong", Activity::Changing, "unhealthy (its check ended with exit status 1)")
        .await;
    bench.shell("wrong", "until test $(grep -c ^ /checks) -ge 5; do sleep 0.05; done").await;
    for name in ["plain", "shell", "wrong"] {
        assert_eq!(bench.starts(name).await, 1, "{name}");
    }
    bench.stop().await;
}

async fn new_database_is_not_up_before_it_listens() {
    let config = json!({"ExposedPorts": {"3306/tcp": {}}});
    let bench = AppBench::new(json!({"db": {"command": script(IDLE), "config": config}})).await;
    bench.start(1).await;
    bench.wait_for("db", Activity::Changing, "its port 3306 accepts no connections").await;
    bench.shell("db", "httpd -p 3306").await;
    bench.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    bench.stop().await;
}

async fn new_version_is_up_only_with_the_ports_of_the_old_one() {
    let config = json!({"ExposedPorts": {"9000/tcp": {}}});
    let mut bench = AppBench::new(json!({
        "web": {"command": script(&format!("httpd -p 80; {IDLE}")), "ports": [{"port": 80, "target": 80}]},
        "fpm": {"command": script(&format!("httpd -p 9000; {IDLE}")), "config": config},
        "host": {"command": script(&format!("httpd -p 8123; {IDLE}")), "network": {"mode": "grain"}},
    }))
    .await;
    bench.start_and_wait(1).await;
    bench.shell("fpm", "until nc 127.0.0.1 9000 </dev/null; do :; done").await;
    bench.shell("host", "until nc 127.0.0.1 8123 </dev/null; do :; done").await;
    bench.stop().await;
    bench.plan.is_on_trial = true;
    for name in ["web", "fpm", "host"] {
        bench.service(name).command = serde_json::from_value(script(IDLE)).unwrap();
        bench.service(name).digest = Some(format!("sha256:{}", "1".repeat(64)));
    }
    bench.start(1).await;
    for (name, port) in [("web", 80), ("fpm", 9000), ("host", 8123)] {
        bench
            .wait_for(name, Activity::Changing, &format!("its port {port} accepts no connections"))
            .await;
        // Clients cannot reach a server on the loopback interface.
        bench.shell(name, &format!("httpd -p 127.0.0.1:{port} && httpd -p $(grep -w {name} /etc/hosts | grep -o '^[0-9.]*'):{port}")).await;
    }
    bench.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    bench.stop().await;
}

async fn service_may_end_repeatedly_while_another_one_starts() {
    let config = json!({"ExposedPorts": {"5432/tcp": {}}});
    let bench = AppBench::new(json!({
        "db": {"command": script(IDLE), "config": config},
        "web": {"command": script(&format!("nc db 5432 </dev/null || exit 1; {IDLE}"))},
    }))
    .await;
    bench.start(1).await;
    wait_until(async || {
        let states = bench.lxc.runtime.services(WEB).await.unwrap_or_default();
        assert!(states.iter().all(|it| it.activity != Activity::Failed), "{states:?}");
        bench.starts("web").await > 4
    })
    .await;
    bench.shell("db", "httpd -p 5432").await;
    bench.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    bench.stop().await;
}

async fn stopped_service_stays_stopped_until_it_is_started() {
    let bench = AppBench::new(json!({
        "db": {"command": script(IDLE)},
        "web": {"command": script(IDLE), "dependsOn": {"db": "started"}},
        "migrate": {"command": ["true"], "restart": "never", "dependsOn": {"db": "healthy"}},
        "worker": {"command": script(IDLE), "dependsOn": {"migrate": "completed"}},
        "side": {"command": script(IDLE), "network": {"mode": "service:db"}},
    }))
    .await;
    bench.start_and_wait(1).await;
    bench.change("stop", "db").await;
    bench.wait_for("db", Activity::Inactive, "stopped").await;
    bench.stop().await;
    bench.start_and_wait(2).await;
    assert_eq!([bench.starts("db").await, bench.starts("web").await], [1, 2]);
    for name in ["migrate", "worker", "side"] {
        bench.wait_for(name, Activity::Inactive, "waiting for db, which is stopped").await;
    }
    bench.change("start", "db").await;
    bench.change("start", "web").await;
    for name in ["worker", "side"] {
        bench.wait_for(name, Activity::Active, "running").await;
    }
    assert_eq!([bench.starts("db").await, bench.starts("web").await], [2, 2]);
    bench.stop().await;
}
