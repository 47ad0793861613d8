//! Tests a real container: how LXC interprets the keys, and that the network works after a start without the daemon.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use scrap_host::net::{AllowRule, FirewallPeers, FirewallProtocol, GATEWAY6, interface, lxc_keys};

use crate::lab::{Lab, attachment, lan4, lan6};

/// First uid of the container, which `/etc/subuid` must allow for root.
const BASE: u32 = 1_000_000;
const TOOLS: [&str; 4] = ["sh", "ping", "sleep", "ip"];

/// A container that runs `sleep` in the namespace of a node.
struct Container<'a> {
    lab: &'a Lab,
    folder: tempfile::TempDir,
}

fn busybox() -> Option<PathBuf> {
    ["/bin/busybox", "/usr/bin/busybox"].iter().map(PathBuf::from).find(|path| path.exists())
}

impl<'a> Container<'a> {
    fn new(lab: &'a Lab, keys: Vec<(&'static str, String)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Root inside the container is an unprivileged user here.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let root = folder.path().join("rootfs");
        for name in ["bin", "dev", "proc", "sys", "tmp"] {
            fs::create_dir_all(root.join(name)).unwrap();
        }
        fs::copy(busybox().unwrap(), root.join("bin/busybox")).unwrap();
        for name in TOOLS {
            symlink("busybox", root.join("bin").join(name)).unwrap();
        }
        change_owner(&root);
        let mut config = format!(
            "lxc.rootfs.path = dir:{}\nlxc.uts.name = one\nlxc.init.cmd = /bin/sleep 3600\n\
             lxc.idmap = u 0 {BASE} 65536\nlxc.idmap = g 0 {BASE} 65536\n\
             lxc.include = /usr/share/lxc/config/common.conf\n\
             lxc.include = /usr/share/lxc/config/userns.conf\nlxc.log.level = DEBUG\nlxc.log.file = {}\n",
            root.display(),
            folder.path().join("log").display(),
        );
        for (key, value) in keys {
            config += &format!("lxc.net.0.{key} = {value}\n");
        }
        fs::create_dir(folder.path().join("one")).unwrap();
        fs::write(folder.path().join("one/config"), config).unwrap();
        Self { lab, folder }
    }

    fn lxc(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let path = self.folder.path().to_str().unwrap();
        let common = ["-n", "one", "-P", path];
        self.lab.enter("a", || crate::lab::attempt(program, &[&common[..], arguments].concat()))
    }

    fn start(&self) {
        let output = self.lxc("lxc-start", &["-d"]);
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        assert!(output.is_ok(), "{output:?}\n{log}");
    }

    fn stop(&self) {
        self.lxc("lxc-stop", &["-k"]).unwrap();
    }

    /// Returns whether the container reaches an address. Waits for it if that is expected.
    fn pings(&self, address: &str, expected: bool) -> bool {
        let command = ["--", "/bin/ping", "-c", "1", "-W", "1", address];
        is_met(expected, || self.lxc("lxc-attach", &command).is_ok())
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        let _ = self.lxc("lxc-stop", &["-k"]);
    }
}

fn change_owner(path: &Path) {
    lchown(path, Some(BASE), Some(BASE)).unwrap();
    if path.is_dir() && !path.is_symlink() {
        for entry in fs::read_dir(path).unwrap() {
            change_owner(&entry.unwrap().path());
        }
    }
}

/// Returns whether a condition is met. If that is expected, waits for it up to 10 s.
fn is_met(expected: bool, is_it: impl Fn() -> bool) -> bool {
    let limit = Instant::now() + Duration::from_secs(10);
    while expected && Instant::now() < limit {
        if is_it() {
            return true;
        }
    }
    is_it()
}

/// Returns whether the client reaches the grain at this address.
fn client_reaches(lab: &Lab, address: IpAddr, expected: bool) -> bool {
    let address = address.to_string();
    let arguments = ["-c", "1", "-W", "1", address.as_str()];
    is_met(expected, || lab.enter("client", || crate::lab::attempt("ping", &arguments)).is_ok())
}

/// Checks whether the client reaches the grain and the grain reaches the Internet, with IPv4 and IPv6.
fn check(container: &Container<'_>, expected: bool, when: &str) {
    for address in [IpAddr::V4(lan4(41)), IpAddr::V6(lan6(41))] {
        let is = client_reaches(container.lab, address, expected);
        assert_eq!(is, expected, "the client to {address} {when}");
    }
    for address in ["8.8.8.8", "2a02:8::8"] {
        assert_eq!(container.pings(address, expected), expected, "the grain to {address} {when}");
    }
}

/// Takes the grain's interface down, so that the host end loses its carrier. The host end has none during a start
/// either, and a busy kernel can then drop the proxy entry that LXC has just added.
#[test]
#[ignore = "needs network, lxc"]
fn node_answers_for_the_ipv6_gateway_after_a_loss_of_the_carrier() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let one = attachment(41, vec![], vec![]);
    let host = interface(&one).host;
    node.wanted.insert(one.grain, one.clone());
    node.apply();
    let container = Container::new(&lab, lxc_keys(&interface(&one)));
    container.start();
    let has_state = |state| lab.ip("a", &format!("link show {host}")).contains(state);
    assert!(is_met(true, || has_state("state UP")));

    container.lxc("lxc-attach", &["--", "/bin/ip", "link", "set", "eth0", "down"]).unwrap();
    assert!(is_met(true, || !has_state("state UP")));
    // This command changes nothing, but returns only after the kernel has handled the loss of the carrier.
    lab.ip("a", &format!("link set {host} up"));

    let proxies = lab.ip("a", &format!("-6 neigh show proxy dev {host}"));
    assert!(proxies.contains(&GATEWAY6.to_string()), "the proxy entries are [{proxies}]");
}

#[test]
#[ignore = "needs network, lxc"]
fn container_has_its_network_after_every_start() {
    let lab = Lab::new();
    let mut node = lab.node("a");
    let echo =
        AllowRule { protocol: FirewallProtocol::Icmp, ports: None, peers: FirewallPeers::Anywhere };
    let web =
        AllowRule { protocol: FirewallProtocol::Icmp, ports: None, peers: FirewallPeers::Internet };
    let one = attachment(41, vec![echo], vec![web]);
    let host = interface(&one).host;
    node.wanted.insert(one.grain, one.clone());
    node.apply();
    let container = Container::new(&lab, lxc_keys(&interface(&one)));
    container.start();
    // The daemon has done nothing since. This is the situation when a keeper restarts the container.
    check(&container, true, "after the first start");
    let filter = lab.run("a", &format!("tc filter show dev {host} ingress"));
    assert!(filter.contains("bytecode"), "LXC must install the filter: {filter}");
    for closed in ["192.168.60.11", "fd00:60::11", "192.168.60.99", "fd00:60::99", "169.254.0.1"] {
        assert!(!container.pings(closed, false), "{closed}");
    }
    node.apply();
    assert_eq!(node.find_problems().len(), 0, "{:?}", node.find_problems());

    lab.nft("a", "flush ruleset");
    check(&container, false, "after the flush");
    node.apply();
    check(&container, true, "after the table was restored");

    container.stop();
    assert!(!lab.ip("a", "-br link").contains(&host), "the interface must be deleted");
    assert!(
        lab.ip("a", "route show").contains("blackhole 192.168.60.41"),
        "packets to the stopped grain must be dropped"
    );
    container.start();
    check(&container, true, "after the second start");
    container.stop();
    node.wanted.clear();
    node.block_on(|net| net.restore_host()).unwrap();
}
