//! Sets up the network of the services: a namespace for each of them on a bridge, their names, and the rules that
//! publish ports and masquerade connections to the outside.
//!
//! The bridge has IPv6 if the grain has. A client that uses IPv6 reaches only services that listen on IPv6, because a
//! proxy would hide its address.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::process::Stdio;

use nix::sched::{CloneFlags, setns, unshare};
use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::{App, Service};

use super::output::{log, summary};
use super::{Context as _, Result, command, folder_of, write};

const BRIDGE: &str = "services";
/// Networks with 256 addresses. The first one applies that contains no address and no name server of the grain.
const SUBNETS: [Ipv4Addr; 2] = [Ipv4Addr::new(172, 29, 213, 0), Ipv4Addr::new(10, 213, 29, 0)];
/// A private network of 96 bits. The other bits of an address are the IPv4 address.
const SUBNET6: Ipv6Addr = Ipv6Addr::new(0xfd5c, 0x7a90, 0xa995, 0, 0, 0, 0, 0);
const OWN_NAMESPACE: &str = "/proc/self/ns/net";

pub(super) struct Network {
    subnet: Ipv4Addr,
    prefix: u8,
    gateway: Ipv4Addr,
    has_ipv6: bool,
    /// The addresses of the services that have their own.
    addresses: BTreeMap<String, Ipv4Addr>,
    /// These keep the namespaces while a service restarts.
    namespaces: Vec<File>,
}

fn ipv6(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(SUBNET6.to_bits() | u128::from(address.to_bits()))
}

/// Returns the service whose namespace a service uses, or `None` for that of the grain.
pub(super) fn namespace_owner<'a>(name: &'a str, service: &'a Service) -> Option<&'a str> {
    match service.network.mode.as_deref() {
        Some("grain") => None,
        mode => Some(mode.and_then(|mode| mode.strip_prefix("service:")).unwrap_or(name)),
    }
}

pub(super) fn hostname<'a>(name: &'a str, service: &'a Service) -> &'a str {
    service.network.hostname.as_deref().unwrap_or(name)
}

