//! Checks the values of a file, and sets the defaults that depend on other keys. One function per section. Does not
//! read other files.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use scrap_host::os::machine::ipv4_addresses;
use scrap_schema::api::{API_PORT, PEER_PORT};
use scrap_schema::node::Addresses;
use scrap_schema::spec::{Labels, validate_labels};
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;

use super::fault::{Faults, key_in};
use super::file::{AddressSection, ConfigFile, RaftSection, TimingSection};
use super::types::{Config, Listen, RaftConfig};
use super::{dashboard, host, login};

/// Maximum length of `run_dir`. The folder contains sockets, whose paths are limited to about 100 bytes.
const RUN_DIR_MAX: usize = 70;

/// Returns the configuration of a file. It is only valid if no error was recorded.
pub(super) fn check(mut file: ConfigFile, faults: &mut Faults<'_>) -> Option<Config> {
    faults.require_absolute("/data_dir", file.data_dir.as_ref());
    let data_dir = faults.require("/data_dir", file.data_dir.clone(), "such as \"/var/lib/scrap\"");
    let hint = "the node's name in the cluster, such as \"ada\"";
    let name = faults.require("/name", file.name.clone(), hint);
    let run_dir = run_dir(&mut file, faults);
    let mut interfaces = BTreeMap::new();
    let (listen, advertise) = addresses(&mut file, &mut interfaces, faults);
    let peers = peers(&file.peers, faults);
    let (host, network) = (host::host(&mut file, faults), host::network(&file, faults));
    host::check_registries(&file, faults);
    let login = login::login(&mut file.login, faults);
    let dashboard = dashboard::dashboard(&file.dashboard, faults);
    let catalogue = dashboard::catalogue(file.catalogue.as_deref(), faults);
    let (timing, raft) = (timing(&mut file.timing, faults), raft(&mut file.raft, faults));
    labels(&file.labels, faults);
    host::check_offers(&file, faults);
    file.limits.check(faults);
    if let Err(error) = tracing_subscriber::EnvFilter::try_new(&file.log.filter) {
        let message = format!("`{}` is not a filter: {error}", file.log.filter);
        faults.add("/log/filter", message, "such as `info` or `info,scrapd::leader=debug`");
    }
    let text = toml::to_string(&file).map_err(|error| faults.add("", error.to_string(), ""));
    Some(Config {
        data_dir: data_dir?,
        run_dir: run_dir?,
        name: name?,
        role: file.role,
        labels: file.labels,
        listen,
        advertise,
        registries: file.registries,
        directories: file.directories,
        devices: file.devices,
        interfaces,
        peers,
        host,
        network,
        fence: file.fence,
        reserve: file.reserve,
        on_shutdown: file.on_shutdown,
        limits: file.limits,
        login,
        dashboard,
        catalogue: catalogue?,
        log: file.log,
        timing,
        raft,
        complete_text: text.ok()?,
    })
}

fn run_dir(file: &mut ConfigFile, faults: &mut Faults<'_>) -> Option<PathBuf> {
    let default = file.data_dir.as_ref().filter(|it| it.is_absolute()).map(|it| it.join("run"));
    let path = file.run_dir.take().or(default)?;
    if !path.is_absolute() || path.as_os_str().len() > RUN_DIR_MAX {
        let message =
            format!("`{}` must be an absolute path of at most {RUN_DIR_MAX} bytes", path.display());
        let hint =
            "use a short absolute path: the path of a socket in this folder has a limited length";
        faults.add("/run_dir", message, hint);
    }
    Some(file.run_dir.insert(path).clone())
}

fn labels(labels: &Labels, faults: &mut Faults<'_>) {
    for (key, value) in labels {
        for fault in validate_labels(&Labels::from([(key.clone(), value.clone())])) {
            faults.add(&key_in("labels", key), fault.detail, &fault.hint.unwrap_or_default());
        }
    }
}

/// Parses `address:port`. The host must be an IP address, `localhost` or a network interface. Host names are not
/// allowed, because the daemon would not notice when their address changes.
fn socket(text: &str, interfaces: &mut BTreeMap<String, Ipv4Addr>) -> Result<SocketAddr, String> {
    let local = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    let address = match local.as_deref().unwrap_or(text).parse::<SocketAddr>() {
        Ok(address) => address,
        Err(_) => interface_socket(text, interfaces)?,
    };
    match address.port() {
        0 => Err(format!("`{text}` has port 0, but clients need a fixed port")),
        _ => Ok(address),
    }
}

