//! Sets up the networks of the services: a bridge for each network, and a new namespace for each start of a service.
//! The supervisor creates the namespace, and the process that launches the service connects it.
//!
//! The bridges have IPv6 if the grain has.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use scrap_schema::spec::app::{App, Service};

use super::output::summary;
use super::{Context as _, RUN, Result, command, folder_of, read_json, remove, write};

mod dns;
mod layout;
mod names;
mod relay;
mod rules;

use layout::Interface;
pub(super) use layout::{Layout, ipv6, namespace_owner};
pub(super) use names::hostname;
pub(super) use relay::Relay;

const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";

fn layout_file() -> PathBuf {
    Path::new(RUN).join("network.json")
}

/// Returns the path of the namespace that a service has for itself.
pub(super) fn namespace_file(service: &str) -> PathBuf {
    folder_of(service).join("net")
}

/// Returns where sysfs is mounted for the namespace of a service, or for that of the grain.
pub(super) fn sysfs_of(owner: Option<&str>) -> PathBuf {
    owner.map_or_else(|| PathBuf::from(RUN), folder_of).join("sys")
}

/// Mounts a sysfs with the interfaces of this thread's namespace. crun tries a writable one first, which the kernel
/// refuses in a grain, and then binds that of the grain.
fn mount_sysfs(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let _was_mounted = umount2(path, MntFlags::MNT_DETACH);
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    Ok(mount(Some("sysfs"), path, Some("sysfs"), flags, None::<&str>)?)
}

fn grain_resolv_conf() -> String {
    fs::read_to_string("/etc/resolv.conf").unwrap_or_default()
}