impl Network {
    pub(super) fn create(app: &App) -> Result<Self> {
        let resolver = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let interfaces = nix::ifaddrs::getifaddrs().cannot("read the addresses of the grain")?;
        let own = interfaces.filter_map(|it| {
            let address = it.address?;
            let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
            v4.or(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
        });
        let servers = resolver.split_whitespace().filter_map(|word| word.parse().ok());
        let mut network = Self::plan(app, &own.chain(servers).collect::<Vec<_>>())?;
        let grain = File::open(OWN_NAMESPACE).cannot("open the network of the grain")?;
        set_defaults();
        if !network.addresses.is_empty() {
            run("ip", &["-batch", "-"], &network.bridge_commands())?;
            set("net.ipv4.ip_forward", "1");
            set(&format!("net.ipv4.conf.{BRIDGE}.route_localnet"), "1");
        }
        if network.has_ipv6 {
            set("net.ipv6.conf.all.forwarding", "1");
        }
        for (name, service) in &app.services {
            if namespace_owner(name, service) == Some(name) {
                let created = network.create_namespace(app, name);
                setns(&grain, CloneFlags::CLONE_NEWNET).cannot("return to the grain's network")?;
                created.cannot(format_args!("create the network of `{name}`"))?;
            }
            write(&folder_of(name).join("hosts"), network.hosts(app, name, service))?;
            write(&folder_of(name).join("hostname"), format!("{}\n", hostname(name, service)))?;
            let servers = service.network.dns.iter().map(|it| format!("nameserver {it}\n"));
            let servers = Some(servers.collect::<String>()).filter(|text| !text.is_empty());
            write(&folder_of(name).join("resolv.conf"), servers.as_ref().unwrap_or(&resolver))?;
        }
        set_sysctls(app, None);
        let ports = (0..network.addresses.len()).map(|number| {
            // With the hairpin mode, a service reaches its own published ports.
            format!("link set v{number} master {BRIDGE} up\nlink set v{number} type bridge_slave hairpin on\n")
        });
        run("ip", &["-batch", "-"], &ports.collect::<String>())?;
        run("nft", &["-f", "-"], &network.rules(app))?;
        Ok(network)
    }

    /// Assigns the addresses. `used` are the addresses and the name servers of the grain.
    fn plan(app: &App, used: &[IpAddr]) -> Result<Self> {
        let is_free = |subnet: &Ipv4Addr| {
            let is_inside = |it: &Ipv4Addr| it.to_bits() >> 8 == subnet.to_bits() >> 8;
            !used.iter().any(|it| matches!(it, IpAddr::V4(it) if is_inside(it)))
        };
        let (subnet, prefix) = match app.subnet.map(|it| (it.address(), it.prefix())) {
            Some((IpAddr::V4(subnet), prefix)) => (subnet, prefix),
            Some((IpAddr::V6(_), _)) => return Err("`subnet` must be an IPv4 network".to_owned()),
            None => {
                (SUBNETS.into_iter().find(is_free).ok_or("set `subnet` to a free network")?, 24)
            }
        };
        let last = subnet.to_bits() | u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
        let fixed: Vec<_> = app.services.values().filter_map(|it| it.network.address).collect();
        let all = (subnet.to_bits()..last).skip(1).map(Ipv4Addr::from_bits);
        let mut free = all.filter(|address| !fixed.contains(address));
        let mut next = || free.next().ok_or("`subnet` has too few addresses: use a larger one");
        let (gateway, mut addresses) = (next()?, BTreeMap::new());
        for (name, service) in app.services.iter().filter(|(_, it)| it.network.mode.is_none()) {
            let address = service.network.address.map_or_else(&mut next, Ok)?;
            if addresses.values().any(|other| *other == address) {
                return Err(format!("two services have the address {address}: change one"));
            }
            addresses.insert(name.clone(), address);
        }
        let is_routed = |it: &Ipv6Addr| !it.is_loopback() && !it.is_unicast_link_local();
        let has_ipv6 = used.iter().any(|it| matches!(it, IpAddr::V6(it) if is_routed(it)));
        Ok(Self { subnet, prefix, gateway, has_ipv6, addresses, namespaces: Vec::new() })
    }

    /// Returns the address at which the grain and the other services reach a service.
    pub(super) fn address(&self, name: &str, service: &Service) -> Option<Ipv4Addr> {
        let Some(owner) = namespace_owner(name, service) else {
            return Some(if self.addresses.is_empty() {
                Ipv4Addr::LOCALHOST
            } else {
                self.gateway
            });
        };
        self.addresses.get(owner).copied()
    }

    fn address_commands(&self, device: &str, address: Ipv4Addr) -> String {
        let mut text = format!("address add {address}/{} broadcast + dev {device}\n", self.prefix);
        if self.has_ipv6 {
            let _ = writeln!(text, "address add {}/96 dev {device} nodad", ipv6(address));
        }
        text + &format!("link set {device} up\n")
    }

    fn bridge_commands(&self) -> String {
        // Without a fixed address, the bridge would take that of one of its ports.
        let bridge =
            format!("link add {BRIDGE} address 02:5c:00:00:00:01 type bridge mcast_snooping 0\n");
        bridge + &self.address_commands(BRIDGE, self.gateway)
    }

    /// Creates the namespace of a service, and leaves this process in it.
    fn create_namespace(&mut self, app: &App, name: &str) -> Result<()> {
        let grain = File::open(OWN_NAMESPACE).cannot("open the network of the grain")?;
        unshare(CloneFlags::CLONE_NEWNET).cannot("create a namespace")?;
        let namespace = File::open(OWN_NAMESPACE).cannot("open the namespace")?;
        let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        symlink(path(&namespace), folder_of(name).join("net")).cannot("link the namespace")?;
        self.namespaces.push(namespace);
        let mut text = "link set lo up\n".to_owned();
        if let Some((number, (_, address))) =
            self.addresses.iter().enumerate().find(|it| it.1.0 == name)
        {
            let _ = writeln!(
                text,
                "link add eth0 type veth peer name v{number} netns {}",
                path(&grain)
            );
            text += &self.address_commands("eth0", *address);
            let _ = writeln!(text, "route add default via {}", self.gateway);
            if self.has_ipv6 {
                let _ = writeln!(text, "route add default via {}", ipv6(self.gateway));
            }
        }
        run("ip", &["-batch", "-"], &text)?;
        set_defaults();
        set_sysctls(app, Some(name));
        Ok(())
    }

    fn hosts(&self, app: &App, name: &str, service: &Service) -> String {
        let mut text =
            "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned();
        for (host, address) in &service.network.hosts {
            let _ =
                writeln!(text, "{}\t{host}", address.parse().unwrap_or(IpAddr::V4(self.gateway)));
        }
        let own = self.address(name, service).unwrap_or(Ipv4Addr::LOCALHOST);
        let _ = writeln!(text, "{own}\t{}", hostname(name, service));
        for (other, it) in &app.services {
            let Some(address) = self.address(other, it) else { continue };
            let names = [other].into_iter().chain(&it.network.hostname).chain(&it.network.aliases);
            for host in names.filter(|host| *host != hostname(name, service)) {
                if !service.network.hosts.contains_key(host) {
                    let _ = writeln!(text, "{address}\t{host}");
                }
            }
        }
        text
    }

    fn rules(&self, app: &App) -> String {
        let mut ports = String::new();
        for (name, service) in &app.services {
            let Some(address) = self.address(name, service) else { continue };
            for it in &service.ports {
                let protocol = if it.protocol == Protocol::Udp { "udp" } else { "tcp" };
                let (test, target) = (format!("{protocol} dport {}", it.port), it.target);
                if namespace_owner(name, service).is_some() {
                    let _ = writeln!(ports, "{test} dnat ip to {address}:{target}");
                    if self.has_ipv6 {
                        let to = format!("[{}]:{target}", ipv6(address));
                        let _ = writeln!(ports, "ip6 daddr != ::1 {test} dnat ip6 to {to}");
                    }
                } else if it.port != target {
                    let _ = writeln!(ports, "{test} redirect to :{target}");
                }
            }
        }
        let (v4, v6) = (format!("{}/{}", self.subnet, self.prefix), format!("{SUBNET6}/96"));
        // Answers to the loopback interface or to a neighbour must pass the grain, which translates them back.
        // `route_localnet` must not let services reach what only listens on the loopback interface of the grain.
        format!(
            r#"table inet services {{
chain ports {{
{ports}}}
chain early {{ type filter hook prerouting priority -300; iifname "{BRIDGE}" ip daddr 127.0.0.0/8 drop; }}
chain incoming {{ type nat hook prerouting priority -100; fib daddr type local jump ports; }}
chain own {{ type nat hook output priority -100; fib daddr type local jump ports; }}
chain outgoing {{ type nat hook postrouting priority 100;
ip saddr {v4} ip daddr != {{ {v4}, 224.0.0.0/3 }} masquerade
ip6 saddr {v6} ip6 daddr != {{ {v6}, fe80::/10, ff00::/8 }} masquerade
ip saddr 127.0.0.0/8 oifname "{BRIDGE}" masquerade
ip saddr {v4} ct status dnat masquerade
ip6 saddr {v6} ct status dnat masquerade
}}
}}
"#
        )
    }
}

