//! Translates published ports.
//!
//! **Invariant:** a port that Docker publishes only on one address is among the local ports of the project,
//! unless another entry publishes it for all machines. One on `0.0.0.0` or `::` admits only clients of this IP version.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::{PublishedPort, ServiceNetwork};

use crate::Reader;
use crate::yaml::Node;

/// Limit of the ports of a project. The spec has an entry for each port of a range.
const PORTS_MAX: usize = 4096;

/// The option of a network with the address for ports that name none.
const DEFAULT_ADDRESS: &str = "com.docker.network.bridge.host_binding_ipv4";
/// The ways to a port that do not open it to all machines.
const REACH: &str = "use `scrapctl forward GRAIN PORT`, or list all open ports with their clients, as in \
    `x-scrap: {ingress: [{port: PORT, from: ADDRESS}]}`: docs/networking.md#allow-connections";

/// The blocks with all addresses of one IP version.
pub(crate) const ALL_V4: &str = "0.0.0.0/0";
pub(crate) const ALL_V6: &str = "::/0";

/// A port of a service that needs a port of the grain.
pub(crate) struct Request {
    at: Node,
    service: String,
    /// The acceptable ports of the grain. Without them, the port of the service is tried.
    choices: Option<RangeInclusive<u16>>,
    target: u16,
    protocol: Protocol,
    /// Whether other machines must not reach it.
    is_local: bool,
    /// The block of its clients, if they have one IP version.
    clients: Option<&'static str>,
}

/// An entry of `ports`.
struct Mapping {
    address: Option<IpAddr>,
    published: Option<RangeInclusive<u16>>,
    targets: RangeInclusive<u16>,
    protocol: Protocol,
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|it| *it.start() > 0 && !it.is_empty())
}

/// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`.
fn parse(text: &str) -> Option<Mapping> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = match protocol.to_lowercase().as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => return None,
    };
    let mut parts = ports.rsplitn(3, ':');
    let targets = range(parts.next()?)?;
    let published = match parts.next() {
        None | Some("" | "0") => None,
        Some(text) => Some(range(text).filter(|it| [1, it.len()].contains(&targets.len()))?),
    };
    let address = parts.next().filter(|text| !text.is_empty());
    let address = address.map(|text| text.trim_matches(['[', ']']).parse()).transpose().ok()?;
    Some(Mapping { address, published, targets, protocol })
}

impl Reader<'_> {
    pub(crate) fn request_ports(&mut self, root: &Node, node: &Node, network: &ServiceNetwork) {
        let options = self.networks_of(root, node).into_iter();
        let defaults = options.filter_map(|it| it?.get("driver_opts")?.get(DEFAULT_ADDRESS));
        let defaults: Vec<_> = defaults.filter_map(|it| self.scalar(it)).collect();
        let has_default = defaults.iter().any(|it| !["0.0.0.0", "::"].contains(&it.as_str()));
        for item in self.items(node, "ports") {
            let Some((text, mapping)) = self.mapping(item) else { continue };
            let Mapping { address, published, targets, protocol } = mapping;
            if network.mode.is_some() {
                self.note(item, "`ports` has no effect with this `network_mode`, as in Docker", "");
                continue;
            }
            let is_internal = self.is_internal(network);
            let is_local = is_internal
                || address.map_or(has_default, |it| !it.to_canonical().is_unspecified());
            if is_internal {
                let message = "other machines cannot connect to these ports of internal networks, as in Docker";
                self.note_item(item, message, &text, REACH);
            } else if is_local {
                let message = "other machines cannot connect to these ports of one address";
                self.note_item(item, message, &text, REACH);
            }
            if self.state.ports.len() + targets.len() > PORTS_MAX {
                let message = format!("a project can publish at most {PORTS_MAX} ports");
                self.refuse(item, &message, "use a smaller range");
                continue;
            }
            let clients =
                address.map(|it| if it.to_canonical().is_ipv4() { ALL_V4 } else { ALL_V6 });
            let mut paired = published.clone().filter(|_| targets.len() > 1).into_iter().flatten();
            self.state.ports.extend(targets.map(|target| Request {
                at: Node::at(&item.source, item.line),
                service: self.state.service.clone(),
                choices: paired.next().map(|port| port..=port).or(published.clone()),
                target,
                protocol,
                is_local,
                clients,
            }));
        }
    }

    /// Returns an entry with its short form.
    fn mapping(&mut self, item: &Node) -> Option<(String, Mapping)> {
        let (mut at, mut text) = (item, String::new());
        if item.is_map() {
            self.check_keys(item, "target published host_ip protocol mode name app_protocol");
            self.unused(item, "ports.", "mode name app_protocol");
            at = item.get("target").unwrap_or(item);
            for (key, end) in
                [("host_ip", ":"), ("published", ":"), ("target", "/"), ("protocol", "")]
            {
                text += &(self.string(item, key).unwrap_or_default() + end);
            }
        } else {
            text = self.text(item)?.plain();
        }
        let mapping = parse(&text);
        if mapping.is_none() {
            let message = format!("`{text}` is not a mapping of TCP or UDP ports");
            self.invalid(at, &message, "write for example `8080:80` or `53:53/udp`");
        }
        Some((text, mapping?))
    }

    /// Assigns the ports of the grain, first to the requests that leave no choice, and last to the local ones.
    pub(crate) fn publish_ports(&mut self) {
        let mut requests = std::mem::take(&mut self.state.ports);
        requests.sort_by_key(|it| {
            (it.is_local, it.choices.as_ref().map_or(usize::MAX, ExactSizeIterator::len))
        });
        let mut taken = BTreeMap::new();
        for Request { at, service, choices, target, protocol, is_local, clients } in requests {
            self.state.service.clone_from(&service);
            let owner = (service, target);
            let mut ports = choices.clone().unwrap_or(target..=target);
            let first = *ports.start();
            let free =
                ports.find(|port| taken.get(&(*port, protocol)).is_none_or(|it| *it == owner));
            match (free, choices) {
                (Some(port), choices) => {
                    if choices.is_none() {
                        let message =
                            "these ports keep their number instead of getting a random one";
                        self.note_item(&at, message, &port.to_string(), "");
                    }
                    let service = self.state.app.services.entry(owner.0.clone()).or_default();
                    if taken.insert((port, protocol), owner).is_none() {
                        service.ports.push(PublishedPort { port, target, protocol });
                        self.state.local_ports.extend(is_local.then_some((port, protocol)));
                        let clients = clients.filter(|_| !is_local);
                        self.state.port_clients.extend(clients.map(|it| ((port, protocol), it)));
                    } else if !is_local
                        && self.state.port_clients.get(&(port, protocol)).copied() != clients
                    {
                        self.state.port_clients.remove(&(port, protocol));
                    }
                }
                (None, _) if is_local => {
                    let message = format!("local port {first} is left out, because it is taken");
                    self.note(&at, &message, "write a free port after its address");
                }
                (None, None) => {
                    let message =
                        format!("port {target} is not published, because its number is taken");
                    let hint = format!("write a free port before it: `PORT:{target}`");
                    self.note(&at, &message, &hint);
                }
                (None, Some(_)) => {
                    let message = format!("port {first} is published twice");
                    self.refuse(&at, &message, "choose another port on the left side");
                }
            }
        }
    }
}
