//! Tests the supervisor of applications with real LXC and crun. Each service has a busybox root.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use scrap_host::app::{
    DEVICES, IMAGES, INSIDE, OWN_DEVICES, PROGRAM, Plan, PlannedImage, SCRATCH,
    program_directories, stage,
};
use scrap_host::net::{GATEWAY4, Interface};
use scrap_host::runtime::{
    Activity, Device, Exec, Listener, Mount, Runtime, ServiceState, SharedOwners, Start,
    StopOutcome, System, Window,
};
use scrap_schema::spec::app::{ALL_SERVICES, App, Service};
use scrap_schema::unit::{Bytes, Span};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::bench::{Bench as _, WEB, start, wait_until};
use crate::container::{LxcBench, contained, exec};

mod confinement;
mod conversion;
mod exec;
mod files;
mod health;
mod networks;
mod updates;

/// A program that runs until it gets SIGTERM.
const IDLE: &str = "trap 'exit 0' TERM; sleep 1000 & wait";

mod contained_tests {
    super::contained! {
        services_start_in_order_and_stop_in_reverse
        services_reach_each_other_and_publish_ports
        published_port_shows_the_address_of_the_client
        volumes_are_filled_once
        failed_service_restarts_alone
        service_that_cannot_start_fails_the_application
    }
}

struct AppBench {
    lxc: LxcBench,
    plan: Plan,
    interface: Option<Interface>,
    mounts: Vec<Mount>,
    devices: Vec<Device>,
}

fn script(text: &str) -> Value {
    json!(["sh", "-c", text])
}

fn shift_owners(path: &Path, base: u32) {
    let about = fs::symlink_metadata(path).unwrap();
    if about.uid() < base {
        lchown(path, Some(base + about.uid()), Some(base + about.gid())).unwrap();
    }
    if about.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| shift_owners(&entry.unwrap().path(), base));
    }
}

impl AppBench {
    /// Creates the roots. The key `config` of a service is the configuration of its image.
    async fn new(mut services: Value) -> Self {
        let lxc = LxcBench::new().await;
        fs::remove_dir_all(lxc.data()).unwrap();
        fs::create_dir(lxc.data()).unwrap();
        let mut images = std::collections::BTreeMap::new();
        for (name, service) in services.as_object_mut().unwrap() {
            let config = json!({"config": service.as_object_mut().unwrap().remove("config")});
            service["image"] = json!("busybox");
            images.insert(name.clone(), PlannedImage { root: format!("root-{name}"), config });
            let bin = lxc.root.path().join(format!("images/root-{name}/bin"));
            fs::create_dir_all(&bin).unwrap();
            fs::copy("/bin/busybox", bin.join("busybox")).unwrap();
            let tools = "sh sleep cat echo id grep httpd wget nc touch test ps stty true ip nslookup dd rm ls mv stat";
            tools.split(' ').for_each(|tool| symlink("busybox", bin.join(tool)).unwrap());
        }
        let app: App =
            serde_json::from_value(json!({"services": services, "secret": "values"})).unwrap();
        let plan = Plan { app, images, ..Plan::default() };
        let bench = Self { lxc, plan, interface: None, mounts: Vec::new(), devices: Vec::new() };
        fs::create_dir(bench.path("secrets")).unwrap();
        bench.set_secret(&json!({}));
        bench
    }

    fn path(&self, path: &str) -> PathBuf {
        self.lxc.root.path().join(path)
    }

    fn set_secret(&self, values: &Value) {
        fs::write(self.path("secrets/values"), values.to_string()).unwrap();
    }

