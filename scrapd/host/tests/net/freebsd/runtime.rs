//! Tests the runtime of jails together with the backend for pf. The runtime needs rules of devfs, which no jail may
//! set, so this machine itself is the node. The test therefore also needs `SCRAP_TEST_NET=1`, and a pf that is not in
//! use. Its LAN is an epair to a jail, with addresses that are reserved for tests.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use scrap_host::net::{
    AllowRule, AnyNet, Attachment, ClusterAddresses, FirewallPeers, FirewallProtocol, Interface,
    NetSettings,
};
use scrap_host::os::ids::IdRange;
use scrap_host::runtime::jail::JailRuntime;
use scrap_host::runtime::{Runtime as _, Start, System};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::unit::{Bytes, MilliCpu, Span};

use super::{CLIENT, NODE, PF_CONF, output, run, run_words};

const GRAIN: u8 = 41;
const WEB: GrainId = GrainId(41);
const CLIENT_JAIL: &str = "scrap_test_client";
const FORWARDING: &str = "net.inet.ip.forwarding net.inet6.ip6.forwarding";
/// Listens on the ports 80 and 81 with both families.
const SERVER: &str =
    "trap 'exit 0' TERM; for f in 4 6; do for p in 80 81; do nc -$f -k -l $p & done; done; wait";

fn addresses(last: u8) -> [IpAddr; 2] {
    [format!("198.18.60.{last}"), format!("2001:2:0:60::{last}")].map(|text| text.parse().unwrap())
}

/// Returns whether the node or the client connects to a port of the grain, for IPv4 and for IPv6.
fn connects(from: u8, port: &str) -> [bool; 2] {
    let enter: &[&str] = if from == NODE { &[] } else { &["jexec", CLIENT_JAIL] };
    addresses(GRAIN).map(|address| {
        let address = address.to_string();
        output(&[enter, &["nc", "-n", "-z", "-w", "3", &address, port]].concat()).status.success()
    })
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
    assert!(result.is_ok(), "timeout: {what}");
}

/// Fails unless the test may change this machine.
fn assert_unused_pf() {
    assert!(
        std::env::var_os("SCRAP_TEST_NET").is_some(),
        "set SCRAP_TEST_NET=1 to change this machine"
    );
    run("kldload -n pf if_epair");
    let used = ["pfctl -s ether", "pfctl -s rules", "pfctl -s nat", "ifconfig -g scrap"].map(run);
    assert_eq!(used.concat(), "", "pf must have no rules");
    assert!(run("pfctl -s info").contains("Status: Disabled"), "pf must be disabled");
}

struct Node {
    runtime: JailRuntime,
    net: AnyNet,
    uplink: String,
    /// The previous settings, as arguments of `sysctl`.
    forwarding: String,
    folder: tempfile::TempDir,
}

