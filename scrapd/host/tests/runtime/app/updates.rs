//! The pause for an update, through which some services keep running.

use scrap_host::app::{write_next_plan, write_plan};
use scrap_schema::spec::app::PublishedPort;

use super::*;

mod contained_tests {
    super::contained! {
        update_restarts_only_the_services_that_it_touches
        update_adds_and_removes_services_beside_a_running_one
        update_resets_the_connections_of_earlier_clients
        pause_is_refused_if_the_container_has_to_change
    }
}

impl AppBench {
    /// Asks for the pause before the present plan. Returns the reason of a refusal.
    async fn pause(&self) -> Result<(), String> {
        write_next_plan(&self.path("app"), &self.plan).unwrap();
        match self.lxc.run_inside(&[PROGRAM, "service", "pause"]).await {
            (_, Some(0)) => Ok(()),
            (output, _) => Err(output),
        }
    }

    /// Brings the running grain to the present plan, with the steps of the daemon.
    async fn update(&self) {
        self.pause().await.unwrap();
        self.lxc.runtime.freeze(WEB).await.unwrap();
        self.lxc.runtime.set_images(WEB, &self.images(), self.lxc.ids).await.unwrap();
        write_plan(&self.path("app"), &self.plan).unwrap();
        self.lxc.runtime.thaw(WEB).await.unwrap();
        let (output, code) = self.lxc.run_inside(&[PROGRAM, "service", "resume"]).await;
        assert_eq!(code, Some(0), "{output}");
        self.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    }
}

async fn update_restarts_only_the_services_that_it_touches() {
    let idle = json!({"command": script(IDLE)});
    let with = |key: &str, value: Value| json!({"command": script(IDLE), key: value});
    let mount = |kind, source| json!([{"kind": kind, "source": source, "target": "/data", "readOnly": kind == "project"}]);
    let mut bench = AppBench::new(json!({
        "variable": with("env", json!({"A": "${A}"})),
        "file": with("mounts", mount("project", "conf")),
        "limit": with("process", json!({"memory": "64MiB"})),
        "dependent": with("dependsOn", json!({"variable": "started"})),
        "saver": with("mounts", mount("volume", "saved")),
        "job": {"command": ["true"], "restart": "never"},
        "stateless": with("env", json!({"B": "${B}"})),
        "db": {"command": ["/bin/postgres"], "mounts": mount("volume", "db"), "process": {"init": true}},
        "off": idle,
    }))
    .await;
    let server = bench.add_file("db", "/bin/postgres", &format!("#!/bin/sh\n{IDLE}\n"));
    fs::set_permissions(server, fs::Permissions::from_mode(0o755)).unwrap();
    let values = |a, base64| json!({"variables": {"A": a, "B": "same"}, "files": {"conf": {"mode": 420, "base64": base64}}});
    bench.set_secret(&values("old", "b2xk"));
    bench.start_and_wait(1).await;
    bench.change("stop", "off").await;
    for service in ["variable", "saver"] {
        bench.shell(service, "touch /layer").await;
    }
    fs::write(bench.path("secrets/next"), values("new", "bmV3").to_string()).unwrap();
    bench.plan.app.secret = Some("next".parse().unwrap());
    bench.service("limit").process.memory = None;
    bench.update().await;
    for (starts, services) in
        [(2, "variable file limit dependent saver job"), (1, "stateless db off")]
    {
        for service in services.split(' ') {
            assert_eq!(bench.starts(service).await, starts, "{service}\n{}", bench.log().await);
        }
    }
    assert_eq!(bench.shell("variable", "test ! -e /layer && echo $A").await, "new\n");
    assert_eq!(bench.shell("file", "cat /data").await, "new");
    bench.shell("saver", "test -e /layer").await;
    let limit = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>&-; true";
    assert_eq!(bench.shell("limit", limit).await, format!("{}\n", 512 << 20));
    bench.stop().await;
}

async fn update_adds_and_removes_services_beside_a_running_one() {
    let mut bench = AppBench::new(
        json!({"added": web_server(8001), "gone": web_server(8002), "kept": web_server(8003)}),
    )
    .await;
    for name in ["added", "gone", "kept"] {
        bench.add_file(name, "/www/index.html", name);
    }
    let (grain, mut next) = (bench.connect(), bench.plan.clone());
    for (plan, without) in [(&mut bench.plan, "added"), (&mut next, "gone")] {
        plan.app.services.remove(without);
        plan.images.remove(without);
    }
    bench.start_and_wait(1).await;
    bench.plan = next;
    let ports = &mut bench.service("added").ports;
    ports.push(PublishedPort { port: 8002, ..ports[0] });
    bench.update().await;
    assert_eq!(bench.starts("kept").await, 1);
    for (from, to) in [("kept", "added"), ("added", "kept")] {
        assert_eq!(bench.shell(from, &format!("wget -qO- http://{to}/")).await, to);
    }
    let names = bench.shell("kept", "cat /etc/hosts; nslookup -type=a added").await;
    assert!(names.contains("Name:\tadded") && !names.contains("gone"), "{names}");
    for (port, name) in [(8001, "added"), (8002, "added"), (8003, "kept")] {
        assert_eq!(get(TcpStream::connect((grain, port)).await.unwrap()).await, name);
    }
    assert_eq!(bench.lxc.run_inside(&["ls", IMAGES]).await.0, "root-added\nroot-kept\n");
    bench.stop().await;
}

async fn update_resets_the_connections_of_earlier_clients() {
    let mut bench =
        AppBench::new(json!({"web": web_server(8001), "other": {"command": script(IDLE)}})).await;
    let grain = bench.connect();
    bench.add_file("web", "/www/index.html", "hello");
    bench.start_and_wait(1).await;
    for value in ["first", "second"] {
        let mut earlier = TcpStream::connect((grain, 8001)).await.unwrap();
        bench.service("other").env.insert("A".to_owned(), value.to_owned());
        bench.update().await;
        earlier.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let error = earlier.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        assert_eq!(get(TcpStream::connect((grain, 8001)).await.unwrap()).await, "hello");
    }
    assert_eq!(bench.starts("web").await, 1);
    bench.stop().await;
}

async fn pause_is_refused_if_the_container_has_to_change() {
    let mut bench =
        AppBench::new(json!({"a": {"command": script(IDLE)}, "b": {"command": script(IDLE)}}))
            .await;
    bench.start_and_wait(1).await;
    let first = bench.plan.clone();
    type Change = fn(&mut Plan);
    let changes: [(Change, &str); 3] = [
        (|plan| plan.container.push('x'), "settings of the whole grain change"),
        (|plan| plan.app.subnet = Some("10.7.0.0/24".parse().unwrap()), "the networks change"),
        (
            |plan| plan.app.services.values_mut().for_each(|it| it.process.init = true),
            "none can keep running",
        ),
    ];
    for (change, reason) in changes {
        bench.plan = first.clone();
        change(&mut bench.plan);
        let refusal = bench.pause().await.unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert!(!bench.log().await.contains("stopping"));
    bench.stop().await;
}