    /// Adds a file to the image of a service.
    fn add_file(&self, service: &str, path: &str, text: &str) -> PathBuf {
        let path = self.path(&format!("images/root-{service}{path}"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    fn images(&self) -> Vec<Mount> {
        let shared = Some(SharedOwners { root: self.lxc.ids.base, ..SharedOwners::default() });
        let mount = |PlannedImage { root, .. }: &PlannedImage| Mount {
            shared,
            ..Mount::read_only(self.path("images").join(root), &format!("{IMAGES}/{root}"))
        };
        self.plan.images.values().map(mount).collect()
    }

    async fn start(&self, epoch: u64) {
        let (folder, data, ids) = (self.path("app"), self.lxc.data(), self.lxc.ids);
        shift_owners(&self.path("images"), ids.base);
        stage(&folder, &data, &crate::program("scrap-keeper"), &self.plan, ids.base).unwrap();
        self.lxc.runtime.prepare(WEB, &data, ids).await.unwrap();
        let scratch = Some(Bytes(64 << 20));
        let mut mounts = vec![
            Mount { is_writable: true, scratch, ..Mount::read_only(self.path("layers"), SCRATCH) },
            Mount::read_only(folder, INSIDE),
            Mount::read_only(self.path("secrets"), "/run/secrets"),
        ];
        mounts.extend(program_directories().iter().map(|path| Mount::read_only(path, path)));
        mounts.extend(self.images().into_iter().chain(self.mounts.iter().cloned()));
        let (interface, devices) = (self.interface.clone(), self.devices.clone());
        let system = System { mounts, interface, devices, ..self.lxc.system() };
        let order = start(&[PROGRAM, "supervise"], &data, epoch);
        let order = Start { system: Some(system), memory: Bytes(512 << 20), ..order };
        self.lxc.runtime.start(order).await.unwrap();
    }

    async fn log(&self) -> String {
        String::from_utf8(self.lxc.runtime.logs(WEB, 0, None, 1 << 20).await.unwrap().text).unwrap()
    }

    async fn wait_for(&self, name: &str, activity: Activity, words: &str) {
        let limit = Instant::now() + Duration::from_secs(30);
        let is_it = |it: &ServiceState| {
            it.name == name && it.activity == activity && it.words.contains(words)
        };
        loop {
            let states = self.lxc.runtime.services(WEB).await;
            if states.iter().flatten().any(is_it) {
                return;
            }
            assert!(Instant::now() < limit, "{states:#?}\n{}", self.log().await);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn start_and_wait(&self, epoch: u64) {
        self.start(epoch).await;
        self.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    }

    async fn shell(&self, service: &str, text: &str) -> String {
        let command = [PROGRAM, "service", "exec", service, "--", "sh", "-c", text];
        let (output, code) = self.lxc.run_inside(&command).await;
        assert_eq!(code, Some(0), "{text}: {output}");
        output
    }

    /// Gives the grain an interface. Returns its address.
    fn connect(&mut self) -> Ipv4Addr {
        // As on a node. A busy kernel drops the proxy entry with which LXC answers for the gateway.
        let gateway = GATEWAY4.to_string();
        crate::bench::output_of(
            "ip",
            &["address", "replace", &gateway, "dev", "lo", "scope", "link"],
        );
        let address = Ipv4Addr::new(10, 99, 45, 2);
        self.interface = Some(Interface {
            host: "scr00000000a991".to_owned(),
            guest: "eth0".to_owned(),
            mac: [2, 0, 0, 0, 0xa9, 0x91],
            v4: Some((address, 32)),
            v6: None,
            second: Vec::new(),
            gateway4: Some(GATEWAY4),
            gateway6: None,
            name_servers: Vec::new(),
        });
        address
    }

    /// Starts, stops or restarts a service.
    async fn change(&self, verb: &str, service: &str) {
        let (output, code) = self.lxc.run_inside(&[PROGRAM, "service", verb, service]).await;
        assert_eq!(code, Some(0), "{verb} {service}: {output}");
    }

    async fn starts(&self, service: &str) -> usize {
        self.log().await.matches(&format!("scrap | started {service}\n")).count()
    }

    fn service(&mut self, name: &str) -> &mut Service {
        self.plan.app.services.get_mut(name).unwrap()
    }

    async fn stop(&self) {
        let outcome = self.lxc.runtime.stop(WEB, Span::from_secs(20)).await.unwrap();
        assert_eq!(outcome, StopOutcome::Ended);
        self.lxc.assert_gone();
    }
}

async fn get(mut connection: TcpStream) -> String {
    connection.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    response.rsplit('\n').next().unwrap().to_owned()
}

fn web_server(port: u16) -> Value {
    let ports = json!([{"port": port, "target": 80}]);
    json!({"command": ["httpd", "-fv", "-h", "/www"], "user": "33", "ports": ports, "process": {"init": true}})
}

async fn services_start_in_order_and_stop_in_reverse() {
    let check = json!({"Test": ["CMD-SHELL", "test -e /ready || { echo not yet; exit 1; }"], "Interval": 100_000_000, "Retries": 1_000_000});
    let bench = AppBench::new(json!({
        "db": {"config": {
            "Entrypoint": ["sh", "-c"], "Cmd": ["trap 'echo bye; exit' USR1; sleep 1000 & wait"],
            "StopSignal": "SIGUSR1", "Healthcheck": check, "Volumes": null,
        }},
        "migrate": {"command": ["echo", "-n", "done"], "restart": "never", "dependsOn": {"db": "healthy"}},
        "app": {"command": script(IDLE), "dependsOn": {"migrate": "completed"}},
    }))
    .await;
    bench.start(1).await;
    let words = "db is starting (its check ended with exit status 1); migrate is waiting for db";
    bench.wait_for(ALL_SERVICES, Activity::Changing, words).await;
    bench.shell("db", "touch /ready").await;
    bench.wait_for(ALL_SERVICES, Activity::Active, "up").await;
    bench.stop().await;
    let log = bench.log().await;
    let lines = [
        "scrap | db is healthy",
        "migrate | done\n",
        "started app",
        "app has ended",
        "stopping db",
        "db | bye\n",
    ];
    let places = lines.map(|line| log.find(line));
    assert!(places[0].is_some() && places.is_sorted(), "{log}");
    let version: Value =
        serde_json::from_slice(&fs::read(bench.lxc.rootfs().join("app.json")).unwrap()).unwrap();
    assert_eq!(version["services"]["db"]["image"], "busybox");
}

async fn services_reach_each_other_and_publish_ports() {
    let mut services = json!({
        "a": web_server(8001),
        "b": web_server(8002),
        "own": web_server(8003),
        "side": {"command": script(IDLE), "network": {"mode": "service:a"}},
        "off": {"command": script(IDLE), "network": {"mode": "none"}},
    });
    services["a"]["network"] = json!({"hosts": {"grain": "host-gateway"}});
    services["b"]["network"] =
        json!({"aliases": ["second"], "sysctls": {"net.core.somaxconn": "77"}});
    services["own"]["network"] = json!({"mode": "grain"});
    let bench = AppBench::new(services).await;
    for name in ["a", "b", "own"] {
        bench.add_file(name, "/www/index.html", name);
    }
    bench.start_and_wait(1).await;
    for (port, name) in [(8001, "a"), (8002, "b"), (8003, "own")] {
        assert_eq!(bench.lxc.runtime.listener(WEB, port, None).await.unwrap(), Listener::Grain);
        let addresses = vec!["::1".parse().unwrap(), IpAddr::V4(Ipv4Addr::LOCALHOST)];
        assert_eq!(get(bench.lxc.runtime.connect(WEB, port, addresses).await.unwrap()).await, name);
    }
    for (from, to, name) in [
        ("a", "second", "b"),
        ("a", "grain:8001", "a"),
        ("a", "grain:8002", "b"),
        ("b", "own", "own"),
        ("own", "a", "a"),
        ("side", "127.0.0.1", "a"),
    ] {
        assert_eq!(bench.shell(from, &format!("wget -qO- http://{to}/")).await, name);
    }
    for service in ["a", "side"] {
        let text =
            bench.shell(service, "cat /etc/hostname; grep nameserver /etc/resolv.conf").await;
        assert_eq!(text, "a\nnameserver 127.0.0.11\n");
    }
    assert_eq!(bench.shell("b", "cat /proc/sys/net/core/somaxconn").await, "77\n");
    bench.shell("off", "! grep eth0 /proc/net/dev").await;
    bench.stop().await;
}

async fn published_port_shows_the_address_of_the_client() {
    let mut bench = AppBench::new(json!({"web": web_server(8080)})).await;
    let address = bench.connect();
    bench.add_file("web", "/www/index.html", "hello");
    bench.start_and_wait(1).await;
    let connection = TcpStream::connect((address, 8080)).await.unwrap();
    let client = connection.local_addr().unwrap().ip();
    assert_eq!(get(connection).await, "hello");
    wait_until(async || bench.log().await.contains(&format!("{client}]"))).await;
    assert_eq!(
        get(bench.lxc.runtime.connect(WEB, 8080, vec![address.into()]).await.unwrap()).await,
        "hello"
    );
    assert_eq!(bench.shell("web", &format!("wget -qO- http://{address}:8080/")).await, "hello");
    let server = TcpListener::bind((client, 0)).await.unwrap();
    let call = format!("nc {client} {}", server.local_addr().unwrap().port());
    let (_, peer) =
        tokio::join!(bench.shell("web", &call), async { server.accept().await.unwrap().1 });
    assert_eq!(peer.ip(), address);
    bench.stop().await;
}

async fn volumes_are_filled_once() {
    let mount = |kind, source, target| json!({"kind": kind, "source": source, "target": target});
    let mounts = [
        mount("volume", "data", "/data"),
        mount("folder", "site", "/site"),
        json!({"kind": "project", "source": "site/page", "target": "/etc/page", "readOnly": true}),
        mount("tmpfs", "", "/tmp"),
        mount("time-zone", "", "/etc/localtime"),
    ];
    let bench = AppBench::new(json!({
        "a": {"command": script(IDLE), "mounts": [mount("volume", "data", "/other")]},
        "b": {
            "command": script(IDLE), "mounts": mounts, "env": {"KEY": "${KEY}\n$$"},
            "process": {"readOnly": true}, "config": {"User": "www", "Volumes": {"/var/state/": {}}},
        },
    }))
    .await;
    let file = bench.add_file("b", "/real/first", "image\n");
    for path in [&file, file.parent().unwrap()] {
        lchown(path, Some(33), Some(34)).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o750)).unwrap();
    }
    fs::hard_link(&file, file.with_file_name("second")).unwrap();
    let users = bench.add_file("b", "/etc/users", "www:x:33:34::/home/www:/bin/sh\n");
    symlink("/etc/users", users.with_file_name("passwd")).unwrap();
    symlink("/real", bench.path("images/root-b/data")).unwrap();
    let secret = |page: &str| {
        let file = json!({"mode": 0o600, "base64": base64::engine::general_purpose::STANDARD.encode(page)});
        json!({"variables": {"KEY": "hidden"}, "files": {"site/page": file}})
    };
    bench.set_secret(&secret("old\n"));
    bench.start_and_wait(1).await;
    assert_eq!(bench.shell("a", "cat /other/first; stat -c %h /other/first").await, "image\n2\n");
    assert_eq!(bench.shell("b", "echo \"$KEY\" $HOME; id -g").await, "hidden\n$ /home/www\n34\n");
    bench.shell("b", "echo changed >/data/first && echo kept >/var/state/x && touch /tmp/x").await;
    bench.shell("b", "grep ' / [^ ]* ro,' /proc/mounts").await;
    bench.stop().await;
    let about = fs::metadata(bench.lxc.rootfs().join("volumes/data")).unwrap();
    assert_eq!((about.uid() - bench.lxc.ids.base, about.mode() & 0o777), (33, 0o750));
    assert!(bench.lxc.rootfs().join("volumes/.image/b/var/state/x").exists());
    bench.set_secret(&secret("new\n"));
    bench.start_and_wait(2).await;
    let text = bench
        .shell("b", "cat /data/first /var/state/x /site/page /etc/page; test ! -e /tmp/x")
        .await;
    assert_eq!(text, "changed\nkept\nold\nnew\n");
    bench.stop().await;
}

async fn failed_service_restarts_alone() {
    let health =
        json!({"command": ["test", "!", "-e", "/dev/shm/sick"], "every": "100ms", "retries": 2});
    let bench = AppBench::new(json!({
        "calm": {"command": script(IDLE)},
        "sick": {"command": script(IDLE), "health": health},
        "crash": {"command": script("exit 3")},
    }))
    .await;
    bench.start(1).await;
    let starts = async |name| bench.starts(name).await;
    bench.wait_for("sick", Activity::Active, "healthy").await;
    bench.shell("sick", "touch /dev/shm/sick").await;
    wait_until(async || starts("sick").await == 2).await;
    bench
        .wait_for(
            ALL_SERVICES,
            Activity::Failed,
            "crash is failing (3 ends in a row, the last: exit status 3)",
        )
        .await;
    assert_eq!(starts("calm").await, 1);
    bench.lxc.runtime.restart_service(WEB, "calm").await.unwrap();
    wait_until(async || starts("calm").await == 2).await;
    let error = bench.lxc.runtime.restart_service(WEB, "other").await.unwrap_err();
    assert!(format!("{error:?}").contains("only: calm, crash, sick"), "{error:?}");
    bench.stop().await;
}

async fn service_that_cannot_start_fails_the_application() {
    let bench = AppBench::new(json!({
        "absent": {"command": ["/bin/absent"]},
        "stranger": {"command": ["true"], "user": "stranger"},
        "once": {"command": script("exit 4"), "restart": "never"},
        "slow": {"command": script(IDLE), "health": {"command": ["sleep", "1000"], "every": "100ms", "timeout": "200ms"}},
    }))
    .await;
    bench.start(1).await;
    for words in [
        "`/bin/absent` not found",
        "the image has no user `stranger`",
        "once is failed (exit status 4)",
        "longer than 200ms",
    ] {
        bench.wait_for(ALL_SERVICES, Activity::Failed, words).await;
    }
    for (name, words, hint) in [
        ("once", "does not run", "scrapctl compose run"),
        ("other", "no service `other`", "absent, once"),
        ("", "`--service`", "absent, once"),
    ] {
        let (text, code) =
            bench.lxc.run_inside(&[PROGRAM, "service", "exec", name, "--", "true"]).await;
        assert!(code == Some(125) && text.contains(words) && text.contains(hint), "{text}");
    }
    bench.stop().await;
}