impl Node {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Cargo puts the programs above the folder of the tests.
        let tests = std::env::current_exe().unwrap();
        let mut candidates = tests.ancestors().map(|folder| folder.join("scrap-keeper"));
        let keeper = candidates.find(|path| path.is_file()).unwrap();
        let [run, logs] = ["run", "logs"].map(|it| folder.path().join(it));
        let runtime = JailRuntime::open(&run, logs, keeper).await.unwrap();
        let forwarding = run(&format!("sysctl -e {FORWARDING}"));
        let uplink = run("ifconfig epair create").trim().to_owned();
        let (table, memory) = ("scrap".to_owned(), folder.path().join("network.json"));
        let settings =
            NetSettings { uplink: uplink.clone(), others: BTreeMap::new(), table, memory };
        let node =
            Self { runtime, net: AnyNet::open(settings).unwrap(), uplink, forwarding, folder };
        node.prepare_machine();
        node.prepare_data().await;
        node
    }

    fn prepare_machine(&self) {
        let other = format!("{}b", self.uplink.strip_suffix('a').unwrap());
        run(&format!("jail -c name={CLIENT_JAIL} path=/ vnet persist"));
        run(&format!("ifconfig -j {CLIENT_JAIL} lo0 inet 127.0.0.1/8 up"));
        run(&format!("ifconfig {other} vnet {CLIENT_JAIL}"));
        let ends = [(self.uplink.clone(), NODE), (format!("-j {CLIENT_JAIL} {other}"), CLIENT)];
        for (end, last) in ends {
            let [v4, v6] = addresses(last);
            run(&format!("ifconfig {end} inet6 no_dad -ifdisabled"));
            run(&format!("ifconfig {end} inet {v4}/24 up"));
            run(&format!("ifconfig {end} inet6 {v6}/64"));
        }
        // The number of tables can only grow.
        let fibs: u32 = run("sysctl -n net.fibs").trim().parse().unwrap();
        run(&format!("sysctl net.fibs={}", fibs.max(8)));
        run("sysctl net.inet.ip.forwarding=1 net.inet6.ip6.forwarding=1");
        let rules = self.folder.path().join("pf.conf");
        fs::write(&rules, PF_CONF).unwrap();
        run_words(&["pfctl", "-e", "-f", rules.to_str().unwrap()]);
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    async fn prepare_data(&self) {
        let bin = self.data().join("rootfs/bin");
        fs::create_dir_all(&bin).unwrap();
        fs::create_dir(self.data().join("rootfs/etc")).unwrap();
        fs::copy("/rescue/rescue", bin.join("sh")).unwrap();
        symlink("sh", bin.join("nc")).unwrap();
        self.runtime.prepare(WEB, &self.data(), IdRange::UNMAPPED).await.unwrap();
    }

    /// Starts the grain with the steps of the daemon. It allows connections to port 80.
    async fn start(&self, epoch: u64) -> Interface {
        let [IpAddr::V4(v4), IpAddr::V6(v6)] = addresses(GRAIN) else { unreachable!() };
        let (protocol, peers) = (FirewallProtocol::Tcp, FirewallPeers::Anywhere);
        let grain = Attachment {
            grain: WEB,
            mac: [2, 0, 0, 0, 0, GRAIN],
            v4: Some(v4),
            v6: Some(v6),
            second: None,
            ingress: vec![AllowRule { protocol, ports: Some((80, 80)), peers }],
            egress: Vec::new(),
            links: Default::default(),
            exceptions: Default::default(),
        };
        let grains = BTreeMap::from([(WEB, grain.clone())]);
        self.net.apply_for(WEB, &grains).await.unwrap();
        let interface = self.net.interface(&grain, &ClusterAddresses::default());
        let system = System {
            hostname: "web".to_owned(),
            ids: IdRange::UNMAPPED,
            pids: 100,
            interface: Some(interface.clone()),
            mounts: Vec::new(),
            devices: Vec::new(),
        };
        let start = Start {
            grain: WEB,
            epoch: Epoch(epoch),
            command: ["/bin/sh", "-c", SERVER].map(str::to_owned).into(),
            env: BTreeMap::new(),
            data: self.data(),
            memory: Bytes(0),
            cpu: MilliCpu(0),
            pids: 0,
            deadline: None,
            grace: Span::from_secs(5),
            system: Some(system),
        };
        self.runtime.start(start).await.unwrap();
        self.net.announce(&grain).await.unwrap();
        self.net.apply_for(WEB, &grains).await.unwrap();
        let problems = self.net.find_problems(&grains).await;
        assert!(problems.is_empty(), "{problems:?}");
        interface
    }
}

impl Drop for Node {
    /// Restores the machine, also after a failure.
    fn drop(&mut self) {
        let remove = async {
            let _ = self.runtime.stop(WEB, Span::ZERO).await;
            let _ = self.net.restore_host().await;
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(remove));
        output(&["pfctl", "-d", "-F", "all"]);
        output(&["sysctl"].into_iter().chain(self.forwarding.lines()).collect::<Vec<_>>());
        output(&["ifconfig", &self.uplink, "destroy"]);
        output(&["jail", "-R", CLIENT_JAIL]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs unused-pf"]
async fn jail_of_the_runtime_gets_only_its_ingress_and_leaves_nothing_behind() {
    assert_unused_pf();
    let node = Node::new().await;
    // The first jail is killed with its interface, and the second one returns it.
    for (epoch, grace) in [(1, Span::ZERO), (2, Span::from_secs(60))] {
        let interface = node.start(epoch).await;
        for port in ["80", "81"] {
            wait_until("the node reaches its grain", || connects(NODE, port) == [true; 2]).await;
        }
        assert_eq!([connects(CLIENT, "80"), connects(CLIENT, "81")], [[true; 2], [false; 2]]);
        node.runtime.stop(WEB, grace).await.unwrap();
        if grace != Span::ZERO {
            run(&format!("ifconfig {}", interface.guest));
        }
    }
    node.net.apply(&BTreeMap::new()).await.unwrap();
    let routes = ["netstat -rn", "netstat -rn -F 6", "netstat -rn -F 7"];
    for listing in routes.into_iter().chain(["arp -an", "pfctl -a scrap -s rules", "ifconfig -l"]) {
        let text = run(listing);
        let [v4, v6] = addresses(GRAIN).map(|address| address.to_string());
        let is_left = [&v4, &v6, "scr0", "scj0"].iter().any(|word| text.contains(word));
        assert!(!is_left, "{listing}: {text}");
    }
    node.net.restore_host().await.unwrap();
    assert_eq!(run("pfctl -a scrap -s ether") + &run("pfctl -a scrap -s rules"), "");
    assert!(!run("mount -p").contains(node.folder.path().to_str().unwrap()));
}