/// Sets a value of the kernel for the namespace of this process. A service can run without it.
fn set(name: &str, value: &str) {
    if let Err(error) = fs::write(format!("/proc/sys/{}", name.replace('.', "/")), value) {
        log(format_args!("cannot set {}: {error}", summary(name)));
    }
}

/// Allows all users to listen on low ports and to send pings, as images expect.
fn set_defaults() {
    set("net.ipv4.ip_unprivileged_port_start", "0");
    let map = fs::read_to_string("/proc/self/gid_map").unwrap_or_default();
    let count = map.split_whitespace().nth(2).and_then(|count| count.parse::<u32>().ok());
    set("net.ipv4.ping_group_range", &format!("0 {}", count.unwrap_or(1).saturating_sub(1)));
}

/// Applies the settings of the services that use the namespace of `owner`.
fn set_sysctls(app: &App, owner: Option<&str>) {
    let services = app.services.iter().filter(|(name, it)| namespace_owner(name, it) == owner);
    services.flat_map(|(_, it)| &it.network.sysctls).for_each(|(name, value)| set(name, value));
}

/// Runs a program that reads its commands from stdin.
fn run(program: &str, args: &[&str], input: &str) -> Result<()> {
    let mut command = command(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().cannot(format_args!("run `{program}`"))?;
    // A program that ends early writes the reason to stderr.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().cannot(format_args!("run `{program}`"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("`{program}` has failed: {}", summary(&String::from_utf8_lossy(&output.stderr))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn app(subnet: Option<&str>, fixed: Option<&str>) -> App {
        let services =
            json!({"a": {"image": "a"}, "b": {"image": "b", "network": {"address": fixed}}});
        serde_json::from_value(json!({"services": services, "subnet": subnet})).unwrap()
    }

    #[test]
    fn addresses_avoid_fixed_ones_and_those_of_the_grain() {
        for (app, expected) in [
            (app(None, None), ["10.213.29.1", "10.213.29.2", "10.213.29.3"]),
            (app(Some("10.5.0.0/16"), Some("10.5.0.1")), ["10.5.0.2", "10.5.0.3", "10.5.0.1"]),
        ] {
            let network = Network::plan(&app, &["172.29.213.9".parse().unwrap()]).unwrap();
            let all = [network.gateway, network.addresses["a"], network.addresses["b"]];
            assert_eq!(all.map(|address| address.to_string()), expected);
        }
    }

    #[test]
    fn subnet_without_room_is_rejected() {
        for subnet in ["10.5.0.0/30", "255.255.255.255/32", "fd00::/64"] {
            assert!(Network::plan(&app(Some(subnet), None), &[]).is_err(), "{subnet}");
        }
    }
}