/// Creates the bridges.
pub(super) fn create(app: &App) -> Result<Layout> {
    let resolv_conf = grain_resolv_conf();
    let interfaces = nix::ifaddrs::getifaddrs().cannot("read the addresses of the grain")?;
    let own = interfaces.filter_map(|it| {
        let address = it.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        v4.or(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    });
    let layout = Layout::new(app, &own.chain(names::servers_in(&resolv_conf)).collect::<Vec<_>>())?;
    let mut commands = String::new();
    for bridge in &layout.bridges {
        // Without a fixed address, the bridge would take that of one of its ports.
        let (name, mac) = (&bridge.name, mac_address(bridge.gateway));
        let _ = writeln!(commands, "link add {name} address {mac} type bridge mcast_snooping 0");
        commands += &address_commands(name, (bridge.gateway, bridge.prefix), layout.has_ipv6);
    }
    run("ip", &["-batch", "-"], &commands)?;
    for bridge in &layout.bridges {
        set("net.ipv4.ip_forward", "1");
        set(&format!("net.ipv4.conf.{}.route_localnet", bridge.name), "1");
    }
    if layout.has_ipv6 {
        set("net.ipv6.conf.all.forwarding", "1");
    }
    mount_sysfs(&sysfs_of(None)).cannot("mount sysfs")?;
    Ok(layout)
}

/// Sets the rules, and writes the files with names. The services that are `running` keep their `resolv.conf`.
pub(super) fn configure(app: &App, layout: &Layout, running: &BTreeSet<String>) -> Result<()> {
    write(&layout_file(), serde_json::to_vec(&layout).cannot("encode the networks")?)?;
    set_sysctls(app, None);
    run("nft", &["-f", "-"], &rules::of_grain(app, layout))?;
    for (name, service) in &app.services {
        let folder = folder_of(name);
        write(&folder.join("hosts"), names::hosts(app, layout, name, service))?;
        if !running.contains(name) {
            write(&folder.join("hostname"), format!("{}\n", hostname(app, name)))?;
            write(&folder.join("resolv.conf"), names::resolv_conf(service, &grain_resolv_conf()))?;
        }
    }
    Ok(())
}

/// Resets the connections to published ports that were opened before this pause. While it is not over, also rejects
/// new ones.
pub(super) fn cut_connections(pause: u32, is_over: bool) -> Result<()> {
    run("nft", &["-f", "-"], &rules::of_pause(pause, is_over))
}

/// The network namespace of a service, which exists until its next start.
pub(super) struct Namespace {
    /// `None` for a service without a network.
    zone: Option<dns::Zone>,
    present: Option<(File, Option<dns::Server>)>,
    /// The ports of the bridges that lead to it, if other services use it, too.
    shared_ports: Vec<String>,
}

impl Namespace {
    /// Returns `None` for a service that uses the namespace of the grain or of another service.
    pub(super) fn of(app: &App, layout: &Layout, name: &str, service: &Service) -> Option<Self> {
        namespace_owner(name, service).filter(|owner| *owner == name)?;
        let zone = service.network.mode.is_none().then(|| {
            let mut records = names::records(app, layout, name, service);
            let grain = std::env::var("SCRAP_GRAIN").unwrap_or_default();
            records.extend(names::qualified(app, &grain, service, &records));
            dns::Zone { records, upstream: names::upstream(service, &grain_resolv_conf()) }
        });
        let mut others = app.services.iter().filter(|(other, _)| *other != name);
        let is_shared = others.any(|(other, it)| namespace_owner(other, it) == Some(name));
        let interfaces = layout.interfaces_of(name, service).iter().filter(|_| is_shared);
        let shared_ports = interfaces.map(|it| it.peer.clone()).collect();
        Some(Self { zone, present: None, shared_ports })
    }

    /// Takes the names and the users of another version, in which its service is the same.
    pub(super) fn adopt(&mut self, new: Self) {
        if let (Some((_, Some(server))), Some(zone)) = (&self.present, &new.zone) {
            server.set_records(zone.records.clone());
        }
        (self.zone, self.shared_ports) = (new.zone, new.shared_ports);
    }

    /// Cuts off the other services in the namespace after its service has ended. Behind a VPN, they would otherwise
    /// send outside of its tunnel.
    pub(super) fn disconnect(&self) {
        for port in &self.shared_ports {
            // A start that has failed can have left no interface.
            if nix::net::if_::if_nametoindex(port.as_str()).is_ok() {
                run("ip", &["link", "set", port, "down"], "").unwrap_or_else(super::output::log);
            }
        }
    }

    /// Replaces the namespace by an empty one with a DNS server.
    pub(super) fn renew(&mut self, service: &str) -> Result<()> {
        let (zone, sysfs) = (self.zone.clone(), sysfs_of(Some(service)));
        // Only this thread, and those that it starts, are in the new namespace.
        let thread = std::thread::Builder::new().spawn(move || -> io::Result<_> {
            unshare(CloneFlags::CLONE_NEWNET)?;
            enable_loopback().map_err(io::Error::other)?;
            mount_sysfs(&sysfs)?;
            Ok((File::open(OWN_NAMESPACE)?, zone.map(dns::Server::start).transpose()?))
        });
        let created = thread.and_then(|it| it.join().unwrap_or(Err(io::ErrorKind::Other.into())));
        let (file, _) = self.present.insert(created.cannot("create a network namespace")?);
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        remove(&namespace_file(service))?;
        symlink(path, namespace_file(service)).cannot("link the network namespace")
    }
}

pub(super) fn enable_loopback() -> Result<()> {
    run("ip", &["link", "set", "lo", "up"], "")
}

/// Gives the new namespace of a service its interfaces and settings.
pub(super) fn connect(app: &App, name: &str) -> Result<()> {
    let layout: Layout = read_json(&layout_file())?;
    let interfaces = layout.interfaces.get(name).map_or(&[][..], Vec::as_slice);
    let (mut outside, mut inside) = (String::new(), String::new());
    for (number, Interface { bridge, peer, address, .. }) in interfaces.iter().enumerate() {
        // The previous namespace can outlive the service.
        if nix::net::if_::if_nametoindex(peer.as_str()).is_ok() {
            let _is_gone_meanwhile = run("ip", &["link", "delete", peer], "");
        }
        // The same MAC address keeps the caches of the neighbours valid. With the hairpin mode, a service reaches its
        // own published ports.
        let (device, mac) = (format!("eth{number}"), mac_address(*address));
        let _ = writeln!(
            outside,
            "link add {peer} type veth peer name {device} address {mac} netns {}\n\
             link set {peer} master {} up\nlink set {peer} type bridge_slave hairpin on",
            namespace_file(name).display(),
            bridge.name,
        );
        inside += &address_commands(&device, (*address, bridge.prefix), layout.has_ipv6);
    }
    let first = interfaces.first().filter(|it| !it.bridge.is_internal);
    if let Some(Interface { bridge, is_ipv6_local, .. }) = first {
        let _ = writeln!(inside, "route add default via {}", bridge.gateway);
        if layout.has_ipv6 && !is_ipv6_local {
            let _ = writeln!(inside, "route add default via {}", ipv6(bridge.gateway));
        }
    }
    run("ip", &["-batch", "-"], &outside)?;
    let grain = File::open(OWN_NAMESPACE).cannot("open the network of the grain")?;
    let own = File::open(namespace_file(name)).cannot("open the network of the service")?;
    setns(own, CloneFlags::CLONE_NEWNET).cannot("enter the network of the service")?;
    if !interfaces.is_empty() {
        run("ip", &["-batch", "-"], &inside)?;
        run("nft", &["-f", "-"], &rules::of_service())?;
    }
    set_sysctls(app, Some(name));
    setns(grain, CloneFlags::CLONE_NEWNET).cannot("return to the network of the grain")
}

fn mac_address(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:5c:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

fn address_commands(device: &str, (address, prefix): (Ipv4Addr, u8), has_ipv6: bool) -> String {
    let mut text = format!("address add {address}/{prefix} broadcast + dev {device}\n");
    if has_ipv6 {
        let _ = writeln!(text, "address add {}/{} dev {device} nodad", ipv6(address), 96 + prefix);
    }
    text + &format!("link set {device} up\n")
}

/// Sets a value of the kernel for the namespace of this process. A service can run without it.
fn set(name: &str, value: &str) {
    if let Err(error) = fs::write(format!("/proc/sys/{}", name.replace('.', "/")), value) {
        super::output::log(format_args!("cannot set {}: {error}", summary(name)));
    }
}

/// Applies the settings of the services that use the namespace of `owner`. Allows all users to listen on low ports and
/// to send pings, as images expect.
fn set_sysctls(app: &App, owner: Option<&str>) {
    set("net.ipv4.ip_unprivileged_port_start", "0");
    set("net.ipv4.ping_group_range", &format!("0 {}", super::image::id_count().saturating_sub(1)));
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
