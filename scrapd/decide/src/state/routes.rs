//! Derives from the names of grains what the proxy serves, which connections this needs, and which names each grain
//! can resolve.
//!
//! **Invariant:** a name opens only its own port, and only to the proxy. That of the dashboard opens the API port of the
//! proxy's node. A grain is a client from the internet for the proxy, unless its own `egress` names the proxy's address.
//!
//! **Never:** contain the syntax of a proxy.

use std::net::IpAddr;

use scrap_schema::spec::{
    Cidr, Egress, GRAIN_DOMAIN, HostName, Ingress, Peers, Protocol, ProxySpec, Scheme,
};

use crate::state::cluster::{Cluster, Grain};

/// The ports on which the proxy accepts HTTP and HTTPS.
pub const PROXY_PORTS: [u16; 2] = [80, 443];

/// A name of a grain.
#[derive(Debug, Clone, Copy)]
pub struct Route<'a> {
    /// The name.
    pub host: &'a HostName,
    /// The grain.
    pub grain: &'a Grain,
    /// The port of the grain.
    pub port: u16,
    /// The rule with the name.
    pub rule: &'a Ingress,
}

impl Route<'_> {
    /// Returns whether the name leads to the dashboard on the node of the proxy, instead of a port of its grain.
    #[must_use]
    pub fn is_dashboard(&self) -> bool {
        self.grain.program().proxy.is_some()
    }

    /// Returns the address to which a proxy connects: the first one of a family that it has, too.
    #[must_use]
    pub fn address(&self, proxy: Option<&Grain>) -> Option<IpAddr> {
        addresses(self.grain).find(|it| proxy.is_none_or(|proxy| same_family(proxy, *it).is_some()))
    }
}

/// Returns the addresses of a grain in its first network.
pub fn addresses(grain: &Grain) -> impl Iterator<Item = IpAddr> + use<> {
    let has_network = grain.program().network.is_some();
    grain.first_addresses().addresses().filter(move |_| has_network)
}

fn same_family(grain: &Grain, other: IpAddr) -> Option<IpAddr> {
    addresses(grain).find(|own| own.is_ipv4() == other.is_ipv4())
}

/// Returns the proxy of the cluster.
#[must_use]
pub fn proxy(cluster: &Cluster) -> Option<(&Grain, &ProxySpec)> {
    cluster.live_grains().find_map(|grain| Some((grain, grain.program().proxy.as_ref()?)))
}

/// Returns the name of the dashboard at the proxy, if the proxy runs.
#[must_use]
pub fn dashboard_host(cluster: &Cluster) -> Option<&HostName> {
    let (proxy, _) = proxy(cluster)?;
    let runs = proxy.started.is_some() && proxy.owner.is_some_and(|it| cluster.is_online(it));
    proxy.spec.dashboard().filter(|_| runs)?.host.as_ref()
}

/// Returns the names of one grain. A grain in the trash has none.
pub fn routes_of(grain: &Grain) -> impl Iterator<Item = Route<'_>> {
    let rules = grain.program().ingress.iter().filter(|_| grain.trashed_until.is_none());
    rules.filter_map(move |rule| {
        Some(Route { host: rule.host.as_ref()?, grain, port: rule.port?, rule })
    })
}

/// Returns the names of all grains.
pub fn routes(cluster: &Cluster) -> impl Iterator<Item = Route<'_>> {
    cluster.grains.values().flat_map(routes_of)
}

/// Returns the login service with this name, and its path.
#[must_use]
pub fn login<'a>(cluster: &'a Cluster, name: &HostName) -> Option<(Route<'a>, &'a str)> {
    let mut named = routes(cluster).filter(|route| route.host == name);
    named.find_map(|route| Some((route, route.rule.auth_path.as_deref()?)))
}

/// Returns the rules that let the proxy connect to a grain.
pub(crate) fn derived_ingress(grain: &Grain, proxy: &Grain) -> Vec<Ingress> {
    let rules = |route: Route<'_>| {
        let rule = Ingress::tcp_port(route.port);
        addresses(proxy).map(move |it| Ingress { from: Some(only(it)), ..rule.clone() })
    };
    routes_of(grain).flat_map(rules).collect()
}

/// Returns the rules that let the proxy connect to the named ports, or that let another grain connect to the proxy.
pub(crate) fn derived_egress(cluster: &Cluster, grain: &Grain, proxy: &Grain) -> Vec<Egress> {
    let rule = |address, port| Egress {
        port: Some(port),
        ports: None,
        protocol: Protocol::Tcp,
        to: only(address),
    };
    if grain.id == proxy.id {
        let to_grain = |route: Route<'_>| Some(rule(route.address(Some(proxy))?, route.port));
        return routes(cluster).filter_map(to_grain).collect();
    }
    let ports = PROXY_PORTS.into_iter().filter(|port| may_use_internet(grain, *port));
    ports.flat_map(|port| addresses(proxy).map(move |address| rule(address, port))).collect()
}

fn only(address: IpAddr) -> Peers {
    Peers::Block(address.into())
}

/// Returns whether peers include an address of a grain.
fn includes(peers: Peers, address: IpAddr) -> bool {
    match peers {
        Peers::Any => true,
        Peers::Internet => false,
        Peers::Block(block) => block.contains(address),
    }
}

