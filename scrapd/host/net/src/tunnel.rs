//! Creates a WireGuard tunnel in the network namespace of a grain (`docs/decisions/0060`). Its encrypted packets cross
//! the ordinary interface of the grain, so the firewall and the queue of the node apply to them.
//!
//! **Invariant:** the tunnel ends with its container. The kernel's interface belongs to the network namespace, and
//! `wireguard-go` runs in the process namespace. The filter exists before the interface does.
//!
//! **Never:** keep a namespace open between two calls. It would outlive a fenced grain if the daemon hangs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;

use scrap_host_os::cgroups::Cgroup;
use scrap_host_os::processes::Process;
use scrap_host_os::run;
use scrap_schema::id::GrainId;
use scrap_schema::spec::{Cidr, TunnelPort};
use tokio::net::UnixStream;

use crate::error::NetError;
use crate::program::NetProgram;
use crate::{INTERFACE_PREFIX, host_name};

mod namespace;
mod rules;
mod vps;

pub use vps::vps_file;

/// Program that runs another one in a namespace.
const NSENTER: NetProgram = NetProgram { name: "nsenter", package: "util-linux" };
/// WireGuard for kernels without it.
const USERSPACE: &str = "wireguard-go";
/// Time in which it has to open its socket.
const USERSPACE_START: Duration = Duration::from_secs(10);
/// The least that IPv6 allows. So the encrypted packets fit through PPPoE, DS-Lite and mobile networks.
const MTU: u16 = 1280;
/// Bit in the mark of a connection that uses the tunnel. The supervisor of an application uses the bits below it.
const MARK: u32 = 0x0100_0000;
/// Number of the routing table that leads into the tunnel, and priority of its rule.
const ROUTING_TABLE: u32 = 7272;

/// The addresses and ports of a grain's tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelRules {
    /// The addresses of the grain, at most one of each family. The VPS forwards to them.
    pub addresses: Vec<IpAddr>,
    /// The ports that clients can reach.
    pub ports: Vec<TunnelPort>,
    /// The TCP ports in the internet that the grain reaches through the tunnel.
    pub outbound: Vec<TunnelPort>,
}

impl TunnelRules {
    /// Returns the ports for which the filter records clients: the first one of each TCP range.
    pub fn recorded_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.iter().filter(|it| !it.is_udp).map(|it| it.range.first)
    }
}

/// The running container of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelSite {
    /// The grain.
    pub grain: GrainId,
    /// Its first process.
    pub init: Process,
    /// The path of its cgroup.
    pub cgroup: String,
}

/// Returns why this machine cannot create tunnels, as a predicate.
#[must_use]
pub fn lacks_tunnel() -> Option<String> {
    static HAS_MODULE: LazyLock<bool> = LazyLock::new(|| {
        let release = rustix::system::uname().release().to_string_lossy().into_owned();
        let modules = fs::read_to_string(format!("/lib/modules/{release}/modules.dep"));
        modules.is_ok_and(|list| list.contains("/wireguard.ko"))
    });
    let path = std::env::var_os("PATH").unwrap_or_default();
    let has = |program: &str| run::find_program(program.as_ref(), &path).is_some();
    let why = if !cfg!(target_os = "linux") {
        "cannot create tunnels, which need Linux"
    } else if !has("wg") {
        "lacks the package `wireguard-tools` for the tunnel"
    } else if !(*HAS_MODULE || Path::new("/sys/module/wireguard").exists() || has(USERSPACE)) {
        "has no WireGuard in its kernel, and lacks the package `wireguard-go`"
    } else {
        return None;
    };
    Some(why.to_owned())
}

impl TunnelSite {
    /// Replaces the filter. It drops packets from private addresses, and from the networks in `local`.
    ///
    /// # Errors
    /// If the container has ended, or `nft` fails.
    pub async fn load_filter(&self, rules: &TunnelRules, local: &[Cidr]) -> Result<(), NetError> {
        self.run("nft", &["-f", "-"], &rules::table(&self.interface(), rules, local))
            .await
            .map(drop)
    }

    /// Returns those of [`TunnelRules::recorded_ports`] that a client has reached in the last minute.
    ///
    /// # Errors
    /// If the filter is missing. The grain can have flushed its rules.
    pub async fn reached_ports(&self) -> Result<BTreeSet<u16>, NetError> {
        let listing = self
            .run("nft", &["-n", "list", "set", "inet", rules::TABLE, rules::REACHED], "")
            .await?;
        let (_, elements) = listing.split_once("elements").unwrap_or_default();
        // Each port is followed by its remaining time, which has a unit.
        Ok(elements.split([' ', '\t', ',']).filter_map(|it| it.parse().ok()).collect())
    }

