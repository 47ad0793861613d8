//! Reads all keys, sets their defaults and checks the values. One function per section. Does not read other files.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;

use scrap_host::os::machine::ipv4_addresses;
use scrap_schema::api::{API_PORT, PEER_PORT};
use scrap_schema::node::{Addresses, NodeRole};
use scrap_schema::spec::{Labels, validate_labels};
use scrap_schema::timing::{Preset, Timing};
use scrap_schema::unit::{Bytes, Span};
use toml::de::DeTable;

use super::fault::ConfigFault;
use super::limits::{ConnectionLimits, LimitsConfig, RateLimits};
use super::reader::{Findings, Section, WithLine};
use super::types::{
    Config, DatasetsBackend, Listen, OnShutdown, RaftConfig, Reserve, RuntimeBackend,
};
use super::{host, login};
use crate::logging::{LogConfig, LogFormat};

/// Maximum length of `run_dir`. The folder contains sockets, whose paths are limited to about 100 bytes.
const RUN_DIR_MAX: usize = 70;

/// The default filter. Messages of the consensus library below the level `error` are meant for its developers.
const LOG_FILTER: &str = "info,openraft=error";

/// Reads and checks a text. Also returns all existing keys.
pub(super) fn read(text: &str) -> (Result<Config, Vec<ConfigFault>>, Vec<String>) {
    let findings = Findings::new(text);
    let (table, errors) = DeTable::parse_recoverable(text);
    for error in &errors {
        findings.syntax(error);
    }
    let mut root = Section::root(table.get_ref(), &findings);
    let config = config(&mut root);
    // After a syntax error the parsed table can be incomplete, so other errors would be misleading.
    root.end();
    let (mut faults, keys) = findings.end();
    if !errors.is_empty() {
        faults.retain(|fault| fault.key.is_empty());
    }
    match config {
        Some(config) if faults.is_empty() => (Ok(config), keys),
        Some(_) | None => (Err(faults), keys),
    }
}

fn config(root: &mut Section<'_, '_>) -> Option<Config> {
    let data_dir = absolute_path(root, "data_dir");
    let data_dir = root.required("data_dir", data_dir, "such as \"/var/lib/scrap\"");
    let run_dir = run_dir(root, data_dir.as_ref());
    let name = root.parse("name").map(|at| at.value);
    let name = root.required("name", name, "the node's name in the cluster, such as \"ada\"");
    let role = root.word("role", &ROLES).unwrap_or_default();
    let on_shutdown = root.word("on_shutdown", &ON_SHUTDOWN).unwrap_or_default();
    let labels = labels(root);
    let mut interfaces = BTreeMap::new();
    let listen = listen(root, &mut interfaces);
    let advertise = advertise(root, &listen, &mut interfaces);
    let peers = peers(root);
    let host = host::host(root, data_dir.as_ref());
    let network = host::network(root);
    let fence = host::fence(root);
    let fitting =
        host.as_ref().is_none_or(|host| host::check_runtime_network(root, host, &network));
    let host = host.filter(|_| fitting);
    let (reserve, limits, log) = (reserve(root), limits(root), log(root));
    let login = login::login(root);
    let (timing, raft) = (timing(root), raft(root));
    Some(Config {
        data_dir: data_dir?,
        run_dir: run_dir?,
        name: name?,
        role,
        labels,
        listen,
        advertise,
        interfaces,
        peers,
        host: host?,
        network,
        fence,
        reserve,
        on_shutdown,
        limits,
        login,
        log,
        timing,
        raft,
    })
}

pub(super) const ROLES: [(&str, NodeRole); 3] =
    [("data", NodeRole::Data), ("storage", NodeRole::Storage), ("witness", NodeRole::Witness)];
pub(super) const ON_SHUTDOWN: [(&str, OnShutdown); 2] =
    [("keep", OnShutdown::Keep), ("stop", OnShutdown::Stop)];
pub(super) const DATASETS: [(&str, DatasetsBackend); 3] =
    [("dir", DatasetsBackend::Dir), ("zfs", DatasetsBackend::Zfs), ("mem", DatasetsBackend::Mem)];
pub(super) const RUNTIMES: [(&str, RuntimeBackend); 4] = [
    ("process", RuntimeBackend::Process),
    ("lxc", RuntimeBackend::Lxc),
    ("jail", RuntimeBackend::Jail),
    ("mem", RuntimeBackend::Mem),
];
pub(super) const FORMATS: [(&str, LogFormat); 2] =
    [("text", LogFormat::Text), ("json", LogFormat::Json)];

pub(super) fn absolute_path(section: &mut Section<'_, '_>, key: &'static str) -> Option<PathBuf> {
    let WithLine { line, value } = section.text(key)?;
    let path = PathBuf::from(&value);
    if !path.is_absolute() {
        let message = format!("`{value}` is not an absolute path");
        section.fault(line, key, message, "begin the path with `/`");
        return None;
    }
    Some(path)
}