/// Parses `interface:port`, and records the interface with its present address.
fn interface_socket(
    text: &str,
    interfaces: &mut BTreeMap<String, Ipv4Addr>,
) -> Result<SocketAddr, String> {
    let invalid = || {
        format!(
            "`{text}` is not `address:port` with a literal address, `localhost`, or a network interface of this machine"
        )
    };
    let (name, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse::<u16>().map_err(|_| invalid())?;
    let addresses = ipv4_addresses(name).ok().flatten().ok_or_else(invalid)?;
    let address = addresses.first().copied().ok_or_else(|| {
        format!("the network interface `{name}` has no IPv4 address at present: check the cable and the DHCP server, or use a literal address")
    })?;
    interfaces.insert(name.to_owned(), address);
    Ok((address, port).into())
}

fn addresses(
    file: &mut ConfigFile,
    interfaces: &mut BTreeMap<String, Ipv4Addr>,
    faults: &mut Faults<'_>,
) -> (Listen, Addresses) {
    let mut resolve = |name: &str, section: &mut AddressSection, [api, peer]: [SocketAddr; 2]| {
        let keys = [("api", &mut section.api, api), ("peer", &mut section.peer, peer)];
        keys.map(|(key, text, default)| {
            let address = text.as_ref().map_or(Ok(default), |text| socket(text, interfaces));
            let address = address.map_err(|why| faults.add(&key_in(name, key), why, ""));
            let address = address.unwrap_or(default);
            *text = Some(address.to_string());
            address
        })
    };
    let local = [API_PORT, PEER_PORT].map(|port| (Ipv4Addr::LOCALHOST, port).into());
    let [api, peer] = resolve("listen", &mut file.listen, local);
    let [public_api, public_peer] = resolve("advertise", &mut file.advertise, [api, peer]);
    if api == peer {
        let message = format!("`{peer}` is also the address of `listen.api`");
        faults.add("/listen/peer", message, "give each its own port");
    }
    for (key, address) in [("/advertise/api", public_api), ("/advertise/peer", public_peer)] {
        if address.ip().is_unspecified() {
            let message = format!(
                "`{address}` means all addresses of this machine, but other machines need a specific one"
            );
            let hint = "set the address at which other machines reach this one under `[advertise]`";
            faults.add(key, message, hint);
        }
    }
    (Listen { api, peer }, Addresses { api: public_api.to_string(), peer: public_peer.to_string() })
}

/// Parses the addresses of other nodes.
fn peers(
    texts: &BTreeMap<String, String>,
    faults: &mut Faults<'_>,
) -> BTreeMap<String, SocketAddr> {
    let hint = "write the address and the port for other nodes, such as \"192.168.1.12:7273\"";
    let parse = |(name, text): (&String, &String)| {
        let message = format!("`{text}` is not the address of a node");
        let address = text.parse().map_err(|_| faults.add(&key_in("peers", name), message, hint));
        Some((name.clone(), address.ok()?))
    };
    texts.iter().filter_map(parse).collect()
}

fn timing(section: &mut TimingSection, faults: &mut Faults<'_>) -> Timing {
    let preset = section.preset.unwrap_or_default().timing();
    let timing = Timing {
        renew: *section.renew.get_or_insert(preset.renew),
        suspect: *section.suspect.get_or_insert(preset.suspect),
        stop: *section.stop.get_or_insert(preset.stop),
        lease: *section.lease.get_or_insert(preset.lease),
        kill: *section.kill.get_or_insert(preset.kill),
        tick: *section.tick.get_or_insert(preset.tick),
        ticks: *section.ticks.get_or_insert(preset.ticks),
    };
    section.preset = timing.preset();
    if let Err(error) = timing.check() {
        let hint =
            "with these timeouts, a grain could run on two nodes at once; every `preset` is safe";
        faults.add("/timing/*", error.to_string(), hint);
    }
    timing
}

fn raft(section: &mut RaftSection, faults: &mut Faults<'_>) -> RaftConfig {
    let default = RaftConfig::default();
    let election = *section.election.get_or_insert(default.election);
    // A configuration that sets only a short `election`, down to 1 s, gets a heartbeat that fits.
    let longest = default.heartbeat.ms();
    let fitting = Span::from_ms((election.ms() / 4).clamp(longest / 2, longest));
    let heartbeat = *section.heartbeat.get_or_insert(fitting);
    if heartbeat.ms() == 0 || election.ms() < heartbeat.ms().saturating_mul(4) {
        let message = format!("{election} must be at least four heartbeats of {heartbeat}");
        let hint = "otherwise a single lost packet could cause an election";
        faults.add("/raft/election", message, hint);
    }
    RaftConfig { heartbeat, election }
}