/// A protocol with the first and the last port. `None` stands for all ports.
type Service = (Protocol, Option<(u16, u16)>);

/// Returns whether a connection can match both.
fn overlap((one, ports): Service, (other, other_ports): Service) -> bool {
    let others = other.each(other_ports.is_some());
    let is_shared = |it: &Protocol| {
        *it == Protocol::Any || others.contains(it) || others.contains(&Protocol::Any)
    };
    one.each(ports.is_some()).iter().any(is_shared)
        && ports.zip(other_ports).is_none_or(|(a, b)| a.0 <= b.1 && b.0 <= a.1)
}

/// Returns the destinations to which a grain may connect on a TCP port.
fn destinations(grain: &Grain, port: u16) -> impl Iterator<Item = Peers> {
    let wanted = (Protocol::Tcp, Some((port, port)));
    let rules = grain.program().egress.iter();
    rules.filter(move |rule| overlap((rule.protocol, rule.range()), wanted)).map(|rule| rule.to)
}

fn may_use_internet(grain: &Grain, port: u16) -> bool {
    destinations(grain, port).any(|to| to == Peers::Internet)
}

/// Returns whether the `egress` of a grain names the proxy as a machine of the local network.
fn is_local_client(grain: &Grain, proxy: &Grain) -> bool {
    let mut all = PROXY_PORTS.into_iter().flat_map(|port| destinations(grain, port));
    all.any(|to| addresses(proxy).any(|address| includes(to, address)))
}

/// Returns the addresses that get an answer for names without `public`. `networks` and `routers` are those of the node.
#[must_use]
pub fn local_clients(cluster: &Cluster, networks: &[Cidr], routers: &[IpAddr]) -> Vec<Cidr> {
    let proxy = proxy(cluster);
    let (inside, outside): (Vec<&Grain>, Vec<&Grain>) = cluster
        .grains
        .values()
        .partition(|grain| proxy.is_some_and(|(proxy, _)| is_local_client(grain, proxy)));
    let mut blocks = networks.to_vec();
    blocks.extend(proxy.iter().flat_map(|(_, spec)| spec.local.iter().copied()));
    let unlisted = |address: &IpAddr| !blocks.iter().any(|block| block.contains(*address));
    let grains: Vec<IpAddr> = inside.into_iter().flat_map(addresses).filter(unlisted).collect();
    blocks.extend(grains.into_iter().map(Cidr::from));
    // A router that replaces the source address makes the internet look local.
    let others = outside.into_iter().flat_map(Grain::addresses).chain(routers.iter().copied());
    let listed = proxy.iter().flat_map(|(_, spec)| spec.not_local.iter().copied());
    others.map(Cidr::from).chain(listed).fold(blocks, |blocks, excluded| {
        blocks.into_iter().flat_map(|block| block.without(excluded)).collect()
    })
}

/// Returns the addresses of `server` to which the rules of both grains allow a connection.
fn reachable_addresses(client: &Grain, server: &Grain) -> impl Iterator<Item = IpAddr> {
    addresses(server).filter(move |to| {
        let Some(from) = same_family(client, *to) else { return false };
        let leaving = client.program().egress.iter().filter(|rule| includes(rule.to, *to));
        leaving.map(|rule| (rule.protocol, rule.range())).any(|service| {
            server.program().ingress.iter().any(|rule| {
                rule.from.is_some_and(|peers| includes(peers, from))
                    && overlap(service, (rule.protocol, rule.range()))
            })
        })
    })
}

/// Returns whether a grain needs connections to another one: the proxy to a name, or by a rule with a single address.
/// Rules for whole networks state no such need.
pub(crate) fn is_client_of(client: &Grain, server: &Grain) -> bool {
    let names = |peers: Peers, grain| addresses(grain).any(|address| peers == only(address));
    let is_named = client.program().egress.iter().any(|rule| names(rule.to, server))
        || server
            .program()
            .ingress
            .iter()
            .filter_map(|rule| rule.from)
            .any(|from| names(from, client));
    client.program().proxy.is_some() && routes_of(server).next().is_some()
        || is_named && reachable_addresses(client, server).next().is_some()
}

/// Returns the names that a grain can use with their addresses, as lines of `/etc/hosts`.
#[must_use]
pub fn known_names(cluster: &Cluster, grain: &Grain) -> Vec<String> {
    let mut lines = Vec::new();
    for other in cluster.live_grains().filter(|other| other.id != grain.id) {
        let line = |address| format!("{address}\t{}.{GRAIN_DOMAIN}", other.name);
        lines.extend(reachable_addresses(grain, other).map(line));
    }
    let Some((proxy, spec)) = proxy(cluster).filter(|(proxy, _)| proxy.id != grain.id) else {
        return lines;
    };
    let is_local = is_local_client(grain, proxy);
    let is_online = PROXY_PORTS.into_iter().any(|port| may_use_internet(grain, port));
    // Outside of these domains, one user could redirect the connections of all others.
    let served = routes(cluster).filter(|it| spec.has_domain_of(it.host));
    for route in served.filter(|it| it.rule.scheme != Scheme::Acme) {
        if is_local || is_online && route.rule.public {
            let usable = addresses(proxy).filter(|it| same_family(grain, *it).is_some());
            lines.extend(usable.map(|address| format!("{address}\t{}", route.host)));
        }
    }
    lines
}

#[cfg(test)]
mod tests;