fn run_dir(root: &mut Section<'_, '_>, data_dir: Option<&PathBuf>) -> Option<PathBuf> {
    let written = root.text("run_dir");
    let line = written.as_ref().map_or(1, |at| at.line);
    let path = match written {
        Some(WithLine { value, .. }) => PathBuf::from(value),
        None => data_dir?.join("run"),
    };
    if !path.is_absolute() || path.as_os_str().len() > RUN_DIR_MAX {
        let message =
            format!("`{}` must be an absolute path of at most {RUN_DIR_MAX} bytes", path.display());
        root.fault(
            line,
            "run_dir",
            message,
            "use a short absolute path: the path of a socket in this folder has a limited length",
        );
        return None;
    }
    Some(path)
}

fn labels(root: &mut Section<'_, '_>) -> Labels {
    let mut section = root.section("labels");
    let mut labels = Labels::new();
    for (key, WithLine { line, value }) in section.all_texts() {
        let one = Labels::from([(key.clone(), value.clone())]);
        for fault in validate_labels(&one) {
            section.fault(line, &key, fault.detail, fault.hint.as_deref().unwrap_or_default());
        }
        labels.insert(key, value);
    }
    labels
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

/// Reads an address, or records an error.
fn address(
    section: &mut Section<'_, '_>,
    key: &'static str,
    interfaces: &mut BTreeMap<String, Ipv4Addr>,
) -> Option<WithLine<SocketAddr>> {
    let WithLine { line, value } = section.text(key)?;
    match socket(&value, interfaces) {
        Ok(value) => Some(WithLine { line, value }),
        Err(message) => {
            section.fault(line, key, message, "");
            None
        }
    }
}

fn listen(root: &mut Section<'_, '_>, interfaces: &mut BTreeMap<String, Ipv4Addr>) -> Listen {
    let mut section = root.section("listen");
    let local = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
    let api = address(&mut section, "api", interfaces);
    let peer = address(&mut section, "peer", interfaces);
    let line = peer.as_ref().or(api.as_ref()).map_or(1, |at| at.line);
    let api = api.map_or(local(API_PORT), |at| at.value);
    let peer = peer.map_or(local(PEER_PORT), |at| at.value);
    if api == peer {
        let message = format!("`{peer}` is also the address of `listen.api`");
        section.fault(line, "peer", message, "give each its own port");
    }
    section.end();
    Listen { api, peer }
}

fn advertise(
    root: &mut Section<'_, '_>,
    listen: &Listen,
    interfaces: &mut BTreeMap<String, Ipv4Addr>,
) -> Addresses {
    let mut section = root.section("advertise");
    let mut found = |key, listens: SocketAddr| {
        let written = address(&mut section, key, interfaces);
        let line = written.as_ref().map_or(1, |at| at.line);
        let address = written.map_or(listens, |at| at.value);
        if address.ip().is_unspecified() {
            let message = format!(
                "`{address}` means all addresses of this machine, but other machines need a specific one"
            );
            let hint = "set the address at which other machines reach this one under `[advertise]`";
            section.fault(line, key, message, hint);
        }
        address.to_string()
    };
    let addresses = Addresses { api: found("api", listen.api), peer: found("peer", listen.peer) };
    section.end();
    addresses
}

/// Reads the addresses of other nodes.
fn peers(root: &mut Section<'_, '_>) -> BTreeMap<String, SocketAddr> {
    let mut section = root.section("peers");
    let mut peers = BTreeMap::new();
    for (key, WithLine { line, value }) in section.all_texts() {
        match value.parse::<SocketAddr>() {
            Ok(address) => {
                peers.insert(key, address);
            }
            Err(_) => {
                let message = format!("`{value}` is not the address of a node");
                let hint =
                    "write the address and the port for other nodes, such as \"192.168.1.12:7273\"";
                section.fault(line, &key, message, hint);
            }
        }
    }
    peers
}

fn reserve(root: &mut Section<'_, '_>) -> Reserve {
    let mut section = root.section("reserve");
    let reserve = Reserve {
        cpu: section.parse("cpu").map(|at| at.value),
        memory: section.parse("memory").map(|at| at.value),
        disk: section.parse("disk").map(|at| at.value),
    };
    section.end();
    reserve
}

fn limits(root: &mut Section<'_, '_>) -> LimitsConfig {
    let mut section = root.section("limits");
    let LimitsConfig { allowance, connection_limits } = LimitsConfig::default();
    let mut number = |key, default| section.parse::<NonZeroU32>(key).map_or(default, |at| at.value);
    let (requests, anonymous) =
        (number("requests", allowance.requests), number("strangers", allowance.anonymous));
    let (changes, logins) =
        (number("changes", allowance.changes), number("logins", allowance.logins));
    let mut count = |key, default: usize| {
        let given = section.parse::<NonZeroU32>(key);
        given.and_then(|at| usize::try_from(at.value.get()).ok()).unwrap_or(default)
    };
    let at_once = count("at_once", allowance.at_once);
    let (all, of_one) = (
        count("connections", connection_limits.all),
        count("connections_of_one", connection_limits.of_one),
    );
    let (head, body) = (
        size(&mut section, "head", connection_limits.head, 256),
        size(&mut section, "body", allowance.body, 1_024),
    );
    let head_within = duration_setting(&mut section, "head_within", connection_limits.head_within);
    let body_within = duration_setting(&mut section, "body_within", allowance.body_within);
    section.end();
    LimitsConfig {
        allowance: RateLimits { requests, at_once, changes, anonymous, logins, body, body_within },
        connection_limits: ConnectionLimits { all, of_one, head, head_within },
    }
}

/// Reads a maximum size for data from clients. Smaller values would lock out all clients, and requests larger than
/// `max_kib` are never read.
fn size(section: &mut Section<'_, '_>, key: &'static str, default: Bytes, max_kib: u64) -> Bytes {
    const MIN: Bytes = Bytes(16 << 10);
    let max = Bytes(max_kib << 10);
    let Some(WithLine { line, value }) = section.parse::<Bytes>(key) else { return default };
    if !(MIN..=max).contains(&value) {
        section.fault(line, key, format!("`{value}` is not between {MIN} and {max}"), "");
    }
    value
}

/// Reads a time limit for data from clients.
fn duration_setting(section: &mut Section<'_, '_>, key: &'static str, default: Span) -> Span {
    const MIN: Span = Span::from_secs(1);
    let Some(WithLine { line, value }) = section.parse::<Span>(key) else { return default };
    if value < MIN {
        section.fault(line, key, format!("`{value}` is less than {MIN}"), "");
    }
    value
}

fn log(root: &mut Section<'_, '_>) -> LogConfig {
    let mut section = root.section("log");
    let format = section.word("format", &FORMATS).unwrap_or_default();
    let filter = section.text("filter");
    if let Some(WithLine { line, value }) = &filter
        && let Err(error) = tracing_subscriber::EnvFilter::try_new(value)
    {
        let message = format!("`{value}` is not a filter: {error}");
        section.fault(*line, "filter", message, "such as `info` or `info,scrapd::leader=debug`");
    }
    section.end();
    LogConfig { format, filter: filter.map_or_else(|| LOG_FILTER.to_owned(), |at| at.value) }
}

fn timing(root: &mut Section<'_, '_>) -> Timing {
    let mut section = root.section("timing");
    let default =
        section.word("preset", &Preset::ALL.map(|it| (it.word(), it))).unwrap_or_default().timing();
    let mut lines = Vec::new();
    let mut span = |key, default: Span| match section.parse::<Span>(key) {
        Some(WithLine { line, value }) => {
            lines.push(line);
            value
        }
        None => default,
    };
    let (renew, suspect) = (span("renew", default.renew), span("suspect", default.suspect));
    let (stop, lease) = (span("stop", default.stop), span("lease", default.lease));
    let (kill, tick) = (span("kill", default.kill), span("tick", default.tick));
    let ticks = section.parse::<u32>("ticks");
    lines.extend(ticks.as_ref().map(|at| at.line));
    let ticks = ticks.map_or(default.ticks, |at| at.value);
    let timing = Timing { renew, suspect, stop, lease, kill, tick, ticks };
    if let Err(error) = timing.check() {
        let hint =
            "with these timeouts, a grain could run on two nodes at once; every `preset` is safe";
        section.fault(lines.first().copied().unwrap_or(1), "*", error.to_string(), hint);
    }
    section.end();
    timing
}

fn raft(root: &mut Section<'_, '_>) -> RaftConfig {
    let mut section = root.section("raft");
    let default = RaftConfig::default();
    let heartbeat = section.parse::<Span>("heartbeat").map(|at| at.value);
    let election = section.parse::<Span>("election");
    let line = election.as_ref().map_or(1, |at| at.line);
    let election = election.map_or(default.election, |at| at.value);
    // A configuration that sets only a short `election`, down to 1 s, gets a heartbeat that fits.
    let longest = default.heartbeat.ms();
    let heartbeat =
        heartbeat.unwrap_or(Span::from_ms((election.ms() / 4).clamp(longest / 2, longest)));
    if heartbeat.ms() == 0 || election.ms() < heartbeat.ms().saturating_mul(4) {
        let message = format!("{election} must be at least four heartbeats of {heartbeat}");
        section.fault(
            line,
            "election",
            message,
            "otherwise a single lost packet could cause an election",
        );
    }
    section.end();
    RaftConfig { heartbeat, election }
}