    /// Creates what is missing of the interface and its routes, and begins a new handshake from a new UDP port. Open
    /// connections continue. The keys are in Base64. Call [`Self::load_filter`] first.
    ///
    /// # Errors
    /// If the container has ended, or a program fails.
    pub async fn connect(
        &self,
        rules: &TunnelRules,
        endpoint: SocketAddr,
        (private_key, vps_key): (&str, &str),
    ) -> Result<(), NetError> {
        let name = self.interface();
        if self.received_bytes().await.is_err()
            && let Err(error) =
                self.run("ip", &["link", "add", &name, "type", "wireguard"], "").await
        {
            tracing::debug!(%error, "starting {USERSPACE} instead");
            self.start_userspace().await.map_err(failed(format!("start `{USERSPACE}`")))?;
        }
        // Without the mark of the filter, the way back does not lead into the tunnel, and the kernel drops the packet.
        let settings = ["rp_filter", "src_valid_mark"]
            .map(|it| format!("/proc/sys/net/ipv4/conf/{name}/{it}"));
        let set = move || settings.iter().try_for_each(|file| fs::write(file, "1"));
        namespace::enter(self.open("net")?, set)
            .await
            .map_err(failed("configure the interface"))?;
        for address in &rules.addresses {
            self.add_routes(if address.is_ipv4() { "-4" } else { "-6" }).await?;
        }
        let configuration = format!(
            "[Interface]\nPrivateKey = {private_key}\n[Peer]\nPublicKey = {vps_key}\nEndpoint = {endpoint}\n\
             AllowedIPs = 0.0.0.0/0, ::/0\nPersistentKeepalive = 25\n"
        );
        self.run("wg", &["setconf", &name, "/dev/stdin"], &configuration).await.map(drop)
    }

    /// Returns the number of bytes from the VPS since [`Self::connect`].
    ///
    /// # Errors
    /// If the interface is missing.
    pub async fn received_bytes(&self) -> Result<u64, NetError> {
        let listing = self.run("wg", &["show", &self.interface(), "transfer"], "").await?;
        Ok(listing.split_whitespace().nth(1).and_then(|it| it.parse().ok()).unwrap_or_default())
    }

    /// Sends a packet that the VPS drops. Unlike a keepalive, WireGuard has to acknowledge it within ten seconds. So the
    /// VPS learns a new address of the router, and a VPS that has restarted gets a new handshake.
    ///
    /// # Errors
    /// If the interface is missing or down.
    pub async fn send_heartbeat(&self, rules: &TunnelRules) -> Result<(), NetError> {
        let (name, Some(&from)) = (self.interface(), rules.addresses.first()) else {
            return Ok(());
        };
        let send = move || namespace::send_to_nowhere(&name, from);
        namespace::enter(self.open("net")?, send).await.map_err(failed("send through the tunnel"))
    }

    /// Returns the name of the interface. It is unique on the node, because it also names the socket of `wireguard-go`.
    fn interface(&self) -> String {
        host_name(self.grain).replacen(INTERFACE_PREFIX, "wg-", 1)
    }

    /// Leads marked packets into the tunnel, except those to the services of an application.
    async fn add_routes(&self, family: &str) -> Result<(), NetError> {
        // systemd-networkd in the grain removes the rules of other protocols.
        let (name, rule) =
            (self.interface(), format!("rule add fwmark {MARK:#x}/{MARK:#x} protocol kernel"));
        let commands = format!(
            "link set {name} mtu {MTU} up\nroute replace default dev {name} table {ROUTING_TABLE}\n\
             {rule} priority {} lookup main suppress_prefixlength 0\n{rule} priority {ROUTING_TABLE} lookup {ROUTING_TABLE}\n",
            ROUTING_TABLE - 1
        );
        match self.run("ip", &[family, "-force", "-batch", "-"], &commands).await {
            Err(NetError::Refused { message, .. })
                if message.starts_with("RTNETLINK answers: File exists") =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    async fn start_userspace(&self) -> io::Result<()> {
        let [net, pid] = ["net", "pid"].map(|kind| self.open(kind).map_err(io::Error::other));
        let (net, pid, name) = (net?, pid?, self.interface());
        // The first process of the container becomes its parent, so the container does not wait for the daemon to reap it.
        let program = ["setsid", "--fork", USERSPACE, "--foreground", &name].map(str::to_owned);
        let arguments = [&[option("net", &net), option("pid", &pid)], program.as_slice()].concat();
        run::command(NSENTER.name.as_ref(), &arguments).stderr(Stdio::null()).status().await?;
        let opened = async {
            loop {
                match UnixStream::connect(format!("/var/run/wireguard/{name}.sock")).await {
                    Ok(socket) => return socket,
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        let socket = tokio::time::timeout(USERSPACE_START, opened).await;
        let socket = socket
            .map_err(|_| io::Error::other("it is not installed, or cannot open /dev/net/tun"))?;
        let pid = socket.peer_cred()?.pid().ok_or(io::ErrorKind::Unsupported)?;
        Cgroup { path: &format!("{}/tunnel", self.cgroup) }.adopt(pid)
    }

    /// Runs a program of the node in the network of the grain.
    async fn run(
        &self,
        program: &'static str,
        arguments: &[&str],
        input: &str,
    ) -> Result<String, NetError> {
        let net = self.open("net")?;
        let result = NSENTER
            .run(&[&[option("net", &net).as_str(), program], arguments].concat(), input)
            .await;
        result.map_err(|error| match error {
            NetError::Refused { message, .. } => NetError::Refused { program, message },
            other => other,
        })
    }

    fn open(&self, kind: &str) -> Result<File, NetError> {
        let opened = File::open(format!("/proc/{}/ns/{kind}", self.init.pid));
        // The pid could have been reused before the file was opened, but not after that.
        let checked = opened.and_then(|it| {
            self.init.is_alive().then_some(it).ok_or(io::ErrorKind::NotFound.into())
        });
        checked.map_err(failed("enter the container"))
    }
}

/// Returns the option of `nsenter` for a namespace that this process has opened.
fn option(kind: &str, namespace: &File) -> String {
    format!("--{kind}=/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd())
}

fn failed(work: impl Into<String>) -> impl FnOnce(io::Error) -> NetError {
    move |source| NetError::Tunnel { work: work.into(), source }
}
